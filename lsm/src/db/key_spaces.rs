//! Named key spaces. A handle of one is a [`Db`] whose keys get the number of the key space.

use std::ops::Deref;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kv_manifest::{Edit, KeySpaces};
use kv_vlog::Expect;

use super::Db;
use super::batch::{DbBatch, Durability, Lifetime, WriteBatch};
use super::target::{KeyTarget, foreign_handle};
use crate::error::{StoreError, quoted};
use crate::input::{AsKey, IntoValue};
use crate::key_space::PREFIX;
use crate::range::ScanRange;
use crate::read::snapshot::Snapshot;

/// Maximum number of key spaces that exist at a time. Each change of one copies the list of all.
const KEY_SPACES_MAX: usize = 4096;
/// Longest name of a key space, in bytes.
const NAME_BYTES_MAX: usize = 255;

/// Handle of a named set of keys in a [`Db`], with all functions of `Db`. Its keys have at most 65,522 bytes, and
/// no other key space sees them. Functions of maintenance without a range, such as `flush`, `stats` and `checkpoint`,
/// apply to the whole database.
///
/// All key spaces share one log, so batches, transactions and snapshots can span them:
///
/// ```
/// use kv_lsm::Batch;
/// # let dir = tempfile::tempdir()?;
/// # let db = kv_lsm::Db::open(dir.path(), kv_lsm::Options::default())?;
/// let (users, mails) = (db.keyspace("users")?, db.keyspace("mails")?);
/// db.commit(Batch::new().put_in(&users, "ann", "ann@a.org").put_in(&mails, "ann@a.org", "ann"))?;
/// assert!(users.contains_key("ann")? && !db.contains_key("ann")?);
///
/// let before = db.snapshot();
/// db.transaction(|t| {
///     let Some(mail) = t.keyspace(&users)?.get("ann")? else { return Ok(()) };
///     t.keyspace(&mails)?.delete(mail.value);
///     Ok(())
/// })?;
/// users.clear()?;
/// assert!(users.first()?.is_none() && before.keyspace(&users)?.contains_key("ann")?);
/// # db.close()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct KeySpace(Db);

impl Deref for KeySpace {
    type Target = Db;

    fn deref(&self) -> &Db {
        &self.0
    }
}

impl KeySpace {
    /// Returns the name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.0.target.name.as_deref().unwrap_or_default()
    }

    /// See [`Db::with_durability`].
    #[must_use]
    pub fn with_durability(&self, durability: Durability) -> Self {
        Self(self.0.with_durability(durability))
    }

    /// Deletes all keys atomically, in a time that does not depend on their number. Durable on return. Creates the
    /// key space again if it was dropped.
    ///
    /// Open snapshots and iterators keep the keys, but [`Db::snapshot_at`] no longer finds them. Compaction and value GC
    /// free their disk space in the background.
    pub fn clear(&self) -> Result<(), StoreError> {
        self.0.change_key_spaces("clear key space", |spaces| match drop_edit(spaces, self.name()) {
            Some(dropped) => Ok(vec![dropped, create_edit(spaces, self.name())?]),
            None => self.0.edits_to_create(spaces, self.name()),
        })?;
        Ok(())
    }
}

impl Db {
    /// Returns the [`KeySpace`] with this name. Creates it if it does not exist; this is durable on return. Versions of
    /// this crate without key spaces refuse the directory from then on.
    ///
    /// # Errors
    /// [`StoreError::Invalid`] unless the name has 1 to 255 bytes, or if 4,096 other key spaces exist.
    pub fn keyspace(&self, name: impl AsRef<str>) -> Result<KeySpace, StoreError> {
        let name = name.as_ref();
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) {
            let why = format!(
                "the name of a key space has {} bytes; 1 to {NAME_BYTES_MAX} are allowed",
                name.len()
            );
            return Err(StoreError::Invalid(why));
        }
        if self.store.key_spaces().number_of(name).is_none() {
            self.change_key_spaces("create key space", |spaces| self.edits_to_create(spaces, name))?;
        }
        Ok(KeySpace(Self { target: KeyTarget::new(&self.store, Some(name)), ..self.clone() }))
    }

    /// Returns the names of all key spaces, in order.
    #[must_use]
    pub fn keyspaces(&self) -> Vec<String> {
        self.store.key_spaces().iter().map(|(name, _)| name.to_owned()).collect()
    }

    /// Removes a key space with its keys, as [`KeySpace::clear`] does. Returns false if there is none with this name.
    /// Its handles then find no keys, and their writes fail until it is created again.
    pub fn drop_keyspace(&self, name: impl AsRef<str>) -> Result<bool, StoreError> {
        self.change_key_spaces("drop key space", |spaces| {
            Ok(drop_edit(spaces, name.as_ref()).into_iter().collect())
        })
    }

    /// Records the edits that `edits_for` returns for the current key spaces. Returns false if there are none.
    fn change_key_spaces(
        &self,
        cause: &str,
        edits_for: impl FnOnce(&KeySpaces) -> Result<Vec<Edit>, StoreError>,
    ) -> Result<bool, StoreError> {
        let _alone = self.running.key_spaces.write();
        self.while_open(|| {
            let edits = edits_for(&self.store.key_spaces())?;
            if edits.is_empty() {
                return Ok(false);
            }
            // A crash must not keep this change, but lose writes that were acknowledged before it.
            self.store.log().wait_durable()?;
            self.running.has_key_spaces.store(true, Ordering::Release);
            self.store.change_key_spaces(cause, edits)?;
            Ok(true)
        })
    }

    /// Returns no edit if the key space exists.
    fn edits_to_create(&self, spaces: &KeySpaces, name: &str) -> Result<Vec<Edit>, StoreError> {
        if spaces.number_of(name).is_some() {
            return Ok(Vec::new());
        }
        if spaces.iter().len() >= KEY_SPACES_MAX {
            let why = format!(
                "cannot create the key space {name:?}: at most {KEY_SPACES_MAX} may exist; drop one first"
            );
            return Err(StoreError::Invalid(why));
        }
        // The oldest versions accepted puts of reserved keys.
        if spaces.highest() == 0
            && let Some(item) = self.store.scan(ScanRange::prefix(PREFIX))?.next().transpose()?
        {
            return Err(StoreError::Invalid(format!(
                "cannot create the key space {name:?}: the key {} has the prefix of key spaces; delete such keys first",
                quoted(&item.key)
            )));
        }
        Ok(vec![create_edit(spaces, name)?])
    }
}

