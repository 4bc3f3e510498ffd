//! The unfinished uploads that a leader knows, and the sums of their users. Does no I/O.
//!
//! A write counts with its full length from its admission on. Its upload is *changed* until a reading of the store has
//! replaced this estimate. A reading counts only for uploads that no write has touched since it began.
//! So no sum is too low, and only changed uploads are read again.

use std::collections::{BTreeMap, BTreeSet};

use kv_api::multipart::is_multipart;
use kv_api::uploads::{is_exclusive, is_leased};
use kv_vlog::{LogTime, UploadId};

use super::number_of;

/// Kinds of uploads, each with a limit of its own. So abandoned uploads of one kind never stop those of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UploadKind {
    /// Upload of a native client that another call may continue.
    Native,
    /// Any other upload of a native client. Thousands may wait for one commit.
    Staged,
    /// Put over HTTP or S3.
    Leased,
    Multipart,
}

impl UploadKind {
    pub(super) fn of(id: UploadId) -> Self {
        match number_of(id) {
            number if is_leased(number) => Self::Leased,
            number if is_exclusive(number) => Self::Staged,
            number if is_multipart(number) => Self::Multipart,
            _ => Self::Native,
        }
    }
}

/// Unfinished uploads of one user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct UploadSums {
    native: usize,
    staged: usize,
    leased: usize,
    multipart: usize,
    pub stored_bytes: u64,
}

impl UploadSums {
    pub(super) fn count(mut self, kind: UploadKind) -> usize {
        *self.count_mut(kind)
    }

    fn count_mut(&mut self, kind: UploadKind) -> &mut usize {
        match kind {
            UploadKind::Native => &mut self.native,
            UploadKind::Staged => &mut self.staged,
            UploadKind::Leased => &mut self.leased,
            UploadKind::Multipart => &mut self.multipart,
        }
    }
}

/// An upload as the store has it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct UploadState {
    /// User who has begun it. `None`: it counts for no user, because its record is missing or cannot be read now.
    pub owner: Option<String>,
    pub stored_bytes: u64,
    /// Expiry of its record; `None` without one.
    pub expires: Option<LogTime>,
}

/// Effect of a write on one upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UploadStep {
    Begin,
    /// A part of this length.
    Store(u64),
    /// A join, or the deletion.
    End,
}

impl UploadStep {
    fn bytes(self) -> u64 {
        if let Self::Store(bytes) = self { bytes } else { 0 }
    }
}

/// Limit that a write would exceed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum UploadExcess {
    /// The writer has the maximum number of uploads of this kind.
    Count(UploadKind),
    /// The owner of an upload has `bytes`, and may have `max`.
    Bytes { owner: String, bytes: u64, max: u64 },
}

/// Limits of each user.
pub(super) trait UploadBounds {
    fn count_max(&self, kind: UploadKind) -> usize;
    /// Returns the stored bytes from which on a user who has `bytes` may add no part.
    fn bytes_max(&self, bytes: u64) -> u64;
}

#[derive(Debug, Default)]
struct TalliedUpload {
    state: UploadState,
    /// Number of admitted steps that have not finished, and their bytes.
    running: usize,
    running_bytes: u64,
    /// [`UploadTally::clock`] after its last step began or finished.
    touched: u64,
}

/// Has an entry of about 250 bytes for each upload. The limits of the users bound their number.
#[derive(Debug, Default)]
pub(super) struct UploadTally {
    uploads: BTreeMap<UploadId, TalliedUpload>,
    by_user: BTreeMap<String, UploadSums>,
    by_expiry: BTreeSet<(LogTime, UploadId)>,
    leased: BTreeSet<UploadId>,
    changed: BTreeSet<UploadId>,
    clock: u64,
}

impl UploadTally {
    /// Returns a number that grows whenever a step begins or finishes.
    pub(super) fn clock(&self) -> u64 {
        self.clock
    }

    /// Checks the steps of a write by this user. A part counts for the owner of its upload, whoever sends it.
    pub(super) fn check(
        &self,
        user: &str,
        steps: &[(UploadId, UploadStep)],
        bounds: &impl UploadBounds,
    ) -> Result<(), UploadExcess> {
        let sums_of = |user: &str| self.by_user.get(user).copied().unwrap_or_default();
        let mut own = sums_of(user);
        for (id, step) in steps {
            match step {
                UploadStep::Begin if self.owner_of(id) != Some(user) => {
                    let kind = UploadKind::of(*id);
                    *own.count_mut(kind) += 1;
                    if own.count(kind) > bounds.count_max(kind) {
                        return Err(UploadExcess::Count(kind));
                    }
                }
                UploadStep::Store(_) => {
                    let owner = self.owner_of(id).unwrap_or(user);
                    let bytes = sums_of(owner).stored_bytes;
                    let max = bounds.bytes_max(bytes);
                    if bytes >= max {
                        return Err(UploadExcess::Bytes { owner: owner.into(), bytes, max });
                    }
                }
                UploadStep::Begin | UploadStep::End => {}
            }
        }
        Ok(())
    }

