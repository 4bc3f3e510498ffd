//! Connections with TLS, incoming and outgoing.

use std::{io, sync::Arc};

use futures::future::BoxFuture;
use tokio::io::AsyncReadExt as _;
use tokio_rustls::{
    LazyConfigAcceptor, TlsConnector,
    rustls::{ClientConfig, HandshakeKind, pki_types::ServerName, server::Acceptor as HelloReader},
};

use super::{AllowedNodes, HANDSHAKE, context::TlsContext, explained, named_nodes, node_name};
use crate::transport::io::{Acceptor, BoxIo, Dialer, send_and_close};

/// Adds TLS to the connections of another acceptor.
#[derive(Debug)]
pub struct TlsAcceptor<A> {
    inner: A,
    context: Option<TlsContext>,
}

impl<A> TlsAcceptor<A> {
    /// Returns an acceptor for the connections of `inner`. Without a context, they have no TLS.
    #[must_use]
    pub fn new(inner: A, context: Option<TlsContext>) -> Self {
        Self { inner, context }
    }
}

impl<A: Acceptor> Acceptor for TlsAcceptor<A> {
    async fn accept(&mut self) -> io::Result<(BoxIo, String)> {
        self.inner.accept().await
    }

    fn tls(&self) -> Option<TlsContext> {
        self.context.clone()
    }
}

impl TlsContext {
    /// Performs the handshake of an incoming connection. Also returns the nodes as which the other side may
    /// act. The caller sets the time limit.
    ///
    /// A client that does not use TLS receives `refusal`, a text in its own protocol.
    ///
    /// # Errors
    /// The other side does not use TLS, or the handshake fails.
    pub async fn accept(&self, io: BoxIo, refusal: &[u8]) -> io::Result<(BoxIo, AllowedNodes)> {
        self.accept_with(io, |_| refusal).await
    }

    /// [`accept`](Self::accept) with a refusal that depends on the first bytes.
    pub(crate) async fn accept_with<'a>(
        &self,
        mut io: BoxIo,
        refusal: impl FnOnce(&[u8]) -> &'a [u8],
    ) -> io::Result<(BoxIo, AllowedNodes)> {
        // Reads only a part of the first message, which is always longer: `LazyConfigAcceptor` waits for more
        // bytes, even if it already has the whole message.
        let mut first = [0; 8];
        let read = io.read(&mut first).await?;
        let mut first = first.get(..read).unwrap_or_default();
        if first.first().is_some_and(|byte| *byte != HANDSHAKE) {
            let why =
                format!("plaintext on a port with TLS: the first bytes are \"{}\"", first.escape_ascii());
            send_and_close(&mut io, refusal(first)).await;
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        let mut hello = HelloReader::default();
        hello.read_tls(&mut first)?;
        let start = LazyConfigAcceptor::new(hello, io).await?;
        let config = self.server_config(&start.client_hello());
        let handshake =
            start.into_stream(config.ok_or_else(|| io::Error::other("a node needs a certificate"))?);
        match handshake.into_fallible().await {
            Ok(stream) => {
                let connection = stream.get_ref().1;
                // The certificate of a resumed session was not checked again, and may have expired.
                let is_resumed = connection.handshake_kind() == Some(HandshakeKind::Resumed);
                let certificates = connection.peer_certificates().filter(|_| !is_resumed).unwrap_or_default();
                let nodes = certificates.first().map(named_nodes).unwrap_or_default();
                Ok((Box::new(stream), AllowedNodes::Named(nodes.into())))
            }
            Err((error, mut io)) => {
                // rustls has already sent the reason.
                send_and_close(&mut io, b"").await;
                Err(error)
            }
        }
    }
}

/// Adds TLS to the connections of another dialer.
#[derive(Clone)]
pub struct TlsDialer {
    inner: Arc<dyn Dialer>,
    context: TlsContext,
}

impl TlsDialer {
    /// Returns a dialer that connects with `inner` and then uses TLS.
    #[must_use]
    pub fn new(inner: Arc<dyn Dialer>, context: TlsContext) -> Self {
        Self { inner, context }
    }

    /// Connects to a node whose certificate must contain `name`: a host name, an IP address or a
    /// [`node_name`]. `config` returns the configuration, with or without the own certificate.
    async fn connect(
        &self,
        address: &str,
        name: String,
        config: fn(&TlsContext) -> Arc<ClientConfig>,
    ) -> io::Result<BoxIo> {
        let invalid = |_| io::Error::new(io::ErrorKind::InvalidInput, "the host name is not valid for TLS");
        let name = ServerName::try_from(name).map_err(invalid)?;
        self.context.refresh().await;
        let io = self.inner.dial(address).await?;
        let connector = TlsConnector::from(config(&self.context));
        match connector.connect(name, io).await {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) if is_closed(&error) => {
                let why = "the connection was closed during the TLS handshake; does the node use TLS?";
                Err(io::Error::new(error.kind(), why))
            }
            Err(error) => Err(explained(error)),
        }
    }
}

fn is_closed(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset)
}

/// Returns the host name or IP address in `HOST:PORT`.
fn host_of(address: &str) -> String {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']').to_owned()
}

impl Dialer for TlsDialer {
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxIo>> {
        Box::pin(self.connect(address, host_of(address), TlsContext::client_config))
    }

    fn dial_anonymously<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxIo>> {
        Box::pin(self.connect(address, host_of(address), TlsContext::anonymous_config))
    }

    fn dial_node<'a>(&'a self, address: &'a str, node_id: u64) -> BoxFuture<'a, io::Result<BoxIo>> {
        Box::pin(self.connect(address, node_name(node_id), TlsContext::client_config))
    }
}
