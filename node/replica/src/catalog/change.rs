//! Writes system records.

use bytes::Bytes;
use kv_api::KvError;
use kv_api::kv::Revision;
use kv_api::system_keys::{RecordKind, RecordScope};
use kv_lsm::WriteOutcome;
use kv_vlog::{Compression, Entry, Expect, Op, OpValue, StoredValue};

use crate::raft::RaftNode;

/// Returns the operation that stores a value without compression.
pub(crate) fn put(key: Bytes, value: Bytes) -> Op {
    Op::Put { value: OpValue::Full(StoredValue::new(&key, value, &Compression::default())), key }
}

/// Changes of the records of one kind, which take effect together.
#[derive(Debug)]
pub(crate) struct RecordChange {
    kind: &'static RecordKind,
    conditions: Vec<Op>,
    writes: Vec<Op>,
}

impl RecordChange {
    pub(crate) fn of(kind: &'static RecordKind) -> Self {
        Self { kind, conditions: Vec::new(), writes: Vec::new() }
    }

    pub(crate) fn kind(&self) -> &'static RecordKind {
        self.kind
    }

    /// Adds the condition that a record still has this revision; `None`: that it does not exist.
    pub(crate) fn require(&mut self, name: &str, revision: Option<Revision>) {
        let expect = revision.map_or(Expect::Absent, Expect::Seq);
        self.conditions.push(Op::Check { key: self.kind.key(name), expect });
    }

    pub(crate) fn put(&mut self, name: &str, value: Bytes) {
        self.writes.push(put(self.kind.key(name), value));
    }

    pub(crate) fn delete(&mut self, name: &str) {
        self.writes.push(Op::Delete { key: self.kind.key(name) });
    }

    /// Stores a record, or deletes it if there is no value.
    pub(crate) fn set(&mut self, name: &str, value: Option<Bytes>) {
        match value {
            Some(value) => self.put(name, value),
            None => self.delete(name),
        }
    }

    /// Adds operations on other keys to the entry.
    pub(crate) fn include(&mut self, ops: impl IntoIterator<Item = Op>) {
        self.writes.extend(ops);
    }

    /// Writes one entry in this group. A disk that is too full for puts takes it: a stolen token must be replaced at once, and a rule of
    /// expiry may be what makes space.
    ///
    /// # Errors
    /// [`KvError::Busy`] if a condition does not hold, so that the caller reads the records again.
    pub(crate) async fn commit(self, raft: &RaftNode) -> Result<(), KvError> {
        if self.try_commit(raft).await? { Ok(()) } else { Err(KvError::Busy { retry_after_ms: 1 }) }
    }

    /// Does the work of [`Self::commit`]. Returns false if a condition does not hold.
    pub(crate) async fn try_commit(self, raft: &RaftNode) -> Result<bool, KvError> {
        let core = raft.core();
        let mut ops = self.conditions;
        ops.extend(self.writes);
        core.peers().disk.admit_write(core.store(), Entry::log_bytes_of(&ops)).await?;
        let is_done = matches!(raft.write(ops).await?.outcome(), WriteOutcome::Done { .. });
        if is_done && self.kind.scope() == RecordScope::AllGroups {
            core.seal_last_entry().await;
        }
        Ok(is_done)
    }
}