fn create_edit(spaces: &KeySpaces, name: &str) -> Result<Edit, StoreError> {
    let number = spaces.highest().checked_add(1).ok_or_else(|| {
        StoreError::Invalid(format!(
            "key spaces were created or cleared {} times, which is the maximum",
            u32::MAX
        ))
    })?;
    Ok(Edit::KeySpace { number, name: Some(name.to_owned()) })
}

fn drop_edit(spaces: &KeySpaces, name: &str) -> Option<Edit> {
    spaces.number_of(name).map(|number| Edit::KeySpace { number, name: None })
}

impl Snapshot {
    /// Returns the same state of a [`KeySpace`]; with the [`Db`] itself, that of the keys outside of key spaces.
    ///
    /// # Errors
    /// [`StoreError::Invalid`] if the key space belongs to another database.
    pub fn keyspace(&self, key_space: &Db) -> Result<Self, StoreError> {
        self.of_keys(&key_space.store, |view| key_space.key_scope(view)).ok_or_else(foreign_handle)
    }
}

/// The other operations of a batch belong to the key space of the handle that writes it.
impl WriteBatch {
    /// Sets a key of a [`KeySpace`].
    pub fn put_in<K, V>(
        &mut self,
        key_space: &Db,
        key: impl AsKey<K>,
        value: impl IntoValue<V>,
    ) -> &mut Self {
        self.change(
            Some(key_space.target.clone()),
            key.as_key(),
            Some((value.into_value(), Lifetime::FOREVER)),
        )
    }

    /// Sets a key of a [`KeySpace`] that expires after `time`.
    pub fn put_with_ttl_in<K, V>(
        &mut self,
        key_space: &Db,
        key: impl AsKey<K>,
        value: impl IntoValue<V>,
        time: Duration,
    ) -> &mut Self {
        self.change(
            Some(key_space.target.clone()),
            key.as_key(),
            Some((value.into_value(), Lifetime::For(time))),
        )
    }

    /// Deletes a key of a [`KeySpace`].
    pub fn delete_in<K>(&mut self, key_space: &Db, key: impl AsKey<K>) -> &mut Self {
        self.change(Some(key_space.target.clone()), key.as_key(), None)
    }

    /// Adds a condition on a key of a [`KeySpace`].
    pub fn check_in<K>(&mut self, key_space: &Db, key: impl AsKey<K>, expect: Expect) -> &mut Self {
        self.condition(Some(key_space.target.clone()), key.as_key(), expect)
    }
}

/// The other operations of a batch belong to the key space of the handle that writes it.
impl DbBatch {
    /// Sets a key of a [`KeySpace`].
    pub fn put_in<K, V>(mut self, key_space: &Db, key: impl AsKey<K>, value: impl IntoValue<V>) -> Self {
        self.0.put_in(key_space, key, value);
        self
    }

    /// Sets a key of a [`KeySpace`] that expires after `time`.
    pub fn put_with_ttl_in<K, V>(
        mut self,
        key_space: &Db,
        key: impl AsKey<K>,
        value: impl IntoValue<V>,
        time: Duration,
    ) -> Self {
        self.0.put_with_ttl_in(key_space, key, value, time);
        self
    }

    /// Deletes a key of a [`KeySpace`].
    pub fn delete_in<K>(mut self, key_space: &Db, key: impl AsKey<K>) -> Self {
        self.0.delete_in(key_space, key);
        self
    }

    /// Adds a condition on a key of a [`KeySpace`].
    pub fn check_in<K>(mut self, key_space: &Db, key: impl AsKey<K>, expect: Expect) -> Self {
        self.0.check_in(key_space, key, expect);
        self
    }
}
