//! Lists of addresses, of web sites, and of members (`ID=HOST:PORT,...`).

use std::fmt;
use std::str::FromStr;

pub use kv_replica::address::{Address, AddressError};

/// Returns the items of a list. Commas, semicolons and blanks separate them, and may also follow the last
/// item.
pub(super) fn list_items(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| c == ',' || c == ';' || c.is_whitespace()).filter(|part| !part.is_empty())
}

/// List of at least one address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addresses(pub Vec<Address>);

impl FromStr for Addresses {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let addresses: Vec<Address> = list_items(text).map(str::parse).collect::<Result<_, _>>()?;
        if addresses.is_empty() { Err(AddressError::Form(text.into())) } else { Ok(Self(addresses)) }
    }
}

impl fmt::Display for Addresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let texts: Vec<String> = self.0.iter().map(Address::to_string).collect();
        f.write_str(&texts.join(","))
    }
}

/// Host names without ports, in lower case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WebHosts(pub Vec<String>);

/// Web sites, as browsers name them in the header `Origin`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WebOrigins(pub Vec<String>);

fn is_host_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
}

impl FromStr for WebHosts {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let host = |item: &str| {
            let host = Some(item.to_ascii_lowercase()).filter(|host| is_host_name(host));
            host.ok_or_else(|| {
                format!("expected a host name without a port, such as kv.example, found {item:?}")
            })
        };
        list_items(text).map(host).collect::<Result<_, _>>().map(Self)
    }
}

impl FromStr for WebOrigins {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let origin = |item: &str| {
            let origin = item.trim_end_matches('/').to_ascii_lowercase();
            let (scheme, host) = origin.split_once("://")?;
            // Browsers leave the usual port out.
            let usual_port =
                [("http", ":80"), ("https", ":443")].into_iter().find(|(known, _)| *known == scheme)?.1;
            let is_valid = is_host_name(host)
                || [host, &format!("{host}{usual_port}")].iter().any(|host| host.parse::<Address>().is_ok());
            is_valid.then(|| origin.strip_suffix(usual_port).unwrap_or(&origin).to_owned())
        };
        let wrong = |item| {
            format!("expected a site without a path or a *, such as https://app.example, found {item:?}")
        };
        list_items(text)
            .map(|item| origin(item).ok_or_else(|| wrong(item)))
            .collect::<Result<_, _>>()
            .map(Self)
    }
}

impl fmt::Display for WebHosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(","))
    }
}

impl fmt::Display for WebOrigins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(","))
    }
}

/// One node of `initial_cluster`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfiguredMember {
    /// Number of the node.
    pub id: u64,
    /// Address at which the other nodes reach this node.
    pub address: Address,
}

/// Members of a new cluster. There is at least one member, and no number or address occurs twice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster(Vec<ConfiguredMember>);

impl Cluster {
    /// Returns the members in the order of the list.
    #[must_use]
    pub fn members(&self) -> &[ConfiguredMember] {
        &self.0
    }

    /// Returns the member with this number.
    #[must_use]
    pub fn member(&self, id: u64) -> Option<&ConfiguredMember> {
        self.0.iter().find(|member| member.id == id)
    }
}

impl fmt::Display for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, ConfiguredMember { id, address }) in self.0.iter().enumerate() {
            let comma = if n == 0 { "" } else { "," };
            write!(f, "{comma}{id}={address}")?;
        }
        Ok(())
    }
}

/// Reason why a text is not a list of members.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClusterError {
    /// A member is not `ID=HOST:PORT`.
    #[error("expected a list of ID=HOST:PORT, found {0:?}")]
    Form(String),
    /// The number of a member is invalid.
    #[error("{id:?} in {member:?} is not a node number (1 or more)")]
    Id {
        /// Text of the member.
        member: String,
        /// Part of the text before the equals sign.
        id: String,
    },
    /// The address of a member is invalid.
    #[error(transparent)]
    Address(#[from] AddressError),
    /// Other nodes cannot connect to the address: it is a wildcard, or its port is 0.
    #[error("{0:?} is not an address that other nodes can connect to")]
    Unreachable(String),
    /// Two members have the same number.
    #[error("node {0} is named twice")]
    SameId(u64),
    /// Two members have the same address.
    #[error("{0} is named twice")]
    SameAddress(Address),
}

impl FromStr for Cluster {
    type Err = ClusterError;

    fn from_str(text: &str) -> Result<Self, ClusterError> {
        let mut members: Vec<ConfiguredMember> = Vec::new();
        for part in list_items(text) {
            let member = parse_member(part)?;
            if members.iter().any(|other| other.id == member.id) {
                return Err(ClusterError::SameId(member.id));
            }
            if members.iter().any(|other| other.address == member.address) {
                return Err(ClusterError::SameAddress(member.address));
            }
            members.push(member);
        }
        if members.is_empty() {
            return Err(ClusterError::Form(text.into()));
        }
        Ok(Self(members))
    }
}

fn parse_member(part: &str) -> Result<ConfiguredMember, ClusterError> {
    let (id_text, address) = part.split_once('=').ok_or_else(|| ClusterError::Form(part.into()))?;
    // The setting `node_id` has the same maximum, because integers in TOML are signed.
    let id = id_text.parse().ok().filter(|&id: &u64| id > 0 && id <= i64::MAX as u64);
    let id = id.ok_or_else(|| ClusterError::Id { member: part.into(), id: id_text.into() })?;
    let address: Address = address.parse()?;
    if address.port() == 0 || address.is_wildcard() {
        return Err(ClusterError::Unreachable(address.to_string()));
    }
    Ok(ConfiguredMember { id, address })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_is_shown_as_it_is_read() {
        let cluster: Cluster = "1=a:1, 2=[::1]:2,3=c:3".parse().unwrap();
        assert_eq!(cluster.to_string(), "1=a:1,2=[::1]:2,3=c:3");
        assert_eq!(cluster.member(2).unwrap().address, "[::1]:2".parse().unwrap());
        assert_eq!(cluster.member(4), None);
    }

    #[test]
    fn error_names_the_wrong_part_of_a_member_list() {
        for (text, why) in [
            ("1", r#"expected a list of ID=HOST:PORT, found "1""#),
            (",", r#"expected a list of ID=HOST:PORT, found ",""#),
            ("x=a:1", r#""x" in "x=a:1" is not a node number (1 or more)"#),
            ("0=a:1", r#""0" in "0=a:1" is not a node number (1 or more)"#),
            ("1=a", r#"expected HOST:PORT, found "a""#),
            ("1=a:0", r#""a:0" is not an address that other nodes can connect to"#),
            ("1=0.0.0.0:1", r#""0.0.0.0:1" is not an address that other nodes can connect to"#),
            ("1=a:1,1=b:1", "node 1 is named twice"),
            ("1=a:1,2=A:1", "a:1 is named twice"),
        ] {
            assert_eq!(text.parse::<Cluster>().unwrap_err().to_string(), why, "{text}");
        }
        for text in ["1=a:1, 2=b:2,", "1=http://a:1/;2=b:2", "1=a:1 2=b:2"] {
            assert_eq!(text.parse::<Cluster>().unwrap().to_string(), "1=a:1,2=b:2", "{text}");
        }
    }
}
