//! Disk that outlives the processes that use it, and its faults.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kv_vfs::fault::{Fault, Rule, Times};
use kv_vfs::mem::Survival;
use kv_vfs::{FaultVfs, MemVfs, OpKind, Vfs};

use crate::rng::Rng;

/// Number of a change that no run reaches.
const NEVER: u64 = 1 << 60;
/// More bytes than a run writes.
const PLENTY: u64 = 1 << 60;
/// Operations that change the contents of a disk.
const CHANGES: [OpKind; 10] = [
    OpKind::Create,
    OpKind::Write,
    OpKind::Sync,
    OpKind::SetLen,
    OpKind::Preallocate,
    OpKind::Rename,
    OpKind::Remove,
    OpKind::Link,
    OpKind::CreateDir,
    OpKind::SyncDir,
];

/// Copy of all files of a disk: path and content.
pub type Backup = Vec<(PathBuf, Vec<u8>)>;

/// Disk of a machine.
#[derive(Clone, Debug)]
pub struct Disk {
    disk: MemVfs,
    /// The disk as the current process sees it. Injects I/O errors, which end with the process.
    process: FaultVfs,
}

impl Disk {
    /// Returns an empty disk.
    pub fn new() -> Self {
        Self::with(MemVfs::new())
    }

    fn with(disk: MemVfs) -> Self {
        Self { process: FaultVfs::new(Arc::new(disk.clone())), disk }
    }

    /// Returns the file system for the current process.
    pub fn vfs(&self) -> Arc<dyn Vfs> {
        Arc::new(self.process.clone())
    }

    /// Cuts the power before the `n`-th change from now. Does nothing if the power is off already.
    pub fn lose_power_before_change(&self, n: u64) {
        if !self.disk.is_off() {
            self.disk.stop_after(n);
        }
    }

    /// Cuts the power before the next change.
    fn cut_power(&self) {
        self.lose_power_before_change(1);
    }

    /// Cancels a power cut that has not happened yet.
    fn keep_power(&self) {
        self.lose_power_before_change(NEVER);
    }

    /// Makes the `nth` operation of this kind from now, and all later ones, fail with EIO.
    pub fn fail(&self, op: OpKind, nth: u64) {
        let (path_contains, times) = (String::new(), Times::Forever);
        self.process.fail(Rule { op, path_contains, nth, times, error: Fault::Eio });
    }

    /// Leaves only `free` bytes free, as if another program filled the disk.
    pub fn fill(&self, free: u64) {
        self.disk.set_space(free);
    }

    /// Returns the free space.
    pub fn free_bytes(&self) -> u64 {
        self.disk.space(Path::new("/")).map_or(0, |space| space.available)
    }

    /// Returns the space that all files take.
    pub fn used_bytes(&self) -> u64 {
        self.disk.space(Path::new("/")).map_or(0, |space| space.total - space.available)
    }

    /// Flips a bit in about half of the files whose paths contain one of these texts. Returns the number of files.
    pub fn flip_bits(&self, rng: &Rng, kinds: &[&str]) -> usize {
        let flip = |path: &PathBuf| {
            // The unused rest of a segment has zeroes.
            let used = self.disk.read_file(path).ok()?.iter().rposition(|byte| *byte != 0)? as u64;
            self.disk.corrupt(path, rng.range(0..used + 1), 1 << rng.range(0..8)).ok()
        };
        let is_chosen =
            |path: &&PathBuf| kinds.iter().any(|kind| path.to_string_lossy().contains(kind)) && rng.one_in(2);
        self.disk.files().iter().filter(is_chosen).filter_map(flip).count()
    }

    /// Flips a bit in one of these bytes of a file. Leaves out zeroes, which are mostly padding. Returns false if the file
    /// has no such byte.
    pub fn flip_bit(&self, path: &Path, bytes: &Range<u64>, rng: &Rng) -> bool {
        let content = self.disk.read_file(path).unwrap_or_default();
        let is_used = |offset: &u64| content.get(*offset as usize).is_some_and(|byte| *byte != 0);
        let used: Vec<u64> = bytes.clone().filter(is_used).collect();
        rng.pick(&used).is_some_and(|offset| self.disk.corrupt(path, offset, 1 << rng.range(0..8)).is_ok())
    }

