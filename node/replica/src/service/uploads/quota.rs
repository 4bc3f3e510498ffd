//! Admits the writes of uploads within the limits of their users, and keeps the leader's [tally](super::tally) true.
//!
//! | when | what is read |
//! |---|---|
//! | a write within the limits | nothing |
//! | before a refusal | the changed uploads of its user |
//! | each round of [maintenance](super::maintenance) | all changed uploads |
//! | after an election or a move, and each [`RECOUNT_INTERVAL`] | all uploads |

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kv_api::KvError;
use kv_api::admin::Problem;
use kv_api::cause::texts;
use kv_api::host::UploadSpace;
use kv_api::multipart::MULTIPARTS_MAX_DEFAULT;
use kv_api::once::{AtomicWrite, KeyChange};
use kv_api::uploads::UPLOADS_MAX;
use kv_lsm::key::InternalValue;
use kv_lsm::{ScanItem, ScanRange, Store, StoreError};
use kv_vlog::{LogTime, PART_PREFIX, UploadId};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::index::UploadIndex;
use super::receipt_hashes::ReceiptHashes;
use super::tally::{UploadBounds, UploadExcess, UploadKind, UploadState, UploadStep, UploadTally};
use crate::disk::DiskGuard;
use crate::raft::problem_of;
use crate::service::call::ClientCall;
use crate::service::shared::Shared;
use crate::upload_record::{RECORD, UploadRecord};

/// Maximum time for which a write waits until the sums of its user are known.
const ADMISSION_TIME_MAX: Duration = Duration::from_secs(5);
/// Time between two readings of all uploads. They find the changes that no write makes, such as a record that becomes cold.
const RECOUNT_INTERVAL: Duration = Duration::from_secs(600);
/// Share of the allowed uploads from which on a user's uploads are a problem, in percent.
const PROBLEM_PERCENT: usize = 80;

/// Limits of unfinished uploads.
#[derive(Clone, Copy, Debug)]
pub struct UploadLimits {
    /// Time after which a part expires unless it is joined.
    pub ttl: Duration,
    /// Stored bytes of one user from which on no further part is accepted; `None`: half of the free disk space.
    pub bytes_max: Option<u64>,
    /// Maximum number of open multipart uploads of one user, and of its staged uploads.
    pub multiparts_max: u32,
}

impl Default for UploadLimits {
    fn default() -> Self {
        Self { ttl: Duration::from_secs(7 * 86_400), bytes_max: None, multiparts_max: MULTIPARTS_MAX_DEFAULT }
    }
}

pub(crate) fn upload_space(shared: &Shared) -> UploadSpace {
    let UploadLimits { bytes_max, multiparts_max, .. } = shared.uploads.limits;
    UploadSpace { bytes_max, multiparts_max, free_bytes: shared.disk.free_for_puts() }
}

/// `value_bytes`: stored bytes of the upload to which the refused write adds a part.
fn refusal(disk: &DiskGuard, space: &UploadSpace, excess: &UploadExcess, value_bytes: u64) -> KvError {
    match *excess {
        UploadExcess::Count(UploadKind::Multipart) => {
            texts::too_many_of_setting(space.multiparts_max, "unfinished uploads of S3")
        }
        UploadExcess::Count(UploadKind::Staged) => {
            texts::too_many_of_setting(space.multiparts_max, "staged uploads")
        }
        UploadExcess::Count(_) => texts::too_many_uploads(),
        UploadExcess::Bytes { bytes, max, .. } if space.bytes_max.is_some() => {
            texts::too_many_upload_bytes(bytes, max)
        }
        UploadExcess::Bytes { bytes, .. } => {
            let free_without_uploads = space.free_bytes.saturating_add(bytes);
            let is_nearly_full = disk.note_refused_value(free_without_uploads);
            // The other uploads of the user are the cause only if the part would pass without them.
            if is_nearly_full || value_bytes >= free_without_uploads / 2 {
                disk.refusal_of_value(free_without_uploads)
            } else {
                texts::uploads_fill_disk(bytes)
            }
        }
    }
}

impl UploadBounds for UploadSpace {
    fn count_max(&self, kind: UploadKind) -> usize {
        match kind {
            UploadKind::Multipart | UploadKind::Staged => self.multiparts_max as usize,
            UploadKind::Native | UploadKind::Leased => UPLOADS_MAX,
        }
    }

    fn bytes_max(&self, bytes: u64) -> u64 {
        self.bytes_max.unwrap_or(self.free_bytes.midpoint(bytes))
    }
}

/// Period in which only the admitted writes of this leader change the uploads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct TallyEpoch {
    term: u64,
    /// With ranges: the number of the last change of the owned keys, and whether a move is in progress.
    ranges: Option<(u64, bool)>,
}

impl TallyEpoch {
    fn of(shared: &Shared) -> Result<Self, KvError> {
        let core = shared.raft.core();
        let term = core.leading_term().ok_or_else(|| core.not_leading())?;
        let ranges = shared.ranges.gate().state().map(|state| (state.claim_number(), state.is_moving()));
        Ok(Self { term, ranges })
    }
}

