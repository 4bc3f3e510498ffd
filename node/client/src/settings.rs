//! Settings of a client as a deployment gives them: in variables and files.

use std::{
    ffi::OsString,
    io::{self, Read},
    path::{Path, PathBuf},
};

use kv_api::{
    transport::Tls,
    users::{InvalidToken, Token},
};

use crate::{Builder, Error};

/// Maximum length of a file with a token, in bytes.
const TOKEN_FILE_BYTES_MAX: u64 = 1024;

/// Addresses and credentials of a client. Each field has the variable `KVCLIENT_` with its name in upper case.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "`Builder::from_env` describes them")]
pub struct ClientSettings {
    pub endpoints: String,
    pub token_file: Option<PathBuf>,
    pub tls_ca: Option<PathBuf>,
    pub tls_cert: Option<PathBuf>,
    pub tls_key: Option<PathBuf>,
}

impl ClientSettings {
    /// Reads the variables of this process.
    ///
    /// # Errors
    /// See [`Builder::from_env`].
    pub fn from_env() -> Result<Self, Error> {
        Self::from_variables(std::env::vars_os().collect())
    }

    fn from_variables(variables: Vec<(OsString, OsString)>) -> Result<Self, Error> {
        let mut settings = Self::default();
        for (name, value) in variables.into_iter().filter(|(_, value)| !value.is_empty()) {
            match name.to_str().and_then(|name| name.strip_prefix("KVCLIENT_")) {
                Some("ENDPOINTS") => settings.endpoints = value.to_string_lossy().into(),
                Some("TOKEN_FILE") => settings.token_file = Some(value.into()),
                Some("TLS_CA") => settings.tls_ca = Some(value.into()),
                Some("TLS_CERT") => settings.tls_cert = Some(value.into()),
                Some("TLS_KEY") => settings.tls_key = Some(value.into()),
                // With a misspelt name, the client would send its token without TLS.
                Some(rest) if rest.starts_with("TLS") || rest.starts_with("TOKEN") => {
                    return Err(Error::invalid(format!(
                        "there is no variable KVCLIENT_{rest}: use KVCLIENT_TOKEN_FILE, KVCLIENT_TLS_CA, KVCLIENT_TLS_CERT or \
                         KVCLIENT_TLS_KEY, each with the path of a file"
                    )));
                }
                _ => {}
            }
        }
        if settings.endpoints.is_empty() {
            return Err(Error::invalid(
                "set KVCLIENT_ENDPOINTS to the addresses of the nodes, such as db1:7400,db2:7400",
            ));
        }
        Ok(settings)
    }

    /// Reads the token, and returns a builder with these settings.
    ///
    /// # Errors
    /// See [`Builder::from_env`].
    pub fn builder(&self) -> Result<Builder, Error> {
        let mut builder = Builder::default().endpoints(&self.endpoints);
        match (&self.tls_ca, &self.tls_cert, &self.tls_key) {
            (None, None, None) => {}
            (Some(ca), None, None) => builder = builder.tls(Tls::ca_file(ca)),
            (Some(ca), Some(cert), Some(key)) => {
                builder = builder.tls(Tls::ca_file(ca).certificate_files(cert, key))
            }
            _ => {
                return Err(Error::invalid(
                    "a client certificate needs three files: the CA, the certificate and its key",
                ));
            }
        }
        if let Some(file) = &self.token_file {
            #[expect(clippy::disallowed_methods, reason = "the file is not in a data directory")]
            let opened = std::fs::File::open(file);
            builder = builder.token(token_in_file(file, opened).map_err(Error::invalid)?);
        }
        Ok(builder)
    }
}

impl Builder {
    /// Returns a builder with the settings in these variables. An empty variable counts as unset.
    ///
    /// | variable | meaning |
    /// |---|---|
    /// | `KVCLIENT_ENDPOINTS` | required: the [endpoints](Self::endpoints), such as `db1:7400,db2:7400` |
    /// | `KVCLIENT_TOKEN_FILE` | a file with the [token](Self::token) of a user |
    /// | `KVCLIENT_TLS_CA` | a file with the CA of the nodes, which turns on [TLS](Self::tls) |
    /// | `KVCLIENT_TLS_CERT`, `KVCLIENT_TLS_KEY` | files with a client certificate and its private key |
    ///
    /// # Errors
    /// [`Error::Invalid`] if a variable is missing or misspelt, or if the file has no token.
    pub fn from_env() -> Result<Self, Error> {
        ClientSettings::from_env()?.builder()
    }
}

