//! Copies of the bucket settings. They change in the first group, and each group enforces them by itself.
//!
//! Each change also writes the [`SettingsHead`], on condition that it is unchanged. So changes have one order, and the head
//! alone tells whether a copy is current. Each second, the first group compares the heads, and passes on how many bytes the
//! other groups have in the buckets with a quota.
//!
//! The entry that changes the settings in a group also replaces the keep rules of its engine.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::buckets::{BucketExtras, BucketSettings, RetentionLimit, prefix_of, split_key};
use kv_api::cause::texts;
use kv_api::erased::join_all;
use kv_api::kv::Revision;
use kv_api::ranges::{FIRST_GROUP, GroupId, KeySpan, MappedGroup, SpanSet};
use kv_api::system_keys::RecordKind;
use kv_api::users::{SecretKey, Token};
use kv_lsm::keeping::{KeepRule, KeepRules, kept_range};
use kv_lsm::{ScanRange, Store, StoreError, WriteOutcome};
use kv_vlog::{Expect, Op, index_of};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::commands::require;
use super::group::{OwnGroup, again, put};
use super::keep_rules::{record_for, rules_for};
use super::links::{CALL_TIME, GroupLinks, group_call};
use super::state::GroupState;
use super::status::REPORT_TIME;
use super::wire::{BucketBytes, BucketReport, SharedBuckets};
use crate::catalog::Catalog;

const LOG: &str = "kvnode::ranges::buckets";

/// Pause between two rounds.
const ROUND_PAUSE: Duration = Duration::from_secs(1);

/// Key that is written with the first head. If a repair loses the head, it shows that the records are settings.
const IN_USE_KEY: &[u8] = b"\0kv/feature/buckets";

/// The record with the empty name. It exists from the first setting on. Each variant is a version of the format.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum SettingsHead {
    V1 {
        /// Number of changes so far.
        version: u64,
        /// Token with which gateways read for the public. It also tells the settings of two stores apart.
        public: SecretKey,
    },
}

/// All keys with settings in one group, as of one time.
#[derive(Debug, Default)]
pub(crate) struct StoredBuckets {
    /// The head, and the revision of its key.
    head: Option<(SettingsHead, Revision)>,
    /// Encoded settings, by the name of the bucket; and its other records, by [`RetentionLimit::record_name`] and
    /// [`BucketExtras::record_name`].
    records: BTreeMap<String, Bytes>,
    /// Buckets whose records a repair has lost. Their versioning in `records` comes from their keep rules.
    lost: BTreeSet<String>,
    /// True if a repair has lost the head, but not all settings.
    lacks_head: bool,
    /// True if a repair has lost keep rules that the records demand.
    lacks_rules: bool,
}

impl StoredBuckets {
    pub(crate) fn read(store: &Arc<Store>) -> Result<Self, StoreError> {
        let mut stored = Self::default();
        let catalog = Catalog::of(store);
        let snapshot = catalog.snapshot();
        let rules = KeepRules::of(store);
        let has_rules = !rules.by_prefix().is_empty();
        let mut older_than_rules = BTreeSet::new();
        for (name, record) in catalog.records(&RecordKind::BUCKETS)? {
            if name.is_empty() {
                stored.head = postcard::from_bytes(&record.value).ok().map(|head| (head, record.revision));
            } else if stored.head.is_some() || has_rules {
                if rules.seq().is_some_and(|seq| index_of(record.seq) < index_of(seq)) {
                    older_than_rules.insert(name.clone());
                }
                stored.records.insert(name, record.value);
            } else {
                // The oldest version let clients write any key. Without a head or a rule, such keys are no settings.
                stored.lacks_head = snapshot.find(&IN_USE_KEY.into())?.is_some();
            }
        }
        stored.lacks_head |= has_rules && stored.head.is_none();
        // The rules of an entry that is being applied do not belong to these records.
        if rules.seq() <= Some(snapshot.seq()) {
            stored.compare_with(&rules, &older_than_rules);
        }
        Ok(stored)
    }

    /// Lets each keep rule stand for the versioning that its bucket has lost.
    fn compare_with(&mut self, rules: &KeepRules, older_than_rules: &BTreeSet<String>) {
        for (prefix, rule) in rules.by_prefix() {
            if let Some((name, _)) = split_key(prefix)
                && let Some(record) =
                    record_for(*rule, self.records.get(name), !older_than_rules.contains(name))
            {
                self.records.insert(name.into(), record);
                self.lost.insert(name.into());
            }
        }
        self.lacks_rules = rules_for(&self.records, rules.by_prefix()) != *rules.by_prefix();
    }

