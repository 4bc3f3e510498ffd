//! Addresses (`HOST:PORT`), and lists of members (`ID=HOST:PORT,...`).

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// Address to listen on or to connect to: a host name or IP address, and a port. Names are not resolved here.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Address {
    /// In lower case; an IPv6 address without its brackets.
    host: String,
    port: u16,
}

impl Address {
    /// Returns the address of a port of 127.0.0.1.
    #[must_use]
    pub fn local(port: u16) -> Self {
        Self { host: "127.0.0.1".into(), port }
    }

    /// Returns the host name or IP address, without brackets.
    #[must_use]
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns the port. 0 means that the system chooses a free one.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns true if only this machine can reach the address. Among host names, this is true for
    /// `localhost` only.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        self.ip().map_or(self.host == "localhost", |ip| ip.to_canonical().is_loopback())
    }

    /// Returns true if the address means all addresses of this machine (`0.0.0.0`, `[::]`).
    #[must_use]
    pub fn is_wildcard(&self) -> bool {
        self.ip().is_some_and(|ip| ip.is_unspecified())
    }

    fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// Reason why a text is not an address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// No colon.
    #[error("expected HOST:PORT, found {0:?}")]
    Form(String),
    /// The port is not a number up to 65535.
    #[error("{port:?} in {text:?} is not a port (0 to 65535)")]
    Port {
        /// The text.
        text: String,
        /// Part of the text after the last colon.
        port: String,
    },
    /// The host is neither an IP address nor a name.
    #[error("{host:?} in {text:?} is neither an IP address nor a host name{hint}")]
    Host {
        /// The text.
        text: String,
        /// Part of the text before the last colon.
        host: String,
        /// Correct form, if it can be guessed.
        hint: &'static str,
    },
}

impl FromStr for Address {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let form = || AddressError::Form(text.into());
        let text = text.strip_prefix("http://").unwrap_or(text).trim_end_matches('/');
        let (host, port) = text.rsplit_once(':').ok_or_else(form)?;
        let port =
            parse_port(port).ok_or_else(|| AddressError::Port { text: text.into(), port: port.into() })?;
        let wrong = |hint| AddressError::Host { text: text.into(), host: host.into(), hint };
        let bracketed = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        let host = match bracketed {
            Some(inner) if inner.parse::<std::net::Ipv6Addr>().is_ok() => inner,
            Some(_) => return Err(wrong("")),
            None if host.is_empty() => {
                return Err(wrong(
                    "; the host is missing: write 127.0.0.1 for this machine only, or 0.0.0.0 for all addresses",
                ));
            }
            None if host.contains(':') => return Err(wrong("; write an IPv6 address as [ADDRESS]:PORT")),
            None if is_ipv4_or_name(host) => host,
            None => return Err(wrong("")),
        };
        Ok(Self { host: host.to_ascii_lowercase(), port })
    }
}

fn parse_port(text: &str) -> Option<u16> {
    // `u16::from_str` would accept `+7400`.
    text.bytes().all(|b| b.is_ascii_digit()).then(|| text.parse().ok()).flatten()
}

fn is_ipv4_or_name(text: &str) -> bool {
    let label_ok = |label: &str| {
        !label.is_empty() && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
    };
    let name = text.strip_suffix('.').unwrap_or(text);
    // No top-level domain is a number: `127.0.0.300` is a mistyped IPv4 address.
    let numeric_end = name.rsplit('.').next().is_some_and(|end| end.bytes().all(|b| b.is_ascii_digit()));
    text.parse::<std::net::Ipv4Addr>().is_ok() || (name.split('.').all(label_ok) && !numeric_end)
}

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

    fn error(text: &str) -> String {
        text.parse::<Address>().unwrap_err().to_string()
    }

    #[test]
    fn an_address_is_shown_as_it_is_read() {
        for text in ["127.0.0.1:7400", "[::1]:7400", "node-1.example.org:0", "localhost:65535", "a_b:1"] {
            assert_eq!(text.parse::<Address>().unwrap().to_string(), text);
        }
        assert_eq!("LocalHost:7400".parse::<Address>().unwrap().to_string(), "localhost:7400");
    }

    #[test]
    fn error_names_the_wrong_part_of_an_address() {
        assert_eq!(error("7400"), r#"expected HOST:PORT, found "7400""#);
        assert!(error(":7400").contains("the host is missing: write 127.0.0.1"));
        assert_eq!(error(""), r#"expected HOST:PORT, found """#);
        assert_eq!(error("h:70000"), r#""70000" in "h:70000" is not a port (0 to 65535)"#);
        assert_eq!(error("h:+1"), r#""+1" in "h:+1" is not a port (0 to 65535)"#);
        assert_eq!(error("h:"), r#""" in "h:" is not a port (0 to 65535)"#);
        for host in ["127.0.0.300", "a b", "a..b", "[h]", "ä"] {
            assert!(error(&format!("{host}:1")).contains("neither an IP address nor a host name"), "{host}");
        }
        assert!(error("::1:7400").ends_with("write an IPv6 address as [ADDRESS]:PORT"));
    }

    #[test]
    fn loopback_is_known_without_resolving() {
        for text in ["127.0.0.1:1", "127.9.9.9:1", "[::1]:1", "[::ffff:127.0.0.1]:1", "localhost:1"] {
            assert!(text.parse::<Address>().unwrap().is_loopback(), "{text}");
        }
        for text in ["0.0.0.0:1", "[::]:1", "10.0.0.1:1", "node1:1", "localhost.example.org:1"] {
            assert!(!text.parse::<Address>().unwrap().is_loopback(), "{text}");
        }
    }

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
