//! Arguments of commands on the files of a node.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand, value_parser};
use kv_manifest::names::{self, FileName};
use kv_objects::StorageUrl;

use super::cluster::Nodes;
use super::cold::CopiedValues;
use super::disks::{AcceptedLoss, ColdPlaces};
use super::keys::{Key, key};
use crate::file_set::kind_of;

/// Data directory of an offline command, with or without `--data-dir`.
#[derive(Debug, Args)]
pub struct DataDir {
    /// The data directory.
    #[arg(value_name = "DIR", required_unless_present = "data_dir")]
    directory: Option<PathBuf>,
    /// The same as DIR.
    #[arg(long, value_name = "DIR", conflicts_with = "directory")]
    data_dir: Option<PathBuf>,
}

impl DataDir {
    /// Returns the path.
    pub fn path(&self) -> &Path {
        // Clap demands one of the two.
        self.directory.as_deref().or(self.data_dir.as_deref()).unwrap_or(Path::new(""))
    }
}

impl From<&Path> for DataDir {
    fn from(path: &Path) -> Self {
        Self { directory: Some(path.into()), data_dir: None }
    }
}

/// Data directory of a command that can do without one.
#[derive(Debug, Args)]
pub struct OptionalDataDir {
    /// The data directory.
    #[arg(value_name = "DIR")]
    directory: Option<PathBuf>,
    /// The same as DIR.
    #[arg(long, value_name = "DIR", conflicts_with = "directory")]
    data_dir: Option<PathBuf>,
}

impl OptionalDataDir {
    /// Returns the path, if the user has given one.
    pub fn path(&self) -> Option<&Path> {
        self.directory.as_deref().or(self.data_dir.as_deref())
    }
}

/// A segment or a table, as the user names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NumberOrFile {
    /// Its number.
    Number(u64),
    /// Its file. The number of a segment's file differs from that of the segment after garbage collection.
    File {
        /// Number in the name of the file.
        number: u64,
        /// Directory in the path of the file, if the path has one.
        directory: Option<PathBuf>,
    },
}

impl NumberOrFile {
    /// Returns the directory in the path of the file, or else the one in `at`.
    pub fn directory<'a>(&'a self, at: &'a OptionalDataDir) -> Option<&'a Path> {
        match self {
            Self::File { directory: Some(directory), .. } => Some(directory),
            _ => at.path(),
        }
    }

    /// `is_wanted`: returns true for the right kind of file. `example`: the name of such a file.
    fn parse(text: &str, is_wanted: fn(FileName) -> bool, example: &str) -> Result<Self, String> {
        if let Ok(number) = text.parse() {
            return Ok(Self::Number(number));
        }
        let path = Path::new(text);
        let name = path.file_name().and_then(|name| names::parse(name.to_str()?));
        let number = name.filter(|name| is_wanted(*name)).and_then(FileName::number);
        let number = number.ok_or_else(|| format!("it is not a number, or a file such as {example}"))?;
        let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).map(Path::to_owned);
        Ok(Self::File { number, directory })
    }
}

fn segment(text: &str) -> Result<NumberOrFile, String> {
    NumberOrFile::parse(text, |name| matches!(name, FileName::Segment(_) | FileName::Stub(_)), "00000002.seg")
}

/// A segment or a table that may be outside of a data directory.
#[derive(Clone, Debug)]
pub enum NamedFile {
    /// Its number, or a file with the name that a node gives it.
    Usual(NumberOrFile),
    /// An existing file with another name.
    Other(PathBuf),
}

/// Accepts the file that `text` names, if `usual` is an error, and the name is not that of another kind of file.
fn or_other_file(text: &str, usual: Result<NumberOrFile, String>) -> Result<NamedFile, String> {
    let path = Path::new(text);
    let is_other_kind = matches!(kind_of(path), Some(FileName::Segment(_) | FileName::Table(_)));
    match usual {
        Err(_) if !is_other_kind && crate::local::is_file(path) => Ok(NamedFile::Other(path.into())),
        usual => usual.map(NamedFile::Usual),
    }
}

