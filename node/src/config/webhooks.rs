//! The settings `s3.webhooks` and `s3.webhook_tokens`. Neither their values nor their errors show a URL or a token.

use std::collections::BTreeMap;
use std::fmt;

use kv_api::feeds::{NAME_BYTES_MAX, check_name};
use reqwest::Url;

use super::settings::S3Settings;
use super::validate::Invalid;
use super::value::{Raw, SettingKind, SettingValue};

/// Maximum number of webhooks. Each has connections of its own.
const WEBHOOKS_MAX: usize = 32;

/// A secret text for each webhook, by its name.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct WebhookSecrets(pub(crate) BTreeMap<String, String>);

impl std::str::FromStr for WebhookSecrets {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut secrets = BTreeMap::new();
        let entries = text.split(|c: char| c == ',' || c.is_whitespace()).filter(|entry| !entry.is_empty());
        for (number, entry) in (1..).zip(entries) {
            let parts =
                entry.split_once('=').filter(|(name, value)| check_name(name).is_ok() && !value.is_empty());
            let Some((name, value)) = parts else {
                return Err(format!(
                    "entry {number} is not NAME=VALUE: a name has up to {NAME_BYTES_MAX} letters, digits, `-`, `_` \
                     and `.`; a value has no commas and no blanks"
                ));
            };
            if secrets.insert(name.to_owned(), value.to_owned()).is_some() {
                return Err(format!("entry {number} repeats a name: give each webhook one entry"));
            }
        }
        if secrets.len() > WEBHOOKS_MAX {
            return Err(format!("has more than {WEBHOOKS_MAX} entries: let several buckets share a webhook"));
        }
        Ok(Self(secrets))
    }
}

impl fmt::Debug for WebhookSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "WebhookSecrets({} entries)", self.0.len())
    }
}

impl SettingValue for WebhookSecrets {
    fn set(&mut self, _kind: SettingKind, raw: Raw) -> Result<(), String> {
        *self = match raw {
            Raw::Word(text) | Raw::Text(text) => text.parse()?,
            Raw::List(entries) => entries.join(",").parse()?,
            _ => return Err("expected \"NAME=VALUE,...\", in quotes".into()),
        };
        Ok(())
    }

    fn show(&self, _kind: SettingKind) -> Option<String> {
        None
    }

    fn has_secret(&self) -> bool {
        !self.0.is_empty()
    }

    fn value_name(&self, _kind: SettingKind) -> &'static str {
        "NAME=VALUE,..."
    }
}

impl S3Settings {
    pub(super) fn check_webhooks(&self) -> Result<(), Invalid> {
        let tokens = &self.webhook_tokens.0;
        let invalid_token = |why| Err(Invalid { key: "s3.webhook_tokens", why });
        if tokens.keys().any(|name| !self.webhooks.0.contains_key(name)) {
            return invalid_token("has a name that s3.webhooks lacks: write NAME=TOKEN".into());
        }
        for (name, url) in &self.webhooks.0 {
            let Some(url) = Url::parse(url).ok().filter(|url| ["http", "https"].contains(&url.scheme()))
            else {
                let why = format!("{name} needs a URL such as http://HOST:PORT/PATH, or https://");
                return Err(Invalid { key: "s3.webhooks", why });
            };
            let Some(token) = tokens.get(name) else { continue };
            if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
                return invalid_token(format!(
                    "the token of {name} may have only printable ASCII characters"
                ));
            }
            if !url.username().is_empty() || url.password().is_some() {
                return invalid_token(format!("the URL of {name} has a user, too: remove one of them"));
            }
        }
        Ok(())
    }
}
