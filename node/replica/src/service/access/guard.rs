//! Checks the right of each request of a connection, and logs refusals and the requests that need the role admin.
//!
//! This node may lag, and may learn of a removed user only at the read barrier of a request. So the right of a read is
//! checked before its handler, and again after it if a system key has changed meanwhile, or the user has expired. A write is checked by the leader,
//! once that has applied the entries of earlier leaders.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use kv_api::KvError;
use kv_api::admin::{AdminRequest, AdminResponse};
use kv_api::audit::{AuditLine, AuditTopic};
use kv_api::cause::texts;
use kv_api::transport::{AllowedNodes, Connection, ConnectionSlot, ReplyMemory};
use kv_api::users::{Principal, Token, TokenHash, UserRole};
use kv_vfs::planted_bug;
use parking_lot::Mutex;
use tarpc::ServerError;
use tokio_util::sync::CancellationToken;

use super::expiry::has_expired;
use super::rights::{Method, check};
use super::{NODE_ADMIN, Users, anonymous, changes, current_users, is_public, public, stopping};
use crate::metrics::requests::Reply as _;
use crate::service::call::ClientCall;
use crate::service::downloads::DownloadName;
use crate::service::records::is_settled;
use crate::service::shared::Shared;

/// Requests that copy a backup. Each backup needs many of them, and its `Admin.begin_backup` is logged.
const NOT_LOGGED: [&str; 3] = ["Admin.backup_files", "Admin.read_backup", "Admin.release_backup"];

/// List in which a token was looked up, and its user there.
type FoundUser = (Arc<Users>, Option<Arc<Principal>>);

type Answer<R> = Result<<R as Method>::Response, ServerError>;

/// Guard of one connection.
pub(crate) struct Guard {
    shared: Arc<Shared>,
    /// Address of the client; `None`: it is the gateway of this node.
    address: Option<Arc<str>>,
    token: Option<TokenHash>,
    /// User for requests without a token, if a certificate or the cluster secret proves that the client is a node. Nodes send
    /// such requests to join the cluster and to read its members.
    node: Option<Arc<Principal>>,
    last_found: Mutex<Option<FoundUser>>,
    repetitions: Repetitions,
    /// True once the client has asked for the map of ranges.
    has_map: AtomicBool,
    /// Cancelled when the connection must end.
    stop: CancellationToken,
    /// `None`: the client is within this node.
    slot: Option<Arc<ConnectionSlot>>,
}

impl Guard {
    pub(crate) fn new(connection: &Connection, shared: Arc<Shared>) -> Arc<Self> {
        // Names of other users contain no space, so these are unique.
        let node = match &connection.nodes {
            AllowedNodes::Any => Some("a node".into()),
            AllowedNodes::Named(ids) => ids.first().map(|id| format!("node {id}")),
        };
        let node = node
            .filter(|_| connection.token.is_none())
            .map(|name| Principal::new(name).grant_all(UserRole::Admin));
        let Connection { token, peer, stop, slot, .. } = connection;
        let inside = Self::inside(shared, token.as_ref(), stop.clone());
        Arc::new(Self {
            address: Some(peer.as_str().into()),
            node: node.map(Arc::new),
            slot: Some(slot.clone()),
            ..inside
        })
    }

    /// Returns the guard of the gateway's client. It has only the rights of its token.
    pub(crate) fn inside(shared: Arc<Shared>, token: Option<&Token>, stop: CancellationToken) -> Self {
        Self {
            shared,
            address: None,
            token: token.map(Token::hash),
            node: None,
            last_found: Mutex::default(),
            repetitions: Repetitions::default(),
            has_map: AtomicBool::new(false),
            stop,
            slot: None,
        }
    }

    /// Notes that the client can follow keys to other groups.
    pub(crate) fn note_map(&self) {
        self.has_map.store(true, Ordering::Relaxed);
    }

    /// Runs the handler of a request if the user has the necessary right. If the node stops, answers the request
    /// without its handler.
    pub(crate) async fn run<R: Method, F: Future<Output = Answer<R>>>(
        self: Arc<Self>,
        request: R,
        handle: impl FnOnce(ClientCall, R) -> F,
    ) -> Answer<R> {
        if self.stop.is_cancelled() {
            return Ok(request.refusal()(request.end().unwrap_or_else(crate::raft::stopping)));
        }
        let (refusal, role, waits) = (request.refusal(), request.role(), request.waits());
        // The report of a feed's consumer needs only the role read, but must end like a write.
        let role = if request.only_reads() { role } else { role.max(UserRole::Write) };
        // Otherwise watchers would keep new clients out.
        let _idle = self.slot.as_ref().filter(|_| waits).map(|slot| slot.begin_inactivity());
        tokio::select! {
            // In this order, because most requests are answered at once.
            biased;
            response = self.check_and_handle(request, handle) => response,
            error = stopping::interruption(&self.stop, role, waits) => Ok(refusal(error)),
        }
    }

