//! Backups with faults: damaged catalogues, unsuitable directories, nodes that end.
//! `stdout(0)`, `json(0)` and `failure(1)` also check the exit code, which is their argument.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, SystemTime};

use kv_api::Limits;
use kv_testkit::wait;
use kv_vfs::{RealVfs, Vfs as _};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::node::Node;
use crate::run::{Run, command, finish, kvadmin, without_node};

/// A directory with backups.
struct Backups {
    dir: TempDir,
    node: Node,
}

impl Backups {
    /// Creates this number of backups.
    fn new(count: usize) -> Self {
        let backups = Self { dir: tempfile::tempdir().unwrap(), node: Node::start(Limits::default()) };
        for number in 0..count {
            let init = (number == 0).then_some("--init");
            let target = backups.target();
            kvadmin(&backups.node, ["backup", "create", &*target].into_iter().chain(init)).stdout(0);
        }
        backups
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn target(&self) -> String {
        self.path("backups").to_str().unwrap().to_owned()
    }

    /// Returns the names of the backups, oldest first.
    fn names(&self) -> Vec<String> {
        names(&self.path("backups/backups"))
    }

    /// Adds a copy of the newest backup with another cluster and a later time. Returns its name.
    fn add_other_cluster(&self) -> String {
        let old = self.names().pop().unwrap();
        let new = format!("2999{}", &old[4..]);
        self.copy_catalogue(&old, &new, |catalogue| {
            // The cluster id of the test node consists of 16 bytes with the value 7.
            let id = catalogue["cluster_id"].as_str().unwrap().replace(&"07".repeat(16), &"1a".repeat(16));
            catalogue["cluster_id"] = json!(id);
        });
        new
    }

    /// Changes the catalogue of the newest backup, and gives the backup this name.
    fn rewrite_newest(&self, name: &str, change: impl FnOnce(&mut Value)) {
        let old = self.names().pop().unwrap();
        self.copy_catalogue(&old, name, change);
        if old != name {
            fs::remove_file(self.path("backups/backups").join(old)).unwrap();
        }
    }

    fn copy_catalogue(&self, from: &str, to: &str, change: impl FnOnce(&mut Value)) {
        let folder = self.path("backups/backups");
        let text = fs::read_to_string(folder.join(from)).unwrap();
        let mut catalogue: Value = serde_json::from_str(text.lines().next().unwrap()).unwrap();
        catalogue["backup"] = json!(to);
        change(&mut catalogue);
        let checksum = xxhash_rust::xxh3::xxh3_128(catalogue.to_string().as_bytes());
        fs::write(folder.join(to), format!("{catalogue}\n{checksum:032x}\n")).unwrap();
    }

    fn run(&self, command: &str) -> Run {
        without_node(command.split(' ').chain([&*self.target()]))
    }

    fn restore(&self, into: &str) -> Run {
        without_node(["restore", &*self.target(), "--data-dir", self.path(into).to_str().unwrap()])
    }
}

fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name());
    let mut names: Vec<String> = entries.map(|name| name.into_string().unwrap()).collect();
    names.sort_unstable();
    names
}

/// Catches: one damaged catalogue that hides all other backups; a restore of an older backup that the user
/// did not choose; the advice to delete a catalogue, which loses the backup.
#[test]
fn a_damaged_catalogue_hides_no_other_backup() {
    let backups = Backups::new(3);
    let names = backups.names();
    fs::write(backups.path("backups/backups").join(&names[2]), "damaged").unwrap();

    let run = backups.run("backup list");
    assert!(run.stderr.contains(&names[2]), "{}", run.stderr);
    let text = run.stdout(6);
    assert!(text.contains(&names[0]) && text.contains(&names[1]) && !text.contains(&names[2]), "{text}");
    let listed = backups.run("backup list -o json").json(6);
    let fields = |entry: &Value| entry.as_object().unwrap().keys().cloned().collect::<Vec<_>>();
    let listed = listed.as_array().unwrap();
    assert_eq!(listed.iter().map(|entry| entry["backup"].clone()).collect::<Vec<_>>(), names);
    assert!(listed.iter().all(|entry| fields(entry) == fields(&listed[0])), "{listed:?}");
    assert_eq!((&listed[1]["damage"], &listed[2]["revision"]), (&json!(null), &json!(null)));
    assert!(listed[2]["damage"].as_str().unwrap().contains("catalogue is damaged"));

    let refused = backups.restore("new").failure(6);
    assert!(refused.contains("choose another with --at") && refused.contains(&names[1]), "{refused}");
    assert_eq!(self::names(backups.dir.path()), ["backups"]);

    let run = backups.run("backup verify");
    assert!(run.stderr.contains("deleting the catalogue deletes the backup"), "{}", run.stderr);
    assert!(!run.stderr.contains("delete the listed objects"), "{}", run.stderr);
    run.stdout(6);
}

