//! Deletes the copy of a range that a group does not own: at the source after a move, at the target after an abort.

use std::sync::Arc;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::ranges::KeySpan;
use kv_lsm::key::RESERVED_PREFIX;
use kv_lsm::{Store, WriteOutcome};
use kv_vlog::Op;

use super::copier::first_items;
use super::group::OwnGroup;
use super::record::{MoveStep, MoveTicket, move_is_over};
use super::state::kept_span;
use super::uploads::upload_items;
use super::wire::PAGE_VERSIONS_MAX;

/// Deletes the keys of a move that the group does not own, and all kept versions and uploads of such keys.
pub(super) async fn clean(group: &OwnGroup, ticket: &MoveTicket) -> Result<(), KvError> {
    let state = group.leading().await?;
    let foreign = ticket.keys().without(state.owned()).without(&KeySpan::prefix(RESERVED_PREFIX).into());
    for span in foreign.spans().iter().flat_map(|span| [span.clone(), kept_span(span)]) {
        let mut rest = Some(span);
        while let Some(span) = rest {
            let items;
            (items, rest) = group.read(move |store| first_items(store, &span, |_| 0)).await?;
            delete(group, ticket, items.into_iter().map(|item| item.key).collect()).await?;
        }
    }
    loop {
        let state = state.clone();
        let read = move |store: &Arc<Store>| {
            upload_items(store, |key| key.is_none_or(|key| !state.owned().contains(key)), PAGE_VERSIONS_MAX)
        };
        let keys: Vec<Bytes> = group.read(read).await?.into_iter().map(|item| item.key).collect();
        if keys.is_empty() {
            return Ok(());
        }
        delete(group, ticket, keys).await?;
    }
}

/// The entry takes effect only while the group cleans up after this move. Later, the range may be back.
async fn delete(group: &OwnGroup, ticket: &MoveTicket, keys: Vec<Bytes>) -> Result<(), KvError> {
    let mut is_done = keys.is_empty();
    while !is_done {
        let state = group.state().filter(|state| state.record().step_in(ticket) == Some(MoveStep::Cleaning));
        let unchanged = state.ok_or_else(move_is_over)?.ownership().unchanged();
        let ops = [unchanged].into_iter().chain(keys.iter().cloned().map(|key| Op::Delete { key })).collect();
        is_done = matches!(group.write(ops).await?.outcome(), WriteOutcome::Done { .. });
    }
    group.note_progress(0);
    Ok(())
}
