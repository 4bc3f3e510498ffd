//! Communication between nodes: messages, connections, and the service that answers.
//!
//! Votes, heartbeats, entries and transfers have separate connections, because small messages must not wait
//! for large ones.

pub(crate) mod connection;
mod deferral;
mod network;
pub mod server;
pub(crate) mod tls;
pub(crate) mod wire;
mod withholding;

use std::collections::BTreeMap;
use std::sync::Arc;

use kv_api::transport::{ServeOptions, Service};
use parking_lot::Mutex;

pub(crate) use connection::{CallError, Contact, Contacts, PeerConnection, peer_call};
pub(crate) use deferral::Deferral;
pub(crate) use network::Peers;
pub use wire::{
    Peer, PeerRequest, PeerResponse, SentValue, SentValues, StatusReport, TransferStep, WireVote,
};
pub(crate) use withholding::PausedMember;

use super::admission::Admission;

// `PEER_FIRST` + 0 to + 2 are unused.

/// Votes, read indexes, status requests and transfers of leadership: small and urgent.
pub const CONTROL: Service = Service(Service::PEER_FIRST.0 + 3);
/// Entries. Heartbeats use this service, too, on a connection of their own.
pub const ENTRIES: Service = Service(Service::PEER_FIRST.0 + 4);
/// Transfers, for followers that need purged entries.
pub const SNAPSHOTS: Service = Service(Service::PEER_FIRST.0 + 5);

/// Maximum size of a frame between nodes: 4 MiB of entries, and one more entry with the largest batch that
/// can be configured. It does not depend on the settings of the nodes, because these may differ.
pub(crate) const FRAME_BYTES_MAX: u32 = 544 << 20;
/// Maximum total size of the requests that other nodes have in progress, in bytes. A single longer frame is
/// still accepted. Clients have a separate budget: a replaced leader keeps the requests of its clients until
/// the entries of the new leader arrive, so these entries must not wait for the same budget.
const IN_FLIGHT_BYTES: u32 = 64 << 20;

/// Returns the settings for connections of peers. Requests are served in order, because entries must not
/// overtake each other. Peers send requests all the time and repeat them, so a node that stops does not wait for a
/// pause between them.
#[must_use]
pub fn serve_options() -> ServeOptions {
    let options = ServeOptions::new(FRAME_BYTES_MAX, IN_FLIGHT_BYTES);
    ServeOptions { in_order: true, announces_end: false, ..options }
}

/// Known addresses of the members, from three sources: the settings, reports of members, and the membership.
/// Each source may be outdated, because nodes may get new addresses. Clones share the known addresses.
#[derive(Clone)]
pub(crate) struct MemberAddresses {
    /// Addresses from the settings.
    configured: Arc<BTreeMap<u64, String>>,
    /// Reported addresses.
    reported: Arc<Mutex<BTreeMap<u64, (String, ReportedBy)>>>,
    admission: Admission,
}

/// Node that has reported the address of a member.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReportedBy {
    /// The member itself.
    Itself,
    /// Another node, which may have an outdated address.
    OtherNode,
}

impl MemberAddresses {
    pub(crate) fn new(configured: BTreeMap<u64, String>, admission: Admission) -> Self {
        Self { configured: Arc::new(configured), reported: Arc::default(), admission }
    }

    /// Returns the address for the `n`-th attempt to reach a member. Its addresses are used in turn.
    fn nth(&self, node: u64, n: usize) -> Option<String> {
        let membership = self.admission.membership();
        let recorded = membership.membership().get_node(&node).map(|member| member.addr.clone());
        let known = [
            self.configured.get(&node).cloned(),
            self.reported.lock().get(&node).map(|(address, _)| address.clone()),
            recorded,
        ];
        let mut addresses: Vec<String> = Vec::new();
        for address in known.into_iter().flatten() {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        addresses.get(n.checked_rem(addresses.len())?).cloned()
    }

    /// Returns true if a member has several known addresses.
    fn has_several(&self, node: u64) -> bool {
        // With a single address, all attempts use the same one.
        self.nth(node, 0) != self.nth(node, 1)
    }

    /// Records a reported address of a member. An address from another node does not replace one that the
    /// member itself reported. Only members and nodes in the settings report addresses, so there are
    /// only a few.
    pub(crate) fn add(&self, node: u64, address: String, reported_by: ReportedBy) {
        let mut reported = self.reported.lock();
        let is_from_member = reported.get(&node).is_some_and(|(_, by)| *by == ReportedBy::Itself);
        if reported_by == ReportedBy::Itself || !is_from_member {
            reported.insert(node, (address, reported_by));
        }
    }

    /// Returns the reported addresses.
    pub(crate) fn reported(&self) -> BTreeMap<u64, String> {
        self.reported.lock().iter().map(|(id, (address, _))| (*id, address.clone())).collect()
    }

    /// Returns the address that the settings contain for a node.
    pub(crate) fn configured(&self, node: u64) -> Option<&String> {
        self.configured.get(&node)
    }
}
