//! Runs steps on a store with cold files, and checks it against a model.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_fixture::heal::heal_damaged;
use kv_fixture::rng::TestRng;
use kv_lsm::cold::{self, home_name, waiting};
use kv_lsm::heal::{FetchOutcome, FileFault, FileHealer, HealStep};
use kv_lsm::{
    DamagedValue, ExportRecord, ExportValue, Options, ScanItem, ScanRange, Store, StoreError, StoreIdentity,
    VersionMetadata,
};
use kv_manifest::cross_check;
use kv_vfs::{Patience, Vfs};
use kv_vlog::{Expiry, Op, OpValue, Payload, Position};

use super::disks::{add_unused_disks, set_of};
use super::script::ColdStep;
use crate::crash::Known;
use crate::key_model::{Contents, KeyModel};
use crate::node::{contents, entry, stored};
use crate::values::key;
use crate::world::{TestProcess, dir};

const IDENTITY: StoreIdentity =
    StoreIdentity { cluster_id: *b"has a cold store", node_id: 1, incarnation: 7 };

/// Lengths of values in bytes. The last one needs several chunks of an object.
const LENGTHS: [usize; 8] = [9_000, 12_000, 12_000, 16_000, 16_000, 16_000, 20_000, 140_000];

/// First home of an opened checkpoint.
const CHECKPOINT_HOMES: u64 = 1 << 32;

/// Bytes of values that one request of a refill names: a file needs several requests.
const REFILL_REQUEST_BYTES: u64 = 30_000;
/// Number of steps after which a refill counts as endless.
const REFILL_STEPS_MAX: usize = 10_000;

/// Model of a store with cold files.
#[derive(Clone, Debug, Default)]
pub struct ColdModel {
    /// Keys and their values.
    pub keys: KeyModel,
    /// Home of the directory.
    pub home: u64,
    /// Complete checkpoints, and the number of all that were begun.
    checkpoints: Vec<ColdCheckpoint>,
    checkpoints_begun: u64,
    /// Objects that the test has destroyed.
    pub(super) destroyed_objects: BTreeSet<u128>,
    /// True if a value disk may have a fault, or files may be missing.
    pub(super) has_disk_faults: bool,
    /// Number of files that refills have written.
    pub(super) refilled_files: u64,
}

#[derive(Clone, Debug)]
struct ColdCheckpoint {
    path: PathBuf,
    values: Contents,
    objects: Vec<u128>,
}

impl ColdModel {
    /// Records that objects are destroyed. No replica refills a checkpoint, so those that need one are lost.
    pub(super) fn lose_objects(&mut self, objects: &[u128]) {
        self.destroyed_objects.extend(objects);
        self.checkpoints.retain(|checkpoint| !checkpoint.objects.iter().any(|it| objects.contains(it)));
    }
}

impl Known for ColdModel {
    fn under_way(&self, note: &mut dyn FnMut(&str)) {
        self.keys.under_way(note);
    }
}

/// Function that changes the options of a store.
type Settings = Arc<dyn Fn(&mut Options) + Send + Sync>;

/// An open store with cold files.
pub struct ColdNode {
    /// The store.
    pub store: Arc<Store>,
    /// Its process.
    pub process: Arc<TestProcess<ColdModel>>,
    vfs: Arc<dyn Vfs>,
    settings: Settings,
    /// Items of a long reader, with their values.
    reader: Vec<(ScanItem, Bytes)>,
}

impl ColdNode {
    /// Opens the store, with the object store of the process.
    ///
    /// # Errors
    /// Those of the store.
    pub fn open(vfs: &Arc<dyn Vfs>, process: &Arc<TestProcess<ColdModel>>) -> Result<Self, StoreError> {
        Self::open_with(vfs, process, |_| {})
    }

