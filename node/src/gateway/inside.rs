//! The clients of the gateway. They call the handlers of their own node directly, and reach other nodes over the network.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use kv_api::transport::{BoxIo, Dialer, Welcome};
use kv_api::users::{Token, TokenHash};
use kv_client::{Client, OwnNode, RequestHandler};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::reply::HttpError;
use super::request::malformed_token;
use crate::service::{InsideService, Shared};

/// Maximum number of tokens whose clients are kept.
const CLIENTS_MAX: usize = 64;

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

/// A client for each token that was used lately.
pub(super) struct Clients {
    inside: Inside,
    /// The last used one comes first.
    by_token: Mutex<VecDeque<(Option<TokenHash>, Client)>>,
}

impl Clients {
    pub(super) fn new(inside: Inside) -> Self {
        Self { inside, by_token: Mutex::default() }
    }

    pub(super) fn with_token(&self, token: Option<&str>) -> Result<Client, HttpError> {
        let hash = token
            .map(|text| text.parse::<Token>().map(|token| token.hash()))
            .transpose()
            .map_err(|_| malformed_token())?;
        let mut clients = self.by_token.lock();
        let known = clients.iter().position(|(known, _)| *known == hash).and_then(|at| clients.remove(at));
        let client = match known {
            Some((_, client)) => client,
            None => {
                let builder = Client::builder()
                    .endpoints([&self.inside.address])
                    .dialer(self.inside.clone())
                    .within(self.inside.clone());
                token.into_iter().fold(builder, kv_client::Builder::token).build()?.reading_nearby()
            }
        };
        clients.push_front((hash, client.clone()));
        clients.truncate(CLIENTS_MAX);
        Ok(client)
    }

    pub(super) fn member_addresses(&self) -> Vec<String> {
        let members = self.inside.shared.raft.members().into_iter().map(|member| member.addr);
        members.chain([self.inside.address.clone()]).collect()
    }
}
