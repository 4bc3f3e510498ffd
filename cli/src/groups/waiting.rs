//! Waiting for moves, with progress, and with a reason if there is none.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use kv_api::overview::running_moves;
use kv_api::ranges::{GroupId, MOVE_BEHIND, MoveStatus, RangeCommand, StoreStatus};
use kv_client::Client;
use tokio::time::{Instant, sleep};

use super::{change, last_moves, move_text};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::progress::{ProgressLine, Unit};

/// First and longest pause between two requests for the state.
const PAUSES: (Duration, Duration) = (Duration::from_millis(25), Duration::from_millis(500));
/// Time without progress after which a message names the reasons.
const EXPLAINED_AFTER: Duration = Duration::from_secs(5);
/// Default time without progress after which the command fails.
const STALL_MAX: Duration = Duration::from_secs(60);
/// Time for which the planner stands still after a command was killed.
const HOLD_SECONDS: u32 = 15;
/// Time between two renewals of a hold.
const HOLD_RENEWAL: Duration = Duration::from_secs(3);

/// Does `work` while the planner starts no move. A new leader may start one before the next renewal.
///
/// # Errors
/// Those of `work`, or the first group refuses.
pub async fn holding_planner<T>(
    client: &Client,
    work: LocalBoxFuture<'_, Result<T, Failure>>,
) -> Result<T, Failure> {
    change(client, RangeCommand::Hold(HOLD_SECONDS)).await?;
    // Failures only cost time: callers check for other moves, and a hold expires.
    let hold =
        async |seconds| change(&client.with_deadline(HOLD_RENEWAL), RangeCommand::Hold(seconds)).await.ok();
    let renewing = async {
        loop {
            sleep(HOLD_RENEWAL).await;
            hold(HOLD_SECONDS).await;
        }
    };
    let done = tokio::select! {
        done = work => done,
        never = renewing => never,
    };
    hold(0).await;
    done
}

/// A command that waits for moves.
pub struct MoveWait {
    progress: ProgressLine,
    stall_max: Duration,
    pause: Duration,
    numbers: BTreeMap<GroupId, u64>,
    moves: Vec<MoveStatus>,
    progressed: Instant,
    is_explained: bool,
    is_behind: bool,
}

impl MoveWait {
    /// Begins to show progress.
    pub fn new(context: &Context) -> Self {
        Self {
            progress: ProgressLine::start(context.progress(), "move", Unit::Bytes, None),
            stall_max: context.global.timeout.unwrap_or(STALL_MAX),
            pause: PAUSES.0,
            numbers: BTreeMap::new(),
            moves: Vec::new(),
            progressed: Instant::now(),
            is_explained: false,
            is_behind: false,
        }
    }

    /// Shows a state that is not the final one, and waits until it is time to ask again. `reasons` explain a standstill.
    ///
    /// # Errors
    /// No move has made progress for too long.
    pub async fn pause(&mut self, status: &StoreStatus, reasons: &[String]) -> Result<(), Failure> {
        self.record(status);
        let stalled = self.progressed.elapsed();
        let why = || format!("no progress for {} s: {}", stalled.as_secs(), obstacles(status, reasons));
        if stalled >= self.stall_max {
            let exit =
                if status.groups.values().any(Result::is_err) { Exit::Unreachable } else { Exit::Error };
            return Err(Failure::new(exit, why()));
        }
        if stalled >= EXPLAINED_AFTER && !self.is_explained {
            self.progress.note(&format!(
                "{}; waiting for up to {} s (--timeout)",
                why(),
                self.stall_max.as_secs()
            ));
        }
        self.is_explained = stalled >= EXPLAINED_AFTER;
        sleep(self.pause).await;
        self.pause = PAUSES.1.min(self.pause * 3 / 2);
        Ok(())
    }

    fn record(&mut self, status: &StoreStatus) {
        let (now, moves) = (Instant::now(), running_moves(status));
        for (group, number) in last_moves(status) {
            if self.numbers.insert(group, number) != Some(number) {
                (self.progressed, self.pause) = (now, PAUSES.0);
            }
        }
        for running in &moves {
            let before = self.moves.iter().find(|before| before.planned == running.planned);
            if before.is_none() {
                self.progress.note(&format!("waiting for the move of {}", move_text(&running.planned)));
            }
            self.progress
                .advance(running.sent_bytes.saturating_sub(before.map_or(0, |before| before.sent_bytes)));
            if let Some(progressed) = now.checked_sub(Duration::from_secs(running.idle_seconds)) {
                self.progressed = self.progressed.max(progressed);
            }
        }
        let behind = status.problems.iter().find(|problem| problem.kind == MOVE_BEHIND);
        if let Some(problem) = behind.filter(|_| !self.is_behind) {
            self.progress.note(&problem.message);
        }
        self.is_behind = behind.is_some();
        self.moves = moves.into_iter().cloned().collect();
    }
}

fn obstacles(status: &StoreStatus, reasons: &[String]) -> String {
    let phase =
        |running: &MoveStatus| format!("the move of {} is {}", move_text(&running.planned), running.phase);
    let problems = status.problems.iter().map(|problem| problem.message.clone());
    let all = running_moves(status).into_iter().map(phase).chain(problems).chain(reasons.iter().cloned());
    all.reduce(|all, next| format!("{all}; {next}")).unwrap_or("see `kvadmin cluster health`".into())
}
