//! Compares what the doors show with the model.

use std::collections::{BTreeMap, BTreeSet};

use kv_client::BucketCalls;
use kv_tests::wait;

use super::Site;
use crate::product::content::LONG_BYTES;
use crate::product::doors::{DOORS, Door, ListedVersion};
use crate::product::rules::{KeyChange, Rule, ensure};
use crate::product::state::{BUCKETS, Contents, Version};

/// The revisions that clients have seen, and could use in conditions.
#[derive(Default)]
pub(super) struct SeenRevisions {
    /// Length of the value, by key and revision.
    values: BTreeMap<(String, u64), u64>,
    /// For each key, the last revision and the id of its version. The id is `None` once the key has lost this value.
    last: BTreeMap<String, (u64, Option<u64>)>,
}

impl SeenRevisions {
    fn add(&mut self, change: KeyChange<'_>) {
        let key = change.key.to_owned();
        let Some(Version { id, revision, content: Some(content), .. }) = change.after.current() else {
            self.last.entry(key).and_modify(|(_, id)| *id = None);
            return;
        };
        let first = *self.values.entry((key.clone(), *revision)).or_insert(content.bytes);
        ensure!(Rule::Revision, first == content.bytes, "revision {revision} had {first} bytes: {change}");
        if let Some((last, last_id)) = self.last.insert(key, (*revision, Some(*id))) {
            let is_right = *revision > last || (*revision, Some(*id)) == (last, last_id);
            ensure!(Rule::Revision, is_right, "revision {revision} follows {last}: {change}");
        }
    }
}

impl Site {
    /// Checks that the store has exactly what the model predicts.
    #[track_caller]
    pub fn check_prediction(&mut self) {
        self.check_changes(|change| change.ensure_none());
    }

