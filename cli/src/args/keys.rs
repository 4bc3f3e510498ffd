//! Arguments of commands on keys, and arguments that several commands share: keys, values, data directories, times.

use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser as _};
use kv_api::units::{missing_unit, parse_size};
use kv_client::{Attributes, ContentHeader};

use super::disks::ColdPlaces;
use crate::keys::{self, BadEscape};
use crate::workload::CoreWorkload;
use crate::workload::values::ValueSize;

/// A key, or a part of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key(pub Vec<u8>);

/// Returns the parser for keys. `\xNN` and `\\` are escapes; all other bytes are used unchanged.
pub(super) fn key() -> impl clap::builder::TypedValueParser<Value = Key> {
    OsStringValueParser::new()
        .try_map(|text| -> Result<Key, BadEscape> { keys::parse(text.as_bytes()).map(Key) })
}

/// Parser for a prefix of a user, which must say where it ends. The empty result stands for all keys.
pub(super) fn granted_prefix() -> impl clap::builder::TypedValueParser<Value = Key> {
    key().try_map(|Key(typed)| kv_client::manage::parse_prefix(&typed).map(|start| Key(start.into())))
}

/// Returns the bytes of a value. Values have no escapes.
pub fn literal(value: OsString) -> Vec<u8> {
    value.into_vec()
}

/// Parses a duration: a number of seconds, or numbers with units, such as `1m30s`.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    match text.parse::<f64>() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds).map_err(|error| error.to_string()),
        Err(_) if text.contains('M') => Err("M stands for months: write m for minutes, or months".into()),
        Err(_) => humantime::parse_duration(text).map_err(|error| error.to_string()),
    }
}

/// Parses a size: in bytes, or with a unit such as KiB, MB or G.
pub(super) fn size(text: &str) -> Result<u64, String> {
    parse_size(text)
}

/// Parses a size like [`size`], and warns if its unit seems to be missing.
pub(super) fn large_size(text: &str) -> Result<u64, String> {
    if let Some(warning) = missing_unit(text) {
        crate::progress::message(&format!("warning: {warning}"));
    }
    size(text)
}

/// Parses the size of a value.
pub(super) fn value_size(text: &str) -> Result<u32, String> {
    u32::try_from(parse_size(text)?).map_err(|_| "too large".to_owned())
}

/// Parses a duration like [`duration`], but refuses 0 and more than a year.
pub(super) fn positive_duration(text: &str) -> Result<Duration, String> {
    let duration = duration(text).ok();
    // Upper limit, because `Instant` overflows if a very long time is added to it.
    const MAX: Duration = Duration::from_secs(365 * 24 * 3600);
    match duration {
        Some(duration) if !duration.is_zero() && duration <= MAX => Ok(duration),
        _ => Err("give a time above 0, for instance 10 (seconds), 0.5 or 5m".into()),
    }
}

/// Data directory that a command reads in place of a running node. No variable sets it, so that a command never
/// reads outdated files by accident.
#[derive(Clone, Debug, Args)]
#[command(group = clap::ArgGroup::new("offline").args(["url", "value_dirs"]).requires("data_dir"))]
pub struct StoppedDir {
    /// Read this stopped data directory or checkpoint instead of a node, and change nothing in it. Goes on past damage, names
    /// what it leaves out, and then exits with 6.
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Object storage and value disks.
    #[command(flatten)]
    pub cold: ColdPlaces,
}

/// Write a value.
#[derive(Debug, Args)]
#[command(
    group = clap::ArgGroup::new("source").required(true),
    override_usage = "kvadmin put [OPTIONS] <KEY> <VALUE>\n       kvadmin put [OPTIONS] <KEY> --file <FILE>"
)]
pub struct Put {
    /// The key.
    #[arg(value_parser = key())]
    pub key: Key,
    /// The value, used unchanged. `-`: read it from standard input, whatever its length.
    #[arg(group = "source", allow_hyphen_values = true)]
    pub value: Option<OsString>,
    /// Read the value from a file of any length. After an interruption, the same command continues.
    #[arg(long, group = "source", value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Delete the key automatically after this time (time to live): 30s, 5m, 2h, 7d. From 1 second to 50
    /// years of 365 days.
    #[arg(long, value_name = "TIME", value_parser = ttl)]
    pub ttl: Option<Duration>,
    /// Write only if there is no such key. Otherwise change nothing, and exit 1.
    #[arg(long)]
    pub if_absent: bool,
    /// Store this content type with the value, for instance image/png. S3 clients see it as Content-Type.
    #[arg(long, value_name = "TYPE", value_parser = content_type)]
    pub content_type: Option<Attributes>,
}

/// Returns the attributes with this content type. A node would refuse an invalid one only after the whole upload.
fn content_type(text: &str) -> Result<Attributes, String> {
    if text.trim().is_empty() {
        return Err("give a type, for instance image/png".into());
    }
    Attributes::decode(&Attributes::new().with_header(ContentHeader::ContentType, text).encode())
}

