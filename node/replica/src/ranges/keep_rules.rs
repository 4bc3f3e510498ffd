//! The engine's keep rules, which follow from the settings of buckets.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_api::buckets::{BucketSettings, Versioning, prefix_of};
use kv_api::versions::LockMode;
use kv_lsm::keeping::{KeepRule, RetentionMode};

/// Returns the rules for these encoded settings. A record that cannot be decoded keeps the rule that it had `before`.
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
    records.iter().filter_map(rule).collect()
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
