//! Users with limited rights. Each exists for one step, because the other steps need an open store.

use kv_api::versions::{ObjectLock, VersionEdit};

use super::locks::{self, edit_version};
use crate::product::content::Size;
use crate::product::doors::{Answer, DOORS, Door, text};
use crate::product::machines::addresses;
use crate::product::rules::{Rule, ensure};
use crate::product::script::Step;
use crate::product::state::{BUCKETS, RETENTIONS, VAULT, Version, Versioning};
use crate::product::world::World;

/// Limits the retentions of all callers but administrators.
pub fn restrict(world: &mut World, _: &mut Step) -> Option<()> {
    let site = &mut world.site;
    site.must(&format!("bucket set {VAULT} --retention-max 30d"));
    site.model.limits_retentions = true;
    site.check_prediction();
    Some(())
}

/// A user tries to destroy the history of a bucket, and to lock a version for ever. Only its put and its delete take effect.
/// Either it is objects-only, at once or after a change, or the administrator has pinned the versions.
pub fn misuse(world: &mut World, step: &mut Step) -> Option<()> {
    let content = world.new_content(Size::Separated);
    let site = &mut world.site;
    let name = "app";
    let is_pinned = site.model.versioning[step.bucket] == Versioning::On && step.rng.once_in(2);
    let is_changed = !is_pinned && step.rng.once_in(2);
    let option = if is_pinned || is_changed { "" } else { "--objects-only" };
    let grants = format!("--read * --write {}", step.whole_bucket());
    let token = text(&site.must(&format!("user add {name} --s3 {grants} {option}"))["token"]);
    if is_changed {
        site.must(&format!("user set {name} --objects-only"));
    }
    let limit = if is_pinned { "pinned" } else { "objects-only" };
    let doors = site.doors().of_user(&addresses(&site.machines.groups[0]), name, &token);
    let ensure_refused = |rule: Rule, answer: Answer, reason: &str| {
        ensure!(rule, answer.as_ref().is_err_and(|error| error.contains(reason)), "{name} gets {answer:?}");
    };
    let bucket = step.whole_bucket();
    // The lifecycle may remove an idle marker, and S3 accepts the removal of what is missing.
    for (key, version) in site.model.contents.versions(&bucket).filter(|(_, it)| it.content.is_some()) {
        let mut edits = vec![VersionEdit::Remove { bypasses_governance: step.rng.once_in(2) }];
        edits.extend((version.lock.has_legal_hold && !is_pinned).then_some(VersionEdit::Hold(false)));
        for edit in edits {
            let answer = edit_version(&doors, step.pick(&locks::DOORS), key, version, edit);
            ensure_refused(Rule::Kept, answer, limit);
        }
    }
    if !is_pinned {
        for target in [format!("{}?lifecycle", step.bucket), step.bucket.to_owned()] {
            ensure_refused(Rule::Kept, doors.s3(&format!("DELETE /{target}"), &[], ""), limit);
        }
    }
    let neighbour = BUCKETS.into_iter().find(|other| *other != step.bucket)?;
    ensure_refused(Rule::Rights, doors.delete(step.pick(&DOORS), &format!("{neighbour}/a")), "user app may");
    ensure_refused(Rule::Rights, site.doors().delete(Door::Client, &step.key), "requires a token");
    if step.bucket == VAULT && site.model.limits_retentions {
        let lock = ObjectLock { retention: Some(step.pick(&RETENTIONS)), has_legal_hold: false };
        let answer = doors.put(step.pick(&locks::DOORS), &step.key, &content, lock);
        ensure_refused(Rule::Locks, answer, "more than 30 days");
    }
    let put = doors.put(step.pick(&DOORS), &step.key, &content, ObjectLock::default());
    let delete = doors.delete(step.pick(&DOORS), &step.key);
    ensure!(Rule::Agreement, put.is_ok() && delete.is_ok(), "{name} gets {put:?} and {delete:?}");
    site.open_again();
    site.model.write(&step.key, Version::new(Some(content)));
    site.model.write(&step.key, Version::new(None));
    site.check_prediction();
    Some(())
}
