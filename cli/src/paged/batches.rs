//! Divides the puts of a page into batches that a node accepts.

use std::time::Duration;

use bytes::Bytes;
use kv_api::ranges::UnitRules;
use kv_client::{Batch, Expect, Limits};

use super::states::looks_like_object;

/// Size at which a batch ends, in bytes of keys, values and attributes. The writes of other clients wait behind it.
const BATCH_BYTES_MAX: u64 = 1 << 20;
/// Maximum number of operations for one put: its condition, itself, and its attributes.
const PUT_OPS_MAX: u64 = 3;

/// Put of a short value.
pub struct ShortPut {
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
    /// Encoded attributes.
    pub attributes: Bytes,
    /// `None`: the value does not expire.
    pub ttl: Option<Duration>,
    /// Condition on the key.
    pub expect: Option<Expect>,
}

impl ShortPut {
    /// Returns an upper bound for its share of [`Batch::payload_bytes`].
    fn bytes(&self) -> u64 {
        PUT_OPS_MAX * self.key.len() as u64 + (self.value.len() + self.attributes.len()) as u64
    }

    fn added_to(self, mut batch: Batch) -> Batch {
        if let Some(expect) = self.expect {
            batch = batch.check(self.key.clone(), expect);
        }
        match self.ttl {
            Some(time) => batch.push_put_with_ttl(self.key, self.value, time),
            None => batch.push_put(self.key, self.value),
        }
        batch.described(self.attributes)
    }
}

/// The limits of a store for its batches.
pub struct BatchRules {
    limits: Limits,
    /// All rules, and the enforced ones. A node counts each batch that breaks one of the former, as a warning to the operator.
    units: [UnitRules; 2],
}

impl BatchRules {
    /// Returns the rules for batches that each stay in one unit. Batches without conditions need no `units`.
    pub fn new(limits: Limits, units: UnitRules) -> Self {
        Self { limits, units: [units.enforced(), units] }
    }

    /// Returns false for a put that would fail its batch. At some positions of a batch, a value that looks like the header of an
    /// object would become one.
    pub fn accepts(&self, key: &[u8], value: &[u8]) -> bool {
        self.limits.check_key(key).is_ok()
            && value.len() as u64 <= self.limits.value_bytes_max.into()
            && !looks_like_object(value)
    }

    /// Divides puts, in their order. Each batch comes with the labels of its puts.
    pub fn divide<T>(&self, puts: Vec<(ShortPut, T)>) -> Vec<(Batch, Vec<T>)> {
        let bytes_max = BATCH_BYTES_MAX.min(self.limits.batch_bytes_max.into());
        let puts_max = u64::from(self.limits.batch_ops_max) / PUT_OPS_MAX;
        let mut batches = Vec::new();
        let mut puts = puts.into_iter().peekable();
        while let Some((first, label)) = puts.next() {
            let first_key = first.key.clone();
            let mut bytes = first.bytes();
            let mut batch = first.added_to(Batch::new());
            let mut labels = vec![label];
            while (labels.len() as u64) < puts_max
                && let Some((put, label)) = puts.next_if(|(put, _)| {
                    bytes + put.bytes() <= bytes_max && self.is_one_unit(&first_key, &put.key)
                })
            {
                bytes += put.bytes();
                batch = put.added_to(batch);
                labels.push(label);
            }
            batches.push((batch, labels));
        }
        batches
    }

    fn is_one_unit(&self, key: &[u8], other: &[u8]) -> bool {
        self.units.iter().all(|rules| rules.unit_of(key) == rules.unit_of(other))
    }
}

#[cfg(test)]
mod tests {
    use kv_api::ranges::UnitRule;

    use super::*;

    /// Returns the keys of each batch, for puts with a condition, attributes and 10 bytes.
    fn divided(limits: &Limits, units: Vec<UnitRule>, keys: &str) -> Vec<String> {
        let put = |key: &str| ShortPut {
            key: Bytes::copy_from_slice(key.as_bytes()),
            value: "123456789".into(),
            attributes: "a".into(),
            ttl: None,
            expect: Some(Expect::Absent),
        };
        let puts = keys.split(' ').map(|key| (put(key), key)).collect();
        let batches = BatchRules::new(limits.clone(), UnitRules(units)).divide(puts);
        for (batch, _) in &batches {
            assert!(batch.ops_count() <= limits.batch_ops_max.into());
            assert!(batch.payload_bytes() <= limits.batch_bytes_max.into());
        }
        batches.into_iter().map(|(_, keys)| keys.join(" ")).collect()
    }

    #[test]
    fn batch_is_filled_up_to_the_limits() {
        let with = |batch_ops_max, batch_bytes_max| {
            divided(&Limits { batch_ops_max, batch_bytes_max, ..Limits::default() }, Vec::new(), "a b c d")
        };
        assert_eq!(with(9, 39), ["a b c", "d"]);
        assert_eq!(with(8, 39), ["a b", "c d"]);
        assert_eq!(with(9, 38), ["a b", "c d"]);
    }

    /// Catches: a batch that a node refuses, or counts as a reason not to enforce a rule.
    #[test]
    fn batch_stays_in_one_unit() {
        let rule = UnitRule { prefix: "u/".into(), depth: 1, is_enforced: false };
        let keys = "a b u/1/a u/1/b u/2/a v";
        let limits = &Limits::default();
        assert_eq!(divided(limits, vec![rule.clone()], keys), ["a b", "u/1/a u/1/b", "u/2/a", "v"]);
        assert_eq!(divided(limits, vec![rule, UnitRule::ALL], keys).len(), 6);
    }
}
