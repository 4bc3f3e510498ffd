//! Checks the token of a client before a costly call.

use std::sync::Arc;

use kv_api::kv::{KvRequest, KvResponse};

use crate::{
    Client, Error,
    endpoints::{Endpoint, Size},
    error::mismatch,
    retry::Repeat,
};

impl Client {
    /// Returns once a node has accepted the token, or its absence. Needs no leader for a token that the node knows.
    ///
    /// # Errors
    /// [`Error::Denied`]; otherwise see [`Client::get`].
    #[doc(hidden)]
    pub async fn check_token(&self) -> Result<(), Error> {
        let until = self.until();
        let attempt = async |endpoint: Arc<Endpoint>| {
            let connection = self.inner.connect(&endpoint, Size::Small, until).await?;
            // Each user may make this call, and it reads no key.
            match connection.call(KvRequest::Nodes {}, until).await? {
                KvResponse::Nodes(nodes) => Ok(nodes.map(drop)?),
                _ => Err(mismatch(&connection.endpoint)),
            }
        };
        self.inner.run(&self.read_route(), Repeat::Read, until, attempt).await
    }
}
