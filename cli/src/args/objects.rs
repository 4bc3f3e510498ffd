//! Options of `stat` and `share`.

use std::fmt;
use std::time::Duration;

use clap::Args;

use super::keys::{Key, key, ttl};

/// Options of `stat`.
#[derive(Debug, Args)]
pub struct Stat {
    /// The key.
    #[arg(value_parser = key())]
    pub key: Key,
    /// Show this version, whose id `history` shows.
    #[arg(long, value_name = "ID", value_parser = kv_api::versions::parse_id)]
    pub version: Option<u64>,
}

/// Options of `share`.
#[derive(Debug, Args)]
pub struct Share {
    /// The key, of the form BUCKET/NAME.
    #[arg(value_parser = key())]
    pub key: Key,
    /// Time for which the link is valid: 30s, 5m, 2h, at most 7d.
    #[arg(long, value_name = "TIME", value_parser = ttl, default_value = "1h")]
    pub ttl: Duration,
    /// Address under which the reader reaches a node, such as that of a proxy. [default: the first endpoint that answers]
    #[arg(long, value_name = "URL", value_parser = origin)]
    pub url: Option<Origin>,
}

/// Start of a URL, as browsers write it: a signature covers the exact host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    has_tls: bool,
    host: String,
}

impl Origin {
    /// `address`: a host, with or without a port.
    pub fn new(has_tls: bool, address: &str) -> Self {
        let host = address.strip_suffix(if has_tls { ":443" } else { ":80" }).unwrap_or(address);
        Self { has_tls, host: host.to_ascii_lowercase() }
    }

    /// Returns the header `Host`.
    pub fn host(&self) -> &str {
        &self.host
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", if self.has_tls { "https" } else { "http" }, self.host)
    }
}

fn origin(text: &str) -> Result<Origin, String> {
    let is_address = |text: &str| {
        !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte))
    };
    match text.strip_suffix('/').unwrap_or(text).split_once("://") {
        Some((scheme @ ("http" | "https"), address)) if is_address(address) => {
            Ok(Origin::new(scheme == "https", address))
        }
        _ => Err("write https://HOST or http://HOST:PORT, without a path".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a link whose signature has another host than the browser sends.
    #[test]
    fn origin_is_written_as_a_browser_sends_it() {
        let written = |text| origin(text).map(|origin| origin.to_string()).ok();
        assert_eq!(written("https://Files.Example:443/").as_deref(), Some("https://files.example"));
        assert_eq!(written("http://[::1]:443").as_deref(), Some("http://[::1]:443"));
        assert_eq!(
            ["files.example", "https://a/b", "ftp://a", "http://"].map(written),
            [None, None, None, None]
        );
    }
}
