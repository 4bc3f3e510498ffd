//! Directories that look whole, but are not: the manifest or the log has lost its end, a transfer is unfinished, or
//! the last writes are not recorded as committed.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kv_api::members::Membership;
use kv_fixture::rng::noise;
use kv_lsm::{Db, Options, Store, StoreIdentity};
use kv_manifest::{Edit, Manifest, ManifestDump, TransferMark, names};
use kv_testkit::damage::{flip, listing, replace, truncate};
use kv_vfs::{ManualClock, RealVfs};
use kv_vlog::{Compression, Entry, Op, OpValue, Payload, Position, StoredValue, Vote};
use tempfile::TempDir;

use crate::run::{Run, without_node};

const BLOCK: usize = 4096;
const READS: [&str; 5] = ["get k", "get d", "ls", "du", "export OUT"];
const OF_MANIFEST: [&str; 5] =
    ["manifest inspect", "manifest history", "manifest at 2", "manifest check", "report --history --out OUT"];

/// `OUT` stands for a new path outside of the directory.
fn run(dir: &Path, line: &str) -> Run {
    let home = tempfile::tempdir().unwrap();
    let line = line.replace("OUT", home.path().join("out").to_str().unwrap());
    without_node(line.split(' ').chain(["--data-dir", dir.to_str().unwrap()]))
}

fn open(dir: &Path) -> Db {
    let idle_after = Duration::from_secs(3600);
    Db::open(dir, Options { segment_bytes: 64 << 10..=64 << 10, idle_after, ..Options::default() }).unwrap()
}

/// Returns the directory of a killed store that has overwritten `k` and deleted `d`, after `between`.
fn killed(between: fn(&Db)) -> TempDir {
    let home = tempfile::tempdir().unwrap();
    let db = open(home.path());
    db.put("k", "old").unwrap();
    db.put("d", "deleted").unwrap();
    between(&db);
    db.put("k", "new").unwrap();
    db.delete("d").unwrap();
    let copy = tempfile::tempdir().unwrap();
    for (path, ..) in listing(home.path()) {
        fs::copy(&path, copy.path().join(path.file_name().unwrap())).unwrap();
    }
    assert_eq!(run(copy.path(), "get k").stdout(0), "new");
    copy
}

fn roll(db: &Db) {
    for seed in 1..=5 {
        db.put("large", noise(seed, 20_000)).unwrap();
    }
}

fn flush(db: &Db) {
    db.store().flush().unwrap();
}

fn manifest(dir: &Path) -> ManifestDump {
    kv_manifest::dump_manifest(&RealVfs, dir).unwrap()
}

fn open_segment(dir: &Path) -> PathBuf {
    dir.join(names::segment_name(manifest(dir).state.segments.values().next_back().unwrap().file))
}

/// Returns a directory whose manifest ends before a roll, and one whose manifest ends before a flush.
fn with_cut_manifests() -> [TempDir; 2] {
    [killed(roll), killed(flush)].map(|dir| {
        let dump = manifest(dir.path());
        let is_lost = |edit: &Edit| matches!(edit, Edit::SealSegment { .. } | Edit::AddTable(_));
        let first_lost = dump.change_sets.iter().find(|logged| logged.change_set.edits.iter().any(is_lost));
        truncate(&dir.path().join(&dump.file), first_lost.unwrap().offset);
        dir
    })
}

#[track_caller]
fn require_all(dir: &Path, lines: &[&str], code: i32, words: &str) {
    for line in lines {
        let ended = run(dir, line);
        assert!(ended.code == code && ended.stderr.contains(words), "{line}: {}", ended.stderr);
    }
}

/// Catches: outdated and deleted values that pass for the present ones.
#[test]
fn reads_of_keys_name_a_lost_end() {
    for dir in with_cut_manifests() {
        require_all(dir.path(), &READS, 6, "change-sets are missing");
    }
    let dir = killed(flush);
    truncate(&open_segment(dir.path()), BLOCK as u64);
    require_all(dir.path(), &READS, 6, "segments lost their end");
}

