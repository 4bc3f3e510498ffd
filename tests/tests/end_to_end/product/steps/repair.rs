//! `kvadmin repair` and `recover`, which replace a group by one node with a new directory.

use std::path::PathBuf;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use kv_api::system_keys::BUCKET_PREFIX;
use kv_api::versions::ObjectLock;
use kv_client::Batch;
use kv_lsm::keeping::history_of;
use kv_tests::{ProcessResult, files, noise};
use serde_json::Value;

use super::backups::attach;
use super::damage::{collect_garbage, flip_first, flip_value, pick_victim, purge_log};
use super::disks::fullest_disk;
use super::locks::try_removal;
use super::objects::store;
use crate::product::content::Size;
use crate::product::doors::{Door, text};
use crate::product::machines::{Machine, value_dir_options};
use crate::product::rules::{KeyChange, Rule, ensure, ensure_parts_once, ensure_success};
use crate::product::script::Step;
use crate::product::site::Site;
use crate::product::state::{BUCKETS, Version};
use crate::product::world::World;

/// Exit code of a repair that has lost something.
const DATA_LOST: i32 = 6;
/// Number of the longest inline values that fill a table block.
const BLOCK_VALUES: u64 = 5;

/// Repairs a directory without damage.
pub fn intact(world: &mut World, step: &mut Step) -> Option<()> {
    let group = purge_log(world, step);
    let site = &mut world.site;
    stop_group(site, group);
    ensure_success(&repair(site, group));
    site.check_everything();
    Some(())
}

/// Repairs a directory with a damaged value. Only that version may be lost.
pub fn value(world: &mut World, step: &mut Step) -> Option<()> {
    let is_current = step.rng.once_in(2);
    let (key, version) = pick_victim(&world.site, step, |_, version| version.is_current || !is_current)?;
    let group = purge_log(world, step);
    let site = &mut world.site;
    stop_group(site, group);
    flip_value(site, &site.machines.groups[group][0], &key, &version);
    let report = Report::of(repair(site, group));
    site.check_changes(|change| {
        if change.key != key {
            return change.ensure_none();
        }
        ensure!(Rule::ExitCode, report.names("lost_keys", &key), "the report {} lacks {change}", report.0);
        change.ensure_kept(|lost| lost.id == version.id);
        if version.is_current {
            ensure!(Rule::Current, change.after.current().is_none(), "an old version is current: {change}");
        } else {
            change.ensure_same_current();
        }
    });
    site.check_everything();
    Some(())
}

/// Repairs a directory that has lost a value disk. Only the keys that the report names may change.
pub fn without_disk(world: &mut World, step: &mut Step) -> Option<()> {
    let group = purge_log(world, step);
    let site = &mut world.site;
    stop_group(site, group);
    let member = &mut site.machines.groups[group][0];
    let position = fullest_disk(member);
    let disk = member.disks.remove(position);
    let line = format!("repair {} --whole-log", member.dir.display());
    let id = member.id;
    files::remove_dir(&disk);
    let refused = site.kvadmin(&format!("{line} --into {}", disk.with_extension("refused").display()));
    ensure!(Rule::Kept, refused.code == Some(1), "a repair has not refused an absent disk: {refused:?}");

    let line = format!("{line} --without-disk {}", disk.display());
    let report = Report::of(replace_group(site, group, id, &line));
    site.check_changes(|change| {
        if report.names("lost_keys", change.key) {
            report.check_affected(change)
        } else {
            change.ensure_none()
        }
    });
    site.check_everything();
    Some(())
}

/// Repairs a directory with a flipped bit anywhere in a table.
pub fn table(world: &mut World, step: &mut Step) -> Option<()> {
    let table = step.rng.roll();
    let offset = step.rng.below(1 << 30);
    repair_tables(world, step, |tables| {
        let file = &tables[table as usize % tables.len()];
        files::flip_bit(file, offset % files::read(file).len() as u64);
    })
}

