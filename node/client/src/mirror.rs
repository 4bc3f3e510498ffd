//! Follows the state of a range of keys: the keys that exist, then each change and expiry.
//!
//! A mirror begins, and begins again after a gap, in three steps:
//!
//! 1. Take the newest position.
//! 2. List the keys, and read the changes from that position, until they have reached the revision of the last page of keys.
//! 3. For each key, the highest revision wins. Report what differs from the state that was reported before.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use bytes::Bytes;
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use kv_api::{
    kv::Revision,
    watch::{Change, WatchPage, WatchPosition},
};
use tokio::time::sleep;

use crate::{
    Client, Error, Scan,
    shared::in_background,
    watch::{ChangeFeed, PAGE_INTERVAL, WAIT, pause_after},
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
        let state = MirrorState {
            value_bytes_max: range.value_bytes_max.filter(|_| !range.keys_only),
            ..MirrorState::default()
        };
        let has_limit = range.limit.is_some();
        let mirror = Mirror {
            feed: ChangeFeed::new(self, range, None),
            state,
            pause: Duration::ZERO,
            is_listed: false,
        };
        let next = move |mut mirror: Mirror| async move {
            if has_limit {
                return Err(Error::Invalid("a mirror cannot have a limit".into()));
            }
            loop {
                if let Some(event) = mirror.state.events.pop_front() {
                    return Ok(Some((event, mirror)));
                }
                mirror = in_background(mirror.step()).await?;
            }
        };
        stream::try_unfold(mirror, next).boxed()
    }
}

struct Mirror {
    feed: ChangeFeed,
    state: MirrorState,
    /// Pause before the next request.
    pause: Duration,
    /// False at the start, and after a gap.
    is_listed: bool,
}

impl Mirror {
    async fn step(mut self) -> Result<Self, Error> {
        if !self.pause.is_zero() {
            sleep(self.pause).await;
        }
        let page =
            if self.is_listed { self.feed.next_page(self.state.wait()).await } else { self.list().await };
        self.pause = page.as_ref().map_or(RETRY_INTERVAL, pause_after);
        match page {
            Ok(page) => {
                let position = WatchPosition { revision: page.through, cluster: self.feed.cluster };
                self.state.add(page, position);
                self.is_listed = true;
            }
            Err(Error::Compacted { .. }) => self.is_listed = false,
            Err(error @ (Error::Unreachable { .. } | Error::Deadline { .. })) => {
                tracing::debug!(%error, "a mirror waits")
            }
            Err(error) => return Err(error),
        }
        Ok(self)
    }

    /// Reads the whole range. Returns the differences as a page.
    async fn list(&mut self) -> Result<WatchPage, Error> {
        self.feed.after = None;
        let mut page = self.feed.next_page(Duration::ZERO).await?;
        // A node that is behind must not take the mirror back.
        let mut revision = self.state.current.filter(|_| self.feed.is_stale()).unwrap_or(0);
        let (mut newest, mut from) = (BTreeMap::<Bytes, Change>::new(), None);
        let mut keep = |changes: Vec<Change>| {
            for change in changes {
                if newest.get(&change.key).is_none_or(|known| known.revision < change.revision) {
                    newest.insert(change.key.clone(), change);
                }
            }
        };
        loop {
            let keys = self.feed.keys_from(from).await?;
            keep(keys.puts);
            (from, revision) = (keys.next, keys.revision.max(revision));
            // Also between the pages, because a long listing could outlast the changes that the nodes keep.
            while page.through < revision {
                page = self.feed.next_page(PAGE_INTERVAL).await?;
                keep(std::mem::take(&mut page.changes));
            }
            if from.is_none() {
                break;
            }
        }
        let gone = self.state.keys.keys().filter(|key| !newest.contains_key(*key));
        page.changes =
            gone.map(|key| Change { key: key.clone(), revision: page.through, put: None }).collect();
        page.changes.extend(newest.into_values());
        Ok(page)
    }
}

/// What a mirror has reported, and is about to report.
#[derive(Default)]
struct MirrorState {
    value_bytes_max: Option<u64>,
    /// Revision and expiry of each key.
    keys: BTreeMap<Bytes, (Revision, Option<u32>)>,
    by_expiry: BTreeSet<(u32, Bytes)>,
    /// [`WatchPage::log_clock`] of the last page.
    log_clock: u32,
    /// Revision of the last [`Mirrored::Current`].
    current: Option<Revision>,
    events: VecDeque<Mirrored>,
}

impl MirrorState {
    /// Returns the time until a key may have expired.
    fn wait(&self) -> Duration {
        let left = self.by_expiry.first().map(|(expiry, _)| expiry.saturating_sub(self.log_clock));
        left.map_or(WAIT, |seconds| Duration::from_secs(seconds.into()).clamp(RETRY_INTERVAL, WAIT))
    }

    fn add(&mut self, page: WatchPage, position: WatchPosition) {
        page.changes.into_iter().for_each(|change| self.change(change));
        self.log_clock = page.log_clock;
        // Otherwise a key may have got a new time to live in the next page.
        if page.through != page.newest {
            return;
        }
        while let Some((_, key)) = self.by_expiry.first().filter(|(expiry, _)| *expiry <= page.log_time) {
            self.change(Change { key: key.clone(), revision: page.through, put: None });
        }
        if self.current.replace(page.through) != Some(page.through) {
            self.events.push_back(Mirrored::Current(position));
        }
    }

    fn change(&mut self, change: Change) {
        let before = self.keys.remove(&change.key);
        if let Some((_, Some(expiry))) = before {
            self.by_expiry.remove(&(expiry, change.key.clone()));
        }
        let Some(put) = &change.put else {
            return self.events.extend(before.map(|_| Mirrored::Gone(change.key)));
        };
        // A copy, because the key may be a slice of a long message.
        let key = Bytes::copy_from_slice(&change.key);
        self.by_expiry.extend(put.log_expiry.map(|expiry| (expiry, key.clone())));
        self.keys.insert(key, (change.revision, put.log_expiry));
        let lacks_value =
            put.value.is_none() && self.value_bytes_max.is_some_and(|max| put.value_bytes <= max);
        if !lacks_value && before.is_none_or(|(revision, _)| revision != change.revision) {
            self.events.push_back(Mirrored::Put(change));
        }
    }
}
