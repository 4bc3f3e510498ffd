//! The network of a scenario, and the machine of its clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kv_api::transport::Dialer;
use kv_client::{Builder, Client};

use super::SimulatedCluster;
use crate::net::{Host, MappedDialer, Net, NetDialer, mapped_address};
use crate::rng::Rng;
use crate::trace;
use crate::workload::CLIENT_HOSTS;

/// Difference between the numbers of the nodes of two clusters.
const HOSTS_APART: Host = 100;

/// All that a scenario has. Clones share it.
#[derive(Clone)]
pub struct World {
    seed: u64,
    net: Net,
    dialer: NetDialer,
    /// Chooses the seeds of the clients.
    client_seeds: Rng,
    clusters: Arc<AtomicU64>,
}

impl World {
    /// Number of the machine of all clients.
    pub const CLIENTS: Host = CLIENT_HOSTS.start;

    pub(super) fn new(seed: u64) -> Self {
        let net = Net::new(Rng::new(seed, "net"));
        let dialer = net.start_machine(Self::CLIENTS);
        Self { seed, net, dialer, client_seeds: Rng::new(seed, "clients"), clusters: Arc::default() }
    }

    /// Prepares a cluster of one or three nodes, with the default settings of kvnode. The nodes of the first cluster are
    /// numbered from 1, and those of the next one from 101.
    #[must_use]
    pub fn nodes(&self, count: usize) -> SimulatedCluster {
        let earlier = self.clusters.fetch_add(1, Ordering::Relaxed);
        SimulatedCluster::new(self.clone(), earlier * HOSTS_APART, count)
    }

    /// Returns the seed, for the random choices of a test.
    #[must_use]
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Returns the network, to cut and delay it.
    #[must_use]
    pub fn net(&self) -> &Net {
        &self.net
    }

    /// Returns what opens the connections of clients.
    #[must_use]
    pub fn dialer(&self) -> Arc<dyn Dialer> {
        Arc::new(self.dialer.clone())
    }

    /// Prepares a client that has no endpoints yet.
    pub fn client(&self) -> Builder {
        Client::builder().seed(self.client_seeds.range(0..u64::MAX)).dialer(self.dialer.clone())
    }

    /// Prepares a client that reaches these nodes through port mappings. At the addresses that the nodes name, its
    /// connections are refused, or get no answer.
    pub fn mapped_client(&self, nodes: &[Host], is_refused: bool) -> Builder {
        let endpoints = Vec::from_iter(nodes.iter().copied().map(mapped_address));
        self.client().endpoints(endpoints).dialer(MappedDialer::new(self.dialer.clone(), is_refused))
    }

    /// Returns all that the nodes have logged.
    #[must_use]
    pub fn log(&self) -> String {
        trace::log()
    }
}
