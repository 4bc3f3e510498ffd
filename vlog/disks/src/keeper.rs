//! The worker of one disk, which probes, attaches, records and drains it, and the commands that change its use.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use kv_vfs::{Executor, IoMode, Step, Worker};
use parking_lot::Mutex;

use super::attach::{self, AttachOutcome};
use super::disk::{DiskAccess, RETIRED, ValueDisk, if_exists};
use super::drain::{DiskDrain, DrainProgress};
use super::group::DiskGroup;
use super::records::DiskRole;
use super::status::DiskState;
use super::threads::{DiskWork, NO_ANSWER};
use super::{holds, listing, placement};

/// Keeps the facts about one disk current. Waits for the disk only through its threads.
pub(super) struct DiskKeeper {
    group: Arc<DiskGroup>,
    disk: Arc<ValueDisk>,
    next_probe: Duration,
    drain: DiskDrain,
    /// Time before which a retirement that has met an obstacle does not continue.
    next_drain: Duration,
    is_stopped: bool,
}

impl DiskKeeper {
    pub(super) fn new(group: &Arc<DiskGroup>, disk: &Arc<ValueDisk>) -> Self {
        Self {
            group: group.clone(),
            disk: disk.clone(),
            next_probe: Duration::ZERO,
            drain: DiskDrain::default(),
            next_drain: Duration::ZERO,
            is_stopped: false,
        }
    }

    /// Looks at the path once, and does what follows from that.
    pub(super) fn tend(&mut self) {
        self.next_probe = self.group.clock.monotonic() + self.group.options.probe_interval;
        let is_added = false;
        // The state of the disk shows a refusal, and the next probe tries again.
        let _ = self.look(is_added);
        self.record_use();
        listing::begin_if_due(&self.disk);
        holds::spread_if_due(&self.group);
        self.disk.facts().is_tended = true;
    }

    /// Probes the attached disk, or attaches one. Fails if none is attached afterwards.
    fn look(&self, is_added: bool) -> Result<(), String> {
        let disk = &self.disk;
        if self.is_attached() {
            attach::probe(&self.group, disk).map_err(|error| error.to_string())?;
        }
        if self.is_attached() {
            return Ok(());
        }
        match attach::attach(&self.group, disk, is_added) {
            AttachOutcome::Attached => {
                self.group.are_holds_due.store(true, Ordering::SeqCst);
                let status = self.group.statuses().into_iter().find(|status| status.path == disk.path);
                if let Some(warning) =
                    status.filter(|status| status.state == DiskState::InUse).and_then(|status| status.note)
                {
                    tracing::warn!(path = %disk.path.display(), "value disk: {warning}");
                }
                Ok(())
            }
            AttachOutcome::Refused(why) => {
                disk.change(|facts| facts.absence = Some(why.clone()));
                Err(why)
            }
            AttachOutcome::Unanswered(error) => {
                // The call may still attach the disk.
                self.group.are_holds_due.store(true, Ordering::SeqCst);
                Err(error.to_string())
            }
        }
    }

    fn is_attached(&self) -> bool {
        self.disk.facts().attached.is_some()
    }

    /// Makes `DISKS` name an attached disk, with the own home.
    fn record_use(&self) {
        if !self.is_attached() {
            return;
        }
        let role = self.disk.facts().role.filter(|role| !role.is_retired());
        let recorded = self.group.record(&self.disk, role.unwrap_or(DiskRole::Used));
        let mut facts = self.disk.facts();
        if facts.state() != DiskState::Retiring {
            facts.obstacle =
                recorded.err().map(|error| format!("it takes objects once DISKS names it: {error}"));
        }
    }

    /// See [`DiskSet::add`](super::DiskSet::add).
    pub(super) fn add(&mut self) -> Result<(), String> {
        let disk = &self.disk;
        if disk.threads.replace_if_stalled() {
            disk.threads.discard(Box::new(disk.detach(NO_ANSWER.into())));
            disk.change(|facts| facts.is_stalled = false);
        }
        let is_added = true;
        let was_given_up = disk.facts().role == Some(DiskRole::GivenUp);
        self.look(is_added)?;
        disk.access().with(|attached| attached.is_reused |= was_given_up);
        // The syncs also test a failed disk. No object depends on an earlier failed one: its upload has failed.
        let unmark = |access: &DiskAccess| {
            set_mark(access, false).and_then(|()| access.vfs().sync_dir(&access.disk.path))
        };
        disk.write(unmark).map_err(|error| error.to_string())?;
        self.group.record(disk, DiskRole::Used).map_err(|error| error.to_string())?;
        disk.change(|facts| {
            facts.failure = None;
            facts.obstacle = None;
            facts.damaged_objects = 0;
            if let Some(attached) = &mut facts.attached {
                attached.is_retiring = false;
                attached.is_listing_due = true;
            }
        });
        self.drain = DiskDrain::default();
        self.group.are_holds_due.store(true, Ordering::SeqCst);
        self.tend();
        Ok(())
    }

