//! Stores the progress of a feed's consumer.
//!
//! Invariant: the stored position is that of a mark which the consumer has confirmed, or of a later mark without a change
//! in between.

use std::{
    fmt,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use futures::future::BoxFuture;
use kv_api::{
    cause::texts,
    feeds::{FailingChange, FeedProgress, FeedState},
    kv::Revision,
    watch::Change,
};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};

use super::stored_position;
use crate::{Cause, Client, DetailedWatch, Error, FeedCalls, Reason, Scan, StorePosition};

/// Minimum time between two reports that no caller waits for.
const REPORT_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Maximum time between two reports.
const REPORT_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// Time after which a feed that has not begun shows [`Cause::GroupNeeded`].
const BEGINNING: Duration = Duration::from_secs(5);
/// Number of attempts to take a feed over from a consumer that keeps writing.
pub(super) const TAKEOVERS_MAX: usize = 10;

/// Point between two changes of a [`Feed`](crate::Feed).
#[derive(Clone, Debug)]
pub struct FeedMark {
    /// Number of changes that the feed had returned.
    number: u64,
    /// `None`: the feed had not begun.
    position: Option<StorePosition>,
    /// At `taken_at`, all changes older than this were before the mark.
    age: Duration,
    taken_at: Instant,
    /// Key and revision of the change after the mark, once the feed has returned it.
    next: Arc<OnceLock<(Bytes, Revision)>>,
}

impl FeedMark {
    /// Returns the position; `None` if the feed had not begun.
    #[must_use]
    pub fn position(&self) -> Option<&StorePosition> {
        self.position.as_ref()
    }

    pub(super) fn first() -> Self {
        Self { number: 0, position: None, age: Duration::MAX, taken_at: Instant::now(), next: Arc::default() }
    }

    /// Returns this mark with the position and the age of a watch that has returned no later change.
    pub(super) fn at(&self, watch: &DetailedWatch) -> Self {
        Self { position: watch.known_position(), age: watch.age(), taken_at: Instant::now(), ..self.clone() }
    }

    pub(super) fn pass(&mut self, change: &Change) {
        std::mem::take(&mut self.next).get_or_init(|| (change.key.clone(), change.revision));
        self.number += 1;
    }
}

/// Confirms the changes of a [`Feed`](crate::Feed). While that runs, a task stores the progress. Cheap to clone.
#[derive(Clone)]
pub struct FeedReporter(Arc<ReporterParts>);

struct ReporterParts {
    client: Client,
    calls: FeedCalls,
    name: String,
    work: Mutex<ConsumerWork>,
    changed: Notify,
    /// `None` until the feed is taken over. Locked during each report, so that they stay in order.
    report: tokio::sync::Mutex<Option<LastReport>>,
}

/// Progress of the consumer, stored or not.
struct ConsumerWork {
    done: FeedMark,
    /// Mark at which the feed has last waited for a change.
    newest: FeedMark,
    failure: Option<ConsumerFailure>,
    /// State in which the stream has ended.
    end: Option<FeedState>,
    /// True if a gap is stored only after all changes before it are confirmed.
    delays_gap: bool,
}

#[derive(PartialEq)]
enum ConsumerFailure {
    OfNextChange(String),
    OfBatch(String),
    GroupNeeded,
}

impl ConsumerWork {
    fn state(&self) -> FeedState {
        let is_early = self.delays_gap && self.done.number < self.newest.number;
        let end = self.end.as_ref().filter(|end| !(is_early && **end == FeedState::Gap));
        match (end, &self.failure, self.done.next.get()) {
            (Some(end), ..) => end.clone(),
            (_, Some(ConsumerFailure::OfNextChange(why)), Some((key, revision))) => {
                FeedState::FailingAt(FailingChange {
                    revision: *revision,
                    key: key.clone(),
                    why: why.clone(),
                })
            }
            (_, Some(ConsumerFailure::OfNextChange(why) | ConsumerFailure::OfBatch(why)), _) => {
                FeedState::Failing(why.clone())
            }
            (_, Some(ConsumerFailure::GroupNeeded), _) => FeedState::Waiting(texts::group_needed()),
            (_, None, _) => FeedState::Running,
        }
    }
}

/// The last report that the store has accepted.
struct LastReport {
    revision: Revision,
    /// Position at which the feed has begun.
    start: String,
    /// [`FeedMark::number`] of its position.
    number: u64,
}

impl FeedReporter {
    /// Confirms all changes before a mark of this feed. An earlier mark than the last one has no effect.
    pub fn done_through(&self, mark: FeedMark) {
        let mut work = self.0.work.lock();
        if mark.number > work.done.number {
            work.done = if mark.number == work.newest.number { work.newest.clone() } else { mark };
            self.0.changed.notify_one();
        }
    }

    /// Sets the reason why the first unconfirmed change fails, which `kvadmin feed skip` may then pass over. `None` ends any
    /// failure.
    pub fn set_failure(&self, why: Option<String>) {
        self.replace_failure(why.map(ConsumerFailure::OfNextChange));
    }

    /// Sets the reason for a failure that any of several changes may have caused.
    pub fn set_batch_failure(&self, why: String) {
        self.replace_failure(Some(ConsumerFailure::OfBatch(why)));
    }

