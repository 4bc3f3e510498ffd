//! The cluster secret, and the proof by which nodes without TLS show each other that they have it.
//!
//! ```text
//! dialer                               listener
//! preamble that announces a proof  ->
//!                                  <-  challenge
//! challenge, proof                 ->
//!                                  <-  welcome, proof
//! ```
//! Each side proves that it knows the secret of the *other* one. That is the same secret, unless a challenge names a file: two
//! nodes on one machine need no common secret, because each can read that of the other one.
//!
//! The proof protects only the start of a connection. Only TLS stops a caller who can alter traffic.

use std::sync::Arc;
use std::{fmt, io};

use futures::future::BoxFuture;
use ring::hmac;
use serde::{Deserialize, Serialize};

use super::io::{BoxIo, Dialer};
use super::preamble::Service;
use crate::users::{Token, TokenHash};

/// Maximum number of secrets of a node: the present one, and the one that it replaces.
pub const SECRETS_MAX: usize = 2;

/// 256 random bits that all nodes of a store have. `Debug` does not print them.
#[derive(Clone, Serialize, Deserialize)]
pub struct ClusterSecret([u8; 32]);

impl ClusterSecret {
    /// Makes a secret of these bytes, which must come from a cryptographic random generator.
    #[must_use]
    pub fn new(random: [u8; 32]) -> Self {
        Self(random)
    }

    /// Returns the secret as a line of a key file.
    #[must_use]
    pub fn reveal(&self) -> String {
        hex::encode(self.0) + "\n"
    }

    /// Returns the token that each node with this secret accepts as that of an administrator. It does not reveal the secret.
    #[must_use]
    pub fn admin_token(&self) -> Token {
        let tag = hmac::sign(&self.key(), b"kvnode admin token");
        Token::new(std::array::from_fn(|at| tag.as_ref().get(at).copied().unwrap_or_default()))
    }

    fn key(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, &self.0)
    }
}

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterSecret(secret)")
    }
}

/// The secrets of one node, and its access to those of other nodes on its machine.
pub trait NodeSecrets: Send + Sync + fmt::Debug {
    /// Returns 1 to [`SECRETS_MAX`] secrets, the newest first.
    fn all(&self) -> Arc<[ClusterSecret]>;

    /// Returns true for the [token](ClusterSecret::admin_token) of one of them.
    fn is_admin_token(&self, token: &TokenHash) -> bool {
        self.all().iter().any(|secret| secret.admin_token().hash() == *token)
    }

    /// Returns the path of the file with the secret, if the node at this address may be on the same machine.
    fn file_for(&self, _peer: &str) -> Option<String> {
        None
    }

    /// Reads the file that the node at this address has named. `None`: it cannot be read, or must not be.
    fn read_named<'a>(&'a self, _peer: &'a str, _file: &'a str) -> BoxFuture<'a, Option<ClusterSecret>> {
        Box::pin(async { None })
    }

    /// Returns the secret for a proven node that has another one. `None`: it would travel unencrypted.
    fn to_hand_over(&self) -> Option<ClusterSecret> {
        None
    }
}

impl NodeSecrets for ClusterSecret {
    fn all(&self) -> Arc<[ClusterSecret]> {
        [self.clone()].into()
    }
}

/// Dialer of a node without TLS. Connections to other nodes prove the secret in their preamble.
pub struct ProvingDialer {
    inner: Arc<dyn Dialer>,
    secrets: Arc<dyn NodeSecrets>,
}

impl ProvingDialer {
    /// Returns a dialer that connects through `inner`.
    #[must_use]
    pub fn new(inner: Arc<dyn Dialer>, secrets: Arc<dyn NodeSecrets>) -> Self {
        Self { inner, secrets }
    }
}

impl Dialer for ProvingDialer {
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxIo>> {
        self.inner.dial(address)
    }

    fn secrets(&self) -> Option<&dyn NodeSecrets> {
        Some(&*self.secrets)
    }
}

/// Request for a proof.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Challenge {
    nonce: [u8; 32],
    /// Path of the file with the secret of the sender.
    file: Option<String>,
}

/// One HMAC for each secret of the prover.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Proof([Option<[u8; 32]>; SECRETS_MAX]);

/// Side of a connection. A proof names it, so that no side can return the proof of the other one.
#[derive(Clone, Copy, Debug)]
pub(super) enum Side {
    Dialer = 0,
    Listener = 1,
}

/// One side of a connection whose secret is being proved.
#[derive(Clone, Copy, Debug)]
pub(super) struct Prover<'a> {
    pub secrets: &'a dyn NodeSecrets,
    /// Address of the other side.
    pub peer: &'a str,
}

/// The service and the challenges of one connection.
#[derive(Debug)]
pub(super) struct Transcript {
    pub service: Service,
    pub of_dialer: Challenge,
    pub of_listener: Challenge,
}

impl Transcript {
    fn signed_by(&self, side: Side) -> Vec<u8> {
        let start = [side as u8, self.service.0];
        [b"kvnode peer proof".as_slice(), &start, &self.of_dialer.nonce, &self.of_listener.nonce].concat()
    }
}

impl Prover<'_> {
    pub(super) fn challenge(self) -> Challenge {
        Challenge { nonce: rand::random(), file: self.secrets.file_for(self.peer) }
    }

    /// Returns the proof of this side.
    pub(super) async fn prove(self, side: Side, transcript: &Transcript) -> Proof {
        let theirs = match side {
            Side::Dialer => &transcript.of_listener,
            Side::Listener => &transcript.of_dialer,
        };
        let named = match &theirs.file {
            Some(file) => self.secrets.read_named(self.peer, file).await,
            None => None,
        };
        let secrets = named.map_or_else(|| self.secrets.all(), |secret| [secret].into());
        let signed = transcript.signed_by(side);
        Proof(std::array::from_fn(|at| hmac::sign(&secrets.get(at)?.key(), &signed).as_ref().try_into().ok()))
    }

    /// Returns true if the other side, which is `side`, knows a secret of this one.
    pub(super) fn accepts(self, proof: &Proof, side: Side, transcript: &Transcript) -> bool {
        let signed = transcript.signed_by(side);
        let is_valid = |secret: &ClusterSecret| {
            proof.0.iter().flatten().any(|tag| hmac::verify(&secret.key(), &signed, tag).is_ok())
        };
        self.secrets.all().iter().any(is_valid)
    }
}
