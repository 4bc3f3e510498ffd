//! Directories in another mount of the same file system, such as a second volume of a container. Files cannot be
//! linked or renamed between two mounts, although the device is the same.
//!
//! The programs run in a mount namespace of their own. The tests are skipped with a message if the system does not
//! allow that.

use std::path::{Path, PathBuf};
use std::process::Command;

use kv_tests::{Launch, Node, ProcessResult, files, kvadmin, programs};
use tempfile::TempDir;

/// Shell command that mounts the directory `$0` at `$1`, and then runs the rest of its arguments.
const MOUNT_AND_RUN: &str = r#"mount --bind "$0" "$1" && shift && exec "$@""#;

/// A directory `volume`, and the directory `mounted` where programs also see it.
struct Mounts {
    dir: TempDir,
}

impl Mounts {
    /// Returns `None` if directories cannot be mounted here.
    fn new() -> Option<Self> {
        let mounts = Self { dir: tempfile::tempdir().unwrap() };
        for name in ["volume", "mounted"] {
            files::make_dir(&mounts.path(name), 0o700);
        }
        let tried = Command::new("unshare").args(mounts.arguments()).arg("true").output();
        let is_possible = tried.as_ref().is_ok_and(|tried| tried.status.success());
        if !is_possible {
            kv_tests::report_skipped(&format!("cannot mount a directory: {tried:?}"));
        }
        is_possible.then_some(mounts)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns the arguments of `unshare`, without the program to run.
    fn arguments(&self) -> Vec<PathBuf> {
        let options = ["--map-root-user", "--mount", "sh", "-c", MOUNT_AND_RUN].map(PathBuf::from);
        options.into_iter().chain(["volume", "mounted"].map(|name| self.path(name))).collect()
    }
}

/// Catches: a checkpoint that copies all data without a question, and so fills the disk.
#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_in_another_mount_needs_the_permission_to_copy() {
    let Some(mounts) = Mounts::new() else { return };
    let mut launch = Launch::program(Path::new("unshare"), &mounts.path("data"));
    for argument in mounts.arguments() {
        launch = launch.arg(argument);
    }
    let node = launch.arg(&programs().kvnode).start();
    node.client().put("key", vec![7; 100_000]).await.unwrap();
    node.kvadmin(["flush"]).expect_code(0);
    let copy = mounts.path("mounted/copy");
    let copy = copy.to_str().unwrap();
    node.kvadmin(["checkpoint", copy]).fails_with_code(1, &["another mount", "--copy"]);
    assert_eq!(files::names(&mounts.path("volume")), [""; 0]);
    node.kvadmin(["checkpoint", "--copy", copy]).expect_code(0);
    assert!(mounts.path("volume/copy/CURRENT").exists());
    node.terminate().expect_code(0);
}

/// Catches: a first backup that is refused, because the disk is still empty.
#[test]
fn an_empty_volume_takes_a_new_directory_for_backups() {
    let Some(mounts) = Mounts::new() else { return };
    let node = Node::start(&mounts.path("data"));
    let target = mounts.path("mounted/backups");
    let create = ["--endpoints", &node.listen, "backup", "create", "--plain", target.to_str().unwrap()];
    kvadmin(&node.listen, create).fails_with_code(1, &["is the disk mounted?"]);
    let mut mounted = Command::new("unshare");
    mounted.args(mounts.arguments()).arg(&programs().kvadmin).args(create);
    ProcessResult::from(mounted.output().unwrap()).expect_code(0);
    assert_eq!(files::names(&mounts.path("volume")), ["backups"]);
}

/// Catches: a restore that reads the whole backup, and then cannot rename its directory to the mount point.
#[tokio::test(flavor = "multi_thread")]
async fn a_volume_takes_a_restored_backup() {
    let Some(mounts) = Mounts::new() else { return };
    let node = Node::start(&mounts.path("data"));
    node.client().put("key", "value").await.unwrap();
    let backups = mounts.path("backups");
    node.kvadmin(["backup", "create", "--init", backups.to_str().unwrap()]).expect_code(0);
    let restore = || {
        let mut restore = Command::new("unshare");
        restore.args(mounts.arguments()).arg(&programs().kvadmin).arg("restore").arg(&backups);
        ProcessResult::from(restore.arg("--data-dir").arg(mounts.path("mounted")).output().unwrap())
    };
    files::make_dir(&mounts.path("volume/other"), 0o700);
    restore().fails_with_code(1, &["is not empty"]);
    files::remove_dir(&mounts.path("volume/other"));
    // File systems create this directory in an empty volume.
    files::make_dir(&mounts.path("volume/lost+found"), 0o700);
    restore().expect_code(0);
    assert!(!mounts.path("volume/restore.tmp").exists());
    let restored = Node::start(&mounts.path("volume"));
    assert_eq!(restored.kvadmin(["get", "key"]).expect_code(0).trim(), "value");
}
