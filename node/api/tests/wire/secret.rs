//! The proof of the cluster secret, between nodes without TLS.

use std::io;
use std::sync::Arc;

use futures::future::BoxFuture;
use kv_api::transport::client::connect;
use kv_api::transport::preamble::greet;
use kv_api::transport::{
    AllowedNodes, BoxIo, ClusterSecret, ConnectionRefusal, Dialer, ListenOptions, NodeSecrets, PreambleError,
    ProvingDialer, Service,
};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::sync::mpsc;

use crate::support::*;

/// The secrets of a node. It names a file with the first one, and can read the files of some others.
#[derive(Debug, Default)]
struct Secrets {
    own: Vec<u8>,
    names_file: bool,
    readable: Vec<u8>,
}

impl NodeSecrets for Secrets {
    fn all(&self) -> Arc<[ClusterSecret]> {
        self.own.iter().map(|byte| ClusterSecret::new([*byte; 32])).collect()
    }

    fn file_for(&self, _: &str) -> Option<String> {
        self.names_file.then(|| self.own[0].to_string())
    }

    fn read_named<'a>(&'a self, _: &'a str, file: &'a str) -> BoxFuture<'a, Option<ClusterSecret>> {
        let byte = file.parse().ok().filter(|byte| self.readable.contains(byte));
        Box::pin(async move { byte.map(|byte| ClusterSecret::new([byte; 32])) })
    }
}

fn with(own: &[u8]) -> Secrets {
    Secrets { own: own.into(), ..Secrets::default() }
}

/// Returns a node, and the rights of each connection that it serves.
fn listener(secrets: Secrets) -> (Node, mpsc::UnboundedReceiver<AllowedNodes>) {
    let (served, rights) = mpsc::unbounded_channel();
    let services = [Service::ADMIN, Service::PEER_FIRST];
    let options =
        ListenOptions { secrets: Some(Arc::new(secrets)), ..ListenOptions::new(welcome(), services) };
    let node = Node::start_with(options, move |connection| {
        served.send(connection.nodes).unwrap();
        async {}
    });
    (node, rights)
}

/// Dialer of one connection.
struct Once(Mutex<Option<DuplexStream>>);

impl Dialer for Once {
    fn dial<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<BoxIo>> {
        Box::pin(async { Ok(Box::new(self.0.lock().take().unwrap()) as BoxIo) })
    }
}

async fn prove(pipe: DuplexStream, secrets: Secrets) -> Result<(), PreambleError> {
    let dialer = ProvingDialer::new(Arc::new(Once(Some(pipe).into())), Arc::new(secrets));
    connect(&dialer, "node:1", Service::PEER_FIRST).await.map(drop)
}

#[tokio::test]
async fn nodes_need_a_common_secret_or_the_files_of_each_other() {
    let local =
        |own, readable: &[u8]| Secrets { own: vec![own], names_file: true, readable: readable.into() };
    for (dialer, of_listener, is_served, is_trusted) in [
        (with(&[1]), with(&[1]), true, true),
        (with(&[2]), with(&[1]), false, false),
        // The steps of a replacement.
        (with(&[2, 1]), with(&[1]), true, true),
        (with(&[2]), with(&[2, 1]), true, true),
        (with(&[1]), with(&[2]), false, false),
        (local(2, &[1]), local(1, &[2]), true, true),
        // Another user of the machine, who lets everyone read a secret of their own.
        (local(2, &[]), local(1, &[2]), false, false),
        (local(2, &[1]), local(1, &[]), true, false),
    ] {
        let case = format!("{dialer:?} {of_listener:?}");
        let (node, mut rights) = listener(of_listener);
        let proved = prove(node.pipe(), dialer).await;
        assert_eq!(proved.is_ok(), is_trusted, "{case}");
        assert!(
            proved.err().is_none_or(|error| error.to_string().contains("the same secret_file")),
            "{case}"
        );
        node.stop.cancel();
        assert_eq!(rights.recv().await, is_served.then_some(AllowedNodes::Any), "{case}");
    }
}

#[tokio::test]
async fn caller_without_a_proof_is_no_node() {
    let (node, mut rights) = listener(with(&[1]));
    let refused = greet(&mut node.pipe(), Service::PEER_FIRST).await;
    assert!(matches!(refused, Err(PreambleError::Refused(ConnectionRefusal::Unproven))), "{refused:?}");
    greet(&mut node.pipe(), Service::ADMIN).await.unwrap();
    assert!(rights.recv().await.unwrap().is_empty());
}

/// Copies one direction of a connection, and returns its bytes.
async fn overhear(from: impl tokio::io::AsyncRead, to: impl tokio::io::AsyncWrite) -> Vec<u8> {
    let (mut from, mut to) = (Box::pin(from), Box::pin(to));
    let mut heard = Vec::new();
    loop {
        let start = heard.len();
        if from.read_buf(&mut heard).await.unwrap() == 0 {
            return heard;
        }
        to.write_all(&heard[start..]).await.unwrap();
    }
}

/// Catches: a proof that does not depend on the nonce of the side that checks it.
#[tokio::test]
async fn overheard_proofs_convince_neither_side() {
    let (node, mut rights) = listener(with(&[1]));
    let (dialling, tapped) = duplex(4096);
    let ((from_dialer, to_dialer), (from_node, to_node)) =
        (tokio::io::split(tapped), tokio::io::split(node.pipe()));
    let (proved, of_dialer, of_node) = tokio::join!(
        prove(dialling, with(&[1])),
        overhear(from_dialer, to_node),
        overhear(from_node, to_dialer)
    );
    proved.unwrap();
    assert_eq!(rights.recv().await, Some(AllowedNodes::Any));

    let mut replay = node.pipe();
    replay.write_all(&of_dialer).await.unwrap();
    replay.read_to_end(&mut Vec::new()).await.unwrap();
    node.stop.cancel();
    assert_eq!(rights.recv().await, None);

    let (dialling, mut replay) = duplex(4096);
    replay.write_all(&of_node).await.unwrap();
    assert!(matches!(prove(dialling, with(&[1])).await, Err(PreambleError::Unproven)));
}
