//! Hidden keys, stamps, orders and keep rules. `docs/dev/format/versions.md` has the bytes.

use bytes::Bytes;
use kv_api::versions::{LockMode, ObjectLock, ObjectRetention, VersionFacts, format_id};
use kv_lsm::keeping::{
    KeepOrder, KeepRule, KeepRules, RetentionMode, VersionLock, VersionStamp, history_of, object_of,
    version_in, version_in_words,
};
use kv_lsm::{ScanRange, VersionMetadata};
use serde_json::{Value, json};

use super::UNKNOWN_FORMAT;
use super::attributes::StoredFacts;
use crate::keys;
use crate::output::Base64;
use crate::versions::lock_text;

/// Returns a stored key as text: a hidden one as the key of its object, and its version.
pub fn key_text(stored: &[u8]) -> String {
    match object_of(stored) {
        Some(object) => format!("{} {}", keys::format(&object), version_in_words(stored)),
        None => keys::format(stored),
    }
}

/// Returns object and id of a hidden key. Without an id, it stands for all older versions.
pub fn hidden_key_json(stored: &[u8]) -> Option<Value> {
    Some(json!({ "key": Base64(&object_of(stored)?), "id": version_in(stored).map(format_id) }))
}

/// Returns the stored keys of all versions of an object.
pub fn ranges_of(object: &[u8]) -> [ScanRange; 2] {
    [ScanRange::between(object..=object), history_of(object)]
}

/// Returns a stamp as clients know it.
pub fn facts_of(stamp: &VersionStamp) -> VersionFacts {
    let VersionStamp { id, is_null, is_marker, lock, replaced_at, .. } = *stamp;
    VersionFacts { id, is_null, is_marker, lock: lock_of(lock), replaced_at }
}

fn lock_of(lock: VersionLock) -> ObjectLock {
    let retention = lock.retention.map(|it| ObjectRetention { mode: mode_of(it.mode), until: it.until });
    ObjectLock { retention, has_legal_hold: lock.has_legal_hold }
}

fn mode_of(mode: RetentionMode) -> LockMode {
    match mode {
        RetentionMode::Governance => LockMode::Governance,
        RetentionMode::Compliance => LockMode::Compliance,
    }
}

/// Describes an encoded order.
pub fn order_text(encoded: &[u8]) -> String {
    let lock = |lock| lock_text(lock_of(lock)).unwrap_or_else(|| "none".into());
    let bypass = |is_on| if is_on { ", bypassing governance" } else { "" };
    let facts = |metadata| StoredFacts::stored(&metadata).text();
    match KeepOrder::decode(encoded) {
        None => UNKNOWN_FORMAT.into(),
        Some(KeepOrder::Lock(new)) => format!("lock: {}", lock(new)),
        Some(KeepOrder::Restore(stamp)) => {
            format!("insert as {}", facts(VersionMetadata::default().with_stamp(stamp)))
        }
        Some(KeepOrder::Insert { stamp, written_at }) => {
            format!("insert as {}", facts(VersionMetadata::new(written_at, Bytes::new()).with_stamp(stamp)))
        }
        Some(KeepOrder::Mend(id)) => format!("mend version {}", format_id(id)),
        Some(KeepOrder::Discard) => "discard".into(),
        Some(KeepOrder::Remove { bypasses_governance } | KeepOrder::Withdraw { bypasses_governance }) => {
            format!("remove{}", bypass(bypasses_governance))
        }
        Some(KeepOrder::Expire) => "expire".into(),
        Some(KeepOrder::SetRetention { retention, bypasses_governance }) => {
            let new = lock(VersionLock { retention, has_legal_hold: false });
            format!("set the retention: {new}{}", bypass(bypasses_governance))
        }
        Some(KeepOrder::SetLegalHold(is_on)) => {
            format!("{} the legal hold", if is_on { "set" } else { "lift" })
        }
        Some(KeepOrder::SetAttributes(new)) => {
            format!("set the attributes: {}", facts(VersionMetadata::new(None, new)))
        }
    }
}

/// Returns one line for each rule.
pub fn rule_lines(rules: &KeepRules) -> Vec<String> {
    let line = |(prefix, rule): (&Bytes, &KeepRule)| {
        let mut text = format!("keeps versions of '{}'", keys::format(prefix));
        text.extend(rule.is_suspended.then_some(", suspended"));
        text.extend(rule.is_closed.then_some(", closed"));
        if let Some((mode, seconds)) = rule.default_retention {
            text += &format!(", {} for {seconds} s", mode_of(mode).name().to_lowercase());
        }
        text
    };
    rules.by_prefix().iter().map(line).collect()
}

/// Returns the rules as a list.
pub fn rules_json(rules: &KeepRules) -> Value {
    let rule = |(prefix, rule): (&Bytes, &KeepRule)| {
        let retention = rule.default_retention.map(
            |(mode, seconds)| json!({ "mode": mode_of(mode).name().to_lowercase(), "seconds": seconds }),
        );
        json!({ "prefix": Base64(prefix), "suspended": rule.is_suspended, "closed": rule.is_closed, "default_retention": retention })
    };
    rules.by_prefix().iter().map(rule).collect()
}