/// Add to a counter.
#[derive(Debug, Args)]
pub struct Add {
    /// The key. Its value is a decimal number; a missing key counts as 0. Its time to live stays.
    #[arg(value_parser = key())]
    pub key: Key,
    /// Whole number to add; may be negative.
    #[arg(default_value_t = 1, allow_negative_numbers = true, value_parser = summand)]
    pub number: i64,
}

fn summand(text: &str) -> Result<i64, String> {
    text.parse().map_err(|_| format!("give a whole number from {} to {}", i64::MIN, i64::MAX))
}

/// Change a time to live.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("time").required(true))]
pub struct Touch {
    /// The key. A short value is written again.
    #[arg(value_parser = key())]
    pub key: Key,
    /// Delete the key after this time from now: 30s, 5m, 2h, 7d.
    #[arg(long, group = "time", value_name = "TIME", value_parser = ttl)]
    pub ttl: Option<Duration>,
    /// Remove the time to live.
    #[arg(long, group = "time")]
    pub no_ttl: bool,
}

/// Read a value.
#[derive(Debug, Args)]
pub struct Get {
    /// The key.
    #[arg(value_parser = key())]
    pub key: Key,
    /// Write the value to this file. The file appears when it is complete. `-`: standard output.
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
    /// Start at this byte of the value.
    #[arg(long, value_name = "BYTES", value_parser = size)]
    pub offset: Option<u64>,
    /// Read at most this many bytes.
    #[arg(long, value_name = "BYTES", value_parser = size)]
    pub length: Option<u64>,
    /// Read the value at this past revision. The node keeps past revisions only if engine.keep_versions or
    /// engine.keep_age_ms is set.
    #[arg(long, value_name = "N")]
    pub revision: Option<u64>,
    /// Read this version, whose id `history` shows.
    #[arg(long, value_name = "ID", value_parser = kv_api::versions::parse_id, conflicts_with = "revision")]
    pub version: Option<u64>,
    /// Stopped store.
    #[command(flatten)]
    pub stopped: StoppedDir,
}

/// Delete keys.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("what").required(true))]
pub struct Delete {
    /// The key.
    #[arg(group = "what", value_parser = key())]
    pub key: Option<Key>,
    /// Delete all keys with this prefix. Counts them, and asks.
    #[arg(long, group = "what", value_name = "PREFIX", value_parser = key())]
    pub prefix: Option<Key>,
    /// Delete all keys of the store. Counts them, and asks.
    #[arg(long, group = "what")]
    pub all: bool,
    /// Do not ask.
    #[arg(long)]
    pub yes: bool,
    /// Remove this version permanently, whose id `history` shows. If it is the newest one, the next takes its place.
    #[arg(long, value_name = "ID", value_parser = kv_api::versions::parse_id, conflicts_with_all = ["prefix", "all"])]
    pub version: Option<u64>,
    /// With --version: remove it even under a lock, but only if no node can read its value. No older version takes its
    /// place.
    #[arg(long, requires = "version")]
    pub accept_loss: bool,
}

/// List keys.
#[derive(Debug, Args)]
pub struct Scan {
    /// Only keys with this prefix, like --prefix.
    #[arg(value_name = "PREFIX", value_parser = key(), conflicts_with = "prefix")]
    pub below: Option<Key>,
    /// Only keys with this prefix.
    #[arg(long, value_name = "PREFIX", value_parser = key())]
    pub prefix: Option<Key>,
    /// First key, inclusive.
    #[arg(long, value_name = "KEY", value_parser = key())]
    pub from: Option<Key>,
    /// End, exclusive.
    #[arg(long, value_name = "KEY", value_parser = key())]
    pub to: Option<Key>,
    /// Maximum number of keys.
    #[arg(long, value_name = "N")]
    pub limit: Option<u64>,
    /// Leave out the values.
    #[arg(long)]
    pub keys_only: bool,
    /// Include the values. This is the default.
    #[arg(long, conflicts_with = "keys_only")]
    pub values: bool,
    /// Print nothing but one key on each line, for `xargs -d '\n'` or `read -r`.
    #[arg(long, conflicts_with_all = ["values", "count"])]
    pub plain: bool,
    /// Also list the keys under which earlier versions have stored parts of long values.
    #[arg(long)]
    pub parts: bool,
    /// List the keys in descending order.
    #[arg(long)]
    pub reverse: bool,
    /// Print only the number of keys.
    #[arg(long)]
    pub count: bool,
    /// List the keys at this past revision, if the node keeps it.
    #[arg(long, value_name = "N")]
    pub revision: Option<u64>,
    /// Show the time of the last write, the content type and the expiry, instead of the value.
    #[arg(short, long, conflicts_with_all = OF_SNAPSHOT, conflicts_with = "plain")]
    pub long: bool,
    /// List all keys that have a slash after the prefix as one folder, which ends with this slash. Leaves out the
    /// values.
    #[arg(long, conflicts_with_all = OF_SNAPSHOT)]
    pub folders: bool,
    /// List the deleted keys of a bucket that keeps versions, with the times of their deletes.
    #[arg(long, conflicts_with_all = OF_SNAPSHOT, conflicts_with_all = ["plain", "folders"])]
    pub deleted: bool,
    /// Stopped store.
    #[command(flatten)]
    pub stopped: StoppedDir,
}

