//! Deletes the objects on value disks that nothing needs.
//!
//! An object is deleted as soon as all this holds:
//! 1. It is in the own home, and released.
//! 2. Its stub is gone: the last reader, backup or checkpoint of this process has ended.
//! 3. No hold names it, and no checkpoint is about to write one. A disk that is away may have the only copy of a hold.
//!    So the manifest has a claim while there may be any hold, and nothing is then deleted unless all disks answer.
//! 4. The disks are listed, and no unknown object of the start is left; or the set lacks headroom. A data directory that was
//!    rolled back does not know the newer objects, and would release others that its newer state needs.
//!
//! An unknown object is released once this process has seen it for `deletion_delay`. An object that may be on an absent disk
//! stays released, so that it is not unknown when the disk returns. A disk that was given up has no such protection, so its
//! unknown objects are released at once.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kv_disks::{DiskSet, Presence};
use kv_manifest::object_names::object_name;
use kv_manifest::{ColdClaim, ColdObjectState, Edit};
use kv_vfs::{Objects, Step};

use super::space::SetSpace;
use super::state::DeletionState;
use crate::cold::backoff::{Backoff, pause_for};
use crate::cold::homes::{claim_name, holds, list_objects};
use crate::cold::state::edits_for_deleted;
use crate::cold::tier::Task;
use crate::error::StoreError;
use crate::gc::cold_backlog::Shortage;
use crate::store::StoreInner;

/// Maximum number of objects that one round deletes.
const DELETIONS_MAX: usize = 1_000;
/// Maximum time between two rounds. Another process may release a hold.
const ROUND_INTERVAL: Duration = Duration::from_secs(30);
/// Time between two rounds after a change, for each object that must stay.
const PAUSE_PER_RELEASED: Duration = Duration::from_micros(100);
/// Claim in the manifest of a home that may have a hold. It has no file.
const HOLD_CLAIM: ColdClaim = ColdClaim { current: 1, previous: 0 };

/// A hold that a checkpoint is about to write. While this exists, the manifest keeps its claim, and nothing is deleted.
pub(crate) struct AnnouncedHold<'a>(&'a DeletionState);

impl<'a> AnnouncedHold<'a> {
    /// Records the claim; `None` if no file is on a value disk. The caller keeps the files in place.
    pub(crate) fn of(store: &'a StoreInner) -> Result<Option<Self>, StoreError> {
        let StoreInner { cold, manifest, .. } = store;
        if cold.files.disks.is_none() || manifest.with_state(|state| state.cold.files().next().is_none()) {
            return Ok(None);
        }
        store.running.check()?;
        cold.on_disks.deletions.begun_holds.fetch_add(1, Ordering::SeqCst);
        let announced = Self(&cold.on_disks.deletions);
        claim_for_holds(store).inspect_err(|error| store.poison_if_not_durable(error))?;
        Ok(Some(announced))
    }
}

impl Drop for AnnouncedHold<'_> {
    fn drop(&mut self) {
        self.0.ended_holds.fetch_add(1, Ordering::SeqCst);
    }
}

fn claim_for_holds(store: &StoreInner) -> Result<(), StoreError> {
    store.manifest.commit_with("cold claim", |state| {
        Vec::from_iter((state.cold.claim() == ColdClaim::default()).then_some(Edit::ColdClaim(HOLD_CLAIM)))
    })
}

/// Parts of a store that a round of deletions uses. Rounds may overlap.
pub(super) struct DeletionRound<'a> {
    store: &'a StoreInner,
    disks: &'a DiskSet,
    state: &'a DeletionState,
}

impl<'a> DeletionRound<'a> {
    pub(super) fn of(store: &'a StoreInner, disks: &'a DiskSet) -> Self {
        Self { store, disks, state: &store.cold.on_disks.deletions }
    }

    /// Lists the home, and deletes all objects that are due.
    pub(super) fn run_to_end(&self) -> Result<(), StoreError> {
        self.store.running.check()?;
        self.release_abandoned()?;
        self.find_unknown()?;
        while self.delete_released()? {}
        Ok(())
    }

    fn release_abandoned(&self) -> Result<(), StoreError> {
        self.store.manifest.commit_with("cold tidy", |state| self.store.cold.edits_for_abandoned(state))
    }

