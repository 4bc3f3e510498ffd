//! The refill of cold files whose objects are lost, with the values of a twin.

use std::sync::Arc;

use kv_fixture::heal::heal_alone;
use kv_lsm::cold::{self, waiting};
use kv_lsm::heal::{FetchOutcome, FileFault, FileHealer, HealStep, are_most_missing, lists_all_lost_values};
use kv_lsm::{DamagedValue, ExportRecord, Options, ScanRange, Store, StoreError};
use kv_vfs::{MemObjects, ObjectService, Objects as _, Patience, Survival};
use kv_vlog::{Op, PartList, PartSource};

use super::pair::*;
use super::with_cold_files;
use crate::snapshot::node::{assert_no_orphans, value};

const VALUE_BYTES: usize = 9_000;
const REQUEST_BYTES: u64 = 20_000;

/// A pair whose store has cold files, and its refill.
struct Loss {
    pair: Pair,
    objects: MemObjects,
    refiller: FileHealer,
    /// Length of the records that were requested.
    requested_bytes: u64,
}

fn key(number: u64) -> String {
    format!("key{number:03}")
}

fn refiller(pair: &Pair) -> FileHealer {
    FileHealer::begin(pair.store.clone(), FileFault::Missing)
}

impl Loss {
    /// Writes so many keys.
    fn prepare(keys: u64) -> Self {
        let objects = MemObjects::new();
        // The twin stores its values in another way.
        let twin = Options { separate_bytes_min: 20_000, ..options() };
        let pair = Pair::with_twin(with_cold_files(&objects), twin);
        for number in 0..keys {
            pair.write(put(key(number), noise(number, VALUE_BYTES)));
        }
        Self { refiller: refiller(&pair), pair, objects, requested_bytes: 0 }
    }

    fn of(keys: u64) -> Self {
        let loss = Self::prepare(keys);
        loss.lose_all();
        loss
    }

    /// Moves all files to the object store, which loses them. Returns the objects as they were.
    fn lose_all(&self) -> MemObjects {
        for file in self.pair.complete_files() {
            self.pair.store.move_to_cold(file).unwrap();
        }
        let before = self.objects.fork();
        for name in self.objects.names() {
            self.objects.lose(&name);
        }
        self.pair.store.tidy_cold().unwrap();
        assert!(self.missing() > 0);
        before
    }

    fn begin(&mut self) {
        self.refiller = refiller(&self.pair);
    }

    fn missing(&self) -> u64 {
        cold::missing(&self.pair.store).files
    }

    fn of_twin(&self, value: &DamagedValue) -> Option<ExportRecord> {
        self.pair.twin.export().versions(&[(value.owner.clone(), value.revision)], 0).remove(0).unwrap()
    }

    /// Does one step. The twin sends the values for which `sends` returns true.
    fn step_with(&mut self, sends: &dyn Fn(&DamagedValue) -> bool) -> HealStep {
        let step = self.refiller.step(FetchOutcome::Answered, REQUEST_BYTES);
        if let HealStep::Fetch(values) = &step {
            for value in values {
                self.requested_bytes += value.record_bytes();
                if let Some(record) = self.of_twin(value).filter(|_| sends(value)) {
                    self.refiller.add(value, record).unwrap();
                }
            }
        }
        step
    }

    fn step(&mut self) -> HealStep {
        self.step_with(&|_| true)
    }

    /// Ends the attempt. Returns the reasons of the postponed files.
    fn finish_with(&mut self, sends: &dyn Fn(&DamagedValue) -> bool) -> Vec<String> {
        let mut reasons = Vec::new();
        loop {
            match self.step_with(sends) {
                HealStep::End => return reasons,
                HealStep::Postponed(why) => reasons.push(why),
                step => {
                    assert!(
                        matches!(
                            step,
                            HealStep::Fetch(_) | HealStep::Written { .. } | HealStep::Relocated { .. }
                        ),
                        "{step:?}"
                    )
                }
            }
        }
    }

    fn attempt(&mut self) -> Vec<String> {
        self.begin();
        self.finish_with(&|_| true)
    }

    #[track_caller]
    fn assert_refilled(&mut self) {
        assert_eq!(self.attempt(), [""; 0]);
        assert_eq!(self.missing(), 0);
        self.pair.assert_healed();
    }
}

