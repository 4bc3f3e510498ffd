//! Arguments of the commands for the manifest and its history.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand, ValueEnum};

use super::files::{DataDir, OptionalDataDir};
use super::keys::{Key, key};
use super::versions::{PastTime, past_time};

/// Commands for the manifest. They work while the node runs.
#[derive(Debug, Subcommand)]
pub enum Manifest {
    /// Show the owner of the data, its ranges, the last flushed entry, and all tables and segments.
    Inspect {
        /// Directory.
        #[command(flatten)]
        at: OptionalDataDir,
        /// Also list the change-sets: number, time, cause and edits.
        #[arg(long)]
        changes: bool,
    },
    /// Verify the manifest, and compare it with the files in the directory. Exit 6 on damage.
    Check(OptionalDataDir),
    /// List the change-sets, oldest first: number, time, cause, the figures of the job, and edits.
    ///
    /// With --sum, LOG is the bytes appended to the log; separated values count at their flush, and the rest of a
    /// segment when it is sealed. FLUSH, COMPACTION, GC and OTHER are the bytes that these jobs wrote; OTHER has
    /// transfers and repairs. WRITE AMP is the sum of these five columns, divided by LOG; a filter by cause, file or
    /// key hides it.
    ///
    /// FREED is the bytes of the local files that became obsolete. SIZE and GARBAGE are those of all local tables and
    /// segments at the end of the period. Overwritten values become garbage in a compaction.
    History {
        /// Directory.
        #[command(flatten)]
        at: OptionalDataDir,
        /// Filters.
        #[command(flatten)]
        filter: Box<HistoryFilter>,
        /// Show sums instead: bytes written by cause, write amplification, bytes freed, and the size at the end. Hours and
        /// days are those of UTC.
        #[arg(long, value_name = "PERIOD", conflicts_with = "last")]
        sum: Option<SumPeriod>,
    },
    /// Show the contents after a past change-set, or at a past time, in the format of `inspect`.
    At {
        /// Number of the change-set, or a time: '2h ago', 2027-01-05T09:30:15Z or '2027-01-05 10:30+01:00'. Without a zone,
        /// it is in UTC.
        #[arg(value_name = "NUMBER|TIME", value_parser = number_or_time)]
        point: NumberOrTime,
        /// Directory.
        #[command(flatten)]
        at: OptionalDataDir,
    },
    /// Compare two points of the history: the use of the disk, and the tables and segments that differ.
    Diff {
        /// Number of a change-set, or a time, as for `at`.
        #[arg(value_parser = number_or_time)]
        from: NumberOrTime,
        /// Another one. [default: the last change-set]
        #[arg(value_parser = diff_end)]
        to: Option<DiffEnd>,
        /// Directory.
        #[command(flatten)]
        at: OptionalDataDir,
    },
    /// Write the manifest again without its history. The node must be stopped.
    Rewrite(DataDir),
}

/// Filters for change-sets.
#[derive(Debug, Args)]
pub struct HistoryFilter {
    /// First number, or a time: '2h ago', 2027-01-05T09:30:15Z or '2027-01-05 10:30+01:00'. Without a zone, it is in UTC.
    #[arg(long, value_name = "N|TIME", value_parser = number_or_time)]
    pub from: Option<NumberOrTime>,
    /// Last number, or a time.
    #[arg(long, value_name = "N|TIME", value_parser = number_or_time)]
    pub to: Option<NumberOrTime>,
    /// Only change-sets whose cause contains this text: flush, compaction, gc, roll, ...
    #[arg(long, value_name = "TEXT")]
    pub cause: Option<String>,
    /// Only change-sets that name this segment.
    #[arg(long, value_name = "N")]
    pub segment: Option<u64>,
    /// Only change-sets that add, move or remove this table.
    #[arg(long, value_name = "N")]
    pub table: Option<u64>,
    /// Only change-sets with a table whose range has keys with this prefix.
    #[arg(long, value_name = "PREFIX", value_parser = key())]
    pub prefix: Option<Key>,
    /// The same for the keys from this one on.
    #[arg(long, value_name = "KEY", value_parser = key())]
    pub from_key: Option<Key>,
    /// The same for the keys before this one.
    #[arg(long, value_name = "KEY", value_parser = key())]
    pub to_key: Option<Key>,
    /// Only the last N matching change-sets.
    #[arg(long, value_name = "N")]
    pub last: Option<usize>,
}

/// Value of `--sum`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum SumPeriod {
    /// One row for each hour with a change-set.
    Hour,
    /// One row for each such day.
    Day,
}

/// A point in the history, as the user names it.
#[derive(Clone, Copy, Debug)]
pub enum NumberOrTime {
    /// Number of a change-set.
    Number(u64),
    /// A time.
    Time(PastTime),
}

fn number_or_time(text: &str) -> Result<NumberOrTime, String> {
    match text.parse() {
        Ok(number) => Ok(NumberOrTime::Number(number)),
        Err(_) => past_time(text)
            .map(NumberOrTime::Time)
            .map_err(|how| format!("{how}; or the number of a change-set")),
    }
}

/// Second argument of `manifest diff`.
#[derive(Clone, Debug)]
pub enum DiffEnd {
    /// The point to compare with.
    Point(NumberOrTime),
    /// The data directory or file: the point is left out.
    Path(PathBuf),
}

fn diff_end(text: &str) -> Result<DiffEnd, String> {
    match number_or_time(text) {
        Err(_) if crate::local::is_directory(Path::new(text)).is_ok() => Ok(DiffEnd::Path(text.into())),
        parsed => parsed.map(DiffEnd::Point),
    }
}
