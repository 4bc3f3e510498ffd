//! The receiver of one round of a transfer.

use std::sync::Arc;

use bytes::Bytes;
use kv_manifest::TransferMark;
use kv_vlog::{PartList, Position};

use super::choice::RoundTotals;
use super::fill::FillRecord;
use super::local::{LocalValue, LocalValues};
use super::staging::{RUN_CAUSE, StagedChange};
use crate::compaction::pause::CompactionPause;
use crate::compaction::repair::ListedVersion;
use crate::error::StoreError;
use crate::extras::{VersionExtras, VersionMetadata};
use crate::key::{InternalValue, MAX_KEY, pointer, value_pointer};
use crate::parts::PartPointers;
use crate::store::import::tables::ReceivedTables;
use crate::store::import::values::ReceivedValues;
use crate::store::pins::Pin;
use crate::store::view::TreeView;
use crate::store::{INSTALL_CAUSE, StateImport, Store, visible_after};
use crate::table::INLINE_BYTES_MAX;

/// Number of batches of a round, unless they would be shorter than a segment. A crash loses at most one of them.
const BATCHES: u64 = 256;
/// Memory for the names of values that wait for their run, in bytes.
const NAMES_BYTES_MAX: usize = 64 << 20;

/// One round of a transfer into a store. Reads and writes of the store are not affected before [`Store::install`].
///
/// The calls must come in the order of the round. After an error, it can only be dropped. That deletes the values since the
/// last batch, and keeps all others for the next round.
pub struct IncomingTransfer {
    store: Arc<Store>,
    mark: TransferMark,
    /// Last key of the survey, or of the last list.
    last_key: Bytes,
    phase: RoundPhase,
}

enum RoundPhase {
    /// The tables get the staged values that the sender still has. Parts come out of the order of their keys.
    Survey(LocalValues, ReceivedTables, UnsortedNames),
    Fill(RoundTotals, StagedBatch),
    Adoption(Adoption),
    Failed,
}

/// Received values that are not recorded yet.
struct StagedBatch {
    values: ReceivedValues,
    names: UnsortedNames,
    value_bytes: u64,
}

/// Values in any order, each with the key under which it is staged.
#[derive(Default)]
struct UnsortedNames {
    names: Vec<(Bytes, LocalValue)>,
    bytes: usize,
}

struct Adoption {
    local: LocalValues,
    /// The tables of the store at the start of the pass, without memtables and without a pin.
    trusted: Option<TreeView>,
    tables: ReceivedTables,
    _pause: CompactionPause,
}

impl IncomingTransfer {
    /// Begins a round that brings the state as of the entry `at`.
    ///
    /// # Errors
    /// The store has failed.
    pub fn begin(store: &Arc<Store>, at: Position) -> Result<Self, StoreError> {
        let shared = &store.shared;
        shared.check()?;
        let distrusts = shared.manifest.with_state(|state| state.transfer.is_some_and(|mark| mark.distrusts));
        let run = ReceivedTables::new(shared, RUN_CAUSE);
        let phase = RoundPhase::Survey(LocalValues::new(shared), run, UnsortedNames::default());
        Ok(Self {
            store: store.clone(),
            mark: TransferMark { index: at.index, distrusts },
            last_key: Bytes::new(),
            phase,
        })
    }

    /// Returns one flag for the value of each version, and after it one for each of its parts: true if it is lacking.
    ///
    /// # Errors
    /// [`StoreError::Received`] if the versions cannot come from a survey. A failed read or write.
    pub fn survey(&mut self, versions: &[ListedVersion]) -> Result<Vec<bool>, StoreError> {
        let RoundPhase::Survey(mut local, mut run, mut parts) = self.take_phase(versions)? else {
            return Err(out_of_turn());
        };
        let view = (!self.mark.distrusts).then(|| self.store.shared.tree.view());
        let mut lacking = Vec::new();
        for version in versions {
            let found = local.find(view.as_deref(), version)?;
            lacking.extend(found.iter().map(Option::is_none));
            let mut staged = found.into_iter().map(|value| value.filter(|value| value.is_staged));
            if let Some(value) = staged.next().flatten() {
                add_to_run(&mut run, &version.key, &value)?;
            }
            for ((key, _), part) in version.parts.iter().flat_map(PartList::keys).zip(staged) {
                if let Some(part) = part {
                    parts.push(&key, part);
                }
            }
            if parts.is_full() {
                std::mem::take(&mut parts).write(&mut run)?;
            }
        }
        self.phase = RoundPhase::Survey(local, run, parts);
        Ok(lacking)
    }

