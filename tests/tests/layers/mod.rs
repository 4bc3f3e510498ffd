//! Allowed dependencies between crates, and rules for files: what `ARCHITECTURE.md` and
//! `CONTRIBUTING.md` demand, but the compiler does not check.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use kv_tests::{cargo, files};

/// Each crate, the crates of this workspace that it may depend on, and other crates that it must not depend
/// on. Indirect dependencies count.
const LAYERS: [(&str, &[&str], &[&str]); 19] = [
    ("kv-testkit", &[], &["openraft", "tarpc"]),
    ("kv-vfs", &[], &["openraft", "tarpc", "tokio"]),
    ("kv-objects", &["kv-vfs"], &["openraft", "tarpc"]),
    ("kv-vlog", &["kv-vfs"], &["openraft", "tarpc", "tokio"]),
    ("kv-manifest", &["kv-vfs"], &["openraft", "tarpc", "tokio"]),
    ("kv-disks", &["kv-vfs", "kv-manifest"], &["openraft", "tarpc", "tokio"]),
    ("kv-lsm", &["kv-vfs", "kv-disks", "kv-vlog", "kv-manifest"], &["openraft", "tarpc", "tokio"]),
    ("kv-md5", &[], &["openraft", "tarpc", "tokio"]),
    ("kv-api", &[], &["openraft"]),
    ("kv-tools", &["kv-api", "kv-lsm", "kv-disks", "kv-vlog", "kv-manifest", "kv-vfs"], &["openraft"]),
    (
        "kv-fixture",
        &["kv-lsm", "kv-disks", "kv-manifest", "kv-testkit", "kv-vfs", "kv-vlog"],
        &["openraft", "tarpc"],
    ),
    ("kv-fake", &["kv-api"], &["openraft"]),
    ("kv-client", &["kv-api"], &["openraft"]),
    ("kv-python", &["kv-api", "kv-client"], &["openraft"]),
    (
        "kvadmin",
        &[
            "kv-api",
            "kv-client",
            "kv-tools",
            "kv-lsm",
            "kv-disks",
            "kv-vlog",
            "kv-manifest",
            "kv-objects",
            "kv-vfs",
        ],
        &["openraft"],
    ),
    (
        "kv-proof",
        &[
            "kv-api",
            "kv-tools",
            "kv-lsm",
            "kv-disks",
            "kv-vlog",
            "kv-manifest",
            "kv-vfs",
            "kv-fixture",
            "kv-testkit",
        ],
        &["openraft"],
    ),
    ("kv-gateway", &["kv-api", "kv-client", "kv-md5"], &["openraft"]),
    (
        "kv-replica",
        &["kv-api", "kv-lsm", "kv-disks", "kv-vlog", "kv-manifest", "kv-md5", "kv-vfs"],
        &["axum", "hyper"],
    ),
    (
        "kvnode",
        &[
            "kv-api",
            "kv-client",
            "kv-gateway",
            "kv-replica",
            "kv-lsm",
            "kv-disks",
            "kv-vlog",
            "kv-manifest",
            "kv-md5",
            "kv-objects",
            "kv-vfs",
        ],
        &[],
    ),
];

/// Files that may name openraft, the Raft library: the facade around it, the file that sets its log level,
/// and this file.
const OPENRAFT: [&str; 3] = ["node/replica/src/raft/", "node/src/main.rs", "tests/tests/layers/"];

/// Files that may use the standard file system functions instead of kv-vfs: kv-vfs itself, tests, and code
/// that does not work in a data directory.
const STD_FS: [&str; 24] = [
    "tests/src/credentials.rs",
    "vlog/vfs/src/exec",
    "vlog/vfs/src/owner.rs",
    "vlog/vfs/src/real.rs",
    "lsm/tests/",
    "lsm/src/gc/decide_tests.rs",
    "node/api/src/transport/tls/certificates.rs",
    "node/client/src/settings.rs",
    "node/src/config/layers.rs",
    "node/src/config/tests.rs",
    "node/src/datadir_tests.rs",
    "node/src/process.rs",
    "node/replica/src/metrics/process.rs",
    "node/replica/src/identity/tests.rs",
    "node/tests/",
    "cli/src/args/reference_tests.rs",
    "cli/src/local/",
    "cli/tests/",
    "tests/bench-peers/engines/src/engine/raw_log.rs",
    "tests/bench-peers/src/",
    "tests/kit/src/damage.rs",
    "tests/src/files.rs",
    "tests/src/machine.rs",
    "lsm/examples/",
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_owned()
}

/// Returns all direct and indirect dependencies of a crate.
fn dependencies(package: &str) -> BTreeSet<String> {
    let tree = ["tree", "--locked", "--edges=normal", "--prefix=none", "--format={p}", "--package", package];
    let output = cargo().args(tree).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).unwrap();
    let names = text.lines().filter_map(|line| line.split(' ').next());
    names.filter(|name| *name != package).map(str::to_owned).collect()
}

