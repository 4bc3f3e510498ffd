//! Tests of `import` and `export`.
//! `stdout(0)`, `json(0)` and `failure(1)` also check the exit code, which is their argument.
//!
//! With `small_limits()`, a value has at most 1,000 bytes. Longer files are joined from parts of this length.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use kv_client::Attributes;
use kv_fake::FakeKeys;
use kv_testkit::wait;
use serde_json::{Value, json};

use crate::node::{Node, small_limits};
use crate::run::{Run, command, kvadmin, without_node};

fn write(root: &Path, name: &[u8], content: &[u8]) {
    let path = root.join(OsStr::from_bytes(name));
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, content).unwrap();
}

/// Returns the contents of all files below a directory, by name.
fn files(root: &Path) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let mut files = BTreeMap::new();
    let mut directories = vec![root.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                directories.push(path);
            } else {
                let name = path.strip_prefix(root).unwrap().as_os_str().as_bytes().to_vec();
                files.insert(name, std::fs::read(path).unwrap());
            }
        }
    }
    files
}

fn content(bytes: usize, seed: u8) -> Vec<u8> {
    (0..bytes).map(|n| (n / 7) as u8 ^ (n >> 8) as u8 ^ seed).collect()
}

fn import(node: &Node, root: &Path, prefix: &str) -> Run {
    kvadmin(
        node,
        [OsStr::new("import"), root.as_os_str(), "--prefix".as_ref(), prefix.as_ref(), "-ojson".as_ref()],
    )
}

fn export(node: &Node, root: &Path, options: &[&str]) -> Run {
    let args: Vec<OsString> = ["export".into(), root.into(), "-ojson".into()].into();
    kvadmin(node, args.into_iter().chain(options.iter().map(Into::into)))
}

/// Directories of a test.
struct Dirs {
    _parent: tempfile::TempDir,
    /// The directory to import.
    from: PathBuf,
    /// Target of exports. It does not exist at first.
    to: PathBuf,
}

fn dirs() -> Dirs {
    let dir = tempfile::tempdir().unwrap();
    let (from, to) = (dir.path().join("from"), dir.path().join("to"));
    std::fs::create_dir(&from).unwrap();
    Dirs { _parent: dir, from, to }
}

/// Returns the keys of all parts of an object.
fn parts(node: &Node, file: &str) -> Vec<Bytes> {
    let prefix = [file.as_bytes(), b"\0part\0"].concat();
    node.keys().into_iter().filter(|key| key.starts_with(&prefix)).collect()
}

#[test]
fn a_tree_comes_back_byte_for_byte() {
    let node = Node::start(small_limits());
    import_and_export_a_tree(&node);
    assert_eq!(parts(&node, "p/large").len(), 0);
    let uploads = &node.state().keys.uploads;
    assert_eq!((uploads.joined.iter().max(), uploads.count()), (Some(&18), 0));
}

fn import_and_export_a_tree(node: &Node) {
    let dirs = dirs();
    for (name, bytes) in [
        (&b"empty"[..], 0),
        (b"limit", 1000),
        (b"over", 1001),
        (b"over.d/x", 1),
        (b"large", 17_345),
        (b"deep/er/still", 20),
        (b"deep-er", 21),
        (b"sp ace\nline", 22),
        (b"\xff\xfe/\xfd", 23),
        (b"back\\slash", 24),
    ] {
        write(&dirs.from, name, &content(bytes, 1));
    }
    // The header of an object begins with `KVPARTS`.
    write(&dirs.from, b"magic", b"KVPARTS1 is how a header of 40 bytes is.");
    write(&dirs.from, b"magic2", &[b"KVPARTS2".to_vec(), content(1500, 5)].concat());
    std::fs::create_dir(dirs.from.join("nothing")).unwrap();
    std::os::unix::fs::symlink("limit", dirs.from.join("link")).unwrap();
    let _socket = std::os::unix::net::UnixListener::bind(dirs.from.join("socket")).unwrap();
    let expected = files_without(&dirs.from, &["link", "socket"]);

    for _ in 0..2 {
        let run = import(node, &dirs.from, "p/");
        for message in
            ["nothing: skipped: empty directory", "link: skipped: symbolic link", "socket: skipped: pipe"]
        {
            assert!(run.stderr.contains(message), "{}", run.stderr);
        }
        let summary = run.json(1);
        assert_eq!((&summary["files"], &summary["files_in_parts"]), (&json!(12), &json!(4)));
        let skipped = json!({ "symbolic_links": 1, "empty_directories": 1, "special_files": 1 });
        assert_eq!((&summary["skipped"], &summary["failed"]), (&skipped, &json!(0)));
        let total: usize = expected.values().map(Vec::len).sum();
        assert_eq!(summary["bytes"], json!(total));
    }
    assert!(parts(node, "p/magic").is_empty());
    node.put("q", "not below the prefix");

    let summary = export(node, &dirs.to, &["--prefix", "p/"]).json(0);
    assert_eq!(summary["files"], json!(12));
    assert_eq!(files(&dirs.to), expected);

    let refused = export(node, &dirs.to, &["--prefix", "p/"]).failure(5);
    assert!(refused.contains("--yes"), "{refused}");
    std::fs::write(dirs.to.join("large"), b"other").unwrap();
    std::fs::write(dirs.to.join("mine"), b"stays").unwrap();
    // The export continues its list of keys after the snapshot has expired.
    node.state().expired_pages = 3;
    export(node, &dirs.to, &["--prefix", "p/", "--yes"]).json(0);
    let mut expected = expected;
    expected.insert(b"mine".to_vec(), b"stays".to_vec());
    assert_eq!(files(&dirs.to), expected);
}

