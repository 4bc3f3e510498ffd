//! Sends one round of a transfer.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_api::blocking::run_blocking;
use kv_lsm::transfer::{FillRecord, OutgoingTransfer, RoundTotals, ValueChoice, ValueFill};
use kv_lsm::{ListedVersion, StateExport, StoreError, VersionList};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::progress::ProgressReporter;
use super::target::{RESUME_MAX, SendingPace, TransferTarget};
use crate::raft::log_holds::LogHold;
use crate::raft::peer::wire::{StepAnswer, TransferEnd, TransferStep, WireVote};
use crate::raft::peer::{CallError, peer_call};

const LOG: &str = "kvnode::raft::transfer::sender";

/// Maximum time without a moving byte in which the member must do a step with a page. It may sync a segment and a batch.
const PAGE_DEADLINE: Duration = Duration::from_secs(30);
/// The same for steps in which the member makes all that it has received durable.
const END_DEADLINE: Duration = Duration::from_secs(600);
/// Time between two attempts to reach an unreachable member.
const RESUME_INTERVAL: Duration = Duration::from_secs(1);

/// One round, which the member has begun.
pub(crate) struct RoundSender<'a> {
    target: &'a TransferTarget,
    /// Number of the round at the member.
    round: u64,
    /// Number of the steps that the member has done.
    steps: u64,
    pace: SendingPace<'a>,
    report: &'a mut ProgressReporter,
}

impl<'a> RoundSender<'a> {
    pub(crate) fn new(target: &'a TransferTarget, round: u64, report: &'a mut ProgressReporter) -> Self {
        Self { target, round, steps: 0, pace: SendingPace::new(target), report }
    }

    /// Runs the round. Returns the vote of the member after the install; `None` if values are left for further rounds.
    pub(crate) async fn run(
        mut self,
        export: StateExport,
        log_hold: &LogHold,
    ) -> Result<Option<WireVote>, CallError> {
        let (log_checksum, sessions) = (export.log_checksum(), export.sessions());
        let transfer = Arc::new(blocking(move || OutgoingTransfer::new(export)).await?);
        let choice = self.survey(&transfer).await?;
        let totals = choice.totals();
        if !totals.is_last_round() {
            log_hold.keep_nothing();
        }
        let for_fill = transfer.clone();
        let fill = blocking(move || Ok(ValueFill::new(for_fill, choice))).await?;
        let work = self
            .target
            .store
            .begin_work(&format!("transfer to node {}", self.target.member), totals.lacking_bytes);
        self.send_values(Arc::new(Mutex::new(fill)), |bytes| work.advance(bytes)).await?;
        if !totals.is_last_round() {
            return self.step(END_DEADLINE, TransferStep::Save).await.map(|_| None);
        }
        self.step(END_DEADLINE, TransferStep::BeginAdoption).await?;
        self.send_versions(&transfer).await?;
        // This may delete files.
        _ = run_blocking(move || drop(transfer)).await;
        let sessions =
            if kv_vfs::planted_bug::is("snapshot without sessions") { Bytes::new() } else { sessions };
        let (round, end) = (self.round, TransferEnd { steps: self.steps, log_checksum, sessions });
        self.target
            .connection
            .call_while_moving(END_DEADLINE, peer_call!(end_transfer(round, end)))
            .await
            .map(Some)
    }

