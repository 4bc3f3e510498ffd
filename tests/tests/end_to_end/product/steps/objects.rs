//! Puts, copies and deletes of clients.

use kv_api::versions::ObjectLock;

use crate::product::content::{Content, Size};
use crate::product::doors::{Answer, DOORS, Door};
use crate::product::rules::{Rule, ensure};
use crate::product::script::Step;
use crate::product::site::Site;
use crate::product::state::{Version, Versioning};
use crate::product::world::World;

pub fn put(world: &mut World, step: &mut Step) -> Option<()> {
    let content = world.new_content(step.pick(&[Size::Inline, Size::Separated]));
    store(&mut world.site, step.pick(&DOORS), &step.key, content, ObjectLock::default());
    Some(())
}

pub fn put_separated(world: &mut World, step: &mut Step) -> Option<()> {
    let content = world.new_content(Size::Separated);
    store(&mut world.site, step.pick(&DOORS), &step.key, content, ObjectLock::default());
    Some(())
}

pub fn put_long(world: &mut World, step: &mut Step) -> Option<()> {
    let content = world.new_content(Size::Long);
    store(&mut world.site, step.pick(&DOORS), &step.key, content, ObjectLock::default());
    Some(())
}

/// Puts a value, and checks the result.
pub fn store(site: &mut Site, door: Door, key: &str, content: Content, lock: ObjectLock) {
    let version = Version { lock, ..Version::new(Some(content.clone())) };
    site.journal.note(format!("{door:?} puts {key} {version}"));
    let answer = site.doors().put(door, key, &content, lock);
    check_write(site, answer, key, version);
}

/// Checks a write that must succeed, and make this version.
#[track_caller]
fn check_write(site: &mut Site, answer: Answer, key: &str, version: Version) {
    ensure!(Rule::Agreement, answer.is_ok(), "a write of {key} has failed: {answer:?}");
    site.model.write(key, version);
    site.check_prediction();
}

/// Puts on condition of an earlier revision, which must fail, and then of the present one.
pub fn put_if(world: &mut World, step: &mut Step) -> Option<()> {
    let key = &step.key;
    let present = world.site.model.contents.of(key).current()?.revision;
    let content = Content { label: None, ..world.new_content(Size::Inline) };
    let site = &mut world.site;
    let put = |revision: u64| {
        site.journal.note(format!("{key} {content} if its revision is {revision}"));
        site.doors().http(
            &format!("PUT /{key}"),
            &[("if-match", &format!("\"{revision}\""))],
            content.value(key),
        )
    };
    if let Some(answer) = site.stale_revision(key).map(put) {
        let is_refused = answer.as_ref().is_err_and(|error| error.starts_with("status 412"));
        ensure!(Rule::Revision, is_refused, "a put with a stale condition gets {answer:?}");
    }
    let answer = put(present);
    check_write(site, answer, key, Version::new(Some(content)));
    Some(())
}

/// Replaces the metadata, as s3fs and rclone do: by a copy of the object to itself.
pub fn relabel(world: &mut World, step: &mut Step) -> Option<()> {
    let key = &step.key;
    let original = world.site.model.contents.of(key).current()?.clone();
    let label = world.new_content(Size::Inline).label?;
    let site = &mut world.site;
    site.journal.note(format!("{key} gets {label}"));
    let headers = [
        ("x-amz-copy-source", key.as_str()),
        ("x-amz-metadata-directive", "REPLACE"),
        ("content-type", &label),
    ];
    let answer = site.doors().s3(&format!("PUT /{key}"), &headers, "");
    let content = Content { label: Some(label), ..original.content? };
    check_write(site, answer, key, Version::new(Some(content)));
    site.model.share_parts(key, original.id, site.model.contents.of(key).current()?.id);
    Some(())
}

pub fn touch(world: &mut World, step: &mut Step) -> Option<()> {
    let key = &step.key;
    let site = &mut world.site;
    let original = site.model.contents.of(key).current().filter(|version| version.is_long())?.clone();
    site.journal.note(key);
    let answer = site.doors().http(&format!("PUT /{key}?touch&ttl=never"), &[], "");
    check_write(site, answer, key, Version { has_acl: original.has_acl, ..Version::new(original.content) });
    site.model.share_parts(key, original.id, site.model.contents.of(key).current()?.id);
    Some(())
}

/// Makes a copy of an old version the current value.
pub fn copy_version(world: &mut World, step: &mut Step) -> Option<()> {
    let site = &mut world.site;
    (site.model.versioning[step.bucket] == Versioning::On).then_some(())?;
    let bucket = step.whole_bucket();
    let is_suitable =
        |version: &Version| version.content.is_some() && !version.is_current && !version.is_long();
    let (key, old) =
        step.pick_near(site.model.contents.versions(&bucket).filter(|(_, it)| is_suitable(it)))?;
    site.journal.note(format!("{key} {old}"));
    let id = old.shown_id();
    // The model does not predict whether a restored version is public again.
    let answer = if step.rng.once_in(2) && !old.has_acl {
        site.doors().http(&format!("PUT /{key}?restore&versionId={id}"), &[], "")
    } else {
        site.doors().s3(
            &format!("PUT /{key}"),
            &[("x-amz-copy-source", &format!("{key}?versionId={id}"))],
            "",
        )
    };
    check_write(site, answer, &key, Version::new(old.content));
    Some(())
}

pub fn delete(world: &mut World, step: &mut Step) -> Option<()> {
    let site = &mut world.site;
    let door = step.pick(&DOORS);
    site.journal.note(format!("{door:?} deletes {}", step.key));
    let answer = site.doors().delete(door, &step.key);
    check_write(site, answer, &step.key, Version::new(None));
    Some(())
}

pub fn delete_folder(world: &mut World, step: &mut Step) -> Option<()> {
    let site = &mut world.site;
    site.must(&format!("delete --prefix {} --yes", step.folder()));
    predict_deletes(site, &step.folder());
    site.check_prediction();
    Some(())
}

/// Deletes the current values with a prefix in the model.
pub fn predict_deletes(site: &mut Site, prefix: &str) {
    let current = site.model.contents.versions(prefix).filter(|(_, version)| version.is_current);
    for key in Vec::from_iter(current.map(|(key, _)| key.to_owned())) {
        site.model.write(&key, Version::new(None));
    }
}