    /// Returns the buckets that have a keep rule, but have lost their settings.
    pub(crate) fn lost(&self) -> &BTreeSet<String> {
        &self.lost
    }

    /// Returns the encoded settings of each bucket.
    pub(crate) fn settings(&self) -> impl Iterator<Item = (&String, &Bytes)> + Clone {
        self.records.iter().filter(|(name, _)| !name.contains('/'))
    }

    /// Returns the encoded further settings of each bucket that has any.
    pub(crate) fn extras(&self) -> impl Iterator<Item = (&str, &Bytes)> + Clone {
        self.records.iter().filter_map(|(name, record)| Some((BucketExtras::bucket_of(name)?, record)))
    }

    /// Returns the limit of each bucket that has one. A record of an unknown format allows no retention.
    pub(crate) fn retention_limits(&self) -> impl Iterator<Item = (&str, RetentionLimit)> {
        self.records.iter().filter_map(|(name, record)| {
            let bucket = RetentionLimit::bucket_of(name)?;
            Some((bucket, RetentionLimit::decode(record).unwrap_or(RetentionLimit { seconds: 0 })))
        })
    }

    /// Returns `None` until there is a head.
    pub(crate) fn public_token(&self) -> Option<Token> {
        self.head.as_ref().map(|(SettingsHead::V1 { public, .. }, _)| public.token())
    }

    pub(crate) fn version(&self) -> u64 {
        self.head.as_ref().map_or(0, |(SettingsHead::V1 { version, .. }, _)| *version)
    }

    /// Returns the condition that no setting has changed.
    pub(crate) fn unchanged(&self) -> Op {
        let expect = self.head.as_ref().map_or(Expect::Absent, |(_, revision)| Expect::Seq(*revision));
        Op::Check { key: key_of(""), expect }
    }

    fn head_bytes(&self) -> Bytes {
        self.head.as_ref().map(|(head, _)| head.encode()).unwrap_or_default()
    }

    pub(super) fn shared(&self) -> SharedBuckets {
        SharedBuckets { head: self.head_bytes(), records: self.records.clone() }
    }

    /// Returns the operations that replace these settings by newer ones, or by those of another store, and the resulting
    /// records. Settings of the same version only give the records that a repair has lost here.
    fn replaced_by(&self, new: SharedBuckets) -> Option<(Vec<Op>, BTreeMap<String, Bytes>)> {
        let SharedBuckets { head, mut records } = new;
        let SettingsHead::V1 { version, public } = postcard::from_bytes(&head).ok()?;
        let is_same_store = self.public_token().is_some_and(|own| own.hash() == public.token().hash());
        if is_same_store && version <= self.version() {
            for (name, own) in &self.records {
                if !(self.lost.contains(name) && records.contains_key(name)) {
                    records.insert(name.clone(), own.clone());
                }
            }
            if version < self.version() || records == self.records {
                return None;
            }
        }
        let mut ops = vec![self.unchanged(), put(key_of(""), head)];
        ops.extend(self.head.is_none().then(|| put(IN_USE_KEY.into(), Bytes::new())));
        let removed = self.records.keys().filter(|name| !records.contains_key(*name));
        ops.extend(removed.map(|name| Op::Delete { key: key_of(name) }));
        let changed = records
            .iter()
            .filter(|(name, value)| self.records.get(*name) != Some(*value) || self.lost.contains(*name));
        ops.extend(changed.map(|(name, value)| put(key_of(name), value.clone())));
        Some((ops, records))
    }
}

impl SettingsHead {
    fn encode(&self) -> Bytes {
        // Numbers can always be serialised.
        postcard::to_vec(self).unwrap_or_default().into()
    }
}

fn key_of(name: &str) -> Bytes {
    RecordKind::BUCKETS.key(name)
}

/// Writes the settings, and exchanges them with the other groups.
pub(crate) struct BucketSharing {
    group: Arc<OwnGroup>,
    links: Arc<GroupLinks>,
    /// Bytes of this group in the buckets with a quota.
    own_bytes: Mutex<BucketBytes>,
    /// The same for all other groups together, as last known. Only a leader keeps them.
    other_bytes: Mutex<BucketBytes>,
}

impl BucketSharing {
    pub(super) fn new(group: Arc<OwnGroup>, links: Arc<GroupLinks>) -> Self {
        Self { group, links, own_bytes: Mutex::default(), other_bytes: Mutex::default() }
    }

