//! Calls with which a client reads one version of a key piece by piece.
//!
//! `open` passes one read barrier. If the wanted bytes are more than a piece, the node keeps the version until it is
//! dropped here. A node that does not keep it, such as another one after a failure, opens the same revision.
//! After a move of the key, its node still sends the pieces. If that fails, the new group opens the same revision.

use std::{
    ops::Range,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use futures::{FutureExt as _, TryStreamExt as _, future::BoxFuture};
use kv_api::{
    KvError,
    cause::texts,
    downloads::{OpenReply, OpenRequest, check_whole_read},
    kv::{ByteRange, Consistency, GetReply, GetRequest, KvRequest, KvResponse, Revision},
    versions::{OpenedVersion, VersionChoice},
};
use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    time::{Instant, timeout_at},
};

use crate::{
    Cause, Client, Error, Value,
    download::pieces::{PieceMemory, PieceSource, PieceStream},
    error::{AttemptFailure, mismatch},
    group::connection::{KvRpc, NodeConnection},
    group::endpoints::{Endpoint, Route, Size},
    group::retry::Repeat,
    routing::{PlacedRange, Sought},
};

/// Deadline for telling a node that a download has ended. Without that, the node ends it after a time.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(5);
/// Time for moving a download to the nearby node.
const MOVE_TIME_MAX: Duration = Duration::from_secs(1);
/// Number of answers of other nodes without the version after which a piece fails. They count only while the node that has
/// kept it cannot be reached: a node that is merely slow still has it.
const MISSES_MAX: u32 = 3;

/// Returns true if `bytes` are all that a request has asked for.
pub(crate) fn is_whole(get: &GetRequest, bytes: &[u8], value_bytes: u64) -> bool {
    let wanted = get.offsets_in(value_bytes);
    bytes.len() as u64 == wanted.end - wanted.start
}

pub(crate) fn value_of(GetReply { value: bytes, revision, value_bytes, expires_at }: GetReply) -> Value {
    Value { bytes, revision, value_bytes, expires_at }
}

/// A version that nodes keep until this is dropped.
pub(crate) struct OpenVersion {
    client: Client,
    key: Bytes,
    number: u64,
    /// End of the range that is opened. A node reads ahead up to it.
    end: u64,
    /// Past revision that the caller reads.
    at: Option<Revision>,
    /// True if the version is found by its id, which it keeps when it is replaced.
    is_by_id: bool,
    /// Revision or id of the version, once it is open.
    revision: Revision,
    /// Nodes that may keep the version. The last one has answered last.
    nodes: Mutex<Vec<VersionKeeper>>,
    /// Group that is asked first for a piece.
    group: Mutex<Arc<PlacedRange>>,
    /// True if the key has moved to a group that lacks the version.
    is_left_behind: AtomicBool,
    runtime: Handle,
}

/// A node that may keep a version.
struct VersionKeeper {
    group: Arc<PlacedRange>,
    endpoint: Arc<Endpoint>,
}

impl OpenVersion {
    pub(crate) fn new(client: &Client, get: &GetRequest) -> Self {
        Self {
            client: client.clone(),
            key: get.key.clone(),
            number: client.inner.random(),
            end: get.offsets_in(u64::MAX).end,
            at: get.at_revision,
            revision: 0,
            is_by_id: false,
            nodes: Mutex::default(),
            group: Mutex::new(Arc::clone(client.router.home())),
            is_left_behind: AtomicBool::new(false),
            runtime: Handle::current(),
        }
    }

