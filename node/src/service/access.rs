//! Checks the right of each client request, logs those that need the role admin, and manages the users.
//! `docs/security.md` shows the right that each method needs.
//!
//! Requests between nodes are checked in `raft::admission` instead.

use std::fmt::{self, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::admin::{AdminRequest, AdminResponse};
use kv_api::cause::texts;
use kv_api::kv::{
    Check, Expect, GetRequest, KvRequest, KvResponse, ScanRequest, WriteOp, WriteReply, WriteRequest,
};
use kv_api::once::{AtomicWrite, Condition, KeyChange};
use kv_api::transport::{Connection, ConnectionSlot};
use kv_api::users::{SecretKey, Token, TokenHash, User, UserRole};
use kv_api::watch::WatchRequest;
use kv_lsm::{ScanOrder, ScanRange};
use kv_vlog::USER_PREFIX;
use parking_lot::Mutex;
use tarpc::{RequestName, ServerError};
use tokio_util::sync::CancellationToken;

use super::call::ClientCall;
use super::kv::remaining_range;
use super::shared::{Shared, UserRecord, Users};
use super::stopping::{self, Continues};
use super::writing::write;
use crate::metrics::requests::Reply;
use crate::raft::features::ATTRIBUTES;

/// Maximum length of a request in a line of the audit log, in bytes.
const LOGGED_BYTES_MAX: usize = 500;

/// Requests that copy a backup. Each backup needs many of them, and its `Admin.begin_backup` is logged.
const NOT_LOGGED: [&str; 2] = ["Admin.backup_files", "Admin.read_backup"];

/// Result of looking up the user of a token.
struct FoundUser {
    user: Option<Arc<User>>,
    /// List in which the user was looked up.
    users: Arc<Users>,
}

/// Guard of one connection.
pub(super) struct Guard {
    shared: Arc<Shared>,
    /// Address of the client.
    address: String,
    token: Option<TokenHash>,
    /// User for requests without a token, if the certificate of the client names a node. Nodes have no
    /// tokens, but send such requests to join the cluster and to read its members.
    node: Option<Arc<User>>,
    last_found: Mutex<Option<FoundUser>>,
    /// True if a refusal was logged. Further ones are not, so that a client cannot fill the log.
    has_logged_refusal: AtomicBool,
    repetitions: Repetitions,
    /// Cancelled when the connection must end.
    stop: CancellationToken,
    /// `None`: the client is within this node.
    slot: Option<Arc<ConnectionSlot>>,
}

impl Guard {
    pub(super) fn new(connection: &Connection, shared: Arc<Shared>) -> Arc<Self> {
        // Names of other users contain no space, so this name is unique.
        let node = connection.nodes.first().map(|id| User {
            name: format!("node {id}"),
            role: UserRole::Admin,
            prefixes: Vec::new(),
        });
        let Connection { token, peer, stop, slot, .. } = connection;
        let inside = Self::inside(shared, token.as_ref(), stop.clone());
        Arc::new(Self { address: peer.clone(), node: node.map(Arc::new), slot: Some(slot.clone()), ..inside })
    }

    /// Returns the guard of the gateway's client. It has only the rights of its token.
    pub(super) fn inside(shared: Arc<Shared>, token: Option<&Token>, stop: CancellationToken) -> Self {
        Self {
            shared,
            address: "http".into(),
            token: token.map(Token::hash),
            node: None,
            last_found: Mutex::default(),
            has_logged_refusal: AtomicBool::new(false),
            repetitions: Repetitions::default(),
            stop,
            slot: None,
        }
    }

    /// Runs the handler of a request if the user has the necessary right. If the node stops, answers the request
    /// without its handler.
    pub(super) async fn run<R, F, Fut>(
        self: Arc<Self>,
        request: R,
        handle: F,
    ) -> Result<R::Response, ServerError>
    where
        R: Method,
        F: FnOnce(ClientCall, R) -> Fut,
        Fut: Future<Output = Result<R::Response, ServerError>>,
    {
        if self.stop.is_cancelled() {
            return Ok(request.refuse(stopping::refusal(&request)));
        }
        let (refusal, role, waits) = (request.refusal(), request.role(), request.waits());
        // Otherwise watchers would keep new clients out.
        let _idle = self.slot.as_ref().filter(|_| waits).map(|slot| slot.begin_inactivity());
        tokio::select! {
            // In this order, because most requests are answered at once.
            biased;
            response = self.check_and_handle(request, handle) => response,
            error = stopping::interruption(&self.stop, role, waits) => Ok(refusal(error)),
        }
    }

    async fn check_and_handle<R, F, Fut>(&self, request: R, handle: F) -> Result<R::Response, ServerError>
    where
        R: Method,
        F: FnOnce(ClientCall, R) -> Fut,
        Fut: Future<Output = Result<R::Response, ServerError>>,
    {
        let authorized = match self.user().await {
            Ok(Some(user)) => check(&user, &request.needed()).map(|()| Some(user)),
            no_user_or_error => no_user_or_error,
        };
        let user = match authorized {
            Ok(user) => user,
            Err(error) => {
                self.log_refusal(request.name(), &error);
                // A user who has lost the right could not close it. Only its client knows the number of a download.
                if let Some(name) = request.download().filter(|_| error.denied_reason().is_some()) {
                    self.shared.kept.downloads.close(&name);
                }
                return Ok(request.refuse(error));
            }
        };
        let call = ClientCall::from(self.shared.clone()).by(user.clone());
        if request.role() < UserRole::Admin || NOT_LOGGED.contains(&request.name()) {
            return handle(call, request).await;
        }
        let mut line = AuditLine {
            user: user.map_or_else(|| "-".into(), |user| user.name.clone()),
            address: self.address.clone(),
            request: shortened(&request),
            result: "not known: the caller did not wait".into(),
            is_repetition: false,
        };
        let response = handle(call, request).await;
        let error = response.as_ref().ok().and_then(R::error);
        line.is_repetition = self.repetitions.record(&line.request, error);
        line.result = match &response {
            Ok(response) => error.map_or_else(|| response.success().into(), ToString::to_string),
            Err(error) => error.detail.clone(),
        };
        response
    }

    /// Returns the user of the connection; `None` if the client has no token, and needs none.
    async fn user(&self) -> Result<Option<Arc<User>>, KvError> {
        let access = &self.shared.access;
        let Some(token) = &self.token else {
            if self.node.is_some() {
                return Ok(self.node.clone());
            }
            access.requests_without_token.fetch_add(1, Ordering::Relaxed);
            return match access.require_tokens {
                true if has_no_users(&self.shared).await => Err(texts::no_users(FIRST_USER)),
                true => Err(texts::no_token()),
                false => Ok(None),
            };
        };
        if let Some(user) = self.find(token, current_users(&self.shared).await?) {
            return Ok(Some(user));
        }
        // The user may be so new that this node does not know it yet.
        self.shared.raft.read_barrier().await?;
        let user = self.find(token, current_users(&self.shared).await?);
        user.map(Some).ok_or_else(texts::unknown_token)
    }

    /// Returns the user with this token. Searches `users` only if the list has changed since the last
    /// request.
    fn find(&self, token: &TokenHash, users: Arc<Users>) -> Option<Arc<User>> {
        let mut last_found = self.last_found.lock();
        if let Some(found) = last_found.as_ref().filter(|found| Arc::ptr_eq(&found.users, &users)) {
            return found.user.clone();
        }
        let user = users.with_token(token);
        *last_found = Some(FoundUser { user: user.clone(), users });
        user
    }

    fn log_refusal(&self, request: &str, error: &KvError) {
        if let Some(reason) = error.denied_reason()
            && !self.has_logged_refusal.swap(true, Ordering::Relaxed)
        {
            tracing::warn!(target: "kvnode::audit", address = self.address, request, reason, "access denied");
        }
    }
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

/// Line in the log for a request of an administrator. Written when it is dropped: the handler of a request is
/// dropped if the caller disconnects.
struct AuditLine {
    user: String,
    address: String,
    request: String,
    result: String,
    /// True if the line is left out.
    is_repetition: bool,
}

impl Drop for AuditLine {
    fn drop(&mut self) {
        let Self { user, address, request, result, is_repetition } = &*self;
        if !is_repetition {
            tracing::info!(target: "kvnode::audit", user, address, request, result, "admin request");
        }
    }
}

/// Returns the start of a request as text.
fn shortened(request: &impl fmt::Debug) -> String {
    struct Short(String);
    impl fmt::Write for Short {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            text.chars().try_for_each(|letter| {
                let has_room = self.0.len() < LOGGED_BYTES_MAX;
                self.0.push(if has_room { letter } else { '…' });
                if has_room { Ok(()) } else { Err(fmt::Error) }
            })
        }
    }
    let mut short = Short(String::new());
    // Fails when the text is long enough.
    let _ = write!(short, "{request:?}");
    short.0
}

/// Maximum number of prefixes in an error message.
const SHOWN_MAX: usize = 5;

/// Right that a request needs.
pub(super) struct Needed<'a> {
    pub(super) role: UserRole,
    keys: Keys<'a>,
}