/// Returns the contents of all files below a directory, except those with these names, which cannot be read.
fn files_without(root: &Path, names: &[&str]) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let hidden: Vec<_> = names.iter().map(|name| root.join(name)).collect();
    let aside = root.with_file_name("aside");
    std::fs::create_dir(&aside).unwrap();
    for path in &hidden {
        std::fs::rename(path, aside.join(path.file_name().unwrap())).unwrap();
    }
    let files = files(root);
    for path in &hidden {
        std::fs::rename(aside.join(path.file_name().unwrap()), path).unwrap();
    }
    files
}

/// Catches: a request for each file.
#[test]
fn short_files_share_their_requests() {
    let (node, dirs) = (Node::start(kv_api::Limits::default()), dirs());
    for n in 0..600 {
        write(&dirs.from, format!("{}/{n}.txt", n % 3).as_bytes(), &content(n % 100, n as u8));
    }
    assert_eq!(import(&node, &dirs.from, "p/").json(0)["unchanged"], 0);
    assert_eq!(node.state().writes, 3);
    assert_eq!(import(&node, &dirs.from, "p/").json(0)["unchanged"], 600);
    assert_eq!(export(&node, &dirs.to, &["--prefix=p/"]).json(0)["files"], 600);
    assert!(files(&dirs.to) == files(&dirs.from));
    let (writes, requests) = {
        let state = node.state();
        (state.writes, state.requests)
    };
    assert!(writes == 3 && requests < 20, "{writes} writes, {requests} requests");
}

/// Catches: a comparison of length and time alone; one that ends before the last byte, or leaves out the attributes.
#[test]
fn second_import_writes_only_what_differs() {
    let (node, dirs) = (Node::start(small_limits()), dirs());
    let time = UNIX_EPOCH + Duration::from_secs(1_600_000_000);
    let write_at = |name: &str, content: &[u8], time| {
        write(&dirs.from, name.as_bytes(), content);
        std::fs::File::open(dirs.from.join(name)).unwrap().set_modified(time).unwrap();
    };
    // Returns the number of writes, and of unchanged files and their bytes.
    let import = || {
        let before = node.state().writes;
        let json = kvadmin(&node, ["import", "--times", "-ojson", dirs.from.to_str().unwrap()]).json(0);
        assert_eq!(json["files"], 5);
        (node.state().writes - before, json["unchanged"].clone(), json["unchanged_bytes"].clone())
    };
    let lengths = [("a", 40), ("b", 900), ("c", 16 << 10), ("d", (16 << 10) + 1)];
    write_at("empty", b"", time);
    for (name, bytes) in lengths {
        write_at(name, &content(bytes, 1), time);
    }
    let total: usize = lengths.iter().map(|(_, bytes)| bytes).sum();
    import();
    assert_eq!(import(), (0, json!(5), json!(total)));
    for (name, bytes) in lengths {
        let mut changed = content(bytes, 1);
        changed[bytes - 1] ^= 1;
        for time in [time, time + Duration::from_nanos(1)] {
            write_at(name, &changed, time);
            assert_eq!(import(), (1, json!(4), json!(total - bytes)), "{name}");
            assert_eq!(node.value(name).unwrap(), changed);
        }
    }
}