    /// Writes the first head. The caller leads the first group.
    pub(crate) async fn prepare(&self) -> Result<(), KvError> {
        let head = SettingsHead::V1 { version: 1, public: SecretKey::new(&Token::new(rand::random())) };
        self.write(vec![put(key_of(""), head.encode()), put(IN_USE_KEY.into(), Bytes::new())]).await
    }

    /// Fails unless each key of an interval has neither a value nor a version in the group that serves it.
    pub(crate) async fn check_is_empty(&self, span: &KeySpan) -> Result<(), KvError> {
        let mut empty = self.empty_parts(span.clone()).await?;
        let groups = self.other_groups();
        let asking =
            groups.values().map(|group| self.links.call(group, CALL_TIME, group_call!(empty_parts(span))));
        for parts in join_all(Vec::from_iter(asking)).await {
            empty = empty.with(&parts?);
        }
        // A range that moves meanwhile may be in no answer.
        if empty.covers(span) { Ok(()) } else { Err(again()) }
    }

    /// See [`GroupPeer::empty_parts`](super::wire::GroupPeer::empty_parts).
    pub(super) async fn empty_parts(&self, span: KeySpan) -> Result<SpanSet, KvError> {
        let state = self.group.newest().await?;
        let parts: Vec<KeySpan> = match &state {
            Some(state) if state.lost().within(&span).next().is_some() => return Err(texts::keys_lost()),
            Some(state) => {
                self.group.check_attached(state).map(|()| state.served().within(&span).collect())?
            }
            None => vec![span],
        };
        let ranges = Vec::from_iter(parts.iter().cloned().map(|KeySpan { from, to }| ScanRange { from, to }));
        let has_keys = self.group.read(move |store| has_versions(store, &ranges)).await?;
        if self.group.state().map(|now| now.claim_number()) != state.map(|state| state.claim_number()) {
            return Err(again());
        }
        if has_keys { Err(texts::bucket_not_empty()) } else { Ok(parts.into()) }
    }

    /// Replaces the records of one bucket, unless any setting has changed since `before`. The default settings have none.
    pub(crate) async fn change(
        &self,
        before: &StoredBuckets,
        name: &str,
        settings: &BucketSettings,
    ) -> Result<(), KvError> {
        let (SettingsHead::V1 { version, public }, _) = before.head.clone().ok_or_else(again)?;
        let head = SettingsHead::V1 { version: version + 1, public };
        let mut records = before.records.clone();
        let mut ops = vec![before.unchanged(), put(key_of(""), head.encode())];
        for (name, record) in [
            (name.to_owned(), (*settings != BucketSettings::default()).then(|| settings.encode())),
            (RetentionLimit::record_name(name), settings.retention_max.map(RetentionLimit::encode)),
            (BucketExtras::record_name(name), settings.extras.encode()),
        ] {
            let key = key_of(&name);
            if let Some(record) = record {
                records.insert(name, record.clone());
                ops.push(put(key, record));
            } else if records.remove(&name).is_some() {
                ops.push(Op::Delete { key });
            }
        }
        self.write_with_rules(ops, &records, &[]).await
    }

    /// Writes what a repair has lost beside the records: the head, or keep rules. `recent` may be outdated. The
    /// caller has the turn to change settings.
    pub(crate) async fn mend(&self, recent: &StoredBuckets) -> Result<(), KvError> {
        if !self.group.raft().is_leader() || !(recent.lacks_head || recent.lacks_rules) {
            return Ok(());
        }
        // A group gets the settings of the others when it is attached.
        let state = self.group.newest().await?;
        state.as_ref().map(|state| self.group.check_attached(state)).transpose()?;
        let stored = self.stored().await?;
        if stored.head.is_none() {
            let is_first = state.is_none_or(|state| state.record().group == FIRST_GROUP);
            return if is_first && stored.lacks_head { self.prepare().await } else { Ok(()) };
        }
        if stored.lacks_rules {
            self.write_with_rules(vec![stored.unchanged()], &stored.records, &[]).await?;
        }
        Ok(())
    }

    /// Writes operations that result in these records. Their condition on the head also covers the rules.
    /// `deleted`: prefixes whose rules end without being closed.
    async fn write_with_rules(
        &self,
        mut ops: Vec<Op>,
        records: &BTreeMap<String, Bytes>,
        deleted: &[Bytes],
    ) -> Result<(), KvError> {
        let before = KeepRules::of(self.group.store());
        let mut rules = rules_for(records, before.by_prefix());
        rules.retain(|prefix, _| !deleted.contains(prefix));
        if rules != *before.by_prefix() {
            ops.push(KeepRules::put(&rules));
        }
        self.write(ops).await
    }

