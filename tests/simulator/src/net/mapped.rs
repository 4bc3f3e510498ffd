//! Clients that reach the nodes only through port mappings, such as `ssh -L` or `docker -p`. The addresses that the
//! nodes name for themselves lead nowhere.

use std::io;

use futures::future::BoxFuture;
use kv_api::transport::{BoxIo, Dialer};

use super::{Host, NetDialer};
use crate::settings::addresses;

const PREFIX: &str = "mapped:";

/// Address at which a client behind port mappings reaches a node.
pub fn mapped_address(id: Host) -> String {
    format!("{PREFIX}{id}")
}

/// Dials mapped addresses only.
pub struct MappedDialer {
    dialer: NetDialer,
    /// True if connections to other addresses are refused. Otherwise, they get no answer.
    refuses: bool,
}

impl MappedDialer {
    pub fn new(dialer: NetDialer, refuses: bool) -> Self {
        Self { dialer, refuses }
    }

    async fn connect(&self, address: &str) -> io::Result<BoxIo> {
        let Some(Ok(id)) = address.strip_prefix(PREFIX).map(str::parse::<Host>) else {
            if !self.refuses {
                std::future::pending::<()>().await;
            }
            return Err(io::ErrorKind::ConnectionRefused.into());
        };
        // The mapping follows a node that changes its address.
        let mut refused = io::ErrorKind::ConnectionRefused.into();
        for address in addresses(id) {
            match self.dialer.connect(&address).await {
                Err(error) => refused = error,
                connected => return connected,
            }
        }
        Err(refused)
    }
}

impl Dialer for MappedDialer {
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxIo>> {
        Box::pin(self.connect(address))
    }
}