fn read(store: &Store, key: &str) -> Result<usize, StoreError> {
    waiting(Patience::Client, || Ok(store.get(key.as_bytes(), None)?.unwrap().value.len()))
}

/// Catches: a part that is fetched for each version that shares it. Also a compressed value, or one in a file with a remap,
/// that gets other bytes.
#[test]
fn each_live_value_is_fetched_once() {
    let mut loss = Loss::prepare(40);
    let pair = &loss.pair;
    let list = pair.upload();
    let joined = pair.write(join("long value", &list));
    pair.write(put("compressed", value(1, 300_000)));
    let files = pair.complete_files();
    pair.store.collect(&files[..2]).unwrap();
    loss.lose_all();
    // Both versions of the long value are in tables, and one more pointer is in the memtable.
    let snapshot = pair.store.snapshot();
    pair.write(join("long value", &PartList { source: PartSource::Version(joined), ..list }));
    pair.store.flush().unwrap();
    let live_bytes = cold::missing(&pair.store).live_bytes;
    assert!(are_most_missing(&pair.store));
    assert_eq!(loss.attempt(), [""; 0]);
    drop(snapshot);
    assert!(loss.requested_bytes <= live_bytes, "{} of {live_bytes}", loss.requested_bytes);
    assert!((450_000..480_000).contains(&loss.requested_bytes), "{}", loss.requested_bytes);
    assert_eq!(loss.refiller.passes(), 1);
    loss.assert_refilled();
}

#[test]
fn overwritten_values_and_those_that_reads_have_fetched_are_not_requested() {
    let mut loss = Loss::of(40);
    for number in 0..20 {
        loss.pair.write(Op::Delete { key: key(number).into() });
    }
    for number in 20..30 {
        read(&loss.pair.store, &key(number)).unwrap_err();
    }
    assert_eq!(loss.pair.store.damages(), [""; 0], "a read of a missing object is no damage of its own");
    loss.pair.heal_values();
    assert_eq!(read(&loss.pair.store, &key(20)).unwrap(), VALUE_BYTES);
    loss.assert_refilled();
    assert_eq!(loss.requested_bytes / VALUE_BYTES as u64, 10);
}

/// Catches: a pass over all keys for each file.
#[test]
fn one_pass_serves_as_many_files_as_fit() {
    for (pass_values, passes) in [(40, 1), (39, 2), (15, 3), (1, 8)] {
        let mut loss = Loss::of(40);
        assert_eq!(loss.missing(), 8);
        loss.refiller = refiller(&loss.pair).with_pass_values(pass_values);
        assert_eq!((loss.finish_with(&|_| true), loss.missing()), (vec![], 0));
        loss.pair.assert_healed();
        assert_eq!(loss.refiller.passes(), passes, "{pass_values} values for each pass");
    }
}

#[test]
#[ignore = "writes a million keys: `.ci/long engine` runs it"]
fn a_million_other_keys_cost_one_pass() {
    let mut loss = Loss::prepare(200);
    for batch in 0..1_000 {
        let puts = (0..1_000).map(|number| put(format!("{}/{batch}", key(number)), ""));
        loss.pair.try_write(puts.collect()).unwrap();
    }
    loss.lose_all();
    assert!(loss.missing() >= 30);
    assert_eq!((loss.attempt(), loss.missing(), loss.refiller.passes()), (vec![], 0, 1));
}

/// Catches: the newest value of a key in place of the lost one.
#[test]
fn another_revision_or_a_damaged_record_is_refused() {
    let mut loss = Loss::of(4);
    loss.begin();
    let HealStep::Fetch(values) = loss.refiller.step(FetchOutcome::Answered, 1) else { unreachable!() };
    let [wanted] = &values[..] else { unreachable!("the request is for one byte") };
    let newer = loss.pair.write(put(&wanted.key, noise(99, VALUE_BYTES)));
    let other = loss.pair.twin.export().version(&wanted.key, newer).unwrap().unwrap();
    assert!(matches!(loss.refiller.add(wanted, other), Err(StoreError::Received(_))));
    let mut stored = kv_vlog::StoredValue::new(&wanted.key, noise(0, VALUE_BYTES), &Default::default());
    stored.body = noise(1, VALUE_BYTES);
    let damaged =
        ExportRecord { value: kv_lsm::ExportValue::Stored(stored), ..loss.of_twin(wanted).unwrap() };
    assert!(matches!(loss.refiller.add(wanted, damaged), Err(StoreError::Received(_))));
    assert_eq!(loss.refiller.step(FetchOutcome::Repeat, 1), HealStep::Fetch(values));
}