/// Options of `scan` that a list with attributes or folders lacks.
const OF_SNAPSHOT: [&str; 7] = ["from", "to", "values", "parts", "reverse", "count", "revision"];

impl Scan {
    /// Returns the prefix, which the user may give with or without `--prefix`.
    pub fn prefix(&self) -> &[u8] {
        self.prefix.as_ref().or(self.below.as_ref()).map_or(&[], |prefix| &prefix.0)
    }
}

/// Options of `du`.
#[derive(Debug, Args)]
pub struct Du {
    /// Only keys with this prefix. Each row ends at the next `/` after it.
    #[arg(value_parser = key())]
    pub prefix: Option<Key>,
    /// Maximum number of rows, up to 1000. One more row has the sum of the others.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = rows())]
    pub limit: u32,
    /// Instead, count the values and the keys by their size, and mark the size from which values are in the value log. Fetches
    /// all keys, but no values.
    #[arg(long, conflicts_with = "limit")]
    pub histogram: bool,
    /// Stopped store.
    #[command(flatten)]
    pub stopped: StoppedDir,
}

/// Options of `history`.
#[derive(Debug, Args)]
pub struct History {
    /// The key.
    #[arg(value_parser = key())]
    pub key: Key,
    /// Maximum number of versions or revisions, up to 1000.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = rows())]
    pub limit: u32,
    /// Also show the content types.
    #[arg(short, long)]
    pub long: bool,
}

fn rows() -> impl clap::builder::TypedValueParser<Value = u32> {
    clap::value_parser!(u32).range(1..=i64::from(kv_api::overview::ROWS_MAX))
}

/// Print changes.
#[derive(Debug, Args)]
pub struct WatchChanges {
    /// Only keys with this prefix, like --prefix.
    #[arg(value_name = "PREFIX", value_parser = key(), conflicts_with = "prefix")]
    pub below: Option<Key>,
    /// Only keys with this prefix.
    #[arg(long, value_name = "PREFIX", value_parser = key())]
    pub prefix: Option<Key>,
    /// First key, inclusive.
    #[arg(long, value_name = "KEY", value_parser = key())]
    pub from: Option<Key>,
    /// End, exclusive.
    #[arg(long, value_name = "KEY", value_parser = key())]
    pub to: Option<Key>,
    /// Begin after this revision or position, instead of now.
    #[arg(long, value_name = "POSITION")]
    pub after: Option<kv_client::StorePosition>,
    /// Also print values of up to this length; at most 1MiB.
    #[arg(long, value_name = "BYTES", value_parser = kv_api::units::parse_size)]
    pub values: Option<u64>,
    /// End after this number of changes.
    #[arg(long, value_name = "N")]
    pub limit: Option<u64>,
}

/// List unfinished uploads.
#[derive(Debug, Args)]
pub struct Uploads {
    /// Only uploads of keys with this prefix.
    #[arg(long, value_name = "PREFIX", default_value = "", hide_default_value = true, value_parser = key())]
    pub prefix: Key,
    /// Only uploads that have stored nothing for this time: 30s, 5m, 2h.
    #[arg(long, value_name = "TIME", value_parser = ttl)]
    pub idle: Option<Duration>,
    /// Delete their parts. A running upload fails, and its key keeps the old value. Asks, unless --idle is 1h or more.
    #[arg(long)]
    pub abort: bool,
    /// Delete the uploads of which `scrub status` names a damaged key.
    #[arg(long, conflicts_with_all = ["prefix", "idle", "abort"])]
    pub abort_damaged: bool,
    /// Do not ask.
    #[arg(long)]
    pub yes: bool,
}

/// Store a directory tree.
#[derive(Debug, Args)]
pub struct Import {
    /// The directory.
    pub directory: PathBuf,
    /// Prefix of all keys: the text before the path of each file. End it with a slash to make it a directory.
    #[arg(long, value_name = "PREFIX", default_value = "", hide_default_value = true, value_parser = key())]
    pub prefix: Key,
    /// Maximum number of concurrent requests.
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub concurrency: u16,
    /// Store the modification time of each file, as rclone does: in the metadata mtime.
    #[arg(long)]
    pub times: bool,
    /// Exit 0 although symbolic links are left out.
    #[arg(long)]
    pub skip_links: bool,
    /// Do not ask about a prefix such as `photos`, which runs into the names of the files.
    #[arg(long)]
    pub yes: bool,
}

