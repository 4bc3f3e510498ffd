//! Backups, and their restore as new clusters.

use kv_api::ranges::SpanSet;
use kv_tests::wait;

use super::restore::KeyRestore;
use crate::product::doors::text;
use crate::product::machines::{Machine, value_dir_options};
use crate::product::rules::{Rule, ensure, ensure_success};
use crate::product::script::Step;
use crate::product::site::Site;
use crate::product::state::Model;
use crate::product::world::World;

pub struct Backup {
    name: String,
    /// Target and any `--key-file`.
    target: String,
    /// Target and `--at`, as `restore` takes them.
    pub source: String,
    pub model: Model,
    /// True if a cluster was made of it. The revisions of two such clusters may overlap.
    is_used: bool,
}

pub fn backup(world: &mut World, _: &mut Step) -> Option<()> {
    create(world, format!("{}/backups", world.site.machines.dir().display()))
}

/// Makes a backup in a target of its own, sometimes with a new key.
pub fn backup_encrypted(world: &mut World, step: &mut Step) -> Option<()> {
    let dir = world.site.machines.dir();
    let key_file = dir.join("backup.key");
    if !key_file.exists() || step.rng.once_in(2) {
        world.site.must(&format!("key new {}", key_file.display()));
    }
    create(world, format!("{}/encrypted --key-file {}", dir.display(), key_file.display()))
}

fn create(world: &mut World, target: String) -> Option<()> {
    let site = &world.site;
    let init = if world.backups.iter().any(|backup| backup.target == target) { "" } else { "--init" };
    let name = text(&site.must(&format!("backup create {target} {init} --every 1d"))["backup"]);
    let source = format!("{target} --at {name}");
    let directory = target.split(" --key-file").next()?;
    let recorded = format!("the last backup to {directory} ");
    for machine in site.machines.all() {
        wait().block_until(
            || recorded_backups(site, machine),
            |notes| notes.iter().filter(|note| note.starts_with(&recorded)).count() == 1,
        );
    }
    world.backups.push(Backup { name, target, source, model: site.model.clone(), is_used: false });
    Some(())
}

/// Returns the notes of a node about the backups of its group.
fn recorded_backups(site: &Site, machine: &Machine) -> Vec<String> {
    let notices = site.doors().call(site.admin_of(machine).notices()).unwrap();
    notices
        .into_iter()
        .filter(|notice| notice.kind.starts_with("backup"))
        .map(|notice| notice.message)
        .collect()
}

/// Checks that a restored group does not take the backups of its original for its own.
fn ensure_no_record(site: &Site, group: usize) {
    let notes = recorded_backups(site, &site.machines.groups[group][0]);
    ensure!(Rule::Agreement, notes.is_empty(), "a restored cluster has a record: {notes:?}");
}

pub fn prune_backups(world: &mut World, _: &mut Step) -> Option<()> {
    let newest = world.backups.last()?;
    let target = newest.target.clone();
    let site = &world.site;
    let pruned = site.must(&format!("backup prune {target} --keep 1"));
    let deleted = Vec::from_iter(pruned["deleted_backups"].as_array()?.iter().map(text));
    ensure!(Rule::Kept, !deleted.contains(&newest.name), "the newest backup was deleted: {pruned}");
    world.backups.retain(|backup| backup.target != target || !deleted.contains(&backup.name));
    site.must(&format!("backup verify {target}"));
    Some(())
}

/// Replaces the store by a restore of the newest backup.
pub fn restore_whole(world: &mut World, _: &mut Step) -> Option<()> {
    let backup = take_newest(&mut world.backups)?;
    let site = &mut world.site;
    for group in 0..site.machines.groups.len() {
        replace_group(site, backup, group);
    }
    site.start_machines();
    attach(site);
    site.model = backup.model.clone();
    site.allow_earlier_revisions(|_| true);
    site.check_everything();
    (0..site.machines.groups.len()).for_each(|group| ensure_no_record(site, group));
    world.moments.clear();
    Some(())
}

/// Replaces the second group by its part of the newest backup. Keys that have moved to it since come from the other part.
pub fn restore_group(world: &mut World, _: &mut Step) -> Option<()> {
    let site = &mut world.site;
    site.machines.is_sharded().then_some(())?;
    let backup = take_newest(&mut world.backups)?;
    let owned: SpanSet = site.keys_of(1);
    let is_affected = |key: &str| owned.contains(key.as_bytes());
    replace_group(site, backup, 1);
    site.start_machines();
    let mut ended = site.kvadmin(&attach_command(site));
    if let Some((_, advice)) = ended.stderr.split_once("kvadmin restore URL") {
        let words = Vec::from_iter(advice.split_whitespace());
        let options = words.chunks(2).take_while(|option| ["--from", "--until"].contains(&option[0]));
        let intervals =
            options.map(|option| format!("{} {}", option[0], option[1].split('\'').nth(1).unwrap()));
        ended = site.kvadmin(&format!("restore {} {}", backup.source, Vec::from_iter(intervals).join(" ")));
    }
    ensure_success(&ended);

    // The result is that of a restore of these keys after their removal.
    let mut others = site.model.contents.clone();
    others.0.retain(|key, _| !is_affected(key));
    site.model.adopt(others);
    site.model.doubted.extend(backup.model.doubted.iter().cloned());
    site.allow_earlier_revisions(is_affected);
    KeyRestore::new(backup, owned).check(site, &ended);
    site.check_everything();
    ensure_no_record(site, 1);
    world.moments.clear();
    Some(())
}

fn take_newest(backups: &mut [Backup]) -> Option<&Backup> {
    let backup = backups.last_mut().filter(|backup| !backup.is_used)?;
    backup.is_used = true;
    Some(backup)
}

/// Kills a group, and gives it one restored node. Does not start that.
fn replace_group(site: &mut Site, backup: &Backup, group: usize) {
    site.machines.groups[group].iter_mut().for_each(Machine::kill);
    let dir = site.machines.new_path("restored");
    let option = if site.machines.is_sharded() { format!("--group {}", group + 1) } else { String::new() };
    let disks = site.machines.new_disks();
    let into = format!("--data-dir {} {}", dir.display(), value_dir_options(&disks));
    let restored = site.must(&format!("restore {} {into} {option}", backup.source));
    site.machines.groups[group] = vec![Machine::alone(restored["node_id"].as_u64().unwrap(), dir, disks)];
    site.lost_directories += 1;
}

/// Reunites the groups, if there are several, after one has become a new cluster.
pub fn attach(site: &Site) {
    if site.machines.is_sharded() {
        site.must(&attach_command(site));
    }
}

fn attach_command(site: &Site) -> String {
    format!("group attach 2={}", site.machines.groups[1][0].address)
}
