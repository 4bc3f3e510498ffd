//! Features that change what nodes store or send. A member that does not know such a feature could not take part, so
//! a feature is used only after all members support it.
//!
//! ```text
//! every member, learners included, names the feature in its facts
//!     -> the leader writes the key `\x00kv/feature/NAME`: from this log entry on, the feature is on
//!     -> no node without the feature gets a vote, and no program without it opens the data directory
//! ```
//! A feature is never switched off. **To add one, add it to [`FEATURES`].** [`has_feature`](super::RaftNode::has_feature)
//! returns whether it is on, and [`switch_on`](super::RaftNode::switch_on) switches it on, or says for which members it
//! waits.
//!
//! The facts that nodes tell each other about themselves are a JSON document, so that later versions can add fields
//! without a new call.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kv_lsm::{ScanRange, Store, StoreError};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::peer::CallError;

/// Feature that all members must support before it is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Feature {
    /// Name in the facts of a node, and in the key that switches the feature on. It never changes.
    pub name: &'static str,
    /// Noun phrase that describes the feature in messages, such as `the comparison of logs`.
    pub title: &'static str,
}

/// Features that this version supports.
pub const FEATURES: &[Feature] = &[LOG_CHECKSUM, SESSIONS, PARTS, ATTRIBUTES, NUMBERED_PARTS];

/// Running checksum of the log, by which nodes notice that they have different data. Its key begins the checksum.
pub const LOG_CHECKSUM: Feature = Feature { name: "checksum", title: "the comparison of logs" };

/// Client sessions, additions and conditions on ranges. From its key on, tables have all values that can be counters.
pub const SESSIONS: Feature = Feature { name: "sessions", title: "the safe repetition of writes" };

/// Uploads, joined values, and their parts in snapshots.
pub const PARTS: Feature = Feature { name: "parts", title: "the storage of values of any length" };

/// Write times and attributes of versions: in the log, in tables, in snapshots and in repairs.
pub const ATTRIBUTES: Feature =
    Feature { name: "attributes", title: "the storage of write times and attributes" };

/// Joins of parts whose numbers have gaps. Their entries must have a write time, by which an older program tells them from
/// a torn write.
pub const NUMBERED_PARTS: Feature =
    Feature { name: "numbered-parts", title: "the joining of parts with any numbers" };

/// Start of the keys that switch features on. Clients cannot read or change them.
pub const PREFIX: &[u8] = b"\0kv/feature/";

impl Feature {
    pub(crate) fn key(self) -> Bytes {
        [PREFIX, self.name.as_bytes()].concat().into()
    }
}

/// Features of this node, of the cluster, and of the other members. Clones share them.
#[derive(Clone)]
pub(super) struct Features(Arc<Inner>);

struct Inner {
    supported: &'static [Feature],
    /// Names of the features that are on, as far as this node has applied the log.
    on: Mutex<SwitchedOn>,
    /// Last answer of each member, this node included.
    told: Mutex<BTreeMap<u64, Told>>,
    /// Held by a request that switches a feature on.
    switching: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct SwitchedOn {
    names: BTreeSet<String>,
    /// [`RaftNode::system_changes`](super::RaftNode::system_changes) before the names were read.
    changes: u64,
}

impl Features {
    /// Reads the features that are on.
    ///
    /// # Errors
    /// This version does not support one of them.
    pub(super) async fn open(store: &Arc<Store>, supported: &'static [Feature]) -> anyhow::Result<Self> {
        let (names, changes) = match read_names(store).await {
            // Only a running node can repair the table. No count of changes has this value, so `update` reads again.
            Err(error) if error.is_damage() => (BTreeSet::new(), u64::MAX),
            names => (names?, 0),
        };
        if let Some(unknown) = names.iter().find(|name| !supported.iter().any(|known| known.name == **name)) {
            anyhow::bail!(
                "the cluster uses the feature `{unknown}`, which this version of kvnode does not have: install the \
                 version that the other nodes run"
            );
        }
        let on = Mutex::new(SwitchedOn { names, changes });
        Ok(Self(Arc::new(Inner {
            supported,
            on,
            told: Mutex::default(),
            switching: tokio::sync::Mutex::default(),
        })))
    }

