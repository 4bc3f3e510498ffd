//! Values of any length, which are written part by part.

use std::io::Read;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use kv_vlog::{
    Expiry, Op, OpValue, PART_PREFIX, PARTS_MAX, PartList, PartName, PartSource, StoredValue, UploadId,
};

use super::Db;
use super::batch::{Durability, Lifetime};
use super::target::key_to_write;
use crate::error::StoreError;
use crate::input::AsKey;
use crate::parts::shared_key;
use crate::range::ScanRange;
use crate::store::WriteOutcome;

/// Time after which parts expire that were neither joined nor deleted.
const UPLOAD_TTL: Duration = Duration::from_secs(7 * 86_400);
/// Maximum number of keys of parts that one log entry deletes.
const DELETES_MAX: usize = 4096;
/// First number in the id of each upload of a `Db`. Those of a node begin with a hash.
const OWN_UPLOADS: u64 = 0;

impl Db {
    /// Sets a key to all that `content` returns, and returns its revision. The value has at most 131,072 parts of
    /// [`Options::part_bytes`](crate::Options::part_bytes): 1 TiB by default. Readers see the old value until the
    /// whole new one is stored. Read a long value with [`Db::get_range`], from a [snapshot](Db::snapshot) if it may be
    /// replaced meanwhile.
    ///
    /// ```
    /// # use std::io::Read as _;
    /// # let dir = tempfile::tempdir()?;
    /// # let db = kv_lsm::Db::open(dir.path(), kv_lsm::Options::default())?;
    /// db.put_from("video", std::io::repeat(7).take(20 << 20))?;
    /// let end = db.get_range("video", (20 << 20) - 2, 100)?.unwrap();
    /// assert_eq!((&end.value[..], end.value_bytes), (&[7, 7][..], 20 << 20));
    /// # db.close()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// That of `content`, or of a write; the key is then unchanged. The next open deletes the parts that a crash leaves.
    pub fn put_from<K>(&self, key: impl AsKey<K>, content: impl Read) -> Result<u64, StoreError> {
        self.put_parts(key.as_key(), content, Lifetime::FOREVER)
    }

    /// Does the same as [`Db::put_from`], but the key expires after `time`, counted from the end of the content.
    pub fn put_from_with_ttl<K>(
        &self,
        key: impl AsKey<K>,
        content: impl Read,
        time: Duration,
    ) -> Result<u64, StoreError> {
        self.put_parts(key.as_key(), content, Lifetime::For(time))
    }

    fn put_parts(&self, key: &[u8], mut content: impl Read, lifetime: Lifetime) -> Result<u64, StoreError> {
        // A wrong key must not cost a whole upload.
        self.while_open(|| self.key_to_put(key))?;
        let part_bytes = self.store.options().part_bytes;
        let mut read_part = || {
            let mut part = Vec::new();
            content.by_ref().take(part_bytes).read_to_end(&mut part).map(|_| Bytes::from(part))
        };
        let first = read_part()?;
        if (first.len() as u64) < part_bytes {
            let mut batch = super::WriteBatch::new();
            batch.change(None, key, Some((first, lifetime)));
            return self.commit(batch);
        }
        let mut list = PartList { source: PartSource::Upload, upload: self.new_upload(), parts: Vec::new() };
        let store = || {
            let mut part = first;
            while !part.is_empty() {
                self.add_part(&mut list, part)?;
                part = read_part()?;
            }
            let expired =
                || StoreError::Invalid("the first parts of the value have expired: it took 7 days".into());
            self.join(key, &list, lifetime)?.ok_or_else(expired)
        };
        store().inspect_err(|_| self.delete_parts(&list))
    }

    /// Gives a joined value another time to live, without a copy of its parts. Returns `None` if the key has no such
    /// value.
    pub(super) fn touch_parts(&self, key: &[u8], time: Duration) -> Result<Option<u64>, StoreError> {
        while let Some(item) = self.find(key)?
            && let Some(parts) = item.parts()
        {
            let list = PartList { source: PartSource::Version(item.revision), ..parts.list().clone() };
            if let Some(revision) = self.join(key, &list, Lifetime::For(time))? {
                return Ok(Some(revision));
            }
        }
        Ok(None)
    }

