use proptest::prelude::*;

use super::*;

/// All keys of up to four bytes from a small alphabet.
fn keys() -> Vec<Vec<u8>> {
    let longer = |keys: Vec<Vec<u8>>, _| {
        let longer = keys.iter().flat_map(|key| b"\0/a\xff".map(|byte| [key, &[byte][..]].concat()));
        longer.chain([vec![]]).collect()
    };
    (0..4).fold(vec![vec![]], longer)
}

fn span() -> impl Strategy<Value = KeySpan> {
    let key = || prop::sample::select(keys()).prop_map(Bytes::from);
    let any = (key(), prop::option::of(key())).prop_map(|(from, to)| KeySpan { from, to });
    prop_oneof![any, key().prop_map(|prefix| KeySpan::prefix(&prefix))]
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn sets_have_the_keys_of_their_spans(a in prop::collection::vec(span(), 0..4), b in span()) {
        let (set, other) = (SpanSet::from(a.clone()), SpanSet::from(b.clone()));
        let results = [set.with(&other), set.without(&other), set.within(&b).collect()];
        for key in keys() {
            let (in_a, in_b) = (a.iter().any(|span| span.contains(&key)), b.contains(&key));
            prop_assert_eq!(results.each_ref().map(|set| set.contains(&key)), [in_a || in_b, in_a && !in_b, in_a && in_b]);
        }
        prop_assert_eq!(set.covers(&b), other.without(&set).is_empty());
    }

    /// Catches: a cut within a folder, or a transaction whose scan leaves its unit.
    #[test]
    fn cuts_and_spans_respect_units(depth in 0..3u8, span in span()) {
        let rule = UnitRule { prefix: "a".into(), depth, is_enforced: true };
        let (rules, keys) = (UnitRules(vec![rule.clone()]), keys());
        let is_same = |key: &Vec<u8>| rules.unit_of(key) == rules.unit_of(&span.from);
        if rules.is_one_unit(&span) {
            prop_assert!(keys.iter().filter(|key| span.contains(key)).all(is_same));
        }
        if span.from.starts_with(b"a") {
            prop_assert_eq!(rule.allows_cut(&span.from), !keys.iter().filter(|key| **key < span.from).any(is_same));
        }
    }
}

#[test]
fn parts_of_an_object_are_in_its_unit() {
    let rules = UnitRules(vec![UnitRule { prefix: "a/".into(), depth: 0, is_enforced: true }]);
    assert_eq!(rules.unit_of(b"a/b\0part\x0012"), b"a/b");
    assert!(
        rules.is_one_unit(&KeySpan::prefix(b"a/b\0part\0")) && !rules.is_one_unit(&KeySpan::prefix(b"a/b"))
    );
}

/// Catches: an outdated map that sends a client back to an earlier owner.
#[test]
fn newer_claim_wins_in_any_order() {
    let map = |group, number, span: KeySpan| StoreMap {
        claims: [(group, GroupClaim { number, keys: span.into() })].into(),
        ..StoreMap::default()
    };
    let (old, new) = (map(1, 1, KeySpan::default()), map(2, 2, KeySpan::prefix(b"b")));
    for (mut merged, other) in [(old.clone(), &new), (new.clone(), &old)] {
        assert!(other.is_newer_than(&merged.stamp()) && merged.merge(other));
        assert!(!other.is_newer_than(&merged.stamp()) && !merged.merge(other));
        let starts: Vec<_> = merged.placement().into_iter().map(|(span, group)| (span.from, group)).collect();
        assert_eq!(starts, [("".into(), 1), ("b".into(), 2), ("c".into(), 1)]);
    }
}
