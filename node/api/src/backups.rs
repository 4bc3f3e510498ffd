//! What a cluster remembers of its backups: one record for each target. `docs/dev/format/objects.md` has the bytes.

use serde::{Deserialize, Serialize};

/// Maximum number of records in a group.
pub const TARGETS_MAX: usize = 16;
/// Maximum length of the name of a target, in bytes.
pub const TARGET_BYTES_MAX: usize = 1_024;
/// Number of hexadecimal digits of a [`target_id`].
pub const TARGET_ID_DIGITS: usize = crate::names::ID_DIGITS;
/// First byte of a stored record.
const FORMAT: u8 = 0;

/// Returns the id that stands for a target where its name must not be shown.
#[must_use]
pub fn target_id(target: &str) -> String {
    crate::names::name_id(target)
}

/// Change of the record of a target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupEvent {
    /// A backup begins, and further ones will follow.
    Expected {
        /// Time between two backups.
        every_seconds: u32,
    },
    /// The catalogue of a backup is durable.
    Created(CreatedBackup),
    /// The target was given up.
    Forgotten,
}

/// A backup whose catalogue is durable.
///
/// This is also a stored form: its fields and their order are fixed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatedBackup {
    /// Name of the backup in its target.
    pub name: String,
    /// Newest revision of this group in the backup.
    pub revision: u64,
    /// State of its data.
    pub outcome: BackupOutcome,
}

/// State of the data in a backup.
///
/// This is also a stored form: its variants and their order are fixed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupOutcome {
    /// It is complete, but was not read again.
    Copied,
    /// All its files were verified, in this backup or in an earlier one.
    Verified,
    /// Its node knew of damage, or the verification has found some. It does not count as a success.
    Damaged,
}

/// Record of one target.
///
/// This is also a stored form: its fields and their order are fixed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRecord {
    /// Time of the last success, in seconds since 1970. Before the first one, the time at which the record was made.
    pub since: u64,
    /// True after the first success.
    pub has_succeeded: bool,
    /// Expected time between two backups; `None`: no backup is ever late.
    pub every_seconds: Option<u32>,
    /// The newest backup.
    pub newest: Option<CreatedBackup>,
    /// Name of the newest verified backup.
    pub verified: Option<String>,
}

/// A record at one time, without the name of its target. `docs/json.md` describes the fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupAge {
    /// See [`target_id`].
    pub target: String,
    /// Time since [`BackupRecord::since`].
    pub age_seconds: u64,
    /// See [`BackupRecord::has_succeeded`].
    pub has_succeeded: bool,
    /// See [`BackupRecord::every_seconds`].
    pub every_seconds: Option<u32>,
    /// True if the age is above 1.5 periods. The alert `KvnodeBackupLate` has the same factor.
    pub is_late: bool,
    /// All this as a sentence.
    pub summary: String,
}

impl BackupRecord {
    /// Returns the record after an event at the time `now`; `None`: there is none any more.
    #[must_use]
    pub fn after(before: Option<Self>, event: BackupEvent, now: u64) -> Option<Self> {
        let mut record = before.unwrap_or(Self { since: now, ..Self::default() });
        match event {
            BackupEvent::Expected { every_seconds } => record.every_seconds = Some(every_seconds),
            BackupEvent::Created(created) => {
                if created.outcome != BackupOutcome::Damaged {
                    record.since = now;
                    record.has_succeeded = true;
                }
                if created.outcome == BackupOutcome::Verified {
                    record.verified = Some(created.name.clone());
                }
                record.newest = Some(created);
            }
            BackupEvent::Forgotten => return None,
        }
        Some(record)
    }

    /// Describes the record of `target` at the time `now`. Only with `shows_name` does the summary name the target.
    #[must_use]
    pub fn age(&self, target: &str, shows_name: bool, now: u64) -> BackupAge {
        let Self { since, has_succeeded, every_seconds, .. } = *self;
        let id = target_id(target);
        let age_seconds = now.saturating_sub(since);
        let is_late = every_seconds.is_some_and(|every| age_seconds > u64::from(every) * 3 / 2);
        let place = if shows_name { format!("{target} (target {id})") } else { format!("target {id}") };
        let age = rough_time(age_seconds);
        let mut parts = vec![if has_succeeded {
            format!("the last backup to {place} is {age} old")
        } else {
            format!("no backup to {place} has succeeded since the first attempt, {age} ago")
        }];
        if let Some(every) = every_seconds {
            let late = if is_late { "the next is late: " } else { "" };
            parts.push(format!("{late}one is expected every {}", rough_time(every.into())));
        }
        if let Some(newest) = self.newest.as_ref().filter(|newest| newest.outcome == BackupOutcome::Damaged) {
            parts.push(format!("backup {} does not count, because of damage", newest.name));
        }
        BackupAge {
            target: id,
            age_seconds,
            has_succeeded,
            every_seconds,
            is_late,
            summary: parts.join("; "),
        }
    }

    /// Returns the stored bytes.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        // Texts and numbers can always be serialised.
        postcard::to_vec(&(FORMAT, self)).unwrap_or_default()
    }

    /// Decodes the stored bytes; `None`: they have another format.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes.strip_prefix(&[FORMAT])?).ok()
    }
}

/// Formats a time in the largest unit of which it has at least two.
fn rough_time(seconds: u64) -> String {
    let units = [(86_400, "d"), (3_600, "h"), (60, "min")];
    let (length, unit) = units.into_iter().find(|(length, _)| seconds >= 2 * length).unwrap_or((1, "s"));
    format!("{} {unit}", seconds / length)
}
