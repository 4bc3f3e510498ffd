//! Faults of a real machine: a disk that is full, hangs or breaks, and processes at their limits.
//!
//! They need root. Functions return `None` if this system does not allow them.
#![expect(clippy::disallowed_methods, reason = "files of the kernel, and files beside a data directory")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::files;

const MOUNT_OPTIONS: &str = "loop,errors=remount-ro";
/// Number of files that the file system can hold.
const INODES: &str = "2000";

/// File system in a file.
#[derive(Debug)]
pub struct Disk {
    mount_point: PathBuf,
    image: TempDir,
}

impl Disk {
    /// Mounts a new file system of 1 GB. Returns `None` if this system does not allow that.
    pub fn mount(mount_point: &Path) -> Option<Self> {
        // In memory, so that a busy disk of this machine does not delay the node.
        Self::mount_image(mount_point, tempfile::tempdir_in("/dev/shm").unwrap(), 1 << 30)
    }

    /// Like [`Disk::mount`], for a file system of this size whose image is in this directory.
    pub fn mount_image(mount_point: &Path, image: TempDir, bytes: u64) -> Option<Self> {
        let path = image.path().join("image");
        files::make_dir(mount_point, 0o700);
        let mounted = run("truncate", &[format!("--size={bytes}").as_ref(), &path])
            && run("mkfs.ext4", &["-q".as_ref(), "-F".as_ref(), "-N".as_ref(), INODES.as_ref(), &path])
            && run("mount", &["-o".as_ref(), MOUNT_OPTIONS.as_ref(), &path, mount_point]);
        if !mounted {
            report_skipped("cannot mount a file system");
            return None;
        }
        assert!(run("rmdir", &[&mount_point.join("lost+found")]));
        Some(Self { mount_point: mount_point.to_owned(), image })
    }

    /// Mounts the file system again, as after a restart of the machine.
    pub fn mount_again(&self) {
        assert!(run("umount", &[&self.mount_point]));
        let image = self.image.path().join("image");
        assert!(run("mount", &["-o".as_ref(), MOUNT_OPTIONS.as_ref(), &image, &self.mount_point]));
    }

    /// Makes the kernel find damage in the file system. It then allows no more writes.
    pub fn break_metadata(&self) {
        let mounts = fs::read_to_string("/proc/mounts").unwrap();
        let mount_point = self.mount_point.to_str().unwrap();
        let mounted = mounts.lines().find(|line| line.split(' ').nth(1) == Some(mount_point)).unwrap();
        let device = mounted.split(' ').next().unwrap().trim_start_matches("/dev/");
        fs::write(format!("/sys/fs/ext4/{device}/trigger_fs_error"), "a test").unwrap();
    }

    /// File or directory with which the test fills the file system.
    fn filler(&self) -> PathBuf {
        self.mount_point.join("lost+found")
    }

    /// Leaves no free space.
    pub fn fill(&self) {
        self.fill_except(0);
    }

    /// Leaves this many free bytes.
    pub fn fill_except(&self, bytes: u64) {
        let free =
            Command::new("df").args(["--output=avail", "-B1"]).arg(&self.mount_point).output().unwrap();
        let free = String::from_utf8(free.stdout).unwrap().split_whitespace().last().unwrap().to_owned();
        let free = (free.parse::<u64>().unwrap() - bytes).to_string();
        assert!(run("fallocate", &["-l".as_ref(), free.as_ref(), &self.filler()]));
    }

    /// Leaves no free inodes.
    pub fn take_inodes(&self) {
        fs::create_dir(self.filler()).unwrap();
        let created = (0..).map(|n: u32| fs::File::create(self.filler().join(n.to_string())));
        created.take_while(Result::is_ok).for_each(drop);
    }

    /// Undoes [`Disk::fill`] or [`Disk::take_inodes`].
    pub fn clear(&self) {
        assert!(run("rm", &["-r".as_ref(), &self.filler()]));
    }

    /// Makes all writes and syncs wait until [`Disk::thaw`].
    pub fn freeze(&self) {
        assert!(run("fsfreeze", &["--freeze".as_ref(), &self.mount_point]));
    }

