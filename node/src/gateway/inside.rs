//! The clients of the gateway. They call the handlers of their own node directly, and reach other nodes over the network.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use kv_api::transport::{BoxIo, Dialer, Welcome};
use kv_api::users::Token;
use kv_client::{Client, OwnNode, RequestHandler};
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use tokio_util::sync::CancellationToken;

use super::reply::HttpError;
use super::request::malformed_token;
use crate::config::Settings;
use crate::service::{InsideService, Shared};
use crate::users::USERS_MAX;

/// Number of clients that are kept beside those of the users: without a token, and with tokens that no user has.
const SPARE_CLIENTS: usize = 64;

/// Connections of the gateway to the nodes.
#[derive(Clone)]
pub(crate) struct Inside {
    pub(super) shared: Arc<Shared>,
    /// Address under which the clients know this node.
    address: String,
    dialer: Arc<dyn Dialer>,
    stop: CancellationToken,
}

impl Inside {
    /// `dialer` reaches the other nodes. `stop` ends the calls to this node, after the last HTTP request.
    pub(crate) fn new(
        shared: Arc<Shared>,
        address: String,
        dialer: Arc<dyn Dialer>,
        stop: CancellationToken,
    ) -> Self {
        Self { shared, address, dialer, stop }
    }
}

impl OwnNode for Inside {
    fn enter(&self, address: &str, token: Option<&Token>) -> Option<(Welcome, RequestHandler)> {
        let raft = &self.shared.raft;
        let is_own = address == self.address
            || raft.members().iter().any(|member| member.id == raft.id() && member.addr == address);
        is_own.then(|| {
            let service = InsideService::new(self.shared.clone(), token, self.stop.clone());
            let handler: RequestHandler =
                Box::new(move |context, request| service.clone().answer(context, request).boxed());
            (self.shared.welcome(), handler)
        })
    }
}

impl Dialer for Inside {
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxIo>> {
        // The certificate of this node would give each caller the rights of an administrator.
        self.dialer.dial_anonymously(address)
    }
}

/// A client for each token that was used lately. A client keeps its connections to the other nodes.
pub(super) struct Clients {
    inside: Inside,
    clients_max: usize,
    kept: Mutex<KeptClients>,
}

#[derive(Default)]
struct KeptClients {
    /// Each client with the number of its last request. The key is a hash, so the time of a search reveals no token.
    by_token: BTreeMap<Option<Vec<u8>>, (u64, Client)>,
    requests: u64,
}

impl Clients {
    pub(super) fn new(settings: &Settings, inside: Inside) -> Self {
        // With fewer connections, a node lacks the file descriptors for all users, and a leader would not keep them.
        let has_connections = settings.limits.connections_max as usize >= USERS_MAX;
        let clients_max = if has_connections { USERS_MAX + SPARE_CLIENTS } else { SPARE_CLIENTS };
        Self { inside, clients_max, kept: Mutex::default() }
    }

    pub(super) fn with_token(&self, token: Option<&str>) -> Result<Client, HttpError> {
        let parsed = token.map(str::parse::<Token>).transpose().map_err(|_| malformed_token())?;
        let hash = parsed.map(|token| digest(&SHA256, token.reveal().as_bytes()).as_ref().to_vec());
        let KeptClients { by_token, requests } = &mut *self.kept.lock();
        *requests += 1;
        if let Some((used, client)) = by_token.get_mut(&hash) {
            *used = *requests;
            return Ok(client.clone());
        }
        let builder = Client::builder()
            .endpoints([&self.inside.address])
            .dialer(self.inside.clone())
            .within(self.inside.clone());
        let client = token.into_iter().fold(builder, kv_client::Builder::token).build()?.reading_nearby();
        if by_token.len() >= self.clients_max {
            let oldest = by_token.values().map(|(used, _)| *used).min();
            by_token.retain(|_, (used, _)| Some(*used) != oldest);
        }
        by_token.insert(hash, (*requests, client.clone()));
        Ok(client)
    }

    pub(super) fn member_addresses(&self) -> Vec<String> {
        let members = self.inside.shared.raft.members().into_iter().map(|member| member.addr);
        members.chain([self.inside.address.clone()]).collect()
    }
}
