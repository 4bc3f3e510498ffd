//! The address of a node: `HOST:PORT`.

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

    /// Returns true if a connection to this address stays on this machine.
    #[must_use]
    pub fn is_this_machine(&self) -> bool {
        self.is_loopback() || self.is_wildcard()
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
}
