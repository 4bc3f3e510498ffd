//! Values of any length, which are written part by part.

use std::io::Read;
use std::time::Duration;

use bytes::Bytes;
use kv_vlog::{Op, OpValue, PartList, PartSource};

use super::Db;
use super::batch::{Durability, Lifetime, WriteBatch};
use super::target::key_to_write;
use crate::error::StoreError;
use crate::input::AsKey;
use crate::store::WriteOutcome;

impl Db {
    /// Sets a key to all that `content` returns, and returns its revision. The value has at most 131,072 parts of
    /// [`Options::part_bytes`](crate::Options::part_bytes): 1 TiB by default. Readers see the old value until the
    /// whole new one is stored. Read a long value with [`Db::reader`].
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
    pub fn put_from<K>(&self, key: impl AsKey<K>, mut content: impl Read) -> Result<u64, StoreError> {
        self.put_parts(key.as_key(), &mut content, Lifetime::FOREVER)
    }

    /// Does the same as [`Db::put_from`], but the key expires after `time`, counted from the end of the content.
    pub fn put_from_with_ttl<K>(
        &self,
        key: impl AsKey<K>,
        mut content: impl Read,
        time: Duration,
    ) -> Result<u64, StoreError> {
        self.put_parts(key.as_key(), &mut content, Lifetime::For(time))
    }

    fn put_parts(&self, key: &[u8], content: &mut dyn Read, lifetime: Lifetime) -> Result<u64, StoreError> {
        let stored_bytes_min = self.store.options().part_bytes;
        let mut batch = WriteBatch::new();
        batch.put_staged(self.stage(key, content, stored_bytes_min)?, lifetime);
        self.commit(batch)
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

    /// Returns the new revision of the key; `None` if a part is missing.
    fn join(&self, key: &[u8], list: &PartList, lifetime: Lifetime) -> Result<Option<u64>, StoreError> {
        let _key_spaces = self.running.key_spaces.read();
        let key = self.key_to_put(key)?;
        // As for a condition: an entry that cannot be evaluated must not get into the log.
        if !self.store.has_parts(&key, list)? {
            return Ok(None);
        }
        let value = OpValue::Full(list.to_stored(&key, lifetime.expiry(|| self.writer.log_time_now())));
        Ok(match self.write_ops(vec![Op::Put { key, value }], self.durability)? {
            WriteOutcome::Done { revision } => Some(revision),
            WriteOutcome::Nothing | WriteOutcome::Refused { .. } => None,
        })
    }

    pub(super) fn key_to_put(&self, key: &[u8]) -> Result<Bytes, StoreError> {
        let is_put = true;
        key_to_write(self.scope_to_write(&self.target)?, Bytes::copy_from_slice(key), is_put)
    }

    pub(super) fn write_ops(&self, ops: Vec<Op>, durability: Durability) -> Result<WriteOutcome, StoreError> {
        self.while_open(|| {
            self.store.check()?;
            self.store.log().wait_below_unsynced(self.store.options().waiting_bytes_max)?;
            self.writer.write(ops, durability)
        })
    }
}