/// Keys that a request reads or changes.
enum Keys<'a> {
    None,
    One(&'a Bytes),
    Several(&'a [GetRequest]),
    Range(ScanRange),
    /// Keys of all conditions and operations.
    Batch(&'a WriteRequest),
    /// Keys and ranges of all conditions and changes.
    Atomic(&'a AtomicWrite),
    /// All keys with one of these prefixes; without prefixes, all keys.
    Prefixes(&'a [Bytes]),
    /// All keys: only a user without prefixes may send the request.
    All,
}

/// A request of a service.
pub(super) trait Method: RequestName + std::fmt::Debug + Continues {
    type Response: Reply;

    /// Method, role and keys, as the documentation shows them.
    #[cfg(test)]
    const TABLE: &'static [(&'static str, UserRole, &'static str)];

    fn role(&self) -> UserRole;

    fn needed(&self) -> Needed<'_>;

    /// Returns a function that wraps an error in a response to this request.
    fn refusal(&self) -> fn(KvError) -> Self::Response;

    /// Returns the response that contains this error.
    fn refuse(&self, error: KvError) -> Self::Response {
        self.refusal()(error)
    }

    /// Returns the error that the response contains, if any.
    fn error(response: &Self::Response) -> Option<&KvError>;
}

/// Implements `Method` for the requests of a service. Each row has the name of a method, the fields from
/// which its keys come, the role, the keys, and their description in the documentation.
macro_rules! methods {
    ($request:ident => $response:ident {
        $($method:ident { $($field:ident),* } needs $role:ident, $keys:expr, $shown:literal;)+
    }) => {
        impl Method for $request {
            type Response = $response;

            #[cfg(test)]
            const TABLE: &'static [(&'static str, UserRole, &'static str)] =
                &[$((stringify!($method), UserRole::$role, $shown)),+];

            fn role(&self) -> UserRole {
                match self {
                    $(Self::$method { .. } => UserRole::$role,)+
                }
            }

            fn needed(&self) -> Needed<'_> {
                let keys = match self {
                    $(Self::$method { $($field,)* .. } => $keys,)+
                };
                Needed { role: self.role(), keys }
            }

            fn refusal(&self) -> fn(KvError) -> $response {
                match self {
                    $(Self::$method { .. } => |error| $response::$method(Err(error)),)+
                }
            }

            fn error(response: &$response) -> Option<&KvError> {
                match response {
                    $($response::$method(result) => result.as_ref().err(),)+
                }
            }
        }
    };
}

methods! {
    KvRequest => KvResponse {
        Get { request } needs Read, Keys::One(&request.key), "the key";
        Write { request } needs Write, Keys::Batch(request), "all keys of the batch, conditions included";
        Scan { request } needs Read, range(request, ScanOrder::Ascending), "the range";
        Preview { request } needs Read, range(&request.scan, ScanOrder::Ascending), "the range";
        Release { } needs Read, Keys::None, "";
        Nodes { } needs Read, Keys::None, "";
        Reverse { request } needs Read, range(&request.scan, ScanOrder::Descending), "the range";
        MultiGet { request } needs Read, Keys::Several(&request.gets), "all keys";
        WriteOnce { request } needs Write, Keys::Atomic(&request.write), "all keys and ranges of the write";
        FindWrite { } needs Write, Keys::None, "";
        Verify { write } needs Read, Keys::Atomic(write), "all keys and ranges of the conditions";
        GetMany { request } needs Read, Keys::Several(&request.gets), "all keys";
        Uploads { request } needs Write,
            Keys::Range(ScanRange { from: request.from.clone(), to: request.to.clone() }), "the range";
        Parts { name } needs Write, Keys::One(&name.key), "the key";
        EndUpload { name } needs Write, Keys::One(&name.key), "the key";
        Watch { request } needs Read, watched(request), "the range";
        WatchedKeys { request } needs Read, watched(request), "the range";
        Open { request } needs Read, Keys::One(&request.get.key), "the key";
        Piece { key } needs Read, Keys::One(key), "the key";
        Close { key } needs Read, Keys::One(key), "the key";
        List { request } needs Read, Keys::Range(ScanRange::prefix(&request.prefix)), "the range";
        Receipts { name } needs Write, Keys::One(&name.key), "the key";
        Multiparts { request } needs Write,
            Keys::Range(ScanRange { from: request.from.clone(), to: request.to.clone() }), "the range";
        Read { request } needs Read, Keys::One(&request.get.key), "the key";
    }
}

methods! {
    AdminRequest => AdminResponse {
        ClusterStatus { } needs Read, Keys::None, "";
        Segments { } needs Read, Keys::None, "";
        Verify { } needs Admin, Keys::None, "";
        TransferLeader { } needs Admin, Keys::None, "";
        Flush { } needs Admin, Keys::None, "";
        GcStatus { } needs Read, Keys::None, "";
        GcRun { } needs Admin, Keys::None, "";
        GcPause { } needs Admin, Keys::None, "";
        Stats { } needs Read, Keys::None, "";
        Compact { from, to } needs Admin,
            Keys::Range(ScanRange { from: from.clone(), to: to.clone() }), "the range";
        Checkpoint { } needs Admin, Keys::All, "all keys";
        VerifyTables { } needs Admin, Keys::None, "";
        ClusterHealth { } needs Read, Keys::None, "";
        ReplaceNode { } needs Admin, Keys::All, "all keys";
        CopyCheckpoint { } needs Admin, Keys::All, "all keys";
        TrustClock { } needs Admin, Keys::All, "all keys";
        Members { } needs Read, Keys::None, "";
        ChangeMembers { } needs Admin, Keys::All, "all keys";
        AddUser { user } needs Admin, Keys::Prefixes(&user.prefixes), "the prefixes of the new user";
        Users { } needs Admin, Keys::None, "";
        RemoveUser { } needs Admin, Keys::All, "all keys";
        BeginBackup { } needs Admin, Keys::All, "all keys";
        BackupFiles { } needs Admin, Keys::All, "all keys";
        ReadBackup { } needs Admin, Keys::All, "all keys";
        EndBackup { } needs Admin, Keys::All, "all keys";
        Notices { } needs Read, Keys::None, "";
        KeptData { } needs Read, Keys::None, "";
        Scrub { } needs Admin, Keys::None, "";
        CompareContents { } needs Admin, Keys::All, "all keys";
        RebuildNode { } needs Admin, Keys::All, "all keys";
        Overview { } needs Read, Keys::None, "";
        PrefixUsage { prefix } needs Read, Keys::Range(ScanRange::prefix(prefix)), "the range";
        KeyHistory { key } needs Read, Keys::One(key), "the key";
        ColdStatus { } needs Read, Keys::None, "";
        Recall { } needs Admin, Keys::None, "";
        VerifyCold { } needs Admin, Keys::None, "";
        AddS3User { user } needs Admin, Keys::Prefixes(&user.prefixes), "the prefixes of the new user";
    }
}

fn range(request: &ScanRequest, order: ScanOrder) -> Keys<'_> {
    Keys::Range(remaining_range(request, order))
}

fn watched(request: &WatchRequest) -> Keys<'_> {
    Keys::Range(ScanRange { from: request.from.clone(), to: request.to.clone() })
}

impl Keys<'_> {
    /// Returns true if each of the keys begins with one of the prefixes.
    fn are_within(&self, prefixes: &[Bytes]) -> bool {
        let has_prefix = |key: &Bytes| prefixes.iter().any(|prefix| key.starts_with(prefix));
        match self {
            Keys::None => true,
            Keys::All => false,
            Keys::One(key) => has_prefix(key),
            Keys::Several(gets) => gets.iter().all(|get| has_prefix(&get.key)),
            Keys::Range(range) => prefixes.iter().any(|prefix| {
                let allowed = ScanRange::prefix(prefix);
                let ends_within = |end: &Bytes| range.to.as_ref().is_some_and(|to| to <= end);
                range.from >= allowed.from && allowed.to.as_ref().is_none_or(ends_within)
            }),
            Keys::Batch(request) => {
                let checked = request.checks.iter().map(|check| &check.key);
                checked.chain(request.ops.iter().map(WriteOp::key)).all(has_prefix)
            }
            Keys::Atomic(write) => {
                let is_within = |condition: &Condition| match condition {
                    Condition::Key(check) => has_prefix(&check.key),
                    Condition::Range { from, to, .. } => {
                        Keys::Range(ScanRange { from: from.clone(), to: to.clone() }).are_within(prefixes)
                    }
                    _ => false,
                };
                write.conditions.iter().all(is_within)
                    && write.changes.iter().map(KeyChange::key).all(has_prefix)
            }
            Keys::Prefixes(wanted) => !wanted.is_empty() && wanted.iter().all(has_prefix),
        }
    }
}

