//! Value disks that come and go. None of these steps may change what clients see.

use std::path::{Path, PathBuf};

use kv_api::cold::ColdStatus;
use kv_tests::{files, kvadmin, wait};
use serde_json::Value;

use super::damage::purge_log;
use crate::cold::rename;
use crate::product::machines::Machine;
use crate::product::rules::{Rule, ensure};
use crate::product::script::Step;
use crate::product::site::Site;
use crate::product::world::World;
use crate::product::writer::meanwhile;

/// A value disk of one member.
struct ChosenDisk {
    group: usize,
    member: usize,
    path: PathBuf,
}

impl ChosenDisk {
    /// Moves the files of the step's group to its disks, and picks the fullest one of a member. Needs a second disk.
    fn pick(world: &mut World, step: &mut Step) -> Option<Self> {
        let group = world.site.group_of(&step.key);
        let member = step.rng.below(world.site.machines.groups[group].len() as u64) as usize;
        (world.site.machines.groups[group][member].disks.len() > 1).then_some(())?;
        purge_log(world, step);
        let machine = &world.site.machines.groups[group][member];
        Some(Self { group, member, path: machine.disks[fullest_disk(machine)].clone() })
    }

    fn machine<'a>(&self, site: &'a Site) -> &'a Machine {
        &site.machines.groups[self.group][self.member]
    }

    /// Runs `kvadmin disk ACTION PATH`.
    fn command(&self, site: &Site, action: &str) {
        site.must_on(self.machine(site), &format!("disk {action} {}", self.path.display()));
    }

    /// Waits for a state of the disk.
    fn wait_for(&self, site: &Site, state: &str) {
        let is_reached = |disk: &Value| disk["path"].as_str() == self.path.to_str() && disk["state"] == state;
        wait_for_list(self.machine(site), |node| node["disks"].as_array().unwrap().iter().any(is_reached));
    }

    /// Changes the disk while its node is down. A running node would need up to 5 s to notice.
    fn restart_after(&self, site: &mut Site, change: impl FnOnce(&Path)) {
        site.machines.groups[self.group][self.member].kill();
        change(&self.path);
        site.start_machines();
        self.wait_for(site, "absent");
    }

    /// Takes the disk out of the settings of the next start.
    fn forget(&self, site: &mut Site) {
        site.machines.groups[self.group][self.member].disks.retain(|disk| *disk != self.path);
    }

    /// Checks that the node has all its values again, without help from the others.
    fn check_node(&self, site: &mut Site) {
        wait_for_list(self.machine(site), |node| node["refill"]["missing_files"] == 0);
        site.wait_until_healthy();
        site.must_on(self.machine(site), "verify --cold");
        site.check_everything();
    }
}

/// Restarts a node with one more disk.
pub fn add(world: &mut World, step: &mut Step) -> Option<()> {
    let site = &mut world.site;
    let group = site.group_of(&step.key);
    let member = step.rng.below(site.machines.groups[group].len() as u64) as usize;
    let disk = ChosenDisk { group, member, path: site.machines.new_disk() };
    site.machines.groups[group][member].kill();
    site.machines.groups[group][member].disks.push(disk.path.clone());
    site.start_machines();
    disk.wait_for(site, "in-use");
    disk.check_node(site);
    Some(())
}

/// Retires a disk, and then deletes it.
pub fn retire(world: &mut World, step: &mut Step) -> Option<()> {
    let disk = ChosenDisk::pick(world, step)?;
    let site = &mut world.site;
    meanwhile(site, step, &step.busy_key(), |site| {
        disk.command(site, "retire");
        disk.wait_for(site, "retired");
    });
    files::remove_dir(&disk.path);
    disk.forget(site);
    disk.check_node(site);
    Some(())
}

/// Starts a node on an empty mount point, and then mounts the disk.
pub fn unmount(world: &mut World, step: &mut Step) -> Option<()> {
    let disk = ChosenDisk::pick(world, step)?;
    let site = &mut world.site;
    let unmounted = disk.path.with_extension("unmounted");
    disk.restart_after(site, |path| {
        rename(path, &unmounted);
        files::make_dir(path, 0o700);
    });
    let verified = site.kvadmin(&format!("vlog verify {}", disk.machine(site).dir.display()));
    ensure!(Rule::ExitCode, verified.code != Some(6), "an absent disk counts as damage: {verified:?}");
    let written = files::names(&disk.path);
    ensure!(Rule::Kept, written.is_empty(), "the empty mount point has got {written:?}");

    files::remove_dir(&disk.path);
    rename(&unmounted, &disk.path);
    disk.command(site, "add");
    disk.check_node(site);
    Some(())
}

/// Loses a disk of one of several members, and gives it up.
pub fn lose(world: &mut World, step: &mut Step) -> Option<()> {
    let disk = lose_contents(world, step)?;
    let site = &mut world.site;
    meanwhile(site, step, &step.busy_key(), |site| disk.command(site, "retire"));
    disk.forget(site);
    disk.check_node(site);
    Some(())
}

/// Loses a disk of one of several members, and puts an empty one in its place.
pub fn replace(world: &mut World, step: &mut Step) -> Option<()> {
    let disk = lose_contents(world, step)?;
    let site = &mut world.site;
    files::make_dir(&disk.path, 0o700);
    meanwhile(site, step, &step.busy_key(), |site| disk.command(site, "add"));
    disk.check_node(site);
    Some(())
}

/// Deletes a disk, and checks that all values can still be read.
fn lose_contents(world: &mut World, step: &mut Step) -> Option<ChosenDisk> {
    (world.site.machines.groups[0].len() > 2).then_some(())?;
    let disk = ChosenDisk::pick(world, step)?;
    disk.restart_after(&mut world.site, files::remove_dir);
    world.site.check_versions("");
    Some(disk)
}

/// Returns the position of the disk with the most files.
pub fn fullest_disk(machine: &Machine) -> usize {
    let files_on = |disk: &Path| {
        files::names(disk).iter().map(|home| files::names(&disk.join(home)).len()).sum::<usize>()
    };
    (0..machine.disks.len()).max_by_key(|position| files_on(&machine.disks[*position])).unwrap()
}

/// Waits until all complete files of a node have moved, if its files move. So a step finds values where they stay.
pub fn wait_for_moves(site: &Site, machine: &Machine) {
    if !machine.moves_files() {
        return;
    }
    let admin = site.admin_of(machine);
    let reasons_of_local_files = || {
        let status: ColdStatus =
            serde_json::from_str(&site.doors().call(admin.cold_status(true)).unwrap()).unwrap();
        Vec::from_iter(
            status.segment_files.into_iter().filter(|file| file.object.is_none()).map(|file| file.why),
        )
    };
    let stays = |why: &String| why.starts_with("stays") && !why.contains("holds it");
    wait().block_until(reasons_of_local_files, |reasons| reasons.iter().all(stays));
}

/// Waits until the entry of a node in `disk list` meets a condition.
fn wait_for_list(machine: &Machine, holds: impl Fn(&Value) -> bool) {
    let list = || kvadmin(&machine.address, ["-o", "json", "disk", "list"]).stdout;
    let entry = || serde_json::from_slice::<Value>(&list()).unwrap_or_default()["nodes"][0].clone();
    wait().block_until(entry, |node| node.is_object() && holds(node));
}
