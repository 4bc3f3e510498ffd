//! Simulates a power loss before each operation of a workload, and more power losses during the recovery.
//!
//! Requests to the log have an order. After a crash, the log must have the state after some number of
//! requests, and these must include all acknowledged ones.
//!
//! A failure names the seed, the operation and the survival model. To repeat it alone, run
//! `check(&first_life(seed, operation), seed, operation, survival)`.

use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kv_vfs::mem::Survival;
use kv_vfs::{ManualClock, MemVfs, OpKind, SteppedExecutor, Vfs};
use parking_lot::Mutex;

use crate::tests::{WITH_POINTERS, WITH_VALUES, noise, put};
use crate::*;

/// Lengths of the values. From 1,024 bytes on, a value is large: entries are applied with a pointer to it.
const LENGTHS: [usize; 6] = [0, 10, 300, 1200, 5000, 11_000];

/// A manifest that survives crashes. A change-set that is being written at a power loss may survive or not.
#[derive(Clone, Default)]
struct Manifest {
    /// Each segment, with its summary if it is complete.
    segments: Vec<(OpenedSegment, Option<SegmentSummary>)>,
    /// Entries below this index are in tables.
    flushed: u64,
    purged: Option<Position>,
    /// First segment whose records recovery reads.
    replay_from: u64,
    /// Number of the newest change-set.
    change_set: u64,
}

/// Segment catalog of one [`Life`].
struct MemoryCatalog {
    vfs: MemVfs,
    /// Number of the newest file.
    newest_file: AtomicU64,
    manifest: Mutex<Manifest>,
    /// True if a change-set that a power loss interrupts survives.
    change_set_survives: bool,
}

impl MemoryCatalog {
    fn commit(&self, change: impl FnOnce(&mut Manifest)) -> io::Result<u64> {
        let done = self.vfs.sync_dir(Path::new("/")); // an operation that a power loss can interrupt
        let mut manifest = self.manifest.lock();
        if done.is_ok() || self.change_set_survives {
            change(&mut manifest);
            manifest.change_set += 1;
        }
        done.map(|()| manifest.change_set)
    }
}

impl SegmentCatalog for MemoryCatalog {
    fn next_file(&self) -> NextFile {
        let file = self.newest_file.fetch_add(1, Ordering::SeqCst) + 1;
        NextFile { file, path: path(file), bytes: 20 << 10 }
    }

    fn record(&self, sealed: Option<SealedSegment>, opened: Option<OpenedSegment>) -> io::Result<u64> {
        self.commit(|manifest| {
            if let Some(sealed) = sealed {
                let known = manifest.segments.iter_mut().find(|(opened, _)| opened.segment == sealed.segment);
                assert!(known.unwrap().1.replace(sealed.summary).is_none());
            }
            manifest.segments.extend(opened.map(|opened| (opened, None)));
        })
    }
}

fn path(file: u64) -> PathBuf {
    PathBuf::from(format!("/{file:08}.seg"))
}

#[derive(Clone, Copy, Debug)]
enum Request {
    Append {
        term: u64,
        index: u64,
    },
    Truncate(u64),
    Vote(u64),
    /// A snapshot replaces the entries below this index, even if the log did not have all of them.
    Snapshot(u64),
}

/// Requests to the log, in order.
#[derive(Clone, Debug, Default)]
struct History {
    requests: Vec<Request>,
    /// At least this many requests, from the first on, are acknowledged.
    acknowledged: usize,
    /// Terms of the entries that are committed.
    committed: Vec<u64>,
    /// Term of the last vote.
    vote: u64,
    /// Term of the next entries.
    term: u64,
}

impl History {
    /// Returns the state after the first `requests` requests: the term of each entry (0 if a snapshot has
    /// replaced it), and the term of the last vote.
    fn after(&self, requests: usize) -> (Vec<u64>, u64) {
        let (mut terms, mut vote) = (Vec::new(), 0);
        for request in &self.requests[..requests] {
            match request {
                Request::Append { term, index } => {
                    assert_eq!(*index, terms.len() as u64);
                    terms.push(*term);
                }
                Request::Truncate(next) => terms.truncate(*next as usize),
                Request::Vote(term) => vote = *term,
                Request::Snapshot(next) => {
                    terms.resize(terms.len().max(*next as usize), 0);
                    terms[..*next as usize].fill(0);
                }
            }
        }
        (terms, vote)
    }

    fn terms(&self) -> Vec<u64> {
        self.after(self.requests.len()).0
    }
}

/// A simple random generator.
struct TestRng(u64);

impl TestRng {
    fn roll(&mut self, below: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        (self.0 >> 33) % below.max(1)
    }
}

