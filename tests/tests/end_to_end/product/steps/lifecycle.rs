//! Lifecycle rules that are due within a script, whose day has one second. Each rule holds only during its step.

use std::time::{Duration, Instant};

use kv_tests::wait;

use super::objects::predict_deletes;
use crate::product::doors::PATIENCE;
use crate::product::rules::{Rule, ensure};
use crate::product::script::Step;
use crate::product::site::Site;
use crate::product::state::{Contents, Version, Versioning};
use crate::product::world::World;
use crate::product::writer::meanwhile;

/// Expires the current values of a folder.
pub fn expire(world: &mut World, step: &mut Step) -> Option<()> {
    let site = &mut world.site;
    let folder = step.folder();
    let is_done = |found: &Contents| found.versions(&folder).all(|(_, version)| !version.is_current);
    enforce(site, step, "<Expiration><Days>1</Days></Expiration>", is_done);
    withdraw(site, step.bucket);
    predict_deletes(site, &folder);
    site.check_prediction();
    Some(())
}

/// Expires the old versions of a folder.
pub fn expire_old(world: &mut World, step: &mut Step) -> Option<()> {
    remove_old(&mut world.site, step, "<NoncurrentDays>1</NoncurrentDays>", 0)
}

/// Keeps only the newest old version of each key in a folder.
pub fn keep_newest(world: &mut World, step: &mut Step) -> Option<()> {
    // Each write would change which version is the newest.
    step.has_writer = false;
    remove_old(&mut world.site, step, "<NewerNoncurrentVersions>1</NewerNoncurrentVersions>", 1)
}

fn remove_old(site: &mut Site, step: &Step, condition: &str, kept: usize) -> Option<()> {
    (site.model.versioning[step.bucket] != Versioning::Off).then_some(())?;
    let folder = step.folder();
    let is_due = |contents: &Contents, key: &str, version: &Version| {
        let newer = contents.of(key).values().filter(|newer| !newer.is_current && newer.id > version.id);
        key.starts_with(&folder) && version.is_removable() && newer.count() >= kept
    };
    let before = site.model.contents.clone();
    let mut due = Vec::from_iter(before.versions(&folder));
    due.retain(|(key, version)| is_due(&before, key, version));
    let is_done =
        |found: &Contents| due.iter().all(|(key, version)| found.of(key).find(version.id).is_none());
    let markers = "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>";
    let action = format!("{markers}<NoncurrentVersionExpiration>{condition}</NoncurrentVersionExpiration>");
    meanwhile(site, step, &step.busy_key(), |site| enforce(site, step, &action, is_done));
    withdraw(site, step.bucket);

    let with_writes = site.model.contents.clone();
    site.check_changes(|change| {
        change.ensure_only_removals(|version| is_due(&with_writes, change.key, version))
    });
    Some(())
}

/// Gives the step's folder a rule, and waits until that has done its work.
fn enforce(site: &Site, step: &Step, action: &str, is_done: impl Fn(&Contents) -> bool) {
    let bucket = step.bucket;
    let folder = step.folder().replace(&step.whole_bucket(), "");
    site.journal.note(format!("{bucket}/{folder} gets {action}"));
    let rule = format!("<Status>Enabled</Status><Filter><Prefix>{folder}</Prefix></Filter>{action}");
    let body = format!("<LifecycleConfiguration><Rule>{rule}</Rule></LifecycleConfiguration>");
    site.doors().s3(&format!("PUT /{bucket}?lifecycle"), &[], body).unwrap();
    let begun = Instant::now();
    let look = || {
        // A pass comes each second, and each look lists the store.
        std::thread::sleep(Duration::from_millis(200));
        is_done(&site.doors().contents())
    };
    let has_ended = wait().block_until(look, |is_done| *is_done || begun.elapsed() > PATIENCE);
    ensure!(Rule::Jobs, has_ended, "the lifecycle leaves what is due in {bucket}/{folder}");
}

/// Gives a bucket its usual rules again.
fn withdraw(site: &Site, bucket: &str) {
    site.doors().s3(&format!("DELETE /{bucket}?lifecycle"), &[], "").unwrap();
    site.configure(bucket);
}