    /// Lists the home, and releases the unknown objects that are due. Returns the time at which the next ones are.
    fn find_unknown(&self) -> Result<Option<Duration>, StoreError> {
        let StoreInner { cold, manifest, tree, clock, .. } = self.store;
        let delay = tree.options.cold.deletion_delay;
        let are_all_listed = self.are_all_listed();
        let was_complete = are_all_listed && !self.disks.is_any_absent();
        let mut listed = list_objects(&cold.files.access, cold.home)?;
        let is_complete = was_complete && self.are_all_listed() && !self.disks.is_any_absent();
        // The manifest is read after the listing: it then has each listed object of a running move.
        manifest.with_state(|state| {
            listed.retain(|(object, _)| state.cold.state_of(*object) == ColdObjectState::Gone)
        });
        let now = clock.monotonic();
        let mut unknown = self.state.unknown.lock();
        let mut due = Vec::new();
        if !unknown.may_be_outdated() {
            let stale = listed.extract_if(.., |(object, _)| self.disks.is_on_reused_disk(*object));
            due.extend(stale.map(|(object, _)| object));
        }
        unknown.is_listed |= are_all_listed;
        unknown.complete_at = unknown.complete_at.or(is_complete.then_some(now));
        if listed.iter().any(|(object, _)| !unknown.since.contains_key(object)) {
            tracing::warn!(
                "the value disks have {} objects with {} bytes that this data directory does not know; if it is an \
                 outdated copy, stop the node; otherwise they are deleted after {} s (cold.deletion_delay_ms)",
                listed.len(),
                listed.iter().map(|(_, bytes)| bytes).sum::<u64>(),
                delay.as_secs()
            );
        }
        let listed: BTreeSet<u128> = listed.into_iter().map(|(object, _)| object).collect();
        // A disk that is away for a while must not make the data directory look current.
        unknown.since.retain(|object, _| !is_complete || listed.contains(object));
        for object in listed {
            unknown.since.entry(object).or_insert(now);
        }
        let expired = unknown.since.extract_if(.., |_, since| now.saturating_sub(*since) >= delay);
        let due: BTreeSet<u128> = expired.map(|(object, _)| object).chain(due).collect();
        let next_at = unknown.since.values().min().map(|since| since.saturating_add(delay));
        drop(unknown);
        manifest.commit_with("cold tidy", |state| {
            let unknown = due.iter().filter(|object| state.cold.state_of(**object) == ColdObjectState::Gone);
            unknown.map(|object| cold.release(*object)).collect()
        })?;
        Ok(next_at)
    }

    /// Deletes released objects. Returns true if more can be deleted at once.
    fn delete_released(&self) -> Result<bool, StoreError> {
        let StoreInner { cold, manifest, .. } = self.store;
        let (mut unread, claim) =
            manifest.with_state(|state| (state.cold.released().collect::<Vec<_>>(), state.cold.claim()));
        // Before the holds are listed: a checkpoint that needs one of these objects has announced its hold by now.
        unread.retain(|object| !cold.files.index.lock().has_object(*object));
        let needs_holds = !unread.is_empty() || claim != ColdClaim::default();
        let held = if needs_holds { self.list_holds() } else { Ok(Some(Arc::default())) };
        let may_be_outdated = self.state.unknown.lock().may_be_outdated();
        let is_suspended = !matches!(held, Ok(Some(_)))
            || may_be_outdated
                && Shortage::of(self.store, SetSpace::of(self.store, self.disks)?.whole) == Shortage::None;
        self.state.is_suspended.store(is_suspended, Ordering::Release);
        // Only the own listing counts: that of an overlapping round may be older.
        let Some(held) = held?.filter(|_| !is_suspended) else { return Ok(false) };
        *self.state.held.lock() = held.clone();
        let mut deleted = Vec::new();
        let mut failure = None;
        for object in unread.into_iter().filter(|object| !held.contains(object)) {
            if deleted.len() == DELETIONS_MAX || self.store.is_stopping() {
                break;
            }
            let name = object_name(cold.home, object);
            let is_reachable = match self.disks.presence(&name) {
                Presence::Readable { .. } => true,
                Presence::Missing => !self.disks.is_any_absent(),
                Presence::Unknown => false,
            };
            // A disk that fails must not keep the objects of the others.
            match is_reachable.then(|| cold.files.access.delete(&name)) {
                Some(Ok(())) => deleted.push(object),
                Some(Err(error)) => failure = Some(error),
                None => {}
            }
        }
        cold.files.counters.lock().deleted_objects += deleted.len() as u64;
        // After a crash before this, a later round deletes the objects again.
        manifest.commit_with("cold delete", |state| edits_for_deleted(state, deleted.iter().copied()))?;
        let has_more = deleted.len() == DELETIONS_MAX;
        failure.filter(|_| !has_more).map_or(Ok(has_more), |error| Err(error.into()))
    }

