//! The engine's keep rules, which follow from the settings of buckets.
//!
//! A rule ends only with its bucket, which is closed first. Settings can also vanish in a repair. The engine stores its rules
//! in the manifest, so a rule outlasts such a loss, and then stands for the versioning of its bucket.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_api::buckets::{
    BucketSettings, DAY_SECONDS, DefaultRetention, RetentionPeriod, Versioning, prefix_of,
};
use kv_api::versions::LockMode;
use kv_lsm::keeping::{KeepRule, RetentionMode};

/// Returns the rules for these encoded settings. A rule from `before` stays if it is not closed, or if its record cannot be
/// decoded.
pub(super) fn rules_for(
    records: &BTreeMap<String, Bytes>,
    before: &BTreeMap<Bytes, KeepRule>,
) -> BTreeMap<Bytes, KeepRule> {
    let rule = |(name, record): (&String, &Bytes)| {
        let prefix = prefix_of(name);
        let rule = match BucketSettings::decode(record) {
            Ok(settings) => rule_for(settings.versioning?),
            Err(_) => *before.get(&prefix)?,
        };
        Some((prefix, rule))
    };
    let mut rules = before.clone();
    rules.retain(|_, rule| !rule.is_closed);
    rules.extend(records.iter().filter_map(rule));
    rules
}

/// Returns a record with the versioning that a rule stands for; `None` if `record` needs no change.
/// `is_current`: the record is not older than the rule.
pub(super) fn record_for(rule: KeepRule, record: Option<&Bytes>, is_current: bool) -> Option<Bytes> {
    let settings = record.map(|record| BucketSettings::decode(record)).transpose().ok()?.unwrap_or_default();
    if settings.versioning.is_some_and(|versioning| is_current || rule_for(versioning) == rule) {
        return None;
    }
    let KeepRule { is_suspended, is_closed, default_retention } = rule;
    let default_retention = default_retention.map(|(mode, seconds)| DefaultRetention {
        mode: wire_mode(mode),
        period: RetentionPeriod::Days(seconds.div_ceil(DAY_SECONDS).try_into().unwrap_or(u32::MAX)),
    });
    let Versioning { since, has_locks, .. } = settings.versioning.unwrap_or_default();
    // The engine enforces each lock without this flag. It is not guessed, because it cannot be turned off.
    let has_locks = has_locks || default_retention.is_some();
    let versioning = Some(Versioning { is_suspended, since, has_locks, default_retention, is_closed });
    Some(BucketSettings { versioning, ..settings }.encode())
}

fn rule_for(Versioning { is_suspended, is_closed, default_retention, .. }: Versioning) -> KeepRule {
    let default_retention = default_retention.map(|it| (engine_mode(it.mode), it.period.seconds()));
    KeepRule { is_suspended, is_closed, default_retention }
}

pub(crate) fn engine_mode(mode: LockMode) -> RetentionMode {
    match mode {
        LockMode::Governance => RetentionMode::Governance,
        LockMode::Compliance => RetentionMode::Compliance,
    }
}

fn wire_mode(mode: RetentionMode) -> LockMode {
    match mode {
        RetentionMode::Governance => LockMode::Governance,
        RetentionMode::Compliance => LockMode::Compliance,
    }
}