    /// [`ColdNode::open`] with other options, also after restarts.
    ///
    /// # Errors
    /// Those of the store.
    pub fn open_with(
        vfs: &Arc<dyn Vfs>,
        process: &Arc<TestProcess<ColdModel>>,
        settings: impl Fn(&mut Options) + Send + Sync + 'static,
    ) -> Result<Self, StoreError> {
        kv_vfs::create_dir(&**vfs, dir())?;
        let store = open_store(vfs, process, dir(), &settings)?;
        Ok(Self {
            store,
            process: process.clone(),
            vfs: vfs.clone(),
            settings: Arc::new(settings),
            reader: Vec::new(),
        })
    }

    /// Runs these steps.
    ///
    /// # Panics
    /// If one fails.
    pub fn run(&mut self, steps: &[ColdStep]) {
        steps.iter().for_each(|step| self.step(step).unwrap_or_else(|error| panic!("{step:?}: {error}")));
    }

    /// Runs one step.
    ///
    /// # Errors
    /// Those of the store.
    pub fn step(&mut self, step: &ColdStep) -> Result<(), StoreError> {
        self.process.set_stage("cold");
        match step {
            ColdStep::Put { keys, seed } => {
                let mut rng = TestRng(*seed);
                keys.clone().try_for_each(|number| {
                    let length = LENGTHS[rng.below(LENGTHS.len() as u64) as usize];
                    self.write(key(number), Some(rng.bytes(length)))
                })
            }
            ColdStep::Thin(keys) => {
                keys.clone().filter(|n| n % 3 > 0).try_for_each(|n| self.write(key(n), None))
            }
            ColdStep::Settle => self.settle(),
            ColdStep::Read => self.compare(),
            ColdStep::Export => self.export().map(drop),
            ColdStep::ToggleReader => self.toggle_reader(),
            ColdStep::Recall => {
                self.store.recall(&self.cold_files().into_iter().take(1).collect::<Vec<_>>()).map(drop)
            }
            ColdStep::RecallAll => self.store.recall_all().map(drop),
            ColdStep::Checkpoint => self.checkpoint(),
            ColdStep::Wait => {
                self.process.set_stage("deletion");
                self.process.skip(self.store.options().cold.deletion_delay);
                Ok(())
            }
            ColdStep::Restart => self.restart(|_| {}),
            ColdStep::Copy => {
                self.process.known().home += 1;
                self.restart(|_| {})
            }
            ColdStep::Install => self.install(),
            ColdStep::Disk(rank, event) => self.strike_disk(*rank, *event),
            ColdStep::MendDisks => self.mend_disks(),
        }
    }

    /// Returns the numbers of the cold files.
    #[must_use]
    pub fn cold_files(&self) -> Vec<u64> {
        self.store.state().cold.files().map(|(file, _)| file).collect()
    }

    /// Returns the names of the objects that are in use.
    #[must_use]
    pub fn used_objects(&self) -> Vec<String> {
        self.store.cold_report().unwrap().into_iter().filter_map(|verdict| verdict.object).collect()
    }

    /// Puts or deletes a key.
    ///
    /// # Errors
    /// Those of the store.
    pub fn write(&self, key: Bytes, value: Option<Bytes>) -> Result<(), StoreError> {
        self.process.known().keys.begin(&[(key.clone(), value.clone())]);
        let ops = match value {
            Some(value) => {
                let attributes = Op::Attributes { op: 0, attributes: attributes_of(&value) };
                vec![Op::Put { value: OpValue::Full(stored(&key, value, Expiry::NEVER)), key }, attributes]
            }
            None => vec![Op::Delete { key }],
        };
        self.append(Payload::Ops(ops))?;
        self.process.known().keys.acknowledge();
        apply_all(&self.store)
    }

    fn append(&self, payload: Payload) -> Result<(), StoreError> {
        let log = self.store.log();
        log.append(
            vec![entry(Position { term: 1, index: next_index(&self.store) }, payload)],
            Box::new(|_| {}),
        )?;
        Ok(log.wait_durable()?)
    }

    fn settle(&self) -> Result<(), StoreError> {
        // The blank entry begins a new segment, so that all values are in complete ones.
        self.store.log().end_segment()?;
        self.append(Payload::Blank)?;
        apply_all(&self.store)?;
        self.store.compact_range(&ScanRange::default())?;
        self.store.flushed().map_or(Ok(()), |at| self.store.purge(at))?;
        self.process.advance(2 * self.store.options().gc.interval);
        Ok(())
    }