/// Catches: a key behind the end of a bounded list that passes for missing, so that its import is not compared.
#[test]
fn files_are_compared_among_many_other_keys() {
    let (node, dirs) = (Node::start(kv_api::Limits::default()), dirs());
    for name in [b"a", b"z"] {
        write(&dirs.from, name, name);
    }
    import(&node, &dirs.from, "").json(0);
    for count in [1021, 1022, 1023] {
        (0..count).for_each(|n| node.put(format!("m{n}"), "other"));
        assert_eq!(import(&node, &dirs.from, "").json(0)["unchanged"], 2, "{count}");
    }
}

#[test]
fn values_are_read_in_pieces() {
    let value = content((20 << 20) + 5, 3);
    let node = Node::start(kv_api::Limits::default());
    let dirs = dirs();
    write(&dirs.from, b"big", &value);
    assert_eq!(import(&node, &dirs.from, "").json(0)["files_in_parts"], json!(1));
    assert_eq!(node.state().keys.uploads.joined, [6]);
    export(&node, &dirs.to, &[]).json(0);
    assert!(files(&dirs.to)[&b"big"[..]] == value);
}

/// Catches: parts of an object that outlast its replacement.
#[test]
fn a_file_replaces_what_was_there_whatever_its_size() {
    let node = Node::start(small_limits());
    let dirs = dirs();
    for (round, bytes) in [10, 40_000, 0, 2000, 999].into_iter().enumerate() {
        node.put_object("f", &content(5000, 9));
        write(&dirs.from, b"f", &content(bytes, round as u8));
        import(&node, &dirs.from, "").json(0);
        assert_eq!(parts(&node, "f").len(), 0, "round {round}");
        export(&node, &dirs.to, &["--yes"]).json(0);
        assert!(files(&dirs.to) == files(&dirs.from), "round {round}");
    }
    assert_eq!(node.state().keys.uploads.joined, [40, 2]);
}

#[test]
fn parts_of_an_import_that_was_killed_are_named_and_skipped() {
    let node = Node::start(small_limits());
    let dirs = dirs();
    // The key of a part: name of the file, number of the import, number of the part.
    node.put("f\0part\x000123456789abcdef\x000000000000", "orphan");
    node.put("f", "before");
    let run = export(&node, &dirs.to, &[]);
    assert!(run.stderr.contains("0000000000: skipped: a part without a value"), "{}", run.stderr);
    run.json(0);
    assert_eq!(files(&dirs.to), BTreeMap::from([(b"f".to_vec(), b"before".to_vec())]));
}

#[test]
fn writes_of_unknown_outcome_are_repeated() {
    let node = Node::start(small_limits());
    let dirs = dirs();
    write(&dirs.from, b"large", &content(3000, 1));
    write(&dirs.from, b"small", b"x");
    // The first six writes take effect, but the node answers that their outcome is unknown.
    node.state().unknown_writes = 6;
    import(&node, &dirs.from, "").json(0);
    export(&node, &dirs.to, &[]).json(0);
    assert!(files(&dirs.to) == files(&dirs.from));
}

#[test]
fn a_join_of_unknown_outcome_takes_effect_once() {
    let node = Node::start(small_limits());
    let dirs = dirs();
    write(&dirs.from, b"large", &content(3000, 1));
    node.state().unknown_writes = 2;
    import(&node, &dirs.from, "").json(0);
    assert_eq!(node.state().unknown_writes, 0);
    assert_eq!(node.state().keys.uploads.joined, [3]);
    assert_eq!(node.value("large").unwrap(), content(3000, 1));
}

#[test]
fn an_import_and_an_export_survive_restarts_of_the_node() {
    let (mut node, dirs) = (Node::start(small_limits()), dirs());
    // So many that the commands do not end before the second restart, even if this thread has to wait.
    let count = 3_000;
    for n in 0..count {
        write(&dirs.from, format!("{}/{n}", n % 7).as_bytes(), &content(n % 600 * 2, n as u8));
    }
    for args in [["import", "from"], ["export", "to"]] {
        let path = dirs.from.with_file_name(args[1]);
        let mut command = command(&node);
        let mut child =
            command.arg(args[0]).arg(path).args(["-o", "json"]).stdout(Stdio::piped()).spawn().unwrap();
        for _ in 0..2 {
            let before = node.state().requests;
            let look = || {
                assert_eq!(child.try_wait().unwrap(), None, "{} ended too early to be disturbed", args[0]);
                node.state().requests
            };
            wait().block_until(look, |requests| *requests >= before + 150);
            node.restart(Duration::from_millis(200));
        }
        let output = child.wait_with_output().unwrap();
        assert_eq!(output.status.code(), Some(0));
        let summary: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(summary["files"], json!(count));
    }
    assert!(files(&dirs.to) == files(&dirs.from));
}

