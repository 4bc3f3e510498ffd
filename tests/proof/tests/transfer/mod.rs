//! Transfers between two stores: what is sent, what is adopted, and what staged runs must not affect. The crash enumeration
//! and the proof of damage have transfers in their scripts.

mod adoption;
mod removals;
mod shared_parts;
mod staged;
mod taken_pointers;
mod versions;

use std::ops::{Deref, Range};
use std::sync::Arc;

use bytes::Bytes;
use kv_fixture::rng::TestRng;
use kv_lsm::transfer::RoundLimits;
use kv_lsm::{ManifestState, Options, TableMeta};
use kv_proof::leader::SoleVoter;
use kv_proof::node::{Contents, assert_parts_are_stored_once, contents, put};
use kv_proof::transfer::{LocalRound, transfer};
use kv_proof::values::key;
use kv_proof::world::{TestProcess, dir, shared};
use kv_tools::offline;
use kv_vfs::{FaultVfs, MemVfs, Patience, Survival, Vfs};
use kv_vlog::Op;

const VALUE_BYTES: usize = 8_000;

fn value(seed: u64) -> Bytes {
    TestRng(seed).bytes(VALUE_BYTES)
}

/// Returns the number of whole values in records of this length.
fn values_in(bytes: u64) -> u64 {
    bytes / VALUE_BYTES as u64
}

/// A store on a disk of its own.
struct Member {
    disk: MemVfs,
    voter: SoleVoter,
}

impl Deref for Member {
    type Target = SoleVoter;

    fn deref(&self) -> &SoleVoter {
        &self.voter
    }
}

impl Member {
    fn empty() -> Self {
        Self::on(MemVfs::new())
    }

    fn on(disk: MemVfs) -> Self {
        let process = TestProcess::new(());
        let options = Options { value_cache_bytes: 0, ..process.options() };
        Self { voter: SoleVoter::open(process, &shared(&disk), dir(), options).unwrap(), disk }
    }

    /// Returns a member with other options, and the layer that reports the operations on its disk.
    fn observable(disk: MemVfs, change: fn(Options) -> Options) -> (Self, FaultVfs) {
        let (process, observed) = (TestProcess::new(()), FaultVfs::new(shared(&disk)));
        let options = change(Options { value_cache_bytes: 0, ..process.options() });
        let vfs: Arc<dyn Vfs> = Arc::new(observed.clone());
        (Self { voter: SoleVoter::open(process, &vfs, dir(), options).unwrap(), disk }, observed)
    }

    /// Returns a member with so many keys.
    fn with_keys(keys: u64) -> Self {
        let member = Self::empty();
        member.put(0..keys, 0);
        member
    }

    /// Returns a member that has started on a copy of this disk, after a power loss.
    fn copy(&self) -> Self {
        Self::on(self.disk.crash_clone(&Survival::Synced))
    }

    /// Writes each key with an entry of its own. Another `generation` gives other values.
    fn put(&self, keys: Range<u64>, generation: u64) {
        keys.for_each(|n| self.write(vec![put(key(n), value(generation << 32 | n))]).unwrap());
    }

    fn delete(&self, keys: Range<u64>) {
        self.write(keys.map(|n| Op::Delete { key: key(n) }).collect()).unwrap();
    }

    fn contents(&self) -> Contents {
        kv_lsm::cold::waiting(Patience::Background, || contents(&self.store)).unwrap()
    }

    /// Runs the survey of a round in which this member receives all that it lacks.
    fn survey(&self, from: &Self) -> LocalRound {
        LocalRound::begin(&from.store, &self.store, RoundLimits::default()).unwrap()
    }

    /// Stages all that this member lacks, and ends the round.
    fn stage(&self, from: &Self) {
        let mut round = self.survey(from);
        round.send(u64::MAX).unwrap();
        round.save().unwrap();
    }

    /// Runs a transfer, and checks the result. Returns the number of sent values.
    #[track_caller]
    fn catch_up(&self, from: &Self) -> u64 {
        let sent_bytes = transfer(&from.store, &self.store, RoundLimits::default()).unwrap();
        self.assert_equals(from);
        values_in(sent_bytes)
    }

    /// Checks contents and accounting, and that nothing of the transfer is left.
    #[track_caller]
    fn assert_equals(&self, other: &Self) {
        assert!(self.contents() == other.contents());
        assert_eq!(self.store.gc_audit().unwrap(), []);
        assert_parts_are_stored_once(&self.store).unwrap();
        assert!(!has_staged(&self.store.state()) && self.store.state().transfer.is_none());
    }

    /// Flips a bit in each copy of this value.
    fn damage(&self, value: &[u8]) {
        for path in self.disk.files() {
            let content = self.disk.read_file(&path).unwrap();
            for (at, _) in content.windows(32).enumerate().filter(|(_, found)| *found == &value[100..132]) {
                self.disk.corrupt(&path, at as u64, 1).unwrap();
            }
        }
    }
}

fn has_staged(state: &ManifestState) -> bool {
    state.tables.values().any(TableMeta::is_staged)
}

#[track_caller]
fn assert_intact(disk: &MemVfs) {
    let report = offline::check(&shared(disk), dir(), &|_| {}).unwrap();
    assert!(report.problems.is_empty(), "{:?}", report.problems);
}
