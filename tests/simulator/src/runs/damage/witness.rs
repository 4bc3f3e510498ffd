//! Looks into the nodes: takes sightings of their contents, and counts their repairs.

use std::collections::BTreeMap;
use std::sync::Arc;

use kv_lsm::{Snapshot, Store, StoreError};
use kv_replica::metrics::Metrics;
use kv_replica::service::Shared;
use tokio::task::JoinSet;

use super::model::KeyModel;
use super::sighting::{AgreedTimes, Sighting, hidden_keys};
use super::tally::Tally;
use crate::check;
use crate::cluster::{Cluster, NODES};
use crate::net::Host;
use crate::rng::Rng;

/// Observer of all nodes.
pub struct Witness {
    model: KeyModel,
    agreed: AgreedTimes,
    tally: Tally,
    rng: Rng,
    /// Comparisons that wait for calls in progress.
    comparing: JoinSet<()>,
}

impl Witness {
    pub fn new(model: KeyModel, tally: Tally, rng: Rng) -> Self {
        Self { model, agreed: AgreedTimes::default(), tally, rng, comparing: JoinSet::new() }
    }

    /// Compares the newest state of a node with the model, and a past one if the node keeps any.
    pub fn look(&mut self, node: &Shared, occasion: &str, may_be_damaged: bool) {
        let store = &node.store;
        let what = format!("node {} {occasion}", node.raft.id());
        let newest = store.snapshot();
        self.look_at(what.clone(), store, &newest, may_be_damaged);
        let Some(oldest) = store.oldest_revision().filter(|oldest| *oldest < newest.seq()) else { return };
        match store.snapshot_at(self.rng.range(oldest..newest.seq())) {
            // An overwritten value is repaired only if a read asks for it.
            Ok(past) => self.look_at(format!("{what}, in the past"), store, &past, true),
            Err(StoreError::Compacted { .. }) => return,
            Err(error) => panic!("{what} has no past revision: {error}"),
        }
        self.tally.add("past_sightings", 1);
    }

    /// Compares a snapshot with the model.
    pub fn look_at(&mut self, what: String, store: &Store, snapshot: &Snapshot, may_be_damaged: bool) {
        let sighting = Sighting::take(what, store, snapshot, may_be_damaged);
        self.comparing.spawn(sighting.compare(self.model.clone(), self.agreed.clone()));
        self.tally.add("sightings", 1);
    }

    /// Compares all nodes with the model and with each other, and ends the earlier comparisons. No node may be damaged.
    pub async fn compare_all(&mut self, cluster: &Cluster) {
        check::converge(cluster.running()).await;
        let nodes = NODES.map(|id| node(cluster, id));
        let hidden = nodes.each_ref().map(|node| hidden_keys(&node.store).expect("the hidden keys"));
        assert!(hidden.iter().all(|keys| Some(keys) == hidden.first()), "the hidden keys differ: {hidden:?}");
        nodes.iter().for_each(|node| self.look(node, "after all repairs", false));
        std::mem::take(&mut self.comparing).join_all().await;
    }

    /// Adds the repairs and cold moves of a node to the tally. Call it once for each process, before its end.
    pub fn count_work(&self, cluster: &Cluster, id: Host) {
        let node = node(cluster, id);
        for (of, count) in repairs(&node) {
            self.tally.add(&format!("{of}_healings"), count);
        }
        self.tally.add("cold_moves", node.store.cold_status().counters.moved_files);
    }
}

/// Returns a running node.
pub fn node(cluster: &Cluster, id: Host) -> Arc<Shared> {
    cluster.running().lock().get(&id).expect("a running node").clone()
}

/// Returns the numbers of a node's repairs since its start, by what was repaired.
pub fn repairs(node: &Shared) -> BTreeMap<String, u64> {
    let mut text = String::new();
    Metrics::new(&mut text).raft(&node.raft);
    let parse = |line: &str| {
        let (of, count) = line.strip_prefix("kvnode_repairs_total{of=\"")?.split_once("\"} ")?;
        Some((of.to_owned(), count.parse().ok()?))
    };
    text.lines().filter_map(parse).collect()
}