    /// Tells all groups the settings. The error names those that have not confirmed them.
    pub(crate) async fn share(&self) -> Result<(), String> {
        self.share_with(self.other_groups()).await
    }

    async fn share_with(&self, groups: BTreeMap<GroupId, MappedGroup>) -> Result<(), String> {
        if groups.is_empty() {
            return Ok(());
        }
        let store = self.group.leading().await.map_err(|error| error.to_string())?.record().map.store;
        let buckets = &self.stored().await.map_err(|error| error.to_string())?.shared();
        let tell = |(id, group): (GroupId, MappedGroup)| async move {
            let told = self.links.call(&group, REPORT_TIME, group_call!(share_buckets(store, buckets))).await;
            told.err().map(|_| format!("group {id}"))
        };
        let silent: Vec<String> =
            join_all(groups.into_iter().map(tell)).await.into_iter().flatten().collect();
        if silent.is_empty() { Ok(()) } else { Err(format!("no answer from {}", silent.join(", "))) }
    }

    /// Tells a new or restored group the settings, before it answers for a bucket or deletes by its old rules.
    pub(super) async fn share_before_attach(&self, store: u64, group: &MappedGroup) -> Result<(), KvError> {
        let stored = self.stored().await?;
        if stored.head.is_none() {
            return Ok(());
        }
        let buckets = &stored.shared();
        self.links.call(group, CALL_TIME, group_call!(share_buckets(store, buckets))).await
    }

    /// Takes the settings of the first group, also if this group is not attached yet.
    pub(super) async fn accept(&self, store: u64, buckets: SharedBuckets) -> Result<(), KvError> {
        let is_addressed =
            |state: Arc<GroupState>| state.record().map.store == store && state.record().group != FIRST_GROUP;
        require!(self.group.newest().await?.is_some_and(is_addressed), "this is another group");
        self.adopt(buckets).await
    }

    async fn adopt(&self, buckets: SharedBuckets) -> Result<(), KvError> {
        let Some((ops, records)) = self.stored().await?.replaced_by(buckets) else { return Ok(()) };
        // A restored group has missed the closing of the buckets that were deleted since. It keeps the rule of each one in
        // which it has versions: it cannot tell a deletion from lost settings.
        let is_unwanted = |(prefix, rule): &(&Bytes, &KeepRule)| {
            let record = split_key(prefix).and_then(|(name, _)| records.get(name));
            let has_versioning =
                |record: &Bytes| !BucketSettings::decode(record).is_ok_and(|it| it.versioning.is_none());
            !rule.is_closed && !record.is_some_and(has_versioning)
        };
        let rules = KeepRules::of(self.group.store());
        let unwanted =
            Vec::from_iter(rules.by_prefix().iter().filter(is_unwanted).map(|(prefix, _)| prefix.clone()));
        let mut deleted = Vec::new();
        for prefix in unwanted {
            let objects =
                ScanRange { from: [&prefix[..], b"\0"].concat().into(), ..ScanRange::prefix(&prefix) };
            if !self.group.read(move |store| has_versions(store, std::slice::from_ref(&objects))).await? {
                deleted.push(prefix);
            }
        }
        self.write_with_rules(ops, &records, &deleted).await
    }

    /// Returns the settings as the first group has last told them.
    pub(super) async fn copy(&self) -> Result<SharedBuckets, KvError> {
        self.group.newest().await?;
        Ok(self.stored().await?.shared())
    }

    /// Gives a restored first group the newest settings of these groups. Otherwise it would make a bucket public again, or
    /// revive a rule that deletes.
    pub(super) async fn recover(&self, groups: Vec<&MappedGroup>) -> Result<(), KvError> {
        for group in groups {
            self.adopt(self.links.call(group, CALL_TIME, group_call!(buckets())).await?).await?;
        }
        Ok(())
    }

    /// Publishes the bytes of this group in the buckets with a quota.
    pub(crate) fn publish_bytes(&self, own: BucketBytes) {
        self.other_bytes.lock().retain(|name, _| own.contains_key(name));
        *self.own_bytes.lock() = own;
    }

    /// Returns the bytes of all other groups in a bucket with a quota; `None` if they are not known yet.
    pub(crate) fn other_bytes(&self, bucket: &str) -> Option<u64> {
        self.other_bytes.lock().get(bucket).copied()
    }

    /// Answers the round of the first group.
    pub(super) async fn report(&self, others: BucketBytes) -> Result<BucketReport, KvError> {
        self.group.leading().await?;
        self.other_bytes.lock().extend(others);
        let head = self.head_bytes().await?;
        Ok(BucketReport { head, bytes: self.own_bytes.lock().clone() })
    }

