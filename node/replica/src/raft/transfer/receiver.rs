//! Receives the rounds of a transfer.

use std::sync::Arc;
use std::time::Duration;

use kv_api::blocking::run_blocking;
use kv_lsm::gc::freeable_bytes;
use kv_lsm::transfer::{FillRecord, IncomingTransfer, RoundTotals};
use kv_lsm::{StateImport, Store, StoreError, VersionList};
use tokio::sync::{Mutex, oneshot};
use tokio::time::Instant;

use crate::disk::DiskGuard;
use crate::raft::peer::wire::{SnapshotHead, StepAnswer, TransferEnd, TransferStep, VersionPage};

const LOG: &str = "kvnode::raft::transfer::receiver";

/// Time without a step after which a round ends, because its leader must be down or replaced.
const IDLE_MAX: Duration = Duration::from_secs(600);

/// The round in progress, if any. There is only one, because there is one leader. Clones share it.
#[derive(Clone)]
pub(crate) struct TransferReceiver {
    node: u64,
    store: Arc<Store>,
    disk: DiskGuard,
    slot: Arc<Mutex<RoundSlot>>,
}

#[derive(Default)]
struct RoundSlot {
    round: Option<Round>,
    /// Number of the last round that has failed, and the reason. Its sender may not know it yet.
    failure: Option<(u64, String)>,
}

impl RoundSlot {
    /// Returns the round with this number, or why it has ended.
    fn running(&mut self, number: u64) -> Result<&mut Round, String> {
        match (&mut self.round, &self.failure) {
            (Some(round), _) if round.number == number => Ok(round),
            (_, Some((failed, why))) if *failed == number => Err(why.clone()),
            _ => Err(ENDED.into()),
        }
    }
}

struct Round {
    number: u64,
    head: SnapshotHead,
    /// Number of the steps that are done, and the answer to the last one.
    steps: (u64, StepAnswer),
    last_step_at: Instant,
    incoming: IncomingTransfer,
}

impl TransferReceiver {
    pub(crate) fn new(node: u64, store: Arc<Store>, disk: DiskGuard) -> Self {
        Self { node, store, disk, slot: Arc::default() }
    }

    /// Starts a round, and ends an earlier one. Returns the number of the new round.
    pub(crate) async fn begin(&self, head: SnapshotHead) -> Result<u64, String> {
        // Random, so that it differs from the numbers of earlier rounds, even after a restart.
        let number = rand::random();
        let last_step_at = Instant::now();
        self.with_slot(move |receiver, RoundSlot { round, .. }| {
            save(round.take());
            let incoming = IncomingTransfer::begin(&receiver.store, head.at.into()).map_err(failure)?;
            *round = Some(Round { number, head, steps: (0, StepAnswer::Done), last_step_at, incoming });
            Ok(number)
        })
        .await
    }

    /// Does a step. An error ends the round; a lost connection does not.
    ///
    /// Values are answered before they are written, so that the next page travels meanwhile. The next step then waits for the
    /// write, and gets its error.
    pub(crate) async fn step(
        &self,
        number: u64,
        step_number: u64,
        step: TransferStep,
    ) -> Result<StepAnswer, String> {
        let now = Instant::now();
        let (taken, is_taken) = oneshot::channel();
        let done = self.with_slot(move |receiver, slot| {
            let round = slot.running(number)?;
            round.last_step_at = now;
            let (done, last_answer) = &round.steps;
            if step_number.checked_add(1) == Some(*done) {
                return Ok(last_answer.clone());
            }
            if step_number != *done {
                return Err(format!("step {step_number} of the transfer has arrived instead of step {done}"));
            }
            let answer = receiver.run_step(&mut round.incoming, step, taken);
            match &answer {
                Ok(StepAnswer::Wait(_)) => {}
                Ok(answer) => round.steps = (step_number + 1, answer.clone()),
                Err(why) => *slot = RoundSlot { round: None, failure: Some((number, why.clone())) },
            }
            answer
        });
        tokio::select! {
            biased;
            Ok(()) = is_taken => Ok(StepAnswer::Done),
            answer = done => answer,
        }
    }

