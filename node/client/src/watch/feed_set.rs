//! The feeds of one watch: one for each range. They split when keys move, and neighbours in one group merge.
//!
//! Invariants
//! 1. Each key of the watch is in exactly one feed.
//! 2. A feed requests a page only after all changes of its last one were returned. So a key's changes stay in order.
//! 3. A feed may be behind the [`WatchProgress`] of its keys, but never ahead. Changes up to the progress are dropped.

use std::{
    cmp::max_by_key,
    collections::VecDeque,
    task::{Context, Poll, ready},
    time::Duration,
};

use kv_api::{
    kv::Revision,
    members::BootstrapId,
    ranges::KeySpan,
    watch::{FeedChange, FeedPage},
};
use tokio::time::{Instant, sleep};

use crate::{
    Client, Error, Scan, StorePosition,
    routing::GroupSearch,
    watch::feed::{ChangeFeed, FeedTasks, WAIT, pause_after},
    watch::position::{FEEDS_MAX, WatchProgress},
};

/// Time for which a node keeps the call of a feed that could merge with a neighbour.
const MERGE_WAIT: Duration = Duration::from_millis(500);
/// Age of the changes after a position, until a page tells it.
pub(crate) const UNKNOWN_AGE: Duration = Duration::from_secs(u32::MAX as u64);

/// A feed, and what decides about its next request.
#[derive(Clone)]
struct WatchedPart {
    feed: ChangeFeed,
    /// Pause before the next page; `None` before the first one.
    pause: Option<Duration>,
    /// A revision from which on its group serves it; `None` before the first page of this group.
    served_since: Option<Revision>,
    /// Time of its last page, if that had the newest changes.
    current_at: Option<Instant>,
    /// Refusals since the last page.
    search: Option<GroupSearch>,
    /// True if the caller has given a single revision, which may be that of one key. That of a feed holds for all its keys,
    /// also after a rule has divided them.
    needs_one_unit: bool,
    backlog: BacklogAge,
}

/// Upper bound for the age of the changes that a feed has not fetched.
#[derive(Clone, Copy)]
struct BacklogAge {
    /// Arrival of the last page.
    at: Instant,
    /// [`FeedPage::log_clock`] of this page.
    log_clock: u32,
    /// The age at that time.
    age: Duration,
}

impl BacklogAge {
    fn now(self) -> Duration {
        self.age + self.at.elapsed()
    }

    /// Returns the age of a change of the last page.
    fn of(self, log_time: u32) -> Duration {
        Duration::from_secs(self.log_clock.saturating_sub(log_time).into()) + self.at.elapsed()
    }

    fn after(self, page: &FeedPage) -> Self {
        let next = Self { at: Instant::now(), log_clock: page.log_clock, age: self.now() };
        let time = page.through_time.or(page.changes.last().map(|last| last.log_time));
        Self { age: time.map_or(next.age, |time| next.of(time)), ..next }
    }
}

enum PartStep {
    Page(Box<WatchedPart>, FeedPage),
    /// These feeds continue instead.
    Replaced(Vec<WatchedPart>),
}

impl WatchedPart {
    async fn step(mut self, wait: Duration) -> Result<PartStep, Error> {
        if let Some(pause) = self.pause.filter(|pause| !pause.is_zero()) {
            sleep(pause).await;
        }
        let client = self.feed.client().clone();
        let feeds = if self.pause.is_none() && self.feed.needs_place() {
            client.router.update_rules(&self.feed.span().from, client.until()).await?;
            if self.needs_one_unit {
                client.router.check_one_unit(&self.feed.span())?;
            }
            self.feed.placed()
        } else {
            match self.feed.next_page(self.served_since.map_or(Duration::ZERO, |_| wait)).await {
                Ok(page) => {
                    self.pause = Some(pause_after(page.changes.len(), page.through >= page.newest));
                    self.search = None;
                    self.backlog = self.backlog.after(&page);
                    self.served_since.get_or_insert(page.through);
                    self.current_at = (page.through == page.newest).then(Instant::now);
                    return Ok(PartStep::Page(Box::new(self), page));
                }
                Err(error) if error.is_moved() => {}
                Err(error) => return Err(error),
            }
            let search = self.search.get_or_insert_with(|| GroupSearch::new(client.until()));
            self.feed.pause(search).await?;
            if !client.router.has_map() || self.pause.is_none() && self.feed.needs_place() {
                vec![self.feed.clone()]
            } else {
                Box::pin(self.feed.successors()).await?
            }
        };
        let part = |feed| Self { feed, served_since: None, current_at: None, ..self };
        Ok(PartStep::Replaced(feeds.into_iter().map(part).collect()))
    }

    /// Returns true if the group serves both feeds from the earlier of their positions. Both must be recent: while a call
    /// waits, its node may drop the changes of other keys after its position.
    fn can_merge(&self, other: &Self) -> bool {
        let after = self.feed.after.min(other.feed.after);
        let is_ready = |part: &Self| {
            part.served_since <= after && part.current_at.is_some_and(|at| at.elapsed() < 2 * MERGE_WAIT)
        };
        is_ready(self) && is_ready(other)
    }
}