    /// Reads again which features are on, unless the number of changes of system keys is still the same.
    pub(super) async fn update(&self, store: &Arc<Store>, changes: u64) -> Result<(), String> {
        if self.0.on.lock().changes == changes {
            return Ok(());
        }
        let names = read_names(store).await.map_err(|error| error.to_string())?;
        *self.0.on.lock() = SwitchedOn { names, changes };
        Ok(())
    }

    pub(super) fn switching(&self) -> &tokio::sync::Mutex<()> {
        &self.0.switching
    }

    /// Returns true if any feature is on.
    pub(super) fn is_any_on(&self) -> bool {
        !self.0.on.lock().names.is_empty()
    }

    pub(super) fn supported_names(&self) -> BTreeSet<String> {
        self.0.supported.iter().map(|feature| feature.name.to_owned()).collect()
    }

    pub(super) fn told(&self) -> BTreeMap<u64, Told> {
        self.0.told.lock().clone()
    }

    pub(super) fn set_told(&self, told: BTreeMap<u64, Told>) {
        *self.0.told.lock() = told;
    }

    pub(super) fn is_on(&self, feature: Feature) -> bool {
        self.0.on.lock().names.contains(feature.name)
    }

    /// Returns the features that are supported here, and not on yet.
    pub(super) fn waiting(&self) -> impl Iterator<Item = Feature> {
        self.0.supported.iter().copied().filter(|feature| !self.is_on(*feature))
    }

    /// Returns a feature that is on, and that the node has not named.
    pub(super) fn missing_in(&self, told: Option<&Told>) -> Option<String> {
        let on = self.0.on.lock();
        on.names.iter().find(|name| !told.is_some_and(|told| told.has(name))).cloned()
    }

    /// Returns a feature that keeps this node from becoming a full member: it is on, and the node has not named it.
    pub(super) fn missing_in_member(&self, id: u64) -> Option<String> {
        self.missing_in(self.0.told.lock().get(&id))
    }
}

async fn read_names(store: &Arc<Store>) -> Result<BTreeSet<String>, StoreError> {
    let store = store.clone();
    let read = move || {
        let mut names = BTreeSet::new();
        for item in store.snapshot().scan(ScanRange::prefix(PREFIX))? {
            let key = item?.key;
            names.insert(String::from_utf8_lossy(key.strip_prefix(PREFIX).unwrap_or_default()).into_owned());
        }
        Ok::<_, StoreError>(names)
    };
    crate::tasks::run_blocking(read).await.map_err(std::io::Error::other)?
}

/// Maximum length of the document in bytes. Today's documents have at most a few KiB.
const FACTS_BYTES_MAX: usize = 64 << 10;
/// Facts about a node. Missing fields have their defaults, and unknown fields are ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Facts {
    /// Version of the program.
    pub version: String,
    /// Names of the features that the node supports ([`FEATURES`]).
    pub features: BTreeSet<String>,
    /// Running checksums of the log: indexes of entries, each with the checksum after the entry
    /// ([`kv_lsm::Store::log_checksums`]).
    pub checksums: Vec<(u64, u64)>,
    /// True while value GC is paused.
    #[serde(skip_serializing_if = "is_false")]
    pub gc_paused: bool,
    /// Figures for the status page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub figures: Option<Box<Figures>>,
}

/// Figures of a node for the status pages of all members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Figures {
    /// Start of the node, in ms since 1970.
    pub started_ms: u64,
    pub disk_bytes: Option<u64>,
    pub free_bytes: Option<u64>,
    /// URL of its status page.
    pub page: Option<String>,
    /// Load since its start.
    pub load: LoadCounts,
}

/// Work for clients during some time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LoadCounts {
    /// Length of this time.
    pub ms: u64,
    pub reads: u64,
    pub writes: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    /// Buckets of a [`Histogram`](kv_vfs::Histogram) of the durations of requests.
    pub read_micros: [u64; 32],
    pub write_micros: [u64; 32],
}

