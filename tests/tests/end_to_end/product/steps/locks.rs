//! Locks, and the removals of versions that they prevent. Without tokens, each client may bypass governance.

use kv_api::versions::{LockMode, ObjectLock, VersionEdit};
use kv_client::VersionCalls;

use super::objects::store;
use crate::product::content::Size;
use crate::product::doors::{Answer, Door, Doors, end_of};
use crate::product::rules::{Rule, ensure};
use crate::product::script::Step;
use crate::product::site::Site;
use crate::product::state::{RETENTIONS, VAULT, Version, Versioning};
use crate::product::world::World;

/// The doors that know locks.
pub const DOORS: [Door; 2] = [Door::Client, Door::S3];

pub fn put_locked(world: &mut World, step: &mut Step) -> Option<()> {
    (step.bucket == VAULT).then_some(())?;
    let lock = ObjectLock { retention: Some(step.pick(&RETENTIONS)), has_legal_hold: step.rng.once_in(4) };
    let content = world.new_content(Size::Separated);
    store(&mut world.site, step.pick(&DOORS), &step.key, content, lock);
    Some(())
}

/// Changes the retention or the legal hold of a version.
pub fn lock(world: &mut World, step: &mut Step) -> Option<()> {
    let site = &mut world.site;
    let values = site.model.contents.versions(VAULT).filter(|(_, version)| version.content.is_some());
    let (key, version) = step.pick_near(values)?;
    let bypasses_governance = step.rng.once_in(2);
    let mut lock = version.lock;
    let (edit, is_allowed) = if step.rng.once_in(3) {
        lock.has_legal_hold = !lock.has_legal_hold;
        (VersionEdit::Hold(lock.has_legal_hold), true)
    } else {
        lock.retention = step.pick(&[None, Some(RETENTIONS[0]), Some(RETENTIONS[1])]);
        // Each of the retentions has a mode of its own, and a change of the mode counts as a removal.
        let is_allowed = lock == version.lock || yields(&version, bypasses_governance);
        (VersionEdit::Retain { retention: lock.retention, bypasses_governance }, is_allowed)
    };
    try_edit(site, step.pick(&DOORS), &key, &version, edit, is_allowed);
    if is_allowed {
        site.model.contents.of_mut(&key).0.iter_mut().find(|found| found.id == version.id)?.lock = lock;
    }
    site.check_prediction();
    Some(())
}

pub fn remove_version(world: &mut World, step: &mut Step) -> Option<()> {
    let bucket = step.whole_bucket();
    let (key, version) = step.pick_near(world.site.model.contents.versions(&bucket))?;
    remove_each(&mut world.site, step, &[(key, version)])
}

/// Removes the latest version, which uncovers the one behind it.
pub fn remove_latest(world: &mut World, step: &mut Step) -> Option<()> {
    let latest = world.site.model.contents.of(&step.key).lasting().first()?.clone();
    remove_each(&mut world.site, step, &[(step.key.clone(), latest)])
}

/// Removes all versions and markers of a folder, as `rclone purge` does.
pub fn purge(world: &mut World, step: &mut Step) -> Option<()> {
    let folder = step.folder();
    let versions = world.site.model.contents.versions(&folder);
    let versions = Vec::from_iter(versions.map(|(key, version)| (key.to_owned(), version.clone())));
    remove_each(&mut world.site, step, &versions)
}

fn remove_each(site: &mut Site, step: &mut Step, versions: &[(String, Version)]) -> Option<()> {
    (site.model.versioning[step.bucket] != Versioning::Off).then_some(())?;
    for (key, version) in versions {
        try_removal(site, step.pick(&DOORS), key, version, step.rng.once_in(2));
    }
    site.check_prediction();
    Some(())
}

/// Asks for the removal of a version, checks the answer against its lock, and predicts the effect.
pub fn try_removal(site: &mut Site, door: Door, key: &str, version: &Version, bypasses_governance: bool) {
    let is_allowed = !version.lock.has_legal_hold && yields(version, bypasses_governance);
    try_edit(site, door, key, version, VersionEdit::Remove { bypasses_governance }, is_allowed);
    if is_allowed {
        site.model.contents.of_mut(key).remove(version.id);
    }
}

/// Returns true if the retention of a version allows its removal.
fn yields(version: &Version, bypasses_governance: bool) -> bool {
    version
        .lock
        .retention
        .is_none_or(|retention| bypasses_governance && retention.mode == LockMode::Governance)
}

fn try_edit(site: &Site, door: Door, key: &str, version: &Version, edit: VersionEdit, is_allowed: bool) {
    site.journal.note(format!("{door:?} asks {key} {version} for {edit:?}"));
    let answer = edit_version(site.doors(), door, key, version, edit);
    let rule = if is_allowed { Rule::Agreement } else { Rule::Locks };
    ensure!(rule, answer.is_ok() == is_allowed, "an edit of {key} {version} gets {answer:?}");
}

pub fn edit_version(doors: &Doors, door: Door, key: &str, version: &Version, edit: VersionEdit) -> Answer {
    match door {
        Door::S3 => edit_over_s3(doors, &format!("/{key}?versionId={}", version.shown_id()), &edit),
        _ => doors
            .call(VersionCalls::new(&doors.client).edit(key.to_owned().into(), version.id, edit))
            .map(drop),
    }
}

fn edit_over_s3(doors: &Doors, target: &str, edit: &VersionEdit) -> Answer {
    let (request, body, bypasses) = match *edit {
        VersionEdit::Remove { bypasses_governance } => {
            (format!("DELETE {target}"), String::new(), bypasses_governance)
        }
        VersionEdit::Hold(is_on) => {
            let status = if is_on { "ON" } else { "OFF" };
            (
                format!("PUT {target}&legal-hold"),
                format!("<LegalHold><Status>{status}</Status></LegalHold>"),
                false,
            )
        }
        VersionEdit::Retain { retention, bypasses_governance } => {
            let fields = retention.map_or_else(String::new, |retention| {
                let mode = retention.mode.name();
                format!("<Mode>{mode}</Mode><RetainUntilDate>{}</RetainUntilDate>", end_of(retention))
            });
            (
                format!("PUT {target}&retention"),
                format!("<Retention>{fields}</Retention>"),
                bypasses_governance,
            )
        }
        _ => unreachable!("no step makes {edit:?}"),
    };
    let headers = Vec::from_iter(bypasses.then_some(("x-amz-bypass-governance-retention", "true")));
    doors.s3(&request, &headers, body)
}
