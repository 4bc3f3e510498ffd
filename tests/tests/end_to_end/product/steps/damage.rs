//! Flipped bits in values, and the ways to get rid of them while the nodes run.

use std::path::Path;

use kv_api::admin::DamagedVersion;
use kv_api::versions::{ObjectLock, format_id};
use kv_tests::{files, wait};

use super::disks::wait_for_moves;
use super::objects::store;
use super::restore::KeyRestore;
use crate::product::content::Size;
use crate::product::doors::{Door, text};
use crate::product::machines::Machine;
use crate::product::rules::{Rule, ensure};
use crate::product::script::Step;
use crate::product::site::Site;
use crate::product::state::{Version, Versioning};
use crate::product::world::World;
use crate::product::writer::meanwhile;

/// Flushes and compacts each node, and collects its garbage.
pub fn compact(world: &mut World, step: &mut Step) -> Option<()> {
    let group = purge_log(world, step);
    collect_garbage(&world.site, group);
    world.site.check_everything();
    Some(())
}

/// Frees the disk space of each node of each group, and checks that no value has gone with it.
pub fn reclaim(world: &mut World, step: &mut Step) -> Option<()> {
    meanwhile(&mut world.site, step, &step.busy_key(), |site| site.must("reclaim --all-nodes"));
    world.site.check_everything();
    Some(())
}

/// Damages a value on one of several members, which must get it back from the others.
pub fn heal(world: &mut World, step: &mut Step) -> Option<()> {
    let members = world.site.machines.groups[0].len();
    (members > 1).then_some(())?;
    let (key, version) = pick_victim(&world.site, step, |_, _| true)?;
    let group = purge_log(world, step);
    let site = &mut world.site;
    flip_value(site, &site.machines.groups[group][step.rng.below(members as u64) as usize], &key, &version);
    site.check_versions(&key);
    scrub(site, group);
    Some(())
}

/// Damages a value on all members, and restores its bucket.
pub fn mend(world: &mut World, step: &mut Step) -> Option<()> {
    let saved = &world.backups.last()?.model;
    let model = &world.site.model;
    let has_versions = model.versioning[step.bucket] != Versioning::Off;
    let (key, version) = pick_victim(&world.site, step, |key, version| {
        let history = saved.contents.of(key);
        if has_versions {
            saved.versioning_of(key) != Versioning::Off && history.values().any(|it| it.is(version))
        } else {
            history.current().is_some()
        }
    })?;
    let group = lose_value(world, step, &key, &version);
    let mut restore = KeyRestore::of_prefix(world.backups.last()?, &step.whole_bucket());
    restore.overwrites = !has_versions || step.rng.once_in(3);
    restore.mends = !restore.overwrites;
    restore.run(&mut world.site, step);
    world.site.check_versions(&key);
    scrub(&world.site, group);
    Some(())
}

/// Damages a version on all members, and gives it up, even under a lock.
pub fn accept_loss(world: &mut World, step: &mut Step) -> Option<()> {
    (world.site.model.versioning[step.bucket] != Versioning::Off).then_some(())?;
    let (key, version) = pick_victim(&world.site, step, |_, _| true)?;
    let line = format!("delete {key} --version {} --accept-loss", version.shown_id());
    ensure!(
        Rule::Kept,
        !world.site.kvadmin(&line).is_success(),
        "the loss of a readable version was accepted"
    );
    let group = lose_value(world, step, &key, &version);
    let site = &mut world.site;
    site.must(&line);
    site.check_changes(|change| {
        if change.key != key {
            return change.ensure_none();
        }
        ensure!(
            Rule::ExitCode,
            change.after.find(version.id).is_none(),
            "{version} is still there: {change}"
        );
        change.ensure_kept(|lost| lost.id == version.id);
        if version.is_current {
            ensure!(Rule::Current, change.after.current().is_none(), "an older value is current: {change}");
        } else {
            change.ensure_same_current();
        }
    });
    scrub(site, group);
    Some(())
}

/// Picks a version in the step's folder whose value has a record of its own.
pub fn pick_victim(
    site: &Site,
    step: &mut Step,
    is_suitable: impl Fn(&str, &Version) -> bool,
) -> Option<(String, Version)> {
    let folder = step.folder();
    let victims = site.model.contents.versions(&folder).filter(|(key, version)| {
        let is_separated = version.content.as_ref().is_some_and(|content| content.is_separated());
        is_separated && !site.model.doubted.contains(*key) && is_suitable(key, version)
    });
    step.pick_near(victims)
}

