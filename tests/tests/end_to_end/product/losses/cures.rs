//! The steps of an operator after a loss. Each command that changes something comes from a message, or from the manual.
//!
//! A cure changes the model only for what cannot come back, and only if kvnode has named it.

use std::path::Path;

use kv_tests::{ProcessResult, files, wait};

use super::advice::Advice;
use super::causes::{CHECKPOINT, LAST_KEY, LOST_KEY};
use super::scene::{DAMAGE, OPEN_BUCKETS, Scene, Tier, empty};
use crate::product::machines::{Machine, addresses};
use crate::product::rules::{Rule, ensure, ensure_success};
use crate::product::state::{Version, Versioning};

/// Lets the first member get its data from the others. Clients notice nothing meanwhile.
pub fn scrub(scene: &mut Scene) {
    start(scene);
    scene.world.site.check_versions("");
    let address = scene.members()[0].address.clone();
    let node = [("HOST:PORT", address.as_str())];
    if scene.advice.0.contains("verify --cold") {
        scene.run(&scene.advice.command("verify --cold", &node));
    }
    scene.must(&scene.advice.command("scrub run", &node));
}

/// Restores each value that no node can read. Gives up those that the backup lacks.
pub fn mend_values(scene: &mut Scene) {
    scene.advice.requires("(#values-that-no-node-can-read)");
    start(scene);
    let read = scene.run(&format!("get {LOST_KEY}"));
    ensure!(Rule::Agreement, !read.is_success() && read.stdout.is_empty(), "a lost value was read: {read:?}");
    let steps = Advice::in_manual("losses.md", "Values that no node can read");
    let address = scene.members()[0].address.clone();
    let node = [("HOST:PORT", address.as_str())];
    scene.expect(DAMAGE, &steps.command("verify --cold", &node));
    let scrubbed = scene.expect(DAMAGE, &steps.command("scrub run", &node));
    scrubbed.requires(&format!("damaged key: {LOST_KEY}"));

    let named = scrubbed.0.lines().filter_map(|line| line.strip_prefix("damaged key: ")?.split(' ').next());
    let mut keys = Vec::from_iter(named);
    keys.sort_unstable();
    keys.dedup();
    let (saved, unsaved): (Vec<_>, Vec<_>) =
        keys.into_iter().partition(|key| scene.saved.contents.of(key).current().is_some());
    // The quotas are full until the first value is given up.
    for key in saved {
        let placeholders = [("URL", &*scene.backups), ("KEY", key)];
        let line = scrubbed.command("restore", &placeholders);
        assert_eq!(line, steps.command("restore", &placeholders));
        ensure_success(&scene.follow(&line, &["--overwrite"]));
        scene.expect_rewrite(key);
        scene.world.site.check_prediction();
    }
    for key in unsaved {
        let model = &mut scene.world.site.model;
        let lost = model.contents.of_mut(key).0.remove(0);
        let line = if model.versioning_of(key) == Versioning::Off {
            scrubbed.requires("delete");
            format!("delete {key}")
        } else {
            scrubbed.command("--accept-loss", &[("KEY", key), ("ID", &lost.shown_id())])
        };
        ensure_success(&scene.follow(&line, &["--yes"]));
    }
    scene.world.site.check_prediction();
    for member in 0..scene.members().len() {
        scene.must(&scene.on(member, &scrubbed.command("scrub run", &[])));
    }
    ensure!(Rule::ExitCode, read.code == Some(DAMAGE), "a lost value is not reported as lost: {read:?}");
}

/// Mends the values after each member has got new disks for its dead ones.
pub fn mend_everywhere(scene: &mut Scene) {
    scene.world.site.start_machines();
    (0..scene.members().len()).for_each(|member| cure_absent_disks(scene, member, "disk add"));
    mend_values(scene);
}

pub fn give_up_disk(scene: &mut Scene) {
    scene.advice.requires("disk retire PATH --lose-data");
    start(scene);
    cure_absent_disks(scene, 0, "disk retire");
    mend_values(scene);
}

