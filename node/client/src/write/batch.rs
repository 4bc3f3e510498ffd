//! Batches: the conditions and operations of one atomic write.

use crate::{Error, IntoBytes, Ttl, values::Shortened};
use bytes::Bytes;
use kv_api::{
    attributes::Attributes,
    cause::texts,
    kv::{Check, Expect},
    once::{AtomicWrite, Condition, KeyChange},
    versions::{VersionEdit, VersionTerms},
};
use std::{fmt, time::Duration};

/// Maximum number of conditions and operations that debug output shows.
const SHOWN_OPS: usize = 100;

/// An atomic write: if all checks hold, all operations take effect, in order; otherwise none.
///
/// ```
/// # use kv_client::Batch;
/// let pair = Batch::new().put("a", "1").put("b", "2");
/// // In a loop:
/// let mut many = Batch::new();
/// for number in 0..10 {
///     many.push_put(format!("key/{number}"), "value");
/// }
/// # assert_eq!((pair.ops_count(), many.ops_count()), (2, 10));
/// ```
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Batch(pub(crate) AtomicWrite);

impl Batch {
    /// Creates an empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a batch from its message.
    #[doc(hidden)]
    pub fn from_write(write: AtomicWrite) -> Self {
        Self(write)
    }

    /// Adds a put.
    #[must_use]
    pub fn put<K, V>(mut self, key: impl IntoBytes<K>, value: impl IntoBytes<V>) -> Self {
        self.push_put(key, value);
        self
    }

    /// Adds a put of a key that expires; see [`Client::put_with_ttl`](crate::Client::put_with_ttl).
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use kv_client::{Batch, Expect};
    /// // A lock that expires if its holder dies. The client whose batch succeeds has the lock.
    /// let lock = Batch::new().check("lock", Expect::Absent).put_with_ttl("lock", "me", Duration::from_secs(30));
    /// # assert_eq!(lock.ops_count(), 2);
    /// ```
    #[must_use]
    pub fn put_with_ttl<K, V>(
        mut self,
        key: impl IntoBytes<K>,
        value: impl IntoBytes<V>,
        time: Duration,
    ) -> Self {
        self.push_put_with_ttl(key, value, time);
        self
    }

    /// Adds a delete.
    #[must_use]
    pub fn delete<F>(mut self, key: impl IntoBytes<F>) -> Self {
        self.push_delete(key);
        self
    }

    /// Adds a put that keeps the time to live of the key. The batch must have a [`check`](Self::check) of this key.
    #[must_use]
    pub fn put_keep_ttl<K, V>(self, key: impl IntoBytes<K>, value: impl IntoBytes<V>) -> Self {
        self.with(put(key, value, Ttl::Keep))
    }

    /// Adds to a counter: see [`Client::add`](crate::Client::add). [`Client::commit_with_sums`](crate::Client::commit_with_sums) returns the new value.
    #[must_use]
    pub fn add(self, key: impl AsRef<[u8]>, summand: i64) -> Self {
        self.with(KeyChange::Add { key: Bytes::copy_from_slice(key.as_ref()), summand })
    }

    /// Adds the condition that the key does not exist, or that it has this revision.
    #[must_use]
    pub fn check<F>(mut self, key: impl IntoBytes<F>, expect: Expect) -> Self {
        self.0.conditions.push(Condition::Key(Check { key: key.into_bytes(), expect }));
        self
    }

    /// Gives attributes to the value of the put or upload that was added last. A put without them removes those of its key.
    /// They may have 8 KiB, and count as one operation. All nodes must run a version that knows them.
    ///
    /// ```
    /// # use kv_client::{Attributes, Batch, ContentHeader};
    /// let json = Attributes::new().with_header(ContentHeader::ContentType, "application/json");
    /// let batch = Batch::new().put("config", "{}").attributes(&json);
    /// # assert_eq!(batch.ops_count(), 2);
    /// ```
    #[must_use]
    pub fn attributes(self, attributes: &Attributes) -> Self {
        self.described(attributes.encode())
    }

    /// [`attributes`](Self::attributes) that are encoded.
    #[doc(hidden)]
    #[must_use]
    pub fn described(self, attributes: Bytes) -> Self {
        if attributes.is_empty() {
            return self;
        }
        let key = self.0.changes.last().map(|change| change.key().clone()).unwrap_or_default();
        self.with(KeyChange::Describe { key, attributes })
    }

