//! Applies an entry by the result that another replica has got, if a table here is damaged at one of its keys.
//!
//! The table cannot be healed first, because its repair waits for this entry. The other replica names each row, and this
//! store finds its own pointers among the references of the damaged table. A value that was in that table itself is fetched.

use bytes::Bytes;
use kv_vlog::{Entry, index_of};

use super::plan::{AdmittedEntry, PlannedRows, plan, pointers_taken_by};
use super::removed_runs::KeysPastRuns;
use super::result_format::{RemoteRow, RemoteValue, WITH_ROWS};
use super::stamp::{VersionStamp, take_bytes};
use crate::error::StoreError;
use crate::extras::{StoredVersion, VersionExtras};
use crate::key::{InternalValue, Seq};
use crate::parts::pointers_of;
use crate::store::apply::entry::{KnownResult, ViewAt};
use crate::store::apply::join::pointers_of_joins;
use crate::store::apply::lost_parts::find_despite_damage;
use crate::store::lost_records::TakenValue;
use crate::store::taken_pointers::TakenPointers;
use crate::store::view::TreeView;
use crate::store::{
    EntryEffect, Evaluation, ExportRecord, ExportValue, Ownership, Store, StoreInner, WriteOutcome,
};

/// Length of the values that one entry may fetch, in bytes. They go into the memtable.
const FETCHED_BYTES_MAX: u64 = 64 << 20;

/// Result of an entry on another replica.
#[derive(Clone, Debug)]
pub struct EntryResult {
    evaluation: Evaluation,
    /// `None` if the entry has no plan, or the replica no longer remembers it.
    rows: Option<Vec<RemoteRow>>,
}

impl From<Evaluation> for EntryResult {
    fn from(evaluation: Evaluation) -> Self {
        Self { evaluation, rows: None }
    }
}

impl EntryResult {
    /// Returns the encoded result of a recent entry that this store has applied under a keep rule.
    #[must_use]
    pub fn remembered(store: &Store, index: u64) -> Option<Bytes> {
        store.shared.tree.keeper.result_of(index)
    }