/// First argument of `vlog inspect`.
#[derive(Clone, Debug)]
pub enum Inspected {
    /// One segment.
    Segment(NamedFile),
    /// All segments of this data directory.
    Directory(PathBuf),
}

fn inspected(text: &str) -> Result<Inspected, String> {
    match or_other_file(text, segment(text)) {
        Err(_) if matches!(crate::local::is_directory(Path::new(text)), Ok(true)) => {
            Ok(Inspected::Directory(text.into()))
        }
        parsed => parsed.map(Inspected::Segment),
    }
}

fn table(text: &str) -> Result<NamedFile, String> {
    or_other_file(text, NumberOrFile::parse(text, |name| matches!(name, FileName::Table(_)), "00000004.sst"))
}

/// Segments.
#[derive(Debug, Subcommand)]
pub enum Vlog {
    /// List the segments of a running node or of a data directory, or the one in a file.
    ///
    /// LIVE is all that tables point to, including past revisions, and overwritten values that no compaction has
    /// dropped yet. `stats` counts the latter as garbage, and the last line gives their size. Until the log entries of
    /// a file are purged, LIVE is a lower bound.
    ///
    /// A file that GC has written counts all that was moved into it (live_bytes and file_live_bytes in JSON), and each
    /// moved segment shows its share in parentheses (moved_bytes). Only a running node knows the age of a file, and its
    /// readers (PINS).
    List {
        /// Directory.
        #[command(flatten)]
        at: OptionalDataDir,
    },
    /// Verify the checksums of all segments of a running node or of a data directory, or of one file. Exit 6 on damage.
    Verify {
        /// Directory.
        #[command(flatten)]
        at: OptionalDataDir,
        /// Also read all cold files from object storage. With a data directory, give the setting `cold.url` of the node.
        #[arg(long, value_name = "URL")]
        cold: Option<Option<StorageUrl>>,
        /// With --cold URL: the keys of encrypted cold files, the setting `cold.key_file` of the node.
        #[arg(long, value_name = "FILE", requires = "cold")]
        cold_key_file: Option<PathBuf>,
        /// With a data directory: also read cold files from this value disk; repeat it for each disk.
        #[arg(long = "value-dir", value_name = "PATH", conflicts_with = "cold")]
        value_dirs: Vec<PathBuf>,
    },
    /// Show header, groups and records of a segment. Works while the node runs.
    ///
    /// A file needs no data directory, and may have any name. Marks damage, goes on behind it, and exits with 6.
    Inspect {
        /// Number of the segment, as `vlog list` shows it, or the path of its file. Without it, --key searches all segments.
        #[arg(value_parser = inspected, required_unless_present = "key")]
        segment: Option<Inspected>,
        /// Directory.
        #[command(flatten)]
        at: OptionalDataDir,
        /// Selection of records.
        #[command(flatten)]
        shown: Box<InspectFilter>,
        /// Object storage and value disks.
        #[command(flatten)]
        cold: ColdPlaces,
    },
    /// Control garbage collection, which frees the disk space of overwritten, deleted and expired values.
    #[command(subcommand)]
    Gc(Gc),
}

/// Filters for the records of a segment. Records must match all of them.
#[derive(Debug, Default, Args)]
pub struct InspectFilter {
    /// Maximum number of records. Operations are shown with their entry.
    #[arg(long, value_name = "N")]
    pub limit: Option<u64>,
    /// Only records that begin at or after this file offset.
    #[arg(long, value_name = "BYTES")]
    pub from: Option<u64>,
    /// Only entries from this index on.
    #[arg(long, value_name = "N")]
    pub from_index: Option<u64>,
    /// Only entries up to this index.
    #[arg(long, value_name = "N")]
    pub to_index: Option<u64>,
    /// Only entries and votes of this term.
    #[arg(long, value_name = "N")]
    pub term: Option<u64>,
    /// Only records of this kind: entry, blank, membership, values, vote, truncate, footer, put, delete,
    /// check, add, session, attributes.
    #[arg(long, value_name = "KIND", value_parser = record_kind)]
    pub kind: Option<String>,
    /// Only operations on this key and its parts, with their records.
    #[arg(long, value_name = "KEY", value_parser = key())]
    pub key: Option<Key>,
    /// Show the remap instead: where this file holds values that garbage collection has moved from other
    /// segments.
    #[arg(long, conflicts_with_all = ["dump_value", "key", "kind", "term", "from", "from_index", "to_index"])]
    pub remap: bool,
    /// Print the value whose record begins at this offset, verified and decompressed. For a list of parts, print the
    /// whole value.
    #[arg(long, value_name = "OFFSET", conflicts_with_all = ["key", "kind", "term", "from", "from_index", "to_index", "limit"])]
    pub dump_value: Option<u64>,
    /// Write the value to this file instead of standard output. The file appears when it is complete.
    #[arg(long, value_name = "FILE", requires = "dump_value")]
    pub out: Option<PathBuf>,
}

