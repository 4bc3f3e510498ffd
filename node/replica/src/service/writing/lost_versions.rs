//! Admits the two writes that touch a version in spite of its lock: it is mended or discarded. Both are only for a value
//! that no member can read.

use bytes::Bytes;
use kv_api::KvError;
use kv_api::attributes::Attributes;
use kv_api::buckets::etag_of;
use kv_api::cause::texts;
use kv_api::ranges::KeySpan;
use kv_api::versions::format_id;
use kv_lsm::keeping::{VersionStamp, find_version};

use super::versions::require_admin;
use crate::healing::losses::confirm_loss;
use crate::service::call::ClientCall;

/// Action for a version whose value is lost.
#[derive(Clone, Copy)]
pub(super) enum LossRemedy<'a> {
    /// It gets a value with these encoded attributes.
    Mend(&'a [u8]),
    /// It is removed.
    Discard,
}

/// Checks the right and the loss, and writes the audit log. Returns the number of the version: `id` may name the null
/// version, and the next one must not be touched.
pub(super) async fn admit_lost(
    call: &ClientCall,
    key: &Bytes,
    id: u64,
    remedy: LossRemedy<'_>,
) -> Result<u64, KvError> {
    let action = if matches!(remedy, LossRemedy::Discard) { "discard" } else { "mend" };
    require_admin(call, &format!("{action} a version"))?;
    call.raft.read_barrier().await?;
    let object = key.clone();
    let reading = call.read_store(move |store| find_version(&store.snapshot(), &object, id));
    let item = call.while_served(KeySpan::of_key(key), reading).await?.ok_or_else(texts::no_such_version)?;
    let stamp = VersionStamp::of(&item);
    if let LossRemedy::Mend(attributes) = remedy {
        let etag = |encoded: &[u8]| {
            etag_of(
                &Attributes::decode(encoded).unwrap_or_default(),
                stamp.id,
                item.written_at().map(u64::from),
            )
        };
        if etag(attributes) != etag(&item.attributes()) {
            return Err(KvError::invalid(format!("version {} had another content", format_id(id))));
        }
    }
    confirm_loss(call.raft.repairer(), key, item).await?;
    tracing::info!(
        target: "kvnode::audit",
        user = call.user().map_or("-", |user| &user.name),
        key = key.escape_ascii().to_string(),
        version = format_id(stamp.id),
        is_locked = stamp.lock.holds(call.store.unix_ms() / 1000, false),
        action,
        "a write is admitted for a version that no member can read"
    );
    Ok(stamp.id)
}
