//! The scheduled backup: the shipped jobs, the order of their steps, and the modes of their files.

use std::path::{Path, PathBuf};
use std::process::Command;

use kv_tests::{Launch, NO_NODE, Node, Process, ProcessResult, files, kvadmin, noise, programs, wait};
use kv_vfs::{RealVfs, Vfs as _};

use crate::bit_rot::damage_value;
use crate::cold;

const UNIT: &str = include_str!("../../../deploy/debian/kvnode-backup.service");
const COMPOSE: &str = include_str!("../../../deploy/compose.yaml");
const CRON_JOB: &str = include_str!("../../../deploy/kubernetes-backup.yaml");
const SETTINGS: &str = include_str!("../../../deploy/backup.env.example");

/// Returns the command line that follows `start` in a file of `deploy`, with only the variables that the job has there.
fn shipped(file: &str, start: &str, node: &Node, target: &Path) -> Command {
    let line = file.lines().find_map(|line| line.trim().strip_prefix(start)).unwrap();
    let mut words = line.split([' ', ',', '[', ']']).filter(|word| !word.is_empty());
    assert!(words.next().unwrap().ends_with("kvadmin"));
    let mut command = Command::new(&programs().kvadmin);
    command.args(words).env_clear().env("KVNODE_DATA_DIR", &node.dir).env("KVADMIN_ENDPOINTS", &node.listen);
    let examples = SETTINGS.lines().filter_map(|line| line.trim_start_matches('#').split_once('='));
    command.envs(examples.filter(|(name, _)| name.starts_with("KVADMIN_BACKUP_")));
    command.env("KVADMIN_BACKUP_TARGET", target);
    command
}

/// Returns the command of the systemd unit.
pub(crate) fn unit(node: &Node, target: &Path) -> Command {
    shipped(UNIT, "ExecStart=", node, target)
}

/// Lets the job read no old part again.
const NO_REREAD: (&str, &str) = ("KVADMIN_BACKUP_REREAD_RUNS", "1000000000");

/// Returns the objects with the parts of tables.
fn tables(target: &Path) -> Vec<PathBuf> {
    let objects = files::tree(&target.join("files")).into_iter().filter(|(_, bytes)| bytes.is_some());
    let objects = objects.map(|(name, _)| name).filter(|name| name.to_str().unwrap().contains(".sst"));
    objects.map(|name| target.join("files").join(name)).collect()
}

fn add_table(node: &Node, key: &str) {
    node.kvadmin(["put", key, "value"]).expect_code(0);
    node.kvadmin(["flush"]).expect_code(0);
}

fn run(command: &mut Command) -> ProcessResult {
    command.output().unwrap().into()
}

fn backups(target: &Path) -> Vec<String> {
    files::names(&target.join("backups"))
}

fn has_text(target: &Path, text: &str) -> bool {
    files::tree(target).values().flatten().any(|bytes| String::from_utf8_lossy(bytes).contains(text))
}

fn notes(node: &Node) -> String {
    node.kvadmin(["cluster", "health"]).expect_code(0)
}

/// Catches: a flag or a variable in `deploy` that `kvadmin` does not know; a job that does not find the node's token; the
/// name of a target on a page that needs no token; a request without the token, which the audit log shows as a refusal.
#[test]
fn shipped_jobs_back_up_a_closed_node() {
    let dir = tempfile::tempdir().unwrap();
    let target = dir.path().join("hidden-place");
    let launch = Launch::new(&dir.path().join("data")).setting("s3.access_key", "app");
    let node = launch.setting("s3.secret_key", "correct horse").start();
    run(unit(&node, &target).env("KVADMIN_BACKUP_TARGET", "")).expect_code(2);
    let steps = run(&mut unit(&node, &target)).expect_code(0);
    assert!(steps.contains(": 0 damaged") && steps.contains("(last, daily, weekly, monthly)"), "{steps}");
    run(&mut shipped(CRON_JOB, "command: ", &node, &target)).expect_code(0);
    let mut container = Process::spawn(&mut shipped(COMPOSE, "entrypoint: ", &node, &target));
    while !container.line().unwrap().ends_with("objects deleted") {}
    assert!(container.is_running(), "Compose would start the next backup at once");
    container.terminate().expect_code(143);
    assert_eq!(backups(&target).len(), 3);

    let public = node.http_get("/metrics").1 + &node.http_get("/status.json").1;
    assert!(public.contains("one is expected every 24 h") && !public.contains("hidden-place"), "{public}");
    let token = node.dir.join("node-admin.token");
    let shown = |line: &str| {
        node.kvadmin(line.split(' ').chain(["--token-file", token.to_str().unwrap()])).expect_code(0)
    };
    assert!(shown("cluster health").contains(&format!("note: the last backup to {}", target.display())));
    assert!(shown("top").contains("the last backup to target "));
    // After a second, a command checks whether the node answers.
    shown(&format!("backup create {} --init --rate 8KiB", dir.path().join("slow").display()));
    let log = node.terminate().stderr;
    assert!(log.contains("BeginBackup") && !log.contains("access denied"), "{log}");
}

