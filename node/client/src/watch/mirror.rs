//! Follows the state of a range of keys: the keys that exist, then each change and expiry.
//!
//! A mirror begins, and begins again after a gap, in three steps:
//!
//! 1. Take the newest position.
//! 2. List the keys, and read the changes from that position, until they have reached the revision of the last page of keys.
//! 3. For each key, the highest revision wins. Report what differs from the state that was reported before.
//!
//! Each range of a store has a feed of its own, because revisions and log times are those of one group. When keys move,
//! the ranges that have changed begin again.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use bytes::Bytes;
use futures::{
    StreamExt as _,
    future::poll_fn,
    stream::{self, BoxStream},
};
use kv_api::{
    kv::Revision,
    watch::{Change, FeedChange, FeedPage, WatchPosition},
};
use tokio::time::sleep;

use crate::{
    Client, Error, Scan,
    routing::GroupSearch,
    watch::feed::{ChangeFeed, FeedTasks, PAGE_INTERVAL, WAIT, pause_after},
};

/// Pause after an error. Also the time between two questions whether a key has expired that is due.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Event of a [`Client::mirror`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mirrored {
    /// The key has this version now.
    Put(Change),
    /// The key was deleted, or has expired.
    Gone(Bytes),
    /// The events so far give the exact state of the range at this position, which was the newest one on a node.
    /// Over several [units](crate#ranges), each range has the state of a moment of its own, and the revision is the lowest of them.
    Current(WatchPosition),
}

impl Client {
    /// Returns the keys of a range, then [`Mirrored::Current`], and then each change and expiry. After a gap, it reads the range
    /// again, and returns the differences. It waits through outages of any length. Keeps each key in memory, but no values.
    ///
    /// With [`Scan::value_bytes_max`], each put of at most this length has its value. A put is left out if its value was
    /// replaced before it could be read.
    ///
    /// ```no_run
    /// # use futures::TryStreamExt;
    /// # use kv_client::{Mirrored, Scan};
    /// # async fn example(client: kv_client::Client) -> Result<(), kv_client::Error> {
    /// let mut events = client.mirror(Scan::prefix("services/").value_bytes_max(1024));
    /// while let Some(event) = events.try_next().await? {
    ///     match event {
    ///         Mirrored::Put(change) => println!("{:?} is {:?}", change.key, change.put),
    ///         Mirrored::Gone(key) => println!("{key:?} is gone"),
    ///         Mirrored::Current(_) => println!("that is all for now"),
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The stream ends only with an error that waiting does not mend, such as [`Error::Denied`] or [`Error::ForeignCluster`].
    pub fn mirror(&self, range: Scan) -> BoxStream<'static, Result<Mirrored, Error>> {
        Mirror::stream(self, range)
    }
}

struct Mirror {
    /// Feed of all keys, from which those of the ranges are made.
    whole: ChangeFeed,
    state: MirrorState,
    idle: Vec<MirroredRange>,
    running: FeedTasks<MirroredRange, RangeStep>,
    /// Refusals since all ranges were current.
    search: Option<GroupSearch>,
}

/// Keys of a mirror in one group.
struct MirroredRange {
    feed: ChangeFeed,
    /// Pause before the next request.
    pause: Duration,
    /// False at the start, and after a gap.
    is_listed: bool,
    /// True if the last page had the newest changes.
    is_current: bool,
    /// Revision of the last such page.
    current: Option<Revision>,
    by_expiry: BTreeSet<(u32, Bytes)>,
    /// [`FeedPage::log_clock`] of the last page.
    log_clock: u32,
}

enum RangeStep {
    /// The next changes, or all keys if the range was not listed.
    Page(Box<ChangeFeed>, FeedPage),
    /// The group lacks some keys. The client has waited for a newer map.
    Moved(GroupSearch),
}