/// Write a directory tree.
#[derive(Debug, Args)]
pub struct Export {
    /// The directory, created if missing.
    pub directory: PathBuf,
    /// Only keys with this prefix. The paths of the files do not contain the prefix.
    #[arg(long, value_name = "PREFIX", default_value = "", hide_default_value = true, value_parser = key())]
    pub prefix: Key,
    /// Write into a directory that is not empty. Files with the same name are replaced; other files stay.
    #[arg(long, visible_alias = "overwrite")]
    pub yes: bool,
    /// Maximum number of concurrent requests.
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub concurrency: u16,
    /// Set the modification time of each file: to the metadata mtime, which import and rclone store, or else to
    /// the time of the last write.
    #[arg(long)]
    pub times: bool,
    /// Stopped store.
    #[command(flatten)]
    pub stopped: StoppedDir,
}

pub(super) fn ttl(text: &str) -> Result<Duration, String> {
    duration(text)
        .map_err(|error| format!("{error}; give a time with its unit, for instance 30s, 5m, 2h, 7d"))
}

/// Options of `bench`.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("length"))]
pub struct Bench {
    /// fill: write keys bench/kvadmin-0000000000 .. in a shuffled order, the same keys in each run.
    /// overwrite: write random keys of this range.
    /// read: read random existing keys, and verify their values.
    /// a, b, c, d, e, f: the core workloads of YCSB, after all missing keys are written.
    #[arg(long, value_name = "NAME", default_value = "fill", value_parser = workload)]
    pub workload: Workload,
    /// Size of written values: bytes, for instance 64KiB, or a range of equally frequent sizes, for instance
    /// uniform:1KiB-64KiB.
    #[arg(long, value_name = "BYTES", default_value = "4096", value_parser = value_sizes)]
    pub value_size: ValueSize,
    /// Number of concurrent operations. They share up to 4 connected clients.
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=4096))]
    pub clients: u16,
    /// Stop after this many seconds. [default: 10]
    #[arg(long, group = "length", value_name = "N", value_parser = positive_duration)]
    pub seconds: Option<Duration>,
    /// Stop after this many operations.
    #[arg(long, group = "length", value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub ops: Option<u64>,
    /// Number of calls per second of all clients together. Latency is then measured from the scheduled start
    /// of each call, so that a pause of the cluster is not hidden. [default: as many as possible]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    pub rate: Option<u64>,
    /// Make calls for this time first, and do not count them.
    #[arg(long, value_name = "TIME", value_parser = positive_duration)]
    pub warm_up: Option<Duration>,
    /// Number of different keys. [default: fill: the number of --ops, or else 1000000; read: the number of
    /// --ops, or else all existing keys; overwrite: 1000000; a to f: 100000]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=crate::workload::values::KEYS_MAX))]
    pub keys: Option<u64>,
    /// Delete the keys of this run and of earlier ones afterwards. Other keys under bench/ stay.
    #[arg(long)]
    pub clean: bool,
}

/// Workload of `bench`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    /// Writes every key.
    Fill,
    /// Writes random keys, so that most keys are overwritten many times.
    Overwrite,
    /// Reads random existing keys.
    Read,
    /// A core workload of YCSB.
    Core(CoreWorkload),
}

fn workload(name: &str) -> Result<Workload, String> {
    match name {
        "fill" => Ok(Workload::Fill),
        "overwrite" => Ok(Workload::Overwrite),
        "read" => Ok(Workload::Read),
        "a" => Ok(Workload::Core(CoreWorkload::A)),
        "b" => Ok(Workload::Core(CoreWorkload::B)),
        "c" => Ok(Workload::Core(CoreWorkload::C)),
        "d" => Ok(Workload::Core(CoreWorkload::D)),
        "e" => Ok(Workload::Core(CoreWorkload::E)),
        "f" => Ok(Workload::Core(CoreWorkload::F)),
        _ => Err("unknown workload; use fill, overwrite, read, a, b, c, d, e or f".into()),
    }
}

/// Parses the size of a value, or a range such as `uniform:1KiB-64KiB`.
fn value_sizes(text: &str) -> Result<ValueSize, String> {
    let Some(range) = text.strip_prefix("uniform:") else {
        return value_size(text).map(ValueSize::Fixed);
    };
    let (min, max) = range.split_once('-').ok_or("a range has two sizes, for instance uniform:1KiB-64KiB")?;
    let (min, max) = (value_size(min)?, value_size(max)?);
    if min > max {
        return Err("the first size of the range is larger than the second one".into());
    }
    Ok(ValueSize::Uniform { min, max })
}