/// Commands for garbage collection.
#[derive(Debug, Subcommand)]
pub enum Gc {
    /// Show which files are collected next, the cost and gain, and why the other files are not eligible.
    ///
    /// Asks a node, or reads a data directory. For a directory, the plan uses default settings.
    Plan {
        /// Directory.
        #[command(flatten)]
        at: OptionalDataDir,
        /// Treat all garbage as eligible, regardless of amount and age.
        #[arg(long)]
        any_garbage: bool,
    },
    /// Show why a segment is, or is not, eligible.
    ///
    /// Asks a node, or reads a data directory.
    ///
    /// For a directory, it shows what a busy node with default settings would decide if all files were old enough.
    ///
    /// Most reasons end without your help. An active segment waits until the log continues in the next one. Log entries
    /// are purged once they are flushed, and all followers have them or the retained log exceeds its limit. A backup or
    /// a transfer holds a file until it is copied. A scan keeps its snapshot for up to 60 s after its last page.
    ///
    /// A young file waits for engine.gc_age_ms, or less if space amplification is high or disk space is low. A file
    /// with too little garbage waits for more; a cold one, until half of it is garbage. Without room, the disk needs
    /// space for the new file beside the old one. A file that cannot be read waits for its repair.
    Explain {
        /// Number of the segment, as `vlog list` and `vlog gc plan` show it, or the name of its file.
        #[arg(value_parser = segment)]
        segment: NumberOrFile,
        /// Directory.
        #[command(flatten)]
        at: OptionalDataDir,
    },
    /// Collect all files of a node with at least 2 % garbage now, or one segment.
    Run {
        /// Collect only this segment, whatever its garbage is, or fail with the reason. Its number, or the name of its file.
        #[arg(value_parser = segment, conflicts_with = "all_nodes")]
        segment: Option<NumberOrFile>,
        /// Nodes.
        #[command(flatten)]
        nodes: Nodes,
    },
    /// Pause automatic garbage collection on a node, until `resume` or a restart.
    Pause(Nodes),
    /// Resume automatic garbage collection on a node.
    Resume(Nodes),
}

/// Options of `report`.
#[derive(Debug, Args)]
pub struct Report {
    /// Directory.
    #[command(flatten)]
    pub at: OptionalDataDir,
    /// The new file.
    #[arg(long, value_name = "FILE", default_value = "kvnode-report.html")]
    pub out: PathBuf,
    /// Only draw the tree and the value log over time, from the manifests alone. Checks no other file, takes seconds, and
    /// works while the node runs.
    #[arg(long)]
    pub history: bool,
}

/// Commands for tables. They work while the node runs.
#[derive(Debug, Subcommand)]
pub enum Sst {
    /// List the tables of a data directory, or the one in a file.
    List(OptionalDataDir),
    /// Show the properties of a table, and the segments it points to.
    ///
    /// A file needs no data directory, and may have any name. Marks damage, goes on behind it, and exits with 6.
    Inspect {
        /// Number of the table, as `sst list` shows it, or the path of its file.
        #[arg(value_parser = table)]
        id: NamedFile,
        /// Directory.
        #[command(flatten)]
        at: OptionalDataDir,
        /// Selection of versions.
        #[command(flatten)]
        shown: VersionSelection,
    },
}