/// Repairs a directory whose table block with the settings of the buckets is damaged.
pub fn settings(world: &mut World, step: &mut Step) -> Option<()> {
    // A key shares its start with the one before it, so only the end of the prefix is certain to be in the block.
    let name = &BUCKET_PREFIX[BUCKET_PREFIX.len() - 6..];
    repair_tables(world, step, |tables| assert!(tables.iter().any(|file| flip_first(file, 0, name))))
}

fn repair_tables(world: &mut World, step: &Step, damage: impl Fn(&[PathBuf])) -> Option<()> {
    // Tables also have the ranges of a group. Their loss needs the steps for a lost group.
    (!world.site.machines.is_sharded()).then_some(())?;
    separate_blocks(&world.site);
    let group = purge_log(world, step);
    let site = &mut world.site;
    collect_garbage(site, group);
    stop_group(site, group);
    let dir = &site.machines.groups[group][0].dir;
    let tables = files::names(dir).into_iter().filter(|name| name.ends_with(".sst"));
    damage(&Vec::from_iter(tables.map(|name| dir.join(name))));
    let report = Report::of(repair(site, group));
    site.journal.note(format!("lost {}", report.0["lost_ranges"]));

    site.allow_earlier_revisions(|key| report.affects(key));
    let mut named = Vec::new();
    site.check_changes(|change| {
        if !report.affects(change.key) {
            return change.ensure_none();
        }
        report.check_affected(change);
        named.push(change.key.to_owned());
    });
    site.model.doubted.extend(named);
    site.model.limits_retentions = false;
    site.model.feed = None;
    check_keep_rules(world, step);
    world.site.check_everything();
    Some(())
}

/// Writes keys in front of each bucket, so that the loss of one table block leaves the other buckets intact.
fn separate_blocks(site: &Site) {
    let mut batch = Batch::new();
    for bucket in BUCKETS {
        for number in 0..BLOCK_VALUES {
            batch.push_put(format!("{bucket}-{number}"), noise(number, 1000));
        }
    }
    site.doors().call(site.doors().client.commit(batch)).unwrap();
}

/// Checks that versioning and locks hold although their settings may be lost. Then sets them again, as an operator would.
fn check_keep_rules(world: &mut World, step: &Step) {
    let content = world.new_content(Size::Inline);
    let site = &mut world.site;
    // A change of any bucket writes the rules of all.
    site.must("bucket create spare");
    site.must(&format!("bucket set spare --quota {}MiB", content.bytes));
    store(site, Door::Client, &step.key, content, ObjectLock::default());
    let contents = site.model.contents.clone();
    for (key, version) in contents.versions("").filter(|(_, version)| version.is_locked()) {
        try_removal(site, Door::Client, key, version, false);
    }
    for bucket in BUCKETS {
        site.must(&format!("bucket create {bucket}"));
        site.configure(bucket);
    }
}

/// Kills a group, and recovers it from a majority of its directories. These have each acknowledged write.
pub fn recover(world: &mut World, step: &mut Step) -> Option<()> {
    let site = &mut world.site;
    let group = site.group_of(&step.key);
    let members = &mut site.machines.groups[group];
    members.iter_mut().for_each(Machine::kill);
    if members.len() > 2 {
        members.remove(step.rng.below(members.len() as u64) as usize);
    }
    let mut surveys = String::new();
    for member in &site.machines.groups[group] {
        let file = member.dir.with_extension("json");
        let survey = site.must(&format!("recover collect --data-dir {}", member.dir.display()));
        files::write(&file, survey.to_string().as_bytes());
        surveys += &format!(" {}", file.display());
    }
    let chosen = &site.must(&format!("recover plan {surveys}"))["chosen"];
    let line = format!("recover apply --data-dir {}", text(&chosen["data_dir"]));
    ensure_success(&replace_group(site, group, chosen["node"].as_u64()?, &line));
    site.check_everything();
    Some(())
}

/// Stops the first member of a group cleanly, and loses the others.
fn stop_group(site: &mut Site, group: usize) {
    let members = &mut site.machines.groups[group];
    members[0].stop();
    members.iter_mut().for_each(Machine::kill);
}