    async fn survey(&mut self, transfer: &Arc<OutgoingTransfer>) -> Result<ValueChoice, CallError> {
        let target = self.target;
        let read = async |from: Option<Bytes>| match from {
            Some(from) => {
                target.read(transfer, move |transfer| transfer.survey_page(from.clone())).await.map(Some)
            }
            None => Ok(None),
        };
        let (mut choice, mut next) = (ValueChoice::new(target.round_limits), read(Some(Bytes::new())).await?);
        while let Some(page) = next {
            let list = VersionList { versions: page.versions.clone(), ..VersionList::default() };
            // Read the next page while the member answers this one.
            let (answer, read) = tokio::join!(
                self.step(PAGE_DEADLINE, TransferStep::Survey(list.into())),
                read(page.next.clone())
            );
            let (lacking, transfer) = (answer?.flags(), transfer.clone());
            choice = blocking(move || choice.add(&transfer, &page, &lacking).map(|()| choice)).await?;
            next = read?;
            self.pace.after(0).await?;
        }
        let RoundTotals { reused_bytes, lacking_bytes, round_bytes } = choice.totals();
        self.step(END_DEADLINE, TransferStep::EndSurvey { reused_bytes, lacking_bytes, round_bytes }).await?;
        tracing::info!(
            target: LOG,
            node = target.member,
            reused_bytes,
            lacking_bytes,
            round_bytes,
            "a round of a transfer begins"
        );
        self.report.set_totals(choice.totals());
        Ok(choice)
    }

    async fn send_values(
        &mut self,
        fill: Arc<Mutex<ValueFill>>,
        count: impl Fn(u64),
    ) -> Result<(), CallError> {
        let target = self.target;
        let read = || target.read(&fill, |fill| fill.lock().next_page());
        let mut records = read().await?;
        let mut has_stored_page = false;
        while !records.is_empty() {
            let bytes = records.iter().map(FillRecord::bytes).sum();
            let values = TransferStep::Values(records.into_iter().map(Into::into).collect());
            let (stored, next) = tokio::join!(self.step(PAGE_DEADLINE, values), read());
            stored?;
            // For the contact, values count as entries. A round without any must not end a refusal: it may fail again.
            target.contact.record_accepted(has_stored_page);
            // The member answers before it writes, so only the next answer shows that this page is stored.
            has_stored_page = true;
            count(bytes);
            self.report.advance(bytes);
            self.pace.after(bytes).await?;
            records = next?;
        }
        Ok(())
    }

    async fn send_versions(&mut self, transfer: &Arc<OutgoingTransfer>) -> Result<(), CallError> {
        let target = self.target;
        let read = |after: Option<Bytes>| {
            target.read(transfer, move |transfer| transfer.version_page(after.as_ref()))
        };
        let mut list = read(None).await?;
        while let Some(last) = list.versions.last() {
            let (after, bytes) =
                (last.key.clone(), list.versions.iter().map(ListedVersion::bytes).sum::<usize>());
            let (stored, next) = tokio::join!(
                self.step(PAGE_DEADLINE, TransferStep::Versions(list.into())),
                read(Some(after))
            );
            stored?;
            self.report.advance(bytes as u64);
            self.pace.after(bytes as u64).await?;
            list = next?;
        }
        Ok(())
    }

    /// Makes the member do the next step. Repeats it after a lost connection, and while the member's disk is low.
    async fn step(&mut self, silence_max: Duration, step: TransferStep) -> Result<StepAnswer, CallError> {
        let (round, number, mut first_failure) = (self.round, self.steps, None);
        loop {
            let step = step.clone();
            let connection = &self.target.connection;
            let call =
                connection.call_while_moving(silence_max, peer_call!(transfer_step(round, number, step)));
            let error = match call.await {
                Ok(StepAnswer::Wait(why)) => CallError::Declined(why),
                Ok(answer) => {
                    self.steps += 1;
                    return Ok(answer);
                }
                Err(error @ CallError::Unreachable(_)) => error,
                Err(declined) => return Err(declined),
            };
            let since = *first_failure.get_or_insert_with(|| {
                tracing::info!(
                    target: LOG,
                    "the transfer to node {} was interrupted, and continues at step {number}: {error}",
                    self.target.member
                );
                Instant::now()
            });
            if since.elapsed() >= RESUME_MAX {
                return Err(error);
            }
            sleep(RESUME_INTERVAL).await;
        }
    }
}

/// A failure on this node also counts as `Declined`, so that `cluster health` shows the reason.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, CallError> {
    let done = run_blocking(work).await.map_err(|panic| CallError::Declined(panic.to_string()))?;
    done.map_err(|error| CallError::Declined(error.public_text()))
}
