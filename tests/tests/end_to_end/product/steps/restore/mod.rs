//! `kvadmin restore` of some keys to a running store, in each form.

mod outcome;

use std::time::{Duration, Instant};

use kv_api::ranges::{KeySpan, SpanSet};
use kv_client::Scan;
use kv_tests::{Process, Signal};

use super::{Backup, Moment};
use crate::product::doors::PATIENCE;
use crate::product::machines::Shape;
use crate::product::rules::{Rule, ensure};
use crate::product::script::Step;
use crate::product::site::Site;
use crate::product::state::{BUCKETS, Versioning};
use crate::product::world::World;
use crate::product::writer::meanwhile;

/// Length of a stall. The lifecycle makes a pass in this time, unless the machine is busy.
const STALL: Duration = Duration::from_millis(1300);

/// The options of one restore.
pub struct KeyRestore<'a> {
    backup: &'a Backup,
    keys: SpanSet,
    /// The options that select `keys`.
    selection: String,
    pub overwrites: bool,
    pub mends: bool,
    is_current_only: bool,
    /// True if the backup is of another store, where ids have another meaning.
    is_foreign: bool,
}

impl<'a> KeyRestore<'a> {
    /// Describes a restore that has run already.
    pub fn new(backup: &'a Backup, keys: SpanSet) -> Self {
        Self {
            backup,
            keys,
            selection: String::new(),
            overwrites: false,
            mends: false,
            is_current_only: false,
            is_foreign: false,
        }
    }

    pub fn of_prefix(backup: &'a Backup, prefix: &str) -> Self {
        let keys = KeySpan::prefix(prefix.as_bytes()).into();
        Self { selection: format!("--prefix {prefix}"), ..Self::new(backup, keys) }
    }

    /// Picks a backup, mostly the newest one, and keys that include the step's key.
    fn pick(backups: &'a [Backup], step: &mut Step) -> Option<Self> {
        let newest = backups.last()?;
        let backup = if step.rng.once_in(5) { step.pick(&Vec::from_iter(backups)) } else { newest };
        if !step.rng.once_in(3) {
            return Some(Self::of_prefix(backup, &step.prefix()));
        }
        let from = step.pick(&["a".to_owned(), step.folder(), step.key.clone()]);
        let until = step.pick(&[format!("{}0", step.key), "z".to_owned()]);
        let selection = format!("--from {from} --until {until}");
        Some(Self {
            selection,
            ..Self::new(backup, KeySpan { from: from.into(), to: Some(until.into()) }.into())
        })
    }

    fn command(&self) -> String {
        let overwrite = if self.overwrites { "--overwrite" } else { "" };
        let current_only = if self.is_current_only { "--current-only" } else { "" };
        let mend = if self.mends { "--mend" } else { "" };
        format!("restore {} {} {overwrite} {mend} {current_only}", self.backup.source, self.selection)
    }

    /// Runs the restore and checks it. Sometimes runs it again, which must change nothing.
    pub fn run(&self, site: &mut Site, step: &mut Step) {
        let ended = meanwhile(site, step, &step.busy_key(), |site| site.kvadmin(&self.command()));
        self.check(site, &ended);
        if site.busy_key.is_none() && step.rng.once_in(3) {
            site.kvadmin(&self.command());
            // It may bring back a marker that the lifecycle took from the first run.
            site.check_changes(|change| change.ensure_only_removals(|_| false));
        }
    }

    /// Starts the restore, and returns it once it has changed the store. Returns `Err` if it has ended before.
    fn run_to_first_change(&self, site: &Site) -> Result<Process, Process> {
        let before = site.doors().contents();
        let mut command = site.spawn(&self.command());
        let begun = Instant::now();
        while site.doors().contents() == before && command.is_running() && begun.elapsed() < PATIENCE {
            std::thread::sleep(Duration::from_millis(2));
        }
        if command.is_running() { Ok(command) } else { Err(command) }
    }
}