fn members() -> Vec<(String, PathBuf)> {
    let output = cargo().args(["metadata", "--locked", "--no-deps", "--format-version=1"]).output().unwrap();
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let field =
        |package: &serde_json::Value, name: &str| package.get(name).unwrap().as_str().unwrap().to_owned();
    let packages = metadata.get("packages").unwrap().as_array().unwrap().iter();
    packages.map(|package| (field(package, "name"), field(package, "manifest_path").into())).collect()
}

/// Catches: a dependency of a lower layer on a higher one; a client library that needs the engine.
#[test]
fn crates_import_downwards_only() {
    let members: Vec<String> = members().into_iter().map(|(name, _)| name).collect();
    let known = LAYERS.iter().map(|(name, ..)| *name).chain(["kv-simulator", "kv-tests"]);
    assert_eq!(known.collect::<BTreeSet<_>>(), members.iter().map(String::as_str).collect());
    for (package, allowed, forbidden) in LAYERS {
        let found = dependencies(package);
        for member in members.iter().filter(|member| found.contains(*member)) {
            assert!(allowed.contains(&member.as_str()), "{package} must not depend on {member}");
        }
        for other in forbidden {
            assert!(!found.contains(*other), "{package} must not depend on {other}");
        }
    }
}

/// Returns the file and line number of each line of code that contains a word. Comments do not count.
fn lines_with(word: &str) -> Vec<(String, usize)> {
    let root = root();
    let mut found = Vec::new();
    for path in files::sources(&root) {
        let text = String::from_utf8(files::read(&path)).unwrap();
        let name = path.strip_prefix(&root).unwrap().to_str().unwrap().to_owned();
        let code = text.lines().map(|line| line.split_once("//").map_or(line, |(code, _)| code));
        let lines = code.enumerate().filter(|(_, code)| code.contains(word));
        found.extend(lines.map(|(number, _)| (name.clone(), number + 1)));
    }
    found
}

#[track_caller]
fn assert_only_in(word: &str, places: &[&str]) {
    let found = lines_with(word);
    for (file, line) in &found {
        assert!(places.iter().any(|place| file.starts_with(place)), "{file}:{line} names {word}");
    }
    for place in places {
        let used = found.iter().any(|(file, _)| file.starts_with(place));
        assert!(used, "{place} does not name {word} any more: take it off the list");
    }
}

/// Catches: code outside the facade that uses openraft.
#[test]
fn only_the_facade_names_openraft() {
    assert_only_in("openraft", &OPENRAFT);
}

/// Catches: file access without kv-vfs, where tests can neither inject faults nor simulate crashes.
#[test]
fn only_named_exceptions_reach_files_without_kv_vfs() {
    // In two parts, so that the search does not find this line.
    assert_only_in(concat!("std", "::fs"), &STD_FS);
}

/// Catches: a message that the filter `RUST_LOG=kvnode=debug` misses, because its target is the name of its crate.
#[test]
fn all_crates_of_a_node_log_as_kvnode() {
    let mut messages = 0;
    for path in
        ["node/gateway", "node/replica"].iter().flat_map(|folder| files::sources(&root().join(folder)))
    {
        let text = String::from_utf8(files::read(&path)).unwrap();
        let has_constant = text.contains("const LOG: &str = \"kvnode::");
        for call in text.split("tracing::").skip(1) {
            let arguments = call.split_once('(').unwrap().1.trim_start();
            let has_target = arguments.starts_with("target: \"kvnode::")
                || has_constant && arguments.starts_with("target: LOG,");
            assert!(has_target, "{}: give each message a target that begins with `kvnode::`", path.display());
            messages += 1;
        }
    }
    assert!(messages > 0, "the sources have moved");
}

/// Catches: a crate that does not use the lints of the workspace.
#[test]
fn every_crate_inherits_the_lints_of_the_workspace() {
    for (name, manifest) in members() {
        let text = String::from_utf8(files::read(&manifest)).unwrap();
        assert!(text.contains("[lints]\nworkspace = true\n"), "{name} has lints of its own");
    }
}

/// Catches: a crate that is unoptimised in the packages, because `dist` inherits its level from `release`.
#[test]
fn dist_optimises_all_that_release_does_not() {
    let manifest = String::from_utf8(files::read(&root().join("Cargo.toml"))).unwrap();
    let crates_with = |profile: &str, level: &str| -> Vec<&str> {
        let table = manifest.split_once(&format!("[profile.{profile}.package]")).unwrap().1;
        let lines = table.lines().take_while(|line| !line.starts_with('['));
        lines.filter(|line| line.contains(level)).filter_map(|line| line.split(' ').next()).collect()
    };
    assert_eq!(crates_with("release", "opt-level"), crates_with("dist", "opt-level = 3"));
}

/// Catches: a file that has taken in a second subject.
#[test]
fn production_files_have_at_most_1000_lines() {
    let folders = members().into_iter().map(|(_, manifest)| manifest.with_file_name("src"));
    for folder in folders.filter(|folder| !folder.starts_with(root().join("tests"))) {
        for path in files::sources(&folder) {
            let name = path.strip_prefix(root()).unwrap().to_str().unwrap();
            let lines = String::from_utf8(files::read(&path)).unwrap().lines().count();
            assert!(
                lines <= 1_000 || name.contains("tests"),
                "{name} has {lines} lines: split it by subject"
            );
        }
    }
}