    /// Checks that the model allows the values. From then on, it allows only these.
    ///
    /// # Errors
    /// A value cannot be read.
    ///
    /// # Panics
    /// If the values are wrong.
    pub fn compare(&self) -> Result<(), StoreError> {
        let found = values(&self.store)?;
        let keys = &mut self.process.known().keys;
        assert!(keys.accept(&found), "{}", keys.explain(&found));
        Ok(())
    }

    /// Returns the files of a backup.
    ///
    /// # Errors
    /// Those of the store.
    pub fn export(&self) -> Result<BTreeMap<String, Bytes>, StoreError> {
        let export = self.store.export_files()?;
        let files = export.files_after("", usize::MAX).into_iter();
        waiting(Patience::Background, || {
            files
                .map(|file| Ok((file.name.clone(), export.read(&file.name, 0, file.bytes as u32)?)))
                .collect()
        })
    }

    fn toggle_reader(&mut self) -> Result<(), StoreError> {
        if self.reader.is_empty() {
            let values = self.process.known().keys.last().clone();
            let with_value = |item: ScanItem| (item.clone(), values[&item.key].clone());
            self.reader = self
                .store
                .scan(ScanRange::default())?
                .map(|item| item.map(with_value))
                .collect::<Result<_, _>>()?;
            return Ok(());
        }
        for (item, value) in std::mem::take(&mut self.reader) {
            assert_eq!(waiting(Patience::Client, || self.store.read_scanned(&item, None))?.value, value);
        }
        Ok(())
    }

    fn checkpoint(&self) -> Result<(), StoreError> {
        self.process.set_stage("checkpoint");
        let path = {
            let mut known = self.process.known();
            known.checkpoints_begun += 1;
            PathBuf::from(format!("/above/checkpoint{}", known.checkpoints_begun))
        };
        let mut objects: Vec<u128> = self.store.state().cold.files().map(|(_, object)| object).collect();
        self.store.checkpoint(&path)?;
        // Workers run during the call, so the checkpoint may have objects of before and after it.
        objects.extend(self.store.state().cold.files().map(|(_, object)| object));
        let known = &mut *self.process.known();
        // The store may not have noticed a loss yet.
        if !objects.iter().any(|object| known.destroyed_objects.contains(object)) {
            known.checkpoints.push(ColdCheckpoint { path, values: known.keys.last().clone(), objects });
        }
        Ok(())
    }

    /// Stops the store, and opens it again, this time with further settings.
    ///
    /// # Errors
    /// Those of the store. It is then stopped.
    pub fn restart(&mut self, more: impl Fn(&mut Options)) -> Result<(), StoreError> {
        self.reader.clear();
        self.store.stop();
        // A failed sync during the stop would otherwise go unnoticed.
        if self.process.fatal() > 0 {
            return Err(StoreError::Poisoned { why: "on_fatal was called".into() });
        }
        self.process.set_stage("open");
        self.process.objects().deliver_late_uploads();
        self.store = open_store(&self.vfs, &self.process, dir(), &|options| {
            (self.settings)(options);
            more(options);
        })?;
        Ok(())
    }

    /// Returns the record of a snapshot with this value, and with the attributes that the model expects.
    #[must_use]
    pub fn snapshot_record(key: Bytes, seq: u64, value: Bytes) -> ExportRecord {
        let metadata = VersionMetadata::new(None, attributes_of(&value));
        let value = ExportValue::Stored(stored(&key, value, Expiry::NEVER)).with_metadata(metadata);
        ExportRecord { key, seq, value }
    }

    fn install(&mut self) -> Result<(), StoreError> {
        // With this reserve, each disk is nearly full.
        self.restart(|options| options.gc.reserve_bytes = u64::MAX / 4)?;
        self.process.set_stage("cold");
        let at = Position { term: 1, index: next_index(&self.store) + 2 };
        let mut import = self.store.begin_import()?;
        let values = self.process.known().keys.last().clone();
        for (key, value) in values {
            import.add(Self::snapshot_record(key, at.index << 16, value))?;
        }
        assert!(self.store.install(import, at, self.store.log_time(), None)?);
        self.restart(|_| {})
    }