#[derive(Debug, Default)]
struct SharedTally {
    tally: Mutex<UploadTally>,
    /// Notified when a counted write finishes.
    finished: Notify,
}

/// Must be kept until its write is applied, or has failed.
pub(crate) struct CountedWrite {
    shared: Arc<SharedTally>,
    steps: Vec<(UploadId, UploadStep)>,
}

impl Drop for CountedWrite {
    fn drop(&mut self) {
        self.shared.tally.lock().finish(&self.steps);
        self.shared.finished.notify_waiters();
    }
}

/// Limits, and what the users have of them.
#[derive(Debug, Default)]
pub(crate) struct Uploads {
    limits: UploadLimits,
    shared: Arc<SharedTally>,
    /// Epoch and time of the last reading of all uploads.
    counted: Mutex<Option<(TallyEpoch, Instant)>>,
    /// Held during a reading. Otherwise a slow one could bring back an upload that a later one has removed.
    reading: tokio::sync::Mutex<()>,
    receipt_hashes: ReceiptHashes,
    index: UploadIndex,
}

impl Uploads {
    pub(in crate::service) fn new(limits: UploadLimits) -> Self {
        Self { limits, ..Self::default() }
    }

    /// Returns the time to live of parts.
    pub(in crate::service) fn ttl(&self) -> Duration {
        self.limits.ttl
    }

    pub(in crate::service) fn index(&self) -> &UploadIndex {
        &self.index
    }

    pub(super) fn receipt_hashes(&self) -> &ReceiptHashes {
        &self.receipt_hashes
    }

    /// Counts what a write changes in uploads. Returns `None` if that is nothing.
    ///
    /// # Errors
    /// The writer, or the owner of an upload, has reached a limit. The sums are not known in time.
    pub(in crate::service) async fn admit(
        &self,
        call: &ClientCall,
        write: &AtomicWrite,
    ) -> Result<Option<CountedWrite>, KvError> {
        let steps: Vec<_> = write.changes.iter().filter_map(step_of).collect();
        if steps.is_empty() {
            return Ok(None);
        }
        let late = |_| {
            KvError::Unavailable(
                "write not started, so it is safe to retry: the leader is still counting the unfinished uploads".into(),
            )
        };
        timeout(ADMISSION_TIME_MAX, self.admit_steps(call, steps)).await.map_err(late)?.map(Some)
    }

    async fn admit_steps(
        &self,
        call: &ClientCall,
        steps: Vec<(UploadId, UploadStep)>,
    ) -> Result<CountedWrite, KvError> {
        if steps.iter().any(|(_, step)| *step != UploadStep::End) {
            self.read_all_after(call, Duration::MAX).await?;
        }
        let user = call.owner_name();
        // Only exact sums refuse a write: uploads may have ended, and parts are shorter after compression.
        loop {
            let finished = self.shared.finished.notified();
            let space = upload_space(call);
            let now = call.raft.log_clock();
            let changed_user = {
                let mut tally = self.shared.tally.lock();
                tally.expire(now);
                let Err(excess) = tally.check(user, &steps, &space) else {
                    tally.begin(user, &steps);
                    return Ok(CountedWrite { shared: self.shared.clone(), steps });
                };
                let (limited, is_storing) = match &excess {
                    UploadExcess::Count(_) => (user, false),
                    UploadExcess::Bytes { owner, .. } => (&**owner, tally.is_storing(owner)),
                };
                let has_changed = !tally.to_read(Some(limited)).is_empty();
                if !has_changed && !is_storing {
                    return Err(refusal(&call.disk, &space, &excess, tally.stored_bytes_of(&steps)));
                }
                has_changed.then(|| limited.to_owned())
            };
            match changed_user {
                Some(user) => self.read_changed(call, Some(&user)).await?,
                None => finished.await,
            }
        }
    }

    /// Counts the deletion of an upload.
    pub(super) fn admit_end(&self, id: UploadId) -> CountedWrite {
        let steps = vec![(id, UploadStep::End)];
        self.shared.tally.lock().begin("", &steps);
        CountedWrite { shared: self.shared.clone(), steps }
    }

    /// Makes the tally of a leader exact, as far as no write is running.
    pub(super) async fn update(&self, call: &ClientCall) -> Result<(), KvError> {
        self.read_all_after(call, RECOUNT_INTERVAL).await?;
        let now = call.raft.log_clock();
        self.shared.tally.lock().expire(now);
        self.read_changed(call, None).await
    }

    /// Frees the tally of a node that does not lead.
    pub(super) async fn forget(&self) {
        let _reading = self.reading.lock().await;
        *self.counted.lock() = None;
        let mut tally = self.shared.tally.lock();
        let since = tally.clock();
        tally.record_all(BTreeMap::new(), since);
    }

    pub(super) fn leased(&self) -> Vec<UploadId> {
        self.shared.tally.lock().leased()
    }

