//! Callers without a token, and the hold after a repair: their check, their commands, and their report.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures::future::BoxFuture;
use kv_api::KvError;
use kv_api::admin::Problem;
use kv_api::cause::texts;
use kv_api::system_keys::{HOLD_KEY, RecordKind};
use kv_api::users::{Principal, StoreAccess, UserRole};
use kv_vlog::Op;
use tokio::time::{sleep, timeout};

use super::changes::newest_users;
use super::{LOOKUP_PATIENCE, current_users};
use crate::catalog::RecordChange;
use crate::metrics::Metrics;
use crate::service::call::ClientCall;
use crate::service::records::{commit, is_settled};
use crate::service::shared::Shared;
use crate::users::{TokenRule, lacks_access_record, set_anonymous};

const LOG: &str = "kvnode::service::access";

/// Time between two checks whether the node is ready.
const READY_INTERVAL: Duration = Duration::from_millis(100);

/// No user can have this name, because of its blanks.
const NAME: &str = "without a token";

static READER: LazyLock<Arc<Principal>> =
    LazyLock::new(|| Principal::new(NAME).grant_all(UserRole::Read).into());
static WRITER: LazyLock<Arc<Principal>> =
    LazyLock::new(|| Principal::new(NAME).grant_all(UserRole::Write).into());

pub(in crate::service) fn is_anonymous(user: &Principal) -> bool {
    user.name == NAME
}

/// What a node remembers about callers without a token.
#[derive(Debug)]
pub(super) struct AnonymousCallers {
    requests: AtomicU64,
    /// Count of system changes at which the store was last found open. It saves the requests of an open store a lock.
    open_at: AtomicU64,
    /// True once this node is known to have all entries from before its directory joined.
    has_caught_up: AtomicBool,
}

impl Default for AnonymousCallers {
    fn default() -> Self {
        Self { requests: 0.into(), open_at: u64::MAX.into(), has_caught_up: false.into() }
    }
}

impl AnonymousCallers {
    pub(super) fn count_request(&self) {
        self.requests.fetch_add(1, Ordering::Relaxed);
    }
}

/// Returns the access to the store, by all that this node has applied.
pub(in crate::service) async fn store_access(shared: &Arc<Shared>) -> Result<StoreAccess, KvError> {
    let open = StoreAccess::new(Some(UserRole::Admin), false);
    let open_at = &shared.access.anonymous.open_at;
    let changes = shared.raft.system_changes();
    if is_settled(changes) && open_at.load(Ordering::Acquire) == changes {
        return Ok(open);
    }
    let access = match Box::pin(current_users(shared)).await {
        Ok(users) => users.access,
        Err(_) if Box::pin(cannot_have_users(shared)).await => open,
        Err(error) => return Err(error),
    };
    if access == open {
        open_at.store(changes, Ordering::Release);
    }
    Ok(access)
}

/// Keeps a store open whose damaged block only lies where users would be. Since the cluster version exists, a store with users
/// has an access record.
async fn cannot_have_users(shared: &Arc<Shared>) -> bool {
    let call = ClientCall::without_request(shared.clone());
    shared.access.rules.tokens == TokenRule::BeginsOpen
        && shared.raft.cluster_version().recent() > 0
        && call.read_store(|store| lacks_access_record(store)).await == Ok(true)
}

/// Returns the role that callers without a token have now. `None` also on hold, and if the record cannot be read.
pub(in crate::service) async fn anonymous_role(shared: &Arc<Shared>) -> Option<UserRole> {
    store_access(shared).await.ok().filter(|access| !access.is_on_hold)?.anonymous
}

/// Returns true if this node refuses callers without a token.
#[inline(never)]
pub fn requires_tokens(shared: &Arc<Shared>) -> BoxFuture<'_, bool> {
    Box::pin(async { anonymous_role(shared).await.is_none() })
}

/// Returns the principal of a caller without a token. `None`: the store is open.
pub(super) async fn principal(shared: &Arc<Shared>) -> Result<Option<Arc<Principal>>, KvError> {
    if !shared.access.anonymous.has_caught_up.load(Ordering::Relaxed) {
        Box::pin(catch_up(shared)).await?;
    }
    let access = store_access(shared).await?;
    match access.anonymous {
        _ if access.is_on_hold => Err(texts::on_hold()),
        None => Err(texts::no_token()),
        Some(UserRole::Read) => Ok(Some(READER.clone())),
        Some(UserRole::Write) => Ok(Some(WRITER.clone())),
        Some(UserRole::Admin) => Ok(None),
    }
}

