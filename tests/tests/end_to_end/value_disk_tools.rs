//! Offline commands, backups, restores and repairs of a node with value disks. Directories stand for the disks.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use kv_tests::{
    Launch, NO_NODE, Node, Process, ProcessResult, files, kvadmin, kvadmin_command, noise, report_skipped,
    wait,
};
use serde_json::Value;

use crate::cold::{SETTINGS, rename, wait_until_cold};

const KEYS: usize = 40;
const DISKS: [&str; 3] = ["d1", "d2", "d3"];
const NEW_DISKS: [&str; 2] = ["n1", "n2"];

/// Directory with data directories, value disks and backups. In a command line, `@` stands for it.
struct Rack(tempfile::TempDir);

impl Rack {
    fn new() -> Self {
        let rack = Self(tempfile::tempdir().unwrap());
        DISKS.iter().chain(&NEW_DISKS).for_each(|disk| files::make_dir(&rack.path(disk), 0o700));
        rack
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn words(&self, line: &str) -> Vec<String> {
        let dir = format!("{}/", self.0.path().display());
        line.split_whitespace().map(|word| word.replace('@', &dir)).collect()
    }

    fn setting(&self, disks: &[&str]) -> String {
        Vec::from_iter(disks.iter().map(|disk| self.path(disk).display().to_string())).join(",")
    }

    fn start(&self, data: &str, disks: &[&str]) -> Node {
        let launch = Launch::new(&self.path(data)).setting("value_dirs", self.setting(disks));
        SETTINGS.into_iter().fold(launch, |launch, (key, value)| launch.setting(key, value)).start()
    }

    /// Starts a node whose values are on its disks. The first key has an old version.
    async fn filled(&self) -> Node {
        let node = self.start("data", &DISKS);
        for line in ["bucket create shop", "bucket set shop --keep-versions forever --yes"] {
            self.ask(&node, line).expect_code(0);
        }
        let client = node.client();
        client.put(key(0), value(KEYS)).await.unwrap();
        for number in 0..KEYS {
            client.put(key(number), value(number)).await.unwrap();
        }
        wait_until_cold(&node, 6 << 20);
        node
    }

    fn ask(&self, node: &Node, line: &str) -> ProcessResult {
        node.kvadmin(self.words(&format!("-o json {line}")))
    }

    fn offline(&self, line: &str) -> ProcessResult {
        kvadmin(NO_NODE, self.words(line))
    }

    /// Returns all files of the original's disks.
    fn contents(&self) -> Vec<BTreeMap<PathBuf, Option<Vec<u8>>>> {
        DISKS.map(|disk| files::tree(&self.path(disk))).into()
    }

    fn find(&self, number: usize) -> Value {
        let find = || self.offline(&format!("-o json find {} @data", key(number)));
        // If a node deletes a file meanwhile, the command asks to be run again.
        wait().block_until(find, |ended| !ended.stderr.contains(" again")).json_with_code(0)
    }

    /// Leaves an empty mount point in place of the disk that has the second key. Returns that disk, and its keys.
    fn unmount(&self) -> (String, Vec<usize>) {
        let places = Vec::from_iter((0..KEYS).map(|number| self.find(number)["disk"].clone()));
        let disk = places[1].as_str().unwrap().to_owned();
        rename(Path::new(&disk), &self.path("unmounted"));
        files::make_dir(Path::new(&disk), 0o700);
        let keys = (0..KEYS).filter(|number| places[*number] == disk).collect();
        (disk, keys)
    }

    /// Checks that a node has all values, and the old version.
    async fn check(&self, node: Node) {
        let client = node.client();
        for number in 0..KEYS {
            assert!(client.get(key(number)).await.unwrap().unwrap().bytes == value(number), "{number}");
        }
        let history = self.ask(&node, &format!("history {}", key(0))).json_with_code(0);
        let id = history["versions"][1]["id"].as_str().unwrap();
        assert!(node.kvadmin(["get", &key(0), "--version", id]).stdout == value(KEYS));
        node.terminate().expect_code(0);
    }
}

/// A small file system in memory.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(path: PathBuf, size: &str) -> Option<Self> {
        files::make_dir(&path, 0o700);
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={size}"), "tmpfs"])
            .arg(&path)
            .output();
        if !mounted.is_ok_and(|ended| ended.status.success()) {
            report_skipped("cannot mount a file system");
            return None;
        }
        Some(Self(path))
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

fn key(number: usize) -> String {
    format!("shop/{number:02}")
}

fn value(number: usize) -> Vec<u8> {
    noise(number as u64, 200 << 10)
}

/// Catches: a command that needs a flag, writes to a disk, or misses a damaged or deleted object.
#[tokio::test(flavor = "multi_thread")]
async fn offline_commands_read_the_disks_without_a_flag() {
    let rack = Rack::new();
    let node = rack.filled().await;
    let found = rack.find(1);
    let object = Path::new(found["disk"].as_str().unwrap()).join(found["object"].as_str().unwrap());
    assert!(rack.offline("vlog verify @data").stderr.is_empty());
    node.terminate().expect_code(0);

    let before = rack.contents();
    assert!(rack.offline("find shop/01 @data").prints(object.to_str().unwrap()));
    for line in ["find shop/01 @data --dump-value", "get shop/01 --data-dir @data"] {
        assert!(rack.offline(line).stdout == value(1), "{line}");
    }
    rack.offline("export @export --data-dir @data").expect_code(0);
    assert!(files::read(&rack.path("export/shop/07")) == value(7));
    assert!(rack.offline("vlog inspect --key shop/01 @data").prints("shop/01"));
    rack.offline(&format!("vlog inspect {} @data", found["segment"])).expect_code(0);
    assert!(rack.offline("-o json check @data").json_with_code(0)["content_hash"].is_string());
    assert!(rack.contents() == before);

    files::flip_bit(&object, found["offset"].as_u64().unwrap() + 1_000);
    for line in ["vlog verify @data", "find shop/01 @data", "report @data --out @report.html"] {
        rack.offline(line).expect_code(6);
    }
    assert!(rack.offline("check @data").expect_code(6).contains("lost: key shop/01"));
    files::remove(&object);
    for line in ["check @data", "vlog verify @data", "find shop/01 @data", "get shop/01 --data-dir @data"] {
        rack.offline(line).expect_code(6);
    }
}

/// Catches: an absent disk that counts as damage, passes unnoticed, or hides the values and the damage of the others.
#[tokio::test(flavor = "multi_thread")]
async fn an_absent_disk_is_no_damage() {
    let rack = Rack::new();
    rack.filled().await.terminate().expect_code(0);
    let (disk, absent) = rack.unmount();
    for line in [
        "check @data",
        "vlog verify @data",
        "vlog inspect --key shop/01 @data",
        "find shop/01 @data",
        "find shop/01 @data --dump-value",
        "get shop/01 --data-dir @data",
        "export @export --data-dir @data",
    ] {
        let ended = rack.offline(line);
        assert!(ended.stderr.contains(&format!("{disk} is absent")), "{line}: {}", ended.stderr);
        assert!(!ended.prints("damaged:") && !ended.stderr.contains("damaged:"), "{line}: {ended:?}");
        ended.expect_code(1);
    }
    assert_eq!(files::names(&rack.path("export/shop")).len(), KEYS - absent.len());
    assert!(!rack.offline("check @data").prints("no damage"));
    rack.offline("report @data --out @report.html").expect_code(1);
    assert!(files::names(Path::new(&disk)).is_empty());

    let others = (0..KEYS).filter(|number| !absent.contains(number));
    let (number, found) =
        others.map(|it| (it, rack.find(it))).find(|(_, found)| found["disk"].is_string()).unwrap();
    let object = Path::new(found["disk"].as_str().unwrap()).join(found["object"].as_str().unwrap());
    let node = rack.start("data", &DISKS);
    rack.ask(&node, "verify").fails_with_code(1, &["were not verified"]);
    let advice = rack.ask(&node, "scrub run").stderr;
    assert!(advice.contains("mount it") && !advice.contains("delete"), "{advice}");
    files::flip_bit(&object, found["offset"].as_u64().unwrap() + 1_000);
    for line in ["verify", "vlog verify"] {
        let verified = rack.ask(&node, line).expect_code(6);
        assert!(verified.contains("checksum") && verified.contains("were not verified"), "{verified}");
    }
    node.terminate().expect_code(0);
    let checked = rack.offline("check @data").expect_code(6);
    assert!(checked.contains("a repair would keep at most"), "{checked}");
    assert!(checked.contains(&format!("lost: key {}", key(number))), "{checked}");
    assert!(checked.contains("1 keys known to be lost"), "{checked}");
}

/// Catches: advice of `scrub run` beside an absent disk that deletes its values, or does not cure.
#[tokio::test(flavor = "multi_thread")]
async fn mounting_an_absent_disk_ends_the_damage_that_a_scrub_reports() {
    let rack = Rack::new();
    rack.filled().await.terminate().expect_code(0);
    let (disk, _) = rack.unmount();
    let node = rack.start("data", &DISKS);
    let scrub = rack.ask(&node, "scrub run");
    assert!(scrub.stderr.contains(&format!("{disk} is absent")), "{scrub:?}");
    scrub.expect_code(6);

    rename(Path::new(&disk), &rack.path("mount-point"));
    rename(&rack.path("unmounted"), Path::new(&disk));
    wait().block_until(|| rack.ask(&node, "scrub run").code, |code| *code == Some(0));
    rack.check(node).await;
}

/// Catches: a repair that changes the objects of its original, or whose result needs them; a damaged list of disks that ends it.
#[tokio::test(flavor = "multi_thread")]
async fn a_repair_copies_the_values_to_a_new_home() {
    let rack = Rack::new();
    rack.filled().await.terminate().expect_code(0);
    let hash = rack.offline("-o json check @data").json_with_code(0)["content_hash"].clone();
    let before = rack.contents();
    let home = files::names(&rack.path("d1")).remove(0);
    let repaired = rack.offline("-o json repair @data --into @plain --whole-log").json_with_code(0);
    assert!(repaired["content_hash"] == hash && rack.contents() == before, "{repaired}");

    let recovered = rack.offline("recover apply @data --into @recovered --value-dir @n1 --value-dir @n2/");
    assert!(recovered.expect_code(0).contains(&format!("KVNODE_VALUE_DIRS={}", rack.setting(&NEW_DISKS))));
    rack.offline("repair @data --into @refused --value-dir @n1").fails_with_code(1, &["is not empty"]);

    files::flip_bit(&rack.path("data/DISKS"), 20);
    assert!(rack.offline("check @data").expect_code(6).contains("damaged: DISKS"));
    let line =
        "-o json repair @data --into @same --whole-log --value-dir @d1 --value-dir @d2 --value-dir @d3";
    assert_eq!(rack.offline(line).json_with_code(0)["content_hash"], hash);
    for (now, before) in rack.contents().iter().zip(&before) {
        assert!(before.iter().all(|(path, bytes)| now.get(path) == Some(bytes)));
    }

    DISKS.iter().for_each(|disk| files::remove_dir(&rack.path(disk).join(&home)));
    rack.check(rack.start("plain", &[])).await;
    rack.check(rack.start("recovered", &NEW_DISKS)).await;
    rack.check(rack.start("same", &DISKS)).await;
}

/// Catches: a repair that silently loses the values of a disk that is only unmounted, or loses more than those.
#[tokio::test(flavor = "multi_thread")]
async fn a_repair_needs_each_disk_unless_it_is_given_up() {
    let rack = Rack::new();
    rack.filled().await.terminate().expect_code(0);
    rack.offline("repair @data --into @new --without-disk @d1").fails_with_code(2, &["no absent value disk"]);
    let (disk, absent) = rack.unmount();
    for command in ["repair", "recover apply"] {
        rack.offline(&format!("{command} @data --into @new --value-dir {disk}"))
            .fails_with_code(1, &[&format!("--without-disk {disk}")]);
    }
    assert!(files::names(Path::new(&disk)).is_empty() && !rack.path("new").exists());

    let line = format!("repair @data --into @new --whole-log --without-disk {disk}");
    let report = rack.offline(&line).expect_code(6);
    for number in 1..KEYS {
        assert_eq!(
            report.contains(&format!("lost: key {},", key(number))),
            absent.contains(&number),
            "{report}"
        );
    }
    let line = format!("repair @data --into @moved --whole-log --without-disk {disk} --value-dir @unmounted");
    rack.offline(&line).expect_code(0);
}

/// Catches: values that count as lost because they are on a disk which a checkpoint, or a directory without its list, does not know.
#[tokio::test(flavor = "multi_thread")]
async fn values_on_an_unknown_disk_are_not_lost() {
    let rack = Rack::new();
    let node = rack.filled().await;
    rack.ask(&node, "checkpoint @monday").expect_code(0);
    node.terminate().expect_code(0);
    let hash = rack.offline("-o json check @monday").json_with_code(0)["content_hash"].clone();
    // As after the retirement of a disk in favour of a new one, its home stays.
    let (disk, moved) = rack.unmount();
    let home = files::names(&rack.path("unmounted")).remove(0);
    files::make_dir(&Path::new(&disk).join(home), 0o700);
    files::remove(&rack.path("data/DISKS"));

    let others = "--value-dir @d1 --value-dir @d2 --value-dir @d3";
    for (name, known) in [("monday", ""), ("data", others)] {
        for line in [
            "check",
            "find shop/01",
            "get shop/01 --data-dir",
            "vlog verify",
            "vlog inspect --key shop/01",
            "repair --into @new",
            "recover apply --into @new",
        ] {
            let ended = rack.offline(&format!("{line} @{name} {known}"));
            assert!(ended.stderr.contains("add --value-dir PATH"), "{line}: {ended:?}");
            ended.expect_code(1);
        }
        assert!(!rack.path("new").exists());
        for line in ["get shop/01 --data-dir", "find shop/01 --dump-value"] {
            let ended = rack.offline(&format!("{line} @{name} {known} --value-dir @unmounted"));
            assert!(ended.is_success() && ended.stdout == value(1), "{line}: {}", ended.stderr);
        }
        for line in ["vlog verify", "vlog inspect --key shop/01"] {
            rack.offline(&format!("{line} @{name} {known} --value-dir @unmounted")).expect_code(0);
        }
        for line in ["check".to_owned(), format!("repair --into @of-{name}")] {
            let ended = rack.offline(&format!("-o json {line} @{name} {known} --value-dir @unmounted"));
            assert_eq!(ended.json_with_code(0)["content_hash"], hash, "{line}");
        }
    }
    rack.offline("repair @monday --into @new").fails_with_code(1, &["--accept-loss"]);
    let report = rack.offline("repair @monday --into @new --accept-loss").expect_code(6);
    for number in 1..KEYS {
        assert_eq!(report.contains(&format!("lost: key {},", key(number))), moved.contains(&number));
    }
}

/// Catches: a backup that has stubs, omits a missing object, or needs one that the target has; a checkpoint without its disks.
#[tokio::test(flavor = "multi_thread")]
async fn backups_and_checkpoints_have_all_values() {
    let rack = Rack::new();
    let node = rack.filled().await;
    rack.offline("key new @key").expect_code(0);
    for line in
        ["backup create @plain --init", "backup create @secret --init --key-file @key", "checkpoint @monday"]
    {
        rack.ask(&node, line).expect_code(0);
    }
    node.terminate().expect_code(0);
    assert!(rack.offline("-o json check @monday").json_with_code(0)["content_hash"].is_string());
    rack.check(rack.start("monday", &DISKS)).await;

    rack.offline("restore @plain --data-dir @one").expect_code(0);
    assert!(files::names(&rack.path("one")).iter().all(|name| !name.ends_with(".cold") && name != "DISKS"));
    rack.check(rack.start("one", &[])).await;
    let restored =
        rack.offline("restore @secret --key-file @key --data-dir @two --value-dir @n1 --value-dir @n2");
    assert!(
        restored.expect_code(0).contains(&format!("KVNODE_VALUE_DIRS={} kvnode", rack.setting(&NEW_DISKS)))
    );
    rack.check(rack.start("two", &NEW_DISKS)).await;

    rack.unmount();
    let node = rack.start("data", &DISKS);
    for target in ["@plain", "@secret --key-file @key"] {
        rack.ask(&node, &format!("backup create {target}")).expect_code(0);
        rack.offline(&format!("backup verify {target}")).expect_code(0);
    }
    let failed = rack.ask(&node, "backup create @incomplete --init");
    assert!(!failed.is_success() && failed.stderr.contains("kvadmin disk list"), "{failed:?}");
    assert_eq!(rack.offline("-o json backup list @incomplete").json_with_code(0), Value::Array(Vec::new()));
}

/// Catches: a restore that needs a data directory for all values, writes to a wrong disk, or leaves objects after a failure.
#[tokio::test(flavor = "multi_thread")]
async fn a_restore_fits_into_a_small_data_directory() {
    let rack = Rack::new();
    let node = rack.filled().await;
    rack.ask(&node, "backup create @backups --init").expect_code(0);
    node.terminate().expect_code(0);
    let before = rack.contents();
    for (disks, why) in [
        ("--value-dir @n1 --value-dir @d1", "is not empty"),
        ("--value-dir @n1 --value-dir @none", "no such directory"),
        ("--value-dir @n1 --value-dir @n1/", "named twice"),
        ("--value-dir @data", "data directory"),
    ] {
        rack.offline(&format!("restore @backups --data-dir @new {disks}")).fails_with_code(1, &[why]);
    }
    let is_untouched = || files::names(&rack.path("n1")).is_empty() && rack.contents() == before;
    assert!(is_untouched());

    let Some(_small) = SmallDisk::mount(rack.path("small"), "2m") else { return };
    let _tiny = SmallDisk::mount(rack.path("tiny"), "2m");
    let restore = "-o json restore @backups --data-dir @small/data";
    rack.offline(restore).fails_with_code(1, &["--value-dir PATH"]);
    rack.offline(&format!("{restore} --value-dir @tiny")).fails_with_code(1, &["add a --value-dir"]);
    // The oldest segment comes last, when others are on the disks.
    let parts = files::tree(&rack.path("backups/files"));
    let oldest = parts.keys().filter(|path| path.to_str().unwrap().contains(".seg")).min().unwrap();
    let oldest = rack.path("backups/files").join(oldest);
    files::flip_bit(&oldest, 100);
    let restore = format!("{restore} --value-dir @n1 --value-dir @n2");
    rack.offline(&restore).expect_code(6);
    assert!(is_untouched() && ["tiny", "small"].iter().all(|disk| files::names(&rack.path(disk)).is_empty()));

    files::flip_bit(&oldest, 100);
    assert!(rack.offline(&restore).json_with_code(0)["cold_files"].as_u64() > Some(10));
    assert!(NEW_DISKS.iter().all(|disk| files::names(&rack.path(disk)).len() == 1));
    assert!(rack.offline("-o json check @small/data").json_with_code(0)["content_hash"].is_string());
    // Keeps the identity of its files, and lets the node start.
    let grown = Command::new("mount").args(["-o", "remount,size=1g"]).arg(rack.path("small")).status();
    assert!(grown.unwrap().success());
    rack.check(rack.start("small/data", &NEW_DISKS)).await;
    assert!(
        NEW_DISKS.iter().all(|disk| files::names(&rack.path(disk)).len() == 1),
        "the start has made another home"
    );
}

/// Catches: the repair of a damaged backup that cannot read the files which the restore has moved, or leaves their home behind.
#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_backup_is_restored_to_disks() {
    let rack = Rack::new();
    let node = rack.filled().await;
    for name in ["damaged", "last"] {
        node.client().put(name, noise(99, 5_000)).await.unwrap();
    }
    let found = rack.offline("-o json find damaged @data").json_with_code(0);
    files::flip_bit(
        &rack.path("data").join(found["file"].as_str().unwrap()),
        found["offset"].as_u64().unwrap() + 1_000,
    );
    rack.ask(&node, "backup create @backups --init").expect_code(0);
    node.kill();

