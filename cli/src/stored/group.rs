//! The group of a directory, its keep rules and its client sessions. The manifest stores them in one edit.

use kv_api::ranges::{KeySpan, RecordedGroup, SpanSet};
use kv_lsm::keeping::KeepRules;
use kv_lsm::key::RESERVED_PREFIX;
use kv_tools::offline::SessionsSummary;
use serde_json::{Value, json};

use super::UNKNOWN_FORMAT;
use super::kept::{rule_lines, rules_json};
use crate::groups::{move_text, span_json, span_text};
use crate::views::count;

/// Decoded edit `Sessions`.
pub struct GroupAndSessions {
    /// `None`: the edit cannot be decoded.
    sessions: Option<usize>,
    /// `None` in a store without ranges.
    group: Option<RecordedGroup>,
    keep_rules: KeepRules,
}

impl GroupAndSessions {
    /// Decodes the bytes of the edit.
    pub fn decode(stored: &[u8]) -> Self {
        let decoded = SessionsSummary::decode(stored).ok().and_then(|summary| {
            let group = match summary.ownership {
                Some(ownership) => Some(RecordedGroup::decode(ownership.detail())?),
                None => None,
            };
            Some(Self { sessions: Some(summary.sessions), group, keep_rules: summary.keep_rules })
        });
        decoded.unwrap_or(Self { sessions: None, group: None, keep_rules: KeepRules::default() })
    }

    /// Returns one line for each fact.
    pub fn lines(&self) -> Vec<String> {
        let Some(sessions) = self.sessions else {
            return vec![format!("sessions and ranges: {UNKNOWN_FORMAT}")];
        };
        let mut lines =
            self.group.as_ref().map_or_else(|| vec!["no ranges: has all keys".into()], group_lines);
        lines.extend(rule_lines(&self.keep_rules));
        lines.push(count(sessions as u64, "client session"));
        lines
    }

    /// Returns the number of sessions, if it is known.
    pub fn sessions(&self) -> Option<usize> {
        self.sessions
    }

    /// Returns the keep rules as JSON.
    pub fn keep_rules_json(&self) -> Value {
        rules_json(&self.keep_rules)
    }

    /// Returns the group as JSON; null without ranges.
    pub fn ranges_json(&self) -> Value {
        let Some(RecordedGroup { group, owned, lost, moving, .. }) = &self.group else { return Value::Null };
        let spans = |keys: &SpanSet| Value::from_iter(keys.spans().iter().map(span_json));
        let moving = moving.as_ref().map(|(planned, phase)| {
            json!({ "keys": span_json(&planned.span), "source": planned.source, "target": planned.target, "phase": phase })
        });
        json!({ "group": group, "owned": spans(owned), "lost": spans(lost), "moving": moving })
    }

    /// Returns the reason why this directory cannot tell whether a key exists.
    pub fn why_not_served(&self, key: &[u8]) -> Option<String> {
        let RecordedGroup { group, owned, lost, departed, map, moving, .. } = self.group.as_ref()?;
        if key.starts_with(RESERVED_PREFIX) {
            return None;
        }
        if lost.contains(key) {
            return Some("its range is lost, and waits for `kvadmin restore`".into());
        }
        if owned.contains(key) {
            return None;
        }
        // The map names the target only after the move.
        let leaving =
            moving.iter().find(|(planned, _)| planned.target != *group && planned.span.contains(key));
        let mapped = || map.shares_of(&KeySpan::of_key(key)).into_keys().find(|owner| owner != group);
        let owner = leaving.map(|(planned, _)| planned.target).or_else(mapped);
        let owner = owner.map_or("another group".into(), |owner| format!("group {owner}"));
        Some(format!("its range {} to {owner}", if departed.contains(key) { "has moved" } else { "belongs" }))
    }
}

/// Describes the record of a group.
pub(super) fn group_lines(RecordedGroup { group, owned, lost, moving, .. }: &RecordedGroup) -> Vec<String> {
    let listed = |keys: &SpanSet| Vec::from_iter(keys.spans().iter().map(span_text)).join(", ");
    let mut lines = vec![format!(
        "group {group} owns {}",
        if owned.is_empty() { "no keys".into() } else { listed(owned) }
    )];
    lines.extend((!lost.is_empty()).then(|| format!("lost until their restore: {}", listed(lost))));
    if let Some((planned, phase)) = moving {
        lines.push(format!("{}: {}", format!("{phase:?}").to_lowercase(), move_text(planned)));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a lost key that looks as if it had never existed.
    #[test]
    fn lost_keys_are_named() {
        let mut group = RecordedGroup::decode(&[0; 100]).unwrap();
        group.owned = KeySpan::prefix(b"p").into();
        group.lost = KeySpan::prefix(b"p/").into();
        let decoded =
            GroupAndSessions { sessions: Some(0), group: Some(group), keep_rules: KeepRules::default() };
        assert!(decoded.why_not_served(b"p/a").unwrap().contains("is lost"));
        assert_eq!(decoded.why_not_served(b"pa"), None);
        assert_eq!(decoded.why_not_served(b"q").unwrap(), "its range belongs to group 1");
        assert_eq!(decoded.lines()[1], "lost until their restore: prefix 'p/'");
    }
}
