//! `feed run`: gives the changes of a feed to a command, batch by batch.

use std::time::Duration;

use futures::TryStreamExt as _;
use kv_api::feeds::ListedFeed;
use kv_api::names::shell_word;
use kv_client::{Cause, Client, Error, Feed, FeedBacklog, FeedChange, FeedMark};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{child, find, input};
use crate::args::RunFeed;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::interruption;
use crate::progress::message;

/// Maximum number of changes for one run of the command.
const BATCH_CHANGES_MAX: usize = 1_000;
/// Time for which the first change of a batch waits for further ones.
const GATHERING: Duration = Duration::from_millis(50);
/// First pause before a single change is repeated. Also the time between two looks for a skip.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Time for the last report of the progress.
const LAST_REPORT: Duration = Duration::from_secs(3);

/// Reason why a consumer has stopped.
enum ConsumerEnd {
    Feed(Error),
    Command(Failure),
}

impl From<Error> for ConsumerEnd {
    fn from(error: Error) -> Self {
        Self::Feed(error)
    }
}

pub(super) async fn run(args: &RunFeed, context: &mut Context) -> Result<Exit, Failure> {
    let client = context.patient_client()?;
    let listed = find(&client, &args.name).await?;
    if listed.rules.is_some() {
        return Err(Failure::new(
            Exit::Usage,
            "this feed belongs to a webhook: add your own with `kvadmin feed add`",
        ));
    }
    // Counts as output, so that no error follows that of the command as a JSON document.
    context.out.finish()?;
    interruption::handle();
    let mut feed = client.feed(&args.name);
    let running = async {
        loop {
            let Err(end) = consume(&mut feed, args, listed.prefix.len()).await;
            if let Err(failure) = prepare_restart(end, &client, &listed).await {
                return failure;
            }
            feed = client.feed(&args.name);
        }
    };
    let result = tokio::select! {
        // A command that has got the same signal may exit with 0 although it is not done.
        biased;
        () = interruption::wait() => Ok(Exit::Ok),
        failure = running => Err(failure),
    };
    // Without this report, the last batches come again.
    let _ = timeout(LAST_REPORT, feed.progress().store()).await;
    result
}

/// Returns once the feed may be opened again. Fails if an operator must act.
async fn prepare_restart(end: ConsumerEnd, client: &Client, listed: &ListedFeed) -> Result<(), Failure> {
    let name = &listed.name;
    match end {
        ConsumerEnd::Command(failure) => Err(failure),
        ConsumerEnd::Feed(Error::Compacted { .. } | Error::ForeignCluster { .. }) => {
            Err(Failure::error(format!(
                "the feed {name} has a gap: no node has its next changes, as after a long stop, a lost node, a restore or a repair. Run \
                 `kvadmin feed skip {word} --all`, and then let the consumer read all keys again",
                word = shell_word(name)
            )))
        }
        ConsumerEnd::Feed(Error::Refused { .. }) => {
            let now = find(client, name).await?;
            if now.prefix == listed.prefix && FeedBacklog::new(client, now).was_skipped() {
                return Ok(());
            }
            Err(Failure::error(format!(
                "another consumer, or `kvadmin feed skip`, has taken the feed {name} over"
            )))
        }
        ConsumerEnd::Feed(error) if may_pass(&error) => {
            message(&format!("{error}; trying again"));
            sleep(PAUSE_MIN).await;
            Ok(())
        }
        ConsumerEnd::Feed(error) => Err(error.into()),
    }
}

fn may_pass(error: &Error) -> bool {
    matches!(error, Error::Unreachable { .. } | Error::Deadline { .. } | Error::Unknown(_))
        || error.cause() == Some(Cause::DiskFull)
}

async fn consume(
    feed: &mut Feed,
    args: &RunFeed,
    prefix_bytes: usize,
) -> Result<std::convert::Infallible, ConsumerEnd> {
    let progress = feed.progress();
    let mut pace = BatchPace::new();
    loop {
        let mut open = Vec::new();
        let gathered = gather(feed, &mut open).await;
        // The changes before a gap are intact.
        if !matches!(gathered, Err(Error::Compacted { .. })) {
            gathered.clone()?;
        }
        while let Some(batch) = open.chunks(pace.changes_max).next() {
            let count = batch.len();
            let lines = if args.keys { input::names(batch, prefix_bytes) } else { input::json(batch) };
            let outcome = match lines {
                Ok(lines) if lines.is_empty() => Ok(()),
                Ok(lines) => child::run(args, lines).await.map_err(ConsumerEnd::Command)?,
                Err(why) => Err(why),
            };
            let Err(why) = outcome else {
                if let Some((_, mark)) = open.drain(..count).next_back() {
                    progress.set_failure(None);
                    progress.done_through(mark);
                }
                pace.succeed();
                continue;
            };
            let pause = pace.fail(count);
            if count > 1 {
                message(&format!("{why}; repeating the first {} of {count} changes", pace.changes_max));
                progress.set_batch_failure(why);
                continue;
            }
            message(&format!(
                "{why}; repeating the change in {} s, until `kvadmin feed skip`",
                pause.as_secs()
            ));
            progress.set_failure(Some(why));
            let until = Instant::now() + pause;
            while Instant::now() < until {
                progress.store().await?;
                sleep(PAUSE_MIN).await;
            }
            // A change that was skipped meanwhile must not run again.
            progress.store().await?;
        }
        gathered?;
    }
}

/// Waits for changes, and adds each with the mark after it.
async fn gather(feed: &mut Feed, open: &mut Vec<(FeedChange, FeedMark)>) -> Result<(), Error> {
    let mut next = feed.try_next().await?;
    let until = Instant::now() + GATHERING;
    while let Some(change) = next {
        open.push((change, feed.mark()));
        if open.len() == BATCH_CHANGES_MAX {
            break;
        }
        next = timeout_at(until, feed.try_next()).await.unwrap_or(Ok(None))?;
    }
    Ok(())
}

/// Size of the next batch, and pause after the next failure. Halving needs no pause, so the failing change is found soon.
struct BatchPace {
    changes_max: usize,
    pause: Duration,
}

impl BatchPace {
    fn new() -> Self {
        Self { changes_max: BATCH_CHANGES_MAX, pause: PAUSE_MIN }
    }

    fn succeed(&mut self) {
        self.changes_max = BATCH_CHANGES_MAX.min(self.changes_max * 2);
        self.pause = PAUSE_MIN;
    }

    /// Returns the pause after a batch of so many changes has failed.
    fn fail(&mut self, changes: usize) -> Duration {
        self.changes_max = changes.div_ceil(2);
        if changes > 1 {
            return Duration::ZERO;
        }
        let next = PAUSE_MAX.min(self.pause * 2);
        std::mem::replace(&mut self.pause, next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a batch of no changes; a pause without a limit; a batch that stays small after an outage.
    #[test]
    fn batch_halves_to_one_change_whose_pauses_grow_to_a_minute() {
        let mut pace = BatchPace::new();
        let pauses = Vec::from_iter((0..18).map(|_| pace.fail(pace.changes_max).as_secs()));
        assert_eq!(pauses, [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 2, 4, 8, 16, 32, 60, 60]);
        assert_eq!(pace.changes_max, 1);
        (0..10).for_each(|_| pace.succeed());
        assert_eq!((pace.changes_max, pace.pause), (1_000, PAUSE_MIN));
    }
}