    /// Ends the survey, and drops the staged values that the sender no longer has.
    ///
    /// # Errors
    /// [`StoreError::Cancelled`] if the staged runs have changed meanwhile. A failed write.
    pub fn end_survey(&mut self, totals: RoundTotals) -> Result<(), StoreError> {
        let RoundPhase::Survey(local, mut tables, parts) = self.take_phase(&[])? else {
            return Err(out_of_turn());
        };
        parts.write(&mut tables)?;
        let sources = local.runs();
        let change =
            StagedChange { cause: "survey", mark: self.mark, tables, values: None, sources, replaces: true };
        change.commit(&self.store.shared)?;
        self.phase = RoundPhase::Fill(totals, self.new_batch(totals));
        Ok(())
    }

    /// Verifies and stores lacking values, in any order.
    ///
    /// # Errors
    /// [`StoreError::Received`] if a value does not match its checksum. A failed write.
    pub fn store_values(&mut self, records: Vec<FillRecord>) -> Result<(), StoreError> {
        let RoundPhase::Fill(totals, mut batch) = self.take_phase(&[])? else { return Err(out_of_turn()) };
        for FillRecord { key, seq, value, written_at, owner } in records {
            check_key(&key).and(owner.as_ref().map_or(Ok(()), check_key))?;
            value
                .verify(&key)
                .map_err(|why| StoreError::Received(format!("version {seq} of a key: {why}")))?;
            let staged_key = owner.as_ref().unwrap_or(&key);
            let has_many_names = batch.names.is_full();
            if has_many_names || batch.values.is_full_for(&key, &value) {
                batch.values.end_and_move_segment(&self.store.shared)?;
                if has_many_names || batch.value_bytes >= totals.round_bytes / BATCHES {
                    self.commit(std::mem::replace(&mut batch, self.new_batch(totals)))?;
                }
            }
            let at = value_pointer(batch.values.add(&key, seq, &value)?, value.value_bytes);
            batch.value_bytes += u64::from(at.length);
            let value = InternalValue::Pointer(at, value.expires);
            batch.names.push(staged_key, LocalValue { seq, value, written_at, is_staged: true });
        }
        self.phase = RoundPhase::Fill(totals, batch);
        Ok(())
    }

    /// Records the values since the last batch durably, so that later rounds find them. Does nothing outside of the fill.
    ///
    /// # Errors
    /// A failed write.
    pub fn save(&mut self) -> Result<(), StoreError> {
        self.phase = match std::mem::replace(&mut self.phase, RoundPhase::Failed) {
            RoundPhase::Fill(totals, batch) => {
                self.commit(batch)?;
                RoundPhase::Fill(totals, self.new_batch(totals))
            }
            other => other,
        };
        Ok(())
    }

    /// Ends the fill. Flushes the store, and pauses its compactions until the round ends.
    ///
    /// # Errors
    /// A failed write.
    pub fn begin_adoption(&mut self) -> Result<(), StoreError> {
        let RoundPhase::Fill(_, batch) = self.take_phase(&[])? else { return Err(out_of_turn()) };
        self.commit(batch)?;
        // Only a table keeps a value from GC for as long as the pass needs.
        self.store.flush()?;
        let (shared, _pause) = (&self.store.shared, CompactionPause::begin(&self.store)?);
        let trusted = (!self.mark.distrusts).then(|| {
            let view = TreeView::clone(&shared.tree.view());
            TreeView { active: Arc::default(), frozen: Vec::new(), pin: Pin::default(), ..view }
        });
        let (local, tables) = (LocalValues::new(shared), ReceivedTables::new(shared, INSTALL_CAUSE));
        (self.last_key, self.phase) =
            (Bytes::new(), RoundPhase::Adoption(Adoption { local, trusted, tables, _pause }));
        Ok(())
    }

    /// Adds the next versions of the new state, with pointers to the values of this store.
    ///
    /// # Errors
    /// [`StoreError::Cancelled`] if a value is lacking. [`StoreError::Received`] if the versions cannot come from an export.
    /// A failed read or write.
    pub fn adopt(&mut self, versions: &[ListedVersion]) -> Result<(), StoreError> {
        let RoundPhase::Adoption(mut adoption) = self.take_phase(versions)? else {
            return Err(out_of_turn());
        };
        versions.iter().try_for_each(|version| adoption.add(version))?;
        self.phase = RoundPhase::Adoption(adoption);
        Ok(())
    }

    /// Stages the new state durably, and returns it for [`Store::install`]. From here on, GC keeps its values.
    ///
    /// # Errors
    /// [`StoreError::Cancelled`] if a table of the store was replaced during the pass. A failed write.
    pub fn finish(mut self) -> Result<StateImport, StoreError> {
        let RoundPhase::Adoption(Adoption { local, trusted, tables, _pause }) = self.take_phase(&[])? else {
            return Err(out_of_turn());
        };
        assert_eq!(trusted.is_none(), self.mark.distrusts, "a rebuild adopts no value from the old tables");
        let own_tables = trusted.iter().flat_map(|view| view.tables.iter());
        let sources = &own_tables.chain(local.runs()).cloned().collect::<Vec<_>>();
        let change = StagedChange {
            cause: "adoption",
            mark: self.mark,
            tables,
            values: None,
            sources,
            replaces: false,
        };
        let mut import = self.store.begin_import()?;
        import.staged = Some(change.commit(&self.store.shared)?);
        Ok(import)
    }