    /// Stores the progress now.
    ///
    /// # Errors
    /// See [`Feed::commit`](crate::Feed::commit).
    #[inline(never)]
    pub fn store(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let ReporterParts { calls, name, work, report, .. } = &*self.0;
            let mut report = report.lock().await;
            let Some(report) = report.as_mut() else { return Ok(()) };
            let (progress, number) = {
                let work = work.lock();
                let FeedMark { number, position, age, taken_at, .. } = &work.done;
                let progress = FeedProgress {
                    position: position
                        .as_ref()
                        .map_or_else(|| report.start.clone(), StorePosition::to_string),
                    age: age.saturating_add(taken_at.elapsed()),
                    state: work.state(),
                    is_idle: *number == report.number,
                };
                (progress, *number)
            };
            report.revision = calls.advance(name, report.revision, progress).await?;
            report.number = number;
            Ok(())
        })
    }

    pub(super) fn new(client: Client, name: &str, delays_gap: bool) -> Self {
        let work = ConsumerWork {
            done: FeedMark::first(),
            newest: FeedMark::first(),
            failure: None,
            end: None,
            delays_gap,
        };
        Self(Arc::new(ReporterParts {
            calls: FeedCalls::new(&client),
            client,
            name: name.into(),
            work: Mutex::new(work),
            changed: Notify::new(),
            report: tokio::sync::Mutex::default(),
        }))
    }

    /// Takes the feed over, and returns a watch that has begun at its position. See [`Scan::page_items`] for the argument.
    #[inline(never)]
    pub(super) fn open(self, page_items: u32) -> BoxFuture<'static, Result<DetailedWatch, Error>> {
        Box::pin(async move {
            let ReporterParts { client, calls, name, .. } = &*self.0;
            let mut attempts = 1..TAKEOVERS_MAX;
            let (feed, revision) = loop {
                let feed = calls.get(name).await?.ok_or_else(|| {
                    Error::invalid(format!("there is no feed {name} for this user: see `kvadmin feed list`"))
                })?;
                // Each attempt would otherwise hide this reason for some seconds.
                let state = if matches!(feed.state, FeedState::Waiting(_)) {
                    feed.state.clone()
                } else {
                    FeedState::Running
                };
                let progress = FeedProgress {
                    position: feed.position.clone(),
                    age: Duration::MAX,
                    state,
                    is_idle: false,
                };
                match calls.advance(name, feed.revision, progress).await {
                    Err(Error::Refused { .. }) if attempts.next().is_some() => {}
                    revision => break (feed, revision?),
                }
            };
            *self.0.report.lock().await =
                Some(LastReport { revision, start: feed.position.clone(), number: 0 });
            let position = stored_position(&feed)?;
            let mut watch =
                DetailedWatch::new(client, Scan::prefix(feed.prefix).page_items(page_items), Some(&position));
            if let Ok(position) = timeout(BEGINNING, watch.store_position()).await {
                return position.map(|_| watch);
            }
            if !matches!(feed.state, FeedState::Waiting(_)) {
                self.replace_failure(Some(ConsumerFailure::GroupNeeded));
                let _ = self.store().await;
                self.set_failure(None);
            }
            watch.store_position().await.map(|_| watch)
        })
    }

    /// Records a mark after which the feed has returned nothing yet.
    pub(super) fn note_newest(&self, mark: FeedMark) {
        let mut work = self.0.work.lock();
        if mark.number == work.done.number {
            work.done = mark.clone();
        }
        work.newest = mark;
    }

    /// Reports the progress until the store refuses it.
    #[inline(never)]
    pub(super) fn keep_storing(self) -> BoxFuture<'static, Result<(), Error>> {
        Box::pin(async move {
            loop {
                sleep(REPORT_INTERVAL_MIN).await;
                match self.store().await {
                    Ok(()) => {}
                    Err(error @ (Error::Refused { .. } | Error::Denied(_) | Error::Invalid(_))) => {
                        return Err(error);
                    }
                    // An outage, or a full disk: the consumer can work meanwhile.
                    Err(_) => continue,
                }
                let _ = timeout(REPORT_INTERVAL_MAX - REPORT_INTERVAL_MIN, self.0.changed.notified()).await;
            }
        })
    }

    /// Stores the error that ends the stream, if an operator must act, and returns it.
    #[inline(never)]
    pub(super) fn end(self, error: Error) -> BoxFuture<'static, Error> {
        Box::pin(async move {
            self.0.work.lock().end = Some(match &error {
                Error::Compacted { .. } | Error::ForeignCluster { .. } => FeedState::Gap,
                Error::Failed(_) | Error::Invalid(_) | Error::Protocol { .. } => {
                    FeedState::Failing(error.to_string())
                }
                _ if error.cause() == Some(Cause::MemberNeeded) => {
                    FeedState::Waiting(Reason::new(Cause::MemberNeeded, error.to_string()))
                }
                _ => return error,
            });
            // Without this report, the lag raises the alert.
            let _ = self.store().await;
            error
        })
    }

    fn replace_failure(&self, failure: Option<ConsumerFailure>) {
        let mut work = self.0.work.lock();
        if work.failure != failure {
            work.failure = failure;
            self.0.changed.notify_one();
        }
    }
}

impl fmt::Debug for FeedReporter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FeedReporter").field("name", &self.0.name).finish_non_exhaustive()
    }
}
