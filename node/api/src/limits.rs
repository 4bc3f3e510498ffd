//! Limits that a node enforces and sends to each client when it connects.

use serde::{Deserialize, Serialize};

use crate::{KvError, Limit};

/// Maximum number of users.
#[doc(hidden)]
pub const USERS_MAX: usize = 1000;

/// Maximum length of the chunks in which nodes store and verify a value, in bytes.
#[doc(hidden)]
pub const VALUE_CHUNK_BYTES: usize = 256 << 10;

/// Maximum of `batch_ops_max`: a revision has 16 bits for the number of the operation.
pub const BATCH_OPS_MAX: u32 = 65_535;
/// Maximum size of a key in the file formats, in bytes.
pub const KEY_BYTES_MAX: u32 = 64 << 10;
/// Maximum size of a reply frame. It suffices for the highest limits that a node can have, because values may
/// have been stored under higher limits than the current ones.
pub const REPLY_BYTES_MAX: u32 = 514 << 20;
/// Maximum number of values in the reply to a [`MultiGetRequest`](crate::kv::MultiGetRequest).
pub const MULTI_GET_MAX: usize = 128;
/// Maximum number of keys in the range of a [`Condition`](crate::once::Condition).
pub const RANGE_KEYS_MAX: u32 = 1_000;
/// Upper bound for the overhead of an [`Item`](crate::kv::Item) in a page, in bytes.
pub const ITEM_BYTES: u64 = 42;
/// Upper bound for the overhead of an operation or check in a frame, in bytes.
pub const OP_BYTES: u64 = 18;
/// Minimum time to live, in milliseconds. Log time has a resolution of one second.
pub const TTL_MS_MIN: u64 = 1_000;
/// Maximum time to live, in milliseconds: 50 years. Log time ends in 2106.
pub const TTL_MS_MAX: u64 = 50 * 365 * 86_400_000;
/// Upper bound for the bytes of a frame outside of its items, operations and checks: head, counts, and the
/// cursor without its key.
pub const FRAME_BYTES_EXTRA: u64 = 256;

/// Limits that contradict each other.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidLimits(String);

/// Limits for writes and pages. Sizes are in bytes. A request that exceeds a limit is refused with
/// [`KvError::TooLarge`], which names the limit. Keys and values that were stored under higher limits can
/// still be read and deleted. [`validate`](Limits::validate) checks that requests and replies within these
/// limits fit into a frame of `frame_bytes_max`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// Maximum size of a key. Default 64 KiB, which is also the maximum of the file formats.
    pub key_bytes_max: u32,
    /// Maximum size of a value before compression. Default 64 MiB.
    pub value_bytes_max: u32,
    /// Maximum size of a batch: all its keys and values. Default 64 MiB + 1 MiB.
    pub batch_bytes_max: u32,
    /// Maximum number of operations in a batch, checks included. Default 65,535, see [`BATCH_OPS_MAX`].
    pub batch_ops_max: u32,
    /// Maximum size of a page of a scan: the sum of [`Item::page_bytes`](crate::kv::Item::page_bytes). A
    /// single larger item gets a page of its own. Default 4 MiB.
    pub page_bytes_max: u32,
    /// Maximum size of a frame. Default 67 MiB. In the limits that a node sends to clients, this is the
    /// maximum of replies, [`REPLY_BYTES_MAX`]. The node accepts requests only up to
    /// [`frame_bytes_needed`](Limits::frame_bytes_needed), rounded up to 1 MiB.
    pub frame_bytes_max: u32,
}

impl Default for Limits {
    fn default() -> Self {
        const MIB: u32 = 1 << 20;
        Self {
            key_bytes_max: 64 << 10,
            value_bytes_max: 64 * MIB,
            batch_bytes_max: 65 * MIB,
            batch_ops_max: 65_535,
            page_bytes_max: 4 * MIB,
            frame_bytes_max: 67 * MIB,
        }
    }
}

impl Limits {
    /// Returns the size of the longest frame that a request or reply within these limits needs. Ignores
    /// `frame_bytes_max`.
    pub fn frame_bytes_needed(&self) -> u64 {
        let key = u64::from(self.key_bytes_max);
        let batch = u64::from(self.batch_bytes_max) + OP_BYTES * u64::from(self.batch_ops_max);
        let item = key + u64::from(self.value_bytes_max) + ITEM_BYTES;
        // The cursor of a page contains the first key of the next page.
        let page = item.max(u64::from(self.page_bytes_max)) + key;
        batch.max(page) + FRAME_BYTES_EXTRA
    }

    /// Checks that the limits fit together.
    ///
    /// # Errors
    /// Names the fields that do not agree.
    pub fn validate(&self) -> Result<(), InvalidLimits> {
        let fail = |what: String| Err(InvalidLimits(what));
        if self.key_bytes_max == 0 || self.key_bytes_max > KEY_BYTES_MAX {
            return fail(format!("key_bytes_max must be 1 to {KEY_BYTES_MAX}"));
        }
        if self.value_bytes_max == 0 || self.page_bytes_max == 0 {
            return fail("value_bytes_max and page_bytes_max must not be 0".into());
        }
        if self.batch_ops_max == 0 || self.batch_ops_max > BATCH_OPS_MAX {
            return fail(format!("batch_ops_max must be 1 to {BATCH_OPS_MAX}"));
        }
        let longest_put = u64::from(self.key_bytes_max) + u64::from(self.value_bytes_max);
        if u64::from(self.batch_bytes_max) < longest_put {
            return fail(format!(
                "batch_bytes_max must hold one key and value of the longest: {longest_put}"
            ));
        }
        let frame = self.frame_bytes_needed();
        if u64::from(self.frame_bytes_max) < frame {
            return fail(format!("frame_bytes_max must be at least {frame} with these limits"));
        }
        Ok(())
    }

    /// Checks the length of a key for a write.
    ///
    /// # Errors
    /// [`KvError::TooLarge`] for [`Limit::Key`].
    pub fn check_key(&self, key: &[u8]) -> Result<(), KvError> {
        check_max(Limit::Key, self.key_bytes_max, key.len() as u64)
    }

    /// Checks the size of a key that may exist already, perhaps written under higher limits.
    pub fn check_stored_key(&self, key: &[u8]) -> Result<(), KvError> {
        check_max(Limit::Key, KEY_BYTES_MAX, key.len() as u64)
    }
}

/// Checks a time to live.
///
/// # Errors
/// [`KvError::TooLarge`] for [`Limit::Ttl`]; [`KvError::Invalid`] if it is shorter than [`TTL_MS_MIN`].
pub fn check_ttl(ttl_ms: Option<u64>) -> Result<(), KvError> {
    match ttl_ms {
        Some(actual @ ..TTL_MS_MIN) => Err(KvError::invalid(format!(
            "a time to live of {actual} ms is too short: the minimum is {TTL_MS_MIN} ms; leave it out for a \
             key that must not expire"
        ))),
        Some(actual) if actual > TTL_MS_MAX => {
            Err(KvError::TooLarge { limit: Limit::Ttl, max: TTL_MS_MAX, actual })
        }
        _ => Ok(()),
    }
}

pub(crate) fn check_max(limit: Limit, max: u32, actual: u64) -> Result<(), KvError> {
    if actual > u64::from(max) {
        return Err(KvError::TooLarge { limit, max: u64::from(max), actual });
    }
    Ok(())
}