/// Returns the entry at this position. Its value depends only on the position, so [`read_all`] can check it.
fn entry(term: u64, index: u64) -> Entry {
    let seed = term << 32 | index;
    // `seed % 7` makes the length depend on the term, too.
    put(term, index, noise(seed, LENGTHS[(seed % 7 + index) as usize % LENGTHS.len()]))
}

/// One life of a log: from its start to a power loss.
struct Life {
    vfs: MemVfs,
    clock: Arc<ManualClock>,
    executor: SteppedExecutor,
    catalog: Arc<MemoryCatalog>,
    history: Arc<Mutex<History>>,
}

/// Term of each replayed entry, by its index.
#[derive(Default)]
struct Replayed(BTreeMap<u64, u64>);

impl ReplayHandler for Replayed {
    type Error = VlogError;

    fn entry(&mut self, entry: Entry) -> Result<(), VlogError> {
        self.truncate(entry.at.index)?;
        self.0.insert(entry.at.index, entry.at.term);
        Ok(())
    }

    fn truncate(&mut self, next: u64) -> Result<(), VlogError> {
        self.0.split_off(&next);
        Ok(())
    }

    fn committed(&mut self, _: u64) -> Result<(), VlogError> {
        Ok(())
    }
}

impl Life {
    fn new(vfs: MemVfs, manifest: Manifest, history: History, change_set_survives: bool) -> Self {
        let newest_file = vfs.files().iter().filter_map(|f| f.file_stem()?.to_str()?.parse().ok()).max();
        let newest_file = AtomicU64::new(newest_file.unwrap_or(0));
        let clock = Arc::new(ManualClock::default());
        let catalog = Arc::new(MemoryCatalog {
            vfs: vfs.clone(),
            newest_file,
            manifest: Mutex::new(manifest),
            change_set_survives,
        });
        let executor = SteppedExecutor::new(clock.clone());
        Self { vfs, clock, executor, catalog, history: Arc::new(Mutex::new(history)) }
    }

    fn first(change_set_survives: bool) -> Self {
        Self::new(
            MemVfs::new(),
            Manifest::default(),
            History { term: 1, ..Default::default() },
            change_set_survives,
        )
    }

    /// Returns the next life, which begins with the disk that a power loss leaves.
    fn next(&self, survival: Survival, change_set_survives: bool) -> Self {
        let (manifest, history) = (self.catalog.manifest.lock().clone(), self.history.lock().clone());
        Self::new(self.vfs.crash_clone(&survival), manifest, history, change_set_survives)
    }