    /// Counts the steps of a write by this user. [`finish`](Self::finish) must follow.
    pub(super) fn begin(&mut self, user: &str, steps: &[(UploadId, UploadStep)]) {
        for (id, step) in steps {
            self.touch(*id, |upload| {
                upload.running += 1;
                upload.running_bytes += step.bytes();
                upload.state.stored_bytes += step.bytes();
                if *step == UploadStep::Begin {
                    upload.state.owner = Some(user.into());
                    upload.state.expires = None;
                }
            });
        }
    }

    /// Records that a write is applied, or has failed.
    pub(super) fn finish(&mut self, steps: &[(UploadId, UploadStep)]) {
        for (id, step) in steps {
            self.touch(*id, |upload| {
                upload.running = upload.running.saturating_sub(1);
                upload.running_bytes = upload.running_bytes.saturating_sub(step.bytes());
            });
        }
    }

    /// Returns the changed uploads that no write uses now: of one user, or of all.
    pub(super) fn to_read(&self, user: Option<&str>) -> Vec<UploadId> {
        self.changed_of(user).filter(|(_, upload)| upload.running == 0).map(|(id, _)| id).collect()
    }

    /// Returns true while a part of an upload of this user is being stored.
    pub(super) fn is_storing(&self, user: &str) -> bool {
        self.changed_of(Some(user)).any(|(_, upload)| upload.running_bytes > 0)
    }

    /// Takes over what a reading has found of an upload. `since`: the [clock](Self::clock) before the reading.
    pub(super) fn record(&mut self, id: UploadId, found: Option<UploadState>, since: u64) {
        let busy = self.uploads.get(&id).filter(|upload| upload.running > 0 || upload.touched > since);
        match (busy, found) {
            (None, found) => {
                self.remove(id);
                if let Some(state) = found {
                    self.insert(id, TalliedUpload { state, ..TalliedUpload::default() });
                }
                self.changed.remove(&id);
            }
            // The entry has only the latest writes. Without this, an upload that never rests would count for no user.
            (Some(upload), Some(found)) if upload.state.owner.is_none() && found.owner.is_some() => {
                let stored_bytes = upload.state.stored_bytes + found.stored_bytes;
                self.touch(id, |upload| upload.state = UploadState { stored_bytes, ..found });
            }
            (Some(_), _) => {}
        }
    }

    /// Takes over a reading of all uploads.
    pub(super) fn record_all(&mut self, found: BTreeMap<UploadId, UploadState>, since: u64) {
        let missing: Vec<_> = self.uploads.keys().filter(|id| !found.contains_key(id)).copied().collect();
        for id in missing {
            self.record(id, None, since);
        }
        for (id, state) in found {
            self.record(id, Some(state), since);
        }
    }

    /// Stops counting the uploads whose records have expired.
    pub(super) fn expire(&mut self, now: LogTime) {
        while let Some(&(_, id)) = self.by_expiry.first().filter(|(expires, _)| *expires <= now) {
            // The next reading removes the entry, which a write may still use.
            self.touch(id, |upload| upload.state = UploadState::default());
        }
    }

    pub(super) fn leased(&self) -> Vec<UploadId> {
        self.leased.iter().copied().collect()
    }

    /// Returns the stored bytes of the longest upload that these steps concern.
    pub(super) fn stored_bytes_of(&self, steps: &[(UploadId, UploadStep)]) -> u64 {
        let uploads = steps.iter().filter_map(|(id, _)| self.uploads.get(id));
        uploads.map(|upload| upload.state.stored_bytes).max().unwrap_or(0)
    }

    /// Returns the highest number of uploads of this kind that one user has.
    pub(super) fn highest_count(&self, kind: UploadKind) -> usize {
        self.by_user.values().map(|sums| sums.count(kind)).max().unwrap_or(0)
    }

    fn owner_of(&self, id: &UploadId) -> Option<&str> {
        self.uploads.get(id)?.state.owner.as_deref()
    }

    fn changed_of(&self, user: Option<&str>) -> impl Iterator<Item = (UploadId, &TalliedUpload)> {
        let changed = self.changed.iter().filter_map(|id| Some((*id, self.uploads.get(id)?)));
        changed.filter(move |(_, upload)| user.is_none() || upload.state.owner.as_deref() == user)
    }

    fn touch(&mut self, id: UploadId, change: impl FnOnce(&mut TalliedUpload)) {
        let mut upload = self.remove(id).unwrap_or_default();
        change(&mut upload);
        self.clock += 1;
        upload.touched = self.clock;
        self.insert(id, upload);
        self.changed.insert(id);
    }

