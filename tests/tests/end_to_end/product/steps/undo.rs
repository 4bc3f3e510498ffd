//! `kvadmin undo`.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kv_tests::wait;

use crate::product::rules::{KeyChange, Rule, ensure, ensure_success};
use crate::product::script::Step;
use crate::product::site::Site;
use crate::product::state::{Model, Version, Versioning};
use crate::product::world::World;
use crate::product::writer::meanwhile;

/// A second, and the model at its end.
pub struct Moment {
    second: u64,
    model: Model,
}

impl Moment {
    /// Returns the present second, once it has ended.
    pub fn now(site: &Site) -> Self {
        let present = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        let second = present();
        wait().block_until(present, |now| *now > second);
        Self { second, model: site.model.clone() }
    }

    /// Returns the command that goes back to this moment.
    pub fn command(&self, prefix: &str) -> String {
        let date = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(self.second));
        format!("undo {prefix} --to {date} --yes --accept-gaps")
    }

    fn check(&self, present: &Model, change: KeyChange<'_>) {
        let then = self.model.contents.of(change.key);
        let mut past = change.before.clone();
        past.0.retain(|version| version.written_at <= Some(self.second));
        let is_intact = match (then.lasting().first(), past.lasting().first()) {
            (Some(then), Some(past)) => then.is(past),
            (then, past) => then.is_none() && past.is_none(),
        };
        let found = change.after.current_content();
        if is_intact && self.model.restores.get(change.key) == present.restores.get(change.key) {
            ensure!(Rule::ExitCode, found == then.current_content(), "not the value of {then}: {change}");
        } else {
            // The version of that time was removed, or a restore has added others with earlier write times.
            let is_past = found.is_none() || past.values().any(|version| version.content.as_ref() == found);
            ensure!(Rule::Current, is_past, "not a value from before the time of {then}: {change}");
        }
    }
}

pub fn moment(world: &mut World, _: &mut Step) -> Option<()> {
    world.moments.push(Moment::now(&world.site));
    Some(())
}

pub fn undo(world: &mut World, step: &mut Step) -> Option<()> {
    let moment = world.moments.last()?;
    let site = &mut world.site;
    let prefix = step.prefix();
    if site.model.versioning[step.bucket] != Versioning::On {
        let ended = site.kvadmin(&moment.command(&prefix));
        ensure!(Rule::ExitCode, !ended.is_success(), "an undo without versioning has succeeded");
        site.check_prediction();
        return Some(());
    }
    let ended = meanwhile(site, step, &step.busy_key(), |site| site.kvadmin(&moment.command(&prefix)));
    let busy_key = site.busy_key.clone();
    // The command skips a key that changes after its start.
    if busy_key.is_none() || ended.code != Some(1) {
        ensure_success(&ended);
    }
    let present = site.model.clone();
    site.check_changes(|change| {
        if !change.key.starts_with(&prefix) {
            return change.ensure_none();
        }
        change.ensure_kept(|_| false);
        let mut public = change.after.values().filter(|version| version.has_acl);
        let was_public =
            |it: &Version| change.before.values().any(|old| old.has_acl && old.content == it.content);
        ensure!(Rule::Public, public.all(was_public), "a public copy of a private value: {change}");
        if busy_key.as_deref() != Some(change.key) && !present.doubted.contains(change.key) {
            moment.check(&present, change);
        }
    });
    Some(())
}
