//! Expected contents of a data directory of an earlier version, as a text file: one key per line, with length
//! and XXH3 of its value, revision and expiry. Deleted keys are listed, too.

use std::collections::BTreeMap;
use std::fmt::{self, Display};

use xxhash_rust::xxh3::xxh3_64;

/// Maximum number of seconds by which a key may live longer. The wall clock measures how long a directory was not
/// open, and log time continues some seconds low, so that no key expires early.
const LATE_MAX: u64 = 30;

/// Properties of a value that the tests compare.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub bytes: u64,
    pub hash: u64,
    pub revision: u64,
    /// Seconds since 1970.
    pub expires_at: Option<u64>,
}

impl Entry {
    pub fn new(value: &[u8], revision: u64, expires_at: Option<u64>) -> Self {
        Self { bytes: value.len() as u64, hash: xxh3_64(value), revision, expires_at }
    }

    /// Returns true if a node may return this entry for the recorded one.
    pub fn agrees_with(&self, recorded: &Self) -> bool {
        let expires_in_time = match (self.expires_at, recorded.expires_at) {
            // The node that has shown the recorded time may have rounded it up.
            (Some(found), Some(recorded)) => (recorded - 1..=recorded + LATE_MAX).contains(&found),
            (found, recorded) => found == recorded,
        };
        expires_in_time && Self { expires_at: recorded.expires_at, ..self.clone() } == *recorded
    }
}

/// Keys, escaped, with their entries; `None`: deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct List(BTreeMap<String, Option<Entry>>);

impl List {
    /// Parses a list. Panics if a line is malformed.
    pub fn parse(text: &str) -> Self {
        let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        Self(lines.map(parse_line).collect())
    }

    pub fn put(&mut self, key: &[u8], entry: Entry) {
        self.0.insert(key.escape_ascii().to_string(), Some(entry));
    }

    /// Adds the keys of another list, each after `prefix`.
    pub fn extend(&mut self, prefix: &str, other: Self) {
        self.0.extend(other.0.into_iter().map(|(key, entry)| (format!("{prefix}{key}"), entry)));
    }

    pub fn delete(&mut self, key: &[u8]) {
        self.0.insert(key.escape_ascii().to_string(), None);
    }

    /// Returns those of the keys that are in the list and not deleted.
    pub fn existing<'a>(&self, keys: impl IntoIterator<Item = &'a [u8]>) -> Vec<&'a [u8]> {
        let is_there = |key: &[u8]| matches!(self.0.get(&key.escape_ascii().to_string()), Some(Some(_)));
        keys.into_iter().filter(|key| is_there(key)).collect()
    }

    /// Returns the keys that are neither deleted nor expired at this time, in seconds since 1970.
    pub fn at(&self, time: u64) -> Self {
        let is_kept = |entry: &Entry| entry.expires_at.is_none_or(|expires| expires > time);
        let entries = self.0.iter().filter(|(_, entry)| entry.as_ref().is_some_and(is_kept));
        Self(entries.map(|(key, entry)| (key.clone(), entry.clone())).collect())
    }

    /// Panics unless this list agrees with the expected one. The message has the lines that differ.
    #[track_caller]
    pub fn assert_is(&self, expected: &Self, when: &str) {
        let agrees = |key: &String| match (self.0.get(key), expected.0.get(key)) {
            (Some(Some(found)), Some(Some(recorded))) => found.agrees_with(recorded),
            (found, recorded) => found == recorded,
        };
        let lines = |of: &Self, sign| {
            let differ = of.0.iter().filter(|(key, _)| !agrees(key));
            differ.map(|(key, entry)| format!("{sign} {}\n", Line(key, entry))).collect::<String>()
        };
        let (missing, surplus) = (lines(expected, '-'), lines(self, '+'));
        let differ = !missing.is_empty() || !surplus.is_empty();
        assert!(!differ, "{when}: expected (-) and found (+) differ:\n{missing}{surplus}");
    }
}

fn parse_line(line: &str) -> (String, Option<Entry>) {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [key, rest @ ..] = &fields[..] else { panic!("no key in {line:?}") };
    let entry = match rest {
        ["deleted"] => None,
        [bytes, hash, revision, expires_at] => Some(Entry {
            bytes: bytes.parse().unwrap(),
            hash: u64::from_str_radix(hash, 16).unwrap(),
            revision: revision.parse().unwrap(),
            expires_at: (*expires_at != "-").then(|| expires_at.parse().unwrap()),
        }),
        _ => panic!("{line:?} is no line of a list"),
    };
    ((*key).to_owned(), entry)
}

struct Line<'a>(&'a str, &'a Option<Entry>);

impl Display for Line<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(key, entry) = self;
        let Some(Entry { bytes, hash, revision, expires_at }) = entry else {
            return write!(f, "{key} deleted");
        };
        let expires_at = expires_at.map_or("-".into(), |time| time.to_string());
        write!(f, "{key} {bytes} {hash:016x} {revision} {expires_at}")
    }
}

impl Display for List {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(key, entry)| writeln!(f, "{}", Line(key, entry)))
    }
}