    let Some(_disk) = SmallDisk::mount(rack.path("ssd"), "200m") else { return };
    // Above 70 %, each complete file moves.
    files::write(&rack.path("ssd/filler"), &vec![0; 145 << 20]);
    let line = "-o json restore @backups --data-dir @ssd/data --value-dir @n1 --value-dir @n2";
    let restored = rack.offline(line).json_with_code(6);
    assert_eq!(restored["repair"]["lost_keys"]["count"], 1, "{restored}");
    assert!(NEW_DISKS.iter().all(|disk| files::names(&rack.path(disk)).len() == 1));
    files::remove(&rack.path("ssd/filler"));
    rack.check(rack.start("ssd/data", &NEW_DISKS)).await;
}

/// Catches: a key that is lost because two commands have read the file at the same time.
#[test]
fn concurrent_commands_keep_each_new_key() {
    let rack = Rack::new();
    let spawn = |_| Process::spawn(kvadmin_command(NO_NODE).args(rack.words("key new @key")));
    for command in Vec::from_iter((0..12).map(spawn)) {
        command.wait().expect_code(0);
    }
    assert_eq!(rack.offline("key list @key").expect_code(0).lines().count(), 12);
    rack.offline("key new @d1").fails_with_code(1, &["is a directory"]);
}
