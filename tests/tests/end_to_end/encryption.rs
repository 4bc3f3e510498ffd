//! Encrypted backups and cold files, with directories as the object storage.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use kv_tests::{Launch, NO_NODE, Node, ProcessResult, files, kvadmin, noise, report_skipped, wait};
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_128;

use crate::cold::{SETTINGS, wait_until_cold};

/// Start of all key names, values and passwords.
const PLANTED: &str = "planted-secret";
const KEYS: usize = 24;

/// Directory with the key files `key` and `other-key`, and the object storage `store`.
struct Vault(tempfile::TempDir);

impl Vault {
    fn new() -> Self {
        let vault = Self(tempfile::tempdir().unwrap());
        files::make_dir(&vault.path("store"), 0o700);
        for file in ["key", "other-key"] {
            vault.offline(&format!("key new @{file}")).expect_code(0);
        }
        vault
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Runs `kvadmin`. In `line`, `@NAME` is a path in the directory.
    fn run(&self, endpoint: &str, line: &str) -> ProcessResult {
        let line = line.replace('@', &format!("{}/", self.0.path().display()));
        kvadmin(endpoint, ["-o", "json"].into_iter().chain(line.split_whitespace()))
    }

    fn offline(&self, line: &str) -> ProcessResult {
        self.run(NO_NODE, line)
    }

    fn key_id(&self) -> String {
        self.offline("key list @key").json_with_code(0)["key_ids"][0].as_str().unwrap().to_owned()
    }

    fn launch(&self, data: &str) -> Launch {
        let launch = Launch::new(&self.path(data)).setting("engine.compression", false);
        SETTINGS.into_iter().fold(launch, |launch, (key, value)| launch.setting(key, value))
    }

    /// Like [`Self::launch`], with cold files. An empty `key_file` is none.
    fn launch_cold(&self, data: &str, key_file: &str) -> Launch {
        let launch = self.launch(data).setting("cold.url", self.path("store").display());
        if key_file.is_empty() {
            launch
        } else {
            launch.setting("cold.key_file", self.path(key_file).display())
        }
    }

    /// Returns the names and the contents of the objects in a folder.
    fn objects(&self, folder: &str) -> Vec<(String, Vec<u8>)> {
        let root = self.path(folder);
        let name = |path: &Path| path.strip_prefix(&root).unwrap_or(path).to_str().unwrap().to_owned();
        files::tree(&root).into_iter().filter_map(|(path, bytes)| Some((name(&path), bytes?))).collect()
    }

    fn reveals_secret(&self, folder: &str) -> bool {
        let is_in = |bytes: &[u8]| String::from_utf8_lossy(bytes).contains(PLANTED);
        self.objects(folder).iter().any(|(name, bytes)| name.contains(PLANTED) || is_in(bytes))
    }

    /// Returns a running node with values, and its first backup, which is in `backups`.
    async fn backed_up(&self) -> (Node, Value) {
        let node = self.launch("data").start();
        fill(&node).await;
        let backup =
            self.run(&node.listen, "backup create @backups --init --key-file @key").json_with_code(0);
        (node, backup)
    }
}

fn item(number: usize) -> (String, Vec<u8>) {
    (format!("{PLANTED}/{number:02}"), [PLANTED.as_bytes(), &noise(number as u64, 100 << 10)].concat())
}

async fn fill(node: &Node) {
    let client = node.client();
    for (key, value) in (0..KEYS).map(item) {
        client.put(key, value).await.unwrap();
    }
}

async fn check(node: &Node) {
    let client = node.client();
    for (key, value) in (0..KEYS).map(item) {
        assert!(client.get(&key).await.unwrap().unwrap().bytes == value, "{key}");
    }
}

/// Returns a catalogue with this JSON, and a matching checksum.
fn catalogue_with(document: &str) -> Vec<u8> {
    format!("{document}\n{:032x}\n", xxh3_128(document.as_bytes())).into_bytes()
}

/// Catches: a key file that others can read; a lost older key; another file that is overwritten; a key in a message.
#[test]
fn new_key_goes_to_the_top_of_a_private_file() {
    let vault = Vault::new();
    let older = files::read(&vault.path("key"));
    let added = vault.offline("key new @key");
    assert!(added.stderr.contains("you lose all data"), "{added:?}");
    assert_eq!(added.json_with_code(0), json!({ "key_id": vault.key_id(), "keys": 2 }));
    assert_eq!(files::read(&vault.path("key"))[65..], older);
    for file in ["key", "other-key"] {
        assert_eq!(vault.path(file).metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
    files::write(&vault.path("notes"), PLANTED.as_bytes());
    for line in ["key new @notes", "backup verify @store --key-file @notes"] {
        assert!(!vault.offline(line).fails_with_code(2, &["line 1 is no key"]).contains(PLANTED));
    }
    assert_eq!(files::read(&vault.path("notes")), PLANTED.as_bytes());
    vault.offline("key new @missing/key").expect_code(1);
    let refused = vault.launch_cold("data", "notes").run();
    assert!(!refused.is_success() && refused.stderr.contains("cold.key_file"), "{refused:?}");
}

/// Catches: a plain backup from a script whose variable for the key file is not set.
#[test]
fn empty_name_of_a_key_file_is_refused() {
    let vault = Vault::new();
    for line in ["backup create @store --init --key-file=", "backup verify @store --key-file="] {
        assert!(vault.offline(line).fails_with_code(2, &["--key-file"]).contains("is empty"));
    }
    let refused = vault.launch_cold("data", "").setting("cold.key_file", "").arg("--check-config").run();
    refused.fails_with_code(2, &["KVNODE_COLD_KEY_FILE", "is empty"]);
}

/// Catches: "no key" for a right key file that PowerShell has written; a new key that makes such a file unreadable.
#[test]
fn key_and_settings_files_may_be_in_utf_16() {
    let vault = Vault::new();
    let id = vault.key_id();
    let write_utf_16 = |name: &str, text: &str| {
        let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        files::write(&vault.path(name), &Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes)));
    };
    write_utf_16("key", str::from_utf8(&files::read(&vault.path("key"))).unwrap());
    assert_eq!(vault.key_id(), id);
    write_utf_16("settings", "# für\nnode_id = 2\n");
    let check = || {
        let settings = format!("--config={}", vault.path("settings").display());
        vault.launch_cold("data", "key").arg(&settings).arg("--check-config").run()
    };
    check().expect_code(0);
    vault.offline("key new @key").expect_code(0);
    assert_eq!(vault.offline("key list @key").json_with_code(0)["key_ids"][1], id);
    files::write(&vault.path("settings"), b"# f\xfcr");
    check().fails_with_code(2, &["save it as UTF-8"]);
}

/// Catches: a plain byte or name in the target; a second backup that copies everything; an old key that stops working.
#[tokio::test(flavor = "multi_thread")]
async fn backups_show_nothing_stay_incremental_and_are_restored() {
    let vault = Vault::new();
    let (node, first) = vault.backed_up().await;
    let create = |target: &str| vault.run(&node.listen, &format!("backup create {target}")).json_with_code(0);
    create("@plain --init");
    assert!(vault.reveals_secret("plain") && !vault.reveals_secret("backups"));
    // The names of plain parts are hashes of their contents.
    let plain_names = vault.objects("plain/files").into_iter().map(|(name, _)| name).collect::<String>();
    for (name, _) in vault.objects("backups/files") {
        let (folder, part) = name.split_once('/').unwrap();
        assert!(!plain_names.contains(folder) && !plain_names.contains(part), "{name}");
    }
    let copied = |target| create(target)["copied_bytes"].as_u64().unwrap();
    // The manifest grows meanwhile.
    assert!(copied("@backups --key-file @key") < copied("@plain") + (64 << 10));

    vault.offline("key new @key").expect_code(0);
    let with_new_key = create("@backups --key-file @key");
    assert_eq!(with_new_key["copied_bytes"], with_new_key["bytes"]);
    vault.offline("backup verify @backups --key-file @key").expect_code(0);
    let at = first["backup"].as_str().unwrap();
    vault.offline(&format!("restore @backups --at {at} --key-file @key --data-dir @restored")).expect_code(0);
    check(&Node::start(&vault.path("restored"))).await;

    assert_eq!(vault.offline("backup list @backups").json_with_code(0)[2]["key_id"], vault.key_id());
    let pruned = vault.offline("backup prune @backups --keep 1 --yes").json_with_code(0);
    assert!(pruned["deleted_objects"].as_u64() > Some(0), "{pruned}");
    let empty = Node::start(&vault.path("empty"));
    vault.run(&empty.listen, &format!("restore @backups --key-file @key --prefix {PLANTED}/")).expect_code(0);
    check(&empty).await;
}

/// Catches: a missing key that counts as damage; a target with both kinds of backups.
#[tokio::test(flavor = "multi_thread")]
async fn backup_without_its_key_is_no_damage() {
    let vault = Vault::new();
    let (node, _) = vault.backed_up().await;
    let id = vault.key_id();
    for option in ["", "--key-file @other-key"] {
        for command in
            ["backup verify @backups", "restore @backups --data-dir @new", "restore @backups --prefix a"]
        {
            let ended = vault.run(&node.listen, &format!("{command} {option}"));
            assert!(ended.stderr.contains(&id) && !ended.stderr.contains("damage"), "{ended:?}");
            ended.expect_code(1);
        }
    }
    vault.run(&node.listen, "backup create @backups").fails_with_code(1, &[&id, "--key-file"]);
    vault.run(&node.listen, "backup create @plain --init").expect_code(0);
    vault.run(&node.listen, "backup create @plain --key-file @key").fails_with_code(1, &["new target"]);
    assert_eq!([vault.objects("backups/backups").len(), vault.objects("plain/backups").len()], [1, 1]);
}

/// Catches: a change that a writer of the target can make without the key, and that a restore accepts.
#[tokio::test(flavor = "multi_thread")]
async fn each_changed_object_of_a_backup_is_refused() {
    let vault = Vault::new();
    let (node, _) = vault.backed_up().await;
    vault.run(&node.listen, "backup create @plain --init").expect_code(0);
    let refuses = |name: &str, bytes: &[u8], code| {
        let path = vault.path("backups").join(name);
        let intact = files::read(&path);
        files::write(&path, bytes);
        vault.offline("backup verify @backups --key-file @key").expect_code(code);
        vault.offline("restore @backups --key-file @key --data-dir @new").expect_code(code);
        assert!(!vault.path("new").exists());
        files::write(&path, &intact);
    };
    let objects = vault.objects("backups");
    let mut segments = objects.iter().filter(|(name, _)| name.contains(".seg-"));
    let (name, part) = segments.next().unwrap();
    let mut flipped = part.clone();
    flipped[100_000] ^= 1;
    let (_, plain_part) =
        vault.objects("plain").into_iter().find(|(name, _)| name.contains(".seg-")).unwrap();
    for bytes in
        [&flipped[..], &part[..part.len() - 1], &part[..32 << 10], &segments.next().unwrap().1, &plain_part]
    {
        refuses(name, bytes, 6);
    }

    let (catalogue, bytes) = objects.iter().find(|(name, _)| name.starts_with("backups/")).unwrap();
    let document = str::from_utf8(bytes).unwrap().lines().next().unwrap();
    assert!(catalogue_with(document) == *bytes);
    let without_stream = format!("{}}}", document.split_once(",\"encrypted\"").unwrap().0);
    let with_later_field = format!("{},\"groups\":[]}}", &document[..document.len() - 1]);
    for edited in [document.replace("\"revision\":", "\"revision\":1"), without_stream, with_later_field] {
        refuses(catalogue, &catalogue_with(&edited), 6);
    }
    refuses(catalogue, &vault.objects("plain/backups")[0].1, 1);
    let renamed = vault.path("backups/backups/29991224T101530Z-3f9c");
    files::write(&renamed, bytes);
    vault.offline("restore @backups --key-file @key --data-dir @new").fails_with_code(6, &["renamed"]);
    files::remove(&renamed);

    // The next backup brings a deleted object back under its name, which mends the first one.
    files::remove(&vault.path("backups").join(name));
    vault.run(&node.listen, "backup create @backups --key-file @key").expect_code(0);
    vault.offline("backup verify @backups --key-file @key").expect_code(0);
}

/// Catches: a format that only kvnode can read.
#[tokio::test(flavor = "multi_thread")]
async fn tink_decrypts_a_part_of_a_backup() {
    if !Command::new("python3")
        .args(["-c", "import tink.streaming_aead"])
        .output()
        .is_ok_and(|ended| ended.status.success())
    {
        return report_skipped("there is no Tink for Python");
    }
    let vault = Vault::new();
    let (node, _) = vault.backed_up().await;
    vault.run(&node.listen, "backup create @plain --init").expect_code(0);
    let first_segment =
        |target| vault.objects(target).into_iter().find(|(name, _)| name.contains(".seg-")).unwrap();
    let (name, _) = first_segment("backups");
    let decrypted = Command::new("sh")
        .args(["-c", r#"python3 "$0" decrypt ../key "$1" <"$1""#])
        .args([concat!(env!("CARGO_MANIFEST_DIR"), "/tink/streams.py"), &name])
        .current_dir(vault.path("backups"))
        .output()
        .unwrap();
    assert!(decrypted.stdout == first_segment("plain").1, "{}", String::from_utf8_lossy(&decrypted.stderr));
}

/// Catches: a plain byte in the storage; a tool, a copy or a backup that cannot read encrypted cold files.
#[tokio::test(flavor = "multi_thread")]
async fn cold_files_show_nothing_and_all_tools_read_them() {
    let vault = Vault::new();
    let launch = vault.launch_cold("data", "key").setting("require_tokens", false);
    let node = launch
        .setting("s3.access_key", "owner")
        .setting("s3.secret_key", format!("{PLANTED}-password"))
        .start();
    fill(&node).await;
    wait_until_cold(&node, 2 << 20);
    vault.run(&node.listen, "checkpoint @checkpoint").expect_code(0);
    vault.run(&node.listen, "backup create @backups --init --key-file @other-key").expect_code(0);
    assert!(!vault.reveals_secret("store") && !vault.reveals_secret("backups"));
    assert_eq!(
        vault.offline("cold holds --cold @store").json_with_code(0)["holds"].as_array().unwrap().len(),
        1
    );
    node.terminate().expect_code(0);

    let get = format!("get {} --data-dir @data", item(1).0);
    for command in [
        "check --data-dir @data",
        "vlog verify --data-dir @data",
        &get,
        "repair @data --into @repaired --whole-log",
    ] {
        for option in ["", "--cold-key-file @other-key"] {
            let ended = vault.offline(&format!("{command} --cold @store {option}"));
            assert!(ended.stderr.contains(&vault.key_id()), "{command}: {ended:?}");
            ended.expect_code(1);
        }
        vault.offline(&format!("{command} --cold @store --cold-key-file @key")).expect_code(0);
    }
    vault
        .offline(
            "restore @backups --key-file @other-key --data-dir @restored --cold @store --cold-key-file @key",
        )
        .expect_code(0);
    for data in ["checkpoint", "repaired", "restored", "data"] {
        let node = vault.launch_cold(data, "key").setting("require_tokens", false).start();
        check(&node).await;
        vault.run(&node.listen, "cold recall --all").expect_code(0);
        check(&node).await;
    }
}

/// Catches: a node that does not start without its key, takes its objects for damaged, or changes them; a backup that waits.
#[tokio::test(flavor = "multi_thread")]
async fn node_without_its_key_starts_heals_nothing_and_names_the_key() {
    let vault = Vault::new();
    let node = vault.launch_cold("data", "key").start();
    fill(&node).await;
    wait_until_cold(&node, 2 << 20);
    node.terminate().expect_code(0);
    let objects = vault.objects("store");
    let id = vault.key_id();
    for key_file in ["", "other-key"] {
        let node = vault.launch_cold("data", key_file).setting("s3.disks_are_encrypted", true).start();
        let run = |line: &str| vault.run(&node.listen, line);
        run("put local value").expect_code(0);
        run(&format!("--timeout=2 get {}", item(1).0)).fails_with_code(7, &["denied"]);
        let status = || serde_json::from_slice::<Value>(&run("cold status").stdout).unwrap();
        let status = wait().block_until(status, |now| now["problems"][0]["kind"] == "cold-denied");
        assert!(status.to_string().contains(&id) && status["problems"][1].is_null(), "{status}");
        run("verify --cold").fails_with_code(1, &[&id]);
        run("backup create @backups --init").fails_with_code(1, &[&id, "cold.key_file"]);
        run("scrub run").expect_code(0);
        let log = node.terminate().stderr;
        assert!(log.contains(&id) && !log.contains("damage"), "{log}");
        assert_eq!(log.contains("cold files are not encrypted"), key_file.is_empty(), "{log}");
    }
    assert!(vault.objects("store") == objects);
    check(&vault.launch_cold("data", "key").start()).await;
}

/// Catches: a change of the catalogue or of a context, after which existing backups cannot be read.
#[test]
fn recorded_backup_is_restored() {
    let vault = Vault::new();
    let tests = env!("CARGO_MANIFEST_DIR");
    files::make_link(&format!("{tests}/tests/compatibility/encrypted-backup"), &vault.path("recorded"));
    files::make_link(&format!("{tests}/tink/test.key"), &vault.path("test-key"));
    vault.offline("restore @recorded --key-file @test-key --data-dir @restored").expect_code(0);
    let value = kvadmin(NO_NODE, ["get", "greeting", "--data-dir", vault.path("restored").to_str().unwrap()]);
    assert_eq!(value.expect_code(0), "hello");
}
