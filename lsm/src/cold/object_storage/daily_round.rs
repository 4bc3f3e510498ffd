//! The daily round: finds lost and unknown objects, looks for clones, and deletes the objects that nothing needs.
//!
//! An object is deleted only if all this holds:
//! 1. It is in the own home, and was released at least `deletion_delay` ago. An unknown object counts as released when a
//!    listing first shows it.
//! 2. Its stub is gone: the last reader, backup or checkpoint of this process has ended.
//! 3. No hold names it.
//! 4. The home has no claim but the own one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kv_manifest::object_names::object_name;
use kv_manifest::{ColdCatalog, ColdClaim, ColdObjectState, Edit, names};
use kv_vfs::{Clock, Objects, planted_bug};

use crate::cold::access::{if_found, wrong_answer};
use crate::cold::files::ColdFile;
use crate::cold::homes::{claim_name, holds, list_claims, list_objects};
use crate::cold::state::{ColdState, edits_for_deleted};
use crate::error::StoreError;
use crate::gc::state::GcState;
use crate::store::manifest::SharedManifest;
use crate::store::{RunState, StoreInner};

/// Maximum number of objects that one round deletes, so that a command need not wait for long.
const DELETIONS_MAX: usize = 1000;

/// Parts of a store that the daily round uses.
pub(in crate::cold) struct DailyRound<'a> {
    cold: &'a ColdState,
    manifest: &'a SharedManifest,
    clock: &'a dyn Clock,
    gc_state: &'a GcState,
    running: &'a RunState,
}

impl<'a> DailyRound<'a> {
    pub(in crate::cold) fn of(store: &'a StoreInner) -> Self {
        let StoreInner { cold, manifest, clock, gc_state, running, .. } = store;
        Self { cold, manifest, clock: &**clock, gc_state, running }
    }

    /// Runs one round, with this deletion delay. Returns true if more objects can be deleted at once. Only one round may
    /// run at a time.
    pub(super) fn run(&self, delay: Duration) -> Result<bool, StoreError> {
        let Self { cold, manifest, .. } = *self;
        self.running.check()?;
        manifest.commit_with("cold tidy", |state| cold.edits_for_abandoned(state))?;
        let catalog = || manifest.with_state(|state| state.cold.clone());
        // These objects were complete before the listing began, so it must show them.
        let (files, catalog_before) = (cold.files.all(), catalog());
        let listed: BTreeMap<u128, u64> = list_objects(&cold.files.access, cold.home)?.into_iter().collect();
        if listed.is_empty() && catalog_before.is_empty() {
            // No file has ever moved, so there is nothing to record.
            return Ok(false);
        }
        self.find_lost(&files, &listed)?;
        // The manifest is read after the listing: it then has each listed object of a running move.
        manifest.commit_with("cold tidy", |state| {
            let known = if planted_bug::is("manifest read before the listing") {
                &catalog_before
            } else {
                &state.cold
            };
            let unknown = listed.keys().filter(|object| known.state_of(**object) == ColdObjectState::Gone);
            unknown.map(|object| cold.release(*object)).collect()
        })?;
        let mut unneeded = self.unread_objects(&catalog(), delay);
        if !unneeded.is_empty() && !planted_bug::is("hold ignored") {
            let held = holds(&cold.files.access, cold.home)?.into_iter().flat_map(|hold| hold.objects);
            held.for_each(|object| _ = unneeded.remove(&object));
        }
        if !self.claim_home()? {
            return Ok(false);
        }
        self.delete_objects(unneeded.iter().copied().take(DELETIONS_MAX))?;
        Ok(unneeded.len() > DELETIONS_MAX)
    }

    /// Returns the objects that were released at least `delay` ago, and whose stubs are gone.
    fn unread_objects(&self, catalog: &ColdCatalog, delay: Duration) -> BTreeSet<u128> {
        let now_s = self.clock.unix_ms() / 1000;
        let is_read = |object: &u128| self.cold.files.index.lock().has_object(*object);
        let is_due = |(object, state): &(u128, ColdObjectState)| {
            matches!(state, ColdObjectState::Released { unix_s } if now_s.saturating_sub(*unix_s) >= delay.as_secs())
                && (!is_read(object) || planted_bug::is("object deleted under a reader"))
        };
        catalog.objects().filter(is_due).map(|(object, _)| object).collect()
    }

    /// Lists the home, and notes lost objects and damaged stubs. Changes nothing in the object store.
    pub(super) fn look_for_lost(&self) -> Result<(), StoreError> {
        let Self { cold, gc_state, .. } = *self;
        let files = cold.files.all();
        for file in &files {
            if let Err(why) = &file.stub {
                gc_state.note_damage(&names::segment_name(file.number), why);
            }
        }
        self.find_lost(&files, &list_objects(&cold.files.access, cold.home)?.into_iter().collect())
    }