/// Catches: an old state that passes for the newest one; the advice that the only copy of the last writes is a leftover.
#[test]
fn tools_of_the_manifest_name_its_lost_end() {
    for dir in with_cut_manifests() {
        for line in OF_MANIFEST {
            let text = run(dir.path(), line).stdout(6);
            let words = if line.starts_with("report") { "1 problem" } else { "change-sets are missing" };
            assert!(text.contains(words) && !text.contains("next start"), "{line}: {text}");
        }
        require_all(
            dir.path(),
            &["find k", "vlog verify", "recover collect", "manifest rewrite"],
            6,
            "change-sets are missing",
        );
    }
}

/// Catches: segments of a running store that count as proof against the manifest that was read before them.
#[test]
fn manifest_that_grows_meanwhile_has_lost_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let db = open(dir.path());
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| (0..300).for_each(|_| roll(&db)));
        for line in OF_MANIFEST.iter().cycle() {
            run(dir.path(), line).stdout(0);
            if writer.is_finished() {
                break;
            }
        }
    });
}

/// Catches: a note that is missing if other damage keeps the log from being recovered as in a start.
#[test]
fn torn_last_write_gets_a_note() {
    let dir = killed(roll);
    let note = "note: leaves out the last write of the log";
    assert!(!run(dir.path(), "get k").stderr.contains(note));
    let segment = open_segment(dir.path());
    let mut bytes = fs::read(&segment).unwrap();
    bytes.truncate((bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1).next_multiple_of(BLOCK));
    replace(&segment, &[bytes, vec![b'x'; BLOCK]].concat());
    require_all(dir.path(), &["get k", "ls --plain"], 0, note);
    for line in ["check", "repair --into OUT"] {
        assert!(run(dir.path(), line).stdout(0).contains("or it was acknowledged, and is damaged"), "{line}");
    }

    let first = manifest(dir.path()).state.segments.values().next().unwrap().file;
    let in_overwritten_value = 25_000;
    flip(&dir.path().join(names::segment_name(first)), in_overwritten_value);
    require_all(dir.path(), &["get k"], 0, note);

    // Without a manifest, nothing shows that the write is unfinished.
    fs::remove_file(dir.path().join(names::CURRENT)).unwrap();
    for line in ["check", "vlog verify"] {
        let damage = format!("damaged: {}", segment.file_name().unwrap().display());
        assert!(run(dir.path(), line).stdout(6).contains(&damage), "{line}");
    }
}

/// Catches: the keys from before a transfer that pass for complete; an error for a transfer that the log has overtaken.
#[test]
fn unfinished_transfer_is_an_error() {
    let dir = killed(flush);
    let mark = |index| {
        let clock = Arc::new(ManualClock::default());
        let edit = Edit::Transfer(Some(TransferMark { index, distrusts: false }));
        Manifest::open(Arc::new(RealVfs), clock, dir.path()).unwrap().append("transfer", vec![edit]).unwrap();
    };
    mark(1);
    run(dir.path(), "ls").stdout(0);
    mark(1_000);
    for lines in [&READS[..], &["find k"]] {
        require_all(dir.path(), lines, 1, "a transfer from another node is unfinished");
    }
}

fn put(key: &'static str, value: &'static str) -> Payload {
    let value = StoredValue::new(key.as_bytes(), value.into(), &Compression::default());
    Payload::Ops(vec![Op::Put { key: key.into(), value: OpValue::Full(value) }])
}

fn voters(sets: &[&[u64]]) -> Payload {
    let voters = sets.iter().map(|set| set.iter().copied().collect()).collect();
    Payload::Membership(Membership { voters, ..Membership::default() }.encode().unwrap().into())
}