/// Catches: a file that is fetched in vain, because the other replicas have dropped a version since the attempt began.
#[test]
fn values_that_clients_replace_meanwhile_postpone_no_file() {
    let mut loss = Loss::of(42);
    loss.begin();
    let mut next = 41;
    loop {
        match loss.step() {
            HealStep::End => break,
            HealStep::Postponed(why) => unreachable!("{why}"),
            _ => {}
        }
        // Every other key, from the end.
        loss.pair.write(if next % 4 == 1 {
            put(key(next), "new")
        } else {
            Op::Delete { key: key(next).into() }
        });
        loss.pair.twin.compact_range(&ScanRange::default()).unwrap();
        next = next.saturating_sub(2);
    }
    assert_eq!(loss.missing(), 0);
    loss.pair.assert_healed();
}

/// Catches: a pointer of a snapshot that leads nowhere; a file that is fetched again and again while it waits.
#[test]
fn a_file_waits_for_a_snapshot_whose_version_the_others_have_dropped() {
    let mut loss = Loss::of(14);
    let snapshot = loss.pair.store.snapshot();
    loss.pair.write(put(key(3), "new"));
    loss.pair.twin.compact_range(&ScanRange::default()).unwrap();
    let reasons = loss.attempt();
    assert!(matches!(&reasons[..], [why] if why.contains("a scan or a past revision")), "{reasons:?}");
    loss.requested_bytes = 0;
    assert_eq!((loss.attempt(), loss.missing()), (reasons, 1));
    assert_eq!(loss.requested_bytes / VALUE_BYTES as u64, 1);
    drop(snapshot);
    loss.assert_refilled();
}

/// Catches: a file without one of its values; only the first of its lost keys; a key that stays listed after its delete.
#[test]
fn a_file_waits_for_values_that_no_replica_has_and_lists_them() {
    let mut loss = Loss::of(14);
    let lost = [key(1), key(3)];
    let sends = |value: &DamagedValue| !lost.iter().any(|key| value.key == *key);
    assert!(!lists_all_lost_values(&loss.pair.store));
    for requested in [14, 2] {
        loss.requested_bytes = 0;
        loss.begin();
        let reasons = loss.finish_with(&sends);
        assert!(matches!(&reasons[..], [why] if why.contains("`kvadmin scrub status`")), "{reasons:?}");
        assert_eq!((loss.missing(), loss.requested_bytes / VALUE_BYTES as u64), (1, requested));
        let listed = Vec::from_iter(loss.pair.store.lost_values().into_iter().map(|value| value.key));
        assert_eq!(listed, lost);
        assert!(lists_all_lost_values(&loss.pair.store) && loss.pair.store.damaged_values().is_some());
    }
    for key in lost.clone() {
        loss.pair.write(Op::Delete { key: key.into() });
    }
    loss.assert_refilled();
}

impl Loss {
    /// Returns the number of values without a copy here.
    fn missing_values(&self) -> u64 {
        cold::missing(&self.pair.store).live_bytes / VALUE_BYTES as u64
    }

    fn unreadable(&self, keys: u64) -> Vec<u64> {
        (0..keys).filter(|number| read(&self.pair.store, &key(*number)).is_err()).collect()
    }
}

fn is_fifth(value: &DamagedValue) -> bool {
    value.key.ends_with(b"0") || value.key.ends_with(b"5")
}

