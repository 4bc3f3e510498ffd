//! The stages in which the leader turns a checked write into a log entry: see [`propose`].

use std::sync::Arc;

use kv_api::KvError;
use kv_api::blocking::run_blocking;
use kv_api::buckets::AclMark;
use kv_api::once::{AtomicWrite, KeyChange, PutTtl};
use kv_api::transport::run_to_end;
use kv_lsm::changes::AMENDMENT;
use kv_lsm::{EntryEffect, Store};
use kv_vlog::Op;
use tokio::sync::OwnedMutexGuard;

use super::audited::AuditedEdits;
use super::labels::note_log_time;
use super::operations::{WriteContext, origin_op, take_attributes, to_ops};
use super::part_lists::Joins;
use super::read_ahead::read_ahead;
use super::{
    RUNTIME_THREAD_BYTES_MAX, WriteTime, acl_marks, default_retention, not_started, read_versions_ahead,
    versions,
};
use crate::service::access::check_history_rights;
use crate::service::buckets::{AdmittedBytes, BucketTable, has_keep_rules};
use crate::service::call::ClientCall;
use crate::service::shared::Shared;
use crate::service::uploads::{self, CountedWrite};

/// Appends the entry of a write, and waits until it is applied. `admitted` is the result of [`super::admit_keys`].
pub(super) async fn propose(
    call: ClientCall,
    write: AtomicWrite,
    session: Option<Op>,
    admitted: u64,
    write_time: WriteTime,
) -> Result<EntryEffect, KvError> {
    let mut proposal = Proposal::prepare(call, write, write_time).await?;
    proposal.admit().await?;
    // Up to here, the write ends with its caller. From here on, it must not be abandoned halfway.
    run_to_end(proposal.replicate(session, admitted)).await
}

/// A write on its way to the log.
struct Proposal {
    call: ClientCall,
    write: AtomicWrite,
    write_time: WriteTime,
    context: WriteContext,
    buckets: Arc<BucketTable>,
    /// True if it adds to a counter, or keeps a time to live.
    depends_on_old_values: bool,
    has_parts: bool,
    permits: Permits,
}

/// Guards that are released when the write is applied, or has failed.
#[derive(Default)]
struct Permits {
    uploads: Option<CountedWrite>,
    quotas: Vec<AdmittedBytes>,
    relabeling: Option<OwnedMutexGuard<()>>,
}

impl Proposal {
    /// Checks the rights for versions, parts and ACLs, and finds what the entry must say about them.
    async fn prepare(
        call: ClientCall,
        mut write: AtomicWrite,
        write_time: WriteTime,
    ) -> Result<Self, KvError> {
        check_history_rights(&call, &write).await?;
        let mut permits = Permits::default();
        let mut orders = Vec::new();
        if write.changes.iter().any(KeyChange::concerns_versions) {
            permits.relabeling = Box::pin(acl_marks::turn_for(&call, &write)).await;
            orders = Box::pin(versions::orders_of(&call, &mut write)).await?;
        }
        if has_keep_rules(&call) {
            let keys = versions::keys_under_rules(&call.store, &write);
            if !keys.is_empty() && call.raft.is_leader() {
                read_versions_ahead(&call, keys).await?;
            }
        }
        orders.extend(origin_op(&write));
        if matches!(write_time, WriteTime::Touched | WriteTime::Kept(_)) {
            // By this mark, feeds tell a put of the same value from a new one.
            orders.push(AMENDMENT);
        }
        let described = take_attributes(&mut write);
        let buckets = call.buckets.for_write(&call).await;
        let has_parts = write.changes.iter().any(KeyChange::has_parts);
        let mut context = WriteContext::default();
        if has_parts {
            (context, permits.uploads) = Box::pin(prepare_parts(&call, &write)).await?;
        }
        // They replace those that a touch would keep.
        context.attributes.extend(described);
        // Otherwise this node has made the attributes from the stored ones.
        if write_time == WriteTime::Now && context.attributes.values().any(|it| AclMark::of(it).is_some()) {
            Box::pin(acl_marks::grant_or_remove(&call, &write, &mut context.attributes)).await?;
        }
        context.orders = orders;
        let depends_on_old_values = write
            .changes
            .iter()
            .any(|change| matches!(change, KeyChange::Add { .. }) || change.ttl() == Some(PutTtl::Keep));
        Ok(Self { call, write, write_time, context, buckets, depends_on_old_values, has_parts, permits })
    }

