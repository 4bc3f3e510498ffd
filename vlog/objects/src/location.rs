//! Location of object storage, and its settings in the environment.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;

use object_store::prefix::PrefixStore;
use object_store::{ObjectStore, ObjectStoreScheme};
use url::Url;

use crate::error::with_causes;

/// Prefixes of the environment variables with the settings of object storage, such as `AWS_ENDPOINT`.
const VARIABLES: [&str; 3] = ["AWS_", "AZURE_", "GOOGLE_"];
/// Variables with the address of a server.
const ENDPOINTS: [&str; 6] = [
    "AWS_ENDPOINT",
    "AWS_ENDPOINT_URL",
    "AWS_ENDPOINT_URL_S3",
    "AZURE_ENDPOINT",
    "AZURE_STORAGE_ENDPOINT",
    "GOOGLE_BASE_URL",
];
/// Variables whose values become part of the name of a host.
const IN_HOSTS: [&str; 3] = ["AWS_REGION", "AWS_DEFAULT_REGION", "AZURE_STORAGE_ACCOUNT_NAME"];
/// Variables whose values become part of a header.
const IN_HEADERS: [&str; 5] =
    ["AWS_ACCESS_KEY_ID", "AWS_SESSION_TOKEN", "AWS_TOKEN", "AZURE_STORAGE_TOKEN", "GOOGLE_BEARER_TOKEN"];
/// Schemes of URLs that are accepted, as listed in `docs/backup.md`. A location that begins with one of them is no
/// path, even if a slash is missing.
const SCHEMES: [&str; 11] =
    ["s3", "s3a", "gs", "az", "adl", "azure", "abfs", "abfss", "http", "https", "file"];
/// Settings that apply unless a variable replaces them. A bucket with object lock accepts only objects with a checksum.
/// The limit for a whole request is so long that a slow connection can transfer a part of a file.
const DEFAULTS: [(&str, &str); 2] = [("aws_checksum_algorithm", "sha256"), ("timeout", "1h")];

/// A path, or a URL such as `s3://bucket/path`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StorageUrl {
    /// The text that the user gave, without slashes at its end.
    text: String,
    directory: Option<PathBuf>,
}

/// A location or a variable of the environment that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}: {why}")]
pub struct InvalidStorage {
    what: String,
    why: String,
}

impl InvalidStorage {
    pub(crate) fn new(what: &str, why: impl Into<String>) -> Self {
        Self { what: what.to_owned(), why: why.into() }
    }
}

impl FromStr for StorageUrl {
    type Err = InvalidStorage;

    fn from_str(location: &str) -> Result<Self, InvalidStorage> {
        // A line end from a script or a Secret would name another directory, which looks like the right one.
        if location.is_empty() || location.contains(char::is_control) {
            let why =
                "is empty, or has a control character such as a line end: write a path or a URL without one";
            return Err(InvalidStorage::new(&format!("{location:?}"), why));
        }
        let text = Some(location.trim_end_matches('/')).filter(|text| !text.is_empty()).unwrap_or(location);
        Ok(Self { directory: local_path(location)?, text: text.to_owned() })
    }
}

impl fmt::Display for StorageUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl StorageUrl {
    /// Returns the directory with the objects; `None`: other storage.
    #[must_use]
    pub fn directory(&self) -> Option<&Path> {
        self.directory.as_deref()
    }

    /// Returns the location without the parts of a URL that may have secrets: user, password, query and fragment.
    #[must_use]
    pub fn without_credentials(&self) -> String {
        let Ok(url) = Url::parse(&self.text) else { return self.text.clone() };
        let scheme = url.scheme();
        // In `abfs://container@account/path`, the user is the name of the container.
        let has_container = scheme.starts_with('a') && !url.username().is_empty() && url.password().is_none();
        let container = if has_container { format!("{}@", url.username()) } else { String::new() };
        let place = &url[url::Position::BeforeHost..url::Position::AfterPath];
        format!("{scheme}://{container}{}", place.trim_end_matches('/'))
    }

