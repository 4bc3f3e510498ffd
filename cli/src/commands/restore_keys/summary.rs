//! Counts what a restore of some keys has done, and prints it.

use serde::Serialize;
use serde_json::json;

use crate::args::{Key, Restore};
use crate::backup::Catalogue;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::keys;
use crate::progress::message;
use crate::views::count;

/// Numbers of keys by what happened to them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Summary {
    /// The cluster did not have them.
    pub written: u64,
    /// They had another value, or other attributes.
    pub replaced: u64,
    /// No node could read their values, which the backup has.
    pub mended: u64,
    /// They are missing or readable, and only lost values were wanted.
    pub skipped: u64,
    /// They had the same value and attributes.
    pub unchanged: u64,
    /// They have another value or other attributes, and were kept.
    pub different: u64,
    /// Their time to live has ended since the backup.
    pub expired: u64,
    /// The backup has lost their values.
    pub damaged: u64,
    /// True if the backup has lost writes whose keys are unknown.
    pub has_gaps: bool,
    /// True if the backup is of one group, and others had some of the wanted keys.
    pub lacks_groups: bool,
    /// Length of all values that were written, in bytes.
    pub bytes: u64,
    pub versions: VersionCounts,
    /// Keys and versions that have got the ACL `public-read` of the backup.
    pub published: u64,
    /// Keys and versions that have failed for another reason.
    pub failed: u64,
    /// Exit code for these.
    pub failure: Option<Exit>,
}

impl Summary {
    /// Adds the versions of a key, and the result and the length of its current value.
    pub(super) fn add(&mut self, versions: VersionCounts, current: Option<(Done, u64)>) {
        self.versions.add(versions);
        let Some((done, bytes)) = current else { return };
        let (counter, bytes) = match done {
            Done::Written => (&mut self.written, bytes),
            Done::Replaced => (&mut self.replaced, bytes),
            Done::Mended => (&mut self.mended, bytes),
            Done::Skipped => (&mut self.skipped, 0),
            Done::Unchanged => (&mut self.unchanged, 0),
            Done::Different => (&mut self.different, 0),
            Done::Expired => (&mut self.expired, 0),
            Done::Refused => (&mut self.versions.left_out, 0),
            Done::Damaged => (&mut self.damaged, 0),
        };
        *counter += 1;
        self.bytes += bytes;
    }

    pub(super) fn has_damage(&self) -> bool {
        self.damaged + self.versions.damaged > 0 || self.has_gaps
    }
}

/// Result for one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Done {
    Written,
    Replaced,
    Mended,
    Skipped,
    Unchanged,
    Different,
    Expired,
    /// A bucket with versions accepts no time to live, and no very long key.
    Refused,
    Damaged,
}

/// Numbers of versions by what happened to them. Current values and delete markers count, too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct VersionCounts {
    pub written: u64,
    pub unchanged: u64,
    /// They would delete the key, or give it a wrong value.
    pub left_out: u64,
    /// The backup has lost their values.
    pub damaged: u64,
    /// Those of `written` that have a new id.
    pub renumbered: u64,
    /// The cluster had them, but had lost their values, or their ids and metadata.
    pub mended: u64,
    /// The cluster lacks them, and only lost values were wanted.
    pub skipped: u64,
    /// The cluster had them with a weaker lock.
    pub locked: u64,
    pub bytes: u64,
}

impl VersionCounts {
    fn add(&mut self, other: Self) {
        self.written += other.written;
        self.unchanged += other.unchanged;
        self.left_out += other.left_out;
        self.damaged += other.damaged;
        self.renumbered += other.renumbered;
        self.mended += other.mended;
        self.skipped += other.skipped;
        self.locked += other.locked;
        self.bytes += other.bytes;
    }
}

/// Prints the result, and returns the exit code.
pub(super) fn print(
    args: &Restore,
    catalogue: &Catalogue,
    summary: Summary,
    has_ended_loss: bool,
    context: &mut Context,
) -> Result<Exit, Failure> {
    let Summary {
        written,
        replaced,
        mended,
        skipped,
        unchanged,
        different,
        expired,
        damaged,
        has_gaps,
        lacks_groups,
        bytes,
        versions,
        published,
        failed,
        failure,
    } = summary;
    let name = &catalogue.backup;
    if lacks_groups {
        message(
            "this backup has only one group of a store: restore the other keys from the backups of their groups",
        );
    }
    if summary == (Summary { lacks_groups, ..Summary::default() }) && !has_ended_loss {
        let why = match &args.prefix {
            Some(Key(prefix)) if args.from.is_empty() && args.until.is_empty() => {
                format!("backup {name} has no key with the prefix '{}'", keys::format(prefix))
            }
            _ => format!("backup {name} has no key in these intervals"),
        };
        return Err(Failure::new(Exit::NotFound, why).of(&args.target.url));
    }
    let json = json!({
        "backup": name, "dry_run": args.dry_run, "written": written, "replaced": replaced, "unchanged": unchanged,
        "different": different, "expired": expired, "damaged": damaged, "bytes": bytes, "versions": versions,
        "failed": failed, "mended": mended, "skipped": skipped, "published": published,
    });
    let verb = if args.dry_run { "would write" } else { "wrote" };
    let mut text = format!(
        "{verb} {} of backup {name}, {}: {written} new, {replaced} replaced\n\
         {unchanged} had this value already, {different} have another value and were kept, {expired} have expired",
        count(written + replaced, "key"),
        count(bytes, "byte")
    );
    if versions != VersionCounts::default() {
        let VersionCounts { written, unchanged, left_out, .. } = versions;
        text += &format!(
            "\nversions and delete markers: {verb} {written}, {unchanged} were there already, {left_out} left out"
        );
    }
    let (mend, lock) = if args.dry_run { ("would mend", "would lock") } else { ("mended", "locked") };
    let mending = format!("{mend} {} and {}", count(mended, "key"), count(versions.mended, "version"));
    if args.mend {
        let others = count(replaced, "other lost value");
        text = format!(
            "{mending} from backup {name}, and {verb} over {others}\nmissing and readable keys stay as they are"
        );
    } else if mended + versions.mended + versions.locked > 0 {
        text += &format!("\n{mending}, and {lock} {} again", versions.locked);
    }
    context.out.result(&json, &text)?;
    if versions.renumbered > 0 {
        message(&format!(
            "{} got a new id, because this store has not reached the former one",
            count(versions.renumbered, "version")
        ));
    }
    if different > 0 {
        let kept = count(different, "key");
        message(&match has_ended_loss {
            true => format!("{kept} kept, which clients have written since the backup"),
            false => format!("{kept} kept: to replace them by the values of the backup, add --overwrite"),
        });
    }
    if failed > 0 {
        message(&format!(
            "{failed} of the keys and versions failed: remove the causes, and run the command again"
        ));
    }
    if summary.has_damage() {
        let mut lost = count(damaged, "key");
        if versions.damaged > 0 {
            lost += &format!(" and {}", count(versions.damaged, "version"));
        }
        let more = if has_gaps { ", and perhaps more," } else { "" };
        message(&format!(
            "{lost}{more} not restored, because backup {name} is damaged: try another one with --at"
        ));
        return Ok(Exit::Corruption);
    }
    Ok(match failure {
        Some(exit) => exit,
        None if lacks_groups && !has_ended_loss => Exit::Error,
        None if different + versions.left_out == 0 || has_ended_loss => Exit::Ok,
        None => Exit::Error,
    })
}