    /// Reads what the entry will read, and waits for disk space and quotas. Times to live begin after this wait.
    async fn admit(&mut self) -> Result<(), KvError> {
        let Self { call, write, context, .. } = self;
        if self.depends_on_old_values {
            // Fails on other nodes than the leader. Waits for the entries of earlier leaders, which `read_ahead` must see.
            call.raft.log_time().await?;
        }
        // Otherwise the write fails later, and names the leader.
        if self.depends_on_old_values || call.raft.is_leader() {
            if self.depends_on_old_values || !write.conditions.is_empty() {
                context.kept = Box::pin(read_ahead(call, write)).await?;
            }
            admit_bytes(call, write).await.map_err(|error| call.ranges.gate().with_advice_to_grow(error))?;
            self.permits.quotas =
                call.buckets.quotas.admit(call, &self.buckets, write, &context.attributes).await?;
        }
        if self.has_parts || write.changes.iter().any(|change| matches!(change.ttl(), Some(PutTtl::Ms(_)))) {
            context.now = call.raft.log_time().await?;
        }
        Ok(())
    }

    /// Compresses the values, and lets Raft replicate and apply the entry. Not cancel-safe: the permits must outlast the entry.
    async fn replicate(self, session: Option<Op>, admitted: u64) -> Result<EntryEffect, KvError> {
        let Self { call, write, mut context, has_parts, permits: _permits, .. } = self;
        let compression = call.store.options().compression;
        if let WriteTime::Kept(written_at) = self.write_time {
            context.written_at = written_at;
        } else {
            // Any delete may make a marker: a rule can come before its entry.
            context.written_at = u32::try_from(call.store.unix_ms() / 1000).ok();
            note_log_time(&call, &self.buckets, &write, &mut context);
        }
        if has_parts || self.depends_on_old_values {
            call.ranges.gate().check_unmoved(admitted)?;
            context.has_ranges = call.ranges.gate().state().is_some();
        }
        let changes = write.changes.len();
        let written_at = context.written_at;
        let is_long = write.payload_bytes() > RUNTIME_THREAD_BYTES_MAX;
        let edits = AuditedEdits::begin(&call, &write);
        let convert = move || to_ops(write, session, &context, &compression);
        let appending = async {
            let ops = match (is_long, has_parts) {
                (false, _) => convert(),
                (true, false) => run_blocking(convert).await.map_err(not_started)?,
                (true, true) => {
                    Box::pin(call.part_compression.run(|| Ok(convert()))).await.map_err(not_started)?
                }
            };
            let mut ops = ops?;
            if let Some(written_at) = written_at {
                default_retention::add_if_lagging(&call, &mut ops, written_at).await?;
            }
            call.raft.write(ops).await
        };
        let result = appending.await;
        edits.end(&result);
        result.inspect(|_| call.requests.count_writes(changes))
    }
}

/// Admits a write that concerns uploads or joined values, and reads the names of the parts that it joins.
async fn prepare_parts(
    call: &ClientCall,
    write: &AtomicWrite,
) -> Result<(WriteContext, Option<CountedWrite>), KvError> {
    if write.changes.iter().any(|change| matches!(change, KeyChange::PutPartsOf { .. })) {
        // It would let a user fill a bucket with versions that no quota has admitted.
        versions::require_admin(call, "put the parts of a version")?;
    }
    let joins = Joins::of(write)?;
    // Waits for the entries of earlier leaders, which may have stored parts.
    call.raft.log_time().await?;
    let counted = call.uploads.admit(call, write).await?;
    let user = call.owner_name().to_owned();
    let mut context = WriteContext { user, upload_ttl: call.uploads.ttl(), ..WriteContext::default() };
    if !joins.is_empty() {
        for (number, (list, attributes)) in call.read_store(move |store| joins.read(store)).await?? {
            context.lists.insert(number, list);
            context.attributes.insert(number, attributes);
        }
    }
    for change in &write.changes {
        match change {
            // As for a condition: no node could apply an entry that none can evaluate.
            KeyChange::PutPart { ticket, .. } => {
                let record = uploads::record_key(&ticket.name);
                call.read_store(move |store| store.can_read([&*record])).await?;
            }
            KeyChange::ClaimPiece { ticket, number } => {
                let keys = [uploads::record_key(&ticket.name), uploads::part_key(&ticket.name, *number)];
                let read = move |store: &Arc<Store>| store.can_read(keys.iter().map(|key| &**key));
                call.read_store(read).await?;
            }
            _ => {}
        }
    }
    Ok((context, counted))
}

async fn admit_bytes(shared: &Shared, write: &AtomicWrite) -> Result<(), KvError> {
    let admitting = async {
        if write.changes.iter().any(KeyChange::stores_value) {
            let check_voters = || shared.raft.check_space_of_voters();
            shared.disk.pace_put(&shared.store, write.payload_bytes()).await;
            shared.disk.wait_for_put(&shared.store, check_voters).await?;
        }
        shared.disk.admit_write(&shared.store, write.payload_bytes()).await
    };
    let Err(refused) = admitting.await else { return Ok(()) };
    Err(Box::pin(shared.raft.leave_to_another_leader(refused)).await)
}