    /// [`Guard::run`] for the service of operators. The first user closes the store. If the answer to that is lost, the client
    /// repeats its request without any right, and would never learn that its token works.
    pub(crate) async fn run_admin<F: Future<Output = Answer<AdminRequest>>>(
        self: Arc<Self>,
        request: AdminRequest,
        handle: impl FnOnce(ClientCall, AdminRequest) -> F,
    ) -> Answer<AdminRequest> {
        if let AdminRequest::AddUser { user, token, .. } = &request
            && self.token.is_none()
            && let Some(result) = Box::pin(changes::repeat_addition(&self.shared, user, token)).await
        {
            return Ok(AdminResponse::AddUser(result));
        }
        self.run(request, handle).await
    }

    /// Rare steps are in boxes, here and in the methods below, because each request copies this future.
    async fn check_and_handle<R: Method, F: Future<Output = Answer<R>>>(
        &self,
        request: R,
        handle: impl FnOnce(ClientCall, R) -> F,
    ) -> Answer<R> {
        let changes = self.shared.raft.system_changes();
        let refusal = request.refusal();
        let download = request.download();
        let only_reads = request.only_reads();
        let is_write = request.role() != UserRole::Admin && !only_reads;
        let user = match self.user_of(request.needs_newest_rights()).await {
            Ok(user) => user,
            Err(error) => {
                self.note_error(None, request.method(), request.keys().named(None), download, &error);
                return Ok(refusal(error));
            }
        };
        let authorized = match &user {
            Some(user) if is_public(user) => Box::pin(public::check(&self.shared, &request)).await,
            Some(user) => check(user, request.role(), &request.keys()),
            None => Ok(()),
        };
        if let Err(error) = authorized {
            let key = request.keys().named(user.as_deref().map(|user| (user, request.role())));
            self.note_error(user, request.method(), key, download, &error);
            return Ok(refusal(error));
        }
        let line = (request.role() == UserRole::Admin && !NOT_LOGGED.contains(&request.name())).then(|| {
            let auditor = self.shared.access.auditor(self.address.clone(), user.clone());
            Box::new(auditor.begin(AuditTopic::Admin, &format_args!("{request:?}")))
        });
        // The handler takes the request. It refuses no read for its key, so reads need not pay for this.
        let mut name = request.method();
        let key = if is_write && self.address.is_some() { request.keys().named(None) } else { None };
        let call = ClientCall::from(self.shared.clone())
            .by(user.clone(), self.has_map.load(Ordering::Relaxed))
            .at(self.address.clone());
        let mut response = handle(call, request).await;
        if only_reads
            && (self.shared.raft.system_changes() != changes
                || !is_settled(changes)
                || user.as_ref().is_some_and(|user| has_expired(&self.shared, user)))
            && let Err(error) = Box::pin(self.confirm(user.clone())).await
        {
            ReplyMemory::current().withdraw_streamed();
            name = "a read in progress";
            response = Ok(refusal(error));
        }
        if let Some(error) = response.as_ref().ok().and_then(R::error) {
            self.note_error(user, name, key, download, error);
        }
        if let Some(line) = line {
            self.end_line::<R>(*line, &response);
        }
        response
    }

    fn end_line<R: Method>(&self, line: AuditLine, response: &Answer<R>) {
        let error = response.as_ref().ok().and_then(R::error);
        match (response, error) {
            _ if self.repetitions.record(line.request(), error) => line.cancel(),
            (Ok(_), Some(error)) => line.end(error),
            (Ok(response), None) => line.end(&response.success()),
            (Err(error), _) => line.end(&error.detail),
        }
    }

    /// Logs an error if it is a refusal, unless the gateway does. Also ends the download of a user who has lost the right
    /// to close it. Only its client knows the number of a download.
    fn note_error(
        &self,
        user: Option<Arc<Principal>>,
        method: &str,
        key: Option<Bytes>,
        download: Option<DownloadName>,
        error: &KvError,
    ) {
        let Some(reason) = error.denied_reason() else { return };
        if self.address.is_some() {
            let auditor = self.shared.access.auditor(self.address.clone(), user);
            auditor.refusal(&logged_name(method), key.as_deref(), &reason);
        }
        if let Some(name) = download {
            self.shared.downloads.close(&name);
        }
    }

    /// Returns the user of a request. Before a change, a new leader applies the entries that may have removed this user, or
    /// closed the store.
    async fn user_of(&self, is_change: bool) -> Result<Option<Arc<Principal>>, KvError> {
        let core = self.shared.raft.core();
        if is_change
            && (self.token.is_some() || !planted_bug::is("an anonymous write passes an unapplied closing"))
            && let Some(term) = core.leading_term()
        {
            core.wait_term_applied(term).await?;
        }
        self.user().await
    }