/// Catches: a job that reads all files each night; one that takes a damaged file for verified, because the previous backup
/// has it, too; one that never reads an old file again, and so reports success while no backup can be restored.
#[test]
fn job_copies_new_and_old_files_again_that_decay_in_the_target() {
    let dir = tempfile::tempdir().unwrap();
    let target = dir.path().join("backups");
    let url = target.to_str().unwrap();
    let node = Node::start(&dir.path().join("data"));
    let job =
        |runs: &str| node.kvadmin(["-o", "json", "backup", "run", url, "--keep=2", "--reread-runs", runs]);
    add_table(&node, "first");
    let first = job(NO_REREAD.1).json_with_code(0);
    assert_eq!(first["verify"]["bytes"], first["create"]["bytes"]);
    let second = job(NO_REREAD.1).json_with_code(0);
    assert!(second["verify"]["bytes"].as_u64() < second["create"]["bytes"].as_u64(), "{second}");

    let old = tables(&target);
    add_table(&node, "second");
    node.kvadmin(["backup", "create", url]).expect_code(0);
    let new = tables(&target).into_iter().rfind(|object| !old.contains(object)).unwrap();
    for (object, runs) in [(&new, 1), (&old[0], 3)] {
        let intact = files::read(object);
        files::flip_bit(object, 5);
        let setting = if runs == 1 { NO_REREAD.1.to_owned() } else { runs.to_string() };
        let mut copies = 0;
        for _ in 0..runs {
            let ended = job(&setting);
            copies += ended.stderr.matches("copying again").count();
            ended.expect_code(0);
        }
        assert!(copies == 1 && files::read(object) == intact, "{copies} copies of {}", object.display());
    }
    assert_eq!(backups(&target).len(), 2);
    kvadmin(NO_NODE, ["backup", "verify", url]).expect_code(0);
}

/// Catches: a job whose prune trusts the verification of an earlier night, and deletes the only backup without a decayed file.
#[test]
fn job_keeps_the_backup_that_lacks_a_decayed_file() {
    let dir = tempfile::tempdir().unwrap();
    let target = dir.path().join("backups");
    let url = target.to_str().unwrap();
    let node = Node::start(&dir.path().join("data"));
    let job = || node.kvadmin(["backup", "run", url, "--keep=2", "--reread-runs", NO_REREAD.1]);
    add_table(&node, "first");
    job().expect_code(0);
    let old = tables(&target);
    add_table(&node, "second");
    job().expect_code(0);
    let intact = backups(&target).remove(0);
    files::flip_bit(&tables(&target).into_iter().rfind(|object| !old.contains(object)).unwrap(), 5);
    assert!(job().expect_code(6).contains(&format!("kept {intact} (newer ones have damage)")));
    kvadmin(NO_NODE, ["backup", "verify", url, "--at", &intact]).expect_code(0);
}

/// Catches: a job that begins anew below the mount point of a missing disk, or in a misspelt target, and reports success;
/// advice that does not help.
#[test]
fn job_begins_in_an_empty_target_only_if_the_cluster_has_no_backups() {
    let dir = tempfile::tempdir().unwrap();
    let [target, other] = ["backups", "other"].map(|name| dir.path().join(name));
    let url = target.to_str().unwrap();
    let node = Node::start(&dir.path().join("data"));
    // A failed run leaves a record, but no backup.
    run(&mut unit(&node, &dir.path().join("not/mounted"))).fails_with_code(1, &["--init"]);
    run(&mut unit(&node, &target)).expect_code(0);
    run(&mut unit(&node, &other)).fails_with_code(1, &["is the name right?", "--init", "backup forget"]);
    files::remove_dir(&target);
    run(&mut unit(&node, &target)).fails_with_code(1, &["is the disk mounted?"]);
    node.kvadmin(["backup", "create", url]).fails_with_code(1, &["is the disk mounted?", "--init"]);
    assert_eq!(files::names(dir.path()), ["data"]);
    run(unit(&node, &target).arg("--init")).expect_code(0);
    run(unit(&node, &target).arg("--init")).fails_with_code(1, &["has backups already"]);
    node.kvadmin(["backup", "forget", url]).expect_code(0);
    run(&mut unit(&node, &other)).expect_code(0);
}

