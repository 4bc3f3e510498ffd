//! The change-sets of a data directory or of one file over time, for `manifest` and `report`. Follows the state, and
//! collects what cannot be read. Takes no lock.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kv_manifest::history::{HistoryChangeSet, HistoryDamage, HistoryItem, HistoryReader, HistoryStart};
use kv_manifest::{ManifestState, TornTail};
use kv_vfs::RealVfs;
use serde::Serialize;
use serde_json::{Value, json};

use crate::exit::{Exit, Failure};
use crate::offline::{failure, lost_end, require_existing};
use crate::progress::message;
use crate::{keys, local, views};

/// Maximum number of damaged places, and of gaps, that are kept for the end of a command.
const FINDINGS_MAX: usize = 1_000;

/// Start at the newest file that begins with a whole state. If the manifest does not, the history may have its state.
pub const NEWEST_STATE: HistoryStart = HistoryStart::Number(u64::MAX);

/// Number and time of a change-set.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct ChangeStamp {
    /// The number.
    pub number: u64,
    /// Milliseconds since 1970.
    pub unix_ms: u64,
}

impl fmt::Display for ChangeStamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "change-set {} of {}", self.number, views::time(self.unix_ms))
    }
}

/// Change-sets that are missing between two others.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct TimelineGap {
    /// Number of the first one.
    pub first: u64,
    /// Number of the last one.
    pub last: u64,
    /// Time of the change-set before them.
    pub from_unix_ms: u64,
    /// Time of the change-set after them.
    pub to_unix_ms: u64,
}

impl fmt::Display for TimelineGap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.first, self.last) {
            (first, last) if first == last => write!(f, "change-set {first} is missing")?,
            (first, last) => write!(f, "change-sets {first} to {last} are missing")?,
        }
        write!(f, ", between {} and {}", views::time(self.from_unix_ms), views::time(self.to_unix_ms))
    }
}

/// A change-set, and its relation to the one before.
pub struct TimelineStep {
    /// The change-set.
    pub found: HistoryChangeSet,
    /// The change-sets that are missing just before it.
    pub gap: Option<TimelineGap>,
    /// True if no change-set was read before it.
    pub is_first: bool,
}

impl TimelineStep {
    /// Returns its number and time.
    pub fn stamp(&self) -> ChangeStamp {
        ChangeStamp { number: self.found.change_set.number, unix_ms: self.found.change_set.unix_ms }
    }

    /// Returns true for a rewrite that only repeats the state after the previous step.
    pub fn is_repeat(&self) -> bool {
        self.found.is_snapshot && self.gap.is_none() && !self.is_first
    }
}

/// Iterator over the steps, oldest first. Memory: two states, and [`FINDINGS_MAX`] findings of each kind.
pub struct Timeline {
    reader: HistoryReader,
    /// The directory, until the end of its manifest has been checked.
    unchecked: Option<PathBuf>,
    /// Offset after the last change-set that was read.
    end_offset: u64,
    /// The step that was returned last, and the file that has it.
    returned: Option<(ChangeStamp, String)>,
    /// The change-set before that step, and the last file that has its state.
    reached: Option<(ChangeStamp, String)>,
    /// The last known state that a gap has followed.
    before_gap: Option<ManifestState>,
    gaps: Vec<TimelineGap>,
    damage: Vec<HistoryDamage>,
    /// Number of the entries of `damage` that [`Self::new_damage`] has returned.
    damage_shown: usize,
    exit: Exit,
    torn_tail: Option<TornTail>,
}

impl Timeline {
    /// Opens a data directory, or one manifest or history file.
    ///
    /// # Errors
    /// The path cannot be read, or the directory has neither a manifest nor a history.
    pub fn open(path: &Path, start: HistoryStart) -> Result<Self, Failure> {
        let is_file = local::is_file(path);
        let reader = if is_file {
            if path.ends_with(kv_manifest::names::HISTORY_JOBS) {
                let why = "has only the figures of jobs, and no change-sets: name its directory";
                return Err(Failure::new(Exit::Usage, why).of(path.display()));
            }
            HistoryReader::of_file(&RealVfs, path)
        } else {
            require_existing(path)?;
            HistoryReader::of_directory(Arc::new(RealVfs), path, start)
        };
        Ok(Self {
            reader: reader.map_err(failure)?,
            unchecked: (!is_file).then(|| path.into()),
            end_offset: 0,
            returned: None,
            reached: None,
            before_gap: None,
            gaps: Vec::new(),
            damage: Vec::new(),
            damage_shown: 0,
            exit: Exit::Ok,
            torn_tail: None,
        })
    }

    /// Returns the change-set before the step that was returned last; after the end, the last one.
    pub fn reached(&self) -> Option<ChangeStamp> {
        self.reached.as_ref().map(|(stamp, _)| *stamp)
    }

    /// Returns the name of the file of [`Self::reached`].
    pub fn file(&self) -> &str {
        self.reached.as_ref().map_or("", |(_, file)| file)
    }

    /// Returns the state after [`Self::reached`]; `None` at the start, and from a gap up to the next whole state.
    pub fn state(&self) -> Option<&ManifestState> {
        self.last_known().filter(|state| self.reached().is_some_and(|reached| reached.number == state.number))
    }

    /// Returns the newest state that is known.
    pub fn last_known(&self) -> Option<&ManifestState> {
        self.reader.state().or(self.before_gap.as_ref())
    }

