//! Batches: changes and conditions that take effect together.

use std::collections::BTreeSet;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_vlog::{Expect, Expiry, LogTime, Op, OpValue, StoredValue};

use super::target::{KeyTarget, key_to_write};
use super::upload::{StagedParts, Upload};
use crate::error::StoreError;
use crate::input::{AsKey, IntoValue};
use crate::key_space::KeyScope;
use crate::options::Options;

/// Point at which a write is acknowledged, and so the crashes that it survives.
///
/// | level | end of the process: kill, panic, `exit` | end of the machine: power loss, crash of the kernel |
/// |---|---|---|
/// | [`Sync`](Self::Sync) | survives | survives |
/// | [`Written`](Self::Written) | survives | may be lost |
/// | [`Batched`](Self::Batched) | may be lost | may be lost |
///
/// A crash loses only the newest writes, each as a whole: those since the start of the last complete sync, at most
/// [`Options::waiting_bytes_max`] bytes. [`Db::sync`](crate::Db::sync), [`Db::close`](crate::Db::close), dropping the
/// last handle, and a write with `Sync` make all earlier writes durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// After the write is synced. Concurrent writes share a sync.
    #[default]
    Sync,
    /// After the write is in the memory of the log. The log writes and syncs this memory when it has half a MiB,
    /// when a caller waits for a later write, or after [`Options::batch_delay`].
    Batched,
    /// After the write is in the file, without a sync. The sync begins within [`Options::batch_delay`]. As with
    /// `Sync`, the log grows by at least 4 KiB, which concurrent writes share.
    Written,
}

/// Changes and conditions that take effect together, or not at all. At most 65,535 of both.
#[derive(Clone, Debug, Default)]
pub struct WriteBatch {
    checks: Vec<Condition>,
    changes: Vec<Change>,
    /// `None`: that of the handle.
    durability: Option<Durability>,
}

// A `KeyTarget` and an upload point to their store, which has locks. A batch uses it only as any other handle does.
impl UnwindSafe for WriteBatch {}
impl RefUnwindSafe for WriteBatch {}

#[derive(Clone, Debug)]
struct Condition {
    /// `None`: the key space of the handle that writes the batch.
    target: Option<Arc<KeyTarget>>,
    key: Bytes,
    expect: Expect,
}

#[derive(Clone, Debug)]
struct Change {
    /// As in a [`Condition`].
    target: Option<Arc<KeyTarget>>,
    key: Bytes,
    effect: Effect,
}

/// Effect of a change on its key.
#[derive(Clone, Debug)]
pub(super) enum Effect {
    Put(Bytes, Lifetime),
    Join(Arc<StagedParts>, Lifetime),
    Delete,
}

/// An upload in parts that a batch writes.
pub(super) struct BatchJoin {
    /// Position of its operation in the entry.
    pub number: usize,
    pub key: Bytes,
    pub parts: Arc<StagedParts>,
}

impl BatchJoin {
    /// Returns the error for parts that are no longer there.
    pub(super) fn ended(&self) -> StoreError {
        StoreError::Invalid(format!(
            "nothing was written: the upload of \"{}\" was written before, or has expired after 7 days",
            self.key.escape_ascii()
        ))
    }
}

/// Time for which a value exists.
#[derive(Clone, Copy, Debug)]
pub(super) enum Lifetime {
    /// A time to live, which counts from the write.
    For(Duration),
    Until(Expiry),
}

impl Lifetime {
    pub(super) const FOREVER: Self = Self::Until(Expiry::NEVER);

    /// Returns the expiry of a value that is written now. `now` returns the log time.
    pub(super) fn expiry(self, now: impl Fn() -> LogTime) -> Expiry {
        match self {
            Self::For(time) => Expiry::after(now(), time),
            Self::Until(expires) => expires,
        }
    }
}

impl WriteBatch {
    /// Returns an empty batch.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets a key. A batch that sets a key with the prefix `\x00kv/` is
    /// refused as a whole.
    pub fn put<K, V>(&mut self, key: impl AsKey<K>, value: impl IntoValue<V>) -> &mut Self {
        self.change(None, key.as_key(), Some((value.into_value(), Lifetime::FOREVER)))
    }