/// Replaces a stopped group by the repair of its first member.
fn repair(site: &mut Site, group: usize) -> ProcessResult {
    let member = &site.machines.groups[group][0];
    let line = format!("repair {} --whole-log", member.dir.display());
    let id = member.id;
    replace_group(site, group, id, &line)
}

/// Runs a command that makes a directory for the node `id`, and starts the group on that. The node keeps its value
/// disks, without the objects of its old directory.
fn replace_group(site: &mut Site, group: usize, id: u64, line: &str) -> ProcessResult {
    let dir = site.machines.new_path("repaired");
    let disks = site.machines.groups[group].iter().find(|member| member.id == id).unwrap().disks.clone();
    let old_homes = Vec::from_iter(
        disks.iter().flat_map(|disk| files::names(disk).into_iter().map(|home| disk.join(home))),
    );
    let ended = site.kvadmin(&format!("{line} --into {} {}", dir.display(), value_dir_options(&disks)));
    if ended.code != Some(DATA_LOST) {
        ensure_success(&ended);
    }
    old_homes.iter().for_each(|home| files::remove_dir(home));
    site.machines.groups[group] = vec![Machine::alone(id, dir, disks)];
    site.lost_directories += 1;
    site.start_machines();
    attach(site);
    if ended.prints("is on hold") {
        let read = site.doors().call(site.doors().client.exists("any"));
        ensure!(
            Rule::Rights,
            read.is_err_and(|why| why.contains("on hold")),
            "a store on hold serves a stranger"
        );
        site.must("access confirm --yes");
        site.open_again();
    }
    let stats = site.doors().call(site.admin_of(&site.machines.groups[group][0]).stats()).unwrap();
    // The keys of a lost block can come back from the segments, and then share nothing.
    if ended.is_success() {
        ensure_parts_once("the repair", stats.segments.bytes, site.model.long_bytes(""));
    }
    ended
}

/// The document of `repair -o json`.
struct Report(Value);

impl Report {
    fn of(ended: ProcessResult) -> Self {
        let report: Value = serde_json::from_slice(&ended.stdout).unwrap();
        ensure!(Rule::ExitCode, report["complete"] == ended.is_success(), "{ended:?}");
        Self(report)
    }

    /// Returns true if a list names the key, or a version of it.
    fn names(&self, list: &str, key: &str) -> bool {
        let encoded = BASE64_STANDARD.encode(key);
        let listed = self.0[list]["listed"].as_array().unwrap();
        listed.iter().any(|entry| entry["key"] == encoded || entry["version"]["key"] == encoded)
    }

    /// Returns true if a lost range has stored keys between `first` and `last`.
    fn has_lost(&self, first: &[u8], last: &[u8]) -> bool {
        let bound = |bound: &Value| bound.as_str().map(|text| BASE64_STANDARD.decode(text).unwrap());
        self.0["lost_ranges"].as_array().unwrap().iter().any(|range| {
            bound(&range["from"]).is_none_or(|from| *from <= *last)
                && bound(&range["to"]).is_none_or(|to| *first <= *to)
        })
    }

    fn affects(&self, key: &str) -> bool {
        let old_versions = history_of(key.as_bytes());
        self.names("lost_keys", key)
            || self.names("doubtful_keys", key)
            || self.has_lost(key.as_bytes(), key.as_bytes())
            || self.has_lost(&old_versions.from, &old_versions.to.unwrap())
    }

    /// Checks that only a doubtful key has another current value than before.
    fn check_affected(&self, change: KeyChange<'_>) {
        let is_as_before =
            change.after.current().map(Version::bytes) == change.before.current().map(Version::bytes);
        let is_doubtful = self.names("doubtful_keys", change.key);
        let holds = is_as_before || change.after.current().is_none() || is_doubtful;
        ensure!(Rule::Current, holds, "the report {} does not doubt {change}", self.0);
    }
}