/// Catches: values without a copy here, because their neighbour has none anywhere; a new file
/// that is dropped before the tables point to it; a lacking value that is given up, although its disk returns.
#[test]
fn values_beside_a_lacking_one_are_stored() {
    let mut loss = Loss::prepare(20);
    let before = loss.lose_all();
    loss.begin();
    while loss.step_with(&|value| !is_fifth(value)) != HealStep::End {
        // Drops the segments to which nothing points.
        loss.pair.write(put("other key", ""));
        loss.pair.complete_files();
    }
    assert_eq!((loss.missing(), loss.missing_values()), (4, 4));
    let pair = loss.pair.restarted_on(loss.pair.disk.crash_clone(&Survival::Synced));
    pair.store.tidy_cold().unwrap();
    let loss = Loss { refiller: refiller(&pair), pair, ..loss };
    assert_eq!(loss.unreadable(20), [0, 5, 10, 15]);
    for name in before.names() {
        loss.objects.put(&name, &before.get(&name, 0..u64::MAX, Patience::Client).unwrap()).unwrap();
    }
    loss.pair.store.tidy_cold().unwrap();
    assert_eq!(heal_alone(&loss.pair.store), 0);
    loss.pair.assert_healed();
}

/// Catches: the last copies of values without a pointer to them; a key that is named as lost although its value has arrived.
#[test]
fn fetched_values_are_stored_while_the_other_replicas_are_away() {
    let mut loss = Loss::of(14);
    loss.begin();
    loss.finish_with(&|_| false);
    assert_eq!(loss.pair.store.lost_values().len(), 14);
    loss.begin();
    while !matches!(loss.step_with(&|value| !is_fifth(value)), HealStep::Postponed(_)) {}
    let request = loss.refiller.step(FetchOutcome::Answered, 1);
    assert!(matches!(loss.refiller.step(FetchOutcome::Repeat, 1), HealStep::Relocated { .. }));
    assert_eq!((loss.missing_values(), loss.pair.store.lost_values().len()), (10, 10));
    assert_eq!(loss.refiller.step(FetchOutcome::Repeat, 1), request);
}

/// Catches: parts that are fetched in each attempt, because compactions leave the pointers to shared ones.
#[test]
fn shared_parts_beside_a_lacking_value_are_stored() {
    let mut loss = Loss::prepare(1);
    let list = loss.pair.upload();
    let joined = loss.pair.write(join("long value", &list));
    loss.pair.store.collect(&loss.pair.complete_files()).unwrap();
    loss.lose_all();
    let snapshot = loss.pair.store.snapshot();
    loss.pair.write(join("long value", &PartList { source: PartSource::Version(joined), ..list }));
    loss.begin();
    assert_eq!(loss.finish_with(&|value| value.key != key(0)).len(), 1);
    assert!(cold::missing(&loss.pair.store).live_bytes < VALUE_BYTES as u64 + 100);
    read(&loss.pair.store, "long value").unwrap();
    drop(snapshot);
    loss.assert_refilled();
}

/// Catches: a pointer to a new file that is not durable; such a file that stays without any pointer.
#[test]
fn no_power_loss_beside_lacking_values_loses_another_one() {
    for steps in 1..16 {
        let mut loss = Loss::of(14);
        loss.begin();
        for _ in 0..steps {
            loss.step_with(&|value| !is_fifth(value));
        }
        let pair = loss.pair.restarted_on(loss.pair.disk.crash_clone(&Survival::Synced));
        pair.store.tidy_cold().unwrap();
        let mut loss = Loss { refiller: refiller(&pair), pair, ..loss };
        loss.begin();
        loss.finish_with(&|value| !is_fifth(value));
        assert_eq!(loss.unreadable(14), [0, 5, 10], "after {steps} steps");
        loss.assert_refilled();
        assert_no_orphans(&loss.pair.disk, &loss.pair.store);
    }
}

#[test]
fn a_file_without_live_values_needs_no_request() {
    let mut loss = Loss::of(14);
    for number in 0..14 {
        loss.pair.write(Op::Delete { key: key(number).into() });
    }
    loss.assert_refilled();
    assert_eq!(loss.requested_bytes, 0);
}

/// Catches: progress that only memory has; a half-written file that stays, or is used.
#[test]
fn a_power_loss_repeats_at_most_one_file() {
    let whole = |loss: &Loss| cold::missing(&loss.pair.store).live_bytes;
    for steps in 1..10 {
        let mut loss = Loss::of(20);
        let live_bytes = whole(&loss);
        loss.begin();
        for _ in 0..steps {
            loss.step();
        }
        let pair = loss.pair.restarted_on(loss.pair.disk.crash_clone(&Survival::Synced));
        pair.store.tidy_cold().unwrap();
        let mut loss = Loss { refiller: refiller(&pair), pair, ..loss };
        loss.assert_refilled();
        assert!(loss.requested_bytes <= live_bytes + live_bytes / 4, "after {steps} steps");
    }
}

