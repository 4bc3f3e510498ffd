//! The clients of the gateway. They call the handlers of their own node directly, and reach other nodes over the network.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use futures::future::BoxFuture;
use kv_api::host::GatewayHost;
use kv_api::limits::USERS_MAX;
use kv_api::transport::{BoxIo, Dialer, Welcome};
use kv_api::users::Token;
use kv_client::{Client, OwnNode, RequestHandler};
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};

use crate::GatewayOptions;
use crate::reply::HttpError;
use crate::request::malformed_token;

/// Number of clients that are kept beside those of the users: without a token, and with tokens that no user has.
const SPARE_CLIENTS: usize = 64;

/// Connections of the gateway to the nodes.
#[derive(Clone)]
struct Inside {
    host: Arc<dyn GatewayHost>,
    /// Address under which the clients know this node.
    address: String,
    dialer: Arc<dyn Dialer>,
}

impl OwnNode for Inside {
    fn enter(&self, address: &str, token: Option<&Token>) -> Option<(Welcome, RequestHandler)> {
        let host = &self.host;
        let is_own = address == self.address
            || host.members().iter().any(|member| member.id == host.node_id() && member.addr == address);
        is_own.then(|| host.enter(token))
    }
}

impl Dialer for Inside {
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxIo>> {
        // The certificate of this node, or its `secrets`, would give each caller the rights of an administrator.
        self.dialer.dial_anonymously(address)
    }
}

/// A client for each token that was used lately. A client keeps its connections to the other nodes.
pub(crate) struct Clients {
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
    pub(crate) fn new(
        options: &GatewayOptions,
        host: Arc<dyn GatewayHost>,
        address: String,
        dialer: Arc<dyn Dialer>,
    ) -> Self {
        // With fewer connections, a node lacks the file descriptors for all users, and a leader would not keep them.
        let has_connections = options.connections_max as usize >= USERS_MAX;
        let clients_max = if has_connections { USERS_MAX + SPARE_CLIENTS } else { SPARE_CLIENTS };
        Self { inside: Inside { host, address, dialer }, clients_max, kept: Mutex::default() }
    }

    pub(crate) fn with_token(&self, token: Option<&str>) -> Result<Client, HttpError> {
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

    pub(crate) fn member_addresses(&self) -> Vec<String> {
        let members = self.inside.host.members().into_iter().map(|member| member.addr);
        members.chain([self.inside.address.clone()]).collect()
    }
}