/// Catches: a job that ignores its key, or reads all encrypted files each night; a missing key that counts as damage; a wrong
/// key file that displaces the backups of the right one.
#[test]
fn shipped_job_encrypts_and_prunes_nothing_without_its_key() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let target = dir.path().join("backups");
    let node = Node::start(&dir.path().join("data"));
    for name in ["right", "wrong"] {
        node.kvadmin(["key", "new", &path(name)]).expect_code(0);
    }
    node.kvadmin(["put", "planted", "planted"]).expect_code(0);
    node.kvadmin(["flush"]).expect_code(0);
    let job = |key_file: &str| {
        let variables = [("KVADMIN_KEY_FILE", key_file), ("KVADMIN_BACKUP_KEEP", "1"), NO_REREAD];
        run(unit(&node, &target).args(["-o", "json"]).envs(variables))
    };
    let first = job(&path("right")).json_with_code(0);
    assert_eq!(first["verify"]["bytes"], first["create"]["bytes"]);
    assert!(!has_text(&target, "planted"));
    let second = job(&path("right")).json_with_code(0);
    assert!(second["verify"]["bytes"].as_u64() < second["create"]["bytes"].as_u64(), "{second}");

    let before = backups(&target);
    run(&mut unit(&node, &target)).expect_code(1);
    job("").fails_with_code(2, &["KVADMIN_KEY_FILE is empty"]);
    job(&path("missing")).expect_code(2);
    assert_eq!(backups(&target), before);
    let wrong = job(&path("wrong"));
    assert!(wrong.stderr.contains("nothing was deleted"), "{wrong:?}");
    wrong.expect_code(1);
    assert!(backups(&target).starts_with(&before));
}

/// Catches: a backup that the group of its directory can no longer read; one that ignores a stricter umask.
#[test]
fn group_keeps_what_the_umask_gives_it() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("data"));
    for (umask, mode) in [("022", 0o640), ("077", 0o600)] {
        let target = dir.path().join(umask);
        let mut shell = Command::new("sh");
        shell.args(["-c", r#"umask "$1" && exec "$2" backup create --plain "$3""#, "sh", umask]);
        run(shell.arg(&programs().kvadmin).arg(&target).env("KVADMIN_ENDPOINTS", &node.listen))
            .expect_code(0);
        let catalogue = target.join("backups").join(&backups(&target)[0]);
        assert_eq!(RealVfs.permissions(&catalogue).unwrap(), mode);
    }
}

/// Catches: silence about a job whose target has never worked; a late backup that stops a rolling restart; an alert that
/// cannot be ended.
#[test]
fn job_that_never_succeeds_is_missed_until_its_target_is_forgotten() {
    let dir = tempfile::tempdir().unwrap();
    let target = dir.path().join("not/mounted");
    let target = target.to_str().unwrap();
    let node = Node::start(&dir.path().join("data"));
    node.kvadmin(["backup", "create", target, "--every", "1s"]).fails_with_code(1, &["is the disk mounted?"]);
    let late = wait().block_until(|| notes(&node), |notes| notes.contains("is late"));
    assert!(late.contains("healthy\nnote: no backup to "), "{late}");
    node.kvadmin(["backup", "forget", &format!("{target}/")]).expect_code(0);
    assert!(!notes(&node).contains("backup"));
    node.kvadmin(["backup", "forget", target]).fails_with_code(4, &["no record"]);
}

/// Catches: a backup with lost values that looks like any other; a prune that deletes the last intact backup in its favour,
/// whether the node knows of the damage or not, and with or without the key.
#[test]
fn damaged_backup_fails_and_displaces_no_intact_one() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let [plain, encrypted, key] = ["plain", "encrypted", "key"].map(path);
    let launch = Launch::new(&dir.path().join("data")).setting("engine.segment_bytes_min", "32MiB");
    let node = launch.start();
    let create = || node.kvadmin(["-o", "json", "backup", "create", &plain]);
    let job = || node.kvadmin(["backup", "run", &encrypted, "--keep=1", "--key-file", &key]);
    let prune = |target: &str| kvadmin(NO_NODE, ["backup", "prune", target, "--keep=1"]);
    // It is too long for the memory of the log.
    let value = noise(1, 8 << 20);
    files::write(&dir.path().join("value"), &value);
    node.kvadmin(["put", "photo", "--file", &path("value")]).expect_code(0);
    node.kvadmin(["key", "new", &key]).expect_code(0);
    job().expect_code(0);
    create().expect_code(0);
    let intact = [&plain, &encrypted].map(|target| backups(target.as_ref()).remove(0));
    let keeps_intact = |pruned: String, name: &str| {
        assert!(pruned.contains(&format!("kept {name} (newer ones have damage)")), "{pruned}");
    };

    // The log grows, so it is copied again.
    node.kvadmin(["put", "later", "value"]).expect_code(0);
    damage_value(&node.dir, &value);
    create().expect_code(0);
    keeps_intact(prune(&plain).expect_code(6), &intact[0]);
    for count in [2, 3] {
        assert!(job().expect_code(6).contains("copied from the node"));
        assert_eq!(backups(encrypted.as_ref()).len(), count);
    }
    prune(&encrypted).fails_with_code(5, &["--key-file", "--yes"]);
    assert_eq!(backups(encrypted.as_ref()).len(), 3);
    let unchecked = kvadmin(NO_NODE, ["backup", "prune", &encrypted, "--keep=1", "--yes"]);
    keeps_intact(unchecked.expect_code(0), &intact[1]);
    assert!(notes(&node).contains("does not count, because of damage"));

    node.kvadmin(["get", "photo"]).expect_code(6);
    node.kvadmin(["scrub", "run"]).expect_code(6);
    let created = create();
    assert!(created.stderr.contains("node 1 has damage"), "{created:?}");
    assert!(created.stderr.contains("damaged key: photo"), "{created:?}");
    assert_eq!(created.json_with_code(6)["damaged_nodes"][0]["keys"]["values"].as_array().unwrap().len(), 1);
    assert!(job().stderr.contains("damaged key: photo"));
    assert!(!has_text(encrypted.as_ref(), "photo"));
    keeps_intact(prune(&plain).expect_code(6), &intact[0]);
    let listed = kvadmin(NO_NODE, ["-o", "json", "backup", "list", &plain]).json_with_code(0);
    assert_eq!(listed.as_array().unwrap().last().unwrap()["has_damage"], true);
    kvadmin(NO_NODE, ["restore", &plain, "--data-dir", &path("newest")]).expect_code(6);
    kvadmin(NO_NODE, ["check", "--data-dir", &path("newest")]).expect_code(6);
    kvadmin(NO_NODE, ["restore", &plain, "--at", &intact[0], "--data-dir", &path("restored")]).expect_code(0);
    kvadmin(NO_NODE, ["get", "photo", "--data-dir", &path("restored"), "--out", &path("read")])
        .expect_code(0);
    assert!(files::read(&dir.path().join("read")) == value);
}

