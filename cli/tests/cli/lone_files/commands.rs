//! Runs the real program. `stdout(6)`, `json(6)` and `failure(6)` also check the exit code.

use std::fs;
use std::path::Path;
use std::process::Command;

use base64::Engine as _;
use kv_fixture::rng::noise;
use kv_fixture::{CLOSED, COLLECTED, Fixture, stepped};
use kv_lsm::{Db, Options};
use kv_manifest::{SegmentKind, names};
use kv_testkit::damage::{flip, linked_copy, listing, replace, truncate};
use serde_json::Value;
use tempfile::TempDir;

use super::{directory, files_in, flipped, position_of};
use crate::run::{Run, finish, without_node};

/// Runs a command whose last argument is a directory or a file.
fn run_on(path: &Path, line: &str) -> Run {
    without_node(line.split(' ').chain(path.to_str()))
}

fn json_on(path: &Path, line: &str, code: i32) -> Value {
    run_on(path, &format!("-o json {line}")).json(code)
}

fn value_of(n: u64) -> Vec<u8> {
    noise(n + 1, if n.is_multiple_of(2) { 5000 } else { 100 })
}

fn put_all(db: &Db, numbers: std::ops::Range<u64>) {
    for n in numbers {
        db.put(format!("shop/{n:02}").as_bytes(), value_of(n)).unwrap();
    }
}

/// Returns a directory with several segments and one table.
fn shop() -> TempDir {
    let options = Options { segment_bytes: 64 << 10..=64 << 10, block_bytes: 256, ..Options::default() };
    directory(options, |db| put_all(db, 0..40))
}

/// Returns the file that has a value, and the offset of the value in it.
fn place_of(dir: &Path, n: u64) -> (std::path::PathBuf, u64) {
    let found = files_in(dir, "seg").into_iter().find_map(|file| {
        let part = &value_of(n)[..50];
        let at = fs::read(&file).unwrap().windows(part.len()).position(|window| window == part)?;
        Some((file, at as u64))
    });
    found.unwrap()
}

fn keys_in(versions: &Value) -> Vec<String> {
    let decode =
        |key: &Value| base64::engine::general_purpose::STANDARD.decode(key.as_str().unwrap()).unwrap();
    versions
        .as_array()
        .unwrap()
        .iter()
        .map(|version| String::from_utf8(decode(&version["key"])).unwrap())
        .collect()
}

/// Catches: a command that needs a directory or the usual name, or leaves a file beside the one that it reads.
#[test]
fn a_file_is_read_without_its_directory() {
    let dir = shop();
    let mail = tempfile::tempdir().unwrap();
    for (extension, tool, lines) in [
        ("seg", "vlog", &["inspect", "verify", "list"]),
        ("sst", "sst", &["inspect --keys", "inspect", "list"]),
    ] {
        let original = &files_in(dir.path(), extension)[0];
        for copy in [
            mail.path().join(format!("from ann.{tool}.bin")),
            mail.path().join(original.file_name().unwrap()),
        ] {
            fs::copy(original, &copy).unwrap();
            let before = listing(mail.path());
            for line in lines {
                let run = run_on(&copy, &format!("{tool} {line}"));
                assert!(run.stderr.contains("without a manifest, it is unknown"), "{line}: {run:?}");
                assert!(run.stdout(0).contains("shop/02") || *line != lines[0], "{line}");
            }
            assert_eq!(listing(mail.path()), before);
        }
    }
    let other = mail.path().join("letter.txt");
    for content in [&b""[..], &noise(5, 20_000)] {
        fs::write(&other, content).unwrap();
        for line in [
            "vlog inspect",
            "vlog inspect --remap",
            "vlog verify",
            "vlog list",
            "sst inspect --keys",
            "sst list",
        ] {
            run_on(&other, line).stdout(6);
        }
    }
}