/// Catches: a refill of files that can be read again; a refill during an outage; copies that make healing rewrite such a file.
#[test]
fn objects_that_return_end_the_refill() {
    let mut loss = Loss::prepare(21);
    let before = loss.lose_all();
    read(&loss.pair.store, &key(20)).unwrap_err();
    loss.pair.heal_values();
    loss.objects.set_service(ObjectService::Down);
    loss.begin();
    assert!(matches!(loss.step(), HealStep::Paused(why) if why.contains("object storage")));
    loss.objects.set_service(ObjectService::Up);
    assert!(matches!(loss.step(), HealStep::Fetch(_)));
    for name in before.names() {
        loss.objects.put(&name, &before.get(&name, 0..u64::MAX, Patience::Client).unwrap()).unwrap();
    }
    loss.pair.store.tidy_cold().unwrap();
    assert_eq!((loss.step(), heal_alone(&loss.pair.store)), (HealStep::End, 0));
    assert_eq!(loss.pair.store.gc_stats().files, 0);
    assert_no_orphans(&loss.pair.disk, &loss.pair.store);
    loss.pair.assert_healed();
}

/// Catches: a round of repairs for each value of a snapshot or a comparison.
#[test]
fn an_export_lists_many_missing_values_at_once() {
    for is_comparison in [false, true] {
        let loss = Loss::of(40);
        let export = loss.pair.store.export();
        let read_all = || match is_comparison {
            true => export.hash_range(ScanRange::default(), u64::MAX).map(drop),
            false => export.page(None, usize::MAX).map(drop),
        };
        waiting(Patience::Client, read_all).unwrap_err();
        assert_eq!(loss.pair.store.lost_values().len(), 40);
        loss.pair.heal_values();
        waiting(Patience::Client, read_all).unwrap();
    }
}

#[test]
fn a_nearly_full_data_directory_pauses_the_refill() {
    let mut loss = Loss::of(14);
    loss.pair.disk.set_space(100_000);
    loss.begin();
    assert!(matches!(loss.step(), HealStep::Paused(why) if why.contains("nearly full")));
    loss.pair.disk.set_space(1 << 40);
    assert_eq!(loss.finish_with(&|_| true), [""; 0]);
    assert_eq!(loss.missing(), 0);
}

/// Catches: an answer without a bound, or in the order of the files; a request for each value; a sender that fetches what
/// it lacks.
#[test]
fn a_sender_answers_the_first_values_in_the_order_of_the_request() {
    let objects = MemObjects::new();
    let pair = Pair::new(with_cold_files(&objects));
    let write = |number| (key(number).into(), pair.write(put(key(number), noise(number, VALUE_BYTES))));
    let mut names = Vec::from_iter((0..14).map(write));
    names.reverse();
    // In the output of GC, values lie side by side.
    pair.store.collect(&pair.complete_files()).unwrap();
    for file in pair.complete_files() {
        pair.store.move_to_cold(file).unwrap();
    }
    names.insert(1, ("never written".into(), 1));
    let sent = |store: &Arc<Store>, bytes_max| {
        let answers = store.export().versions(&names, bytes_max).into_iter();
        Vec::from_iter(answers.map(|answer| answer.unwrap()))
    };
    let expected =
        Vec::from_iter(names.iter().map(|(key, seq)| pair.twin.export().version(key, *seq).unwrap()));
    let requests = objects.requests();
    assert!(sent(&pair.store, u64::MAX) == expected);
    assert!(objects.requests() - requests < 7, "{} requests", objects.requests() - requests);
    assert!(
        sent(&pair.store, 0) == expected[..2] && sent(&pair.store, 3 * VALUE_BYTES as u64) == expected[..3]
    );
    for name in objects.names() {
        objects.lose(&name);
    }
    pair.store.tidy_cold().unwrap();
    assert!(sent(&pair.store, u64::MAX).iter().all(Option::is_none) && pair.store.lost_values().is_empty());
}
