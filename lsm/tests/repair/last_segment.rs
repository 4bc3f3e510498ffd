//! Starts after damage in the last segment of the log.

use std::path::{Path, PathBuf};

use kv_lsm::Store;
use kv_vfs::MemVfs;
use kv_vlog::{Entry, LogState, Payload, Position, SegmentScanner, Vote};

use super::histories::{DIR, environment, options};
use super::script::*;

const LAST_VOTE: Vote = Vote { term: 7, node: Some(3), committed: false };

/// A stopped node, and what its next start must find.
struct Stopped {
    disk: MemVfs,
    log: LogState,
    contents: Versions,
    segment: PathBuf,
}

fn append(script: &Script, at: Position, value: &str) {
    let entry = Entry { at, time: script.time, payload: Payload::Ops(vec![put("tail", value)]) };
    script.store.log().append(vec![entry], Box::new(|_| {})).unwrap();
    script.store.log().wait_durable().unwrap();
}

fn vote(script: &Script, vote: Vote) {
    script.store.log().save_vote(vote, Box::new(|_| {})).unwrap();
    script.store.log().wait_durable().unwrap();
}

/// Each record has a group of its own. The newest vote is among the flushed entries, and no entry has its term.
fn stopped(is_clean: bool, has_tail: bool) -> Stopped {
    let mut script = Script::new();
    vote(&script, Vote { term: 1, node: Some(1), committed: true });
    script.done([put("first", "<flushed value>")]);
    script.done([put("long", &"<long value>".repeat(100))]);
    vote(&script, LAST_VOTE);
    script.done([put("last", "<last value>")]);
    script.store.flush().unwrap();
    if has_tail {
        let index = script.states.len() as u64;
        append(&script, Position { term: 1, index }, "<replaced>");
        script.store.log().truncate(index, Box::new(|_| {})).unwrap();
        append(&script, Position { term: 2, index }, "<not committed>");
    }
    let log = script.store.log().state();
    if is_clean {
        script.store.close().unwrap();
    } else {
        script.stop();
    }
    let (segment, _) = find_in(&script.disk, DIR, ".seg", b"<flushed value>");
    Stopped { log, contents: script.states.pop().unwrap(), segment, disk: script.disk }
}

impl Stopped {
    /// Returns true if the node starts after a flip. It must then have all that it had, and know of the damage.
    fn starts_after_flip(&self, at: usize) -> bool {
        let disk = self.disk.kill_clone();
        flip_at(&disk, &self.segment, at);
        // In the second start, the segment is no longer the last one.
        for start in 0..2 {
            let (environment, _executor) = environment(&disk);
            let store = match Store::open(&environment, Path::new(DIR), options(), None) {
                Ok(store) => store,
                Err(error) => {
                    assert!(start == 0 && error.is_damage(), "{at}: {error}");
                    return false;
                }
            };
            assert_eq!((store.log().state(), store.log().vote()), (self.log, Some(LAST_VOTE)), "{at}");
            assert!(store.damaged_values().is_some(), "{at}");
            for (key, (_, value)) in &self.contents {
                match store.get(key, None) {
                    Ok(found) => assert_eq!(found.unwrap().value, value, "{at}"),
                    Err(error) => assert!(error.is_damage() && key == "long", "{at}: {error}"),
                }
            }
            assert!(store.get(b"tail", None).unwrap().is_none(), "{at}");
            let last = self.log.last.unwrap();
            if Some(last) != store.flushed() {
                let tail = store.log().entries(last.index..last.index + 1, 0, true).unwrap();
                assert_eq!(tail[0].payload.ops(), [put("tail", "<not committed>")], "{at}");
                assert_eq!(store.take_uncommitted().last().map(|entry| entry.at), Some(last), "{at}");
            }
            store.stop();
        }
        true
    }

    fn offset_of(&self, text: &str) -> usize {
        find_in(&self.disk, DIR, ".seg", text.as_bytes()).1
    }

    /// Returns the used bytes of each group with records, without the footer.
    fn groups(&self) -> Vec<std::ops::Range<usize>> {
        let mut scanner = SegmentScanner::open(&self.disk, &self.segment, None).unwrap();
        let groups = std::iter::from_fn(|| scanner.next_group().unwrap().ok());
        let groups =
            groups.filter(|group| !matches!(group.records[..], [] | [(_, _, kv_vlog::Record::Footer)]));
        groups
            .map(|group| group.offset as usize..group.offset as usize + group.header.used as usize)
            .collect()
    }
}

/// Catches: a node that does not start because of entries that it does not need; a start that forgets a vote or an entry.
#[test]
fn after_a_clean_stop_only_damage_in_the_last_vote_or_an_unflushed_entry_stops_a_start() {
    for has_tail in [false, true] {
        let node = stopped(true, has_tail);
        let groups = node.groups();
        for group in &groups {
            let has_needed_entry = has_tail && group.contains(&node.offset_of("<not committed>"));
            let is_needed = has_needed_entry || Some(group) == groups.last();
            for at in group.clone().take(200).step_by(kv_testkit::quick_or_long(23, 1)) {
                assert_eq!(node.starts_after_flip(at), !is_needed, "{at}, tail {has_tail}");
            }
        }
    }
}

/// Catches: a start that passes a damaged record, although nothing shows that this was no vote.
#[test]
fn after_a_kill_only_damaged_values_of_flushed_entries_are_passed() {
    let node = stopped(false, true);
    for text in ["<flushed value>", "<long value>", "<last value>"] {
        assert!(node.starts_after_flip(node.offset_of(text) + 3), "{text}");
    }
    assert!(!node.starts_after_flip(node.offset_of("<not committed>") + 3));
    for group in node.groups().iter().take(5) {
        // The header of the group, and that of its record.
        assert!(!node.starts_after_flip(group.start + 40) && !node.starts_after_flip(group.start + 112));
    }
}