    /// Reads all that a get asks for into memory.
    #[inline(never)]
    pub(crate) fn read_all<'a>(
        client: &'a Client,
        get: &'a GetRequest,
        until: Instant,
    ) -> BoxFuture<'a, Result<Option<Value>, Error>> {
        Box::pin(async move {
            let (mut kept, memory) = (Self::new(client, get), PieceMemory::default());
            let Some(opened) = kept.open(get, memory.piece_bytes(), until).await? else {
                return Ok(None);
            };
            let version = value_of(opened.found);
            if is_whole(get, &version.bytes, version.value_bytes) {
                return Ok(Some(version));
            }
            let range = get.offsets_in(version.value_bytes);
            check_whole_read(&range, version.value_bytes).map_err(Error::invalid)?;
            let mut all = BytesMut::with_capacity((range.end - range.start) as usize);
            let reading = Arc::new(kept).pieces(range, &memory).try_for_each(|piece| {
                all.extend_from_slice(&piece);
                std::future::ready(Ok(()))
            });
            let late = |_| Error::Deadline {
                may_have_happened: false,
                last: "the value has not arrived in time".into(),
            };
            match client.deadline {
                Some(_) => timeout_at(until, reading).await.map_err(late)??,
                None => reading.await?,
            }
            Ok(Some(Value { bytes: all.freeze(), ..version }))
        })
    }

    /// Finds the version.
    pub(crate) async fn open(
        &mut self,
        get: &GetRequest,
        whole_bytes_max: u32,
        until: Instant,
    ) -> Result<Option<OpenReply>, Error> {
        let bytes_max = get.range.map_or(u64::MAX, |range| range.length).min(whole_bytes_max.into());
        let this = &*self;
        let call = |group: Arc<PlacedRange>| async move {
            let attempt = async |endpoint: Arc<Endpoint>| {
                let connection = group.connect(&endpoint, Size::of(bytes_max), until).await?;
                connection.limits.check_stored_key(&get.key)?;
                this.open_at(&group, &endpoint, &connection, get.clone(), whole_bytes_max, until).await
            };
            let found = group.run(&this.client.read_route(&group), Repeat::Read, until, attempt).await?;
            Ok((found, group))
        };
        let (found, group) = this.client.router.follow(Sought::Key(&get.key), until, call).await?;
        *self.group.get_mut() = group;
        Ok(found.inspect(|opened: &OpenReply| self.revision = opened.found.revision))
    }

    /// Finds a version or delete marker in a bucket that keeps them.
    pub(crate) async fn choose(
        &mut self,
        get: &GetRequest,
        choice: VersionChoice,
        whole_bytes_max: u32,
    ) -> Result<Option<OpenedVersion>, Error> {
        let bytes_max = get.range.map_or(u64::MAX, |range| range.length).min(whole_bytes_max.into());
        let until = self.client.until_for(bytes_max);
        let request = &OpenRequest { get: get.clone(), download: self.number, whole_bytes_max };
        let this = &*self;
        let call = |group: Arc<PlacedRange>| async move {
            let attempt = async |endpoint: Arc<Endpoint>| {
                let connection = group.connect(&endpoint, Size::of(bytes_max), until).await?;
                connection.limits.check_stored_key(&get.key)?;
                this.choose_at(&group, &endpoint, &connection, request, choice, until).await
            };
            let found = group.run(&this.client.read_route(&group), Repeat::Read, until, attempt).await?;
            Ok((found, group))
        };
        let (found, group) = this.client.router.follow(Sought::Key(&get.key), until, call).await?;
        *self.group.get_mut() = group;
        self.is_by_id = true;
        Ok(found.inspect(|version: &OpenedVersion| self.revision = version.facts.id))
    }

    async fn choose_at(
        &self,
        group: &Arc<PlacedRange>,
        endpoint: &Arc<Endpoint>,
        connection: &NodeConnection<KvRpc>,
        request: &OpenRequest,
        choice: VersionChoice,
        until: Instant,
    ) -> Result<Option<OpenedVersion>, AttemptFailure> {
        // Before the call, whose answer may never arrive.
        self.record(group, endpoint, true);
        let response =
            connection.call(KvRequest::OpenVersion { request: request.clone(), choice }, until).await?;
        let KvResponse::OpenVersion(version) = response else { return Err(mismatch(&connection.endpoint)) };
        let found = version.iter().flatten().next().map(|version| &version.opened.found);
        self.record(
            group,
            endpoint,
            found.is_some_and(|it| !is_whole(&request.get, &it.value, it.value_bytes)),
        );
        Ok(version?)
    }

    async fn open_at(
        &self,
        group: &Arc<PlacedRange>,
        endpoint: &Arc<Endpoint>,
        connection: &NodeConnection<KvRpc>,
        get: GetRequest,
        whole_bytes_max: u32,
        until: Instant,
    ) -> Result<Option<OpenReply>, AttemptFailure> {
        // Before the call, whose answer may never arrive.
        self.record(group, endpoint, true);
        let request = OpenRequest { get: get.clone(), download: self.number, whole_bytes_max };
        let KvResponse::Read(found) = connection.call(KvRequest::Read { request }, until).await? else {
            return Err(mismatch(&connection.endpoint));
        };
        let is_kept = matches!(&found, Ok(Some(OpenReply { found, .. })) if !is_whole(&get, &found.value, found.value_bytes));
        self.record(group, endpoint, is_kept);
        Ok(found?)
    }

    /// Makes the nearby node of a client keep the version, if another node has opened it, for example during an election.
    /// The download then does not end with that other node.
    #[inline(never)]
    pub(crate) fn move_nearby(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let group = self.group.lock().clone();
            let Some(nearby) = self.client.nearby_endpoint(&group) else { return };
            if self.nodes.lock().last().is_none_or(|keeper| Arc::ptr_eq(&keeper.endpoint, &nearby)) {
                return;
            }
            let (until, first_byte) = (Instant::now() + MOVE_TIME_MAX, ByteRange { offset: 0, length: 1 });
            let moving = async {
                let connection = group.connect(&nearby, Size::Small, until).await?;
                self.continue_at(&group, &nearby, &connection, first_byte, until).await
            };
            if !matches!(moving.await, Ok(Some(_))) {
                // The nearby node may keep it nevertheless, but is not asked first.
                self.nodes.lock().sort_by_key(|node| !Arc::ptr_eq(&node.endpoint, &nearby));
            }
        })
    }

    fn record(&self, group: &Arc<PlacedRange>, endpoint: &Arc<Endpoint>, may_keep: bool) {
        let mut nodes = self.nodes.lock();
        nodes.retain(|node| node.endpoint.address != endpoint.address);
        nodes.extend(
            may_keep.then(|| VersionKeeper { group: Arc::clone(group), endpoint: Arc::clone(endpoint) }),
        );
    }

    /// Returns the bytes in a range of the version.
    pub(crate) fn pieces(self: Arc<Self>, range: Range<u64>, memory: &PieceMemory) -> PieceStream {
        let group = self.group.lock().clone();
        // The node of a gateway may have been too slow to open the version. If it keeps it, too, no other node can cut the download.
        let source = if group.own_node.is_some() {
            self.record(&group, &group.first_endpoint(), true);
            PieceSource::OwnNode
        } else {
            PieceSource::Distant
        };
        memory.read(range, source, move |piece| Arc::clone(&self).read(piece))
    }

    #[inline(never)]
    fn read(self: Arc<Self>, piece: Range<u64>) -> BoxFuture<'static, Result<Bytes, Error>> {
        Box::pin(async move {
            let range = ByteRange { offset: piece.start, length: piece.end - piece.start };
            let (group, time) =
                (self.group.lock().clone(), Instant::now()..self.client.until_for(range.length));
            let may_leave = || !self.is_left_behind.load(Ordering::Relaxed);
            let read = {
                let reading = pin!(self.read_in(&group, range));
                self.client.router.attend(&group, Sought::Key(&self.key), time, &may_leave, reading).await
            };
            match read {
                Err(error) if error.is_moved() => self.read_moved(&group, range).await,
                read => read,
            }
        })
    }

    /// Reads a piece from the present group of the key. If that lacks the version, only the `former` one can help: its
    /// node may just have been slow.
    #[inline(never)]
    fn read_moved<'a>(
        &'a self,
        former: &'a Arc<PlacedRange>,
        range: ByteRange,
    ) -> BoxFuture<'a, Result<Bytes, Error>> {
        Box::pin(async move {
            let call = |group| async move {
                let piece = self.read_in(&group, range).await?;
                *self.group.lock() = group;
                Ok(piece)
            };
            match self
                .client
                .router
                .follow(Sought::Key(&self.key), self.client.until_for(range.length), call)
                .await
            {
                Err(error) if error.cause() == Some(Cause::Replaced) => {
                    self.is_left_behind.store(true, Ordering::Relaxed);
                    self.read_in(former, range).await.map_err(|_| error)
                }
                read => read,
            }
        })
    }

    /// Reads a piece from one group. It counts as replaced only after each node that may keep the version was asked.
    #[inline(never)]
    fn read_in<'a>(
        &'a self,
        group: &'a Arc<PlacedRange>,
        range: ByteRange,
    ) -> BoxFuture<'a, Result<Bytes, Error>> {
        Box::pin(async move {
            let last = |nodes: &[VersionKeeper]| {
                nodes
                    .iter()
                    .rfind(|node| node.group.has_group_of(group))
                    .map(|node| node.endpoint.address.clone())
            };
            // Bounds the rounds: the reads of other pieces add nodes while they ask them.
            let mut asked = Vec::new();
            let mut keeper = last(&self.nodes.lock());
            loop {
                let error = match self.read_preferring(group, keeper.clone(), range).await {
                    Err(error) if error.cause() == Some(Cause::Replaced) => error,
                    read => return read,
                };
                asked.extend(keeper);
                let mut nodes = self.nodes.lock();
                // So the next pieces begin with a node that has not failed.
                nodes.sort_by_key(|node| !asked.contains(&node.endpoint.address));
                keeper = last(&nodes).filter(|next| !asked.contains(next));
                if keeper.is_none() {
                    return Err(error);
                }
            }
        })
    }

    /// Reads a piece from the node that keeps the version, or from another one while that does not answer.
    async fn read_preferring(
        &self,
        group: &Arc<PlacedRange>,
        keeper: Option<String>,
        range: ByteRange,
    ) -> Result<Bytes, Error> {
        let (client, misses, is_keeper_lost) = (&self.client, AtomicU32::new(0), AtomicBool::new(false));
        let until = client.until_for(range.length);
        let is_keeper =
            |endpoint: &Endpoint| keeper.as_ref().is_none_or(|keeper| *keeper == endpoint.address);
        let ask = async |endpoint: &Arc<Endpoint>| {
            let connection = group.connect(endpoint, Size::Bulk, until).await?;
            let reading = |latest| self.read_at(&connection, range, latest);
            let mut found = endpoint.while_bytes_move(until, reading).await?;
            if found.is_none() {
                found = self.continue_at(group, endpoint, &connection, range, until).await?;
            }
            let is_last = || {
                is_keeper(endpoint)
                    || is_keeper_lost.load(Ordering::Relaxed)
                        && misses.fetch_add(1, Ordering::Relaxed) + 1 >= MISSES_MAX
            };
            match found {
                Some(piece) if piece.len() as u64 == range.length => Ok(piece),
                Some(_) => Err(mismatch(&connection.endpoint)),
                None if is_last() => Err(AttemptFailure::Final(Error::Failed(texts::replaced()))),
                None => Err(AttemptFailure::Again("this node does not have the version")),
            }
        };
        let attempt = async |endpoint: Arc<Endpoint>| {
            let answer = ask(&endpoint).await;
            if is_keeper(&endpoint) {
                let is_lost = matches!(
                    answer,
                    Err(AttemptFailure::Connect(_) | AttemptFailure::NotSent(_) | AttemptFailure::Lost(_))
                );
                is_keeper_lost.store(is_lost, Ordering::Relaxed);
            }
            answer
        };
        let route = keeper.clone().map_or_else(|| client.read_route(group), Route::Preferring);
        group.run(&route, Repeat::Read, until, attempt).await
    }

    /// Returns a piece; `None` if this node does not keep the version.
    async fn read_at(
        &self,
        connection: &NodeConnection<KvRpc>,
        range: ByteRange,
        until: Instant,
    ) -> Result<Option<Bytes>, AttemptFailure> {
        let request = KvRequest::Piece { key: self.key.clone(), download: self.number, range };
        match connection.call(request, until).await? {
            KvResponse::Piece(found) => {
                Ok(found?.filter(|found| found.revision == self.revision).map(|found| found.value))
            }
            _ => Err(mismatch(&connection.endpoint)),
        }
    }

    /// Makes a node keep the version, and returns a piece; `None` if the node no longer has the version.
    #[inline(never)]
    fn continue_at<'a>(
        &'a self,
        group: &'a Arc<PlacedRange>,
        endpoint: &'a Arc<Endpoint>,
        connection: &'a NodeConnection<KvRpc>,
        range: ByteRange,
        until: Instant,
    ) -> BoxFuture<'a, Result<Option<Bytes>, AttemptFailure>> {
        Box::pin(async move {
            let (key, consistency) = (self.key.clone(), self.client.consistency);
            let length = self.end.saturating_sub(range.offset).max(range.length);
            let rest = GetRequest {
                key,
                consistency,
                range: Some(ByteRange { length, ..range }),
                at_revision: self.at,
            };
            let opened = if self.is_by_id {
                let request = OpenRequest { get: rest, download: self.number, whole_bytes_max: 0 };
                let same = VersionChoice::Id(self.revision);
                self.choose_at(group, endpoint, connection, &request, same, until).await.map(drop)
            } else {
                let same = GetRequest { at_revision: self.at.or(Some(self.revision)), ..rest };
                self.open_at(group, endpoint, connection, same, 0, until).await.map(drop)
            };
            match opened {
                Ok(()) => self.read_at(connection, range, until).await,
                Err(AttemptFailure::Answered(KvError::Compacted { .. })) => Ok(None),
                Err(failure) if failure.is_moved() && self.is_left_behind.load(Ordering::Relaxed) => Ok(None),
                Err(AttemptFailure::Answered(KvError::Invalid(why))) if consistency == Consistency::Stale => {
                    // This node has not received the revision yet.
                    Err(KvError::unavailable(why).into())
                }
                Err(failure) => Err(failure),
            }
        })
    }
}

impl Drop for OpenVersion {
    fn drop(&mut self) {
        for VersionKeeper { group, endpoint } in self.nodes.get_mut().drain(..) {
            let request = KvRequest::Close { key: self.key.clone(), download: self.number };
            self.runtime.spawn(
                async move {
                    let until = Instant::now() + CLOSE_TIME_MAX;
                    let closing = async {
                        group.connect(&endpoint, Size::Bulk, until).await?.call(request, until).await
                    };
                    if let Err(failure) = closing.await {
                        tracing::debug!(?failure, "a node keeps a download until it is idle");
                    }
                }
                .boxed(),
            );
        }
    }
}