    /// Ends [`Disk::freeze`]. Returns false if the disk did not hang.
    pub fn thaw(&self) -> bool {
        run("fsfreeze", &["--unfreeze".as_ref(), &self.mount_point])
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.thaw();
        run("umount", &["--lazy".as_ref(), &self.mount_point]);
    }
}

fn run(program: &str, arguments: &[&Path]) -> bool {
    Command::new(program).args(arguments).output().is_ok_and(|output| output.status.success())
}

const CGROUPS: &str = "/sys/fs/cgroup";

/// Limits the resources of one process, until this is dropped. Works with both versions of control groups.
#[derive(Debug)]
pub struct Limit {
    group: PathBuf,
    /// Group that the process had before.
    former: PathBuf,
}

impl Limit {
    /// Allows the process no further threads. Returns `None` if this system does not allow that.
    #[must_use]
    pub fn threads(process: u32) -> Option<Self> {
        Self::set("pids", "pids.max", "pids.current", process, 1)
    }

    /// Allows the process at most 1 MiB of further memory. Returns `None` if this system does not allow that.
    #[must_use]
    pub fn memory(process: u32) -> Option<Self> {
        if is_cgroup_v2() {
            Self::set("memory", "memory.max", "memory.current", process, 1 << 20)
        } else {
            Self::set("memory", "memory.limit_in_bytes", "memory.usage_in_bytes", process, 1 << 20)
        }
    }

    /// Puts the process into a new control group, whose `limit` is what it uses there now, or `at_least`.
    fn set(controller: &str, limit: &str, usage: &str, process: u32, at_least: u64) -> Option<Self> {
        let set = || {
            let this = Self::enter(controller, process)?;
            let used: u64 = fs::read_to_string(this.group.join(usage)).ok()?.trim().parse().ok()?;
            fs::write(this.group.join(limit), used.max(at_least).to_string()).ok()?;
            Some(this)
        };
        set().or_else(|| {
            report_skipped(&format!("cannot set {limit} of a control group"));
            None
        })
    }

    fn enter(controller: &str, process: u32) -> Option<Self> {
        // Version 2 has one hierarchy, without a name, in which a group gets the controllers that its parent passes on.
        let hierarchy = if is_cgroup_v2() { "" } else { controller };
        let root = Path::new(CGROUPS).join(hierarchy);
        if is_cgroup_v2() {
            fs::write(root.join("cgroup.subtree_control"), format!("+{controller}")).ok()?;
        }
        let groups = fs::read_to_string(format!("/proc/{process}/cgroup")).ok()?;
        let former = groups
            .lines()
            .find_map(|line| line.split_once(':')?.1.strip_prefix(&format!("{hierarchy}:/")))?;
        // A container may see only its own group, as the root.
        let former = Some(root.join(former)).filter(|group| group.exists()).unwrap_or_else(|| root.clone());
        let this = Self { group: root.join(format!("kvnode-test-{process}")), former };
        fs::create_dir(&this.group).ok()?;
        fs::write(this.group.join("cgroup.procs"), process.to_string()).ok()?;
        Some(this)
    }
}

impl Drop for Limit {
    fn drop(&mut self) {
        // A group can be removed once its processes are in another one.
        for process in fs::read_to_string(self.group.join("cgroup.procs")).unwrap_or_default().lines() {
            let _ = fs::write(self.former.join("cgroup.procs"), process);
        }
        let _ = fs::remove_dir(&self.group);
    }
}

fn is_cgroup_v2() -> bool {
    Path::new(CGROUPS).join("cgroup.controllers").exists()
}

/// Says that the running test checks nothing on this machine. `.ci/run` repeats these lines at its end.
pub fn report_skipped(why: &str) {
    let line = format!("skipped: {}: {why}\n", std::thread::current().name().unwrap_or_default());
    // Cargo would hide the text of `eprintln!`, because the test passes.
    std::io::Write::write_all(&mut std::io::stderr(), line.as_bytes()).unwrap();
}