    /// See [`DiskSet::retire`](super::DiskSet::retire).
    pub(super) fn retire(&mut self) -> Result<(), String> {
        let (state, _) = self.disk.state();
        if state == DiskState::Absent {
            // A disk that has just returned is drained instead.
            self.tend();
        }
        let disk = &self.disk;
        let (state, _) = disk.state();
        match state {
            DiskState::Retired | DiskState::Retiring => Ok(()),
            DiskState::Absent => {
                self.group.record(disk, DiskRole::GivenUp).map_err(|error| error.to_string())
            }
            DiskState::Stalled => {
                Err("the disk does not answer: try again once it is in use or absent".into())
            }
            DiskState::InUse | DiskState::Failed => {
                placement::check_space_for_retirement(&self.group, disk)?;
                let is_marked =
                    state == DiskState::InUse && disk.write(|access| set_mark(access, true)).is_ok();
                if !is_marked {
                    self.group.record(disk, DiskRole::Retiring).map_err(|error| error.to_string())?;
                }
                disk.access().with(|attached| attached.is_retiring = true);
                self.next_drain = Duration::ZERO;
                Ok(())
            }
        }
    }

    /// Ends the worker, and releases the lock of the disk.
    pub(super) fn stop(&mut self) {
        self.is_stopped = true;
        self.drain = DiskDrain::default();
        self.group.changes.unsubscribe_all();
        let disk = &self.disk;
        // Without a report of the state: the disk is not absent.
        let release = |disk: &ValueDisk| disk.facts().detach("the store is closed".into());
        let released = disk.run(DiskWork::Release, move |access| {
            drop(release(&access.disk));
            Ok(())
        });
        if released.is_err() {
            disk.threads.discard(Box::new(release(disk)));
        }
        disk.request_probe();
    }

    fn step(&mut self) -> Step {
        if self.is_stopped {
            return Step::Done;
        }
        if self.disk.take_probe_request() || self.group.clock.monotonic() >= self.next_probe {
            self.tend();
        }
        let (state, _) = self.disk.state();
        if state != DiskState::Retiring {
            return Step::After(self.next_probe.saturating_sub(self.group.clock.monotonic()));
        }
        if self.group.clock.monotonic() >= self.next_drain && self.drain_once() {
            return Step::More;
        }
        Step::After(self.next_probe.min(self.next_drain).saturating_sub(self.group.clock.monotonic()))
    }

    /// Does one step of the retirement. Returns false if it must pause.
    fn drain_once(&mut self) -> bool {
        let obstacle = match self.drain.step(&self.group, &self.disk) {
            Ok(DrainProgress::Advanced) => {
                self.disk.facts().obstacle = None;
                return true;
            }
            Ok(DrainProgress::Waiting) => None,
            Err(error) => Some(format!("the retirement waits: {error}")),
        };
        self.disk.facts().obstacle = obstacle;
        self.next_drain = self.group.clock.monotonic() + self.group.options.probe_interval;
        false
    }
}

/// Creates or deletes the file `RETIRED`. Durable on return.
fn set_mark(access: &DiskAccess, is_retired: bool) -> io::Result<()> {
    let vfs = access.vfs();
    let path = access.in_home(RETIRED);
    if !is_retired {
        if_exists(vfs.remove(&path))?;
    } else if !vfs.exists(&path)? {
        vfs.create(&path, IoMode::Buffered)?;
    }
    vfs.sync_dir(&access.disk.home_dir)
}

/// Runs a keeper. It does not keep it alive, because an abandoned simulation never steps its workers again.
pub(super) struct KeeperWorker(Weak<Mutex<DiskKeeper>>);

impl KeeperWorker {
    pub(super) fn start(executor: &dyn Executor, number: usize, keeper: &Arc<Mutex<DiskKeeper>>) {
        // The first step needs this lock, so no request for a probe misses the handle.
        let locked = keeper.lock();
        let worker = Box::new(Self(Arc::downgrade(keeper)));
        locked.disk.set_keeper(executor.spawn(&format!("disk-keeper-{number}"), worker));
    }
}

impl Worker for KeeperWorker {
    fn step(&mut self) -> Step {
        self.0.upgrade().map_or(Step::Done, |keeper| keeper.lock().step())
    }
}