    /// Returns a problem for each limit that a user has nearly reached. It names no user, because all users can read it.
    pub(super) fn problems(&self, shared: &Shared) -> Vec<Problem> {
        let space = upload_space(shared);
        let tally = self.shared.tally.lock();
        let problem = |(kind, what, other_advice)| {
            let count = tally.highest_count(kind);
            let max = space.count_max(kind);
            let message = format!(
                "a user has {count} of at most {max} {what}; at the limit, further ones are refused: `kvadmin uploads` \
                 lists them, and `kvadmin uploads --idle 1d --abort` ends old ones{other_advice}"
            );
            (count * 100 >= max * PROBLEM_PERCENT)
                .then(|| problem_of(shared.raft.id(), "uploads", message).vouched())
        };
        // Leased uploads end on their own.
        let lasting = [
            (UploadKind::Multipart, "open multipart uploads", "; or raise `limits.multipart_uploads_max`"),
            (UploadKind::Staged, "staged uploads", "; or raise `limits.multipart_uploads_max`"),
            (UploadKind::Native, "unfinished uploads of native clients", ""),
        ];
        lasting.into_iter().filter_map(problem).collect()
    }

    /// Reads all uploads, unless that was done in this epoch, and within `age_max`.
    async fn read_all_after(&self, call: &ClientCall, age_max: Duration) -> Result<(), KvError> {
        let is_counted =
            |epoch| self.counted.lock().is_some_and(|(last, at)| last == epoch && at.elapsed() < age_max);
        if is_counted(TallyEpoch::of(call)?) {
            return Ok(());
        }
        let _reading = self.reading.lock().await;
        let epoch = TallyEpoch::of(call)?;
        if is_counted(epoch) {
            return Ok(());
        }
        // Waits for the entries of earlier leaders.
        let now = call.raft.log_time().await?;
        let since = self.shared.tally.lock().clock();
        let found = call.read_store(move |store| states(store, ScanRange::prefix(PART_PREFIX), now)).await?;
        self.shared.tally.lock().record_all(found, since);
        *self.counted.lock() = Some((epoch, Instant::now()));
        Ok(())
    }

    /// Reads the changed uploads of one user, or of all.
    async fn read_changed(&self, call: &ClientCall, user: Option<&str>) -> Result<(), KvError> {
        let _reading = self.reading.lock().await;
        let (ids, since) = {
            let tally = self.shared.tally.lock();
            (tally.to_read(user), tally.clock())
        };
        if ids.is_empty() {
            return Ok(());
        }
        let now = call.raft.log_clock();
        let read = move |store: &Arc<Store>| {
            let state = |id: &UploadId| Ok((*id, states(store, ScanRange::of_upload(*id), now)?.remove(id)));
            ids.iter().map(state).collect::<Result<Vec<_>, StoreError>>()
        };
        let found = call.read_store(read).await?;
        let mut tally = self.shared.tally.lock();
        for (id, state) in found {
            tally.record(id, state, since);
        }
        Ok(())
    }
}

fn step_of(change: &KeyChange) -> Option<(UploadId, UploadStep)> {
    let (name, step) = match change {
        KeyChange::BeginUpload { name } => (name, UploadStep::Begin),
        // An empty part is a receipt, or renews a lease.
        KeyChange::PutPart { ticket, value, .. } if !value.is_empty() => {
            (&ticket.name, UploadStep::Store(value.len() as u64))
        }
        KeyChange::Join { ticket, .. } | KeyChange::JoinPieces { ticket, .. } => {
            (&ticket.name, UploadStep::End)
        }
        _ => return None,
    };
    Some((UploadId(name.id()), step))
}

/// Returns the uploads in a range of hidden keys. Of those without a record, it keeps the leased ones, which the leader ends.
fn states(
    store: &Store,
    range: ScanRange,
    now: LogTime,
) -> Result<BTreeMap<UploadId, UploadState>, StoreError> {
    let mut found = BTreeMap::<UploadId, UploadState>::new();
    for item in store.scan(range)? {
        let item = item?;
        let Some((id, number)) = UploadId::of_key(&item.key) else { continue };
        let state = found.entry(id).or_default();
        let expires = item.slot.expires().stored();
        if number != RECORD {
            state.stored_bytes += match &item.slot {
                InternalValue::Pointer(at, _) => at.length.into(),
                inline => inline.value_bytes(),
            };
        } else if expires > now {
            state.expires = Some(expires);
            state.owner = owner_in(store, &item)?;
        }
    }
    found.retain(|id, state| state.expires.is_some() || UploadKind::of(*id) == UploadKind::Leased);
    Ok(found)
}

/// Returns the user in a record; `None` if it is of a newer version, damaged, or in object storage. A write must neither fail
/// for the record of another upload, nor wait for it.
fn owner_in(store: &Store, record: &ScanItem) -> Result<Option<String>, StoreError> {
    let value = match store.read(record, None) {
        Err(error) if error.needs_object_store() || error.is_damage() => return Ok(None),
        read => read?.value,
    };
    Ok(postcard::from_bytes(&value).ok().map(|UploadRecord::V1 { user, .. }| user))
}
