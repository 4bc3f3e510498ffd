//! The bucket settings of one group. `records.rs` copies them from the first group.
//!
//! Each change also writes the [`SettingsHead`], on condition that it is unchanged. So changes have one order, and the head
//! alone tells whether a copy is current.
//!
//! The entry that changes the settings in a group also replaces the keep rules of its engine.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::buckets::{BucketExtras, BucketSettings, RetentionLimit, split_key};
use kv_api::cause::texts;
use kv_api::erased::join_all;
use kv_api::kv::Revision;
use kv_api::ranges::{FIRST_GROUP, KeySpan, SpanSet};
use kv_api::system_keys::RecordKind;
use kv_api::users::{SecretKey, Token};
use kv_lsm::keeping::{KeepRule, KeepRules, kept_range};
use kv_lsm::{ScanRange, Store, StoreError};
use kv_vlog::{Expect, Op, index_of};
use serde::{Deserialize, Serialize};

use super::group::{OwnGroup, again};
use super::keep_rules::{record_for, rules_for};
use super::links::{CALL_TIME, GroupLinks, group_call};
use super::wire::SharedBuckets;
use crate::catalog::{Catalog, RecordChange, put};

/// Name of the [`SettingsHead`].
const HEAD_NAME: &str = "";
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
            if name == HEAD_NAME {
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
        Op::Check { key: RecordKind::BUCKETS.key(HEAD_NAME), expect }
    }

    /// Begins a change with that condition.
    fn begin_change(&self) -> RecordChange {
        let mut change = RecordChange::of(&RecordKind::BUCKETS);
        change.require(HEAD_NAME, self.head.as_ref().map(|(_, revision)| *revision));
        change
    }

    pub(super) fn shared(&self) -> SharedBuckets {
        let head = self.head.as_ref().map(|(head, _)| head.encode()).unwrap_or_default();
        SharedBuckets { head, records: self.records.clone() }
    }

    /// Returns the change that replaces these settings by newer ones, or by those of another store, and the resulting
    /// records. Settings of the same version only give the records that a repair has lost here.
    fn replaced_by(&self, new: SharedBuckets) -> Option<(RecordChange, BTreeMap<String, Bytes>)> {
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
        let mut change = self.begin_change();
        change.put(HEAD_NAME, head);
        change.include(self.head.is_none().then(|| put(IN_USE_KEY.into(), Bytes::new())));
        self.records.keys().filter(|name| !records.contains_key(*name)).for_each(|name| change.delete(name));
        let changed = records
            .iter()
            .filter(|(name, value)| self.records.get(*name) != Some(*value) || self.lost.contains(*name));
        changed.for_each(|(name, value)| change.put(name, value.clone()));
        Some((change, records))
    }
}

impl SettingsHead {
    fn encode(&self) -> Bytes {
        // Numbers can always be serialised.
        postcard::to_vec(self).unwrap_or_default().into()
    }
}

/// Writes the settings, and keeps the rules of the engine in step with them.
pub(crate) struct GroupBuckets {
    group: Arc<OwnGroup>,
    links: Arc<GroupLinks>,
}

impl GroupBuckets {
    pub(super) fn new(group: Arc<OwnGroup>, links: Arc<GroupLinks>) -> Self {
        Self { group, links }
    }

    /// Writes the first head. The caller leads the first group.
    pub(crate) async fn prepare(&self) -> Result<(), KvError> {
        let head = SettingsHead::V1 { version: 1, public: SecretKey::new(&Token::new(rand::random())) };
        let mut change = RecordChange::of(&RecordKind::BUCKETS);
        change.put(HEAD_NAME, head.encode());
        change.include([put(IN_USE_KEY.into(), Bytes::new())]);
        change.commit(self.group.raft()).await
    }

    /// Fails unless each key of an interval has neither a value nor a version in the group that serves it.
    pub(crate) async fn check_is_empty(&self, span: &KeySpan) -> Result<(), KvError> {
        let mut empty = self.empty_parts(span.clone()).await?;
        let groups = self.group.other_groups();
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
        let mut change = before.begin_change();
        change.put(HEAD_NAME, head.encode());
        for (name, record) in [
            (name.to_owned(), (*settings != BucketSettings::default()).then(|| settings.encode())),
            (RetentionLimit::record_name(name), settings.retention_max.map(RetentionLimit::encode)),
            (BucketExtras::record_name(name), settings.extras.encode()),
        ] {
            if let Some(record) = record {
                change.put(&name, record.clone());
                records.insert(name, record);
            } else if records.remove(&name).is_some() {
                change.delete(&name);
            }
        }
        self.write_with_rules(change, &records, &[]).await
    }

    /// Writes what a repair has lost beside the records: the head, or keep rules. `recent` may be outdated. The
    /// caller keeps other changes of this node out.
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
            self.write_with_rules(stored.begin_change(), &stored.records, &[]).await?;
        }
        Ok(())
    }

    /// Writes a change that results in these records. Its condition on the head also covers the rules.
    /// `deleted`: prefixes whose rules end without being closed.
    async fn write_with_rules(
        &self,
        mut change: RecordChange,
        records: &BTreeMap<String, Bytes>,
        deleted: &[Bytes],
    ) -> Result<(), KvError> {
        let before = KeepRules::of(self.group.store());
        let mut rules = rules_for(records, before.by_prefix());
        rules.retain(|prefix, _| !deleted.contains(prefix));
        if rules != *before.by_prefix() {
            change.include([KeepRules::put(&rules)]);
        }
        change.commit(self.group.raft()).await
    }

    /// Takes the settings of another group, unless those here are newer.
    pub(super) async fn adopt(&self, buckets: SharedBuckets) -> Result<(), KvError> {
        let Some((change, records)) = self.stored().await?.replaced_by(buckets) else { return Ok(()) };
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
        self.write_with_rules(change, &records, &deleted).await
    }

    pub(super) async fn stored(&self) -> Result<StoredBuckets, KvError> {
        self.group.read(StoredBuckets::read).await
    }

    /// Returns the stored head; no bytes if there is none.
    pub(super) async fn head_bytes(&self) -> Result<Bytes, KvError> {
        let head =
            self.group.read(|store| Catalog::of(store).record(&RecordKind::BUCKETS, HEAD_NAME)).await?;
        Ok(head.map(|head| head.value).unwrap_or_default())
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