pub fn replace_disk(scene: &mut Scene) {
    scene.advice.requires("disk add PATH");
    start(scene);
    scene.world.site.check_versions("");
    cure_absent_disks(scene, 0, "disk add");
}

/// Runs the command with these words, from the advice of `cluster health`, for each empty disk of a member.
fn cure_absent_disks(scene: &Scene, member: usize, words: &str) {
    let node = &scene.members()[member];
    let problem = format!("node {} lacks the value disk", node.id);
    for disk in node.disks.iter().filter(|disk| files::names(disk).is_empty()) {
        let health = wait().block_until(|| scene.run("cluster health"), |health| health.prints(&problem));
        ensure!(Rule::ExitCode, !health.is_success(), "a node without its disk is healthy");
        let advice = Advice::of(&health).line(&problem);
        let line = advice.command(&format!("{words} PATH"), &[("PATH", disk.to_str().unwrap())]);
        ensure_success(&scene.follow(&scene.on(member, &line), &["--lose-data", "--yes"]));
    }
}

/// Repairs a single node that does not start. Nothing may be lost.
pub fn repair_directory(scene: &mut Scene) {
    refused_start(scene).requires("kvadmin repair");
    repair_first_member(scene);
}

/// Repairs a single node that has lost only users and settings of buckets.
pub fn repair_rights(scene: &mut Scene) {
    scene.advice.requires("access confirm");
    Advice::of(&repair_first_member(scene)).requires("on hold");
    assert!(scene.revoked.repeated >= 2, "the older table must bring back rights");
}

/// Repairs a single node, and restores the keys of its lost table blocks.
pub fn repair_and_restore_keys(scene: &mut Scene) {
    scene.advice.requires("(backup.md#restore-some-keys)");
    let repaired = repair_first_member(scene);
    ensure!(Rule::ExitCode, repaired.code == Some(DAMAGE), "a repair has hidden its losses: {repaired:?}");
    let report = Advice::of(&repaired);

    let mut printed = String::new();
    for bucket in OPEN_BUCKETS {
        let endpoints = addresses(scene.members()).join(",");
        let prefix = format!("{bucket}/");
        let example =
            [("/mnt/disk/backups", &*scene.backups), ("tenant7/", &prefix), ("10.0.0.1:7400", &endpoints)];
        let line = Advice::in_manual("backup.md", "Restore some keys").command("restore", &example);
        let restored = scene.follow(&line, &["--overwrite"]);
        ensure_success(&restored);
        printed += &Advice::of(&restored).0;
    }

    let saved = &scene.saved.contents;
    scene.world.site.allow_earlier_revisions(|_| true);
    scene.world.site.check_changes(|change| {
        let key = change.key;
        if key.starts_with("vault/") {
            return change.ensure_none();
        }
        // A key that was deleted after the backup comes back.
        let expected = change.before.current().or(saved.of(key).current()).unwrap();
        let found = change.after.current().cloned().unwrap_or_default();
        let is_doubtful =
            saved.of(key).current().is_none() && report.0.contains(&format!("doubtful: key {key}"));
        let is_right =
            found.content == expected.content || (is_doubtful && found.bytes() == expected.bytes());
        ensure!(Rule::Current, is_right, "another value: {change}");
        let is_kept = |old: &Version| change.after.values().any(|it| it.bytes() == old.bytes());
        ensure!(Rule::Kept, change.before.values().all(is_kept), "a version is missing: {change}");
        let is_named = printed.lines().any(|line| line.contains(key) && line.contains("public"));
        ensure!(
            Rule::Public,
            !found.has_acl || expected.has_acl || is_named,
            "published in silence: {change}"
        );
    });
}