/// A new directory receives the log from its start, so it may have keys and still lack the entry that has closed the store.
async fn catch_up(shared: &Arc<Shared>) -> Result<(), KvError> {
    let core = shared.raft.core();
    // An empty node has nothing to show, and must answer the questions about its bootstrap.
    if !shared.store.has_data() {
        return Ok(());
    }
    if core.admission().is_newcomer() {
        shared.raft.read_barrier().await?;
    }
    shared.access.anonymous.has_caught_up.store(true, Ordering::Relaxed);
    Ok(())
}

/// Gives callers without a token this role, in all groups.
pub(in crate::service) async fn set_role(call: ClientCall, role: Option<UserRole>) -> Result<(), KvError> {
    let users = newest_users(&call).await?;
    if role.is_some() && call.access.rules.tokens == TokenRule::Always {
        return Err(KvError::invalid(
            "this node has the setting require_tokens = true, and would still refuse callers without a token: remove it from \
             all nodes, and restart them. The store stays closed meanwhile",
        ));
    }
    if role == Some(UserRole::Admin) && users.names().next().is_some() {
        return Err(KvError::invalid(
            "callers without a token cannot be administrators while users exist: give them the role write, or remove all \
             users first",
        ));
    }
    let mut change = RecordChange::of(&RecordKind::USERS);
    change.include([set_anonymous(role)]);
    commit(&call, change, "the role is set").await
}

/// Ends the hold, in all groups.
pub(in crate::service) async fn end_hold(call: ClientCall) -> Result<(), KvError> {
    newest_users(&call).await?;
    let mut change = RecordChange::of(&RecordKind::USERS);
    change.include([Op::Delete { key: HOLD_KEY.into() }]);
    commit(&call, change, "the hold has ended").await
}

pub(in crate::service) async fn is_on_hold(shared: &Arc<Shared>) -> bool {
    matches!(timeout(LOOKUP_PATIENCE, store_access(shared)).await, Ok(Ok(access)) if access.is_on_hold)
}

pub(in crate::service) async fn hold_notice(shared: &Arc<Shared>) -> Option<Problem> {
    is_on_hold(shared).await.then(|| Problem::new(None, "on-hold", texts::ON_HOLD.into()))
}

/// Tells the operator at the start who may use the store.
#[inline(never)]
pub fn log_access(shared: &Arc<Shared>) -> BoxFuture<'_, ()> {
    Box::pin(async {
        // After a crash, or in a new directory, the entry that has closed the store may not be applied yet.
        while shared.raft.ready().is_err() {
            sleep(READY_INTERVAL).await;
        }
        if is_on_hold(shared).await {
            tracing::warn!(target: LOG, "{}", texts::ON_HOLD);
        } else if requires_tokens(shared).await {
            tracing::info!(target: LOG, "this store is closed, so clients need a token; {}", texts::WAY_IN);
        } else {
            tracing::info!(target: LOG, "this store serves clients without a token: see `kvadmin access show`");
        }
    })
}

/// Adds the metrics, as of the users that this node has read last.
pub(in crate::service) fn access_metrics(shared: &Shared, metrics: &mut Metrics<'_>) {
    let access = shared.access.users.recent().map(|users| users.access);
    let requests = shared.access.anonymous.requests.load(Ordering::Relaxed);
    let help = "Requests of clients without a token, see docs/security.md.";
    metrics.counter("kvnode_requests_without_token_total", help, requests);
    let is_closed =
        access.map_or(shared.access.rules.tokens.closes_new_store(), |access| access.anonymous.is_none());
    let is_on_hold = access.is_some_and(|access| access.is_on_hold);
    let help = "1 if this node refuses clients without a token, else 0.";
    metrics.gauge("kvnode_tokens_required", help, (is_closed || is_on_hold).into());
    let help = "1 while a repaired store waits for `kvadmin access confirm`, else 0.";
    metrics.gauge("kvnode_on_hold", help, is_on_hold.into());
}