    /// Returns an id that no other upload has. An earlier process has written its parts at lower revisions.
    fn new_upload(&self) -> UploadId {
        let numbers =
            [OWN_UPLOADS, self.current_revision(), self.running.uploads.fetch_add(1, Ordering::Relaxed)];
        let mut id = UploadId([0; _]);
        id.0.copy_from_slice(numbers.map(u64::to_be_bytes).as_flattened());
        id
    }

    fn add_part(&self, list: &mut PartList, part: Bytes) -> Result<(), StoreError> {
        let (number, bytes) = (list.parts.len() as u32, part.len() as u32);
        if number == PARTS_MAX {
            return Err(StoreError::Invalid(format!(
                "the value has more than {PARTS_MAX} parts: raise `part_bytes`"
            )));
        }
        let key = shared_key(&list.upload.part_key(number));
        let expires = Expiry::after(self.writer.log_time_now(), UPLOAD_TTL);
        let value =
            OpValue::Full(StoredValue::expiring(&key, part, &self.store.options().compression, expires));
        // The join comes later in the log, so it is never durable before its parts.
        if let WriteOutcome::Done { revision } =
            self.write_ops(vec![Op::Put { key, value }], Durability::Batched)?
        {
            list.parts.push(PartName { number, seq: revision, bytes });
        }
        Ok(())
    }

    /// Returns the new revision of the key; `None` if a part is missing.
    fn join(&self, key: &[u8], list: &PartList, lifetime: Lifetime) -> Result<Option<u64>, StoreError> {
        let _key_spaces = self.running.key_spaces.read();
        let key = self.key_to_put(key)?;
        // As for a condition: an entry that cannot be evaluated must not get into the log.
        self.store.can_read_parts(&key, list)?;
        let value = OpValue::Full(list.to_stored(&key, lifetime.expiry(|| self.writer.log_time_now())));
        Ok(match self.write_ops(vec![Op::Put { key, value }], self.durability)? {
            WriteOutcome::Done { revision } => Some(revision),
            WriteOutcome::Nothing | WriteOutcome::Refused { .. } => None,
        })
    }

    fn delete_parts(&self, list: &PartList) {
        let mut deletes = list.keys().map(|(key, _)| Op::Delete { key: shared_key(&key) }).peekable();
        while deletes.peek().is_some() {
            if let Err(error) =
                self.write_ops(deletes.by_ref().take(DELETES_MAX).collect(), Durability::Batched)
            {
                return tracing::debug!(%error, "the parts of an unfinished value remain until they expire");
            }
        }
    }

    /// Deletes the parts that an earlier process has not joined. Call it before the first upload of this process begins.
    pub(super) fn delete_abandoned_parts(&self) -> Result<(), StoreError> {
        let mut range = ScanRange::prefix([PART_PREFIX, &OWN_UPLOADS.to_be_bytes()].concat());
        loop {
            let found = self.store.scan(range.clone())?.take(DELETES_MAX).map(|item| Ok(item?.key));
            let keys = found.collect::<Result<Vec<Bytes>, StoreError>>()?;
            let Some(last) = keys.last() else { return Ok(()) };
            range.from = [last, &b"\0"[..]].concat().into();
            // After a crash, the next open repeats these deletes.
            self.write_ops(keys.into_iter().map(|key| Op::Delete { key }).collect(), Durability::Batched)?;
        }
    }

    fn key_to_put(&self, key: &[u8]) -> Result<Bytes, StoreError> {
        let is_put = true;
        key_to_write(self.scope_to_write(&self.target)?, Bytes::copy_from_slice(key), is_put)
    }

    fn write_ops(&self, ops: Vec<Op>, durability: Durability) -> Result<WriteOutcome, StoreError> {
        self.while_open(|| {
            self.store.check()?;
            self.store.log().wait_below_unsynced(self.store.options().waiting_bytes_max)?;
            self.writer.write(ops, durability)
        })
    }
}
