//! The model: what a store must have, and how a write of a client changes that. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use kv_api::buckets::AclMark;
use kv_api::versions::{LockMode, NULL_ID, ObjectLock, ObjectRetention, ObjectVersion, format_id};
use kv_client::Attributes;

use super::content::Content;
use super::rules::KeyChange;
use super::steps::ModelledFeed;

/// Begins without versions.
pub const PLAIN: &str = "plain";
/// Has versions, and a lifecycle that removes only idle markers within a script.
pub const SHOP: &str = "shop";
/// Has versions and locks.
pub const VAULT: &str = "vault";
pub const BUCKETS: [&str; 3] = [PLAIN, SHOP, VAULT];

/// The retentions that scripts use. None ends within a script, and the second is stronger in mode and date.
pub const RETENTIONS: [ObjectRetention; 2] = [
    ObjectRetention { mode: LockMode::Governance, until: 4_102_444_800 },
    ObjectRetention { mode: LockMode::Compliance, until: 4_133_980_800 },
];

/// Id of a predicted version. It matches each id.
pub const NEW_ID: u64 = u64::MAX;

pub fn bucket_of(key: &str) -> &str {
    key.split_once('/').map_or("", |(bucket, _)| bucket)
}

/// Returns true if `lock` protects at least as `other` does.
pub fn is_as_strong(lock: ObjectLock, other: ObjectLock) -> bool {
    let rank = |lock: ObjectLock| RETENTIONS.iter().position(|known| lock.retention == Some(*known));
    rank(lock) >= rank(other) && (lock.has_legal_hold || !other.has_legal_hold)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Versioning {
    Off,
    On,
    Suspended,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Version {
    pub id: u64,
    pub is_null: bool,
    pub is_current: bool,
    /// `None` for a delete marker.
    pub content: Option<Content>,
    pub lock: ObjectLock,
    /// True if it has the ACL `public-read`.
    pub has_acl: bool,
    /// Adopted from the store, and never predicted.
    pub written_at: Option<u64>,
    /// Adopted, too. It has a meaning only for a current value.
    pub revision: u64,
}

impl From<ObjectVersion> for Version {
    fn from(ObjectVersion { stored, facts, .. }: ObjectVersion) -> Self {
        let label = Attributes::decode(&stored.attributes).unwrap().content_type().map(str::to_owned);
        Self {
            id: facts.id,
            is_null: facts.is_null,
            is_current: facts.is_current(),
            content: (!facts.is_marker).then_some(Content { bytes: stored.value_bytes, label }),
            lock: facts.lock,
            has_acl: AclMark::of(&stored.attributes).is_some(),
            written_at: stored.written_at,
            revision: stored.revision,
        }
    }
}

impl Version {
    /// Returns a value or a marker that a client is about to write.
    pub fn new(content: Option<Content>) -> Self {
        Self { id: NEW_ID, content, ..Self::default() }
    }

    /// Returns true if `found` is this version, perhaps in another state.
    pub fn is(&self, found: &Self) -> bool {
        [NEW_ID, found.id].contains(&self.id) && self.content == found.content
    }

    pub fn is_locked(&self) -> bool {
        self.lock != ObjectLock::default()
    }

    /// Returns true for an old value without a lock.
    pub fn is_removable(&self) -> bool {
        self.content.is_some() && !self.is_current && !self.is_locked()
    }

    /// Returns the length of the value, which names it whatever its label is.
    pub fn bytes(&self) -> Option<u64> {
        self.content.as_ref().map(|content| content.bytes)
    }

    pub fn is_long(&self) -> bool {
        self.content.as_ref().is_some_and(Content::is_long)
    }

    pub fn shown_id(&self) -> String {
        format_id(if self.is_null { NULL_ID } else { self.id })
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = if self.id == NEW_ID { "new".into() } else { format!("{:x}", self.id) };
        let content = self.content.as_ref().map_or("marker".into(), Content::to_string);
        let words = [
            self.is_current.then_some("current"),
            self.is_null.then_some("null"),
            self.lock.retention.map(|retention| retention.mode.name()),
            self.lock.has_legal_hold.then_some("held"),
            self.has_acl.then_some("public"),
        ];
        write!(f, "({id} {content}")?;
        words.into_iter().flatten().try_for_each(|word| write!(f, " {word}"))?;
        write!(f, ")")
    }
}

/// The versions of one key, the newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History(pub Vec<Version>);

impl History {
    pub fn current(&self) -> Option<&Version> {
        self.0.iter().find(|version| version.is_current)
    }

    pub fn current_content(&self) -> Option<&Content> {
        self.current()?.content.as_ref()
    }

    /// Returns the versions that are no markers.
    pub fn values(&self) -> impl Iterator<Item = &Version> {
        self.0.iter().filter(|version| version.content.is_some())
    }

    pub fn find(&self, id: u64) -> Option<&Version> {
        self.0.iter().find(|version| version.id == id)
    }

    /// Leaves out the *idle* markers, which have no value behind them. The lifecycle may remove these at any time.
    pub fn lasting(&self) -> &[Version] {
        &self.0[..self.0.iter().rposition(|version| version.content.is_some()).map_or(0, |last| last + 1)]
    }

    /// Returns true if `found` has the same lasting versions, in the same states.
    pub fn matches(&self, found: &Self) -> bool {
        let state = |version: &Version| (version.is_null, version.is_current, version.lock, version.has_acl);
        let is_equal = |(ours, theirs): (&Version, &Version)| ours.is(theirs) && state(ours) == state(theirs);
        self.lasting().len() == found.lasting().len()
            && self.lasting().iter().zip(found.lasting()).all(is_equal)
    }

    /// Removes a version. The one behind the latest version takes its place.
    pub fn remove(&mut self, id: u64) {
        let was_latest = self.0.first().is_some_and(|latest| latest.id == id);
        self.0.retain(|version| version.id != id);
        if let Some(latest) = self.0.first_mut().filter(|_| was_latest) {
            latest.is_current = latest.content.is_some();
        }
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}]", Vec::from_iter(self.0.iter().map(Version::to_string)).join(" "))
    }
}

