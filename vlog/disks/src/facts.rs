//! All that is known of one disk, in memory, and the state that follows from it. Nothing here does I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kv_vfs::{DirLock, File, FileIdentity, Space};

use super::records::{DiskRecord, DiskRole};
use super::status::DiskState;
use super::threads::NO_ANSWER;

/// Facts about one path.
pub(super) struct DiskFacts {
    /// The disk at the path, if it has the home.
    pub attached: Option<AttachedDisk>,
    /// Reason why no disk is attached. `None` until the first probe has ended.
    pub absence: Option<String>,
    /// Rises when a disk is detached. The result of a call that began before is void.
    pub epoch: u64,
    /// The line in `DISKS`.
    pub role: Option<DiskRole>,
    /// See [`DiskRecord::mount_depth`].
    pub mount_depth: usize,
    /// Home of the original of a copied data directory, until this disk has the own home.
    pub former_home: Option<u64>,
    /// First failed write or sync since the start, or since the disk was added.
    pub failure: Option<String>,
    /// Reason why the last step of the keeper has failed.
    pub obstacle: Option<String>,
    /// Objects that the retirement could not read completely.
    pub damaged_objects: u64,
    pub is_stalled: bool,
    /// True if the home at the path has encrypted objects.
    pub is_encrypted: bool,
    /// True if the disk was detached because its listing has failed.
    pub is_unlistable: bool,
    /// True once the keeper has had one turn.
    pub is_tended: bool,
    /// Time at which the state began.
    pub since: Duration,
}

/// A disk that has the home. Dropping it closes files, which may hang.
#[derive(Default)]
pub(super) struct AttachedDisk {
    /// The lock, and the identity of its file. `None` on a disk that cannot be written.
    pub lock: Option<(Box<dyn DirLock>, FileIdentity)>,
    pub device: Option<u64>,
    pub space: Option<Space>,
    /// True if the file system can create no further objects. `space` then has no free bytes.
    pub lacks_inodes: bool,
    pub is_retiring: bool,
    /// True if the disk was given up before it was added. It may have objects that the store has forgotten.
    pub is_reused: bool,
    /// True if a read has failed since the last probe.
    pub is_suspect: bool,
    /// Time at which the last listing ended. `None`: the disk may have any object.
    pub listed_at: Option<Duration>,
    pub is_listing_due: bool,
    /// Names of the temporary files of running uploads.
    pub uploads: BTreeSet<String>,
    /// Object that the retirement copies, unless the store has deleted it since.
    pub drained_object: Option<u128>,
    /// Objects that were added or removed since the running listing began.
    changed_in_listing: Option<BTreeSet<u128>>,
    /// Lengths of the objects.
    objects: BTreeMap<u128, u64>,
    used_bytes: u64,
    /// Open objects, each with the number of its last use.
    open_files: BTreeMap<u128, (Arc<dyn File>, u64)>,
    uses: u64,
}

impl DiskFacts {
    pub(super) fn new(record: Option<DiskRecord>, former_home: Option<u64>, since: Duration) -> Self {
        Self {
            attached: None,
            absence: None,
            epoch: 0,
            role: record.map(|record| record.role),
            mount_depth: record.map_or(0, |record| record.mount_depth),
            former_home,
            failure: None,
            obstacle: None,
            damaged_objects: 0,
            is_stalled: false,
            is_encrypted: false,
            is_unlistable: false,
            is_tended: false,
            since,
        }
    }

    pub(super) fn state(&self) -> DiskState {
        match &self.attached {
            None if self.role.is_some_and(DiskRole::is_retired) => DiskState::Retired,
            None if self.absence.is_some() => DiskState::Absent,
            None => DiskState::Stalled,
            Some(_) if self.is_stalled => DiskState::Stalled,
            Some(disk) if disk.is_retiring => DiskState::Retiring,
            Some(_) if self.failure.is_some() => DiskState::Failed,
            Some(_) => DiskState::InUse,
        }
    }

    /// Returns the reason of the state, and what to do.
    pub(super) fn note(&self) -> Option<String> {
        let damage = (self.damaged_objects > 0).then(|| {
            format!("{} objects had unreadable sectors: see `kvadmin scrub status`", self.damaged_objects)
        });
        match self.state() {
            DiskState::InUse if self.attached.as_ref().is_some_and(|disk| disk.lacks_inodes) => Some(
                "it counts as full, because it has no free inodes (`df -i`): delete other files there".into(),
            ),
            DiskState::InUse => self.obstacle.clone(),
            DiskState::Stalled => Some(format!("{NO_ANSWER}; see the log of the kernel")),
            DiskState::Absent => self.absence.clone(),
            DiskState::Failed => self.failure.as_ref().map(|failure| {
                format!(
                    "{failure}; it takes no objects until `kvadmin disk add`; or run `kvadmin disk retire`"
                )
            }),
            DiskState::Retiring => self.obstacle.clone().or(damage),
            DiskState::Retired => damage.or_else(|| {
                Some("remove the path from value_dirs, or use it again with `kvadmin disk add`".into())
            }),
        }
    }

