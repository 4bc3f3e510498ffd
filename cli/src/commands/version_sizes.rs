//! The part of `du` for old versions.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use futures::TryStreamExt as _;
use futures::future::LocalBoxFuture;
use kv_api::overview::{KeyGroup, PrefixUsage};
use kv_api::ranges::KeySpan;
use kv_api::versions::KeptUsage;
use kv_client::{Admin, Client, Error, VersionCalls};

/// Sums of the old versions below a prefix. The default has none.
#[derive(Default)]
pub(super) struct VersionSizes {
    /// The rows that `du` has without old versions, and the largest other ones.
    rows: BTreeMap<Bytes, KeptUsage>,
    total: KeptUsage,
}

impl VersionSizes {
    /// Counts the old versions, and makes them count for the choice and order of the `limit` rows of `usage`.
    #[inline(never)]
    pub(super) fn count<'a>(
        client: &'a Client,
        admin: &'a Admin,
        prefix: &'a [u8],
        limit: usize,
        usage: &'a mut PrefixUsage,
    ) -> LocalBoxFuture<'a, Result<Self, Error>> {
        Box::pin(async move {
            let rows =
                usage.groups.iter().map(|group| (group.prefix.clone(), KeptUsage::default())).collect();
            let mut sizes = Self { rows, total: KeptUsage::default() };
            let mut largest_others = BTreeMap::new();
            let mut listed = VersionCalls::new(client).usage(Bytes::copy_from_slice(prefix));
            while let Some(row) = listed.try_next().await? {
                sizes.total.add(&row);
                match sizes.rows.get_mut(&row.name) {
                    Some(known) => *known = row,
                    None => _ = largest_others.insert((Reverse(row.bytes), row.name.clone()), row),
                }
                if largest_others.len() > limit {
                    largest_others.pop_last();
                }
            }
            for ((_, name), row) in largest_others {
                let mut live = KeyGroup::default();
                if usage.other_groups > 0 {
                    if name.len() > prefix.len() && name.ends_with(b"/") {
                        live = admin.usage_within(&name, KeySpan::prefix(&name).into(), 1).await?.total;
                    } else if let Some(stored) = client.stored_info(name.clone()).await? {
                        live = kv_api::report!(KeyGroup { keys: 1, live_bytes: stored.value_bytes, ..live });
                    }
                    usage.other_groups -= u64::from(live.keys > 0);
                }
                usage.groups.push(kv_api::report!(KeyGroup { prefix: name.clone(), ..live }));
                sizes.rows.insert(name, row);
            }
            usage
                .groups
                .sort_by_key(|row| Reverse(row.live_bytes + row.past_bytes + sizes.of(&row.prefix).bytes));
            usage.other_groups += usage.groups.len().saturating_sub(limit) as u64;
            usage.groups.truncate(limit);
            Ok(sizes)
        })
    }

    pub(super) fn of(&self, name: &[u8]) -> KeptUsage {
        self.rows.get(name).cloned().unwrap_or_default()
    }

    pub(super) fn total(&self) -> &KeptUsage {
        &self.total
    }

    pub(super) fn is_empty(&self) -> bool {
        self.total == KeptUsage::default()
    }
}