/// Catches: intact files that cannot be read because of the manifest; success although it is damaged.
#[test]
fn files_are_read_although_the_manifest_is_damaged() {
    let original = shop();
    let verified = json_on(original.path(), "vlog verify", 0);
    let manifest = kv_manifest::dump_manifest(&kv_vfs::RealVfs, original.path()).unwrap();
    let middle = manifest.change_sets[2].offset;
    let cases: [&dyn Fn(&Path); 4] = [
        &|dir| fs::remove_file(dir.join("CURRENT")).unwrap(),
        &|dir| fs::remove_file(dir.join(&manifest.file)).unwrap(),
        &|dir| flip(&dir.join(&manifest.file), middle + 20),
        &|dir| truncate(&dir.join(&manifest.file), middle),
    ];
    for (n, damage) in cases.iter().enumerate() {
        let copy = linked_copy(original.path());
        let dir = copy.path();
        damage(dir);
        let before = listing(dir);
        let segments = files_in(dir, "seg");
        assert!(run_on(&segments[2], "vlog inspect").stdout(0).contains("shop/"), "{n}");
        assert!(run_on(&files_in(dir, "sst")[0], "sst inspect --keys").stdout(0).contains("shop/05"), "{n}");
        assert!(run_on(dir, "vlog inspect 3").stdout(6).contains("shop/"), "{n}");
        assert!(run_on(dir, "vlog inspect --key shop/38").stdout(6).contains("shop/38"), "{n}");
        assert_eq!(json_on(dir, "vlog verify", 6), verified, "{n}");
        assert_eq!(json_on(dir, "vlog list", 6)["segments"].as_array().unwrap().len(), segments.len(), "{n}");
        assert_eq!(json_on(dir, "sst list", 6)["tables"][0]["entries"], 40, "{n}");
        if n == 0 {
            assert_eq!(run_on(dir, "find shop/04 --dump-value").bytes(6), value_of(4));
        }
        assert_eq!(listing(dir), before);
    }
}

/// Catches: a command that ends at a missing segment, or at the first damage of a file.
#[test]
fn segments_are_read_behind_a_missing_one() {
    let dir = shop();
    let dir = dir.path();
    let missing = place_of(dir, 0).0;
    let damaged = [20, 22].map(|n| place_of(dir, n));
    assert!(damaged[0].0 == damaged[1].0 && damaged[0].0 != missing);
    fs::remove_file(&missing).unwrap();
    damaged.iter().for_each(|(file, at)| flip(file, *at));

    let damages = json_on(dir, "vlog verify", 6)["damages"].clone();
    for (n, text) in ["is missing", "the key shop/20", "the key shop/22"].into_iter().enumerate() {
        assert!(damages[n].as_str().unwrap().contains(text), "{damages}");
    }
    assert_eq!(json_on(dir, "vlog list", 6)["segments"][0]["state"], "damaged");
    assert!(run_on(dir, "vlog inspect 1").failure(6).contains("is missing"));
    assert!(run_on(dir, "vlog inspect --key shop/38").stdout(6).contains("shop/38"));
    let listed = run_on(&damaged[0].0, "vlog inspect").stdout(6);
    let row_of = |key: &str| listed.lines().find(|line| line.contains(key)).unwrap();
    assert!(row_of("shop/20").contains("DAMAGED") && row_of("shop/21").contains(" put "), "{listed}");
    assert_eq!(keys_in(&json_on(&damaged[0].0, "vlog inspect", 6)["damages"]), ["shop/20", "shop/22"]);
}

/// Catches: `find` that fails because of another key, or reports success for a damaged value.
#[test]
fn find_needs_only_the_value_of_its_key() {
    let dir = shop();
    let dir = dir.path();
    let intact = Vec::from_iter((0..40).map(|n| json_on(dir, &format!("find shop/{n:02}"), 0)));
    let missing = place_of(dir, 0).0;
    // The last ones are in the segment that each start reads.
    for (file, at) in [20, 38].map(|n| place_of(dir, n)) {
        flip(&file, at);
    }
    fs::remove_file(&missing).unwrap();
    for (n, before) in (0..).zip(&intact) {
        let is_lost = [20, 38].contains(&n) || missing.ends_with(before["file"].as_str().unwrap());
        let found = json_on(dir, &format!("find shop/{n:02}"), if is_lost { 6 } else { 0 });
        assert_eq!((&found["file"], &found["offset"]), (&before["file"], &before["offset"]));
        let dumped = run_on(dir, &format!("find shop/{n:02} --dump-value"));
        assert_eq!(dumped.bytes(if is_lost { 6 } else { 0 }), if is_lost { Vec::new() } else { value_of(n) });
    }
}

/// Catches: an older value that is shown as the current one, because the newer one is lost.
#[test]
fn find_says_when_a_lost_file_or_entry_may_have_the_key() {
    let original = tempfile::tempdir().unwrap();
    let db = Db::open_in(&stepped().0, original.path(), Options::default()).unwrap();
    for numbers in [0..10, 10..20] {
        put_all(&db, numbers);
        db.store().flush().unwrap();
    }
    put_all(&db, 20..30);
    drop(db); // like a killed process

    let dir = linked_copy(original.path());
    let tables = files_in(dir.path(), "sst");
    fs::remove_file(&tables[0]).unwrap();
    truncate(&tables[1], fs::metadata(&tables[1]).unwrap().len() - 5);
    assert!(run_on(dir.path(), "find shop/03").failure(6).contains("missing"));
    for n in [13, 14, 23] {
        assert_eq!(run_on(dir.path(), &format!("find shop/{n} --dump-value")).bytes(0), value_of(n));
    }
    run_on(dir.path(), "sst list").stdout(6);

    // Damage of a flushed entry, and of a small value that no table has.
    let dir = linked_copy(original.path());
    let key_of = |n| place_of(original.path(), n).1 - 3;
    let log = dir.path().join(place_of(original.path(), 15).0.file_name().unwrap());
    assert_eq!(place_of(dir.path(), 25).0, log);
    flip(&log, key_of(15));
    flip(&log, place_of(dir.path(), 21).1);
    run_on(dir.path(), "find shop/21").stdout(6);
    assert_eq!(run_on(dir.path(), "find shop/27 --dump-value").bytes(0), value_of(27));

    flip(&log, key_of(25));
    let earlier = run_on(dir.path(), "find shop/03 --dump-value");
    assert!(earlier.stderr.contains("may be outdated"), "{earlier:?}");
    assert_eq!(earlier.bytes(6), value_of(3));
    run_on(dir.path(), "find shop/25").failure(6);
}

