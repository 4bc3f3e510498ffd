//! Fetches the changes of one range from one group, for watches and mirrors.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures::{
    FutureExt as _, StreamExt as _, TryStreamExt as _,
    future::{AbortHandle, Abortable, BoxFuture, abortable},
    stream::{self, FuturesUnordered},
};
use kv_api::{
    cause::texts,
    kv::{Consistency, KvRequest, KvResponse, Revision},
    members::BootstrapId,
    ranges::{GroupId, KeySpan},
    watch::{Change, FeedChange, FeedPage, KeysPage, WATCHED_VALUE_BYTES_MAX, WatchPosition, WatchRequest},
};
use tokio::time::Instant;

use crate::{
    Client, Error, Scan,
    error::{AttemptFailure, mismatch},
    group::call::{GroupCall, reply_of},
    group::endpoints::{Endpoint, Route, Size},
    group::in_background,
    group::retry::{Repeat, SILENCE_MAX},
    object::object_of_part,
    routing::{GroupSearch, PlacedRange, Sought},
};

/// Time for which a node keeps a call without a change. A node that has died silently is noticed so much later.
pub(crate) const WAIT: Duration = Duration::from_secs(10);
/// The same for the calls of a client beyond [`SHORT_WAITS_MAX`](crate::group::SHORT_WAITS_MAX). Each call costs a node
/// as much as five short puts, and the answers to the first calls show that it lives.
const LONG_WAIT: Duration = Duration::from_secs(50);
/// Pause after a page with the newest changes, so that a busy range has pages with several.
pub(crate) const PAGE_INTERVAL: Duration = Duration::from_millis(5);
/// Maximum number of values that a feed reads at a time from the new group of their keys.
const MOVED_READS_MAX: usize = 16;

/// A range, and the position up to which its changes were fetched.
#[derive(Clone)]
pub(crate) struct ChangeFeed {
    client: Client,
    range: Scan,
    /// Group that is asked. It may have handed the keys over after the position.
    group: Arc<PlacedRange>,
    /// `None`: the first page begins at the newest revision.
    pub(crate) after: Option<Revision>,
    /// Identity of the store.
    pub(crate) cluster: Option<BootstrapId>,
    /// True if it also asks for the changes of old versions.
    is_detailed: bool,
}

impl ChangeFeed {
    /// Returns a feed from the home group.
    pub(crate) fn new(
        client: &Client,
        range: Scan,
        after: Option<Revision>,
        cluster: Option<BootstrapId>,
    ) -> Self {
        let group = Arc::clone(client.router.home());
        Self { client: client.clone(), range, group, after, cluster, is_detailed: false }
    }

    pub(crate) fn with_details(self, is_detailed: bool) -> Self {
        Self { is_detailed, ..self }
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    pub(crate) fn span(&self) -> KeySpan {
        self.range.span()
    }

    pub(crate) fn linearizable(&self) -> Self {
        Self { client: self.client.linearizable(), ..self.clone() }
    }

    fn part(&self, (span, group): (KeySpan, Arc<PlacedRange>)) -> Self {
        Self { client: self.client.clone(), range: self.range.within(span), group, ..*self }
    }

    /// Returns true if the client has a map, and the group was chosen without one.
    pub(crate) fn needs_place(&self) -> bool {
        !self.group.is_from_map() && self.client.router.has_map()
    }

    /// Returns a feed from the present owner of each part.
    pub(crate) fn placed(&self) -> Vec<Self> {
        self.client.router.divide(&self.span()).into_iter().map(|part| self.part(part)).collect()
    }

    /// Returns true if both ask the same group for the same keys.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        self.range == other.range && self.group.has_group_of(&other.group)
    }