    /// Returns the gaps so far.
    pub fn gaps(&self) -> &[TimelineGap] {
        &self.gaps
    }

    /// Returns the damage so far.
    pub fn damage(&self) -> &[HistoryDamage] {
        &self.damage
    }

    /// Returns a line for each damaged place that was found since the last call.
    pub fn new_damage(&mut self) -> Vec<String> {
        let shown = std::mem::replace(&mut self.damage_shown, self.damage.len());
        self.damage.iter().skip(shown).map(|damage| format!("damaged: {}", damage_text(damage))).collect()
    }

    /// Returns [`Self::damage`] as JSON.
    pub fn damage_json(&self) -> Value {
        let json = |HistoryDamage { file, offset, bytes, why, .. }: &HistoryDamage| json!({ "file": file, "offset": offset, "bytes": bytes, "why": why });
        self.damage.iter().map(json).collect()
    }

    /// Returns the incomplete change-set at the end, once the end is reached.
    pub fn torn_tail(&self) -> Option<&TornTail> {
        self.torn_tail.as_ref()
    }

    /// Returns the exit code for what was read so far.
    pub fn exit(&self) -> Exit {
        self.exit
    }

    /// Returns the failure for a question without an answer. Damage may be the reason, so it names that.
    pub fn unanswered(&mut self, why: &str) -> Failure {
        let exit = if self.exit == Exit::Ok { Exit::NotFound } else { self.exit };
        let lines = [vec![why.to_owned()], self.new_damage()].concat();
        Failure::new(exit, lines.join("\n"))
    }

    /// Prints the notes that end a command, and returns its exit code.
    pub fn finish(&self) -> Exit {
        if let Some(TornTail { file, offset, why, .. }) = &self.torn_tail {
            let file = keys::format(file.file_name().unwrap_or_default().as_encoded_bytes());
            message(&format!(
                "note: {file} ends in a change-set that is not whole, at offset {offset}: {why}"
            ));
        }
        if self.damage.len().max(self.gaps.len()) == FINDINGS_MAX {
            message(&format!("note: only the first {FINDINGS_MAX} damaged places and gaps are named"));
        }
        self.exit
    }

    fn add_damage(&mut self, damage: HistoryDamage) {
        if self.exit != Exit::Corruption {
            self.exit = if damage.is_newer { Exit::Error } else { Exit::Corruption };
        }
        if self.damage.len() < FINDINGS_MAX {
            self.damage.push(damage);
        }
    }

    /// Adds damage if the segments prove that change-sets have followed the last one.
    fn check_end(&mut self) {
        // The change-sets of a newer program are unreadable, but not lost.
        let dir = self.unchecked.take().filter(|_| self.damage.iter().all(|damage| !damage.is_newer));
        if let Some(why) = dir.zip(self.state()).and_then(|(dir, state)| lost_end(&dir, state)) {
            let file = self.file().to_owned();
            self.add_damage(HistoryDamage { file, offset: self.end_offset, bytes: 0, why, is_newer: false });
        }
    }

    fn step(&mut self, found: HistoryChangeSet, missing: Option<(u64, u64)>) -> TimelineStep {
        self.end_offset = found.offset + found.length;
        let gap = missing.zip(self.reached()).map(|((first, last), before)| TimelineGap {
            first,
            last,
            from_unix_ms: before.unix_ms,
            to_unix_ms: found.change_set.unix_ms,
        });
        if self.gaps.len() < FINDINGS_MAX {
            self.gaps.extend(gap);
        }
        let step = TimelineStep { found, gap, is_first: self.reached.is_none() };
        // A rewrite has its own time, but the state dates from the change-set that it repeats.
        let stamp = self.reached().filter(|_| step.is_repeat()).unwrap_or(step.stamp());
        self.returned = Some((stamp, step.found.file.clone()));
        step
    }
}

impl Iterator for Timeline {
    type Item = TimelineStep;

    fn next(&mut self) -> Option<TimelineStep> {
        self.reached = self.returned.take().or(self.reached.take());
        let mut missing = None;
        while let Some(item) = self.reader.next() {
            match item {
                HistoryItem::ChangeSet(found) => return Some(self.step(found, missing)),
                HistoryItem::Gap { first, last } => {
                    missing = Some((first, last));
                    self.before_gap = self.reader.state().cloned().or(self.before_gap.take());
                }
                HistoryItem::Damage(damage) => self.add_damage(damage),
                HistoryItem::Torn(torn) => self.torn_tail = Some(torn),
            }
        }
        self.check_end();
        None
    }
}

/// Describes a damaged place.
pub fn damage_text(HistoryDamage { file, offset, why, .. }: &HistoryDamage) -> String {
    format!("{}, offset {offset}: {why}", keys::format(file.as_bytes()))
}

/// Says from when to when the history at this path reaches. Reads only its first change-set and its last file.
///
/// # Errors
/// Those of [`Timeline::open`].
pub fn extent_text(path: &Path) -> Result<String, Failure> {
    let first = Timeline::open(path, HistoryStart::Oldest)?.next();
    let last = Timeline::open(path, NEWEST_STATE)?.filter(|step| !step.is_repeat()).last();
    Ok(match first.zip(last) {
        Some((first, last)) => format!("the history reaches from {} to {}", first.stamp(), last.stamp()),
        None => "no change-set can be read".into(),
    })
}