impl Mirror {
    fn stream(client: &Client, range: Scan) -> BoxStream<'static, Result<Mirrored, Error>> {
        let state = MirrorState {
            value_bytes_max: range.value_bytes_max.filter(|_| !range.keys_only),
            ..MirrorState::default()
        };
        let has_limit = range.limit.is_some();
        let whole = ChangeFeed::new(client, range, None, None);
        let mirror = Self { whole, state, idle: Vec::new(), running: FeedTasks::default(), search: None };
        let next = move |mut mirror: Self| async move {
            if has_limit {
                return Err(Error::Invalid("a mirror cannot have a limit".into()));
            }
            loop {
                if let Some(event) = mirror.state.events.pop_front() {
                    return Ok(Some((event, mirror)));
                }
                mirror.step().await?;
            }
        };
        stream::try_unfold(mirror, next).boxed()
    }

    async fn step(&mut self) -> Result<(), Error> {
        if self.idle.is_empty() && self.running.len() == 0 {
            self.arrange(None);
        }
        while let Some(range) = self.idle.pop() {
            let request = range.request(self.search, self.state.has_begun);
            self.running.start(range.feed.span().from, range, request);
        }
        let (mut range, step) = poll_fn(|context| self.running.poll_next(context)).await;
        range.pause = RETRY_INTERVAL;
        match step {
            Ok(RangeStep::Page(feed, page)) => {
                self.whole.cluster = feed.cluster;
                range.pause = pause_after(page.changes.len(), page.through >= page.newest);
                range.feed = *feed;
                self.state.add(&mut range, page);
                let ranges = self.running.states().chain([&range]);
                if let Some(revision) =
                    ranges.map(|range| range.current.filter(|_| range.is_current)).min().flatten()
                {
                    self.state.confirm(WatchPosition { revision, cluster: self.whole.cluster });
                    self.search = None;
                }
                self.idle.push(range);
            }
            Ok(RangeStep::Moved(search)) => {
                self.search = Some(search);
                self.arrange(None);
            }
            Err(Error::Compacted { .. }) => self.idle.push(MirroredRange { is_listed: false, ..range }),
            Err(error @ (Error::Unreachable { .. } | Error::Deadline { .. })) => {
                tracing::debug!(%error, "a mirror waits");
                // The group may have handed the keys over before it failed.
                self.search = None;
                self.arrange(Some(range));
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Gives each range of the map a feed. Keeps the running ones that fit, and `waiting`.
    fn arrange(&mut self, waiting: Option<MirroredRange>) {
        let mut missing: BTreeMap<_, _> =
            self.whole.placed().into_iter().map(|feed| (feed.span().from, feed)).collect();
        let mut fits = |range: &MirroredRange| {
            let from = range.feed.span().from;
            missing.get(&from).is_some_and(|feed| feed.is_like(&range.feed))
                && missing.remove(&from).is_some()
        };
        self.idle.extend(waiting.filter(&mut fits));
        let outdated: Vec<_> =
            self.running.states().filter(|range| !fits(range)).map(|range| range.feed.span()).collect();
        outdated.iter().for_each(|span| self.running.cancel(&span.from));
        self.idle.extend(missing.into_values().map(MirroredRange::new));
    }
}

impl MirroredRange {
    fn new(feed: ChangeFeed) -> Self {
        let (pause, by_expiry) = (Duration::ZERO, BTreeSet::new());
        Self { feed, pause, is_listed: false, is_current: false, current: None, by_expiry, log_clock: 0 }
    }

    /// Returns the time until a key may have expired.
    fn wait(&self) -> Duration {
        let left = self.by_expiry.first().map(|(expiry, _)| expiry.saturating_sub(self.log_clock));
        left.map_or(WAIT, |seconds| Duration::from_secs(seconds.into()).clamp(RETRY_INTERVAL, WAIT))
    }

    /// Returns the next request. `has_begun`: the mirror has reported a state.
    fn request(
        &self,
        search: Option<GroupSearch>,
        has_begun: bool,
    ) -> impl Future<Output = Result<RangeStep, Error>> + use<> {
        let (mut feed, wait, &Self { pause, is_listed, current, .. }) =
            (self.feed.clone(), self.wait(), self);
        // A node that is behind must not take the mirror back. After a move, only the leader knows how far that is.
        let is_after_move = has_begun && feed.after.is_none();
        let least = if feed.is_stale() { current.or((!is_after_move).then_some(0)) } else { Some(0) };
        async move {
            if !pause.is_zero() {
                sleep(pause).await;
            }
            match if is_listed { feed.next_page(wait).await } else { Box::pin(list(&mut feed, least)).await }
            {
                Err(error) if error.is_moved() => {
                    let mut search = search.unwrap_or_else(|| GroupSearch::new(feed.client().until()));
                    feed.pause(&mut search).await.map(|()| RangeStep::Moved(search))
                }
                page => Ok(RangeStep::Page(Box::new(feed), page?)),
            }
        }
    }
}

/// Returns the last change of each key, in order of the keys, as of the revision `least` or later; `None`: the newest one.
async fn list(feed: &mut ChangeFeed, least: Option<Revision>) -> Result<FeedPage, Error> {
    feed.after = None;
    let mut revision = match least {
        Some(revision) => revision,
        None => feed.linearizable().next_page(Duration::ZERO).await?.through,
    };
    let mut page = feed.next_page(Duration::ZERO).await?;
    let (mut newest, mut from) = (BTreeMap::<Bytes, Change>::new(), None);
    let mut keep = |changes: Vec<Change>| {
        for change in changes {
            if newest.get(&change.key).is_none_or(|known| known.revision < change.revision) {
                newest.insert(change.key.clone(), change);
            }
        }
    };
    loop {
        let keys = feed.keys_from(from).await?;
        keep(keys.puts);
        (from, revision) = (keys.next, keys.revision.max(revision));
        // Also between the pages, because a long listing could outlast the changes that the nodes keep.
        while page.through < revision {
            page = feed.next_page(PAGE_INTERVAL).await?;
            keep(page.changes.drain(..).map(|it| it.change).collect());
        }
        if from.is_none() {
            break;
        }
    }
    Ok(FeedPage { changes: newest.into_values().map(FeedChange::from).collect(), ..page })
}

/// What a mirror has reported, and is about to report.
#[derive(Default)]
struct MirrorState {
    value_bytes_max: Option<u64>,
    /// Last reported revision of each key, or 0, and its expiry.
    keys: BTreeMap<Bytes, (Revision, Option<u32>)>,
    /// True after the first page.
    has_begun: bool,
    /// True if a range has advanced since the last [`Mirrored::Current`].
    has_advanced: bool,
    events: VecDeque<Mirrored>,
}

impl MirrorState {
    fn add(&mut self, range: &mut MirroredRange, page: FeedPage) {
        let delete = |key: &Bytes| Change { key: key.clone(), revision: page.through, put: None };
        if !std::mem::replace(&mut range.is_listed, true) {
            let span = range.feed.span();
            let known = self
                .keys
                .range::<Bytes, _>(&span.from..)
                .map(|(key, _)| key)
                .take_while(|key| span.contains(key));
            let gone =
                known.filter(|key| page.changes.binary_search_by_key(key, |it| &it.change.key).is_err());
            gone.map(delete).collect::<Vec<_>>().into_iter().for_each(|change| self.change(range, change));
        }
        page.changes.into_iter().for_each(|it| self.change(range, it.change));
        (self.has_begun, range.log_clock, range.is_current) =
            (true, page.log_clock, page.through == page.newest);
        // Otherwise a key may have got a new time to live in the next page.
        if !range.is_current {
            return;
        }
        while let Some((_, key)) = range.by_expiry.first().filter(|(expiry, _)| *expiry <= page.log_time) {
            let expired = delete(key);
            self.change(range, expired);
        }
        self.has_advanced |= range.current.replace(page.through) != Some(page.through);
    }

    /// Reports that all ranges are current, if that is news.
    fn confirm(&mut self, position: WatchPosition) {
        if std::mem::take(&mut self.has_advanced) {
            self.events.push_back(Mirrored::Current(position));
        }
    }

    fn change(&mut self, range: &mut MirroredRange, change: Change) {
        let before = self.keys.remove(&change.key);
        if let Some((_, Some(expiry))) = before {
            range.by_expiry.remove(&(expiry, change.key.clone()));
        }
        let Some(put) = &change.put else {
            return self.events.extend(before.map(|_| Mirrored::Gone(change.key)));
        };
        // A copy, because the key may be a slice of a long message.
        let key = Bytes::copy_from_slice(&change.key);
        range.by_expiry.extend(put.log_expiry.map(|expiry| (expiry, key.clone())));
        let lacks_value =
            put.value.is_none() && self.value_bytes_max.is_some_and(|max| put.value_bytes <= max);
        // After a move, the new group has the value of the same revision.
        let reported = if lacks_value { before.map_or(0, |(revision, _)| revision) } else { change.revision };
        self.keys.insert(key, (reported, put.log_expiry));
        if !lacks_value && before.is_none_or(|(revision, _)| revision != change.revision) {
            self.events.push_back(Mirrored::Put(change));
        }
    }
}