    /// Records whether the store refuses writes after a failed step, and stops it.
    pub(super) fn after_failure(&self) {
        if self.process.stage() != "open" {
            self.process.note_refused(self.append(Payload::Blank).is_err());
        }
        self.store.stop();
    }

    /// Gives the store copies of its lost values, as another replica would, and lets it write their files anew.
    ///
    /// # Errors
    /// Those of the store.
    pub fn heal(&self) -> Result<(), StoreError> {
        for lost in self.store.lost_values() {
            if let Some(copy) = self.copy_of(&lost)? {
                self.store.add_copy(&lost, copy)?;
            }
        }
        heal_damaged(&self.store, &|value| self.copy_of(value))?;
        self.refill()
    }

    /// Returns the record that a replica without past revisions would send.
    fn copy_of(&self, lost: &DamagedValue) -> Result<Option<ExportRecord>, StoreError> {
        let Some(newest) = self.store.find(&lost.key)?.filter(|newest| newest.revision == lost.revision)
        else {
            return Ok(None);
        };
        // After a crash, the length and the attributes tell whether the interrupted write has taken effect.
        let is_stored = |value: &&Bytes| {
            value.len() as u64 == newest.slot.value_bytes() && attributes_of(value) == newest.attributes()
        };
        let keys = &self.process.known().keys;
        let value = keys.values_of(&lost.key).find(is_stored);
        let value = stored(&lost.key, value.expect("a value of the model").clone(), Expiry::NEVER);
        Ok(Some(ExportRecord {
            key: lost.key.clone(),
            seq: lost.revision,
            value: ExportValue::Stored(value),
        }))
    }

    /// Runs one attempt of a refill, with the values of the model.
    pub(super) fn refill(&self) -> Result<(), StoreError> {
        self.process.set_stage("refill");
        let mut refiller = FileHealer::begin(self.store.clone(), FileFault::Missing).with_pass_values(4);
        for _ in 0..REFILL_STEPS_MAX {
            match refiller.step(FetchOutcome::Answered, REFILL_REQUEST_BYTES) {
                HealStep::Fetch(values) => {
                    for value in values {
                        self.copy_of(&value)?.map_or(Ok(()), |copy| refiller.add(&value, copy))?;
                    }
                }
                HealStep::Written { .. } | HealStep::Relocated { .. } => {
                    self.process.known().refilled_files += 1
                }
                HealStep::Busy => self.process.advance(Duration::from_millis(100)),
                HealStep::Postponed(_) => {}
                _ => return Ok(()),
            }
        }
        panic!("the refill does not end");
    }

    /// Lets all deletions happen, and stops the store. Checks that it and its checkpoints have all their values, and that
    /// the object store and the directory have nothing that is not needed.
    ///
    /// # Panics
    /// If that is not so.
    pub fn check_nothing_is_lost_or_left(mut self) {
        use ColdStep::{MendDisks, Read, Restart, Settle, Wait};
        let shelf = self.process.shelf();
        if shelf.is_some() {
            self.run(&[MendDisks]);
        }
        self.run(&[Restart, Settle, Wait, Wait]);
        let (checkpoints, home) = {
            let known = self.process.known();
            (known.checkpoints.clone(), known.home)
        };
        // Only one store at a time has the value disks.
        if shelf.is_some() {
            self.store.stop();
        }
        for (home, checkpoint) in (CHECKPOINT_HOMES..).zip(checkpoints) {
            self.check_checkpoint(&checkpoint, home);
        }
        // An operator gives up the checkpoints, and the directories of which this one is a copy.
        if shelf.is_some() {
            self.run(&[Restart]);
            self.give_up_copies_on_disks(home);
            // Objects that the store does not know are found in one round, and deleted in a later one.
            self.run(&[Wait]);
        } else {
            self.give_up_copies(home);
        }
        self.run(&[Wait, Wait]);
        let state = self.store.state();
        let claim = Some(state.cold.claim().current).filter(|claim| *claim != 0);
        let claim = claim.map(|claim| format!("{}/claims/{claim:016x}", home_name(home)));
        let needed: BTreeSet<String> = self.used_objects().into_iter().chain(claim).collect();
        let mut stored = shelf.map_or_else(|| self.process.objects().names(), |shelf| shelf.all_names());
        stored.retain(|name| !name.starts_with("keys/"));
        stored.sort();
        assert_eq!(stored, Vec::from_iter(needed), "{:?}", self.store.cold_status());
        assert_eq!(state.cold.objects().count(), self.cold_files().len(), "the manifest has unused objects");
        self.store.stop();
        let mut orphans = cross_check(&*self.vfs, dir(), &self.store.state()).unwrap().orphans;
        orphans.retain(|name| !name.ends_with(".warm"));
        assert_eq!(orphans, [""; 0]);
        // After a restart, no cache hides a missing object.
        self.run(&[Restart, Read]);
        self.store.stop();
    }