#[test]
fn a_damaged_file_is_named_and_the_others_are_written() {
    let node = Node::start(small_limits());
    let dirs = dirs();
    for name in ["d/checksum", "d/missing", "d/short", "d/whole"] {
        node.put_object(name, &content(2500, 1));
    }
    let part = |name: &str| parts(&node, name)[1].clone();
    let (missing, short, checksum) = (part("d/missing"), part("d/short"), part("d/checksum"));
    node.state().keys.map.remove(&missing);
    node.put(short, content(999, 1));
    node.put(checksum, content(1000, 9));
    let run = export(&node, &dirs.to, &["--prefix", "d/"]);
    for message in [
        "d/missing: damaged data: part 1 ",
        "d/short: damaged data: part 1 ",
        "d/checksum: damaged data: its parts",
    ] {
        assert!(run.stderr.contains(message), "{}", run.stderr);
    }
    let summary = run.json(6);
    assert_eq!((&summary["files"], &summary["damaged"]), (&json!(1), &json!(3)));
    assert_eq!(files(&dirs.to).keys().collect::<Vec<_>>(), [&b"whole"[..]]);
}

#[test]
fn keys_that_are_no_safe_path_are_named_and_skipped() {
    let (node, dirs) = (Node::start(small_limits()), dirs());
    let outside = dirs.to.with_file_name("outside");
    std::fs::create_dir_all(&outside).unwrap();
    std::fs::create_dir_all(&dirs.to).unwrap();
    std::os::unix::fs::symlink(&outside, dirs.to.join("link")).unwrap();
    // The path of a file is its key without the prefix `p`.
    for key in [
        "p", "p../x", "p/abs", "pa//b", "pa/./b", "pa\0b", "pf", "pf/below", "pf!", "pgood", "plink/x", "pd/",
    ] {
        node.put(key, key);
    }
    node.put(["p", &"n".repeat(300)].concat(), "too long for a name");
    let run = export(&node, &dirs.to, &["--prefix", "p", "--yes"]);
    for message in [
        "p: skipped: the key consists",
        "p../x: skipped: '.'",
        "p/abs: skipped: the path after",
        "pa//b: skipped: '.'",
        "pa/./b: skipped: '.'",
        r"pa\x00b: skipped: a file name",
        "pf/below: skipped: its directory has the name of the file for key pf",
        "plink/x: a file or link",
        "pd/: skipped: '.'",
        "nnn: ",
    ] {
        assert!(run.stderr.contains(message), "{message}: {}", run.stderr);
    }
    let summary = run.json(1);
    assert_eq!(summary["skipped"], json!({ "unsafe_keys": 7, "below_files": 1 }));
    assert_eq!((&summary["files"], &summary["failed"]), (&json!(3), &json!(2)));
    let written = ["f", "f!", "good"].map(|name| name.as_bytes().to_vec());
    assert_eq!(files(&dirs.to).into_keys().collect::<Vec<_>>(), written);
    assert!(files(&outside).is_empty());
}

/// Catches: an export of a bucket that fails because of its marker; a folder that leads out of the target.
#[test]
fn markers_of_buckets_and_folders_become_directories() {
    let (node, dirs) = (Node::start(small_limits()), dirs());
    for key in ["b/", "b/empty/", "b/full/", "b/full/file", "c/../", "c//", "c/file", "c/file/"] {
        node.put(key, "");
    }
    let summary = export(&node, &dirs.to, &["--prefix", "b/"]).json(0);
    assert_eq!((&summary["files"], &summary["directories"]), (&json!(1), &json!(3)));
    assert!(dirs.to.join("empty").is_dir() && dirs.to.join("full/file").is_file());

    let summary = export(&node, &dirs.to, &["--yes"]).json(1);
    assert_eq!(summary["skipped"], json!({ "unsafe_keys": 2, "below_files": 1 }));
    assert!(dirs.to.join("b/empty").is_dir() && summary["failed"] == 0, "{summary}");
}