    /// Passes each key to a check, with its versions in the model and in the store. Then adopts those of the store, and
    /// reads the keys that have changed.
    pub fn check_changes(&mut self, mut check: impl FnMut(KeyChange<'_>)) {
        let found = self.doors().contents();
        self.model.contents.changes(&found).for_each(&mut check);
        self.adopt(found);
    }

    /// Takes contents into the model, after the checks that hold for each step.
    pub fn adopt(&mut self, found: Contents) {
        let before = std::mem::take(&mut self.model.contents);
        self.model.adopt(found);
        for change in before.changes(&self.model.contents) {
            let is_ordered = change.after.0.is_sorted_by(|newer, older| newer.id > older.id);
            ensure!(
                Rule::Current,
                is_ordered,
                "an old version stands in front, or has its id twice: {change}"
            );
            self.revisions.add(change);
            // A predicted version always differs from the one in the store, which has a revision.
            if change.before.lasting() != change.after.lasting() {
                self.check_current(change.key);
            }
        }
    }

    /// Allows revisions to go back once, as they do with the data of an earlier time.
    pub fn allow_earlier_revisions(&mut self, is_affected: impl Fn(&str) -> bool) {
        self.revisions.last.retain(|key, _| !is_affected(key));
    }

    /// Returns the keys and revisions of all values with a prefix that clients have seen.
    pub fn seen_revisions(&self, prefix: &str) -> BTreeSet<(String, u64)> {
        self.revisions.values.keys().filter(|(key, _)| key.starts_with(prefix)).cloned().collect()
    }

    /// Returns a revision that a key had before its present one.
    pub fn stale_revision(&self, key: &str) -> Option<u64> {
        let present = self.model.contents.of(key).current().map(|version| version.revision);
        let seen = self.revisions.values.keys().rev().filter(|(of, _)| of == key);
        seen.map(|(_, revision)| *revision).find(|revision| Some(*revision) != present)
    }

    /// Checks all lists and current values through each door, and each version through one of them.
    pub fn check_everything(&mut self) {
        self.check_prediction();
        for bucket in BUCKETS {
            self.check_lists(bucket);
            self.check_size(bucket);
        }
        for key in self.model.contents.0.keys() {
            self.check_current(key);
        }
        self.check_versions("");
    }

    /// Reads each version with a prefix. The doors take turns.
    pub fn check_versions(&self, prefix: &str) {
        let values = self.model.contents.versions(prefix).filter(|(_, version)| version.content.is_some());
        for ((key, version), door) in values.zip(DOORS.into_iter().cycle()) {
            self.check_get(door, key, Some(version), Some(version));
        }
    }

    fn check_current(&self, key: &str) {
        for door in DOORS {
            self.check_get(door, key, None, self.model.contents.of(key).current());
        }
    }

    /// Gets the version `asked`, or else the current value.
    fn check_get(&self, door: Door, key: &str, asked: Option<&Version>, expected: Option<&Version>) {
        let history = self.model.contents.of(key);
        let get =
            format!("a get of {key} {} through {door:?}", asked.map_or("now".into(), Version::to_string));
        // Of a long value, the end of the first part and the second part suffice.
        let from = if expected.is_some_and(Version::is_long) { LONG_BYTES - 100 } else { 0 };
        let answer = self.doors().get(door, key, asked, from);
        ensure!(Rule::Agreement, answer.is_ok(), "{get} fails with {:?}: {history}", answer.as_ref().err());
        let read = answer.unwrap();
        let length = read.as_ref().map(|read| from + read.bytes.len() as u64);
        let content = expected.and_then(|version| version.content.as_ref());
        let value = content.map(|content| content.value(key).slice(from as usize..));
        let is_right = read.as_ref().map(|read| &read.bytes) == value.as_ref();
        ensure!(Rule::Agreement, is_right, "{get} returns another value, of length {length:?}: {history}");
        let (Some(read), Some(content), Some(expected)) = (read, content, expected) else { return };
        let is_right = door == Door::Http || read.label == content.label;
        ensure!(Rule::Agreement, is_right, "{get} returns the label {:?}: {history}", read.label);
        let is_right = asked.is_some() || read.revision == Some(expected.revision);
        ensure!(
            Rule::Revision,
            is_right,
            "{get} has revision {:?}, not {}",
            read.revision,
            expected.revision
        );
    }

    /// A node follows the changes of a bucket from its first question on.
    fn check_size(&self, bucket: &str) {
        let mut expected = [0; 4];
        for (_, version) in self.model.contents.versions(&format!("{bucket}/")) {
            let Some(bytes) = version.bytes() else { continue };
            let first = if version.is_current { 0 } else { 2 };
            expected[first] += 1;
            expected[first + 1] += bytes;
        }
        let doors = self.doors();
        let ask = async || BucketCalls::new(&doors.client).sizes(&[bucket]).await.unwrap()[0];
        let size = doors.runtime.block_on(wait().until(ask, Option::is_some)).unwrap();
        let marker = doors.call(doors.client.exists(format!("{bucket}/"))).unwrap();
        let found = [size.keys - u64::from(marker), size.value_bytes, size.old_versions, size.old_bytes];
        ensure!(Rule::Agreement, found == expected, "{bucket} has the size {found:?}, not {expected:?}");
    }

    fn check_lists(&self, bucket: &str) {
        let prefix = format!("{bucket}/");
        let contents = &self.model.contents;
        let current = contents.versions(&prefix).filter(|(_, version)| version.is_current);
        let keys = Vec::from_iter(current.map(|(key, _)| key));
        for door in DOORS {
            let listed = self.doors().keys(door, bucket);
            ensure!(Rule::Agreement, listed == keys, "{door:?} lists {listed:?}, not {keys:?}");
        }

        let versions = Vec::from_iter(contents.versions(&prefix).map(|(key, version)| ListedVersion {
            key: key.into(),
            id: version.shown_id(),
            bytes: version.bytes(),
            is_latest: contents.of(key).0[0].id == version.id,
        }));
        let lists = [
            (Door::Http, self.doors().versions_over_http(bucket)),
            (Door::S3, self.doors().versions_over_s3(bucket)),
        ];
        for (door, listed) in lists {
            let listed = without_idle_markers(listed);
            ensure!(Rule::Agreement, listed == versions, "{door:?} lists {listed:?},\nnot {versions:?}");
        }
    }
}

fn without_idle_markers(listed: Vec<ListedVersion>) -> Vec<ListedVersion> {
    let mut lasting: Vec<ListedVersion> = Vec::new();
    for version in listed.into_iter().rev() {
        if version.bytes.is_some() || lasting.last().is_some_and(|older| older.key == version.key) {
            lasting.push(version);
        }
    }
    lasting.reverse();
    lasting
}
