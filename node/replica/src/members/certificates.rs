//! Checks the certificates of this node against those of the other members.
//!
//! Certificates are checked only when a connection is opened, and connections stay open for long. Without a regular
//! check, a new certificate of another CA would remain unnoticed until a node restarts.

use std::time::Duration;

use futures::future::BoxFuture;
use kv_api::admin::Problem;
use kv_api::erased::join_all;
use kv_api::transport::Hello;
use kv_api::transport::client::connect_to_node;
use kv_api::transport::{PreambleError, TlsError};
use tokio::time::timeout;

use crate::raft::peer::CONTROL;
use crate::raft::peer::tls;
use crate::raft::{Core, RaftNode, problem_of};

/// Time limit for the connection to one member.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Opens a new connection to each other member, and reports those with which the certificates do not
/// work. Returns true if all connections succeed.
#[inline(never)]
pub fn check_certificates(raft: &RaftNode) -> BoxFuture<'_, bool> {
    Box::pin(async move {
        let core = raft.core();
        let others = core.addresses().into_iter().filter(|(id, _)| *id != core.id());
        let checked = join_all(others.map(|(id, address)| check_connection(core, id, address))).await;
        let all_succeed = checked.iter().all(Result::is_ok);
        let problems =
            checked.into_iter().filter_map(|result| result.err().flatten()).map(|problem| *problem);
        core.health().set_problems("connections", problems.collect());
        all_succeed
    })
}

/// Opens a new connection to a member. If this fails because of a certificate, the error is the problem to
/// report; otherwise `None`.
async fn check_connection(core: &Core, id: u64, address: String) -> Result<(), Option<Box<Problem>>> {
    let hello = Hello::new(CONTROL, None);
    let connecting = connect_to_node(&*core.peers().dialer, &address, id, &hello);
    let error = match timeout(CONNECT_TIMEOUT, connecting).await {
        Ok(Ok(_)) => return Ok(()),
        Ok(Err(error)) if is_about_certificates(&error) => error,
        _ => return Err(None),
    };
    let what = format!(
        "node {} cannot open new connections to node {id} at {address}, and only the open ones continue",
        core.id()
    );
    let advice = "replace a CA in the order of docs/security.md";
    let message = format!("{what}: {}; {advice}", tls::explain(&error));
    let problem = problem_of(id, "certificate-refused", message).vouched_as(&format!("{what}; {advice}"));
    Err(Some(problem.into()))
}

/// Returns true if one side refuses the certificate of the other. A wrong name does not count: another node
/// may have the address now.
fn is_about_certificates(error: &PreambleError) -> bool {
    let PreambleError::Io(error) = error else { return false };
    matches!(TlsError::of(error), Some(TlsError::UnknownCa | TlsError::Expired | TlsError::Refused(_)))
}