    /// Recovers and starts the log. Also returns the state at its end, and the replayed entries.
    fn boot(&self) -> Result<(Arc<Vlog>, HardState, Replayed), VlogError> {
        let manifest = self.catalog.manifest.lock().clone();
        let identity = |opened: &OpenedSegment| SegmentIdentity {
            cluster_id: [7; 16],
            incarnation: 0,
            group_id: 0,
            segment: opened.segment,
            file: opened.file,
            generation: opened.generation,
            epoch: opened.epoch,
        };
        let describe = |(opened, sealed): &(OpenedSegment, Option<SegmentSummary>)| SegmentDescriptor {
            kind: SegmentKind::Log,
            identity: identity(opened),
            path: path(opened.file),
            sealed: sealed.clone(),
        };
        let input = RecoverInput {
            segments: manifest.segments.iter().map(describe).collect(),
            replay_from: manifest.replay_from,
            purged: manifest.purged,
            separate_bytes_min: 1024,
            durable: true,
        };
        let mut replayed = Replayed::default();
        let vfs: Arc<dyn Vfs> = Arc::new(self.vfs.clone());
        let recovered = recover(&vfs, input, &mut replayed)?;
        let named = recovered.end.change_set;
        assert!(
            named <= manifest.change_set,
            "the log names change-set {named}, but the manifest does not have it"
        );
        let end = recovered.end;
        let recycler = FileRecycler::new(vfs.clone());
        recycler.set_bytes_max(200 << 10);
        let is_free = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "free");
        let bytes = |path: &Path| self.vfs.read_file(path).unwrap().len() as u64;
        let free = self.vfs.files().into_iter().filter(is_free);
        recycler.adopt(free.map(|path| RecyclableFile { bytes: bytes(&path), path }));
        let options = VlogOptions {
            pool: Some(recycler),
            cluster_id: [7; 16],
            epoch: manifest.segments.last().map_or(1, |(opened, _)| opened.epoch + 1),
            group_bytes_max: 8 << 10,
            tail_cache_bytes: 4 << 10,
            ..Default::default()
        };
        let executor = Arc::new(self.executor.clone());
        let log = Vlog::start(vfs, self.clock.clone(), executor, self.catalog.clone(), options, recovered)?;
        Ok((log, end, replayed))
    }

    /// Starts the log, and compares its state with the history: the recovered state must be the one after
    /// some number of requests, and at least after the acknowledged ones. Then the history begins anew with
    /// this state.
    fn recover_and_check(&self) -> Result<Arc<Vlog>, VlogError> {
        let (log, end, replayed) = self.boot()?;
        let terms = read_all(&log);
        let vote = end.vote.map_or(0, |vote| vote.term);
        let mut history = self.history.lock();
        let mut possible = history.acknowledged..=history.requests.len();
        assert!(
            possible.any(|requests| history.after(requests) == (terms.clone(), vote)),
            "recovered: vote {vote}, terms {terms:?}; history: {history:?}"
        );
        assert!(end.committed_next as usize <= terms.len(), "{end:?} {terms:?}");
        let committed = terms.iter().zip(&history.committed).take(end.committed_next as usize);
        // A snapshot has replaced the entries whose term is 0.
        assert!(
            committed.into_iter().all(|(found, committed)| *found == 0 || found == committed),
            "other entries than these were committed: {terms:?}, {history:?}"
        );
        let floor = log.state().purged;
        assert_eq!(floor, self.catalog.manifest.lock().purged);
        if let Some(floor) = floor {
            let found = log.term_starts(floor.index, floor.index);
            assert_eq!(found, [floor], "the log must still know the term of the last purged entry");
            assert!(end.committed_next > floor.index);
        }
        let flushed = self.catalog.manifest.lock().flushed;
        for (index, term) in (0..).zip(&terms).skip(flushed as usize) {
            assert_eq!(
                replayed.0.get(&index),
                Some(term),
                "entry {index} was not replayed: {:?}",
                replayed.0
            );
        }
        let beyond_end = replayed.0.range(terms.len() as u64..).next();
        assert_eq!(beyond_end, None, "an entry beyond the end of the log was replayed");
        // The history begins anew, with the requests that lead to the recovered state.
        let next = floor.map_or(0, |floor| floor.index + 1);
        let above_floor = (0..).zip(&terms).skip(next as usize);
        let appended = above_floor.map(|(index, term)| Request::Append { term: *term, index });
        let snapshot = (next > 0).then_some(Request::Snapshot(next));
        let vote = (vote > 0).then_some(Request::Vote(vote));
        history.requests = snapshot.into_iter().chain(appended).chain(vote).collect();
        history.acknowledged = history.requests.len();
        // Entries that were committed stay committed, because other nodes know it. But this log may have lost
        // the newest of these entries.
        let committed = history.committed.len().min(terms.len());
        history.committed.truncate(committed);
        if committed < next as usize {
            history.committed = terms[..next as usize].to_vec();
        }
        history.term += 1;
        drop(history);
        Ok(log)
    }

    /// Sends `steps` random requests. Ends early if the log has stopped.
    fn work(&self, log: &Vlog, rng: &mut TestRng, steps: u64) -> Result<(), VlogError> {
        for _ in 0..steps {
            // The more numbers a request has, the more often it is sent.
            match rng.roll(20) {
                0..8 => self.append(log, 1 + rng.roll(4))?,
                8 => self.vote(log)?,
                9 => self.truncate(log, rng)?,
                10 => self.commit(log, rng),
                11 => self.flush(log)?,
                // The log is idle for so long that it writes a sync marker.
                12 => drop(self.executor.advance(Duration::from_millis(60))),
                13 => log.wait_durable()?,
                14 | 15 => drop(self.executor.run_until_idle()),
                17 | 18 => self.snapshot(log, rng)?,
                // The truncation may come while the first group of a new segment is queued, but not written.
                _ => {
                    self.append(log, 4)?;
                    self.truncate(log, rng)?;
                    self.append(log, 2)?;
                    self.commit(log, rng);
                }
            }
        }
        Ok(())
    }

    /// Returns a callback that marks all requests so far as acknowledged.
    fn acknowledgement(&self) -> Callback {
        let (history, requests) = (self.history.clone(), self.history.lock().requests.len());
        Box::new(move |result| {
            if result.is_ok() {
                let mut history = history.lock();
                assert!(requests >= history.acknowledged, "callbacks out of order");
                history.acknowledged = requests;
            }
        })
    }

    fn append(&self, log: &Vlog, count: u64) -> Result<(), VlogError> {
        let from = self.history.lock().terms().len() as u64;
        let term = self.history.lock().term;
        let requests = (from..from + count).map(|index| Request::Append { term, index });
        self.history.lock().requests.extend(requests);
        log.append((from..from + count).map(|index| entry(term, index)).collect(), self.acknowledgement())
    }

    fn vote(&self, log: &Vlog) -> Result<(), VlogError> {
        let term = {
            let mut history = self.history.lock();
            history.vote += 1;
            let term = history.vote;
            history.requests.push(Request::Vote(term));
            term
        };
        log.save_vote(Vote { term, node: Some(1), committed: false }, self.acknowledgement())
    }

    fn truncate(&self, log: &Vlog, rng: &mut TestRng) -> Result<(), VlogError> {
        let next = {
            let mut history = self.history.lock();
            let (len, committed) = (history.terms().len() as u64, history.committed.len() as u64);
            let next = committed.max(len.saturating_sub(rng.roll(9)));
            history.requests.push(Request::Truncate(next));
            history.term += 1;
            next
        };
        log.truncate(next, self.acknowledgement())
    }

    fn commit(&self, log: &Vlog, rng: &mut TestRng) {
        let mut history = self.history.lock();
        let terms = history.terms();
        let more = rng.roll((terms.len() - history.committed.len()) as u64 + 1) as usize;
        history.committed = terms[..history.committed.len() + more].to_vec();
        log.set_committed(history.committed.len() as u64);
    }

    /// Installs a snapshot: it may end within the log or beyond it.
    fn snapshot(&self, log: &Vlog, rng: &mut TestRng) -> Result<(), VlogError> {
        log.wait_durable()?;
        let history = self.history.lock().clone();
        let (terms, committed) = (history.terms(), history.committed.len() as u64);
        // The snapshot ends at most 4 entries before or after the end of the log.
        let next = committed.max((terms.len() as u64 + rng.roll(9)).saturating_sub(4));
        if next <= log.state().purged.map_or(0, |purged| purged.index + 1) {
            return Ok(());
        }
        let term = terms.get(next as usize - 1).copied().unwrap_or(history.term);
        let at = Position { term, index: next - 1 };
        let replay_from = log.replay_segment(next);
        self.history.lock().requests.push(Request::Snapshot(next));
        let mut dropped = Vec::new();
        let number = self.catalog.commit(|manifest| {
            manifest.replay_from = replay_from.max(manifest.replay_from);
            manifest.flushed = next.max(manifest.flushed);
            manifest.purged = Some(at);
            // Drops segments whose entries are all below the end of the snapshot.
            let replay_from = manifest.replay_from;
            manifest.segments.retain(|(opened, sealed)| {
                let last = sealed.as_ref().map(|sealed| sealed.last_index.unwrap_or_default());
                let is_kept = opened.segment >= replay_from || last.is_none_or(|last| last >= next);
                dropped.extend((!is_kept).then_some((opened.segment, opened.file)));
                is_kept
            });
        })?;
        log.purge(at);
        log.set_committed(next);
        log.note_change_set(number);
        // Later segments will reuse the files of the dropped ones.
        for (segment, file) in dropped {
            log.release_locations(&[(segment, file)], Some(&path(file)));
        }
        let mut history = self.history.lock();
        history.acknowledged = history.requests.len();
        let terms = history.terms();
        history.committed = terms[..next as usize].to_vec();
        Ok(())
    }

    /// Records that all entries that are committed and durable are in tables.
    fn flush(&self, log: &Vlog) -> Result<(), VlogError> {
        let next = log.durable_next().min(self.history.lock().committed.len() as u64);
        let replay_from = log.replay_segment(next);
        let number = self.catalog.commit(|manifest| {
            manifest.replay_from = replay_from.max(manifest.replay_from);
            manifest.flushed = next.max(manifest.flushed);
        })?;
        log.note_change_set(number);
        Ok(())
    }
}