    /// Runs until aborted.
    pub(super) async fn run(&self) {
        // A group that does not answer keeps its last figures.
        let mut reported = BTreeMap::new();
        loop {
            if self.group.next_turn().await.record().group == FIRST_GROUP
                && let Err(why) = self.round(&mut reported).await
            {
                tracing::debug!(target: LOG, why, "cannot share the settings of buckets");
            }
            sleep(ROUND_PAUSE).await;
        }
    }

    async fn round(&self, reported: &mut BTreeMap<GroupId, BucketBytes>) -> Result<(), String> {
        let head = self.head_bytes().await.map_err(|error| error.to_string())?;
        if head.is_empty() {
            return Ok(());
        }
        let mut groups = self.other_groups();
        reported.retain(|id, _| groups.contains_key(id));
        reported.insert(FIRST_GROUP, self.own_bytes.lock().clone());
        let mut owners = BTreeMap::<GroupId, Vec<KeySpan>>::new();
        for (range, id) in self.group.state().map(|state| state.record().map.placement()).unwrap_or_default()
        {
            owners.entry(id).or_default().push(range);
        }
        owners.retain(|id, _| groups.contains_key(id));
        let asking =
            groups.iter().map(|(id, group)| {
                let others = sum_without(reported, &owners, *id);
                async move {
                    (*id, self.links.call(group, REPORT_TIME, group_call!(report_buckets(others))).await)
                }
            });
        let mut behind = Vec::new();
        for (id, report) in join_all(Vec::from_iter(asking)).await {
            let Ok(report) = report else { continue };
            behind.extend((report.head != head).then_some(id));
            // A new leader reports nothing before its first count.
            reported.entry(id).or_default().extend(report.bytes);
        }
        let has_quota = self.own_bytes.lock().clone();
        reported.values_mut().for_each(|bytes| bytes.retain(|name, _| has_quota.contains_key(name)));
        self.other_bytes.lock().extend(sum_without(reported, &owners, FIRST_GROUP));
        groups.retain(|id, _| behind.contains(id));
        self.share_with(groups).await
    }

    fn other_groups(&self) -> BTreeMap<GroupId, MappedGroup> {
        let mut groups =
            self.group.state().map(|state| state.record().map.settings.groups.clone()).unwrap_or_default();
        groups.remove(&FIRST_GROUP);
        groups
    }

    async fn stored(&self) -> Result<StoredBuckets, KvError> {
        self.group.read(StoredBuckets::read).await
    }

    async fn head_bytes(&self) -> Result<Bytes, KvError> {
        let head = self.group.read(|store| Catalog::of(store).record(&RecordKind::BUCKETS, "")).await?;
        Ok(head.map(|head| head.value).unwrap_or_default())
    }

    /// A disk that is too full for puts takes the write, because a rule of expiry may be what makes space.
    async fn write(&self, ops: Vec<Op>) -> Result<(), KvError> {
        if matches!(self.group.write(ops).await?.outcome(), WriteOutcome::Refused { .. }) {
            return Err(again());
        }
        self.group.raft().core().seal_last_entry().await;
        Ok(())
    }
}

fn has_versions(store: &Arc<Store>, ranges: &[ScanRange]) -> Result<bool, StoreError> {
    let snapshot = store.snapshot();
    for range in ranges.iter().flat_map(|range| [range.clone(), kept_range(range)]) {
        if snapshot.scan(range)?.next().transpose()?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the sums of all groups but one, for the buckets that the first group has counted. Omits a bucket while one of the
/// other `owners` has a share of it, and has not reported it.
fn sum_without(
    reported: &BTreeMap<GroupId, BucketBytes>,
    owners: &BTreeMap<GroupId, Vec<KeySpan>>,
    left_out: GroupId,
) -> BucketBytes {
    let sum_of = |name: &String| {
        let figure = |id: &GroupId| reported.get(id)?.get(name).copied();
        // The figure of a bucket's keys has the slash in its name.
        let bucket = KeySpan::prefix(&prefix_of(name.trim_end_matches('/')));
        let mut silent = owners.iter().filter(|(id, _)| **id != left_out && figure(id).is_none());
        let is_known = silent.all(|(_, ranges)| ranges.iter().all(|range| range.overlap(&bucket).is_none()));
        let figures = reported.keys().filter(|id| **id != left_out).filter_map(figure);
        is_known.then(|| (name.clone(), figures.fold(0, u64::saturating_add)))
    };
    reported.get(&FIRST_GROUP).into_iter().flat_map(BucketBytes::keys).filter_map(sum_of).collect()
}