/// Makes a value of the step's folder unreadable. Returns the index of its group.
fn lose_value(world: &mut World, step: &Step, key: &str, version: &Version) -> usize {
    let group = purge_log(world, step);
    let site = &world.site;
    for machine in &site.machines.groups[group] {
        flip_value(site, machine, key, version);
    }
    // In a group of several members, the scrub would wait 10 s for copies.
    if site.machines.groups[group].len() > 1 {
        return group;
    }
    let is_named = |value: &DamagedVersion| {
        value.key == key && value.version.is_none_or(|id| format_id(id) == version.shown_id())
    };
    let admin = site.admin_of(&site.machines.groups[group][0]);
    let named =
        site.doors().call(admin.scrub(true)).and_then(|_| site.doors().call(admin.damaged_keys())).unwrap();
    ensure!(Rule::ExitCode, named.values.iter().any(is_named), "{key} {version} is not among {named:?}");
    group
}

/// Makes the group of the step's folder flush and purge all log entries so far, by writing more. Returns its index.
pub fn purge_log(world: &mut World, step: &Step) -> usize {
    let group = world.site.group_of(&step.key);
    let last_entry = |site: &Site| {
        site.machines.groups[group].iter().map(|machine| site.status_of(machine).applied).max().unwrap()
    };
    let to_purge = last_entry(&world.site);
    // One value seals the segment, and the other takes the place of the log that is kept for followers.
    for _ in 0..2 {
        let content = world.new_content(Size::Segment);
        store(&mut world.site, Door::Client, &(step.folder() + "filler"), content, ObjectLock::default());
    }
    let site = &world.site;
    let to_flush = last_entry(site);
    for machine in &site.machines.groups[group] {
        wait().block_until(|| site.status_of(machine), |status| status.applied >= to_flush);
        site.doors().call(site.admin_of(machine).flush()).unwrap();
    }
    for machine in &site.machines.groups[group] {
        wait().block_until(|| site.status_of(machine), |status| status.first_log > to_purge);
        wait_for_moves(site, machine);
    }
    group
}

pub fn collect_garbage(site: &Site, group: usize) {
    for machine in &site.machines.groups[group] {
        let admin = site.admin_of(machine);
        site.doors().call(admin.compact(Default::default(), None)).unwrap();
        site.doors().call(admin.gc_run()).unwrap();
        wait_for_moves(site, machine);
    }
}

/// Flips a bit in the value of a version.
pub fn flip_value(site: &Site, machine: &Machine, key: &str, version: &Version) {
    let option = if version.is_current { String::new() } else { format!("--version {}", version.shown_id()) };
    let line = format!("find {key} {option} --data-dir {}", machine.dir.display());
    // The command fails if the node deletes a file meanwhile.
    let place = wait().block_until(|| site.kvadmin(&line), |found| found.code != Some(1)).json_with_code(0);
    let file = match place["disk"].as_str() {
        Some(disk) => Path::new(disk).join(text(&place["object"])),
        None => machine.dir.join(text(&place["file"])),
    };
    let value = version.content.as_ref().unwrap().value(key);
    // The header of a sector may interrupt one of these pieces.
    let record = place["offset"].as_u64().unwrap();
    let is_flipped = [100, 200].into_iter().any(|at| flip_first(&file, record, &value[at..at + 16]));
    assert!(is_flipped, "the value is not at {place}");
    // The stub of a cold file has a copy of its last block, and reads prefer that copy.
    if place["disk"].is_string() {
        let stub = machine.dir.join(text(&place["file"]));
        _ = [100, 200].into_iter().any(|at| flip_first(&stub, 0, &value[at..at + 16]));
    }
    site.journal.note(format!("a bit flips in {key} {version} on node {}", machine.id));
}

/// Flips a bit where a file first has these bytes from an offset on. Returns false if it lacks them.
pub fn flip_first(file: &Path, from: u64, bytes: &[u8]) -> bool {
    let found = files::read(file)[from as usize..].windows(bytes.len()).position(|window| window == bytes);
    found.inspect(|at| files::flip_bit(file, from + *at as u64)).is_some()
}

/// Checks that a scrub leaves no damage in a group.
fn scrub(site: &Site, group: usize) {
    let option = if site.machines.is_sharded() { format!("--group {}", group + 1) } else { String::new() };
    site.must(&format!("scrub run --all-nodes {option}"));
}
