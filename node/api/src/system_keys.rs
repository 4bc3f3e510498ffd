//! Keys of the records that a store has about itself: users, settings of buckets, and feeds.
//!
//! The engine keeps their values in tables (`kv_vlog::INLINE_PREFIXES`). Otherwise they could move to object storage, and a
//! node that cannot read its users refuses all tokens.

/// Beginning of the keys that contain the users of a cluster.
pub const USER_PREFIX: &[u8] = b"\0kv/user/";

/// Key of the access record: the role of callers without credentials, as a word. It lies among the users, so that it
/// reaches all groups with them. No name of a user has a blank.
pub const ACCESS_KEY: &[u8] = b"\0kv/user/ access";
/// Value of [`ACCESS_KEY`] that gives these callers no right.
pub const ACCESS_CLOSED: &[u8] = b"none";
/// Key that exists while a repaired store is on hold. Its value is empty.
pub const HOLD_KEY: &[u8] = b"\0kv/user/ hold";

/// Beginning of the keys that contain the settings of buckets.
pub const BUCKET_PREFIX: &[u8] = b"\0kv/bucket/";

/// Beginning of the keys that contain the records of feeds.
pub const FEED_PREFIX: &[u8] = b"\0kv/feed/";
