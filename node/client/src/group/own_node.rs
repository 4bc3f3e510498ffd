//! Calls of a client that runs within a node, to this node. They pass messages, so no value is copied.

use futures::future::BoxFuture;
use kv_api::{
    admin::{AdminRequest, AdminResponse},
    kv::{KvRequest, KvResponse},
    transport::Welcome,
    users::Token,
};
use tarpc::{ServerError, context::Context};

/// Answers the requests of one user, with all checks of a connection.
#[doc(hidden)]
pub type RequestHandler<Request = KvRequest, Response = KvResponse> =
    Box<dyn Fn(Context, Request) -> BoxFuture<'static, Result<Response, ServerError>> + Send + Sync>;

/// The node within which a client runs.
#[doc(hidden)]
pub trait OwnNode: Send + Sync + 'static {
    /// Returns what replaces a connection to this address; `None` for the address of another node.
    fn enter(&self, address: &str, token: Option<&Token>) -> Option<(Welcome, RequestHandler)>;

    /// Returns what replaces each connection for the calls of operators; `None`: they use the network.
    fn enter_admin(&self) -> Option<(Welcome, RequestHandler<AdminRequest, AdminResponse>)> {
        None
    }
}