#[test]
fn a_part_of_a_table_is_listed_by_key() {
    let dir = shop();
    let table = &files_in(dir.path(), "sst")[0];
    let listed =
        |line: &str, code| keys_in(&json_on(table, &format!("sst inspect {line}"), code)["versions"]);
    assert_eq!(listed("--from shop/17 --to shop/20", 0), ["shop/17", "shop/18", "shop/19"]);
    assert_eq!(listed("--from shop/375", 0), ["shop/38", "shop/39"]);
    assert_eq!(listed("--to shop/30 --limit 1", 0), ["shop/00"]);
    assert!(listed("--from z", 0).is_empty());
    run_on(table, "sst inspect --limit 1").failure(2);

    flip(table, position_of(&fs::read(table).unwrap(), &value_of(19)) as u64);
    let keys = listed("--keys", 6);
    assert!(
        keys.len() > 30 && !keys.contains(&"shop/19".into()) && keys.contains(&"shop/39".into()),
        "{keys:?}"
    );
    let text = run_on(table, "sst inspect --keys").stdout(6);
    let at = |word| text.find(word).unwrap();
    assert!(at("shop/10") < at("DAMAGED") && at("DAMAGED") < at("shop/30"), "{text}");
    run_on(table, "sst inspect").stdout(6);
}

/// Catches: a secret in the output, also if the damage has destroyed the key that shows that it is one.
#[test]
fn secrets_stay_masked_in_a_damaged_file() {
    let secret = *b"0123456789abcdefghijklmnopqrstuv";
    let dir = directory(Options::default(), |db| {
        db.put(b"\x01kv/user/ann", [&[1][..], &secret, &[1, 0]].concat()).unwrap();
    });
    // An embedded store refuses reserved keys, so the test changes the key, and computes the checksums again.
    let bytes = with_user_key(&fs::read(&files_in(dir.path(), "seg")[0]).unwrap());
    let key_at = position_of(&bytes, b"\0kv/user/ann");
    let sent = dir.path().join("sent");
    let dump = format!("vlog inspect --dump-value {}", key_at - 40);
    fs::write(&sent, &bytes).unwrap();
    assert!(run_on(&sent, "vlog inspect").stdout(0).contains("S3 user ann"));
    assert_eq!(run_on(&sent, &dump).bytes(0).len(), 35);
    for at in [20, 4096 + 9, key_at - 60, key_at - 36, key_at - 30, key_at + 1, key_at + 12, key_at + 46] {
        replace(&sent, &flipped(&bytes, at));
        for line in ["vlog inspect", "-o json vlog inspect", "vlog verify", &dump] {
            let run = run_on(&sent, line);
            let text = String::from_utf8_lossy(&run.stdout) + &run.stderr[..];
            assert!(!text.contains("89abcdef"), "flip at {at}, {line}: {text}");
        }
    }
}

/// Returns the first group of a segment, with a zero in place of the first byte of its only key.
fn with_user_key(segment: &[u8]) -> Vec<u8> {
    let mut bytes = segment[..2 * 4096].to_vec();
    let record_at = 4096 + 96;
    let op_at = record_at + 32;
    let key = op_at + 40..op_at + 52;
    bytes[key.start] = 0;
    let value = bytes[key.end..key.end + 35].to_vec();
    let value_crc = kv_vlog::StoredValue::new(&bytes[key.clone()], value.into(), &Default::default()).crc;
    bytes[op_at + 32..][..4].copy_from_slice(&value_crc.to_le_bytes());
    let mut set_crc = |at: usize, covered: &[std::ops::Range<usize>]| {
        let covered = Vec::from_iter(covered.iter().flat_map(|range| bytes[range.clone()].to_vec()));
        bytes[at..at + 4].copy_from_slice(&crc32fast::hash(&covered).to_le_bytes());
    };
    set_crc(op_at, &[op_at + 4..op_at + 40, key]);
    set_crc(record_at + 8, &[record_at..record_at + 8, record_at + 12..op_at + 4]);
    set_crc(4096 + 80, std::slice::from_ref(&(record_at + 8..record_at + 12)));
    set_crc(4096 + 4, std::slice::from_ref(&(4096 + 8..record_at)));
    bytes
}

