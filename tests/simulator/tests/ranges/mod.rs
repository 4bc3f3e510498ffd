//! Stores that consist of several groups.

mod feeds;
mod growth;
mod outages;
mod recovery;
mod ways;

use std::ops::Deref;
use std::time::Duration;

use kv_api::ranges::{FIRST_GROUP, GroupId, RangeCommand};
use kv_client::Client;
use kv_simulator::SimulatedCluster;
use kv_tests::http::HttpClient;
use kv_tests::ranges::StoreOperator;
use kv_tests::s3::S3Client;

/// Maximum time of a call.
const PATIENCE: Duration = Duration::from_secs(120);

/// Running clusters, numbered from 1.
pub struct Groups {
    clusters: Vec<SimulatedCluster>,
    operator: StoreOperator,
}

impl Groups {
    /// Starts these clusters as one store. It has no rule yet.
    pub async fn start(prepared: impl IntoIterator<Item = SimulatedCluster>) -> Self {
        let clusters = futures::future::join_all(prepared.into_iter().map(SimulatedCluster::start)).await;
        let operator = StoreOperator::from(clusters[0].client().with_deadline(PATIENCE));
        for (group, cluster) in (FIRST_GROUP..).zip(&clusters).skip(1) {
            operator.change(RangeCommand::AddGroup(group, cluster.addresses().remove(0))).await;
        }
        Self { clusters, operator }
    }

    pub fn group(&self, group: GroupId) -> &SimulatedCluster {
        &self.clusters[usize::from(group - FIRST_GROUP)]
    }

    /// Returns the cluster of a group, to stop and start its nodes.
    pub fn cluster(&mut self, group: GroupId) -> &mut SimulatedCluster {
        &mut self.clusters[usize::from(group - FIRST_GROUP)]
    }

    /// Gives the operator a new client, because the first group may be another cluster now.
    fn reconnect(&mut self) {
        self.operator = self.client().into();
    }

    /// Returns a new client that knows only the first group.
    pub fn client(&self) -> Client {
        self.client_at(FIRST_GROUP)
    }

    /// Returns a new client without a map, which knows only this group.
    fn client_at(&self, group: GroupId) -> Client {
        self.group(group).client().with_deadline(PATIENCE)
    }

    /// Returns a client of the first node of a group.
    pub fn http(&self, group: GroupId) -> HttpClient {
        let cluster = self.group(group);
        cluster.http(cluster.ids()[0])
    }

    pub fn s3(&self, group: GroupId) -> S3Client {
        self.http(group).into()
    }
}

impl Deref for Groups {
    type Target = StoreOperator;

    fn deref(&self) -> &StoreOperator {
        &self.operator
    }
}
