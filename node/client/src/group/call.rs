//! One request to a group of nodes, with all its attempts.

use std::sync::Arc;

use futures::future::BoxFuture;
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
    group::reply::{ReplySlot, TakeReply},
    group::retry::Repeat,
    routing::{PlacedRange, Sought},
};

/// Returns the function that takes the reply from a response of this variant.
macro_rules! reply_of {
    ($variant:ident) => {
        &|response| if let kv_api::kv::KvResponse::$variant(reply) = response { Some(reply) } else { None }
    };
}
pub(crate) use reply_of;

/// Makes the request for a node with these limits.
type MakeRequest<'a> = &'a (dyn Fn(&Limits) -> Result<KvRequest, KvError> + Sync);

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

    /// Sends the request until a node answers.
    pub(crate) async fn send<T: Send>(
        self,
        group: &ClientInner,
        request: MakeRequest<'_>,
        take: TakeReply<'_, KvResponse, T>,
    ) -> Result<T, Error> {
        let slot = ReplySlot::new();
        let keep = |response| Some(slot.keep(take(response)?));
        slot.reply(self.send_untyped(group, request, &keep).await)
    }

    #[inline(never)]
    fn send_untyped<'a>(
        self,
        group: &'a ClientInner,
        request: MakeRequest<'a>,
        keep: TakeReply<'a, KvResponse, ()>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let attempt = async |endpoint: Arc<Endpoint>| {
                let connection = group.connect(&endpoint, self.size, self.until).await?;
                let response = connection.call(request(&connection.limits)?, self.until).await?;
                Ok(keep(response).ok_or_else(|| mismatch(&connection.endpoint))??)
            };
            group.run(&self.route, self.repeat, self.until, attempt).await
        })
    }
}

/// Reads from the group of a key, and follows the key if it moves.
pub(crate) async fn read_from_owner<T: Send>(
    client: &Client,
    key: &[u8],
    request: MakeRequest<'_>,
    take: TakeReply<'_, KvResponse, T>,
) -> Result<T, Error> {
    let slot = ReplySlot::new();
    let keep = |response| Some(slot.keep(take(response)?));
    slot.reply(read_untyped(client, key, request, &keep).await)
}

#[inline(never)]
fn read_untyped<'a>(
    client: &'a Client,
    key: &'a [u8],
    request: MakeRequest<'a>,
    keep: TakeReply<'a, KvResponse, ()>,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let until = client.until();
        let call = |owner: Arc<PlacedRange>| async move {
            GroupCall::read(client.read_route(&owner), Size::Bulk, until)
                .send_untyped(&owner, request, keep)
                .await
        };
        client.router.follow(Sought::Key(key), until, call).await
    })
}