/// The feeds of a watch, and the changes that they have fetched.
pub(crate) struct FeedSet {
    client: Client,
    /// Leaves out the pages in `fetched`.
    progress: WatchProgress,
    cluster: Option<BootstrapId>,
    idle: Vec<WatchedPart>,
    running: FeedTasks<WatchedPart, PartStep>,
    /// Feeds with at least one change that was not returned yet.
    fetched: VecDeque<(WatchedPart, VecDeque<FeedChange>)>,
    /// Number of feeds before their first page.
    beginning: usize,
}

impl FeedSet {
    pub(crate) fn new(
        client: &Client,
        range: &Scan,
        after: Option<&StorePosition>,
        is_detailed: bool,
    ) -> Result<Self, Error> {
        let progress = match after {
            Some(position) => WatchProgress::at(range.span(), position)?,
            None => WatchProgress::new(range.span(), 0),
        };
        let cluster = after.and_then(StorePosition::cluster);
        let age = if after.is_some() { UNKNOWN_AGE } else { Duration::ZERO };
        let part = |(span, revision)| WatchedPart {
            feed: ChangeFeed::new(client, range.within(span), after.map(|_| revision), cluster)
                .with_details(is_detailed),
            pause: None,
            served_since: None,
            current_at: None,
            search: None,
            needs_one_unit: !is_detailed && after.is_some_and(|position| position.single().is_some()),
            backlog: BacklogAge { at: Instant::now(), log_clock: 0, age },
        };
        let idle: Vec<_> = progress.parts().map(part).collect();
        let (running, fetched) = (FeedTasks::default(), VecDeque::new());
        Ok(Self { client: client.clone(), progress, cluster, beginning: idle.len(), idle, running, fetched })
    }

    /// Returns true if each key has a position that its group has accepted.
    pub(crate) fn has_begun(&self) -> bool {
        self.beginning == 0
    }

    pub(crate) fn has_next(&self) -> bool {
        self.has_begun() && !self.fetched.is_empty()
    }

    pub(crate) fn pop(&mut self) -> Option<FeedChange> {
        let change = self.fetched.front_mut().filter(|_| self.beginning == 0)?.1.pop_front();
        if self.fetched.front().is_some_and(|(_, changes)| changes.is_empty()) {
            let (part, _) = self.fetched.pop_front()?;
            self.finish_page(part);
        }
        change
    }

    pub(crate) fn position(&self) -> StorePosition {
        let mut progress = self.progress.clone();
        for (part, changes) in &self.fetched {
            progress.raise(&part.feed.span(), changes.front().map_or(0, |next| next.change.revision - 1));
        }
        progress.into_position(self.cluster, self.client.router.is_one_unit(self.progress.span()))
    }

    /// Returns an age such that all older changes were returned.
    pub(crate) fn age(&self) -> Duration {
        let waiting = self.idle.iter().chain(self.running.states()).map(|part| part.backlog.now());
        let fetched = self
            .fetched
            .iter()
            .filter_map(|(part, changes)| Some(part.backlog.of(changes.front()?.log_time)));
        waiting.chain(fetched).max().unwrap_or_default()
    }

    /// Waits for the next step of any feed. After an error, the next call repeats this step.
    pub(crate) fn poll_step(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        while let Some(part) = self.idle.pop() {
            self.start(part);
        }
        let (before, step) = ready!(self.running.poll_next(context));
        let was_beginning = usize::from(before.pause.is_none());
        let error = match step {
            Ok(PartStep::Page(part, FeedPage { mut changes, .. })) => {
                (self.beginning, self.cluster) = (self.beginning - was_beginning, part.feed.cluster);
                changes.retain(|it| it.change.revision > self.progress.revision_of(&it.change.key));
                match changes.is_empty() {
                    true => self.finish_page(*part),
                    false => self.fetched.push_back((*part, changes.into())),
                }
                return Poll::Ready(Ok(()));
            }
            Ok(PartStep::Replaced(parts))
                if self.running.len() + self.fetched.len() + parts.len() <= FEEDS_MAX =>
            {
                self.beginning = self.beginning + was_beginning * parts.len() - was_beginning;
                self.idle.extend(parts);
                return Poll::Ready(Ok(()));
            }
            Ok(PartStep::Replaced(_)) => {
                Error::failed(format!("a watch can follow at most {FEEDS_MAX} ranges: watch fewer keys"))
            }
            Err(error) => error,
        };
        self.idle.push(WatchedPart { search: None, ..before });
        Poll::Ready(Err(error))
    }

    fn finish_page(&mut self, part: WatchedPart) {
        self.progress.raise(&part.feed.span(), part.feed.after.unwrap_or(0));
        self.idle.push(part);
    }

    fn start(&mut self, mut part: WatchedPart) {
        let (KeySpan { from, to }, mut wait) = (part.feed.span(), WAIT);
        for start in [self.running.start_before(&from), to].into_iter().flatten() {
            let Some(other) = self.running.get(&start) else { continue };
            match part.feed.joined(&other.feed) {
                Some(feed) if part.can_merge(other) => {
                    (part.feed, part.served_since) = (feed, part.served_since.max(other.served_since));
                    part.backlog = max_by_key(part.backlog, other.backlog, |backlog| backlog.now());
                    self.running.cancel(&start);
                }
                Some(_) => wait = MERGE_WAIT,
                None => {}
            }
        }
        self.running.start(part.feed.span().from, part.clone(), part.step(wait));
    }
}
