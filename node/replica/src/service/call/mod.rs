//! Context of one request of a client, and the way in which its handler reads from the store.

mod cold_reads;
mod long_work;
mod page_turns;

use std::any::type_name_of_val;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use futures::future::BoxFuture;
use kv_api::KvError;
use kv_api::audit::Auditor;
use kv_api::blocking::{run_blocking, run_blocking_as};
use kv_api::erased::{AnyValue, TypedFuture, erase};
use kv_api::kv::Consistency;
use kv_api::ranges::KeySpan;
use kv_api::transport::ReplyMemory;
use kv_api::users::{Principal, UserRole};
use kv_lsm::{Store, StoreError};
use tokio::task::JoinError;

pub(super) use cold_reads::{ColdReads, unless_cold};
pub(super) use long_work::{LongWork, yield_processor};
pub(super) use page_turns::PageTurns;

use super::errors::{read_result, to_wire};
use super::shared::Shared;
use crate::healing::reads::{Healable, HealedRead, healable};
use crate::raft::Healing;

type ErasedRead = Arc<dyn Fn(&Shared, &Attempt) -> Result<AnyValue, StoreError> + Send + Sync>;

/// One request: its node, its user, and the memory for its reply. Clones share the memory.
#[derive(Clone, Debug)]
pub struct ClientCall {
    shared: Arc<Shared>,
    /// `None`: a job, or a client without a token in an open store.
    user: Option<Arc<Principal>>,
    /// Address of the client; `None`: the call comes from within this node.
    address: Option<Arc<str>>,
    /// True if the client can follow keys to other groups.
    pub(super) has_map: bool,
    pub(super) memory: ReplyMemory,
}

/// Threads on which a read runs, unless it waits for object storage.
#[derive(Clone, Copy, Debug)]
pub(super) enum Threads {
    /// The pool for blocking work.
    Blocking,
    /// The same for a page of keys. Without reserved memory, it waits for its turn.
    Page,
    /// The few threads for work that takes milliseconds of processor time.
    LongWork,
}

/// One attempt of a read.
pub(super) struct Attempt {
    memory: ReplyMemory,
    /// Start of an attempt that may wait for object storage. It reserves memory only at its end: otherwise, local
    /// reads would wait for this memory.
    pub cold_since: Option<Instant>,
    /// Memory that such an attempt needs, in bytes.
    needed: AtomicU64,
}

impl Attempt {
    /// Reserves `bytes` for the whole reply. Returns false if they are not free now.
    pub(super) fn try_reserve(&self, bytes: u64) -> bool {
        self.needed.store(bytes, Ordering::Relaxed);
        self.cold_since.is_some() || self.memory.try_reserve(bytes)
    }

    /// Returns true if the reply goes to a connection, so that a value can follow it.
    pub(super) fn can_stream(&self) -> bool {
        self.memory.sends()
    }
}

impl From<Arc<Shared>> for ClientCall {
    /// Returns the context of the request that this task serves, without a user.
    fn from(shared: Arc<Shared>) -> Self {
        Self { memory: ReplyMemory::current(), ..Self::without_request(shared) }
    }
}

impl Deref for ClientCall {
    type Target = Arc<Shared>;

    fn deref(&self) -> &Arc<Shared> {
        &self.shared
    }
}

impl ClientCall {
    pub(super) fn by(self, user: Option<Arc<Principal>>, has_map: bool) -> Self {
        Self { user, has_map, ..self }
    }

    pub(super) fn at(self, address: Option<Arc<str>>) -> Self {
        Self { address, ..self }
    }

    /// Returns the context of reads that belong to no reply, or whose memory is counted elsewhere.
    pub(super) fn without_request(shared: Arc<Shared>) -> Self {
        Self { shared, user: None, address: None, has_map: true, memory: ReplyMemory::default() }
    }

    pub(super) fn user(&self) -> Option<&Principal> {
        self.user.as_deref()
    }

    /// Returns the user, unless the caller has no token.
    pub(super) fn named_user(&self) -> Option<&Principal> {
        self.user().filter(|user| !super::access::is_anonymous(user))
    }

    /// Returns the name under which uploads are recorded; empty without a token.
    pub(super) fn owner_name(&self) -> &str {
        self.named_user().map_or("", |user| &user.name)
    }

    /// Returns the name of the user, for a message; empty in an open store.
    pub(super) fn user_name(&self) -> &str {
        self.user.as_ref().map_or("", |user| &user.name)
    }

    /// Returns true if a gateway reads for everyone.
    pub(super) fn is_public(&self) -> bool {
        self.user.as_ref().is_some_and(super::access::is_public)
    }

    /// Returns true if the caller may see what only administrators may.
    pub(super) fn is_admin(&self) -> bool {
        self.user.as_ref().is_none_or(|user| user.has_role(UserRole::Admin))
    }

    /// Returns true if the caller's prefixes cover all keys with this one.
    pub(super) fn covers(&self, prefix: &[u8]) -> bool {
        self.user().is_none_or(|user| user.covers(prefix))
    }

    /// Returns false for a call of this node's gateway, or of a job.
    pub(super) fn has_connection(&self) -> bool {
        self.address.is_some()
    }