/// Catches: backups that are written into the data directory of a node, which does not know the files.
#[test]
fn a_data_directory_takes_no_backups() {
    let backups = Backups::new(1);
    backups.restore("data").stdout(0);
    std::os::unix::fs::symlink(backups.path("data"), backups.path("link")).unwrap();
    let before = names(&backups.path("data"));
    for target in [
        "data",
        "data/backups",
        "data/more/backups",
        "link/backups",
        "missing/../data/backups",
        "link/../data/x",
    ] {
        let target = backups.path(target);
        let refused = kvadmin(&backups.node, ["backup", "create", target.to_str().unwrap()]).failure(1);
        assert!(refused.contains("is the data directory of a node"), "{refused}");
    }
    // Other commands that create directories.
    let (data, new) = (backups.path("data"), backups.path("missing/../data/new"));
    let (data, new) = (data.to_str().unwrap(), new.to_str().unwrap());
    for args in [
        ["restore", &*backups.target(), "--data-dir", new],
        ["repair", data, "--into", new],
        ["export", new, "--prefix", "tree/"],
    ] {
        let refused = kvadmin(&backups.node, args).failure(1);
        assert!(refused.contains("is the data directory of a node"), "{refused}");
    }
    assert_eq!(names(&backups.path("data")), before);
    assert!(!backups.path("missing").exists());
    // The file `CURRENT` alone makes no data directory: it may belong to another program.
    fs::write(backups.path("CURRENT"), "").unwrap();
    kvadmin(&backups.node, ["backup", "create", &*backups.target()]).stdout(0);
}

/// Catches: a backup that says nothing while it waits for a node that has ended.
#[test]
fn a_backup_tells_when_the_node_stops_answering() {
    let mut backups = Backups::new(0);
    backups.node.stop();
    let mut command = command(&backups.node);
    // At this rate, the backup lasts long enough to stop the node after the first file.
    command.args(["backup", "create", &*backups.target(), "--init", "--rate", "512", "--timeout", "20"]);
    let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    let mut wait_for_announcement =
        || lines.any(|line| line.contains("no node answers at") && line.contains("up to 20 s"));
    assert!(wait_for_announcement(), "no message at the start");
    backups.node.start_again();
    let has_files = || {
        assert!(child.try_wait().unwrap().is_none(), "the backup has ended");
        backups.path("backups/files").exists()
    };
    wait().block_until(has_files, |has_files| *has_files);
    backups.node.stop();
    assert!(wait_for_announcement(), "no message after the node has ended");
    child.kill().unwrap();
    child.wait().unwrap();
}

/// Catches: the advice to delete a directory to which another restore writes.
#[test]
fn a_restore_does_not_disturb_another_one() {
    let backups = Backups::new(1);
    let work = backups.path("new.tmp");
    fs::create_dir(&work).unwrap();
    let refused = backups.restore("new").failure(1);
    assert!(refused.contains("another restore may be running") && refused.contains("delete it"), "{refused}");
    let lock = RealVfs.lock(&work.join("LOCK"), "kvadmin restore, pid 5").unwrap();
    let refused = backups.restore("new").failure(1);
    assert!(refused.contains("another restore may be running: kvadmin restore, pid 5"), "{refused}");
    assert!(!refused.contains("delete"), "{refused}");
    assert_eq!(names(&work), ["LOCK"]);
    drop(lock);
    fs::remove_dir_all(&work).unwrap();
    backups.restore("new").stdout(0);
    assert_eq!(names(backups.dir.path()), ["backups", "new"]);
}

/// Catches: a restore that takes the data of another cluster, because its backup is newer.
#[test]
fn a_restore_does_not_guess_the_cluster() {
    let backups = Backups::new(2);
    let own = backups.names().pop().unwrap();
    let other = backups.add_other_cluster();
    let refused = backups.restore("new").failure(2);
    let choices = format!("--at: {other} of cluster 1a1a1a1a, {own} of cluster 07070707");
    assert!(refused.contains(&choices), "{refused}");
    assert_eq!(names(backups.dir.path()), ["backups"]);
    let listed = backups.run("backup list").stdout(0);
    assert!(listed.contains(&format!("{other}  1a1a1a1a  ")), "{listed}");
    let (target, new) = (backups.target(), backups.path("new"));
    let args = ["restore", &target, "--data-dir", new.to_str().unwrap(), "--at", &own];
    assert!(without_node(args).stdout(0).contains(&own));
}