    /// Opens a checkpoint with this home, and checks its values.
    fn check_checkpoint(&self, ColdCheckpoint { path, values: expected, .. }: &ColdCheckpoint, home: u64) {
        let open =
            || open_store(&self.vfs, &self.process, path, &|options| options.cold.home = home).unwrap();
        let mut copy = open();
        // A disk that was retired at the time of the checkpoint may have its objects by now. A newer one is refused.
        if self.process.shelf().is_some() && add_unused_disks(&set_of(&copy)).iter().any(Result::is_ok) {
            copy.stop();
            copy = open();
        }
        assert!(values(&copy).unwrap() == *expected, "{} has wrong values", path.display());
        copy.stop();
    }

    /// Releases all holds in the object store, and deletes the other homes.
    fn give_up_copies(&self, home: u64) {
        let objects = self.process.objects();
        for found in cold::homes(&objects).unwrap() {
            let holds = cold::holds(&objects, found.home).unwrap();
            holds.iter().for_each(|hold| cold::release_hold(&objects, found.home, &hold.name).unwrap());
            if found.home != home {
                cold::delete_home(&objects, found.home).unwrap();
            }
        }
    }
}

fn open_store(
    vfs: &Arc<dyn Vfs>,
    process: &TestProcess<ColdModel>,
    dir: &Path,
    settings: &dyn Fn(&mut Options),
) -> Result<Arc<Store>, StoreError> {
    process.objects();
    let mut options = Options { memtable_entries_max: 100, ..process.options() };
    // GC takes some files before they move, so that cold files have remaps, too.
    options.gc.garbage_ratio_min = 0.4;
    options.cold.home = process.known().home;
    settings(&mut options);
    let store = process.open_store(vfs, dir, options, Some(IDENTITY))?;
    // This node is the whole cluster: each entry of its log is committed.
    apply_all(&store).inspect_err(|_| store.stop())?;
    Ok(store)
}

fn next_index(store: &Store) -> u64 {
    store.log().state().last.map_or(0, |at| at.index + 1)
}

/// Commits and applies all entries.
fn apply_all(store: &Store) -> Result<(), StoreError> {
    let (first, next) = (store.applied().map_or(0, |at| at.index + 1), next_index(store));
    store.log().set_committed(next);
    let with_values = false;
    store
        .log()
        .entries(first..next, u64::MAX, with_values)?
        .iter()
        .try_for_each(|entry| store.apply(entry).map(drop))
}

/// Returns the attributes that belong to a value. A quarter of the values has none.
fn attributes_of(value: &Bytes) -> Bytes {
    value.iter().copied().take(value.first().map_or(0, |first| usize::from(first % 4))).collect()
}

/// Returns all values, and checks their attributes.
fn values(store: &Store) -> Result<Contents, StoreError> {
    let found = waiting(Patience::Client, || contents(store))?;
    for (key, (_, value, _, metadata)) in &found {
        assert_eq!(metadata.attributes()[..], attributes_of(value), "attributes of {key:?}");
    }
    Ok(found.into_iter().map(|(key, (_, value, ..))| (key, value)).collect())
}
