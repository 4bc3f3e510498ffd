//! Invariants of a node's data after a crash.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kv_lsm::keeping::{VersionScan, VersionStamp, VersionStep, find_version, object_of};
use kv_lsm::key::RESERVED_PREFIX;
use kv_lsm::{PartPointers, ScanRange, Store, StoreError};
use kv_vlog::Entry;

use super::changes::compare_changes;
use super::history::ObjectHistory;
use super::model::{Contents, Model};
use crate::coverage::Coverage;
use crate::world::TestProcess;

/// Checks that the model allows the contents of an opened store. From then on, the model allows only these
/// contents.
///
/// # Errors
/// The store cannot be read.
///
/// # Panics
/// If the model does not allow the contents.
pub fn compare(
    store: &Arc<Store>,
    process: &TestProcess<Model>,
    coverage: &Coverage,
) -> Result<(), StoreError> {
    // Each number below is the index after the last entry of its kind: purged, stored, flushed, applied.
    let state = store.log().state();
    let first_readable = state.purged.map_or(0, |at| at.index + 1);
    let end = state.last.map_or(0, |at| at.index + 1);
    let may_be_damaged = !process.known().damage.is_empty();
    let found = entries(store, first_readable, end, may_be_damaged)?;
    let mut known = process.known();
    let vote = store.log().vote();
    if !known.accept(&found, first_readable, end, vote) {
        let terms: Vec<_> = found.iter().flatten().map(|entry| entry.at.term).collect();
        let allowed = known.explain();
        panic!(
            "the log has vote {vote:?} and {end} entries, those from {first_readable} on with terms {terms:?}; \
             allowed:\n  {allowed}"
        );
    }
    let (purged, purging) = (known.purged, known.purging);
    assert!(
        (purged..=purging).contains(&first_readable),
        "purged below {first_readable}; {purged} to {purging} is allowed"
    );
    known.purged = first_readable;
    let log = known.log();
    let flushed = store.flushed().map_or(0, |at| at.index + 1);
    assert!(flushed >= known.flushed, "in tables below {flushed}, but {} was durable", known.flushed);
    known.flushed = flushed;
    let applied = store.applied().map_or(0, |at| at.index + 1);
    assert!(
        applied >= flushed && applied <= known.committed.max(flushed),
        "applied below {applied}: {known:?}"
    );
    known.committed = known.committed.max(applied);
    let trial = known.trial.clone();
    drop(known);
    if let Some(trial) = trial {
        trial.check_reads("after a start", store, None, may_be_damaged);
    } else {
        let (found, expected) = (contents(store)?, log.contents(applied));
        assert!(found == expected, "{}", explain(&found, &expected));
        compare_changes(store, &log, applied, coverage)?;
    }
    assert_eq!(store.membership(), log.membership(applied));
    assert_eq!(store.export().sessions(), log.sessions(applied), "ownership and sessions");
    if log.owned(applied).shift() > 0 {
        coverage.note("shifted revisions");
    }
    // After a crash, the checksum is that of a node that has applied the same entries without a crash.
    assert_eq!(store.log_checksum().map(|(_, checksum)| checksum), log.checksum(applied));
    if store.log_checksum().is_some() {
        coverage.note("checksum of the log");
    }
    if store.torn_tail().is_some() {
        coverage.note("torn tail");
    }
    if applied < end {
        coverage.note("uncommitted entries");
    }
    Ok(())
}

/// Reads the entries of the log, with their values. A damaged entry is `None` if the log may have damage.
fn entries(
    store: &Store,
    from: u64,
    end: u64,
    may_be_damaged: bool,
) -> Result<Vec<Option<Entry>>, StoreError> {
    // The log returns at least one entry, however small `bytes_max` is.
    let (bytes_max, with_values) = (1, true);
    let read = |index: u64| {
        let mut found = match store.log().entries(index..index + 1, bytes_max, with_values) {
            Err(error) if error.is_lost() && may_be_damaged => return Ok(None),
            found => found?,
        };
        assert_eq!(found.len(), 1, "entry {index}");
        Ok(found.pop())
    };
    (from..end).map(read).collect()
}