/// Catches: a wrong path whose verification succeeds, so that a missing backup is noticed too late.
#[test]
fn a_target_without_backups_is_not_intact() {
    let backups = Backups::new(0);
    fs::create_dir(backups.path("backups")).unwrap();
    for command in ["backup verify", "backup prune --keep 1"] {
        let failed = backups.run(command).failure(4);
        assert!(failed.contains("there is no backup"), "{failed}");
    }
    backups.run("backup list").stdout(0);
}

/// Catches: nightly backups that go to the system disk, because the disk for backups is not mounted; and a script that
/// names a new directory each night, and is refused.
#[test]
fn a_missing_directory_is_refused_only_if_its_disk_may_be_missing() {
    let backups = Backups::new(0);
    let create = |target: &str, more: &[&str]| {
        let mut command = command(&backups.node);
        finish(command.args(["backup", "create", target]).args(more).current_dir(backups.dir.path()), b"")
    };
    // An empty directory is what a mount point looks like without its disk.
    for target in ["backups", &backups.target(), "disk/backups"] {
        let refused = create(target, &[]).failure(1);
        assert!(refused.contains("is the disk mounted?") && refused.contains("--init"), "{refused}");
    }
    assert!(names(backups.dir.path()).is_empty());
    create("backups", &["--init"]).stdout(0);
    let refused = create("backups", &["--init"]).failure(1);
    assert!(refused.contains("has backups already"), "{refused}");
    let next = create("backups", &[]);
    assert!(!next.stderr.contains("has no backup yet"), "{}", next.stderr);
    next.stdout(0);
    assert_eq!(backups.names().len(), 2);

    fs::create_dir(backups.path("empty")).unwrap();
    for target in ["disk/backups", "empty/backups"] {
        assert!(create(target, &[]).failure(1).contains("is the disk mounted?"));
    }
    for target in ["monday", backups.path("tuesday/").to_str().unwrap(), "empty"] {
        let first = create(target, &[]);
        assert!(first.stderr.contains("has no backup yet"), "{}", first.stderr);
        first.stdout(0);
    }
    assert_eq!(names(backups.dir.path()), ["backups", "empty", "monday", "tuesday"]);
}

/// Catches: prunes that delete the nights after one backup with a clock in the future; a restore that takes this backup
/// for the newest one; commands that do not name it.
#[test]
fn a_backup_from_the_future_is_named_and_displaces_no_other() {
    const DAY: u64 = 86_400;
    let backups = Backups::new(1);
    let future = backups.names()[0].replacen('2', "3", 1);
    backups.rewrite_newest(&future, |catalogue| catalogue["created"] = json!(40_000_000_000_u64));
    for command in ["backup list", "backup prune --keep-daily 3"] {
        assert!(backups.run(command).stderr.contains(&format!("backup {future} is dated")), "{command}");
    }
    for night in 0..5 {
        let created = kvadmin(&backups.node, ["backup", "create", &*backups.target()]);
        assert_eq!(created.stderr.contains(&future), night == 0, "{}", created.stderr);
        let name = backups.names().pop().unwrap();
        assert!(created.stdout(0).contains(&name), "the new backup must have the greatest name");
        backups.rewrite_newest(&name, |catalogue| {
            catalogue["created"] = json!(catalogue["created"].as_u64().unwrap() - (5 - night) * DAY);
        });
        let pruned = backups.run("backup prune --keep-daily 3");
        assert!(pruned.stderr.contains(&future) && pruned.stderr.contains("clock"), "{}", pruned.stderr);
        pruned.stdout(0);
        assert_eq!(backups.names().len() as u64, 1 + (night + 1).min(3));
    }
    let newest = backups.names().pop().unwrap();
    assert!(backups.restore("new").stdout(0).contains(&newest));
    backups.run("backup prune --keep 1").stdout(0);
    assert_eq!(backups.names(), [newest]);
    assert!(backups.run("backup list").stderr.contains("later time in its name"));
}

/// Catches: backups in a local directory `s3:`, because a slash was missing.
#[test]
fn a_url_without_a_slash_is_refused() {
    let backups = Backups::new(0);
    let mut command = command(&backups.node);
    command.args(["backup", "create", "s3:/bucket/path"]).current_dir(backups.dir.path());
    let refused = finish(&mut command, b"").failure(2);
    assert!(refused.contains("write s3://bucket/path"), "{refused}");
    assert!(names(backups.dir.path()).is_empty());
}