    /// Returns the client for a URL that is no directory. `variables` replace [`DEFAULTS`]. Sends no request.
    pub(crate) fn client(
        &self,
        variables: &[(String, String)],
    ) -> Result<Arc<dyn ObjectStore>, InvalidStorage> {
        check_variables(&self.text, variables)?;
        // Sets the cryptography for TLS. Fails only if it is already set.
        #[expect(deprecated, reason = "the same provider as for nodes")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let invalid = |why: String| InvalidStorage::new(&self.text, why);
        let url = Url::parse(&self.text).map_err(|error| invalid(error.to_string()))?;
        let settings = DEFAULTS.into_iter().chain(variables.iter().map(|(name, value)| (&**name, &**value)));
        let parsed = match ObjectStoreScheme::parse(&url) {
            Ok((ObjectStoreScheme::AmazonS3, path)) => {
                crate::s3::client(url.as_str(), settings).map(|store| (Box::new(store) as _, path))
            }
            _ => object_store::parse_url_opts(&url, settings),
        };
        let (store, path) =
            parsed.map_err(|error| invalid(with_variables(with_causes(&error), variables)))?;
        Ok(Arc::new(PrefixStore::new(store, path)))
    }
}

/// Returns the variables of the environment that have settings of object storage, without the line end that
/// `echo x | base64` or a file with CRLF leaves after a value.
pub(crate) fn variables() -> Vec<(String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .filter(|(name, _)| VARIABLES.iter().any(|prefix| name.starts_with(prefix)))
        .map(|(name, value)| (name, value.trim_end_matches(['\r', '\n']).to_owned()))
        .collect()
}

/// Adds the names of the variables whose value the library could not parse.
fn with_variables(error: String, variables: &[(String, String)]) -> String {
    let refused = variables.iter().filter(|(_, value)| error.contains(&format!("parse \"{value}\"")));
    match refused.map(|(name, _)| &**name).collect::<Vec<_>>().join(", ") {
        names if names.is_empty() => error,
        names => format!("{error}; check {names}"),
    }
}

/// Checks the variables that apply to this location. The library panics if they give no valid address or header.
fn check_variables(location: &str, variables: &[(String, String)]) -> Result<(), InvalidStorage> {
    let provider = match location.split(':').next().unwrap_or_default() {
        "s3" | "s3a" => "AWS_",
        "gs" => "GOOGLE_",
        "http" | "https" => "",
        _ => "AZURE_",
    };
    for (name, value) in variables.iter().filter(|(name, _)| name.starts_with(provider)) {
        if IN_HEADERS.contains(&&**name) && value.contains(char::is_control) {
            return Err(InvalidStorage::new(name, "has a control character, such as a line end: remove it"));
        }
        let is_of_name = |c: char| c.is_ascii_alphanumeric() || ['-', '_', '.'].contains(&c);
        if IN_HOSTS.contains(&&**name) && !value.chars().all(is_of_name) {
            let why = format!("{value:?} is no name: write it without quotes, blanks and line ends");
            return Err(InvalidStorage::new(name, why));
        }
        let Some((prefix, _)) = name.split_once('_').filter(|_| ENDPOINTS.contains(&&**name)) else {
            continue;
        };
        let invalid = |why: String| Err(InvalidStorage::new(name, why));
        let allow_http = format!("{prefix}_ALLOW_HTTP");
        match Url::parse(value) {
            Ok(url) if url.has_host() && value.parse::<http::Uri>().is_err() => {
                return invalid(format!(
                    "{value:?} is no URL: write it without quotes, blanks and line ends"
                ));
            }
            Ok(url) if url.scheme() == "https" && url.has_host() => {}
            Ok(url) if url.scheme() == "http" && url.has_host() => {
                if !variables.iter().any(|(name, _)| *name == allow_http) {
                    return invalid(format!("{value} has no TLS: write https://, or set {allow_http}=true"));
                }
            }
            _ => return invalid(format!("{value:?} is no URL: write http:// or https:// before the host")),
        }
    }
    Ok(())
}