/// Catches: the secret keys of S3 users in a file that each local user can read.
#[test]
fn copies_in_existing_folders_are_private() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let folders = ["backups", "cold", "restored", "checkpoints"];
    for folder in folders {
        files::make_dir(&dir.path().join(folder), 0o755);
    }
    let launch = Launch::new(&dir.path().join("data")).setting("cold.url", path("cold"));
    let node =
        cold::SETTINGS.into_iter().fold(launch, |launch, (key, value)| launch.setting(key, value)).start();
    node.kvadmin(["bench", "--ops=32", "--value-size=64KiB"]).expect_code(0);
    cold::wait_until_cold(&node, 1 << 20);
    let create = || node.kvadmin(["backup", "create", &path("backups")]);
    assert!(!create().stderr.contains("chmod"));
    node.kvadmin(["checkpoint", &path("checkpoints/monday")]).expect_code(0);
    kvadmin(NO_NODE, ["restore", &path("backups"), "--data-dir", &path("restored")]).expect_code(0);
    // As an earlier version has left it.
    files::make_dir(&dir.path().join("old"), 0o755);
    files::make_dir(&dir.path().join("old/files"), 0o755);
    assert!(node.kvadmin(["backup", "create", &path("old")]).stderr.contains("run chmod o= "));
    node.terminate().expect_code(0);
    for folder in folders.map(|folder| dir.path().join(folder)) {
        let found = files::tree(&folder);
        assert!(!found.is_empty(), "{}", folder.display());
        for file in found.keys().map(|file| folder.join(file)) {
            assert_eq!(RealVfs.permissions(&file).unwrap() & 0o007, 0, "{}", file.display());
        }
    }
}

/// Catches: a shipped job that writes passwords in plain text; an existing target that stops after the upgrade.
#[test]
fn new_target_needs_a_key_or_consent() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("data"));
    let [plain, encrypted, key] = ["plain", "encrypted", "key"].map(|name| dir.path().join(name));
    let without_consent = |target: &Path| {
        let mut command = unit(&node, target);
        command.env_remove("KVADMIN_BACKUP_PLAIN");
        command
    };
    run(&mut without_consent(&plain))
        .fails_with_code(2, &["`kvadmin key new FILE`", "KVADMIN_BACKUP_PLAIN=true"]);
    assert!(!files::names(dir.path()).contains(&"plain".into()));
    run(&mut unit(&node, &plain)).expect_code(0);
    run(&mut without_consent(&plain)).expect_code(0);

    node.kvadmin(["key", "new", key.to_str().unwrap()]).expect_code(0);
    run(without_consent(&encrypted).arg("--init")).expect_code(2);
    run(without_consent(&encrypted).arg("--init").env("KVADMIN_KEY_FILE", &key)).expect_code(0);
}