    /// Decodes the result of [`EntryResult::remembered`] or of [`Evaluation::encode`]; `None` for other bytes.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let Some(mut rest) = bytes.strip_prefix(&[WITH_ROWS]) else {
            return Evaluation::decode(bytes).ok().map(Self::from);
        };
        let evaluation = Evaluation::decode(take_bytes(&mut rest)?).ok()?;
        let mut rows = Vec::new();
        while !rest.is_empty() {
            rows.push(RemoteRow::take(&mut rest)?);
        }
        Some(Self { evaluation, rows: Some(rows) })
    }

    /// Finds the values that the next entry of a store takes over. Returns key and revision of those that must be
    /// [added](Self::add_value), as [`StateExport::version`](crate::StateExport::version) takes them.
    ///
    /// # Errors
    /// A failed read, also of a cold file.
    pub fn locate(&mut self, store: &Store) -> Result<Vec<(Bytes, Seq)>, StoreError> {
        let mut missing = Vec::new();
        let mut bytes_left = FETCHED_BYTES_MAX;
        for row in self.rows.iter_mut().flatten() {
            let RemoteValue::InSegment(value_bytes, expires, list) = &row.value else { continue };
            let id = VersionStamp::of_row(row.seq, &row.metadata).id;
            let taken = TakenValue { name: row.record_name(), id, list: list.as_ref() };
            let found = TakenPointers::take(
                &store.shared.tree,
                |_| taken.find(&store.shared, *value_bytes, *expires),
                |found| found.iter().flat_map(|(value, parts)| pointers_of(value, parts.as_ref())).collect(),
            )?;
            match found {
                Some((value, parts)) => row.value = RemoteValue::Given(value, parts),
                None if list.is_none() && *value_bytes <= bytes_left => {
                    bytes_left -= value_bytes;
                    missing.push(row.record_name());
                }
                None => {}
            }
        }
        Ok(missing)
    }

    /// Adds a value that another replica has sent.
    ///
    /// # Errors
    /// [`StoreError::Received`] if it is damaged.
    pub fn add_value(&mut self, ExportRecord { key, seq, value }: ExportRecord) -> Result<(), StoreError> {
        let value = match value {
            ExportValue::Inline(value, _) | ExportValue::InlineWith(value, ..) => value,
            ExportValue::Stored(stored)
            | ExportValue::StoredWith(stored, _)
            | ExportValue::Part(_, stored) => {
                stored.verify(&key).and_then(|()| stored.decode()).map_err(StoreError::Received)?
            }
        };
        let name = (key, seq);
        for row in self.rows.iter_mut().flatten() {
            if let RemoteValue::InSegment(value_bytes, expires, None) = row.value
                && value_bytes == value.len() as u64
                && row.record_name() == name
            {
                row.value = RemoteValue::Given(InternalValue::Inline(value.clone(), expires), None);
            }
        }
        Ok(())
    }

    /// Applies the next entry of a store with this result. May wait for the object store.
    ///
    /// # Errors
    /// If a value cannot be found, the entry is not applied, and the store keeps running. Those of [`Store::apply`].
    pub fn apply(mut self, store: &Store, entry: &Entry) -> Result<EntryEffect, StoreError> {
        self.locate(store)?;
        let Self { evaluation, rows } = self;
        let shared = &*store.shared;
        let mut known = KnownResult { evaluation, parts: Vec::new(), rows: PlannedRows::new() };
        if matches!(known.evaluation.outcome, WriteOutcome::Done { .. }) {
            known.parts =
                TakenPointers::take(&shared.tree, |_| find_despite_damage(shared, entry), pointers_of_joins)?;
            if shared.tree.keeper.is_concerned(entry.payload.ops()) {
                let admitted = AdmittedEntry {
                    entry,
                    sums: &known.evaluation.sums,
                    parts: &known.parts,
                    shift: Ownership::shift_of(Ownership::of(store).as_deref(), entry.at.index),
                    time: shared.tree.progress().time.max(entry.time),
                };
                known.rows = local_rows(shared, admitted, rows)?;
            }
        }
        store.apply_known(entry, Some(known))
    }
}

fn local_rows(
    shared: &StoreInner,
    admitted: AdmittedEntry<'_>,
    rows: Option<Vec<RemoteRow>>,
) -> Result<PlannedRows, StoreError> {
    let wrong = || StoreError::Received("the result of an entry does not fit this entry".into());
    let Some(rows) = rows else {
        let tree = &shared.tree;
        let plan_in = |view: &TreeView| {
            let keys = KeysPastRuns { tree, keys: &ViewAt(view, Seq::MAX) };
            plan(&keys, &tree.keeper.rules(), admitted)?.map_err(|_| wrong())
        };
        return TakenPointers::take(tree, plan_in, pointers_taken_by);
    };
    let plain = admitted.plain_versions()?;
    let mut local = PlannedRows::new();
    for row in rows {
        let (value, parts) = match &row.value {
            _ if index_of(row.seq) != admitted.entry.at.index => return Err(wrong()),
            RemoteValue::Given(value, parts) => (value.clone(), parts.clone()),
            RemoteValue::OfEntry => {
                let put = plain.get(&row.metadata.origin().unwrap_or(row.seq)).ok_or_else(wrong)?;
                (put.value.clone(), put.extras.parts.clone())
            }
            RemoteValue::InSegment(..) => {
                return Err(StoreError::Damaged(
                    "a write keeps a version whose location is lost with a table".into(),
                ));
            }
        };
        let extras = VersionExtras { parts, metadata: row.metadata };
        local.insert(row.key, StoredVersion { seq: row.seq, value, extras });
    }
    Ok(local)
}