    /// Checks the next versions, and takes the phase. The caller puts it back after its work, so an error ends the round.
    fn take_phase(&mut self, versions: &[ListedVersion]) -> Result<RoundPhase, StoreError> {
        let phase = std::mem::replace(&mut self.phase, RoundPhase::Failed);
        self.store.shared.running.check()?;
        let mut last_key = &self.last_key;
        for ListedVersion { key, seq, value, parts, .. } in versions {
            check_key(key)?;
            let is_valid = |value: &Bytes| value.len() <= INLINE_BYTES_MAX && parts.is_none();
            if key <= last_key
                || *seq > visible_after(self.mark.index)
                || !value.as_ref().is_none_or(is_valid)
            {
                return Err(StoreError::Received(format!(
                    "version {seq} of a key is out of order, or invalid"
                )));
            }
            last_key = key;
        }
        self.last_key = Bytes::copy_from_slice(last_key);
        Ok(phase)
    }

    fn new_batch(&self, totals: RoundTotals) -> StagedBatch {
        let mut values = ReceivedValues::new(&self.store.shared);
        values.expect(totals.reused_bytes.saturating_add(totals.lacking_bytes));
        StagedBatch { values, names: UnsortedNames::default(), value_bytes: 0 }
    }

    fn commit(&self, StagedBatch { mut values, names, .. }: StagedBatch) -> Result<(), StoreError> {
        if names.is_empty() {
            return Ok(());
        }
        values.end_segment()?;
        let mut tables = ReceivedTables::new(&self.store.shared, RUN_CAUSE);
        names.write(&mut tables)?;
        let values = Some(values);
        let change =
            StagedChange { cause: "batch", mark: self.mark, tables, values, sources: &[], replaces: false };
        change.commit(&self.store.shared).map(drop)
    }
}

impl UnsortedNames {
    fn push(&mut self, key: &[u8], value: LocalValue) {
        self.bytes += size_of::<(Bytes, LocalValue)>() + key.len();
        // A copy, because a slice would keep a whole network frame in memory.
        self.names.push((Bytes::copy_from_slice(key), value));
    }

    fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    fn is_full(&self) -> bool {
        self.bytes >= NAMES_BYTES_MAX
    }

    /// Writes the values to tables of their own.
    fn write(self, run: &mut ReceivedTables) -> Result<(), StoreError> {
        let mut names = self.names;
        // After a repair, the key of a joined part may exist again. Its version needs the name with the write time.
        names.sort_unstable_by(|(a_key, a), (b_key, b)| {
            (a_key, b.seq, b.written_at).cmp(&(b_key, a.seq, a.written_at))
        });
        names.dedup_by(|(a_key, a), (b_key, b)| (a_key, a.seq) == (b_key, b.seq));
        run.end_table()?;
        names.iter().try_for_each(|(key, value)| add_to_run(run, key, value))?;
        run.end_table()
    }
}

impl Adoption {
    fn add(&mut self, version: &ListedVersion) -> Result<(), StoreError> {
        let ListedVersion { key, seq, expires, value, parts, metadata, .. } = version;
        if let Some(value) = value {
            return self.tables.add(
                key,
                *seq,
                &InternalValue::Inline(value.clone(), *expires),
                &metadata.clone().into(),
            );
        }
        let lacking =
            || StoreError::Cancelled(format!("the value of version {seq} has not arrived, or is damaged"));
        let mut found =
            self.local.find(self.trusted.as_ref(), version)?.into_iter().map(|found| Some(found?.value));
        let value = found.next().flatten().ok_or_else(lacking)?;
        let pointers = found.map(|part| match part {
            Some(InternalValue::Pointer(at, _)) => Ok(pointer(&at)),
            _ => Err(lacking()),
        });
        let pointers = pointers.collect::<Result<_, _>>()?;
        let parts = parts.clone().and_then(|list| PartPointers::new(list, pointers));
        self.tables.add(key, *seq, &value, &VersionExtras { parts, metadata: metadata.clone() })
    }
}

impl std::fmt::Debug for IncomingTransfer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("IncomingTransfer").field("mark", &self.mark).finish_non_exhaustive()
    }
}

fn add_to_run(run: &mut ReceivedTables, key: &[u8], staged: &LocalValue) -> Result<(), StoreError> {
    run.add(key, staged.seq, &staged.value, &VersionMetadata::of_time(staged.written_at).into())
}

fn check_key(key: &Bytes) -> Result<(), StoreError> {
    match key.len() {
        1..=MAX_KEY => Ok(()),
        length => Err(StoreError::Received(format!("a key has {length} bytes; 1 to {MAX_KEY} are allowed"))),
    }
}

fn out_of_turn() -> StoreError {
    StoreError::Received("a step of the transfer is out of turn, or an earlier one has failed".into())
}
