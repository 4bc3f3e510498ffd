//! Values of the settings that create an S3 user and buckets.

use std::fmt;
use std::str::FromStr;

use kv_api::buckets::{BUCKET_NAME_RULE, is_bucket_name};
pub use kv_api::users::record::Password;
pub use kv_replica::AccessKey;

use super::address::list_items;
use super::value::{Raw, SettingKind, SettingValue, Textual};

/// Maximum number of names in `s3.buckets`.
const BUCKETS_MAX: usize = 100;

impl Textual for AccessKey {}

impl SettingValue for Option<Password> {
    fn set(&mut self, _kind: SettingKind, raw: Raw) -> Result<(), String> {
        let (Raw::Word(text) | Raw::Text(text)) = raw else {
            return Err("put the secret key in quotes".into());
        };
        *self = if text.is_empty() { None } else { Some(text.parse()?) };
        Ok(())
    }

    fn show(&self, _kind: SettingKind) -> Option<String> {
        None
    }

    fn has_secret(&self) -> bool {
        self.is_some()
    }
}

/// Names of new buckets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketNames(pub(crate) Vec<String>);

impl FromStr for BucketNames {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some(name) = list_items(text).find(|name| !is_bucket_name(name)) {
            return Err(format!("{name:?}: {BUCKET_NAME_RULE}"));
        }
        if list_items(text).count() > BUCKETS_MAX {
            return Err(format!("has more than {BUCKETS_MAX} names: create the others with an S3 client"));
        }
        Ok(Self(list_items(text).map(str::to_owned).collect()))
    }
}

impl fmt::Display for BucketNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(","))
    }
}

impl Textual for BucketNames {}