    /// Sets a key that expires after `time`, at most two seconds late. It never expires early, whatever the
    /// wall clock does: log time decides, which counts real time. Compaction and value GC free the disk space of
    /// expired values.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # let dir = tempfile::tempdir()?;
    /// # let db = kv_lsm::Db::open(dir.path(), kv_lsm::Options::default())?;
    /// let mut batch = kv_lsm::WriteBatch::new();
    /// batch.put_with_ttl("session/7", "ann", Duration::from_secs(3600)).put("user/ann", "seen");
    /// db.commit(batch)?;
    /// assert!(db.get("session/7")?.unwrap().expires.time().is_some());
    /// # db.close()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn put_with_ttl<K, V>(
        &mut self,
        key: impl AsKey<K>,
        value: impl IntoValue<V>,
        time: Duration,
    ) -> &mut Self {
        self.change(None, key.as_key(), Some((value.into_value(), Lifetime::For(time))))
    }

    /// Sets a key to the content that [`Db::upload`](crate::Db::upload) has stored, in the key space of that handle. To try it again
    /// after a refused batch, keep a clone. Content of 4 KiB or more can be written only once; shorter content is within its handle.
    pub fn put_upload(&mut self, upload: Upload) -> &mut Self {
        self.put_staged(upload, Lifetime::FOREVER)
    }

    /// Does the same as [`WriteBatch::put_upload`], but the key expires after `time`.
    pub fn put_upload_with_ttl(&mut self, upload: Upload, time: Duration) -> &mut Self {
        self.put_staged(upload, Lifetime::For(time))
    }

    pub(super) fn put_staged(&mut self, upload: Upload, lifetime: Lifetime) -> &mut Self {
        let (target, key, effect) = upload.into_change(lifetime);
        self.changes.push(Change { target: Some(target), key, effect });
        self
    }

    /// Deletes a key.
    pub fn delete<K>(&mut self, key: impl AsKey<K>) -> &mut Self {
        self.change(None, key.as_key(), None)
    }

    pub(super) fn change(
        &mut self,
        target: Option<Arc<KeyTarget>>,
        key: &[u8],
        value: Option<(Bytes, Lifetime)>,
    ) -> &mut Self {
        // Most batches have one change. This allocates faster than a first `push` does.
        if self.changes.capacity() == 0 {
            self.changes = Vec::with_capacity(1);
        }
        let effect = value.map_or(Effect::Delete, |(value, lifetime)| Effect::Put(value, lifetime));
        self.changes.push(Change { target, key: Bytes::copy_from_slice(key), effect });
        self
    }

    /// Adds a condition: the batch takes effect only if `expect` holds for the key just before the batch.
    pub fn check<K>(&mut self, key: impl AsKey<K>, expect: Expect) -> &mut Self {
        self.condition(None, key.as_key(), expect)
    }

    pub(super) fn condition(
        &mut self,
        target: Option<Arc<KeyTarget>>,
        key: &[u8],
        expect: Expect,
    ) -> &mut Self {
        self.checks.push(Condition { target, key: Bytes::copy_from_slice(key), expect });
        self
    }

    /// Sets when the write is acknowledged. Default: see [`Db::with_durability`](crate::Db::with_durability).
    pub fn durability(&mut self, durability: Durability) -> &mut Self {
        self.durability = Some(durability);
        self
    }

    /// Returns when the write is acknowledged.
    pub(super) fn requested_durability(&self) -> Option<Durability> {
        self.durability
    }

    /// Returns true if it has neither changes nor conditions.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.checks.is_empty() && self.changes.is_empty()
    }

    /// Returns the keys of the conditions, in order.
    pub(super) fn checked_keys(&self) -> Vec<Bytes> {
        self.checks.iter().map(|check| check.key.clone()).collect()
    }

    /// Returns the uploads in parts. Keep them until the batch is applied, because dropping one deletes its parts.
    #[inline]
    pub(super) fn joins(&self) -> Result<Vec<BatchJoin>, StoreError> {
        let mut joins = Vec::new();
        let mut uploads = BTreeSet::new();
        for (number, Change { key, effect, .. }) in (self.checks.len()..).zip(&self.changes) {
            let Effect::Join(parts, _) = effect else { continue };
            if !uploads.insert(Arc::as_ptr(parts)) {
                return Err(StoreError::Invalid("a batch has the same upload twice".into()));
            }
            joins.push(BatchJoin { number, key: key.clone(), parts: parts.clone() });
        }
        Ok(joins)
    }

    /// Returns true if an operation names a key space.
    pub(super) fn has_targets(&self) -> bool {
        self.checks.iter().any(|check| check.target.is_some())
            || self.changes.iter().any(|change| change.target.is_some())
    }

    /// Returns the conditions, then the changes. `now` returns the log time from which a time to live counts, and
    /// `scope_of` the scope of an operation's key.
    pub(super) fn into_ops(
        self,
        options: &Options,
        now: impl Fn() -> LogTime,
        scope_of: impl Fn(Option<&KeyTarget>) -> Result<KeyScope, StoreError>,
    ) -> Result<Vec<Op>, StoreError> {
        let count = self.checks.len() + self.changes.len();
        if count > usize::from(u16::MAX) {
            return Err(StoreError::Invalid(format!(
                "a batch has {count} operations; 1 to 65,535 are allowed"
            )));
        }
        let mut ops = Vec::with_capacity(count);
        for Condition { target, key, expect } in self.checks {
            let is_put = false;
            ops.push(Op::Check { key: key_to_write(scope_of(target.as_deref())?, key, is_put)?, expect });
        }
        for Change { target, key, effect } in self.changes {
            let key = key_to_write(scope_of(target.as_deref())?, key, !matches!(effect, Effect::Delete))?;
            ops.push(match effect {
                Effect::Put(value, lifetime) => {
                    let value =
                        StoredValue::expiring(&key, value, &options.compression, lifetime.expiry(&now));
                    Op::Put { key, value: OpValue::Full(value) }
                }
                Effect::Join(parts, lifetime) => {
                    Op::Put { value: OpValue::Full(parts.list().to_stored(&key, lifetime.expiry(&now))), key }
                }
                Effect::Delete => Op::Delete { key },
            });
        }
        Ok(ops)
    }
}