    /// Returns one feed for both, from the earlier position; `None` unless they are neighbours in one group.
    pub(crate) fn joined(&self, other: &Self) -> Option<Self> {
        let (low, high) = if self.range.from < other.range.from { (self, other) } else { (other, self) };
        (low.range.to.as_ref() == Some(&high.range.from) && low.group.has_group_of(&high.group)).then(|| {
            let span = KeySpan { from: low.range.from.clone(), to: high.range.to.clone() };
            Self { after: low.after.min(high.after), ..self.part((span, Arc::clone(&self.group))) }
        })
    }

    /// Waits for a newer map, after the group has refused the feed.
    pub(crate) async fn pause(&self, search: &mut GroupSearch) -> Result<(), Error> {
        search.pause(&self.client.router, &self.group).await
    }

    /// Returns the feeds that have the next changes, after the group has refused this one. Needs a map.
    #[inline(never)]
    pub(crate) fn successors(&self) -> BoxFuture<'_, Result<Vec<Self>, Error>> {
        Box::pin(async move {
            let (router, span) = (&self.client.router, self.span());
            let group = router.owner(Sought::Group(self.group.id()));
            let is_removed = self.group.is_from_map() && group.id() != self.group.id();
            let Some(after) = self.after.filter(|_| !is_removed && !span.is_empty()) else {
                return Ok(self.placed());
            };
            // A restored group may have lost changes, and gives their revisions to others.
            if !group.identity().may_be(self.group.identity()) {
                return Err(Error::ForeignCluster { endpoint: group.endpoint_addresses().join(", ") });
            }
            let parts = match self.locate(&group, after).await {
                Err(error) if error.is_moved() => vec![(span, group.id())],
                parts => parts?,
            };
            let known = |id| Some(router.owner(Sought::Group(id))).filter(|group| group.id() == id);
            if parts.iter().any(|(_, id)| known(*id).is_none()) {
                router.fresh_table(self.client.until()).await?;
            }
            let feeds = parts.into_iter().map(|(span, id)| Some(self.part((span, known(id)?))));
            // The group that had the next changes was removed.
            feeds.collect::<Option<_>>().ok_or(Error::Compacted { oldest: after.saturating_add(1) })
        })
    }

    /// Returns true if the group has owned all keys of the feed since its position, or if their changes are lost anyway.
    pub(crate) async fn is_after_arrival(&self) -> Result<bool, Error> {
        match self.clone().with_details(true).next_page(Duration::ZERO).await {
            Err(Error::Compacted { .. }) => Ok(true),
            Err(error) if error.is_moved() => Ok(false),
            page => Ok(!page?.has_handover),
        }
    }

    /// Returns true if this is a feed of the home group, and only its member with this address has the next changes.
    pub(crate) async fn is_only_on(&self, address: &str) -> Result<bool, Error> {
        if !self.group.has_group_of(self.client.router.home()) {
            return Ok(false);
        }
        let until = || self.client.until().min(Instant::now() + SILENCE_MAX);
        let call = GroupCall::read(self.client.read_route(&self.group), Size::Small, until());
        let mut members = call.send(&self.group, &|_| Ok(KvRequest::Nodes {}), reply_of!(Nodes)).await?;
        if members.extract_if(.., |member| member == address).count() == 0 {
            return Ok(false);
        }
        let ask =
            |member: String| async move { self.ask(&Route::Only(member), Duration::ZERO, until()).await };
        let others: FuturesUnordered<_> = members.into_iter().map(ask).collect();
        if others.any(|answer| std::future::ready(answer.is_ok())).await {
            return Ok(false);
        }
        match ask(address.into()).await {
            Ok(_) => Ok(true),
            // They are lost anyway, or in another group.
            Err(error) if matches!(error, Error::Compacted { .. }) || error.is_moved() => Ok(false),
            Err(_) => {
                Err(Error::Unreachable { endpoints: vec![address.into()], last: texts::member_needed() })
            }
        }
    }

    async fn locate(&self, group: &PlacedRange, after: Revision) -> Result<Vec<(KeySpan, GroupId)>, Error> {
        let (span, until) = (self.span(), self.client.until());
        let take = |response| match response {
            KvResponse::Locate(Ok(parts)) if !is_division(&span, &parts) => None,
            KvResponse::Locate(reply) => Some(reply),
            _ => None,
        };
        let call = GroupCall::read(self.client.read_route(group), Size::Small, until);
        call.send(group, &|_| Ok(KvRequest::Locate { span: span.clone(), after }), &take).await
    }

    /// Returns the newest position of the node at the first endpoint.
    pub(crate) async fn nearby_position(&self) -> Result<WatchPosition, Error> {
        let route = self.group.all_addresses().into_iter().next().map_or(Route::First, Route::Only);
        let (page, cluster) = self.ask(&route, Duration::ZERO, self.client.until()).await?;
        Ok(WatchPosition { revision: page.through, cluster })
    }

    /// Returns true if a node may answer although it is behind.
    pub(crate) fn is_stale(&self) -> bool {
        self.client.consistency == Consistency::Stale
    }

    fn request(&self) -> Result<WatchRequest, Error> {
        let Scan { from, to, keys_only, value_bytes_max, is_reverse, at_revision, .. } = self.range.clone();
        if is_reverse || at_revision.is_some() {
            return Err(Error::Invalid("changes cannot be read in reverse, or at a past revision".into()));
        }
        // The node refuses too long values, and names its limit.
        let limited = |bytes| u32::try_from(bytes).unwrap_or(WATCHED_VALUE_BYTES_MAX + 1);
        let value_bytes_max = value_bytes_max.filter(|_| !keys_only).map(limited);
        Ok(WatchRequest {
            from,
            to,
            after: self.after,
            wait_ms: 0,
            value_bytes_max,
            consistency: self.client.consistency,
            has_old_versions: self.is_detailed,
            changes_max: if self.is_detailed { self.range.page_items } else { 0 },
        })
    }

    /// Returns the next page, after `wait` if nothing changes. [`WAIT`] may become [`LONG_WAIT`].
    #[inline(never)]
    pub(crate) fn next_page(&mut self, wait: Duration) -> BoxFuture<'_, Result<FeedPage, Error>> {
        Box::pin(async move {
            let group = Arc::clone(&self.group);
            let short_wait = (wait == WAIT).then(|| group.short_waits.try_acquire());
            let wait = if matches!(short_wait, Some(Err(_))) { LONG_WAIT } else { wait };
            let answer = {
                let (route, time) =
                    (self.client.read_route(&group), Instant::now() + wait..self.client.until() + wait);
                // Only this group has the changes up to its hand-over.
                let sought = self.after.map_or(Sought::Key(&self.range.from), |_| Sought::Group(group.id()));
                let asking = pin!(self.ask(&route, wait, time.end));
                self.client.router.attend(&group, sought, time, &|| true, asking).await
            };
            let (mut page, cluster) = match answer {
                Err(Error::Compacted { oldest }) => self.ask_all(oldest).await?,
                answer => answer?,
            };
            // Each page from before a hand-over is behind its group.
            if page.through < page.newest && self.client.router.has_map() {
                self.add_moved_values(&mut page.changes).await?;
            }
            self.after = Some(page.through);
            // A node may tell less about its cluster than an earlier one.
            self.cluster = [self.cluster, cluster].into_iter().flatten().max_by_key(|cluster| cluster.number);
            page.changes.retain(|it| self.shows(&it.change));
            Ok(page)
        })
    }

    /// Adds the requested values that the group has deleted after a move. No later change would bring them.
    async fn add_moved_values(&self, changes: &mut [FeedChange]) -> Result<(), Error> {
        let Some(bytes_max) = self.request()?.value_bytes_max else { return Ok(()) };
        let of_keys = changes.iter_mut().filter(|it| !it.is_old_version);
        let last: BTreeMap<_, _> = of_keys.map(|it| (it.change.key.clone(), &mut it.change)).collect();
        let (client, mut reads) = (&self.client.raw(), Vec::new());
        for (key, Change { revision, put, .. }) in last {
            if let Some(put) =
                put.as_mut().filter(|put| put.value.is_none() && put.value_bytes <= u64::from(bytes_max))
            {
                let reading = async move {
                    let found = client.get_range(key, 0, put.value_bytes).await?;
                    put.value = found.filter(|found| found.revision == *revision).map(|found| found.bytes);
                    Ok::<_, Error>(())
                };
                reads.push(reading);
            }
        }
        stream::iter(reads).buffer_unordered(MOVED_READS_MAX).try_collect().await
    }

    /// Asks each node once for changes that one of them no longer has. A detailed feed gets a gap only if all members lack
    /// them, because its operator then gives them up.
    async fn ask_all(&self, mut oldest: Revision) -> Result<(FeedPage, Option<BootstrapId>), Error> {
        let until = || self.client.until().min(Instant::now() + SILENCE_MAX);
        // A new client has not learnt the members yet.
        let call = GroupCall::read(self.client.read_route(&self.group), Size::Small, until());
        let members = match call.send(&self.group, &|_| Ok(KvRequest::Nodes {}), reply_of!(Nodes)).await {
            Err(error) if self.is_detailed => return Err(error),
            members => members.unwrap_or_default(),
        };
        let addresses = BTreeSet::from_iter([self.group.all_addresses(), members.clone()].concat());
        let ask = |address: String| async move {
            let answer = self.ask(&Route::Only(address.clone()), Duration::ZERO, until()).await;
            (address, answer)
        };
        let mut answers: FuturesUnordered<_> = addresses.into_iter().map(ask).collect();
        let mut silent = members.clone();
        let mut other_names = 0;
        while let Some((address, answer)) = answers.next().await {
            match answer {
                Ok((page, cluster)) if Some(page.through) > self.after => return Ok((page, cluster)),
                Err(Error::Compacted { oldest: other }) => oldest = oldest.min(other),
                // A node that is behind may know nothing about the gap.
                _ => continue,
            }
            silent.retain(|member| *member != address);
            other_names += usize::from(!members.contains(&address));
        }
        // Behind a port mapping, all members answer under other addresses than their own.
        let is_mapped = silent == members && other_names >= members.len();
        if self.is_detailed && !silent.is_empty() && !is_mapped {
            return Err(Error::Unreachable { endpoints: silent, last: texts::member_needed() });
        }
        Err(Error::Compacted { oldest })
    }

    #[inline(never)]
    fn ask<'a>(
        &'a self,
        route: &'a Route,
        wait: Duration,
        until: Instant,
    ) -> BoxFuture<'a, Result<(FeedPage, Option<BootstrapId>), Error>> {
        Box::pin(async move {
            let (request, wait_end) = (self.request()?, Instant::now() + wait);
            let attempt = async |endpoint: Arc<Endpoint>| {
                let connection = self.group.connect(&endpoint, Size::Waiting, until).await?;
                let cluster = self.client.router.store_identity().or(connection.cluster());
                let is_foreign = self.cluster.zip(cluster).is_some_and(|(ours, theirs)| !ours.may_be(theirs));
                let wait_ms = wait_end.saturating_duration_since(Instant::now()).as_millis() as u32;
                let request =
                    WatchRequest { wait_ms: if is_foreign { 0 } else { wait_ms }, ..request.clone() };
                let KvResponse::Watch(page) = connection.call(KvRequest::Watch { request }, until).await?
                else {
                    return Err(mismatch(&connection.endpoint));
                };
                match page.map_err(AttemptFailure::from) {
                    // Without a map, only this answer shows that the node may be of another group of the same store.
                    Err(failure) if failure.is_moved() && !self.group.is_from_map() => Err(failure),
                    _ if is_foreign => Err(AttemptFailure::Final(Error::ForeignCluster {
                        endpoint: endpoint.address.clone(),
                    })),
                    page => Ok((page?, cluster)),
                }
            };
            self.group
                .run_within(route, Repeat::Read, wait_end.min(Instant::now() + WAIT)..until, attempt)
                .await
        })
    }

    /// Lists the keys from `from` on, as of the position or later.
    pub(crate) async fn keys_from(&self, from: Option<Bytes>) -> Result<KeysPage, Error> {
        let (mut request, until) = (self.request()?, self.client.until());
        request.from = from.unwrap_or(request.from);
        let attempt = async |endpoint: Arc<Endpoint>| {
            let connection = self.group.connect(&endpoint, Size::Bulk, until).await?;
            match connection.call(KvRequest::WatchedKeys { request: request.clone() }, until).await? {
                KvResponse::WatchedKeys(page) => Ok(page?),
                _ => Err(mismatch(&connection.endpoint)),
            }
        };
        let mut page =
            self.group.run(&self.client.read_route(&self.group), Repeat::Read, until, attempt).await?;
        page.puts.retain(|put| self.shows(put));
        Ok(page)
    }

    /// Returns false for all keys that have the form of a part. Parts come before their header, so it cannot tell which ones are.
    fn shows(&self, change: &Change) -> bool {
        self.client.is_raw || object_of_part(&change.key).is_none()
    }
}