impl LoadCounts {
    /// Returns the increase since earlier counts.
    pub(crate) fn since(&self, earlier: &Self) -> Self {
        let increase = |mut now: [u64; 32], before: [u64; 32]| {
            now.iter_mut().zip(before).for_each(|(now, before)| *now = now.saturating_sub(before));
            now
        };
        Self {
            ms: self.ms.saturating_sub(earlier.ms),
            reads: self.reads.saturating_sub(earlier.reads),
            writes: self.writes.saturating_sub(earlier.writes),
            received_bytes: self.received_bytes.saturating_sub(earlier.received_bytes),
            sent_bytes: self.sent_bytes.saturating_sub(earlier.sent_bytes),
            read_micros: increase(self.read_micros, earlier.read_micros),
            write_micros: increase(self.write_micros, earlier.write_micros),
        }
    }
}

fn is_false(value: &bool) -> bool {
    !value
}

impl Facts {
    pub(super) fn encode(&self) -> Result<Bytes, String> {
        serde_json::to_vec(self).map(Bytes::from).map_err(|error| error.to_string())
    }

    /// Decodes the facts of another node.
    ///
    /// # Errors
    /// The document is too long, or not of this form.
    fn decode(document: &[u8]) -> Result<Self, String> {
        if document.len() > FACTS_BYTES_MAX {
            return Err(format!("the facts have {} bytes, more than {FACTS_BYTES_MAX}", document.len()));
        }
        serde_json::from_slice(document).map_err(|error| format!("the facts cannot be decoded: {error}"))
    }
}

/// Last result of asking a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Told {
    /// The member has answered.
    Facts(Facts),
    /// The member runs a version that does not know the call, and was asked at this time.
    Nothing(Instant),
    /// No answer, for this reason.
    NoAnswer(String),
}

impl Told {
    /// Returns true if the member has named this feature.
    pub(super) fn has(&self, feature: &str) -> bool {
        matches!(self, Self::Facts(facts) if facts.features.contains(feature))
    }

    pub(super) fn of(answer: Result<Bytes, CallError>) -> Self {
        match answer {
            Ok(document) => Facts::decode(&document).map_or_else(Self::NoAnswer, Self::Facts),
            Err(CallError::UnknownCall(_)) => Self::Nothing(Instant::now()),
            Err(error) => Self::NoAnswer(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a checksum that never begins, because the engine waits for another key.
    #[test]
    fn engine_knows_the_key_of_the_checksum() {
        assert_eq!(LOG_CHECKSUM.key(), kv_lsm::key::CHECKSUM_KEY);
    }

    /// Catches: a later version whose facts this version cannot read, so that it sees an old member.
    #[test]
    fn unknown_fields_are_ignored_and_missing_ones_have_defaults() {
        let later = br#"{"version":"9.9.9","features":["x"],"checksums":[[1024,7]],"gc_paused":true,"disk":{"free":[1,2]}}"#;
        let checksums = vec![(1024, 7)];
        let facts = Facts {
            version: "9.9.9".into(),
            features: ["x".to_owned()].into(),
            checksums,
            gc_paused: true,
            figures: None,
        };
        assert_eq!(Facts::decode(later), Ok(facts.clone()));
        assert_eq!(Facts::decode(b"{}"), Ok(Facts::default()));
        assert_eq!(Facts::decode(&facts.encode().unwrap()), Ok(facts));
    }

    #[test]
    fn other_documents_are_refused() {
        for document in [&b""[..], b"[1", b"7", br#"{"features":7}"#, b"\xff"] {
            assert!(Facts::decode(document).is_err(), "{}", document.escape_ascii());
        }
        let of_length = |bytes: usize| [vec![b' '; bytes - 2], b"{}".to_vec()].concat();
        assert_eq!(Facts::decode(&of_length(FACTS_BYTES_MAX)), Ok(Facts::default()));
        assert!(Facts::decode(&of_length(FACTS_BYTES_MAX + 1)).unwrap_err().contains("more than"));
    }
}