    /// Sends to `taken` when it begins to write values.
    fn run_step(
        &self,
        incoming: &mut IncomingTransfer,
        step: TransferStep,
        taken: oneshot::Sender<()>,
    ) -> Result<StepAnswer, String> {
        let versions = |page: VersionPage| VersionList::try_from(page).map(|list| list.versions);
        match step {
            TransferStep::Survey(page) => {
                return Ok(StepAnswer::of_flags(&incoming.survey(&versions(page)?).map_err(failure)?));
            }
            TransferStep::EndSurvey { reused_bytes, lacking_bytes, round_bytes } => {
                incoming
                    .end_survey(RoundTotals { reused_bytes, lacking_bytes, round_bytes })
                    .map_err(failure)?;
                self.check_space(lacking_bytes)?;
            }
            TransferStep::Values(records) => {
                if let Err(low) = self.disk.check_put() {
                    // GC and moves to object storage see only the values of complete batches.
                    incoming.save().map_err(failure)?;
                    return Ok(StepAnswer::Wait(low.to_string()));
                }
                // A page is short, compared to the space that stays free.
                let page_bytes = 0;
                if self.disk.must_wait_for_gc(&self.store, page_bytes) {
                    return Ok(StepAnswer::Wait("GC is freeing space for the values".into()));
                }
                _ = taken.send(());
                let records = records.into_iter().map(FillRecord::try_from).collect::<Result<_, _>>();
                incoming.store_values(records.map_err(|error| error.to_string())?).map_err(failure)?;
            }
            TransferStep::Save => incoming.save().map_err(failure)?,
            TransferStep::BeginAdoption => incoming.begin_adoption().map_err(failure)?,
            TransferStep::Versions(page) => incoming.adopt(&versions(page)?).map_err(failure)?,
        }
        Ok(StepAnswer::Done)
    }

    /// The node never drops its old state for the new one: it would answer other members with keys that it only lacks.
    fn check_space(&self, lacking_bytes: u64) -> Result<(), String> {
        let freeable_bytes = freeable_bytes(&self.store).map_err(failure)?;
        self.disk.check_space_for_snapshot(&self.store, lacking_bytes, freeable_bytes).map_err(|no_space| {
            if !self.store.has_data() {
                return no_space.to_string();
            }
            let node = self.node;
            format!("{no_space}, or empty its data directory and run `kvadmin cluster replace-node {node} {node} ADDRESS`")
        })
    }

    /// Ends the last round, and returns the state to install.
    pub(crate) async fn end(
        &self,
        number: u64,
        end: TransferEnd,
    ) -> Result<(SnapshotHead, StateImport), String> {
        self.with_slot(move |_, slot| {
            let round = slot
                .round
                .take_if(|round| (round.number, round.steps.0) == (number, end.steps))
                .ok_or(ENDED)?;
            let mut import = round.incoming.finish().map_err(failure)?;
            if let Some(checksum) = end.log_checksum {
                import.set_log_checksum(checksum);
            }
            import.set_sessions(&end.sessions).map_err(failure)?;
            Ok((round.head, import))
        })
        .await
    }

    /// Ends the round, and makes later ones reuse no value until this node has the entry `index`.
    pub(crate) async fn distrust(&self, index: u64) -> Result<(), String> {
        self.with_slot(move |receiver, slot| {
            slot.round = None;
            kv_lsm::transfer::distrust(&receiver.store, index)
                .map_err(|error| text_of(&error, StoreError::public_text))
        })
        .await
    }

    /// Ends a round that makes no progress. Its values stay for the next one.
    pub(crate) async fn end_if_idle(&self) {
        // A round that is locked does a step.
        let Ok(mut slot) = self.slot.clone().try_lock_owned() else { return };
        if slot.round.as_ref().is_some_and(|round| round.last_step_at.elapsed() > IDLE_MAX) {
            tracing::warn!(target: LOG, "the leader has stopped sending a transfer; the next one continues it");
            _ = run_blocking(move || save(slot.round.take())).await;
        }
    }

    /// Runs `work` on a thread that may wait. It keeps the lock to its end, also if the connection is lost and this call is
    /// dropped.
    async fn with_slot<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self, &mut RoundSlot) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let receiver = self.clone();
        let mut slot = self.slot.clone().lock_owned().await;
        run_blocking(move || work(&receiver, &mut slot)).await.map_err(|panic| panic.to_string())?
    }
}

const ENDED: &str = "this round of the transfer has ended; the next one continues it";

/// Keeps the values of an ended round for the next one.
fn save(ended: Option<Round>) {
    if let Some(Err(error)) = ended.map(|mut round| round.incoming.save()) {
        tracing::warn!(target: LOG, %error, "the last values of a transfer were not saved, and are sent again");
    }
}

/// Returns the text that the leader shows in `cluster health`.
fn failure(error: StoreError) -> String {
    tracing::warn!(target: LOG, error = text_of(&error, ToString::to_string), "cannot store the transfer");
    format!("cannot store the transfer: {}", text_of(&error, StoreError::public_text))
}

/// The usual text of a cancellation speaks of GC.
fn text_of(error: &StoreError, usual: fn(&StoreError) -> String) -> String {
    if let StoreError::Cancelled(why) = error { why.clone() } else { usual(error) }
}

#[cfg(test)]
#[path = "receiver_tests.rs"]
mod tests;