    /// Fails unless the caller still is this user, with the same rights. Needs no barrier: the handler has read
    /// nothing newer than the users that this node knows now.
    async fn confirm(&self, user: Option<Arc<Principal>>) -> Result<(), KvError> {
        let now = match &self.token {
            Some(token) if self.is_node_token(token) => return Ok(()),
            Some(token) => Some(self.valid_user(token).await?),
            None if self.node.is_some() => return Ok(()),
            None => anonymous::principal(&self.shared).await?,
        };
        // The rights of the public are not in its user.
        if !now.as_ref().is_some_and(is_public) && now == user {
            return Ok(());
        }
        // The next attempt is checked against the new rights.
        Err(KvError::Unavailable("the rights of the user have changed; it is safe to retry".into()))
    }

    /// Returns the user of the connection; `None` if the client has no token, and the store is open.
    async fn user(&self) -> Result<Option<Arc<Principal>>, KvError> {
        let Some(token) = &self.token else {
            if self.node.is_some() {
                return Ok(self.node.clone());
            }
            self.shared.access.anonymous.count_request();
            return anonymous::principal(&self.shared).await;
        };
        if self.is_node_token(token) {
            // `kvadmin` may have found this token unasked, so it must change nothing in an open store, such as the owner of an upload.
            let is_open = anonymous::anonymous_role(&self.shared).await == Some(UserRole::Admin);
            return Ok((!is_open).then(|| NODE_ADMIN.clone()));
        }
        if let Some(user) = self.find(token).await?.filter(|user| !has_expired(&self.shared, user)) {
            return Ok(Some(user));
        }
        // This node may not know yet that the user was added, or renewed.
        Box::pin(self.shared.raft.read_barrier()).await?;
        self.valid_user(token).await.map(Some)
    }

    /// This token needs no stored record, so it also gets into a store whose users are damaged or on hold.
    fn is_node_token(&self, token: &TokenHash) -> bool {
        self.shared.access.rules.secrets.is_admin_token(token)
    }

    async fn valid_user(&self, token: &TokenHash) -> Result<Arc<Principal>, KvError> {
        let user = self.find(token).await?.ok_or_else(texts::unknown_token)?;
        if has_expired(&self.shared, &user) { Err(texts::expired_user(&user.name)) } else { Ok(user) }
    }

    /// Returns the user with this token. Searches the users only if they have changed since the last request.
    async fn find(&self, token: &TokenHash) -> Result<Option<Arc<Principal>>, KvError> {
        let users = current_users(&self.shared).await?;
        users.check_hold()?;
        let found = {
            let mut last_found = self.last_found.lock();
            last_found.take_if(|(searched, _)| !Arc::ptr_eq(searched, &users));
            last_found.get_or_insert_with(|| (users.clone(), users.with_token(token))).1.clone()
        };
        if found.is_some() { Ok(found) } else { Box::pin(public::with_token(&self.shared, token)).await }
    }
}

/// Spells [`Method::method`] as tarpc does: `Kv.WriteOnce` becomes `Kv.write_once`.
fn logged_name(method: &str) -> String {
    let Some((service, variant)) = method.split_once('.') else { return method.into() };
    let mut name = format!("{service}.");
    for (at, letter) in variant.char_indices() {
        if at > 0 && letter.is_ascii_uppercase() {
            name.push('_');
        }
        name.push(letter.to_ascii_lowercase());
    }
    name
}

/// Last request of a connection, if it had no effect. Clients repeat such a request many times per second,
/// until another node has become the leader or their deadline passes. Only the first of them is logged.
#[derive(Default)]
struct Repetitions(Mutex<Option<String>>);

impl Repetitions {
    /// Records a request and its error. Returns true if it repeats the last one.
    fn record(&self, request: &str, error: Option<&KvError>) -> bool {
        let had_no_effect =
            matches!(error, Some(KvError::NotLeader { .. } | KvError::Busy { .. } | KvError::Unavailable(_)));
        let request = had_no_effect.then(|| request.to_owned());
        let mut last = self.0.lock();
        let repeats = request.is_some() && *last == request;
        *last = request;
        repeats
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a changed name in the audit log, which the filters of operators would miss.
    #[test]
    fn refusal_names_a_call_as_tarpc_does() {
        let request = kv_api::admin::AdminRequest::ClusterStatus {};
        assert_eq!(logged_name(request.method()), tarpc::RequestName::name(&request));
        assert_eq!(logged_name("Admin.AddUser"), "Admin.add_user");
        assert_eq!(logged_name("a read in progress"), "a read in progress");
    }

    /// Catches: a client that fills the log while there is no leader, or a change that is not logged.
    #[test]
    fn only_repetitions_without_effect_are_left_out() {
        let (repetitions, no_leader) = (Repetitions::default(), KvError::NotLeader { leader: None });
        let failed = KvError::Failed("no space".into());
        for (request, error, is_repetition) in [
            ("transfer 2", Some(&no_leader), false),
            ("transfer 2", Some(&no_leader), true),
            ("transfer 3", Some(&no_leader), false),
            ("transfer 3", None, false),
            ("transfer 3", None, false),
            ("transfer 3", Some(&failed), false),
            ("transfer 3", Some(&failed), false),
            ("transfer 3", Some(&no_leader), false),
        ] {
            assert_eq!(repetitions.record(request, error), is_repetition, "{request} {error:?}");
        }
    }
}