/// Returns the term of each entry. Reads each entry with its values, and also through its pointers.
fn read_all(log: &Vlog) -> Vec<u64> {
    let Some(last) = log.state().last else { return Vec::new() };
    let floor = log.state().purged.map_or(0, |purged| purged.index + 1);
    let term_of = |index| {
        let [found] = &log.entries(index..index + 1, 1, WITH_VALUES).unwrap()[..] else {
            panic!("no {index}")
        };
        assert_eq!(*found, entry(found.at.term, index));
        let [pointers] = &log.entries(index..index + 1, 1, WITH_POINTERS).unwrap()[..] else {
            panic!("no {index}")
        };
        if let [Op::Put { key, value: OpValue::At { pointer, .. } }] = pointers.payload.ops() {
            let [Op::Put { value: OpValue::Full(value), .. }] = found.payload.ops() else { panic!() };
            assert_eq!(log.read_stored_value(*pointer, key, seq_of(index, 0)).unwrap(), *value);
        }
        found.at.term
    };
    (0..floor).map(|_| 0).chain((floor..=last.index).map(term_of)).collect()
}

/// Number of random requests in the first life.
const STEPS: u64 = 34;

/// Runs the first life until a power loss before operation `n`, or without a power loss if `n` is 0. The seed
/// determines whether the log is closed, stopped or killed at the end.
fn first_life(seed: u64, n: u64) -> Life {
    let change_set_survives = n.is_multiple_of(2);
    let life = Life::first(change_set_survives);
    if n > 0 {
        life.vfs.stop_after(n);
    }
    let Ok((log, ..)) = life.boot() else { return life };
    let mut rng = TestRng(seed);
    if life.work(&log, &mut rng, STEPS).is_ok() && seed.is_multiple_of(2) {
        let _ = log.close();
    } else if seed % 4 == 1 {
        let _ = log.stop();
    }
    life
}

