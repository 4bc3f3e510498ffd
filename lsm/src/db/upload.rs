//! Staged content: it is stored in parts, but becomes the value of its key only with a later batch.

use std::fmt;
use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kv_vlog::{
    Expiry, Op, OpValue, PART_PREFIX, PARTS_MAX, PartList, PartName, PartSource, StoredValue, UploadId,
};

use super::Db;
use super::batch::{Durability, Effect, Lifetime};
use super::target::KeyTarget;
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
/// Length from which on [`Db::upload`] stores content. A program may hold thousands of shorter ones in memory.
const STORED_BYTES_MIN: u64 = 4 << 10;

/// Content that is stored, but not yet the value of its key: see [`Db::upload`]. Clones share it, and keep the database open.
/// If no batch has written it, dropping the last clone deletes it, and it expires after 7 days.
#[derive(Clone)]
#[must_use = "the key keeps its value until a batch with this upload is written"]
pub struct Upload {
    target: Arc<KeyTarget>,
    key: Bytes,
    content: Content,
}

#[derive(Clone)]
enum Content {
    Short(Bytes),
    Parts(Arc<StagedParts>),
}

/// The parts of one upload.
pub(super) struct StagedParts {
    db: Db,
    list: PartList,
    is_joined: AtomicBool,
}

impl Db {
    /// Stores all that `content` returns, but does not change the key yet. So one batch can write long values together with other
    /// keys, such as a blob with its index entry. The limits are those of [`Db::put_from`].
    ///
    /// ```
    /// # use std::io::Read as _;
    /// # let dir = tempfile::tempdir()?;
    /// # let db = kv_lsm::Db::open(dir.path(), kv_lsm::Options::default())?;
    /// let video = db.upload("video/7", std::io::repeat(7).take(20 << 20))?;
    /// db.commit(kv_lsm::Batch::new().put_upload(video).put("title/7", "Holiday"))?;
    /// # db.close()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// That of `content`, or of a write. The next open deletes the parts that a crash leaves.
    pub fn upload<K>(&self, key: impl AsKey<K>, mut content: impl Read) -> Result<Upload, StoreError> {
        self.stage(key.as_key(), &mut content, STORED_BYTES_MIN)
    }

    /// Content below `stored_bytes_min` stays in memory, unless it fills a part.
    pub(super) fn stage(
        &self,
        key: &[u8],
        content: &mut dyn Read,
        stored_bytes_min: u64,
    ) -> Result<Upload, StoreError> {
        // A wrong key must not cost a whole upload.
        self.while_open(|| self.key_to_put(key))?;
        let part_bytes = self.store.options().part_bytes;
        let mut read_part = || {
            let mut part = Vec::new();
            (&mut *content).take(part_bytes).read_to_end(&mut part).map(|_| Bytes::from(part))
        };
        let mut part = read_part()?;
        let content = if (part.len() as u64) < stored_bytes_min.min(part_bytes) {
            Content::Short(part)
        } else {
            let mut parts = StagedParts::new(self);
            while !part.is_empty() {
                parts.add(part)?;
                part = read_part()?;
            }
            Content::Parts(Arc::new(parts))
        };
        Ok(Upload { target: self.target.clone(), key: Bytes::copy_from_slice(key), content })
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
}

impl Upload {
    /// Returns the key that the content is for.
    #[must_use]
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// Returns the length of the content in bytes.
    #[must_use]
    pub fn len(&self) -> u64 {
        match &self.content {
            Content::Short(value) => value.len() as u64,
            Content::Parts(parts) => parts.list.value_bytes(),
        }
    }

    /// Returns true if the content has no bytes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the key space, the key, and the effect of a put of this content.
    pub(super) fn into_change(self, lifetime: Lifetime) -> (Arc<KeyTarget>, Bytes, Effect) {
        let effect = match self.content {
            Content::Short(value) => Effect::Put(value, lifetime),
            Content::Parts(parts) => Effect::Join(parts, lifetime),
        };
        (self.target, self.key, effect)
    }
}

impl StagedParts {
    fn new(db: &Db) -> Self {
        // No other upload has this id: an earlier process has written its parts at lower revisions.
        let numbers =
            [OWN_UPLOADS, db.current_revision(), db.running.uploads.fetch_add(1, Ordering::Relaxed)];
        let mut upload = UploadId([0; _]);
        upload.0.copy_from_slice(numbers.map(u64::to_be_bytes).as_flattened());
        let list = PartList { source: PartSource::Upload, upload, parts: Vec::new() };
        Self { db: db.clone(), list, is_joined: AtomicBool::new(false) }
    }

    fn add(&mut self, part: Bytes) -> Result<(), StoreError> {
        let number = self.list.parts.len() as u32;
        if number == PARTS_MAX {
            return Err(StoreError::Invalid(format!(
                "the value has more than {PARTS_MAX} parts: raise `part_bytes`"
            )));
        }
        let bytes = part.len() as u32;
        let key = shared_key(&self.list.upload.part_key(number));
        let expires = Expiry::after(self.db.writer.log_time_now(), UPLOAD_TTL);
        let value =
            OpValue::Full(StoredValue::expiring(&key, part, &self.db.store.options().compression, expires));
        // The join comes later in the log, so it is never durable before its parts.
        if let WriteOutcome::Done { revision } =
            self.db.write_ops(vec![Op::Put { key, value }], Durability::Batched)?
        {
            self.list.parts.push(PartName { number, seq: revision, bytes });
        }
        Ok(())
    }

    pub(super) fn list(&self) -> &PartList {
        &self.list
    }

    /// Records that a join has deleted the keys of the parts.
    pub(super) fn note_joined(&self) {
        self.is_joined.store(true, Ordering::Relaxed);
    }
}

impl Drop for StagedParts {
    fn drop(&mut self) {
        if *self.is_joined.get_mut() {
            return;
        }
        let mut deletes = self.list.keys().map(|(key, _)| Op::Delete { key: shared_key(&key) }).peekable();
        while deletes.peek().is_some() {
            if let Err(error) =
                self.db.write_ops(deletes.by_ref().take(DELETES_MAX).collect(), Durability::Batched)
            {
                return tracing::debug!(%error, "the parts of an unfinished value remain until they expire");
            }
        }
    }
}

impl fmt::Debug for Upload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Upload").field("key", &self.key).field("len", &self.len()).finish()
    }
}

impl fmt::Debug for StagedParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StagedParts").field("parts", &self.list.parts.len()).finish_non_exhaustive()
    }
}