/// Catches: a typo that turns encryption or pruning off; a backup beside its target, whose name has a line end; a pod that
/// cannot run the program, because Kubernetes has a service `kvadmin`.
#[test]
fn slips_in_the_variables_of_the_job_are_refused() {
    let backups = Backups::new(1);
    let run = |variables: &[(&str, &str)]| {
        let mut command = command(&backups.node);
        command.args(["backup", "run"]).env("KVADMIN_BACKUP_TARGET", backups.target());
        finish(command.envs(variables.iter().copied()), b"")
    };
    for (name, value, why) in [
        ("KVADMIN_KEYFILE", "key", "KVADMIN_KEYFILE is unknown"),
        ("KVADMIN_BACKUP_KEEP_DAYLY", "7", "KVADMIN_BACKUP_KEEP_DAILY"),
        ("KVADMIN_KEY_FILE", "", "is empty"),
        ("KVADMIN_BACKUP_TARGET", &format!("{}\n", backups.target()), "line end"),
    ] {
        let refused = run(&[(name, value)]).failure(2);
        assert!(refused.contains(why), "{refused}");
    }
    assert_eq!((names(backups.dir.path()).len(), backups.names().len()), (1, 1));
    let links =
        ["KVADMIN_SERVICE_HOST", "KVADMIN_SERVICE_PORT", "KVADMIN_PORT", "KVADMIN_WEB_PORT_80_TCP_ADDR"];
    run(&links.map(|name| (name, "10.0.0.1"))).stdout(0);
}

/// Catches: a restore or a repair that copies everything, and then cannot replace a link.
#[test]
fn a_link_is_no_new_directory() {
    let backups = Backups::new(1);
    backups.restore("data").stdout(0);
    fs::create_dir(backups.path("real")).unwrap();
    for (target, link) in [("real", "link"), ("nowhere", "dangling")] {
        std::os::unix::fs::symlink(backups.path(target), backups.path(link)).unwrap();
    }
    let before = names(backups.dir.path());
    let refused = backups.restore("link/").failure(1);
    assert!(refused.contains("is a symbolic link") && refused.contains("/real"), "{refused}");
    assert!(backups.restore("dangling").failure(1).contains("is a symbolic link"));
    let (data, link) = (backups.path("data"), backups.path("dangling"));
    let repair = ["repair", data.to_str().unwrap(), "--into", link.to_str().unwrap()];
    assert!(without_node(repair).failure(1).contains("is a symbolic link"));
    assert_eq!(names(backups.dir.path()), before);
    backups.restore("real").stdout(0);
}

/// Catches: a failed restore that leaves its files, for instance on a full disk.
#[test]
fn a_failed_restore_leaves_nothing() {
    let backups = Backups::new(1);
    let files = backups.path("backups/files");
    let folder = files.join(names(&files).last().unwrap());
    fs::remove_file(folder.join(&names(&folder)[0])).unwrap();
    let failed = backups.restore("new").failure(6);
    assert!(failed.contains("the object is missing") && !failed.contains("new.tmp"), "{failed}");
    assert_eq!(names(backups.dir.path()), ["backups"]);
}

/// Catches: a restore that replaces newer values without a question, or writes what the cluster already has; one that
/// leaves a copy of the backup.
#[test]
fn a_prefix_is_restored_to_the_running_cluster() {
    let backups = Backups::new(1);
    fs::create_dir(backups.path("temp")).unwrap();
    let restore = |prefix: &str, more: &[&str]| {
        let (target, temp) = (backups.target(), backups.path("temp"));
        let args =
            ["restore", &*target, "--prefix", prefix, "-o", "json", "--temp-dir", temp.to_str().unwrap()];
        kvadmin(&backups.node, args.iter().chain(more))
    };
    // Written, replaced, unchanged, different.
    let counts = |run: Run, code: i32| {
        let json = run.json(code);
        ["written", "replaced", "unchanged", "different"].map(|field| json[field].as_u64().unwrap())
    };
    let apple = || backups.node.value("fruit/apple").unwrap();
    backups.node.put("fruit/pear", "yellow".repeat(500));
    backups.node.put("fruit/plum", "blue");
    assert_eq!(counts(restore("fruit/", &["--dry-run"]), 0), [1, 0, 1, 0]);
    assert_eq!(backups.node.keys().len(), 2);
    assert_eq!(counts(restore("fruit/", &[]), 0), [1, 0, 1, 0]);
    assert_eq!(apple(), "green");
    assert_eq!(counts(restore("fruit/", &[]), 0), [0, 0, 2, 0]);

    backups.node.put("fruit/apple", "red");
    let kept = restore("fruit/", &[]);
    assert!(kept.stderr.contains("--overwrite"), "{}", kept.stderr);
    assert_eq!((counts(kept, 1), apple()), ([0, 0, 1, 1], "red".into()));
    assert_eq!(counts(restore("fruit/", &["--overwrite"]), 0), [0, 1, 1, 0]);
    assert_eq!((apple(), backups.node.value("fruit/plum").unwrap()), ("green".into(), "blue".into()));
    assert!(restore("nuts/", &[]).failure(4).contains("no key with the prefix 'nuts/'"));
    assert_eq!(names(&backups.path("temp")), [""; 0]);
    assert!(backups.run("restore").failure(2).contains("--data-dir"));
}