/// Versions of a table that are listed.
#[derive(Debug, Default, Args)]
#[group(skip)]
#[command(group = clap::ArgGroup::new("listed").args(["keys", "from", "to"]).multiple(true))]
pub struct VersionSelection {
    /// Also list the versions in it.
    #[arg(long)]
    pub keys: bool,
    /// List the versions from this key on.
    #[arg(long, value_name = "KEY", value_parser = key())]
    pub from: Option<Key>,
    /// List the versions before this key.
    #[arg(long, value_name = "KEY", value_parser = key())]
    pub to: Option<Key>,
    /// Maximum number of versions.
    #[arg(long, value_name = "N", requires = "listed")]
    pub limit: Option<u64>,
}

/// Options of `find`.
#[derive(Debug, Args)]
pub struct Find {
    /// The key.
    #[arg(value_parser = key())]
    pub key: Key,
    /// Directory.
    #[command(flatten)]
    pub at: OptionalDataDir,
    /// Find this version, whose id `history` shows.
    #[arg(long, value_name = "ID", value_parser = kv_api::versions::parse_id)]
    pub version: Option<u64>,
    /// Print the value instead, verified and decompressed.
    #[arg(long)]
    pub dump_value: bool,
    /// Write the value to this file instead of standard output. The file appears when it is complete.
    #[arg(long, value_name = "FILE", requires = "dump_value")]
    pub out: Option<PathBuf>,
    /// Object storage and value disks.
    #[command(flatten)]
    pub cold: ColdPlaces,
}

/// Options of `check`.
#[derive(Debug, Args)]
pub struct Check {
    /// Directory.
    #[command(flatten)]
    pub at: OptionalDataDir,
    /// Write all lost and doubtful keys to this file, one in each line. With -o json, each line is an object.
    #[arg(long, value_name = "FILE")]
    pub lost_keys: Option<PathBuf>,
    /// Object storage and value disks.
    #[command(flatten)]
    pub cold: ColdPlaces,
}

/// Options of `repair`.
#[derive(Debug, Args)]
pub struct Repair {
    /// The damaged directory. It is not changed.
    #[command(flatten)]
    pub at: DataDir,
    /// The new directory; must not exist.
    #[arg(long, value_name = "NEWDIR")]
    pub into: PathBuf,
    /// Number of the node for the new directory. [default: the number in the damaged directory, if known]
    #[arg(long, value_name = "N")]
    pub node_id: Option<u64>,
    /// Include log entries that are not known to be committed. In a cluster, a new leader may have replaced them.
    /// [default: for a single node, and for an embedded store]
    #[arg(long)]
    pub whole_log: bool,
    /// Object storage and value disks.
    #[command(flatten)]
    pub values: CopiedValues,
    /// Consent to a loss.
    #[command(flatten)]
    pub loss: AcceptedLoss,
}

/// Steps after a majority of the nodes is permanently lost.
#[derive(Debug, Subcommand)]
pub enum Recover {
    /// Print how far the log of a stopped node goes. Run it for each remaining directory, and save each
    /// output to a file.
    Collect(DataDir),
    /// Show which directory has the most data, what may be lost, and the commands that create a new cluster
    /// from it.
    Plan {
        /// Files with the outputs of `collect`.
        #[arg(required = true)]
        files: Vec<PathBuf>,
    },
    /// Create a directory for a new cluster from the directory with the most data. The old directory is not
    /// changed.
    Apply {
        /// Directory.
        #[command(flatten)]
        at: DataDir,
        /// The new directory; must not exist.
        #[arg(long, value_name = "NEWDIR")]
        into: PathBuf,
        /// Number of the node. Only needed if no file in the directory contains it.
        #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
        node_id: Option<u64>,
        /// Object storage and value disks.
        #[command(flatten)]
        values: CopiedValues,
        /// Consent to a loss.
        #[command(flatten)]
        loss: AcceptedLoss,
    },
}

fn record_kind(name: &str) -> Result<String, String> {
    const KINDS: [&str; 13] = [
        "entry",
        "blank",
        "membership",
        "values",
        "vote",
        "truncate",
        "footer",
        "put",
        "delete",
        "check",
        "add",
        "session",
        "attributes",
    ];
    match KINDS.contains(&name) {
        true => Ok(name.to_owned()),
        false => Err(format!("unknown kind; use {}", KINDS.join(", "))),
    }
}