    pub(super) fn auditor(&self) -> Auditor {
        self.access.auditor(self.address.clone(), self.user.clone())
    }

    /// Returns once this node can answer a read with this consistency.
    pub(super) async fn barrier(&self, consistency: Consistency) -> Result<(), KvError> {
        match consistency {
            Consistency::Linearizable => self.raft.read_barrier().await,
            Consistency::Stale => {
                self.raft.core().catch_up().unless_behind(self.raft.wait_recovered()).await?
            }
        }
    }

    /// Returns once this group serves these keys. The caller has passed the barrier.
    pub(super) async fn admit(&self, spans: impl FnOnce() -> Vec<KeySpan>) -> Result<(), KvError> {
        let gate = self.ranges.gate();
        if gate.state().is_none() { Ok(()) } else { Box::pin(gate.admit(self.has_map, &spans())).await }
    }

    /// Runs a read of these keys that is not of one snapshot, if this group serves them before and after it.
    pub(super) async fn while_served<T>(
        &self,
        span: KeySpan,
        read: impl Future<Output = Result<T, KvError>>,
    ) -> Result<T, KvError> {
        self.admit(|| vec![span.clone()]).await?;
        let position = self.store.newest_revision();
        let found = read.await?;
        self.ranges.gate().confirm(position, &span).map(|_| found).map_err(|error| to_wire(&error))
    }

    /// Runs work that reads from disk on a separate thread, so that it does not block the async runtime.
    pub(super) fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Shared) -> Result<T, StoreError> + Send + 'static,
    ) -> TypedFuture<'static, T, KvError> {
        let shared = self.shared.clone();
        TypedFuture::new(finish_read(run_blocking(move || erase(work(&shared)))))
    }

    /// [`ClientCall::read`] in the pool for blocking work, for a read that needs only the store.
    pub(super) fn read_store<T: Send + 'static>(
        &self,
        read: impl Fn(&Arc<Store>) -> Result<T, StoreError> + Send + Sync + 'static,
    ) -> TypedFuture<'_, T, KvError> {
        self.read(Threads::Blocking, move |node, _| read(&node.store))
    }

    /// Returns an attempt that does not wait for object storage.
    pub(super) fn attempt(&self) -> Attempt {
        Attempt { memory: self.memory.clone(), cold_since: None, needed: AtomicU64::new(0) }
    }

    /// Runs a read on another thread. Runs it again if it needs object storage, on a thread that may wait; and after
    /// damage, with copies from other members.
    pub(super) fn read<T: Send + 'static>(
        &self,
        threads: Threads,
        read: impl Fn(&Shared, &Attempt) -> Result<T, StoreError> + Send + Sync + 'static,
    ) -> TypedFuture<'_, T, KvError> {
        let name = type_name_of_val(&read);
        let read: ErasedRead = Arc::new(move |shared, attempt| erase(read(shared, attempt)));
        TypedFuture::new(self.read_erased(threads, name, read))
    }

    /// `name`: see [`run_blocking_as`].
    #[inline(never)]
    fn read_erased(
        &self,
        threads: Threads,
        name: &'static str,
        read: ErasedRead,
    ) -> BoxFuture<'_, Result<AnyValue, KvError>> {
        Box::pin(async move {
            let mut healed = HealedRead::default();
            loop {
                let (shared, attempt, local) = (self.shared.clone(), self.attempt(), read.clone());
                let local = move || unless_cold(healable(local(&shared, &attempt)));
                let found = match threads {
                    Threads::Page if !self.memory.sends() => self.page_turns.run(name, local).await,
                    Threads::Blocking | Threads::Page => read_result(run_blocking_as(name, local).await),
                    Threads::LongWork => self.long_reads.run(local).await,
                };
                let found = match found? {
                    Some(found) => found,
                    None => Box::pin(self.read_cold(read.clone())).await?,
                };
                match found {
                    Ok(value) => return Ok(value),
                    Err(damage) => healed.check(&self.store, &damage)?,
                }
                healed.note_round(Box::pin(self.heal()).await);
            }
        })
    }

    /// Waits for copies from other members. Meanwhile, other replies may use the memory of this one.
    async fn heal(&self) -> Healing {
        let reserved = self.memory.release();
        let healing = self.raft.heal().await;
        if reserved > 0 {
            self.memory.reserve(reserved).await;
        }
        healing
    }

    async fn read_cold(&self, read: ErasedRead) -> Result<Healable<AnyValue>, KvError> {
        let (call, needed) = (self.clone(), self.memory.release().into());
        let waiting = move || {
            let attempt = Attempt { cold_since: Some(Instant::now()), needed, ..call.attempt() };
            let found = healable(read(&call, &attempt))?;
            // A read that has met damage has no reply.
            let needed = if found.is_ok() { attempt.needed.into_inner() } else { 0 };
            Ok((found, needed))
        };
        let ((found, needed), _slot) = self.cold_reads.run_in_slot(waiting).await?;
        if needed > 0 {
            self.memory.reserve(needed).await;
        }
        Ok(found)
    }
}

#[inline(never)]
fn finish_read(
    read: TypedFuture<'static, Result<AnyValue, StoreError>, JoinError>,
) -> BoxFuture<'static, Result<AnyValue, KvError>> {
    Box::pin(async move { read_result(read.await) })
}
