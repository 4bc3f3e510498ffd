//! Connections that send requests as they are, without the checks and repetitions of the client.

use std::fmt::Debug;
use std::time::Duration;

use kv_api::transport::client::connect_as;
use kv_api::transport::codec::{Decode, Encode};
use kv_api::transport::{ClientTransport, Dialer, Hello, Service, context};
use kv_api::users::Token;
use tarpc::RequestName;
use tarpc::client::{Channel, Config};

/// Time after which a call counts as hung.
pub const PATIENCE: Duration = Duration::from_secs(120);

/// Opens a connection. Clones of the result share it.
pub async fn open<Req, Resp>(
    dialer: &dyn Dialer,
    address: &str,
    service: Service,
    token: Option<Token>,
) -> Channel<Req, Resp>
where
    Req: Encode + Send + 'static,
    Resp: Decode + Send + 'static,
{
    let (io, welcome) = connect_as(dialer, address, &Hello::new(service, token)).await.unwrap();
    // A node closes the connection after a longer request.
    let bytes_max = welcome.limits.frame_bytes_needed() as u32;
    let new = tarpc::client::new(Config::default(), ClientTransport::new(io, bytes_max));
    tokio::spawn(new.dispatch);
    new.client
}

/// Makes a call that the node must answer.
pub async fn ask<Req: RequestName, Resp: Debug>(channel: &Channel<Req, Resp>, request: Req) -> Resp {
    channel.call(context(PATIENCE), request).await.unwrap()
}
