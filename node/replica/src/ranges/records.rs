//! Copies the system records of [`RecordScope::AllGroups`]. They change in the first group, and each group enforces them on
//! its own.
//!
//! ```text
//! change    the first group tells all others before it answers
//! round     it tells those whose hashes differ
//! attach    a restored first group takes the newest copies; a new or restored group gets them before it serves a key
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use kv_api::KvError;
use kv_api::kv::Revision;
use kv_api::ranges::{FIRST_GROUP, GroupId, MappedGroup, StoreMap};
use kv_api::system_keys::{RecordKind, RecordScope};
use kv_vfs::planted_bug;
use kv_vlog::Op;

use super::buckets::GroupBuckets;
use super::commands::{group_in, require};
use super::group::{OwnGroup, no_ranges};
use super::links::{CALL_TIME, GroupLinks, group_call, tell_each};
use super::record::GroupRecord;
use super::state::GroupState;
use super::status::{REPORT_TIME, StoreReports};
use super::wire::{GroupReport, PlainRecords, RecordCopy, RecordSet, hash_of};
use crate::catalog::{Catalog, put};

impl RecordSet {
    const ALL: [Self; 2] = [Self::Buckets, Self::Plain];

    fn of(kind: &RecordKind) -> Option<Self> {
        let is_buckets = kind.prefix() == RecordKind::BUCKETS.prefix();
        (kind.scope() == RecordScope::AllGroups).then_some(if is_buckets {
            Self::Buckets
        } else {
            Self::Plain
        })
    }
}

impl PlainRecords {
    /// Returns the operations that replace the records `before` by these.
    fn replacing(self, before: &Self) -> Vec<Op> {
        let removed = before.records.keys().filter(|key| !self.records.contains_key(*key));
        let mut ops = Vec::from_iter(removed.map(|key| Op::Delete { key: key.clone() }));
        let is_plain = |key: &[u8]| RecordKind::of(key).and_then(RecordSet::of) == Some(RecordSet::Plain);
        let changed = self
            .records
            .into_iter()
            .filter(|(key, value)| is_plain(key) && before.records.get(key) != Some(value));
        ops.extend(changed.map(|(key, value)| put(key, value)));
        ops
    }
}

/// Exchanges system records with the other groups.
pub(crate) struct RecordSharing {
    group: Arc<OwnGroup>,
    links: Arc<GroupLinks>,
    buckets: Arc<GroupBuckets>,
}

impl RecordSharing {
    pub(super) fn new(group: Arc<OwnGroup>, links: Arc<GroupLinks>, buckets: Arc<GroupBuckets>) -> Self {
        Self { group, links, buckets }
    }

    /// Tells all groups these records, after a change. The error names the groups that have not confirmed them.
    pub(crate) async fn share(&self, kind: &RecordKind) -> Result<(), String> {
        let Some(set) = RecordSet::of(kind) else { return Ok(()) };
        Box::pin(self.tell(set, self.group.other_groups())).await
    }

    /// Tells the attached groups the sets of which they have reported other copies.
    pub(super) async fn share_missed(&self, store: &StoreReports) -> Result<(), KvError> {
        for (set, hash) in self.hashes().await? {
            let differs = |report: &GroupReport| {
                report.status.is_attached && !report.record_hashes.contains(&(set, hash))
            };
            let mut groups = self.group.other_groups();
            groups.retain(|id, _| store.of(*id).is_ok_and(differs));
            // The next round tells those that do not answer now.
            _ = self.tell(set, groups).await;
        }
        Ok(())
    }

    /// Tells a new or restored group all sets. Otherwise it would accept removed tokens, or delete by its old rules.
    pub(super) async fn share_before_attach(&self, store: u64, group: &MappedGroup) -> Result<(), KvError> {
        for set in RecordSet::ALL {
            if set == RecordSet::Plain && planted_bug::is("users shared only after the attach") {
                continue;
            }
            let copy = &self.read(set).await?;
            self.links.call(group, CALL_TIME, group_call!(share_records(store, copy))).await?;
        }
        Ok(())
    }