    /// Forgets the disk with its objects, and returns it.
    pub(super) fn detach(&mut self, why: String) -> Option<AttachedDisk> {
        self.epoch += 1;
        self.absence = Some(why);
        self.attached.take()
    }

    /// Returns the disk if it takes objects.
    pub(super) fn target(&self) -> Option<&AttachedDisk> {
        self.attached
            .as_ref()
            .filter(|_| self.state() == DiskState::InUse && self.role == Some(DiskRole::Used))
    }

    /// Returns the disk if it is still the one of this epoch.
    pub(super) fn attached_in(&mut self, epoch: u64) -> Option<&mut AttachedDisk> {
        self.attached.as_mut().filter(|_| self.epoch == epoch)
    }

    /// Returns the length of the object, if the disk is known to have it.
    pub(super) fn bytes_of(&self, object: u128) -> Option<u64> {
        self.attached.as_ref()?.objects.get(&object).copied()
    }

    /// Returns true if the path may have objects that are not known yet.
    pub(super) fn is_unlisted(&self) -> bool {
        match &self.attached {
            Some(disk) => disk.listed_at.is_none(),
            None => self.state() == DiskState::Stalled,
        }
    }

    /// Returns true if a disk is attached, or if the first probe has not ended.
    pub(super) fn may_be_there(&self) -> bool {
        !matches!(self.state(), DiskState::Absent | DiskState::Retired)
    }

    /// Returns true if the opening of the set need not wait for this disk.
    pub(super) fn is_settled(&self) -> bool {
        self.is_tended && !self.is_unlisted()
    }
}

impl AttachedDisk {
    pub(super) fn objects(&self) -> &BTreeMap<u128, u64> {
        &self.objects
    }

    pub(super) fn used_bytes(&self) -> u64 {
        self.used_bytes
    }

    /// Records the length of an object, or that the disk no longer has it. Returns its open file, for the caller to close.
    #[must_use]
    pub(super) fn set_object(&mut self, object: u128, bytes: Option<u64>) -> Option<Arc<dyn File>> {
        let before = match bytes {
            Some(bytes) => self.objects.insert(object, bytes),
            None => self.objects.remove(&object),
        };
        self.used_bytes = self.used_bytes - before.unwrap_or(0) + bytes.unwrap_or(0);
        if let Some(changed) = &mut self.changed_in_listing {
            changed.insert(object);
        }
        self.take_open_file(object)
    }

    pub(super) fn is_being_listed(&self) -> bool {
        self.changed_in_listing.is_some()
    }

    pub(super) fn begin_listing(&mut self) {
        self.is_listing_due = false;
        self.changed_in_listing = Some(BTreeSet::new());
    }

    /// Ends a listing without a result. The next probe begins another one.
    pub(super) fn cancel_listing(&mut self) {
        self.is_listing_due = true;
        self.changed_in_listing = None;
    }

    /// Replaces the objects, but keeps the changes that the listing may have missed. Returns the open files, to be closed.
    #[must_use]
    pub(super) fn end_listing(
        &mut self,
        mut listed: BTreeMap<u128, u64>,
        now: Duration,
    ) -> Vec<Arc<dyn File>> {
        for object in self.changed_in_listing.take().unwrap_or_default() {
            listed.remove(&object);
            listed.extend(self.objects.get(&object).map(|bytes| (object, *bytes)));
        }
        self.used_bytes = listed.values().sum();
        self.objects = listed;
        self.listed_at = Some(now);
        std::mem::take(&mut self.open_files).into_values().map(|(file, _)| file).collect()
    }

    /// Returns the open file of an object, and its length.
    pub(super) fn open_file(&mut self, object: u128) -> Option<(Arc<dyn File>, u64)> {
        let (file, last_use) = self.open_files.get_mut(&object)?;
        self.uses += 1;
        *last_use = self.uses;
        Some((file.clone(), *self.objects.get(&object)?))
    }

    #[must_use]
    pub(super) fn take_open_file(&mut self, object: u128) -> Option<Arc<dyn File>> {
        self.open_files.remove(&object).map(|(file, _)| file)
    }

    /// Keeps the file of an object open. Returns the least recently used one if there are too many, to be closed.
    #[must_use]
    pub(super) fn keep_open(
        &mut self,
        object: u128,
        file: &Arc<dyn File>,
        files_max: usize,
    ) -> Option<Arc<dyn File>> {
        // An open file would keep the space of an object that was deleted since it was opened.
        if !self.objects.contains_key(&object) || self.open_files.contains_key(&object) {
            return None;
        }
        self.uses += 1;
        self.open_files.insert(object, (file.clone(), self.uses));
        if self.open_files.len() <= files_max {
            return None;
        }
        let (oldest, _) = self.open_files.iter().min_by_key(|(_, (_, last_use))| *last_use)?;
        self.take_open_file(*oldest)
    }
}