/// Returns the token in a file that the caller has tried to open.
///
/// # Errors
/// The reason, which never contains a token.
pub fn token_in_file(file: &Path, opened: io::Result<impl Read>) -> Result<String, String> {
    let cannot = |why: &dyn std::fmt::Display| format!("cannot use the token file {}: {why}", file.display());
    let mut bytes = Vec::new();
    let read = opened.and_then(|opened| opened.take(TOKEN_FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    match read {
        Err(_) if has_token(&file.to_string_lossy()) => {
            return Err("this is a token, not a file; store it in a file that only you can read, and give the name of \
                        the file"
                .into());
        }
        Err(error) => return Err(cannot(&error)),
        Ok(length) if length as u64 > TOKEN_FILE_BYTES_MAX => return Err(cannot(&InvalidToken)),
        Ok(_) => {}
    }
    let text = encoding_rs::UTF_8.decode(&bytes).0;
    if text.trim().is_empty() {
        return Err(cannot(&"the file is empty"));
    }
    text.parse::<Token>().map_err(|error| cannot(&error))?;
    Ok(text.into_owned())
}

/// Returns true if a text contains a token, or a long part of one. Such a text must not be printed.
pub(crate) fn has_token(text: &str) -> bool {
    const DIGITS_MIN: usize = 16;
    let digits = |rest: &str| rest.chars().take_while(char::is_ascii_hexdigit).count();
    text.split("kvnode_").skip(1).any(|rest| digits(rest) >= DIGITS_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(variables: &[(&str, &str)]) -> Result<ClientSettings, Error> {
        ClientSettings::from_variables(
            variables.iter().map(|(name, value)| (name.into(), value.into())).collect(),
        )
    }

    /// Catches: a client that goes on without TLS, although its operator has asked for it.
    #[test]
    fn incomplete_or_misspelt_variables_are_refused() {
        let endpoints = ("KVCLIENT_ENDPOINTS", "a:1");
        let found = settings(&[
            endpoints,
            ("KVCLIENT_TLS_CA", "ca"),
            ("KVCLIENT_TOKEN_FILE", ""),
            ("KVCLIENT_PORT", "1"),
        ]);
        let expected = ClientSettings {
            endpoints: "a:1".into(),
            tls_ca: Some("ca".into()),
            ..ClientSettings::default()
        };
        assert_eq!(found, Ok(expected));
        for (variables, named) in [
            (&[][..], "KVCLIENT_ENDPOINTS"),
            (&[endpoints, ("KVCLIENT_TLS_CA_FILE", "ca")], "KVCLIENT_TLS_CA_FILE"),
            (&[endpoints, ("KVCLIENT_TOKEN", "secret")], "KVCLIENT_TOKEN_FILE"),
            (&[endpoints, ("KVCLIENT_TLS_CERT", "cert"), ("KVCLIENT_TLS_KEY", "key")], "the CA"),
        ] {
            let error = settings(variables).and_then(|found| found.builder()).err().unwrap().to_string();
            assert!(error.contains(named) && !error.contains("secret"), "{error}");
        }
    }

    /// Catches: a damaged token that is printed, or a file name that is taken for a token.
    #[test]
    fn a_token_is_told_from_the_name_of_a_file() {
        let digits = "0a1B".repeat(16);
        for token in
            [format!("kvnode_{digits}"), format!("'kvnode_{digits}'"), format!("kvnode_{}…", &digits[..20])]
        {
            assert!(has_token(&token), "{token}");
        }
        for name in ["root.token", "kvnode_root.token", "/etc/kvnode_1/token", "kvnode_"] {
            assert!(!has_token(name), "{name}");
        }
    }
}
