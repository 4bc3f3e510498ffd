//! Finds the group that has a key, in a store with ranges.
//!
//! All calls go to the *home* group, that of the given endpoints, until it answers [`Cause::Moved`](crate::Cause). Only
//! then does the client fetch the map. The map may be outdated at any time: each group refuses the keys that it lacks.
//!
//! | file | subject |
//! |---|---|
//! | this one | the present table, and the requests for newer maps |
//! | `table` | one map, with the connections to each group |
//! | `search` | the way of one call from group to group |

mod search;
mod table;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use kv_api::{
    cause::texts,
    kv::{KvRequest, KvResponse},
    members::BootstrapId,
    ranges::{FIRST_GROUP, GroupId, KeySpan, MapReply, MapStamp},
};
use parking_lot::{Mutex, RwLock};
use tokio::{
    sync::Notify,
    task::JoinHandle,
    time::{Instant, timeout_at},
};

pub(crate) use self::{
    search::GroupSearch,
    table::{PlacedRange, RouteTable, Sought},
};
use crate::{
    Error,
    error::mismatch,
    group::ClientInner,
    group::endpoints::{Endpoint, Route, Size},
    group::retry::Repeat,
};

/// Deadline of a request for the map in the background.
const FETCH_TIME_MAX: Duration = Duration::from_secs(5);
/// Time for the maps of further groups, after one group has answered.
const FURTHER_MAPS_TIME: Duration = Duration::from_millis(500);
/// Number of groups that are asked for their maps in one turn.
const GROUPS_IN_TURN: usize = 8;

/// The map of a client and its clones.
pub(crate) struct KeyRouter {
    /// Owner of all keys while there is no table.
    home: Arc<PlacedRange>,
    /// Number of tables so far. Without ranges, calls read only this.
    generation: AtomicU64,
    table: RwLock<Option<Arc<RouteTable>>>,
    /// Tells of each new table.
    changed: Notify,
    fetches: Mutex<MapFetches>,
}

/// Requests for maps in the background: at most one for each group.
#[derive(Default)]
struct MapFetches {
    tasks: BTreeMap<GroupId, JoinHandle<()>>,
    /// Time of the last turn, and the number of groups in all turns.
    last_turn: Option<(Instant, usize)>,
}

impl MapFetches {
    fn is_running(&self, group: GroupId) -> bool {
        self.tasks.get(&group).is_some_and(|task| !task.is_finished())
    }
}

impl Drop for MapFetches {
    fn drop(&mut self) {
        self.tasks.values().for_each(JoinHandle::abort);
    }
}

impl KeyRouter {
    pub(crate) fn new(home: Arc<ClientInner>) -> Arc<Self> {
        Arc::new(Self {
            home: PlacedRange::without_map(home),
            generation: AtomicU64::new(0),
            table: RwLock::default(),
            changed: Notify::new(),
            fetches: Mutex::default(),
        })
    }

    pub(crate) fn has_map(&self) -> bool {
        self.generation.load(Ordering::Acquire) > 0
    }

    pub(crate) fn home(&self) -> &Arc<PlacedRange> {
        &self.home
    }

    fn table(&self) -> Option<Arc<RouteTable>> {
        self.has_map().then(|| self.table.read().clone()).flatten()
    }

    /// Returns the range with this key, or this group, as far as the client knows.
    pub(crate) fn owner(&self, sought: Sought<'_>) -> Arc<PlacedRange> {
        let found = self.has_map().then(|| self.table.read().as_ref()?.owner(sought).cloned());
        found.flatten().unwrap_or_else(|| Arc::clone(&self.home))
    }

    /// Returns a look-up of keys that later maps do not change.
    pub(crate) fn owners(&self) -> impl Fn(&[u8]) -> Arc<PlacedRange> {
        let table = self.table();
        move |key| {
            Arc::clone(table.as_ref().and_then(|table| table.owner(Sought::Key(key))).unwrap_or(&self.home))
        }
    }

    /// Returns true if the map has this key or group at the same nodes as `owner`.
    pub(crate) fn is_at(&self, sought: Sought<'_>, owner: &PlacedRange) -> bool {
        !self.has_map() || self.owner(sought).has_group_of(owner)
    }

    /// Returns the parts of an interval in ascending order, at least one.
    pub(crate) fn divide(&self, span: &KeySpan) -> Vec<(KeySpan, Arc<PlacedRange>)> {
        match self.table().filter(|_| !span.is_empty()) {
            Some(table) => table.divide(span),
            None => vec![(span.clone(), self.owner(Sought::Key(&span.from)))],
        }
    }

    /// Returns the identity of the first group, which is that of the store; `None` without a map.
    pub(crate) fn store_identity(&self) -> Option<BootstrapId> {
        self.has_map().then(|| self.owner(Sought::Group(FIRST_GROUP)).identity())
    }

    /// Returns true if an interval has one unit, by the rules that the client knows.
    pub(crate) fn is_one_unit(&self, span: &KeySpan) -> bool {
        self.table().is_none_or(|table| table.is_one_unit(span))
    }