/// Changes and conditions that take effect together, or not at all, for [`Db::commit`](crate::Db::commit). Its calls
/// are chained, as those of the `Batch` of a cluster's client are. A [`WriteBatch`] is changed in place instead.
#[derive(Clone, Debug, Default)]
#[must_use = "nothing is written until the batch is passed to `Db::commit`"]
pub struct DbBatch(pub(super) WriteBatch);

impl DbBatch {
    /// Returns an empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets a key: see [`WriteBatch::put`].
    pub fn put<K, V>(mut self, key: impl AsKey<K>, value: impl IntoValue<V>) -> Self {
        self.0.put(key, value);
        self
    }

    /// Sets a key that expires after `time`: see [`WriteBatch::put_with_ttl`].
    pub fn put_with_ttl<K, V>(
        mut self,
        key: impl AsKey<K>,
        value: impl IntoValue<V>,
        time: Duration,
    ) -> Self {
        self.0.put_with_ttl(key, value, time);
        self
    }

    /// Sets a key to stored content: see [`WriteBatch::put_upload`].
    pub fn put_upload(mut self, upload: Upload) -> Self {
        self.0.put_upload(upload);
        self
    }

    /// Sets a key to stored content that expires after `time`.
    pub fn put_upload_with_ttl(mut self, upload: Upload, time: Duration) -> Self {
        self.0.put_upload_with_ttl(upload, time);
        self
    }

    /// Deletes a key.
    pub fn delete<K>(mut self, key: impl AsKey<K>) -> Self {
        self.0.delete(key);
        self
    }

    /// Adds a condition: the batch takes effect only if `expect` holds for the key just before the batch.
    pub fn check<K>(mut self, key: impl AsKey<K>, expect: Expect) -> Self {
        self.0.check(key, expect);
        self
    }

    /// Sets when the write is acknowledged.
    pub fn durability(mut self, durability: Durability) -> Self {
        self.0.durability(durability);
        self
    }

    /// Returns true if it has neither changes nor conditions.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<DbBatch> for WriteBatch {
    fn from(batch: DbBatch) -> Self {
        batch.0
    }
}

/// Copies the list of operations, but not their keys and values.
impl From<&mut WriteBatch> for WriteBatch {
    fn from(batch: &mut WriteBatch) -> Self {
        batch.clone()
    }
}