/// Catches: `LIVE 0 B` for a file that is full of values which GC has moved into it.
#[test]
fn a_file_of_gc_shows_the_live_bytes_of_all_its_segments() {
    let fixture = Fixture::make(COLLECTED, CLOSED);
    let owner = fixture.segment(SegmentKind::Values);
    let list = json_on(fixture.path(), "vlog list", 0);
    let rows =
        Vec::from_iter(list["segments"].as_array().unwrap().iter().filter(|row| row["file"] == owner.file));
    let live: u64 = rows.iter().map(|row| row["live_bytes"].as_u64().unwrap()).sum();
    let own_row = rows.iter().find(|row| row["segment"] == owner.segment).unwrap();
    assert!(live > 0 && own_row["file_live_bytes"] == live, "{list}");
    let text = run_on(fixture.path(), "vlog list").stdout(0);
    let line =
        text.lines().find(|line| line.trim_start().starts_with(&format!("{} ", owner.segment))).unwrap();
    let cells = Vec::from_iter(line.split_whitespace());
    assert_eq!(cells[4..6].join(" "), kv_api::overview::short_size(live), "{text}");

    let mail = tempfile::tempdir().unwrap();
    let file = fixture.path().join(names::segment_name(owner.file));
    fs::copy(&file, mail.path().join("sent")).unwrap();
    assert_eq!(
        json_on(&mail.path().join("sent"), "vlog inspect --remap", 0),
        json_on(&file, "vlog inspect --remap", 0)
    );
}

/// Catches: a command or an output in the runbook that the program does not follow.
#[test]
fn the_runbook_shows_how_a_damaged_file_is_read() {
    let dir = shop();
    let mail = tempfile::tempdir().unwrap();
    let (segment, value_at) = place_of(dir.path(), 4);
    fs::write(mail.path().join("sent.seg"), flipped(&fs::read(segment).unwrap(), value_at as usize)).unwrap();
    let table = fs::read(&files_in(dir.path(), "sst")[0]).unwrap();
    fs::write(mail.path().join("sent.sst"), flipped(&table, position_of(&table, &value_of(19)))).unwrap();

    let page = include_str!("../../../../docs/repair.md");
    let section = page.split("\n## ").find(|section| section.starts_with("Read a damaged file")).unwrap();
    let session = section.split("```").nth(1).unwrap();
    let programs = Path::new(env!("CARGO_BIN_EXE_kvadmin")).parent().unwrap();
    for step in session.split("\n$ ").skip(1) {
        let (command, shown) = step.split_once('\n').unwrap_or((step, ""));
        let mut bash = Command::new("bash");
        bash.args(["-c", command]).current_dir(mail.path()).env_remove("COLUMNS");
        bash.env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH").unwrap()));
        let printed = String::from_utf8(finish(&mut bash, b"").stdout).unwrap();
        assert!(printed.split_whitespace().eq(shown.split_whitespace()), "{command} prints\n{printed}");
    }
    assert_eq!(fs::read(mail.path().join("value")).unwrap(), value_of(6));
}

#[test]
fn a_dumped_value_replaces_no_file_of_a_store() {
    let dir = shop();
    let dir = dir.path();
    let found = json_on(dir, "find shop/04", 0);
    let segment = dir.join(found["file"].as_str().unwrap());
    let other = tempfile::tempdir().unwrap();
    let sent = other.path().join("sent");
    fs::copy(&segment, &sent).unwrap();
    let link = other.path().join("link");
    std::os::unix::fs::symlink(&segment, &link).unwrap();
    let before = (listing(dir), fs::read(&sent).unwrap());

    let inspect =
        |out: &Path| format!("vlog inspect --dump-value {} --out {}", found["offset"], out.display());
    let find = |out: &Path| format!("find shop/04 --dump-value --out {}", out.display());
    for out in [&segment, &link, &dir.join("CURRENT"), &dir.join("00009999.sst")] {
        assert!(run_on(dir, &find(out)).failure(1).contains("choose another name"), "{out:?}");
        assert!(run_on(&sent, &inspect(out)).failure(1).contains("choose another name"), "{out:?}");
    }
    assert!(run_on(&sent, &inspect(&sent)).failure(1).contains("the file that is read"));
    assert!((listing(dir), fs::read(&sent).unwrap()) == before);

    let out = other.path().join("value");
    run_on(&sent, &inspect(&out)).stdout(0);
    assert_eq!(fs::read(out).unwrap(), value_of(4));
}
