//! Steps that read, and compare the result with the model.

use bytes::Bytes;
use kv_lsm::{LogTime, ScanRange, Snapshot, StoreError};

use crate::model::iterators::{self, Walked};
use crate::model::map::{Contents, in_range, is_equal};

use super::Run;

impl Run {
    pub(super) fn get(&mut self) {
        let key = self.rng.key();
        let found = self.db().get(&key).unwrap();
        let now = self.now();
        let expected = now.get(&key);
        assert!(is_equal(expected, found.as_ref()), "{key:?}: {found:?}");
        let Some((value, ..)) = expected.cloned() else { return };
        let (offset, length) = (self.rng.below(value.len() as u64 + 2), self.rng.below(300_000));
        // A read does not advance log time while another thread applies an entry. So the first read can find
        // a key that is due to expire, and the second one can then advance log time, and not find the key.
        let Some(part) = self.db().get_range(&key, offset, length).unwrap() else {
            return assert_eq!(self.now().get(&key), None);
        };
        let from = value.len().min(offset as usize);
        assert_eq!(part.value, value[from..value.len().min(from + length as usize)]);
    }

    pub(super) fn multi_get(&mut self) {
        let keys: Vec<Bytes> = (0..self.rng.below(20)).map(|_| self.rng.key()).collect();
        let found = self.db().multi_get(&keys).unwrap();
        let now = self.now();
        for (key, found) in keys.iter().zip(&found) {
            assert!(is_equal(now.get(key), found.as_ref()), "{key:?}: {found:?}");
        }
        assert_eq!(found.len(), keys.len());
    }

    pub(super) fn scan(&mut self) {
        let range = iterators::range(&mut self.rng);
        let found: Vec<Bytes> =
            self.db().scan(range.clone()).unwrap().map(|item| item.unwrap().key).collect();
        assert!(found.iter().eq(in_range(&self.now(), &range)), "{range:?}");
        let (part, all) =
            (self.db().approximate_size(&range), self.db().approximate_size(&ScanRange::default()));
        let (part, all) = (part.unwrap(), all.unwrap());
        // Only without real threads, which could change the tables between the two calls.
        if self.stepped.is_some() {
            assert!(part.table_bytes <= all.table_bytes && part.value_bytes <= all.value_bytes);
        }
    }

    /// Moves a new iterator, or an older one, which must not see later writes.
    pub(super) fn walk(&mut self) {
        if self.walks.len() < 3 && self.rng.once_in(2) {
            let options = iterators::options(&mut self.rng);
            let iter = self.db().iter(options.clone());
            let now = self.now();
            self.walks.push(Walked::new(&now, &options, iter));
        }
        let Some(mut walk) = self.walks.pop() else { return };
        for _ in 0..10 {
            walk.step(&mut self.rng);
        }
        if !self.rng.once_in(4) {
            self.walks.insert(0, walk);
        }
    }

    pub(super) fn snapshot(&mut self) {
        if self.snapshots.len() < 3 {
            let snapshot = self.db().snapshot();
            let now = self.now();
            return self.snapshots.push((snapshot, now));
        }
        let (snapshot, contents) = self.snapshots.remove(self.rng.below(3) as usize);
        self.check_snapshot(&snapshot, &contents);
        if self.rng.once_in(2) {
            self.snapshots.push((snapshot, contents));
        }
    }

    /// Reads a past revision, if the database keeps it.
    pub(super) fn read_past_revision(&mut self) {
        // Chooses one of the last 40 states.
        let states = self.model.past().count() as u64;
        let back = self.rng.below(states.min(40));
        let state = self.model.past().nth_back(back as usize).unwrap().clone();
        let (revisions, age) = (self.options.keep_versions, self.options.keep_age.unwrap_or_default());
        self.advance_model();
        let is_kept = self.model.is_kept(&state, revisions, age.as_secs() as LogTime);
        // Each revision of an entry selects the state after the whole entry.
        match self.db().snapshot_at(state.index << 16) {
            Ok(snapshot) => {
                let contents = state.at(state.time);
                self.check_snapshot(&snapshot, &contents);
                if self.rng.once_in(3) && self.snapshots.len() < 3 {
                    self.snapshots.push((snapshot, contents));
                }
            }
            Err(StoreError::Compacted { oldest, .. }) => {
                assert!(
                    !is_kept && oldest >> 16 > state.index,
                    "{} of {:?}",
                    state.index,
                    self.last_applied()
                );
            }
            // The database is still empty.
            Err(StoreError::Invalid(_)) => assert_eq!(self.last_applied().0, 0),
            Err(other) => panic!("{other}"),
        }
    }

    fn check_snapshot(&mut self, snapshot: &Snapshot, contents: &Contents) {
        let key = self.rng.key();
        assert!(is_equal(contents.get(&key), snapshot.get(&key, None).unwrap().as_ref()));
        let keys: Vec<Bytes> = contents.keys().cloned().collect();
        let found = snapshot.multi_get(&keys).unwrap();
        assert!(contents.values().zip(&found).all(|(value, found)| is_equal(Some(value), found.as_ref())));
        let options = iterators::options(&mut self.rng);
        let mut walk = Walked::new(contents, &options, snapshot.iter(options.clone()));
        for _ in 0..10 {
            walk.step(&mut self.rng);
        }
        walk.replace(snapshot.iter(options));
        for _ in 0..10 {
            walk.step(&mut self.rng);
        }
        let found = snapshot.iter(kv_lsm::IterOptions::default()).entries().map(Result::unwrap);
        let found: Contents =
            found.map(|(key, found)| (key, (found.value, found.revision, found.expires))).collect();
        assert!(found == *contents, "{:?}, {:?}", found.keys(), contents.keys());
    }
}