    fn insert(&mut self, id: UploadId, upload: TalliedUpload) {
        let kind = UploadKind::of(id);
        if let Some(owner) = &upload.state.owner {
            let sums = self.by_user.entry(owner.clone()).or_default();
            *sums.count_mut(kind) += 1;
            sums.stored_bytes += upload.state.stored_bytes;
        }
        if let Some(expires) = upload.state.expires {
            self.by_expiry.insert((expires, id));
        }
        if kind == UploadKind::Leased {
            self.leased.insert(id);
        }
        self.uploads.insert(id, upload);
    }

    fn remove(&mut self, id: UploadId) -> Option<TalliedUpload> {
        let upload = self.uploads.remove(&id)?;
        if let Some(owner) = &upload.state.owner
            && let Some(sums) = self.by_user.get_mut(owner)
        {
            *sums.count_mut(UploadKind::of(id)) -= 1;
            sums.stored_bytes -= upload.state.stored_bytes;
            if *sums == UploadSums::default() {
                self.by_user.remove(owner);
            }
        }
        if let Some(expires) = upload.state.expires {
            self.by_expiry.remove(&(expires, id));
        }
        self.leased.remove(&id);
        Some(upload)
    }
}

#[cfg(test)]
mod tests {
    use kv_api::multipart::multipart_number;
    use kv_api::uploads::{UploadName, leased_number};

    use super::UploadStep::{Begin, End, Store};
    use super::*;

    /// Allows 10,000 uploads of each kind, and 100 bytes.
    struct Bounds;

    impl UploadBounds for Bounds {
        fn count_max(&self, _: UploadKind) -> usize {
            10_000
        }

        fn bytes_max(&self, _: u64) -> u64 {
            100
        }
    }

    fn id(number: u64) -> UploadId {
        UploadId(UploadName { key: "key".into(), number }.id())
    }

    fn of_ann(stored_bytes: u64) -> UploadState {
        UploadState { owner: Some("ann".into()), stored_bytes, expires: Some(50) }
    }

    /// Catches: a write or a round of maintenance that reads all open uploads; a limit that is off by one, or counts other
    /// kinds, ended or expired uploads.
    #[test]
    fn only_changed_uploads_are_read_again() {
        let mut tally = UploadTally::default();
        let multipart = |number| id(multipart_number(number));
        tally.record_all((1..10_000).map(|number| (multipart(number), of_ann(0))).collect(), 0);
        let last = [(multipart(10_000), Begin)];
        let further = [(multipart(10_001), Begin)];
        assert!(tally.check("ann", &[last[0], further[0]], &Bounds).is_err());
        assert_eq!(tally.check("ann", &last, &Bounds), Ok(()));
        tally.begin("ann", &last);
        assert_eq!(tally.check("ann", &further, &Bounds), Err(UploadExcess::Count(UploadKind::Multipart)));
        assert_eq!(tally.check("bob", &further, &Bounds), Ok(()));
        assert_eq!(tally.check("ann", &[(id(leased_number(1)), Begin), (id(1), Begin)], &Bounds), Ok(()));
        assert_eq!((tally.to_read(None), tally.leased()), (vec![], vec![]));

        tally.finish(&last);
        assert_eq!(tally.to_read(Some("ann")), [multipart(10_000)]);
        tally.record(multipart(10_000), Some(of_ann(0)), tally.clock());
        tally.begin("bob", &[(multipart(7), End)]);
        tally.finish(&[(multipart(7), End)]);
        assert_eq!(tally.to_read(Some("ann")), [multipart(7)]);
        tally.record(multipart(7), None, tally.clock());
        assert_eq!((tally.check("ann", &further, &Bounds), tally.to_read(None)), (Ok(()), vec![]));
        tally.expire(49);
        assert_eq!(tally.highest_count(UploadKind::Multipart), 9_999);
        tally.expire(50);
        assert_eq!(tally.highest_count(UploadKind::Multipart), 0);
    }

    /// Catches: a reading that makes the tally forget a part which was stored meanwhile.
    #[test]
    fn reading_never_hides_a_later_write() {
        let mut tally = UploadTally::default();
        let part = [(id(1), Store(60))];
        tally.record(id(1), Some(of_ann(40)), 0);
        let before_all = tally.clock();
        tally.begin("bob", &part);
        let while_running = tally.clock();
        tally.record(id(1), Some(of_ann(40)), while_running);
        assert!(tally.is_storing("ann"));
        tally.finish(&part);
        tally.record(id(1), Some(of_ann(40)), while_running);
        tally.record_all(BTreeMap::new(), before_all);
        let excess = UploadExcess::Bytes { owner: "ann".into(), bytes: 100, max: 100 };
        assert_eq!(tally.check("bob", &part, &Bounds), Err(excess));
        // The part is shorter after compression.
        tally.record(id(1), Some(of_ann(99)), tally.clock());
        assert_eq!(tally.check("bob", &part, &Bounds), Ok(()));
    }
}