/// All versions of a store, by their keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents(pub BTreeMap<String, History>);

impl Contents {
    pub fn of(&self, key: &str) -> &History {
        static EMPTY: History = History(Vec::new());
        self.0.get(key).unwrap_or(&EMPTY)
    }

    pub fn of_mut(&mut self, key: &str) -> &mut History {
        self.0.entry(key.to_owned()).or_default()
    }

    /// Returns the lasting versions of the keys with a prefix.
    pub fn versions<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a Version)> {
        let histories = self.0.iter().filter(move |(key, _)| key.starts_with(prefix));
        histories.flat_map(|(key, history)| history.lasting().iter().map(|version| (key.as_str(), version)))
    }

    /// Pairs the histories of each key that either side has.
    pub fn changes<'a>(&'a self, after: &'a Self) -> impl Iterator<Item = KeyChange<'a>> {
        let keys = BTreeSet::from_iter(self.0.keys().chain(after.0.keys()));
        keys.into_iter().map(|key| KeyChange { key, before: self.of(key), after: after.of(key) })
    }
}

/// All that a backup saves.
#[derive(Clone)]
pub struct Model {
    pub contents: Contents,
    pub versioning: BTreeMap<&'static str, Versioning>,
    /// Keys that a repair has reported as doubtful. Their versions may lack ids, times and metadata.
    pub doubted: BTreeSet<String>,
    /// Number of the restores that have changed each key.
    pub restores: BTreeMap<String, u64>,
    /// True if [`VAULT`] has a limit of retentions, and no repair may have lost it.
    pub limits_retentions: bool,
    /// The feed that was added last, unless a repair may have lost it.
    pub feed: Option<ModelledFeed>,
    /// For the key and id of a version that shares its parts, a number that all versions with these parts have.
    uploads: BTreeMap<(String, u64), u64>,
}

impl Default for Model {
    fn default() -> Self {
        Self {
            contents: Contents::default(),
            versioning: [(PLAIN, Versioning::Off), (SHOP, Versioning::On), (VAULT, Versioning::On)].into(),
            doubted: BTreeSet::new(),
            restores: BTreeMap::new(),
            limits_retentions: false,
            feed: None,
            uploads: BTreeMap::new(),
        }
    }
}

impl Model {
    pub fn versioning_of(&self, key: &str) -> Versioning {
        self.versioning[bucket_of(key)]
    }

    /// Predicts a put, or a delete if the version is a marker.
    pub fn write(&mut self, key: &str, version: Version) {
        let versioning = self.versioning_of(key);
        let History(versions) = self.contents.of_mut(key);
        let is_null = versioning != Versioning::On;
        versions.retain(|old| !(is_null && old.is_null));
        versions.iter_mut().for_each(|old| old.is_current = false);
        let is_current = version.content.is_some();
        if is_current || versioning != Versioning::Off {
            versions.insert(0, Version { is_null, is_current, ..version });
        }
    }

    /// Records that the version `id` has the parts of the version `original`.
    pub fn share_parts(&mut self, key: &str, original: u64, id: u64) {
        let upload = *self.uploads.entry((key.to_owned(), original)).or_insert(id);
        self.uploads.insert((key.to_owned(), id), upload);
    }

    /// Returns the length of the long values with a prefix. Shared parts count once.
    pub fn long_bytes(&self, prefix: &str) -> u64 {
        let long = self.contents.versions(prefix).filter(|(_, version)| version.is_long());
        let upload_of = |key: &str, id: u64| self.uploads.get(&(key.to_owned(), id)).ok_or(id);
        let uploads = long.map(|(key, version)| ((key, upload_of(key, version.id)), &version.content));
        BTreeMap::from_iter(uploads).into_values().flatten().map(|content| content.bytes).sum()
    }

    /// Replaces the contents by those of the store.
    pub fn adopt(&mut self, contents: Contents) {
        // A removed version may return from a backup, with parts of its own.
        self.uploads.retain(|(key, id), _| contents.of(key).find(*id).is_some());
        self.contents = contents;
    }
}