/// Returns the directory that a location names; `None` for a URL of other storage.
fn local_path(location: &str) -> Result<Option<PathBuf>, InvalidStorage> {
    let invalid = |why: &str| InvalidStorage::new(location, why);
    let file_url = "write file:///PATH, with an absolute path";
    if let Some((scheme, rest)) = location.split_once(':')
        && SCHEMES.iter().any(|known| known.eq_ignore_ascii_case(scheme))
        && !rest.starts_with("//")
    {
        let url = format!("{scheme}://{}", rest.trim_start_matches('/'));
        let why = format!("write {url}, or ./{location} for a directory of this name");
        return Err(invalid(if scheme.eq_ignore_ascii_case("file") { file_url } else { &why }));
    }
    if !location.contains("://") {
        return Ok(Some(location.into()));
    }
    let url = Url::parse(location).map_err(|error| invalid(&error.to_string()))?;
    if !SCHEMES.contains(&url.scheme()) {
        let why = format!(
            "nothing can be stored at {}://; write a path, or a URL that begins with s3://, gs:// or az://",
            url.scheme()
        );
        return Err(invalid(&why));
    }
    if url.scheme() != "file" {
        return Ok(None);
    }
    let directory = url.to_file_path().map_err(|()| invalid(file_url))?;
    Ok(Some(directory))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_and_file_urls_are_directories() {
        assert_eq!(local_path("a b").unwrap(), Some("a b".into()));
        assert_eq!(local_path("file:///a%20b/c").unwrap(), Some("/a b/c".into()));
        assert!(local_path("file://a/b").unwrap_err().to_string().contains("file:///PATH"));
        assert_eq!(local_path("s3://bucket/path").unwrap(), None);
    }

    /// Catches: a password or a signature in the cluster's record of a backup; two containers that share a record.
    #[test]
    fn credentials_are_left_out() {
        for (location, name) in [
            ("s3://bucket/path/", "s3://bucket/path"),
            ("https://key:secret@host:9000/path/?sig=secret#secret", "https://host:9000/path"),
            (
                "abfs://container@account.dfs.core.windows.net/a",
                "abfs://container@account.dfs.core.windows.net/a",
            ),
        ] {
            assert_eq!(location.parse::<StorageUrl>().unwrap().without_credentials(), name);
        }
    }

    /// Catches: a backup to the memory of `kvadmin`, which reports success.
    #[test]
    fn only_the_listed_schemes_are_accepted() {
        for scheme in SCHEMES.iter().filter(|scheme| **scheme != "file") {
            assert_eq!(local_path(&format!("{}://place/path", scheme.to_uppercase())).unwrap(), None);
        }
        for location in ["memory:///x", "MEMORY:///x", "disk://backups"] {
            let refused = local_path(location).unwrap_err();
            assert!(refused.to_string().contains("write a path"), "{refused}");
        }
    }

    /// Catches: a panic instead of an error; a variable of another provider that prevents a backup.
    #[test]
    fn the_address_of_a_server_needs_a_scheme() {
        let check = |location, variables: &[(&str, &str)]| {
            let variables: Vec<_> =
                variables.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
            check_variables(location, &variables)
        };
        for address in ["storage:9000", "10.0.0.1:9000", "storage", "", "ftp://storage"] {
            let refused = check("s3://bucket", &[("AWS_ENDPOINT", address)]).unwrap_err();
            assert!(refused.to_string().contains("write http:// or https://"), "{refused}");
            check("gs://bucket", &[("AWS_ENDPOINT", address)]).unwrap();
        }
        check("s3://bucket", &[("AWS_ENDPOINT_URL", "https://storage:9000"), ("AWS_REGION", "x")]).unwrap();
        let plain = ("AZURE_STORAGE_ENDPOINT", "http://storage:9000/account");
        let refused = check("az://container", &[plain]).unwrap_err();
        assert!(refused.to_string().contains("AZURE_ALLOW_HTTP=true"), "{refused}");
        check("az://container", &[plain, ("AZURE_ALLOW_HTTP", "true")]).unwrap();
    }

    /// Catches: backups in a local directory `s3:`, because a slash was missing.
    #[test]
    fn a_url_without_its_slashes_is_no_directory() {
        for (location, url) in [
            ("s3:/bucket/path", "write s3://bucket/path,"),
            ("S3:bucket", "write S3://bucket,"),
            ("azure:/container/a://b", "write azure://container/a://b,"),
            ("file:/mnt/backups", "write file:///PATH"),
        ] {
            let refused = local_path(location).unwrap_err();
            assert!(refused.to_string().contains(url), "{refused}");
        }
        for path in ["./s3:/bucket", "old:/backups", "s3", "a/s3:b"] {
            assert_eq!(local_path(path).unwrap(), Some(path.into()));
        }
    }
}
