//! The clients of the gateway. They reach their own node through pipes in memory, and other nodes over the network.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use kv_api::transport::{
    AllowedNodes, BoxIo, Connection, ConnectionRefusal, ConnectionSlots, Dialer, Hello, Service, preamble,
};
use kv_api::users::{Token, TokenHash};
use kv_client::Client;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::reply::HttpError;
use super::request::malformed_token;
use crate::service::{self, Serving, Shared};

/// Maximum number of tokens whose clients are kept.
const CLIENTS_MAX: usize = 64;
/// Maximum number of pipes.
const PIPES_MAX: usize = 4096;
/// Maximum number of bytes in a pipe, in each direction.
const PIPE_BYTES: usize = 256 << 10;

/// Connections of the gateway to the nodes.
#[derive(Clone)]
pub(crate) struct Inside {
    shared: Arc<Shared>,
    serving: Serving,
    /// Address under which the clients know this node.
    address: String,
    dialer: Arc<dyn Dialer>,
    slots: ConnectionSlots,
    stop: CancellationToken,
}

impl Inside {
    /// `dialer` reaches the other nodes. `stop` ends the pipes, after the last HTTP request.
    pub(crate) fn new(
        shared: Arc<Shared>,
        serving: Serving,
        address: String,
        dialer: Arc<dyn Dialer>,
        stop: CancellationToken,
    ) -> Self {
        Self {
            shared,
            serving,
            address,
            dialer,
            slots: ConnectionSlots::new(PIPES_MAX, Duration::ZERO),
            stop,
        }
    }

    fn is_own(&self, address: &str) -> bool {
        let raft = &self.shared.raft;
        address == self.address
            || raft.members().iter().any(|member| member.id == raft.id() && member.addr == address)
    }

    /// Answers the requests in a pipe, as those of a client without a certificate.
    async fn answer(self, mut io: BoxIo) {
        let (welcome, slot) = (self.shared.welcome(), self.slots.enter(&self.stop));
        let decide = |service| match service {
            Service::KV if slot.is_some() => Ok(&welcome),
            Service::KV => Err(ConnectionRefusal::Busy),
            _ => Err(ConnectionRefusal::UnknownService),
        };
        let (Ok(Some(Hello { service, token })), Some(slot)) =
            (preamble::answer_hello(&mut io, decide).await, slot)
        else {
            return;
        };
        let (peer, nodes, stop) = ("http".into(), AllowedNodes::Named([].into()), slot.end_token().clone());
        let connection = Connection { service, token, peer, nodes, io, stop, slot: Arc::new(slot) };
        self.stop.run_until_cancelled(service::answer(connection, self.serving, self.shared)).await;
    }
}

impl Dialer for Inside {
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxIo>> {
        if !self.is_own(address) {
            // The certificate of this node would give each caller the rights of an administrator.
            return self.dialer.dial_anonymously(address);
        }
        let (ours, theirs) = tokio::io::duplex(PIPE_BYTES);
        tokio::spawn(self.clone().answer(Box::new(theirs)));
        Box::pin(async { Ok(Box::new(ours) as BoxIo) })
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
                let builder = Client::builder().endpoints([&self.inside.address]).dialer(self.inside.clone());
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