/// Checks that a user has the right that a request needs.
///
/// # Errors
/// [`KvError::denied`], which names the missing right.
pub(super) fn check(user: &User, needed: &Needed<'_>) -> Result<(), KvError> {
    let User { name, role, prefixes } = user;
    if *role < needed.role {
        let needed = needed.role;
        return Err(KvError::denied(format!("user {name} has the role {role}, this request needs {needed}")));
    }
    if prefixes.is_empty() || needed.keys.are_within(prefixes) {
        return Ok(());
    }
    let mut shown: Vec<_> =
        prefixes.iter().take(SHOWN_MAX).map(|prefix| prefix.escape_ascii().to_string()).collect();
    if prefixes.len() > SHOWN_MAX {
        shown.push("...".into());
    }
    let shown = shown.join(" or ");
    let keys = match prefixes.iter().all(|prefix| prefix.ends_with(b"/")) {
        true => format!("keys below {shown}"),
        false => format!("keys that begin with {shown}"),
    };
    let remedy = match needed.keys {
        Keys::Range(_) => "limit the request to such a prefix",
        Keys::All => "this request needs a user without prefixes",
        _ => "this request needs others",
    };
    Err(KvError::denied(format!("user {name} may use only {keys}; {remedy}")))
}

/// Maximum number of users.
const USERS_MAX: usize = 1000;

