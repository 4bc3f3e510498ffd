//! Deleted, expired and overwritten values free their space although a client keeps writing a little.

use std::time::Duration;

use kv_fixture::rng::TestRng;
use kv_lsm::{Db, Options, ScanRange, WriteBatch};

use super::world::*;

const VALUES: u64 = 200;
const VALUE_BYTES: usize = 4_000;

/// A store with values in its deepest level, and a client that never lets it become idle.
struct Trickle {
    world: World,
    db: Db,
}

impl Trickle {
    fn new(fill: impl Fn(&mut WriteBatch, u64)) -> Self {
        let world = World::stepped();
        let db = world.open(&Options { base_bytes: 256 << 10, ..Options::default() });
        let mut batch = WriteBatch::default();
        (0..VALUES).for_each(|number| fill(&mut batch, number));
        db.write(batch).unwrap();
        db.compact_range(&ScanRange::default()).unwrap();
        Self { world, db }
    }

    /// Returns the number of values that tables point to after so many seconds.
    fn values_after(&self, seconds: u64) -> u64 {
        for _ in 0..seconds / 2 {
            write(&self.db, &[("heartbeat".into(), Some("1".into()))]);
            self.world.advance(Duration::from_secs(2));
        }
        self.db.store().levels().iter().map(|level| level.values).sum()
    }
}

fn put(batch: &mut WriteBatch, number: u64) {
    batch.put(key(number), TestRng(number).value_of(&[VALUE_BYTES]));
}

/// Catches: tombstones that wait for a full memtable, or for an idle store.
#[test]
fn many_deleted_values_are_freed_within_half_a_minute() {
    let store = Trickle::new(put);
    write(&store.db, &(0..VALUES / 2).map(|number| (key(number), None)).collect::<Vec<_>>());
    assert_eq!(store.values_after(30), VALUES / 2);
}

/// Catches: one long value that the estimate misses; a merge for each single delete.
#[test]
fn single_deleted_or_overwritten_value_is_freed_at_the_deadline() {
    for replacement in [None, Some("short".into())] {
        let store = Trickle::new(put);
        write(&store.db, &[(key(7), replacement)]);
        assert_eq!(store.values_after(40), VALUES);
        assert_eq!(store.values_after(40), VALUES - 1);
    }
}

/// Catches: an expiry that no merge sees, because only a flush records the log time.
#[test]
fn expired_values_are_freed() {
    for (expiring, seconds) in [(VALUES / 2, 30), (1, 90)] {
        let store = Trickle::new(|batch, number| match number < expiring {
            true => {
                _ = batch.put_with_ttl(
                    key(number),
                    TestRng(1).value_of(&[VALUE_BYTES]),
                    Duration::from_secs(5),
                )
            }
            false => put(batch, number),
        });
        assert_eq!(store.values_after(seconds), VALUES - expiring);
    }
}
