//! Presigned links: URLs of S3 with which anyone can read one object for a while.

use std::time::{Duration, UNIX_EPOCH};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use ring::hmac;
use sha2::{Digest as _, Sha256};

use crate::buckets::split_key;
use crate::users::{OwnUser, Token};

/// Name of version 4 of the signatures.
pub const ALGORITHM: &str = "AWS4-HMAC-SHA256";
/// Maximum time for which a link is valid.
pub const LIFETIME_MAX: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// Bytes that version 4 encodes in a parameter.
pub const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
/// Bytes that it encodes in the path.
pub const ENCODED_IN_PATH: &AsciiSet = &ENCODED.remove(b'/');

/// Reason why there is no link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PresignError {
    /// The token is no secret key, or there is none.
    #[error(
        "only an S3 user can share a key: use the secret key that `kvadmin user add NAME --s3` prints as the token"
    )]
    NoS3User,
    /// S3 cannot name the key, or browsers would change its path.
    #[error("a link needs a key of the form BUCKET/NAME, in UTF-8, and without `.` or `..` between slashes")]
    NoObject,
    /// The time is too short or too long.
    #[error("a link can be valid for 1 s to 7 days")]
    Lifetime,
}

/// Signs links for one user.
#[derive(Debug)]
pub struct Presigner {
    access_key: String,
    secret: Token,
    /// Expiry of the user, in seconds since 1970.
    expires_at: Option<u64>,
}

impl Presigner {
    /// `user`: the answer of a node to a call with this token.
    ///
    /// # Errors
    /// [`PresignError::NoS3User`].
    pub fn new(user: Option<OwnUser>, token: Option<Token>) -> Result<Self, PresignError> {
        let (own, secret) = user.filter(|own| own.has_secret_key).zip(token).ok_or(PresignError::NoS3User)?;
        Ok(Self { access_key: own.user.name, secret, expires_at: own.user.expires_at })
    }

    /// Returns the time for which a link can work: it ends with its user.
    #[must_use]
    pub fn lifetime(&self, now: u64, wanted: Duration) -> Duration {
        self.expires_at.map_or(wanted, |end| wanted.min(Duration::from_secs(end.saturating_sub(now))))
    }

    /// Returns path and query of a link. It works only with this header `Host`. `now`: in seconds since 1970.
    ///
    /// # Errors
    /// [`PresignError::NoObject`], [`PresignError::Lifetime`].
    pub fn path(&self, host: &str, key: &[u8], now: u64, lifetime: Duration) -> Result<String, PresignError> {
        let is_object = split_key(key).is_some_and(|(bucket, name)| !bucket.is_empty() && !name.is_empty());
        let is_kept = |text: &str| text.split('/').all(|segment| !matches!(segment, "." | ".."));
        if !is_object || !str::from_utf8(key).is_ok_and(is_kept) {
            return Err(PresignError::NoObject);
        }
        if lifetime.as_secs() == 0 || lifetime > LIFETIME_MAX {
            return Err(PresignError::Lifetime);
        }
        let time = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(now));
        let time = time.to_string().replace(['-', ':'], "");
        let scope = format!("{}/us-east-1/s3/aws4_request", time.split('T').next().unwrap_or_default());
        let path = format!("/{}", percent_encode(key, ENCODED_IN_PATH));
        let query = format!(
            "X-Amz-Algorithm={ALGORITHM}&X-Amz-Credential={}&X-Amz-Date={time}&X-Amz-Expires={}&X-Amz-SignedHeaders=host",
            percent_encode(format!("{}/{scope}", self.access_key).as_bytes(), ENCODED),
            lifetime.as_secs()
        );
        let request = Sha256::digest(format!("GET\n{path}\n{query}\nhost:{host}\n\nhost\nUNSIGNED-PAYLOAD"));
        let text = format!("{ALGORITHM}\n{time}\n{scope}\n{}", hex::encode(request));
        let tag = hmac::sign(&day_key(&self.secret.reveal(), &scope), text.as_bytes());
        Ok(format!("{path}?{query}&X-Amz-Signature={}", hex::encode(tag)))
    }
}

/// Returns the key of version 4 for a scope such as `DATE/REGION/s3/aws4_request`.
#[must_use]
pub fn day_key(secret: &str, scope: &str) -> hmac::Key {
    let first = hmac::Key::new(hmac::HMAC_SHA256, ["AWS4", secret].concat().as_bytes());
    scope.split('/').fold(first, |key, field| {
        hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&key, field.as_bytes()).as_ref())
    })
}
