//! What each key must contain, now and at each earlier revision.
//!
//! One call at a time uses a [`Folder`], and each call gets an answer. So the model is exact, except for the moment at
//! which a value expires.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_client::{Attributes, Ttl, Upload};
use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::history::LATE_MAX;
use crate::machine;

const FOLDERS: u64 = 10;
/// Values with a longer time to live outlast each run.
pub const SHORT_TTL_MAX: Duration = Duration::from_secs(3);

/// Use of a key. Each folder has one key of each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyKind {
    Counter,
    /// Values of one put.
    Plain,
    /// Values that are joined from parts.
    Joined,
}

/// Name of a key of the model.
#[derive(Clone, Copy, Debug)]
pub struct KeyName {
    pub folder: u64,
    pub kind: KeyKind,
}

impl KeyKind {
    pub const ALL: [Self; 3] = [Self::Counter, Self::Plain, Self::Joined];
}

impl KeyName {
    /// Returns the names of all keys.
    pub fn all() -> impl Iterator<Item = Self> {
        (0..FOLDERS).flat_map(|folder| KeyKind::ALL.map(|kind| Self { folder, kind }))
    }

    /// Returns the start of all keys of the folder.
    pub fn prefix(self) -> String {
        format!("folder{:02}/", self.folder)
    }

    pub fn key(self) -> Bytes {
        format!("{}{:?}", self.prefix(), self.kind).into()
    }
}

/// Time to live of a value, and the period in which it began.
#[derive(Clone, Copy, Debug)]
pub struct Lifetime {
    pub ttl: Duration,
    sent: Duration,
    answered: Duration,
}

impl Lifetime {
    /// Returns the lifetime that a write has given which was sent at `sent`, and is answered now.
    pub fn of_write(ttl: Ttl, sent: Duration) -> Option<Self> {
        let Ttl::After(ttl) = ttl else { return None };
        Some(Self { ttl, sent, answered: machine::now() })
    }

    pub fn may_be_over_at(self, time: Duration) -> bool {
        time >= self.sent + self.ttl
    }
}

/// Value of a key, with all that belongs to it.
#[derive(Clone, Debug)]
pub struct ModelValue {
    pub bytes: Bytes,
    pub attributes: Attributes,
    pub lifetime: Option<Lifetime>,
}

/// All versions of a key.
#[derive(Debug, Default)]
pub struct KeyVersions {
    /// By revision. `None`: the key was deleted.
    versions: BTreeMap<u64, Option<ModelValue>>,
    /// True if an answer has shown that the newest version has expired.
    has_expired: bool,
}

impl KeyVersions {
    /// Returns the newest version, unless the key is known to be absent.
    pub fn current(&self) -> Option<(u64, &ModelValue)> {
        self.at(u64::MAX).filter(|_| !self.has_expired)
    }

    /// Returns the newest version up to this revision, expired or not.
    pub fn at(&self, revision: u64) -> Option<(u64, &ModelValue)> {
        let (revision, value) = self.versions.range(..=revision).next_back()?;
        Some((*revision, value.as_ref()?))
    }

    pub fn revision(&self) -> Option<u64> {
        self.current().map(|(revision, _)| revision)
    }

    /// Returns true if the key exists, and expires during the run.
    pub fn expires_soon(&self) -> bool {
        let lifetime = self.current().and_then(|(_, value)| value.lifetime);
        lifetime.is_some_and(|lifetime| lifetime.ttl <= SHORT_TTL_MAX)
    }

    /// Records an acknowledged write.
    pub fn write(&mut self, revision: u64, value: Option<ModelValue>) {
        let newest = self.versions.last_key_value().map(|(newest, _)| *newest);
        assert!(newest < Some(revision), "a write gets revision {revision} after {newest:?}");
        self.versions.insert(revision, value);
        self.has_expired = false;
    }

    /// Checks the revision that a call has found, which was sent at `sent` and is answered now. `None`: no such key.
    pub fn check_found(&mut self, name: KeyName, found: Option<u64>, sent: Duration) {
        let lifetime = self.current().and_then(|(_, value)| value.lifetime);
        if found.is_none() && lifetime.is_some_and(|lifetime| lifetime.may_be_over_at(machine::now())) {
            self.has_expired = true;
        }
        assert_eq!(found, self.revision(), "a call has found another revision of {name:?} than the model");
        let is_late = lifetime.is_some_and(|lifetime| sent > lifetime.answered + lifetime.ttl + LATE_MAX);
        assert!(found.is_none() || !is_late, "{name:?} does not expire");
    }
}

/// Neighbouring keys, which the conditions of one write may read.
#[derive(Debug, Default)]
pub struct Folder {
    keys: BTreeMap<KeyKind, KeyVersions>,
    /// Parts for the joined key that are stored, but not joined yet, and their content.
    pub unjoined: Option<(Upload, Bytes)>,
}

impl Folder {
    pub fn key(&mut self, kind: KeyKind) -> &mut KeyVersions {
        self.keys.entry(kind).or_default()
    }
}

/// All folders. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct KeyModel(Arc<parking_lot::Mutex<BTreeMap<u64, Arc<Mutex<Folder>>>>>);

impl KeyModel {
    /// Waits until no call uses the folder of this key. The model then has all writes of the folder.
    pub async fn lock(&self, name: KeyName) -> OwnedMutexGuard<Folder> {
        let folder = self.0.lock().entry(name.folder).or_default().clone();
        folder.lock_owned().await
    }
}