/// How to add the first user to a cluster whose nodes require tokens. All nodes are restarted, because the
/// client sends the new user to the leader, which may be any of them.
pub(super) const FIRST_USER: &str = "restart all nodes without `require_tokens`, create an administrator \
     with `kvadmin user add`, and restart them with the setting again; with TLS, `kvadmin` can use the \
     certificate of a node instead (docs/security.md)";

/// Time between two attempts to learn whether there are users.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Logs a warning if this node requires tokens, and the cluster has no users.
pub(crate) async fn warn_without_users(shared: &Arc<Shared>) {
    if !shared.requires_tokens() {
        return;
    }
    // Until a read barrier succeeds, this node may not have received the users yet.
    while shared.raft.read_barrier().await.is_err() {
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    if has_no_users(shared).await {
        tracing::warn!(
            "this node requires tokens, but there are no users, so nobody can use it: {FIRST_USER}"
        );
    }
}

/// Returns true if this node knows no users.
pub(super) async fn has_no_users(shared: &Arc<Shared>) -> bool {
    current_users(shared).await.is_ok_and(|known| known.users.is_empty())
}

/// Returns the users that this node knows. Reads them again only after a change.
pub(super) async fn current_users(shared: &Arc<Shared>) -> Result<Arc<Users>, KvError> {
    let access = &shared.access;
    let changes = shared.raft.system_changes();
    let cached = || access.users.lock().clone().filter(|users| users.changes >= changes);
    if let Some(users) = cached() {
        return Ok(users);
    }
    // One request reads the users, and all others wait for it.
    let _reading = access.reading.lock().await;
    if let Some(users) = cached() {
        return Ok(users);
    }
    let call = ClientCall::without_request(shared.clone());
    let users = Arc::new(call.read_store(move |store| Users::read(store, changes)).await?);
    *access.users.lock() = Some(users.clone());
    Ok(users)
}

fn key_of(name: &str) -> Bytes {
    [USER_PREFIX, name.as_bytes()].concat().into()
}

/// Returns the user with this access key of S3, and the secret key.
pub(crate) async fn s3_user(
    shared: &Arc<Shared>,
    name: &str,
) -> Result<Option<(Arc<User>, SecretKey)>, KvError> {
    if let Some(found) = current_users(shared).await?.with_secret.get(name) {
        return Ok(Some(found.clone()));
    }
    // The user may be so new that this node does not know it yet.
    shared.raft.read_barrier().await?;
    Ok(current_users(shared).await?.with_secret.get(name).cloned())
}

/// Adds a user whose token is stored, so that nodes can verify its signatures.
pub(super) async fn add_s3_user(call: ClientCall, user: User, secret: SecretKey) -> Result<(), KvError> {
    if user.role == UserRole::Admin {
        return Err(KvError::Invalid(
            "an S3 user cannot have the role admin, because data directories and backups contain its token: give it \
             the role write"
                .into(),
        ));
    }
    if user.name == SecretKey::ANONYMOUS {
        return Err(KvError::Invalid(format!(
            "the access key {} means \"no user\": choose another name",
            user.name
        )));
    }
    // Older members would ignore the user.
    call.raft.require(ATTRIBUTES).await?.map_err(texts::feature_off)?;
    add_user(call, user, secret.token().hash(), Some(secret)).await
}

/// Adds a user.
pub(super) async fn add_user(
    call: ClientCall,
    user: User,
    token: TokenHash,
    secret: Option<SecretKey>,
) -> Result<(), KvError> {
    user.validate()?;
    if current_users(&call).await?.users.len() >= USERS_MAX {
        return Err(KvError::Invalid(format!(
            "there are {USERS_MAX} users, which is the maximum: remove some"
        )));
    }
    let User { name, role, prefixes } = user.clone();
    let record = postcard::to_stdvec(&match secret {
        None => UserRecord::V1 { token, role, prefixes },
        Some(secret) => UserRecord::V2 { secret, role, prefixes },
    });
    let value = record.map_err(|error| KvError::Failed(error.to_string()))?.into();
    let request = WriteRequest {
        checks: vec![Check { key: key_of(&name), expect: Expect::Absent }],
        ops: vec![WriteOp::Put { key: key_of(&name), value, ttl_ms: None }],
    };
    if let WriteReply::Done { .. } = write(call.clone(), request).await? {
        return Ok(());
    }
    // An earlier attempt of this call may have added the user, and its answer was lost.
    match current_users(&call).await?.with_token(&token) {
        Some(found) if *found == user => Ok(()),
        _ => Err(KvError::Invalid(format!(
            "there is already a user {name}: remove it, or choose another name"
        ))),
    }
}

/// Returns all users.
pub(super) async fn list_users(shared: &Arc<Shared>) -> Result<Vec<User>, KvError> {
    shared.raft.read_barrier().await?;
    Ok(current_users(shared).await?.users.iter().map(|(_, user)| (**user).clone()).collect())
}

/// Removes a user. Returns false if there is none with this name.
pub(super) async fn remove_user(call: ClientCall, name: &str) -> Result<bool, KvError> {
    if !list_users(&call).await?.iter().any(|user| user.name == name) {
        return Ok(false);
    }
    let ops = vec![WriteOp::Delete { key: key_of(name) }];
    write(call, WriteRequest { checks: vec![], ops }).await.map(|_| true)
}

#[cfg(test)]
#[path = "access_tests.rs"]
mod tests;