    /// Gives a restored first group the newest copies. Otherwise it would revive removed tokens and rules in all groups.
    /// `current`: the groups that are not behind.
    ///
    /// Returns the revision of the plain records: the other groups ignore copies that do not have a higher one.
    pub(super) async fn recover(&self, map: &StoreMap, current: &[GroupId]) -> Result<Revision, KvError> {
        let mut newest = None::<PlainRecords>;
        for id in map.settings.groups.keys().filter(|id| **id != FIRST_GROUP) {
            for set in RecordSet::ALL {
                // A restore skips revisions, so those of two restored groups cannot be compared. Versions of buckets can.
                if set == RecordSet::Plain && (current.contains(&FIRST_GROUP) || !current.contains(id)) {
                    continue;
                }
                match self.links.call(group_in(map, *id)?, CALL_TIME, group_call!(records(set))).await? {
                    RecordCopy::Buckets(buckets) => self.buckets.adopt(buckets).await?,
                    RecordCopy::Plain(plain)
                        if plain.revision > newest.as_ref().map_or(0, |it| it.revision) =>
                    {
                        newest = Some(plain);
                    }
                    RecordCopy::Plain(_) => {}
                }
            }
        }
        let Some(newest) = newest else { return Ok(0) };
        let revision = newest.revision;
        self.overwrite_plain(newest).await.map(|()| revision)
    }

    /// Returns the hash of this group's copy of each set.
    pub(super) async fn hashes(&self) -> Result<Vec<(RecordSet, u64)>, KvError> {
        let plain =
            self.read_plain().await?.records.iter().fold(0, |hash, (key, value)| hash ^ hash_of(key, value));
        let buckets = hash_of(b"", &self.buckets.head_bytes().await?);
        Ok(vec![(RecordSet::Buckets, buckets), (RecordSet::Plain, plain)])
    }

    /// See [`GroupPeer::records`](super::wire::GroupPeer::records).
    pub(super) async fn copy(&self, set: RecordSet) -> Result<RecordCopy, KvError> {
        let revision = self.group.newest().await?.ok_or_else(no_ranges)?.record().records_at;
        Ok(match self.read(set).await? {
            RecordCopy::Plain(plain) => RecordCopy::Plain(PlainRecords { revision, ..plain }),
            buckets @ RecordCopy::Buckets(_) => buckets,
        })
    }

    /// Takes records of the first group, unless those here are newer.
    pub(super) async fn accept(&self, store: u64, copy: RecordCopy) -> Result<(), KvError> {
        let state = self.group.newest().await?.ok_or_else(no_ranges)?;
        require!(
            state.record().map.store == store && state.record().group != FIRST_GROUP,
            "this is another group"
        );
        match copy {
            RecordCopy::Buckets(buckets) => self.buckets.adopt(buckets).await,
            RecordCopy::Plain(plain) => self.accept_plain(&state, plain).await,
        }
    }

    async fn accept_plain(&self, state: &GroupState, plain: PlainRecords) -> Result<(), KvError> {
        if plain.revision <= state.record().records_at {
            return Ok(());
        }
        if self.group.check_attached(state).is_err() {
            // A write of the group's record would make a restored copy look like the original.
            return self.overwrite_plain(plain).await;
        }
        let record = GroupRecord { records_at: plain.revision, ..state.record().clone() };
        self.group.replace(Some(state), &record, plain.replacing(&self.read_plain().await?)).await
    }

    async fn overwrite_plain(&self, plain: PlainRecords) -> Result<(), KvError> {
        let ops = plain.replacing(&self.read_plain().await?);
        if ops.is_empty() { Ok(()) } else { self.group.write(ops).await.map(drop) }
    }

    async fn tell(&self, set: RecordSet, groups: BTreeMap<GroupId, MappedGroup>) -> Result<(), String> {
        if groups.is_empty() {
            return Ok(());
        }
        let store = self.group.leading().await.map_err(|error| error.to_string())?.record().map.store;
        let copy = &self.read(set).await.map_err(|error| error.to_string())?;
        tell_each(&groups, |group| {
            self.links.call(group, REPORT_TIME, group_call!(share_records(store, copy)))
        })
        .await
    }

    async fn read(&self, set: RecordSet) -> Result<RecordCopy, KvError> {
        Ok(match set {
            RecordSet::Plain => RecordCopy::Plain(self.read_plain().await?),
            RecordSet::Buckets => RecordCopy::Buckets(self.buckets.stored().await?.shared()),
        })
    }

    async fn read_plain(&self) -> Result<PlainRecords, KvError> {
        let reading = self.group.read(|store| {
            let catalog = Catalog::of(store);
            let mut records = BTreeMap::new();
            for kind in RecordKind::ALL.iter().filter(|kind| RecordSet::of(kind) == Some(RecordSet::Plain)) {
                records.extend(
                    catalog.records(kind)?.into_iter().map(|(name, record)| (kind.key(&name), record.value)),
                );
            }
            Ok((catalog.snapshot().seq(), records))
        });
        let (seq, records) = reading.await?;
        Ok(PlainRecords { revision: self.group.state().map_or(seq, |state| state.revision_of(seq)), records })
    }
}
