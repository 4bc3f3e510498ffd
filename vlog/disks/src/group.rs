//! The disks of a set together, as its callers and its workers share them.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use kv_manifest::object_names::{home_name, parse_number};
use kv_vfs::{Clock, planted_bug};
use parking_lot::{Mutex, RwLock};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::disk::{DiskChanges, ValueDisk};
use super::environment::DiskEnvironment;
use super::error::DiskError;
use super::facts::DiskFacts;
use super::options::DiskSetOptions;
use super::records::{DiskRecord, DiskRecords, DiskRole};
use super::status::{DiskState, DiskStatus, Presence};
use super::threads::DiskThreads;

/// The disks of a set. No thread holds the facts of two disks at once.
pub(super) struct DiskGroup {
    pub options: DiskSetOptions,
    /// Name of the folder of the own home.
    pub home_name: String,
    /// The configured paths, and then those that only `DISKS` names.
    pub disks: Vec<Arc<ValueDisk>>,
    pub clock: Arc<dyn Clock>,
    pub changes: Arc<DiskChanges>,
    /// Read during a search through the disks. A retirement takes it between the copy and the deletion of an object, so
    /// that no search misses both.
    pub search_lock: RwLock<()>,
    /// Held while a disk is chosen, and its space is reserved.
    pub placement_lock: Mutex<()>,
    /// Held while holds are written, copied or deleted.
    pub holds_lock: Mutex<()>,
    /// True if a disk may lack a hold.
    pub are_holds_due: AtomicBool,
    /// Objects that a retirement has copied with zeroes, until the store has taken note.
    pub damaged_copies: Mutex<BTreeSet<u128>>,
    /// Homes of the originals of a copied data directory. A disk with one of them is ours at any path.
    pub former_homes: Mutex<BTreeSet<u64>>,
    records: Mutex<DiskRecords>,
    /// See [`DiskRecords::lacks_first_home`]. It is read without a wait for the data directory.
    lacks_first_home: AtomicBool,
    /// File system of the data directory, if it is known.
    pub data_device: Option<u64>,
    /// Devices that are no value disks, with their names in warnings.
    other_devices: Vec<(u64, &'static str)>,
    drawn: AtomicU64,
}

impl DiskGroup {
    /// Reads `DISKS`. Touches no value disk.
    pub(super) fn new(environment: &DiskEnvironment, options: DiskSetOptions) -> Result<Self, DiskError> {
        let records = DiskRecords::open(environment, &options)?;
        let home_name = home_name(options.home);
        let changes = Arc::new(DiskChanges::default());
        let unnamed = records.paths().into_iter().filter(|path| !options.paths.contains(path));
        let mut disks: Vec<Arc<ValueDisk>> = Vec::new();
        for path in options.paths.iter().cloned().chain(unnamed) {
            let former_home = records.former_home(&path, options.home);
            let facts = DiskFacts::new(records.get(&path), former_home, environment.clock.monotonic());
            let threads = match disks.first() {
                Some(first) if planted_bug::is("stalled disk blocks reads of another") => {
                    first.threads.clone()
                }
                _ => DiskThreads::new(environment, &options),
            };
            disks.push(ValueDisk::new(environment, path, &home_name, facts, threads, changes.clone()));
        }
        let former_homes = disks.iter().filter_map(|disk| disk.facts().former_home).collect();
        let others = [(&*options.data_dir, "the data directory"), (Path::new("/"), "/")];
        let device_of = |(path, name)| Some((environment.vfs.device(path).ok()??, name));
        Ok(Self {
            data_device: environment.vfs.device(&options.data_dir).ok().flatten(),
            other_devices: others.into_iter().filter_map(device_of).collect(),
            options,
            home_name,
            disks,
            clock: environment.clock.clone(),
            changes,
            search_lock: RwLock::new(()),
            placement_lock: Mutex::new(()),
            holds_lock: Mutex::new(()),
            are_holds_due: AtomicBool::new(false),
            damaged_copies: Mutex::default(),
            former_homes: Mutex::new(former_homes),
            lacks_first_home: AtomicBool::new(records.lacks_first_home()),
            records: Mutex::new(records),
            drawn: AtomicU64::new(0),
        })
    }

    /// Returns the number of the object, if this is the name of one in the own home.
    pub(super) fn own_object(&self, name: &str) -> Option<u128> {
        parse_number(name.strip_prefix(&self.home_name)?.strip_prefix('/')?, 32)
    }

    /// Returns the next number of the seeded sequence.
    pub(super) fn random(&self) -> u64 {
        xxh3_64_with_seed(&self.drawn.fetch_add(1, Ordering::Relaxed).to_le_bytes(), self.options.seed)
    }

    /// Returns true if there are cold files, but no path is known to have their home.
    pub(super) fn lacks_first_home(&self) -> bool {
        self.lacks_first_home.load(Ordering::SeqCst)
    }

    /// Writes the line of a disk in `DISKS`, unless it is there. Durable on return.
    pub(super) fn record(&self, disk: &ValueDisk, role: DiskRole) -> io::Result<()> {
        let home = disk.facts().former_home.unwrap_or(self.options.home);
        let mount_depth = disk.facts().mount_depth;
        self.records.lock().set(&disk.path, DiskRecord { role, home, mount_depth })?;
        if disk.change(|facts| facts.role.replace(role)) != Some(role) {
            // The disk may take objects only now.
            self.changes.announce();
        }
        if self.lacks_first_home.swap(false, Ordering::SeqCst) {
            self.disks.iter().for_each(|disk| disk.request_probe());
        }
        Ok(())
    }

    /// Returns the disks that are attached, or have not answered yet.
    pub(super) fn present(&self) -> Vec<&Arc<ValueDisk>> {
        self.disks.iter().filter(|disk| disk.facts().may_be_there()).collect()
    }

    pub(super) fn presence(&self, object: u128) -> Presence {
        let _search = self.search_lock.read();
        let mut longest = None;
        let mut is_unknown = false;
        for disk in &self.disks {
            let facts = disk.facts();
            match facts.bytes_of(object) {
                Some(_) if facts.is_stalled => is_unknown = true,
                Some(bytes) => longest = longest.max(Some(bytes)),
                None => is_unknown |= facts.is_unlisted(),
            }
        }
        match longest {
            Some(bytes) => Presence::Readable { bytes },
            None if is_unknown => Presence::Unknown,
            None => Presence::Missing,
        }
    }

    pub(super) fn is_any_absent(&self) -> bool {
        self.disks.iter().any(|disk| {
            let facts = disk.facts();
            facts.state() == DiskState::Absent && (facts.role.is_some() || self.lacks_first_home())
        })
    }

    pub(super) fn statuses(&self) -> Vec<DiskStatus> {
        let mut names: Vec<(u64, &str)> = self.other_devices.clone();
        let mut statuses = Vec::new();
        for disk in &self.disks {
            let mut status = disk.status();
            let device = disk.facts().attached.as_ref().and_then(|disk| disk.device);
            if let Some((_, other)) = names.iter().find(|(other, _)| Some(*other) == device)
                && status.state == DiskState::InUse
            {
                let warning = || format!("it shares its file system with {other}; is its own disk mounted?");
                status.note.get_or_insert_with(warning);
            }
            names.extend(device.zip(disk.path.to_str()));
            statuses.push(status);
        }
        statuses
    }
}
