//! Versioning and quotas of buckets.

use kv_api::versions::ObjectLock;

use super::objects::{delete, store};
use crate::product::content::Size;
use crate::product::doors::DOORS;
use crate::product::rules::{Rule, ensure};
use crate::product::script::Step;
use crate::product::state::{VAULT, Versioning};
use crate::product::world::World;

pub fn enable(world: &mut World, step: &mut Step) -> Option<()> {
    let site = &mut world.site;
    site.model.versioning.insert(step.bucket, Versioning::On);
    site.configure(step.bucket);
    site.check_prediction();
    Some(())
}

pub fn suspend(world: &mut World, step: &mut Step) -> Option<()> {
    let site = &mut world.site;
    (site.model.versioning[step.bucket] == Versioning::On).then_some(())?;
    let body = "<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>";
    let answer = site.doors().s3(&format!("PUT /{}?versioning", step.bucket), &[], body);
    site.journal.note(step.bucket);
    if step.bucket == VAULT {
        ensure!(Rule::Locks, answer.is_err(), "a bucket with locks was suspended");
    } else {
        ensure!(Rule::Agreement, answer.is_ok(), "a suspension has failed: {answer:?}");
        site.model.versioning.insert(step.bucket, Versioning::Suspended);
    }
    site.check_prediction();
    Some(())
}

/// Quotas are soft, so only a value that exceeds one alone is certain to be refused. A delete must still work.
pub fn quota(world: &mut World, step: &mut Step) -> Option<()> {
    let content = world.new_content(Size::Separated);
    let door = step.pick(&DOORS);
    world.site.must(&format!("bucket set {} --quota 1KiB", step.bucket));
    let answer = world.site.doors().put(door, &step.key, &content, ObjectLock::default());
    let is_refused = answer.as_ref().is_err_and(|error| error.contains("quota"));
    ensure!(Rule::Agreement, is_refused, "a put through {door:?} beyond the quota gets {answer:?}");
    delete(world, step)?;
    world.site.must(&format!("bucket set {} --no-quota", step.bucket));
    store(&mut world.site, door, &step.key, content, ObjectLock::default());
    Some(())
}
