//! Counts that a move interrupts.

use std::cell::Cell;
use std::sync::Arc;

use kv_vfs::SystemClock;
use kv_vlog::{Compression, Expiry, Op, OpValue, StoredValue};

use super::*;
use crate::raft::RaftNode;
use crate::raft::storage_tests::{new_store, single_node};

/// Catches: a key that is counted twice or never, if another request continues with the rest.
#[tokio::test]
async fn interrupted_count_names_what_it_covers() {
    let (store, names) = (new_store(), ["a", "a\0", "b", "d", "dd"]);
    let node = RaftNode::start(&single_node(Arc::new(SystemClock::default())), store.clone()).await.unwrap();
    node.raft().wait(None).current_leader(1, "it is alone").await.unwrap();
    for key in names.repeat(2).into_iter().chain(["c"]) {
        let value = StoredValue::expiring(key.as_bytes(), "v".into(), &Compression::default(), Expiry::NEVER);
        node.write(vec![Op::Put { key: key.into(), value: OpValue::Full(value) }]).await.unwrap();
    }
    let keys: SpanSet = [b"a", b"b", b"d"].into_iter().map(|prefix| KeySpan::prefix(prefix)).collect();
    for valid_checks in 0..=names.len() + 1 {
        let checks = Cell::new(0);
        let is_valid = || checks.replace(checks.get() + 1) < valid_checks;
        let (usage, covered) = count(&store, 0, &keys, 10, is_valid, &CancellationToken::new()).unwrap();
        let expected = &names[..valid_checks.min(names.len())];
        assert!(usage.groups.iter().map(|row| &row.prefix).eq(expected), "{usage:?}");
        assert!(names.iter().filter(|key| covered.contains(key.as_bytes())).eq(expected), "{covered:?}");
        assert_eq!(covered == keys, valid_checks > names.len());
    }
}