/// Starts a single node whose last write is damaged. Only that write may be lost, and not in silence.
pub fn give_up_last_write(scene: &mut Scene) {
    let dir = scene.members()[0].dir.display().to_string();
    let line = scene.advice.command("check", &[("DIR", &dir)]);
    let checked = Advice::of(&scene.run(&format!("{line} {}", cold_option(scene))));
    if let Err(ended) = scene.members_mut()[0].start() {
        ensure!(Rule::ExitCode, ended.code == Some(DAMAGE), "the node has failed: {ended:?}");
        Advice::of(&ended).requires("kvadmin repair");
        let repaired = repair_first_member(scene);
        ensure!(
            Rule::ExitCode,
            repaired.code == Some(DAMAGE),
            "a repair has hidden its losses: {repaired:?}"
        );
    } else {
        scene.world.journal.note(scene.members()[0].log());
        checked.requires(".seg");
        for text in [checked.0, scene.members()[0].log()] {
            ensure!(
                Rule::Kept,
                !text.contains("was never acknowledged"),
                "an acknowledged write is denied: {text}"
            );
        }
    }
    scene.world.site.model.contents.0.remove(LAST_KEY);
}

/// Starts a member whose log may end early, or replaces its directory if it exits.
pub fn start_or_replace_directory(scene: &mut Scene) {
    match scene.members_mut()[0].start() {
        Ok(()) => start(scene),
        Err(_) => replace_directory(scene),
    }
}

/// Empties the directories of a member that does not start, and lets it join again.
pub fn replace_directory(scene: &mut Scene) {
    refused_start(scene);
    replace_lost_directory(scene);
}

/// Empties the directories of a stopped member, and lets it join again.
pub fn replace_lost_directory(scene: &mut Scene) {
    scene.advice.requires("(#replace-a-data-directory)");
    let node = &scene.members()[0];
    node.disks.iter().chain([&node.dir]).for_each(|dir| empty(dir));
    let id = node.id.to_string();
    let example = [("2", &*id), ("10.0.0.2:7400", &node.address)];
    let line = Advice::in_manual("losses.md", "Replace a data directory").command("replace-node", &example);
    let others = addresses(&scene.members()[1..]).join(",");
    ensure_success(&scene.follow(&format!("{line} --endpoints {others}"), &["--yes"]));
    start(scene);
}

/// Removes the lost member, and adds a new one.
pub fn replace_machine(scene: &mut Scene) {
    let lost = scene.members_mut().remove(0);
    scene.world.site.start_machines();
    scene.world.site.check_versions("");
    let line = scene.advice.command("remove-node", &[("ID", &lost.id.to_string())]);
    ensure_success(&scene.follow(&line, &["--yes"]));
    let machines = &mut scene.world.site.machines;
    let (dir, disks) = (machines.new_path("node"), machines.new_disks());
    let node = Machine::joining(scene.members(), dir, disks);
    scene.members_mut().push(node);
    start(scene);
}

/// Replaces the store by its newest backup, in the same tier.
pub fn restore_store(scene: &mut Scene) {
    scene.advice.requires("(backup.md#restore)");
    restore_newest_backup(scene);
}

fn restore_newest_backup(scene: &mut Scene) {
    let steps = Advice::in_manual("backup.md", "Restore");
    let dir = scene.new_path("restored");
    let mut line = steps.command("restore URL", &[("URL", &scene.backups), ("DIR", &dir)]);
    if scene.tier != Tier::Plain {
        let place = scene.world.site.machines.new_disk().display().to_string();
        let flag = if scene.tier == Tier::Disks { "--value-dir" } else { "--cold" };
        line += &format!(" {}", steps.command(flag, &[("PATH", &place), ("URL", &place)]));
    }
    let printed = scene.must(&line);
    scene.start_alone(&dir, &printed, None);
    scene.world.site.model = scene.saved.clone();
    scene.world.site.allow_earlier_revisions(|_| true);
}