/// Returns the directory of node 1, killed after it has written `k` anew. Its log records neither that as committed, nor the `later`
/// membership before it.
fn killed_node(committed: &[&[u64]], later: Option<&[&[u64]]>, is_flushed: bool) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let (environment, _executor) = kv_fixture::stepped();
    let identity = StoreIdentity { cluster_id: [7; 16], node_id: 1, incarnation: 1 };
    let store = Store::open(&environment, dir.path(), Options::default(), Some(identity)).unwrap();
    let log = store.log();
    log.save_vote(Vote { term: 1, node: Some(1), committed: true }, Box::new(|_| {})).unwrap();
    let payloads = [voters(committed), put("d", "other"), put("k", "old")].into_iter();
    for (index, payload) in (0..).zip(payloads.chain(later.map(voters)).chain([put("k", "new")])) {
        let entry = Entry { at: Position { term: 1, index }, time: 0, payload };
        log.append(vec![entry.clone()], Box::new(|_| {})).unwrap();
        log.wait_durable().unwrap();
        if index <= 2 {
            log.set_committed(index + 1);
            store.apply(&entry).unwrap();
        }
        if index == 2 && is_flushed {
            store.flush().unwrap();
        }
    }
    store.stop();
    dir
}

/// Catches: the value before the last acknowledged write; a repair of an intact directory that drops this write.
#[test]
fn last_write_of_the_only_voter_counts() {
    for (is_flushed, later) in [(false, None), (true, None), (true, Some(&[&[1u64][..]][..]))] {
        let dir = killed_node(&[&[1]], later, is_flushed);
        for line in ["get k", "find k --dump-value"] {
            assert_eq!(run(dir.path(), line).stdout(0), "new", "{line}");
        }
        let home = tempfile::tempdir().unwrap();
        let new = home.path().join("new");
        run(dir.path(), &format!("repair --into {}", new.display())).stdout(0);
        assert_eq!(run(&new, "get k").stdout(0), "new");
        fs::remove_file(dir.path().join(names::CURRENT)).unwrap();
        let checked = run(dir.path(), "check").stdout(6);
        assert!(checked.contains("a repair would keep 2 keys; nothing is lost"), "{checked}");
    }
}

/// Catches: an outdated value with exit code 0; a write that counts although a new leader may have replaced it; a failure for
/// keys that this write does not touch.
#[test]
fn last_write_of_a_member_fails_the_reads_of_its_key() {
    let joint: &[&[u64]] = &[&[1], &[1, 2]];
    for dir in [
        killed_node(&[&[1, 2, 3]], None, false),
        killed_node(&[&[2]], None, true),
        killed_node(&[&[1]], Some(joint), true),
        killed_node(joint, Some(&[&[1]]), false),
    ] {
        let lines = ["get k", "find k", "ls", "du", "export OUT"];
        require_all(dir.path(), &lines, 1, "k may be missing or outdated");
        require_all(dir.path(), &["get d", "find d", "ls d"], 0, "");
        assert!(run(dir.path(), "repair --into OUT").stdout(6).contains("left out"));
        let home = tempfile::tempdir().unwrap();
        let new = home.path().join("new");
        run(dir.path(), &format!("repair --into {} --whole-log", new.display())).stdout(0);
        assert_eq!(run(&new, "get k").stdout(0), "new");
    }
}

/// Catches: a new file in a directory that is not recognised as a data directory.
#[test]
fn nothing_is_written_into_a_directory_without_current() {
    let dir = killed(flush);
    fs::remove_file(dir.path().join(names::CURRENT)).unwrap();
    let before = listing(dir.path()).len();
    for (line, code) in [
        ("report --out", 1),
        ("report --history --out", 1),
        ("check --lost-keys", 1),
        ("get k --out", 6),
        ("export", 6),
    ] {
        run(dir.path(), &format!("{line} {}/new", dir.path().display())).failure(code);
        assert_eq!(listing(dir.path()).len(), before, "{line}");
    }
    let checked = run(dir.path(), "manifest check -o json").json(6);
    assert_eq!(
        [&checked["problems"][0]["file"], &checked["tables"]],
        [&serde_json::json!("CURRENT"), &1.into()]
    );
}
