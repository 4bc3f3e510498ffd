//! Calls of the client and of compaction, and imports of enum variants through the old names of their enums.

use std::fmt::{Debug, Display};
use std::hash::Hash;

use kv_api::KvError;
use kv_api::admin::{Admin, ContentsReport, KeptData, Problem, ScrubReport};
use kv_api::members::{BootstrapId, BootstrapPhase};
use kv_api::transport::{ConnectionEnd, Welcome};
use kv_lsm::compaction::{
    CompactionKind, CompactionPlan, CompactionReason, LevelTargets, NextTableIdentity, PickOptions,
    PickerInput, Reservation, RewritePointer, plan_compaction,
};
use kv_lsm::key::ValuePointer;
use kv_lsm::offline::CheckProgress;
use kv_lsm::table::TableIdentity;
use kv_lsm::{ClockOffsets, PointerRewriter, Scan, ScanStep, Store, StoreError};
use serde::{Serialize, de::DeserializeOwned};

has_traits!(CompactionPlan: Clone + Eq + PartialEq + Send + Sync + std::fmt::Debug);
has_traits!(ClockOffsets: Send + Sync);

const _: fn(NextTableIdentity) -> Box<dyn FnMut() -> TableIdentity + Send> = |same| same;
type Rewrite = dyn Fn(&ValuePointer) -> ValuePointer + Send;
const _: fn(RewritePointer) -> Box<Rewrite> = |same| same;

fn compaction_plan(
    reservation: Reservation,
    kind: CompactionKind,
    reason: CompactionReason,
    cursor: Vec<u8>,
) -> CompactionPlan {
    CompactionPlan { reservation, kind, reason, cursor }
}

fn compaction_plan_compaction(input: &PickerInput<'_>, options: &PickOptions) -> Option<CompactionPlan> {
    plan_compaction(input, options)
}

fn picker_input_targets(this: &PickerInput<'_>, options: &PickOptions) -> LevelTargets {
    this.targets(options)
}

fn store_pointer_rewriter(this: &Store) -> PointerRewriter {
    this.pointer_rewriter()
}

fn scan_next_within(this: &mut Scan, versions: &mut u64) -> Result<ScanStep, StoreError> {
    this.next_within(versions)
}

fn check_progress(done_bytes: u64, total_bytes: u64) -> CheckProgress {
    CheckProgress { done_bytes, total_bytes }
}

has_traits!(BootstrapId: Copy + Default + Eq + Hash + Send + Sync + Serialize + DeserializeOwned + Debug + Display);
has_traits!(BootstrapPhase: Copy + Default + Ord + Hash + Send + Sync + Serialize + DeserializeOwned + Debug);

const _: fn(kv_api::membership::Founding) -> BootstrapId = |same| same;
const _: fn(&dyn std::error::Error) -> String = kv_api::error::error_chain;
const _: fn(&[u8]) -> Option<bytes::Bytes> = kv_client::prefix_end;

fn bootstrap_id(cluster_id: [u8; 16], number: u64) -> BootstrapId {
    BootstrapId { cluster_id, number }
}

fn bootstrap_id_may_be(this: BootstrapId, other: BootstrapId) -> bool {
    this.may_be(other)
}

fn bootstrap_phases() -> [BootstrapPhase; 3] {
    [BootstrapPhase::Begun, BootstrapPhase::Held, BootstrapPhase::Open]
}

fn welcome_cluster(this: &Welcome) -> BootstrapId {
    this.cluster()
}

fn connection_end(this: &ConnectionEnd) -> (bool, bool) {
    (this.is_announced(), this.rest_had_no_effect())
}

async fn service_notices<T: Admin>(
    this: T,
    context: tarpc::context::Context,
) -> Result<Vec<Problem>, KvError> {
    this.notices(context).await
}

async fn service_kept_data<T: Admin>(
    this: T,
    context: tarpc::context::Context,
) -> Result<Vec<KeptData>, KvError> {
    this.kept_data(context).await
}

async fn client_kept_data(this: &kv_client::Admin) -> Result<Vec<KeptData>, kv_client::Error> {
    this.kept_data().await
}

async fn client_notices(this: &kv_client::Admin) -> Result<Vec<Problem>, kv_client::Error> {
    this.notices().await
}

async fn client_scrub(this: &kv_client::Admin, run: bool) -> Result<ScrubReport, kv_client::Error> {
    this.scrub(run).await
}

async fn client_writes(this: &kv_client::Client, key: &str) -> Result<Option<u64>, kv_client::Error> {
    use kv_client::{Batch, Expect, Ttl};
    let _: i64 = this.add(key, 1).await?;
    let _: u64 = this.commit(Batch::new().check([7; 8], Expect::Absent).put_keep_ttl([7; 8], "v")).await?;
    let _: (u64, Vec<i64>) = this.commit_with_sums(Batch::new().add(key, 1)).await?;
    let _: u64 = this.update_with_ttl(key, Ttl::Never, |_| "v").await?;
    let _ = this.compare_and_set_with_ttl(key, Expect::Absent, "v", Ttl::Keep).await?;
    this.touch(key, std::time::Duration::from_secs(1)).await
}

/// A transaction that borrows variables can run in a task of its own.
fn client_transaction(
    this: kv_client::Client,
    key: String,
) -> tokio::task::JoinHandle<Result<(), kv_client::Error>> {
    tokio::spawn(async move {
        this.transaction(async |t| {
            let _: Option<kv_client::Value> = t.get(&key).await?;
            let _: Vec<kv_client::Item> = t.scan(kv_client::Scan::all()).await?;
            t.put(&key, "v");
            t.put_with_ttl(&key, "v", kv_client::Ttl::Keep);
            t.delete(&key);
            t.discard();
            Ok(())
        })
        .await
    })
}

async fn client_arguments(this: &kv_client::Client, id: &str, body: &[u8]) -> Result<u64, kv_client::Error> {
    this.put(id, body).await?;
    this.put(7u64.to_be_bytes(), String::from_utf8_lossy(body)).await?;
    this.multi_get([id, id]).await?;
    this.count(kv_client::Scan::range(..)).await
}

/// Programs can make their own types keys.
struct UserId(u64);

impl kv_client::IntoBytes<kv_client::Owned> for UserId {
    fn into_bytes(self) -> bytes::Bytes {
        self.0.to_string().into()
    }
}

async fn client_compare_contents(this: &kv_client::Admin) -> Result<ContentsReport, kv_client::Error> {
    this.compare_contents().await
}

async fn client_rebuild_node(this: &kv_client::Admin, id: u64) -> Result<(), kv_client::Error> {
    this.rebuild_node(id).await
}