    /// Refuses an interval that has several units, by the rules that the client knows.
    pub(crate) fn check_one_unit(&self, span: &KeySpan) -> Result<(), Error> {
        if self.is_one_unit(span) { Ok(()) } else { Err(Error::Invalid(texts::spans_units(span))) }
    }

    /// Learns the rules from the group of a key. A client that has a map gets no other hint at a new rule.
    #[inline(never)]
    pub(crate) fn update_rules<'a>(
        self: &'a Arc<Self>,
        key: &'a [u8],
        until: Instant,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            if self.has_map() {
                self.follow(Sought::Key(key), until, |owner| self.update_from(owner, until)).await?;
            }
            Ok(())
        })
    }

    /// Returns a table with the maps of all groups that answer; `None`: the store has no ranges.
    #[inline(never)]
    pub(crate) fn fresh_table(
        &self,
        until: Instant,
    ) -> BoxFuture<'_, Result<Option<Arc<RouteTable>>, Error>> {
        Box::pin(async move {
            if !self.has_map() {
                let Some(reply) = fetch_map(&self.home, MapStamp::default(), until).await? else {
                    return Ok(None);
                };
                self.adopt(reply);
            }
            let groups = self.table().map(|table| table.groups()).unwrap_or_default();
            let mut answers: FuturesUnordered<_> =
                groups.into_iter().map(|group| self.update_from(group, until)).collect();
            while let Some(Err(error)) = answers.next().await {
                if answers.is_empty() {
                    return Err(error);
                }
            }
            // A group that is down has nothing that a caller could use.
            let _ = timeout_at(until.min(Instant::now() + FURTHER_MAPS_TIME), answers.count()).await;
            Ok(self.table())
        })
    }

    async fn update_from(&self, group: Arc<PlacedRange>, until: Instant) -> Result<(), Error> {
        fetch_map(&group, self.stamp(), until).await?.into_iter().for_each(|reply| self.adopt(reply));
        Ok(())
    }

    fn stamp(&self) -> MapStamp {
        self.table().map(|table| table.map().stamp()).unwrap_or_default()
    }

    /// Takes what is new in a map. The first one is of the home group, because no other one is known.
    fn adopt(&self, reply: MapReply) {
        let mut table = self.table.write();
        let next = match &*table {
            Some(table) => reply.map.and_then(|map| table.merged(&self.home, &map)),
            None => RouteTable::first(&self.home, reply),
        };
        let Some(next) = next else { return };
        self.home.set_map_stamp(next.map().stamp());
        self.home.announce_ranges();
        *table = Some(Arc::new(next));
        self.generation.fetch_add(1, Ordering::Release);
        drop(table);
        self.changed.notify_waiters();
    }

    /// Requests the map of a group, unless that is in progress. The request outlasts the call that needs it, so even calls
    /// with very short deadlines find their group in the end.
    fn ask(self: &Arc<Self>, group: &Arc<PlacedRange>) {
        let mut fetches = self.fetches.lock();
        if fetches.is_running(group.id()) {
            return;
        }
        let (router, source, known) = (Arc::downgrade(self), Arc::clone(group), self.stamp());
        let fetching = async move {
            match (fetch_map(&source, known, Instant::now() + FETCH_TIME_MAX).await, router.upgrade()) {
                (Ok(Some(reply)), Some(router)) => router.adopt(reply),
                (Err(error), _) => tracing::debug!(%error, "a group has not sent its map"),
                _ => {}
            }
        };
        fetches.tasks.insert(group.id(), tokio::spawn(fetching.boxed()));
    }

    /// Requests the maps of the next groups, unless the last turn was within `interval`.
    fn ask_in_turn(self: &Arc<Self>, interval: Duration) {
        let Some(table) = self.table() else { return };
        let mut fetches = self.fetches.lock();
        let asked = match fetches.last_turn {
            Some((at, _)) if at.elapsed() < interval => return,
            last => last.map_or(0, |(_, asked)| asked),
        };
        fetches.last_turn = Some((Instant::now(), asked.wrapping_add(GROUPS_IN_TURN)));
        drop(fetches);
        let groups = table.groups();
        let next = groups.iter().cycle().skip(asked % groups.len().max(1));
        next.take(GROUPS_IN_TURN.min(groups.len())).for_each(|group| self.ask(group));
    }
}

#[inline(never)]
fn fetch_map(
    group: &ClientInner,
    known: MapStamp,
    until: Instant,
) -> BoxFuture<'_, Result<Option<MapReply>, Error>> {
    Box::pin(async move {
        let attempt = async |endpoint: Arc<Endpoint>| {
            let connection = group.connect(&endpoint, Size::Small, until).await?;
            match connection.call(KvRequest::Map { known: known.clone() }, until).await? {
                KvResponse::Map(reply) => Ok(reply?),
                _ => Err(mismatch(&connection.endpoint)),
            }
        };
        group.run(&Route::Leader, Repeat::Read, until, attempt).await
    })
}