    /// Returns the objects that holds name; `None` if a hold may be unseen. Makes the claim tell whether there are any.
    fn list_holds(&self) -> Result<Option<Arc<BTreeSet<u128>>>, StoreError> {
        let StoreInner { cold, manifest, .. } = self.store;
        let Some(settled) = self.state.settled_holds() else { return Ok(None) };
        let changes = self.disks.changes();
        let was_complete = self.are_all_listed() && !self.disks.is_any_absent();
        // Fails if a disk is stalled.
        let found = holds(&cold.files.access, cold.home)?;
        let is_complete = was_complete && !self.disks.is_any_absent() && self.disks.changes() == changes;
        let claim = manifest.with_state(|state| state.cold.claim());
        if !found.is_empty() {
            claim_for_holds(self.store)?;
            let held = || Arc::new(found.iter().flat_map(|hold| &hold.objects).copied().collect());
            return Ok(is_complete.then(held));
        }
        if is_complete && claim != ColdClaim::default() {
            // The claims of `cold.url` have files. After a return to it, they would look like those of a clone.
            for number in
                [claim.current, claim.previous].into_iter().filter(|number| *number > HOLD_CLAIM.current)
            {
                cold.files.access.delete(&claim_name(cold.home, number))?;
            }
            manifest.commit_with("cold claim", |_| {
                let is_current = self.state.settled_holds() == Some(settled);
                Vec::from_iter(is_current.then_some(Edit::ColdClaim(ColdClaim::default())))
            })?;
        }
        Ok((is_complete || claim == ColdClaim::default()).then(Arc::default))
    }

    /// Returns true if each disk that is there is listed.
    fn are_all_listed(&self) -> bool {
        let of_no_object = self.disks.presence(&object_name(self.store.cold.home, 0));
        of_no_object == Presence::Missing
    }
}

/// Task that runs a round after each change. All its times are monotonic ones.
pub(super) struct DiskDeleter {
    disks: Arc<DiskSet>,
    /// [`DiskSet::changes`] before the last listing, and the time of the next one without a change.
    listing: Option<(u64, Duration)>,
    /// Inputs and time of the last round.
    last_round: Option<(DeletionInputs, Duration)>,
}

/// Everything in this process that may let a further object be deleted.
#[derive(Clone, Copy, PartialEq, Eq)]
struct DeletionInputs {
    released: usize,
    removed_stubs: u64,
    ended_holds: u64,
}

impl DiskDeleter {
    pub(super) fn new(disks: Arc<DiskSet>) -> Self {
        Self { disks, listing: None, last_round: None }
    }
}

impl Task for DiskDeleter {
    fn step(
        &mut self,
        store: &Arc<StoreInner>,
        backoff: &mut Backoff,
        now: Duration,
    ) -> Result<Step, StoreError> {
        let options = &store.tree.options;
        let round = DeletionRound::of(store, &self.disks);
        round.release_abandoned()?;
        let changes = self.disks.changes();
        if self.listing.is_none_or(|(listed, next_at)| listed != changes || now >= next_at) {
            let due_at = round.find_unknown()?.unwrap_or(Duration::MAX);
            self.listing = Some((changes, due_at.min(now + options.cold.tidy_interval)));
            self.last_round = None;
        }
        let removed_stubs = store.cold.files.index.lock().removals();
        let inputs = DeletionInputs {
            released: store.manifest.with_state(|state| state.cold.released().len()),
            removed_stubs,
            ended_holds: round.state.ended_holds.load(Ordering::SeqCst),
        };
        let is_due = self.last_round.is_none_or(|(last, at)| {
            let after_change = pause_for(inputs.released, PAUSE_PER_RELEASED);
            now >= at
                + if last == inputs { ROUND_INTERVAL.min(options.cold.tidy_interval) } else { after_change }
        });
        if is_due {
            self.last_round = None;
            if round.delete_released()? {
                return Ok(Step::More);
            }
            self.last_round = Some((inputs, now));
            backoff.note_success(store);
            // Files may fit now.
            store.cold.workers.wake_planner();
        }
        Ok(Step::After(options.gc.interval))
    }
}