/// Returns the contents of a store. Reads each key of a scan again with `get`, and checks that both are
/// equal.
pub fn contents(store: &Store) -> Result<Contents, StoreError> {
    let mut found = Contents::new();
    for item in store.scan(ScanRange::default())? {
        let item = item?;
        let whole_value = None;
        let read = store.get(&item.key, whole_value)?;
        let read = read.unwrap_or_else(|| panic!("{:?} is in the scan, but cannot be read", item.key));
        assert_eq!(read.revision, item.revision, "{:?}: the scan and the read differ", item.key);
        found.insert(item.key.clone(), (read.revision, read.value, read.expires, item.metadata().clone()));
    }
    Ok(found)
}

/// Checks that all versions with a part point to the same copy of it.
///
/// # Errors
/// A failed read.
pub fn assert_parts_are_stored_once(store: &Store) -> Result<(), StoreError> {
    // A part has two pointers if a compaction has rewritten one while an entry shared it.
    let rewriter = store.pointer_rewriter();
    let mut locations = BTreeMap::new();
    for item in store.scan(ScanRange::default())? {
        let item = item?;
        for part in item.parts().into_iter().flat_map(PartPointers::iter) {
            let location = rewriter.rewrite(&part.pointer);
            let first = *locations.entry((part.key, part.seq)).or_insert(location);
            assert_eq!(location, first, "{:?} has its own copy of a part", item.key);
        }
    }
    Ok(())
}

/// Checks that lists and lookups of versions agree with the stored keys, with pages of several lengths.
pub fn compare_versions(store: &Arc<Store>) -> Result<(), StoreError> {
    let snapshot = store.snapshot();
    let mut stored = contents(store)?;
    let objects: BTreeSet<Bytes> =
        stored.keys().map(|key| object_of(key).unwrap_or_else(|| key.clone())).collect();
    let mut expected = Vec::new();
    for object in objects.iter().filter(|key| !key.starts_with(RESERVED_PREFIX)) {
        for (newer, stamp) in ObjectHistory::take(&mut stored, object).stamps().rev().enumerate() {
            assert_eq!(
                find_version(&snapshot, object, stamp.id)?.as_ref().map(VersionStamp::of),
                Some(stamp)
            );
            expected.push((object.clone(), stamp, newer == 0));
        }
    }
    for (page_versions, page_budget) in [(usize::MAX, u64::MAX), (1, u64::MAX), (7, 1)] {
        let mut listed = Vec::new();
        let mut position = Some((Bytes::new(), None));
        while let Some((from, below)) = position.take() {
            let mut scan = VersionScan::new(&snapshot, ScanRange { from, to: None }, below)?;
            let mut budget = page_budget;
            for _ in 0..page_versions {
                position = match scan.next_within(&mut budget)? {
                    VersionStep::Version(version) => {
                        listed.push((version.key.clone(), version.stamp, version.is_latest));
                        Some((version.key, Some(version.stamp.id)))
                    }
                    VersionStep::Paused(key) => Some((key, None)),
                    VersionStep::End => None,
                };
                if !matches!(position, Some((_, Some(_)))) {
                    break;
                }
            }
        }
        assert_eq!(listed, expected, "pages of {page_versions} versions");
    }
    Ok(())
}

/// Describes how two contents differ.
pub fn explain(found: &Contents, expected: &Contents) -> String {
    let mut keys: Vec<_> = found.keys().chain(expected.keys()).collect();
    keys.sort();
    keys.dedup();
    let show = |contents: &Contents, key| match contents.get(key) {
        Some((seq, value, expires, metadata)) => {
            let (bytes, written_at, attributes) =
                (value.len(), metadata.written_at(), metadata.attributes().len());
            format!(
                "version {seq} (for clients {:?}) of {bytes} bytes, {expires:?}, written at {written_at:?}, \
                 {attributes} bytes of attributes, {:?}",
                metadata.revision(),
                metadata.stamp()
            )
        }
        None => "nothing".into(),
    };
    let differs = keys.into_iter().filter(|key| found.get(*key) != expected.get(*key));
    let line = |key| format!("  {key:?}: {} expected, {} found\n", show(expected, key), show(found, key));
    format!("contents differ:\n{}", differs.map(line).collect::<String>())
}