pub fn restore(world: &mut World, step: &mut Step) -> Option<()> {
    KeyRestore::pick(&world.backups, step)?.run(&mut world.site, step);
    Some(())
}

pub fn overwrite(world: &mut World, step: &mut Step) -> Option<()> {
    KeyRestore { overwrites: true, ..KeyRestore::pick(&world.backups, step)? }.run(&mut world.site, step);
    Some(())
}

pub fn current_only(world: &mut World, step: &mut Step) -> Option<()> {
    let overwrites = step.rng.once_in(2);
    let restore = KeyRestore { overwrites, is_current_only: true, ..KeyRestore::pick(&world.backups, step)? };
    restore.run(&mut world.site, step);
    Some(())
}

pub fn dry_run(world: &mut World, step: &mut Step) -> Option<()> {
    let restore = KeyRestore { overwrites: true, ..KeyRestore::pick(&world.backups, step)? };
    world.site.kvadmin(&format!("{} --dry-run", restore.command()));
    world.site.check_prediction();
    Some(())
}

/// Suspends the command amid its writes, so that the jobs of the nodes come between them.
pub fn stalled(world: &mut World, step: &mut Step) -> Option<()> {
    let restore = KeyRestore::pick(&world.backups, step)?;
    let site = &mut world.site;
    let command = restore.run_to_first_change(site).inspect(|command| {
        command.signal(Signal::STOP);
        site.journal.note("stalled");
        std::thread::sleep(STALL);
        command.signal(Signal::CONT);
    });
    let ended = site.finish(command.unwrap_or_else(|ended| ended));
    restore.check(site, &ended);
    Some(())
}

/// Kills the command amid its writes, and runs it again.
pub fn killed(world: &mut World, step: &mut Step) -> Option<()> {
    let restore = KeyRestore::pick(&world.backups, step)?;
    let site = &mut world.site;
    drop(restore.run_to_first_change(site));
    site.journal.note("killed");
    let ended = site.kvadmin(&restore.command());
    restore.check(site, &ended);
    // The parts of an unfinished upload would count in the next transfer.
    let doors = site.doors();
    for upload in doors.call(doors.client.uploads(Scan::all())).unwrap() {
        doors.call(doors.client.end_upload(upload.name)).unwrap();
    }
    Some(())
}

/// Restores to another store, which begins empty.
pub fn elsewhere(world: &mut World, step: &mut Step) -> Option<()> {
    let overwrites = step.rng.once_in(3);
    let restore = KeyRestore { overwrites, is_foreign: true, ..KeyRestore::pick(&world.backups, step)? };
    world.journal.note("in another store");
    let site = world.elsewhere.get_or_insert_with(|| {
        let mut site = Site::new(world.runtime.handle(), world.journal.clone());
        site.start(Shape::Single);
        site
    });
    for bucket in BUCKETS {
        if site.model.versioning[bucket] == Versioning::Off && restore.had_versions(bucket) {
            site.model.versioning.insert(bucket, Versioning::On);
            site.configure(bucket);
        }
    }
    step.has_writer = false;
    restore.run(site, step);
    Some(())
}

/// Undoes a restore with `--overwrite`, which must bring back the values that it has replaced.
pub fn and_undo(world: &mut World, step: &mut Step) -> Option<()> {
    let site = &mut world.site;
    (site.model.versioning[step.bucket] == Versioning::On).then_some(())?;
    let prefix = step.prefix();
    let restore = KeyRestore { overwrites: true, ..KeyRestore::of_prefix(world.backups.last()?, &prefix) };
    let before = site.model.clone();
    let moment = Moment::now(site);
    step.has_writer = false;
    restore.run(site, step);
    site.must(&moment.command(&prefix));
    site.check_changes(|change| {
        change.ensure_kept(|_| false);
        let value = before.contents.of(change.key).current_content();
        if value.is_some() && !before.doubted.contains(change.key) {
            ensure!(Rule::ExitCode, change.after.current_content() == value, "not {value:?} again: {change}");
        }
    });
    Some(())
}