/// Copies a damaged file of the backup again, and then restores the new backup.
pub fn renew_backup(scene: &mut Scene) {
    let (target, dir) = (scene.backups.clone(), scene.new_path("refused"));
    let refused = scene.expect(DAMAGE, &format!("restore {target} --data-dir {dir}"));
    ensure!(Rule::ExitCode, !Path::new(&dir).exists(), "a failed restore has left its directory");
    let verify = refused.command("backup verify", &[("URL", &target)]);
    assert_eq!(verify, scene.advice.command("backup verify", &[("URL", &target)]));
    let verified = scene.expect(DAMAGE, &verify);
    verified.requires("delete the listed objects");
    let objects = verified.0.split(['(', ')']).filter(|text| text.starts_with("files/"));
    objects.for_each(|object| files::remove(&Path::new(&target).join(object)));
    scene.must(&verified.command("backup create", &[("URL", &target)]));
    scene.must(&verify);
    scene.saved = scene.world.site.model.clone();
    restore_newest_backup(scene);
}

/// Repairs a checkpoint whose values have moved to another disk: while the retired disks are mounted, and after their removal.
pub fn repair_checkpoint(scene: &mut Scene) {
    let checkpoint = scene.world.site.machines.dir().join(CHECKPOINT).display().to_string();
    let mut retired = scene.members()[0].disks.clone();
    let present = retired.pop().unwrap().display().to_string();
    let repair = |scene: &mut Scene| {
        let dir = scene.new_path("repaired");
        let placeholders = [("CHECKPOINT", &*checkpoint), ("NEW", &dir), ("PATH", &present)];
        let repaired = scene.follow(&scene.advice.command("repair", &placeholders), &[]);
        ensure_success(&repaired);
        (dir, Advice::of(&repaired))
    };
    repair(scene);
    retired.iter().for_each(|disk| files::remove_dir(disk));
    let (dir, printed) = repair(scene);
    scene.start_alone(&dir, &printed, None);
}

/// Follows the manual of repairs. Returns the result of `repair`.
fn repair_first_member(scene: &mut Scene) -> ProcessResult {
    scene.advice.requires("(repair.md)");
    let steps = Advice::in_manual("repair.md", "Run the repair");
    let (old, new) = (scene.members()[0].dir.display().to_string(), scene.new_path("repaired"));
    let placeholders = [("DIR", &*old), ("NEWDIR", &new)];
    let cold = cold_option(scene);
    let contents = || {
        let mut tree = files::tree(Path::new(&old));
        tree.remove(Path::new("LOCK"));
        tree
    };
    let before = contents();
    let repaired = scene.follow(&steps.command("repair", &placeholders), &[&cold]);
    let has_ended = [Some(0), Some(DAMAGE)].contains(&repaired.code);
    ensure!(Rule::ExitCode, has_ended, "the repair has failed: {repaired:?}");
    ensure!(Rule::Kept, contents() == before, "the repair has changed its original");
    ensure_success(&scene.follow(&steps.command("check", &placeholders), &[&cold]));
    scene.start_alone(&new, &Advice::of(&repaired), scene.members()[0].cold_url.clone());
    repaired
}

/// Returns the option with which an offline command reads the object storage; empty without one.
fn cold_option(scene: &Scene) -> String {
    scene.members()[0].cold_url.iter().map(|url| format!("--cold {}", url.display())).collect()
}

/// Starts the members that do not run, and waits until one of them leads.
fn start(scene: &mut Scene) {
    scene.world.site.start_machines();
    let doors = scene.world.site.doors();
    doors.call(doors.client.exists("any")).unwrap();
}

/// Starts the first member, which must exit because of damage. Returns its message.
fn refused_start(scene: &mut Scene) -> Advice {
    let ended = scene.members_mut()[0].start().err();
    let has_refused = ended.as_ref().is_some_and(|ended| ended.code == Some(DAMAGE));
    ensure!(Rule::ExitCode, has_refused, "the node must exit with {DAMAGE}: {ended:?}");
    let last_line = ended.unwrap().stderr.lines().last().unwrap().to_owned();
    scene.world.journal.note(format!("\n$ kvnode\n{last_line}"));
    Advice(last_line)
}
