//! One request to a group of nodes, with all its attempts.

use std::sync::Arc;

use kv_api::{
    KvError, Limits,
    kv::{KvRequest, KvResponse},
};
use tokio::time::Instant;

use crate::{
    Client, Error,
    error::mismatch,
    group::ClientInner,
    group::endpoints::{Endpoint, Route, Size},
    group::retry::Repeat,
    routing::{PlacedRange, Sought},
};

/// Returns the function that takes the reply from a response of this variant.
macro_rules! reply_of {
    ($variant:ident) => {
        |response| if let kv_api::kv::KvResponse::$variant(reply) = response { Some(reply) } else { None }
    };
}
pub(crate) use reply_of;

/// Route, connection size, retry rule and deadline of one request.
pub(crate) struct GroupCall {
    pub route: Route,
    pub size: Size,
    pub repeat: Repeat,
    pub until: Instant,
}

impl GroupCall {
    pub(crate) fn read(route: Route, size: Size, until: Instant) -> Self {
        Self { route, size, repeat: Repeat::Read, until }
    }

    /// Sends the request until a node answers. `take` returns the reply; `None` if the response does not fit the request.
    pub(crate) async fn send<T>(
        self,
        group: &ClientInner,
        request: impl Fn(&Limits) -> Result<KvRequest, KvError>,
        take: impl Fn(KvResponse) -> Option<Result<T, KvError>>,
    ) -> Result<T, Error> {
        let attempt = async |endpoint: Arc<Endpoint>| {
            let connection = group.connect(&endpoint, self.size, self.until).await?;
            let response = connection.call(request(&connection.limits)?, self.until).await?;
            Ok(take(response).ok_or_else(|| mismatch(&connection.endpoint))??)
        };
        group.run(&self.route, self.repeat, self.until, attempt).await
    }
}

/// Reads from the group of a key, and follows the key if it moves. For `request` and `take`, see [`GroupCall::send`].
pub(crate) async fn read_from_owner<T>(
    client: &Client,
    key: &[u8],
    request: impl Fn(&Limits) -> Result<KvRequest, KvError>,
    take: impl Fn(KvResponse) -> Option<Result<T, KvError>>,
) -> Result<T, Error> {
    let until = client.until();
    let request = &request;
    let take = &take;
    let call = |owner: Arc<PlacedRange>| async move {
        GroupCall::read(client.read_route(&owner), Size::Bulk, until).send(&owner, request, take).await
    };
    client.router.follow(Sought::Key(key), until, call).await
}