/// Catches: a batch without conditions; a refused batch whose other keys are left out.
#[test]
fn restore_keeps_a_value_that_is_written_after_its_comparison() {
    let backups = Backups::new(1);
    backups.node.state().racing_put = Some(("fruit/apple".into(), "red".into()));
    let json = kvadmin(&backups.node, ["restore", &*backups.target(), "--prefix=fruit/", "-ojson"]).json(1);
    assert_eq!([&json["written"], &json["different"]], [1, 1]);
    assert_eq!(backups.node.value("fruit/apple").unwrap(), "red");
    assert_eq!(backups.node.value("fruit/pear").unwrap(), "yellow".repeat(500));
}

/// Catches: the lease of a killed prune that holds up all backups until its date, which a wrong clock has set.
#[test]
fn a_lease_from_the_future_expires() {
    let backups = Backups::new(1);
    let (lease, now) = (backups.path("backups/running/prune-1"), SystemTime::now());
    fs::create_dir_all(lease.parent().unwrap()).unwrap();
    fs::write(&lease, "another machine").unwrap();
    fs::File::open(&lease).unwrap().set_modified(now + Duration::from_secs(365 * 86_400)).unwrap();
    backups.run("backup prune --keep 1").stdout(0);
    // It may belong to a running prune, so it lasts as long as one that was written just now.
    let modified = fs::metadata(&lease).unwrap().modified().unwrap();
    assert!(modified <= SystemTime::now() && modified + Duration::from_secs(5) > now, "{modified:?}");
    assert_eq!(fs::read(&lease).unwrap(), b"another machine");
}

/// Catches: restored files that belong to root, so that the service cannot read them.
#[test]
fn restored_files_belong_to_the_owner_of_the_replaced_directory_or_of_the_one_above() {
    use std::os::unix::fs::{MetadataExt as _, chown};
    let backups = Backups::new(1);
    let home = backups.path("home");
    fs::create_dir_all(home.join("replaced")).unwrap();
    if let Err(error) =
        chown(&home, Some(7), Some(7)).and_then(|()| chown(home.join("replaced"), Some(8), Some(8)))
    {
        let line = format!(
            "skipped: {}: only root can create files of other users: {error}\n",
            std::thread::current().name().unwrap()
        );
        std::io::Write::write_all(&mut std::io::stderr(), line.as_bytes()).unwrap();
        return;
    }
    backups.restore("home/new").stdout(0);
    backups.restore("home/replaced").stdout(0);
    let (new, into) = (home.join("new"), home.join("repaired"));
    without_node(["repair", new.to_str().unwrap(), "--into", into.to_str().unwrap()]).stdout(0);
    for (dir, owner) in [("new", 7), ("replaced", 8), ("repaired", 7)] {
        let dir = home.join(dir);
        let files = names(&dir).into_iter().map(|name| dir.join(name));
        for path in files.chain([dir.clone()]) {
            assert_eq!(fs::metadata(&path).unwrap().uid(), owner, "{}", path.display());
        }
    }
}

/// Catches: the advice to delete the intact backup of a newer program; such a backup that hides the others.
#[test]
fn a_catalogue_of_a_newer_format_is_no_damage() {
    let backups = Backups::new(2);
    let names = backups.names();
    backups.rewrite_newest(&names[1], |catalogue| catalogue["format"] = json!(99));
    for run in [backups.run("backup prune --keep 1"), backups.restore("data")] {
        let why = run.failure(1);
        assert!(why.contains("upgrade kvadmin") && !why.contains("delete this"), "{why}");
    }
    let listed = backups.run("backup list -o json").json(1);
    assert_eq!(
        json!([listed[0]["backup"], listed[1]["backup"], listed[1]["damage"]]),
        json!([names[0], names[1], null])
    );
    let verified = backups.run("backup verify -o json").json(1);
    assert_eq!(json!([verified["backups"], verified["damages"]]), json!([1, []]));
    assert_eq!(backups.names(), names);
}
