//! The way in which a client has written its lifecycle rules, where XML has several for one meaning. Terraform reads the
//! rules until they equal its own, element by element. No spelling changes what a rule selects or does.

use bytes::Bytes;
use kv_api::buckets::{LifecycleRule, ObjectFilter, Tags};
use serde::{Deserialize, Serialize};

use super::error::{S3Code, S3Error};

/// Header with the length from which objects would move to another storage class. No rule can have such a transition.
pub(super) const MINIMUM_SIZE: &str = "x-amz-transition-default-minimum-object-size";
const FIXED_SIZE: &str = "all_storage_classes_128K";
const VARYING_SIZE: &str = "varies_by_storage_class";

/// Spelling of all rules of a bucket. `docs/dev/format/objects.md` describes its bytes.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct LifecycleSpelling {
    /// The header [`MINIMUM_SIZE`] is [`VARYING_SIZE`].
    has_varying_size: bool,
    /// One for each rule; none if all are plain.
    rules: Vec<RuleSpelling>,
}

/// The elements of one rule that mean nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RuleSpelling {
    /// The conditions are within `And`.
    pub has_and: bool,
    /// The rule has a `Prefix`, even if it is empty.
    pub has_prefix: bool,
    /// `ExpiredObjectDeleteMarker` is false beside `Days` or `Date`.
    pub has_false_marker: bool,
    /// `NoncurrentDays` is 0.
    pub has_zero_days: bool,
    /// For each tag in the order of their keys, its position in the filter.
    pub tag_positions: Vec<u8>,
}

impl LifecycleSpelling {
    /// `minimum_size`: the header [`MINIMUM_SIZE`].
    pub(super) fn new(
        rules: &[LifecycleRule],
        mut spellings: Vec<RuleSpelling>,
        minimum_size: Option<&str>,
    ) -> Result<Self, S3Error> {
        if !matches!(minimum_size, None | Some(FIXED_SIZE | VARYING_SIZE)) {
            return Err(S3Code::InvalidArgument
                .because(format!("{MINIMUM_SIZE} must be {FIXED_SIZE} or {VARYING_SIZE}")));
        }
        if rules.iter().zip(&spellings).all(|(rule, spelling)| *spelling == RuleSpelling::plain(rule)) {
            spellings.clear();
        }
        Ok(Self { has_varying_size: minimum_size == Some(VARYING_SIZE), rules: spellings })
    }

    /// Returns `None` if there is nothing to store.
    pub(super) fn encode(&self) -> Option<Bytes> {
        let is_needed = self.has_varying_size || !self.rules.is_empty();
        postcard::to_vec(self).ok().filter(|_| is_needed).map(Into::into)
    }

    /// Returns the plain spelling for no bytes, and for those of another format.
    pub(super) fn decode(bytes: &[u8]) -> Self {
        postcard::from_bytes(bytes).unwrap_or_default()
    }

    pub(super) fn minimum_size(&self) -> &'static str {
        if self.has_varying_size { VARYING_SIZE } else { FIXED_SIZE }
    }

    pub(super) fn of_rule(&self, index: usize, rule: &LifecycleRule) -> RuleSpelling {
        self.rules.get(index).cloned().unwrap_or_else(|| RuleSpelling::plain(rule))
    }
}

impl RuleSpelling {
    /// Returns the spelling of a rule for which none is stored.
    fn plain(rule: &LifecycleRule) -> Self {
        let ObjectFilter { prefix, tags, bytes_above, bytes_below } = &rule.filter;
        let others = tags.len() + bytes_above.iter().chain(bytes_below).count();
        Self {
            has_and: others + usize::from(!prefix.is_empty()) > 1,
            has_prefix: !prefix.is_empty() || others == 0,
            tag_positions: (0..=u8::MAX).take(tags.len()).collect(),
            ..Self::default()
        }
    }

    /// Records the order in which a filter has these keys of tags.
    pub(super) fn set_tag_order(&mut self, keys: &[String]) {
        let mut sorted: Vec<_> = keys.iter().zip(0..=u8::MAX).collect();
        sorted.sort();
        self.tag_positions = sorted.into_iter().map(|(_, position)| position).collect();
    }

    /// Returns all tags, in the recorded order.
    pub(super) fn ordered<'a>(
        &self,
        tags: &'a Tags,
    ) -> impl Iterator<Item = (&'a String, &'a String)> + use<'a> {
        let mut placed: Vec<_> = tags.iter().enumerate().collect();
        placed.sort_by_key(|(index, _)| self.tag_positions.get(*index));
        placed.into_iter().map(|(_, tag)| tag)
    }
}