    /// Gives a lock or a former id to the put or upload that was added last. Add its attributes first.
    #[doc(hidden)]
    #[must_use]
    pub fn stamped(self, terms: VersionTerms) -> Self {
        let key = self.0.changes.last().map(|change| change.key().clone()).unwrap_or_default();
        self.with(KeyChange::Stamp { key, terms: Box::new(terms) })
    }

    /// Tells feeds which request has made the put or upload that was added last. Add its attributes and its stamp first.
    #[doc(hidden)]
    #[must_use]
    pub fn made_by(self, origin: kv_api::watch::PutOrigin) -> Self {
        let key = self.0.changes.last().map(|change| change.key().clone()).unwrap_or_default();
        self.with(KeyChange::Origin { key, origin })
    }

    /// Adds a put of the long value that the version `id` of the key has. Both versions then share the parts; the attributes
    /// are not copied. Needs the role admin.
    ///
    /// The commit fails with [`Cause::NoSuchVersion`](crate::Cause) if the version is missing, or is not stored in parts.
    #[doc(hidden)]
    #[must_use]
    pub fn put_parts_of(self, key: Bytes, id: u64) -> Self {
        self.with(KeyChange::PutPartsOf { key, id })
    }

    /// Adds the removal or change of a version.
    #[doc(hidden)]
    #[must_use]
    pub fn edit_version(self, key: Bytes, id: u64, edit: VersionEdit) -> Self {
        self.with(KeyChange::EditVersion { key, id, edit })
    }

    pub(crate) fn with(mut self, change: KeyChange) -> Self {
        self.0.changes.push(change);
        self
    }

    /// [`put`](Self::put) for loops.
    pub fn push_put<K, V>(&mut self, key: impl IntoBytes<K>, value: impl IntoBytes<V>) {
        self.0.changes.push(put(key, value, Ttl::Never));
    }

    /// [`put_with_ttl`](Self::put_with_ttl) for loops.
    pub fn push_put_with_ttl<K, V>(
        &mut self,
        key: impl IntoBytes<K>,
        value: impl IntoBytes<V>,
        time: Duration,
    ) {
        self.0.changes.push(put(key, value, time.into()));
    }

    /// [`delete`](Self::delete) for loops.
    pub fn push_delete<F>(&mut self, key: impl IntoBytes<F>) {
        self.0.changes.push(KeyChange::Delete { key: key.into_bytes() });
    }

    /// Returns the number of operations and conditions. [`Limits::batch_ops_max`](crate::Limits) limits it.
    pub fn ops_count(&self) -> u64 {
        self.0.ops_count()
    }

    /// Returns the number of bytes of keys and values. [`Limits::batch_bytes_max`](crate::Limits) limits it.
    pub fn payload_bytes(&self) -> u64 {
        self.0.payload_bytes()
    }

    /// Returns true if the batch is empty.
    pub fn is_empty(&self) -> bool {
        self.ops_count() == 0
    }
}

pub(crate) fn put<K, V>(key: impl IntoBytes<K>, value: impl IntoBytes<V>, ttl: Ttl) -> KeyChange {
    KeyChange::Put { key: key.into_bytes(), value: value.into_bytes(), ttl: ttl.into() }
}

pub(crate) fn upload_is_gone(key: &[u8]) -> Error {
    Error::Failed(texts::upload_ended(format_args!("the upload of {:?}", Shortened(key))))
}

impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let conditions = self.0.conditions.iter().map(|condition| match condition {
            Condition::Key(check) => format!("{:?}: {:?}", Shortened(&check.key), check.expect),
            other => format!("range from {:?}", Shortened(other.key())),
        });
        let changes = self.0.changes.iter().map(|change| match change {
            KeyChange::Put { key, value, .. } => format!("put {:?} {:?}", Shortened(key), Shortened(value)),
            KeyChange::Add { key, summand } => format!("add {:?} {summand}", Shortened(key)),
            KeyChange::Delete { key } => format!("delete {:?}", Shortened(key)),
            KeyChange::Describe { attributes, .. } => {
                format!("with {} bytes of attributes", attributes.len())
            }
            KeyChange::EditVersion { key, id, .. } => format!("edit version {id:x} of {:?}", Shortened(key)),
            KeyChange::Stamp { terms, .. } => format!("as {terms:?}"),
            KeyChange::Origin { origin, .. } => format!("by {origin:?}"),
            other => format!("put {:?} in parts", Shortened(other.key())),
        });
        f.debug_list().entries(conditions.chain(changes).take(SHOWN_OPS)).finish()
    }
}
