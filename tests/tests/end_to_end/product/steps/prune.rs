//! `kvadmin bucket prune`.

use crate::product::rules::{Rule, ensure};
use crate::product::script::Step;
use crate::product::state::{Version, Versioning};
use crate::product::world::World;
use crate::product::writer::meanwhile;

pub fn prune(world: &mut World, step: &mut Step) -> Option<()> {
    let site = &mut world.site;
    (site.model.versioning[step.bucket] != Versioning::Off).then_some(())?;
    let prefix = step.prefix();
    let option = match prefix.split_once('/')?.1 {
        "" => String::new(),
        folder => format!("--prefix {folder}*"),
    };
    let line = format!("bucket prune {} {option} --yes", step.bucket);
    let at_start = meanwhile(site, step, &step.busy_key(), |site| {
        let at_start = site.doors().contents();
        site.must(&line);
        at_start
    });
    let busy_key = site.busy_key.clone();
    site.check_changes(|change| {
        if !change.key.starts_with(&prefix) {
            return change.ensure_none();
        }
        change.ensure_only_removals(|_| true);
        let is_left = |old: &Version| old.is_removable() && change.after.find(old.id).is_some();
        ensure!(
            Rule::ExitCode,
            !at_start.of(change.key).values().any(is_left),
            "old versions are left: {change}"
        );
        let has_idle_markers = change.after.lasting() != change.after.0;
        let is_busy = busy_key.as_deref() == Some(change.key);
        ensure!(Rule::ExitCode, is_busy || !has_idle_markers, "markers that hide nothing are left: {change}");
    });
    Some(())
}

/// No version of a script is old enough for this prune.
pub fn prune_recent(world: &mut World, step: &mut Step) -> Option<()> {
    let site = &mut world.site;
    (site.model.versioning[step.bucket] != Versioning::Off).then_some(())?;
    site.must(&format!("bucket prune {} --older-than 1d --yes", step.bucket));
    // A repair may have lost the times of doubtful keys.
    let doubted = site.model.doubted.clone();
    site.check_changes(|change| change.ensure_only_removals(|_| doubted.contains(change.key)));
    Some(())
}
