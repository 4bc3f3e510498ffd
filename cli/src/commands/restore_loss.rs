//! Ends the loss of the keys that a restore has brought back, so that the store answers for missing ones again.

use kv_api::ranges::{KEYS_LOST, RangeCommand, SpanSet, StoreMap};
use kv_client::{Cause, Client, Error, Scan};
use kv_lsm::Ownership;

use crate::backup::Catalogue;
use crate::exit::Failure;
use crate::groups;
use crate::progress::message;

/// Restore into a store that has lost keys.
pub(super) struct LossRepair {
    map: StoreMap,
    /// True if the restore is meant for lost keys.
    is_wanted: bool,
    /// Intervals that a backup of this store has covered.
    covered: SpanSet,
    /// True if a backup may be that of another store. It does not tell which keys this one had.
    has_stranger: bool,
}

impl LossRepair {
    /// Returns `None` if the store has no lost keys.
    pub(super) async fn begin(client: &Client, wanted: &SpanSet) -> Result<Option<Self>, Failure> {
        let Some(map) = map_if_keys_are_lost(client).await? else { return Ok(None) };
        let mut is_wanted = false;
        for span in wanted.spans().iter().flat_map(|span| map.shares_of(span).into_values().flatten()) {
            let read = client.count(Scan::all().within(span).limit(1)).await;
            is_wanted = read.is_err_and(|error| error.cause() == Some(Cause::KeysLost));
            if is_wanted {
                break;
            }
        }
        Ok(Some(Self { map, is_wanted, covered: SpanSet::default(), has_stranger: false }))
    }

    /// Notes that the backup of one cluster has all its keys in these intervals. Without ranges, it knew no store yet.
    pub(super) fn cover(&mut self, keys: &SpanSet, cluster: &Catalogue, ownership: Option<&Ownership>) {
        let is_of_store = match ownership.and_then(|ownership| StoreMap::in_record(ownership.detail())) {
            Some(map) => map.store == self.map.store,
            None => {
                self.map.settings.groups.values().any(|group| group.cluster.to_string() == cluster.cluster_id)
            }
        };
        match is_of_store {
            true => self.covered = self.covered.with(keys),
            false => self.has_stranger = true,
        }
    }

    /// Returns true if it has ended a loss, and says so.
    pub(super) async fn end(self, client: &Client) -> Result<bool, Failure> {
        if !self.is_wanted {
            return Ok(false);
        }
        if self.has_stranger || self.covered.is_empty() {
            message(
                "the other keys of these intervals stay lost, because this backup is not known to have had them. Restore \
                 one of this store, or give them up with `kvadmin group attach --accept-loss`",
            );
            return Ok(false);
        }
        match client.admin().change_ranges(RangeCommand::Restored(self.covered)).await {
            Err(Error::Denied(_)) => {
                message("some keys of the store are lost: only an administrator can end that");
                return Ok(false);
            }
            ended => ended.map(drop).map_err(groups::failure_of_change)?,
        }
        message(match map_if_keys_are_lost(client).await? {
            None => "the store has no lost keys any more",
            Some(_) => "some keys are still lost: `kvadmin group attach` prints the command for them",
        });
        Ok(true)
    }
}

async fn map_if_keys_are_lost(client: &Client) -> Result<Option<StoreMap>, Failure> {
    let status = client.admin().store_status().await?;
    Ok(status
        .filter(|status| status.problems.iter().any(|problem| problem.kind == KEYS_LOST))
        .map(|status| status.map))
}