    /// Marks the files whose objects are missing, archived, or of a wrong length as lost, and lists them for healing.
    fn find_lost(&self, files: &[Arc<ColdFile>], listed: &BTreeMap<u128, u64>) -> Result<(), StoreError> {
        let cold = self.cold;
        let (mut lost, mut found_again) = (Vec::new(), BTreeSet::new());
        // A listing also shows archived objects. Only a read tells them apart, and rules archive the oldest ones first.
        let mut reads_all = false;
        for (position, file) in files.iter().enumerate() {
            let is_whole =
                |bytes: Option<u64>| bytes.is_some_and(|bytes| bytes == file.bytes || file.stub.is_err());
            let name = file.object_name(cold.home);
            let is_listed = is_whole(listed.get(&file.object).copied());
            // Some stores list new objects only after a while.
            let is_read = !is_listed || position == 0 || reads_all || file.is_lost.load(Ordering::Relaxed);
            let is_lost = is_read && !is_whole(if_found(cold.files.access.size(&name))?);
            reads_all |= is_listed && is_lost;
            let was_lost = cold.files.index.lock().set_lost(file, is_lost);
            match (was_lost, is_lost) {
                (_, true) => lost.push((file.number, name)),
                (true, false) => _ = found_again.insert(file.number),
                (false, false) => {}
            }
        }
        self.gc_state.forget_damage(&found_again);
        // If most objects are missing, the URL is probably wrong. Healing would fetch all values from other nodes.
        let heals = lost.len() <= files.len().div_ceil(2);
        if let Some((_, first)) = lost.first() {
            let url = cold.files.access.url();
            tracing::error!(
                url,
                "{} objects are missing, or have a wrong length, such as {first}",
                lost.len()
            );
        }
        for (number, name) in lost.into_iter().filter(|_| heals) {
            let file = names::segment_name(number);
            let why = format!("{file}: its object {name} is missing, or has a wrong length");
            self.gc_state.note_damage(&file, &why);
        }
        Ok(())
    }

    /// Writes the claim of this process, and deletes that of the previous one. Returns true if there is no other claim.
    ///
    /// A clone deletes the claim of its running original, too. The original writes it again in its next round, long
    /// before the deletion delay of any object that only one of the two has released.
    fn claim_home(&self) -> Result<bool, StoreError> {
        let Self { cold, manifest, .. } = *self;
        let objects = &cold.files.access;
        let record = |claim| manifest.commit("cold claim", vec![Edit::ColdClaim(claim)]).map(|_| claim);
        let delete_previous = |claim: ColdClaim| match claim.previous {
            0 => Ok(claim),
            previous => {
                objects.delete(&claim_name(cold.home, previous))?;
                record(ColdClaim { previous: 0, ..claim })
            }
        };
        let mut claim = delete_previous(manifest.with_state(|state| state.cold.claim()))?;
        if claim.current == 0 || !cold.notes.lock().has_claim {
            // Recorded before it is written: otherwise a crash would leave a claim that looks like that of a clone.
            claim = record(ColdClaim { current: (cold.random() as u64).max(1), previous: claim.current })?;
            cold.notes.lock().has_claim = true;
        }
        let own = claim_name(cold.home, claim.current);
        objects.put(&own, cold.files.dir.as_os_str().as_encoded_bytes())?;
        delete_previous(claim)?;
        let mut claims = list_claims(objects, cold.home)?;
        if !claims.contains(&claim.current) {
            return Err(wrong_answer(objects, &own, "the listing does not show this claim").into());
        }
        claims.retain(|found| *found != claim.current);
        let is_alone = claims.is_empty();
        cold.notes.lock().foreign_claims = claims;
        Ok(is_alone)
    }

    /// Deletes objects, and then forgets them. After a crash in between, a later round deletes them again.
    fn delete_objects(&self, mut objects: impl Iterator<Item = u128>) -> Result<(), StoreError> {
        let Self { cold, manifest, .. } = *self;
        let mut gone = Vec::new();
        let deleted = objects.try_for_each(|object| {
            cold.files.access.delete(&object_name(cold.home, object))?;
            gone.push(Edit::ColdObject { object, state: ColdObjectState::Gone });
            Ok(())
        });
        cold.files.counters.lock().deleted_objects += gone.len() as u64;
        manifest.commit_with("cold delete", |_| gone)?;
        deleted
    }

    /// Deletes the claim, and removes all about cold files from the manifest. Returns the number of objects that stay in
    /// the object store.
    pub(in crate::cold) fn leave_home(&self) -> Result<u64, StoreError> {
        let Self { cold, manifest, .. } = *self;
        let catalog = manifest.with_state(|state| state.cold.clone());
        let kept = self.unread_objects(&catalog, Duration::ZERO);
        let in_use = catalog.objects().count() - kept.len();
        if in_use > 0 {
            return Err(StoreError::Invalid(format!(
                "a download, a scan, a backup or a snapshot still uses {in_use} objects: recall all files again when it \
                 has ended"
            )));
        }
        if catalog.is_empty() {
            return Ok(0);
        }
        cold.files.access.delete(&claim_name(cold.home, catalog.claim().current))?;
        manifest.commit_with("cold recall", |state| {
            let gone = edits_for_deleted(state, kept.iter().copied());
            [gone, vec![Edit::ColdClaim(ColdClaim::default())]].concat()
        })?;
        for slot in [&cold.files.read_failure, &cold.move_failure, &cold.tidy_failure] {
            slot.set(None, self.clock.unix_ms());
        }
        cold.notes.lock().foreign_claims.clear();
        Ok(kept.len() as u64)
    }
}
