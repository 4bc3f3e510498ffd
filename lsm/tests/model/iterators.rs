//! Moves iterators forwards and backwards, and compares them with the sorted keys.

use bytes::Bytes;
use kv_fixture::rng::TestRng;
use kv_lsm::{Bookmark, Iter, IterOptions, ScanRange};

use super::map::{Contents, in_range, is_equal};

/// Expected position of an iterator.
#[derive(Clone, Debug, PartialEq)]
enum At {
    /// Before the first key.
    Before,
    /// After the last key.
    After,
    Key(Bytes),
}

/// An iterator, the contents that it reads, and its expected position.
pub struct Walked {
    iter: Iter,
    contents: Contents,
    /// Keys in the range of the iterator, in order.
    keys: Vec<Bytes>,
    at: At,
}

/// Returns a random range. It is empty if it ends before it begins.
pub fn range(rng: &mut TestRng) -> ScanRange {
    match rng.below(4) {
        0 => ScanRange::default(),
        1 => ScanRange::prefix(format!("key{}", rng.below(10)).as_bytes()),
        2 => ScanRange { from: rng.key(), to: None },
        _ => ScanRange { from: rng.key(), to: Some(rng.key()) },
    }
}

pub fn options(rng: &mut TestRng) -> IterOptions {
    IterOptions {
        range: range(rng),
        read_ahead: [0, 1, 3, 100][rng.below(4) as usize],
        read_ahead_bytes: [1, 2_000, 1 << 20][rng.below(3) as usize],
        fill_cache: rng.once_in(2),
    }
}

impl Walked {
    pub fn new(contents: &Contents, options: &IterOptions, iter: Iter) -> Self {
        let keys = in_range(contents, &options.range).cloned().collect();
        Self { iter, contents: contents.clone(), keys, at: At::Before }
    }

    /// Moves the iterator in a random way, and checks its new position.
    pub fn step(&mut self, rng: &mut TestRng) {
        let key = rng.key();
        let (result, expected) = match rng.below(12) {
            0 => (self.iter.seek_first(), self.keys.first().cloned().map_or(At::After, At::Key)),
            1 => (self.iter.seek_last(), self.keys.last().cloned().map_or(At::Before, At::Key)),
            2 => (self.iter.seek(&key), self.first_key(|k| *k >= key)),
            3 => (self.iter.seek_for_prev(&key), self.last_key(|k| *k <= key)),
            4..8 => (self.iter.next(), self.next_position()),
            _ => (self.iter.prev(), self.previous_position()),
        };
        let has_key = result.unwrap();
        self.at = expected;
        assert_eq!(has_key, matches!(self.at, At::Key(_)), "{:?}", self.at);
        self.check(rng);
    }

    /// Continues with another iterator over the same contents, from the bookmark of the current one.
    pub fn replace(&mut self, iter: Iter) {
        let bookmark = self.iter.bookmark().as_bytes().clone();
        self.iter = iter;
        self.iter.resume(&Bookmark::from_bytes(bookmark).unwrap()).unwrap();
        // After `resume`, the iterator has no key until its next step.
        assert_eq!(self.iter.key(), None);
    }

    fn first_key(&self, matches: impl Fn(&Bytes) -> bool) -> At {
        self.keys.iter().find(|key| matches(key)).cloned().map_or(At::After, At::Key)
    }

    fn last_key(&self, matches: impl Fn(&Bytes) -> bool) -> At {
        self.keys.iter().rfind(|key| matches(key)).cloned().map_or(At::Before, At::Key)
    }

    fn next_position(&self) -> At {
        match &self.at {
            At::Before => self.first_key(|_| true),
            At::After => At::After,
            At::Key(at) => self.first_key(|key| key > at),
        }
    }

    fn previous_position(&self) -> At {
        match &self.at {
            At::Before => At::Before,
            At::After => self.last_key(|_| true),
            At::Key(at) => self.last_key(|key| key < at),
        }
    }

    fn check(&mut self, rng: &mut TestRng) {
        let At::Key(key) = &self.at else {
            assert_eq!(self.iter.key(), None);
            assert_eq!(self.iter.value().unwrap(), None);
            return;
        };
        let expected = &self.contents[key];
        let (value, revision, _) = expected;
        assert_eq!(self.iter.key(), Some(&key[..]));
        assert_eq!(self.iter.revision(), Some(*revision));
        assert_eq!(self.iter.value_bytes(), Some(value.len() as u64));
        if rng.once_in(2) {
            let found = self.iter.value().unwrap();
            assert!(is_equal(Some(expected), found.as_ref()), "{key:?}: {found:?}");
        }
        if rng.once_in(4) {
            let length = value.len() as u64;
            // The range can begin or end after the end of the value. It is empty if `from` is not below `to`.
            let (from, to) = (rng.below(length + 2), rng.below(length + 1_000));
            let found = self.iter.value_range(from..to).unwrap().unwrap();
            let from = from.min(length) as usize;
            let to = (to.min(length) as usize).max(from);
            assert_eq!(found.value, value[from..to]);
        }
    }
}