/// Catches: a time that is rounded, or that is stored or set without the flag.
#[test]
fn modification_times_are_kept_on_request() {
    let (node, dirs) = (Node::start(small_limits()), dirs());
    let time = UNIX_EPOCH + Duration::new(1_600_000_000, 123_456_780);
    write(&dirs.from, b"a", b"1");
    std::fs::File::open(dirs.from.join("a")).unwrap().set_modified(time).unwrap();
    kvadmin(&node, ["import", "--times", dirs.from.to_str().unwrap()]).stdout(0);
    import(&node, &dirs.from, "plain/").json(0);
    let mtime = |text: &str| Attributes::new().with_metadata("mtime", text).encode();
    assert_eq!(node.state().keys.attributes, BTreeMap::from([("a".into(), mtime("1600000000.12345678"))]));
    node.put("invalid", "1");
    node.state().keys.attributes.insert("invalid".into(), mtime("yesterday"));

    let modified = |name| dirs.to.join(name).metadata().unwrap().modified().unwrap();
    let written = UNIX_EPOCH + Duration::from_secs(FakeKeys::WRITTEN_AT);
    export(&node, &dirs.to, &[]).json(0);
    assert!(modified("a") > written);
    export(&node, &dirs.to, &["--times", "--yes"]).json(0);
    assert_eq!(["a", "plain/a", "invalid"].map(modified), [time, written, written]);
}

/// Catches: success although a linked folder is left out, or although the prefix has run into the names.
#[test]
fn import_does_not_pass_over_a_slip() {
    let (node, dirs) = (Node::start(small_limits()), dirs());
    write(&dirs.from, b"a", b"1");
    write(&dirs.to, b"b", b"2");
    assert!(import(&node, &dirs.from, "photos").failure(5).contains("--prefix 'photos/'"));
    std::os::unix::fs::symlink(&dirs.to, dirs.from.join("linked")).unwrap();
    let run = import(&node, &dirs.from, "photos-");
    assert!(run.code == 1 && run.stderr.contains("--skip-links"), "{run:?}");
    kvadmin(&node, ["import", dirs.from.to_str().unwrap(), "--skip-links", "--prefix=p", "--yes"]).stdout(0);
    assert_eq!(node.keys(), ["pa", "photos-a"]);
}

#[test]
fn a_data_directory_is_no_target() {
    let (node, dirs) = (Node::start(small_limits()), dirs());
    write(&dirs.to, b"CURRENT", b"");
    write(&dirs.to, b"LOCK", b"");
    let error = export(&node, &dirs.to, &["--yes"]).failure(1);
    assert!(error.contains("data directory"), "{error}");
}

#[test]
fn what_cannot_be_imported_is_named_and_the_rest_is_imported() {
    let node = Node::start(small_limits());
    let dirs = dirs();
    write(&dirs.from, b"a", b"1");
    write(&dirs.from, b"z", b"2");
    let too_long = vec!["k".repeat(250); 4].join("/");
    write(&dirs.from, too_long.as_bytes(), b"the key is too long");
    let run = import(&node, &dirs.from, "");
    assert!(run.stderr.contains("key too large"), "{}", run.stderr);
    let summary = run.json(1);
    assert_eq!((&summary["files"], &summary["failed"]), (&json!(2), &json!(1)));
    assert_eq!(node.keys(), ["a", "z"]);

    let error = import(&node, &dirs.from.join("none"), "").failure(1);
    assert!(error.contains("none"), "{error}");
    let error = import(&node, &dirs.from.join("a"), "").failure(1);
    assert!(error.contains("not a directory"), "{error}");
}

#[test]
fn an_unreachable_node_is_reported_soon() {
    let dirs = dirs();
    write(&dirs.from, b"a", b"1");
    for (command, path) in [("import", &dirs.from), ("export", &dirs.to)] {
        without_node([command, path.to_str().unwrap(), "--timeout=0.3"]).failure(7);
    }
    assert!(!dirs.to.exists());
}

#[test]
fn progress_goes_to_standard_error() {
    let (node, dirs) = (Node::start(small_limits()), dirs());
    write(&dirs.from, b"a", b"1");
    let run = kvadmin(&node, [OsStr::new("import"), dirs.from.as_os_str(), "--progress".as_ref()]);
    let text = run.stdout(0);
    assert!(text.starts_with("imported 1 file (0 in parts), 1 B in "), "{text}");
    // Progress is shown each second.
    let run = kvadmin(&node, ["bench", "--seconds=2", "--clients=1", "--value-size=100", "--progress"]);
    assert!(run.stderr.contains(" 1 s"), "{}", run.stderr);
    assert!(!run.stdout(0).contains("kvadmin: "));
    let summary: Value = import(&node, &dirs.from, "").json(0);
    assert_eq!(summary["files"], json!(1));
}