/// Checks the recovery from the power loss that ended the first life, before operation `n`. More power losses
/// follow.
fn check(first: &Life, seed: u64, n: u64, survival: Survival) {
    let mut rng = TestRng(seed ^ n << 8);
    let mut change_set_survives = true;
    let mut life = first.next(survival, change_set_survives);
    // Two more power losses follow, most often while the log starts.
    for round in 0..2 {
        life.vfs.stop_after(1 + rng.roll(if round == 0 { 9 } else { 30 }));
        if let Ok(log) = life.recover_and_check() {
            // The history also has refused requests, which the log does not have. So the states are equal
            // only if no request was refused.
            let worked = life.work(&log, &mut rng, 6);
            let terms = read_all(&log);
            assert!(worked.is_err() || terms == life.history.lock().terms());
        }
        change_set_survives = rng.roll(2) == 0;
        life = life.next(survival, change_set_survives);
    }
    // After that, the power stays on.
    let log = life.recover_and_check().unwrap();
    life.work(&log, &mut rng, 4).unwrap();
    log.close().unwrap();
    let requests = life.history.lock().requests.len();
    assert_eq!(life.history.lock().acknowledged, requests, "a callback was never called");
    change_set_survives = false;
    let life = life.next(Survival::Synced, change_set_survives);
    life.recover_and_check().unwrap();
}

/// Survival models with which [`check_all_crashes`] checks each power loss: all of them, or one in turn.
const ALL_MODELS: bool = true;
const ONE_MODEL: bool = false;

/// Checks a power loss before each operation of the workloads with these seeds. Returns how often a file was
/// recycled.
fn check_all_crashes(seeds: std::ops::RangeInclusive<u64>, all_models: bool) -> usize {
    let mut recycled = 0;
    for seed in seeds {
        let whole = first_life(seed, 0);
        let is_recycling = |op: &kv_vfs::Op| {
            op.kind == OpKind::Rename && op.path.extension().is_some_and(|extension| extension == "free")
        };
        recycled += whole.vfs.log().iter().filter(|op| is_recycling(op)).count();
        let operations = whole.vfs.operations();
        // With the last `n`, the power is lost after the whole workload.
        for n in 1..=operations + 1 {
            let survivals = [
                Survival::Synced,
                Survival::Everything,
                Survival::Torn { sector: 512, seed: n },
                Survival::Subset { seed: n },
                Survival::NamesLost { seed: n },
                Survival::Torn { sector: 4096, seed: n },
                Survival::Subset { seed: n + 1000 },
            ];
            let first = first_life(seed, n);
            let chosen = (n + seed) as usize % survivals.len();
            let survivals = survivals.into_iter().enumerate().filter(|(i, _)| all_models || *i == chosen);
            for (_, survival) in survivals {
                let outcome = catch_unwind(AssertUnwindSafe(|| check(&first, seed, n, survival)));
                assert!(outcome.is_ok(), "seed {seed}, power lost before operation {n}, {survival:?}");
            }
        }
    }
    recycled
}

#[test]
fn nothing_acknowledged_is_lost_and_nothing_void_comes_back() {
    let recycled = check_all_crashes(1..=1, ALL_MODELS) + check_all_crashes(2..=5, ONE_MODEL);
    assert!(recycled > 5, "only {recycled} files were recycled");
}

#[test]
#[ignore = "takes minutes: `.ci/long engine` runs it"]
fn no_crash_of_many_workloads_loses_acknowledged_entries() {
    let recycled = check_all_crashes(100..=199, ALL_MODELS);
    assert!(recycled > 200, "only {recycled} files were recycled");
}