/// `is_current`: the page has reached the newest revision.
pub(crate) fn pause_after(changes: usize, is_current: bool) -> Duration {
    if changes > 0 && is_current { PAGE_INTERVAL } else { Duration::ZERO }
}

/// Returns true if these parts follow each other, and have exactly the keys of the interval.
fn is_division(span: &KeySpan, parts: &[(KeySpan, GroupId)]) -> bool {
    let mut end = Some(&span.from);
    parts.iter().all(|(part, _)| {
        std::mem::replace(&mut end, part.to.as_ref()) == Some(&part.from) && !part.is_empty()
    }) && end == span.to.as_ref()
}

/// The first key of a feed, and the result of its request.
type FeedRequest<T> = Abortable<BoxFuture<'static, (Bytes, Result<T, Error>)>>;

/// Requests of feeds, by their first keys. Each has a task, and a state `S` that stays with the caller.
pub(crate) struct FeedTasks<S, T> {
    states: BTreeMap<Bytes, (S, AbortHandle)>,
    requests: FuturesUnordered<FeedRequest<T>>,
}

impl<S, T> Default for FeedTasks<S, T> {
    fn default() -> Self {
        Self { states: BTreeMap::new(), requests: FuturesUnordered::new() }
    }
}

impl<S, T: Send + 'static> FeedTasks<S, T> {
    pub(crate) fn start(
        &mut self,
        from: Bytes,
        state: S,
        request: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) {
        let key = from.clone();
        let (request, handle) = abortable(in_background(request.boxed()).map(|result| (key, result)).boxed());
        self.requests.push(request);
        self.states.insert(from, (state, handle));
    }

    /// Ends a request. Its result is dropped, even if it has arrived.
    pub(crate) fn cancel(&mut self, from: &Bytes) {
        self.states.remove(from).into_iter().for_each(|(_, handle)| handle.abort());
    }

    pub(crate) fn len(&self) -> usize {
        self.states.len()
    }

    pub(crate) fn get(&self, from: &Bytes) -> Option<&S> {
        self.states.get(from).map(|(state, _)| state)
    }

    pub(crate) fn start_before(&self, key: &Bytes) -> Option<Bytes> {
        self.states.range::<Bytes, _>(..key).next_back().map(|(from, _)| from.clone())
    }

    pub(crate) fn states(&self) -> impl Iterator<Item = &S> {
        self.states.values().map(|(state, _)| state)
    }

    /// Waits for the end of any request. At least one must run.
    pub(crate) fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<(S, Result<T, Error>)> {
        while let Some(ended) = ready!(self.requests.poll_next_unpin(context)) {
            if let Ok((from, result)) = ended
                && let Some((state, _)) = self.states.remove(&from)
            {
                return Poll::Ready((state, result));
            }
        }
        Poll::Pending
    }
}