    /// Flips a bit in the file that has this incompressible value.
    pub fn damage_value(&self, value: &[u8]) {
        let flip = |path: &PathBuf| {
            let offset =
                self.disk.read_file(path).ok()?.windows(value.len()).position(|bytes| bytes == value)?;
            self.disk.corrupt(path, offset as u64, 1).ok()
        };
        self.disk.files().iter().find_map(flip).expect("a file has the value");
    }

    /// Flips a bit in each 256 bytes between two incompressible values of one file.
    pub fn damage_between(&self, first: &[u8], last: &[u8]) {
        let flip = |path: &PathBuf| {
            let content = self.disk.read_file(path).ok()?;
            let offset_of = |value: &[u8]| content.windows(value.len()).position(|bytes| bytes == value);
            let mut offsets = (offset_of(first)?..=offset_of(last)?).step_by(256);
            offsets.try_for_each(|offset| self.disk.corrupt(path, offset as u64, 1)).ok()
        };
        self.disk.files().iter().find_map(flip).expect("a file has both values");
    }

    /// Flips a bit in the first block of the newest table.
    pub fn damage_newest_table(&self) {
        self.damage_newest_table_at(20);
    }

    /// Flips a bit in this byte of the newest table.
    pub fn damage_newest_table_at(&self, offset: u64) {
        let tables =
            self.disk.files().into_iter().filter(|path| path.extension().is_some_and(|kind| kind == "sst"));
        self.disk.corrupt(&tables.max().expect("there is a table"), offset, 1).expect("it has a block");
    }

    /// Cancels faults that have not happened yet, and frees disk space.
    pub fn mend(&self) {
        self.keep_power();
        self.fill(PLENTY);
        self.process.clear();
    }

    /// Returns true if the power is off.
    pub fn is_off(&self) -> bool {
        self.disk.is_off()
    }

    /// Returns true if the power is off or an operation has failed.
    pub fn is_bad(&self) -> bool {
        self.is_off() || self.process.failed() > 0
    }

    /// Cuts the power and returns the disk as the next process finds it.
    pub fn after_power_loss(&self, survival: &Survival) -> Self {
        self.cut_power();
        Self::with(self.disk.crash_clone(survival))
    }

    /// Returns the disk as the next process finds it after this one was killed. The killed process can change
    /// nothing any more. Unsynced changes are still there, but a power cut can still lose them.
    pub fn after_kill(&self) -> Self {
        let from_next_one_on = 1;
        CHANGES.iter().for_each(|op| self.fail(*op, from_next_one_on));
        Self::with(self.disk.clone())
    }

    /// Returns the disk as a snapshot of the whole volume keeps it: all files keep their identities.
    pub fn snapshot(&self) -> Self {
        Self::with(self.disk.crash_clone(&Survival::Everything))
    }

    /// Copies all files in their current state, synced or not.
    pub fn backup(&self) -> Backup {
        let whole = self.disk.crash_clone(&Survival::Everything);
        let read = |path: PathBuf| (path.clone(), whole.read_file(&path).expect("a file of the list"));
        whole.files().into_iter().map(read).collect()
    }

    /// Ends the use by this process and returns the disk with all files replaced by those of a backup, which
    /// may be empty. The restored files are new files with new identities.
    pub fn after_restore(&self, backup: &Backup) -> Self {
        let disk = self.disk.crash_clone(&Survival::Synced);
        let restore = || -> io::Result<()> {
            for path in disk.files() {
                disk.remove(&path)?;
            }
            backup.iter().try_for_each(|(path, bytes)| disk.write_file(path, bytes))
        };
        restore().expect("a disk that works");
        self.cut_power();
        // The copy counts as synced.
        Self::with(disk.crash_clone(&Survival::Everything))
    }
}
