//! The ACL `public-read` of objects. The model predicts that no other write has it.

use crate::product::content::Size;
use crate::product::rules::{Rule, ensure};
use crate::product::script::Step;
use crate::product::site::Site;
use crate::product::state::{NEW_ID, Version, Versioning};
use crate::product::world::World;

/// Puts a public object.
pub fn publish(world: &mut World, step: &mut Step) -> Option<()> {
    let content = world.new_content(step.pick(&[Size::Inline, Size::Separated, Size::Long]));
    let site = &mut world.site;
    let key = &step.key;
    site.must(&format!("bucket set {} --allow-acls", step.bucket));
    site.journal.note(format!("{key} {content}"));
    let headers = [("x-amz-acl", "public-read"), ("content-type", content.label.as_deref()?)];
    let answer = site.doors().s3(&format!("PUT /{key}"), &headers, content.value(key));
    ensure!(Rule::Agreement, answer.is_ok(), "a public put of {key} has failed: {answer:?}");
    site.model.write(key, Version { has_acl: true, ..Version::new(Some(content)) });
    check_visitors(site, step);
    Some(())
}

/// Makes a public object private, or a private one public.
pub fn switch(world: &mut World, step: &mut Step) -> Option<()> {
    let site = &mut world.site;
    let key = &step.key;
    let has_versions = site.model.versioning_of(key) != Versioning::Off;
    let current = site.model.contents.of_mut(key).0.iter_mut().find(|version| version.is_current)?;
    let original = current.id;
    current.has_acl = !current.has_acl;
    // Without versions, the leader writes the value again, and its id follows the new revision.
    if !has_versions {
        current.id = NEW_ID;
    }
    let acl = if current.has_acl { "public-read" } else { "private" };
    site.must(&format!("bucket set {} --allow-acls", step.bucket));
    site.journal.note(format!("{key} becomes {acl}"));
    let answer = site.doors().s3(&format!("PUT /{key}?acl"), &[("x-amz-acl", acl)], "");
    ensure!(Rule::Agreement, answer.is_ok(), "the ACL of {key} was refused: {answer:?}");
    check_visitors(site, step);
    site.model.share_parts(key, original, site.model.contents.of(key).current()?.id);
    Some(())
}

/// Reads each object of the bucket for a page of another site, which the native API refuses.
fn check_visitors(site: &mut Site, step: &Step) {
    site.check_prediction();
    for (key, history) in
        site.model.contents.0.iter().filter(|(key, _)| key.starts_with(&step.whole_bucket()))
    {
        let has_acl = history.current().is_some_and(|version| version.has_acl);
        let answer = site.doors().http(&format!("GET /{key}"), &[("origin", "https://app.example")], "");
        // The older ACLs end if a repair loses the settings of their bucket.
        let holds = if answer.is_ok() { has_acl } else { !has_acl || *key != step.key };
        ensure!(Rule::Public, holds, "a visitor gets {answer:?} for {key} {history}");
    }
}
