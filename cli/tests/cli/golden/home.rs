//! A temporary directory in which commands run, with a node and data directories, and the record of their
//! output.

use std::cell::Cell;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use kv_api::Limits;
use kv_lsm::{Db, Environment, Options};
use kv_vfs::{Clock, RealVfs, ThreadExecutor};
use tempfile::TempDir;

use crate::node::{Node, State};
use crate::run::{Run, finish, unused_address};

/// Time of all data directories: 2023-11-14T22:13:20Z.
const NOW_MS: u64 = 1_700_000_000_000;

/// Starts of lines, or fields of JSON, with figures that differ between runs.
const MEASURED: &[&str] = &[
    "seconds  ",
    "ops/s  ",
    "MB/s  ",
    "latency us ",
    "insert us ",
    "read us ",
    "\"seconds\"",
    "\"ops_per_second\"",
    "\"mb_per_second\"",
    "\"p50\"",
    "\"p90\"",
    "\"p95\"",
    "\"p99\"",
    "\"p99_9\"",
    "\"max\"",
    "\"created\"",
    "\"crc\"",
];

/// A clock that stands still. The monotonic time stays at 0, so that no timer of the engine writes to the
/// log.
#[derive(Debug)]
struct FixedClock;

impl Clock for FixedClock {
    fn unix_ms(&self) -> u64 {
        NOW_MS
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
}

/// A directory for commands, with a node.
pub struct Home {
    dir: TempDir,
    node: Option<Node>,
    /// Number of directories named by `NEW`.
    new: Cell<u32>,
}

impl Home {
    pub fn new() -> Self {
        Self::below(&std::env::temp_dir())
    }

    /// Uses a file system in memory if there is one. `export` syncs its whole file system, which takes
    /// seconds on a busy disk.
    pub fn in_memory() -> Self {
        let memory = Path::new("/dev/shm");
        if memory.is_dir() { Self::below(memory) } else { Self::new() }
    }

    fn below(parent: &Path) -> Self {
        let dir = tempfile::tempdir_in(parent).unwrap();
        std::fs::create_dir_all(dir.path().join("tree/more")).unwrap();
        std::fs::write(dir.path().join("tree/one"), "1\n").unwrap();
        std::fs::write(dir.path().join("tree/more/two"), "22\n").unwrap();
        std::fs::create_dir(dir.path().join("backups")).unwrap();
        std::fs::create_dir_all(dir.path().join("damaged/backups")).unwrap();
        std::fs::write(dir.path().join("damaged/backups/20261224T101530Z-3f9c"), "no catalogue").unwrap();
        Self { dir, node: Some(Node::start(Limits::default())), new: Cell::new(0) }
    }

    /// Ends the node. Later commands find no node.
    pub fn without_node(self) -> Self {
        Self { node: None, ..self }
    }

    pub fn node(&self) -> MutexGuard<'_, State> {
        self.node.as_ref().unwrap().state()
    }

    /// Creates a data directory with small and large values, deleted, overwritten and expiring keys, and
    /// entries that are only in the log.
    pub fn fill(&self, name: &str) -> Db {
        let environment = Environment {
            vfs: Arc::new(RealVfs),
            clock: Arc::new(FixedClock),
            executor: Arc::new(ThreadExecutor),
        };
        let options =
            Options { segment_bytes: 64 << 10..=64 << 10, recycled_bytes_max: 0, ..Options::default() };
        let db = Db::open_in(&environment, self.dir.path().join(name), options).unwrap();
        db.gc_pause();
        let noise = |seed: u32| -> Vec<u8> {
            (0..6000u32).map(|n| ((n + seed).wrapping_mul(2_654_435_761) >> 13) as u8).collect()
        };
        db.put(b"fruit/apple", "green").unwrap();
        db.put(b"fruit/pear", "yellow".repeat(500)).unwrap();
        db.put_with_ttl(b"fruit/plum", "blue", Duration::from_secs(86_400)).unwrap();
        for n in 0..12 {
            db.put(format!("noise/{:02}", n % 8).as_bytes(), noise(n)).unwrap();
        }
        db.delete(b"noise/07").unwrap();
        db.store().flush().unwrap();
        db.put(b"fruit/apple", "red").unwrap();
        db.put(b"fruit/\xff", "late".repeat(500)).unwrap();
        db
    }

    /// Writes the output of `recover collect` to the file `survey`.
    pub fn survey(&self, name: &str) {
        let run = self.run(&format!("recover collect --data-dir {name}"));
        std::fs::write(self.dir.path().join("survey"), run.bytes(0)).unwrap();
    }

    /// Flips a bit in the first file with this suffix.
    pub fn damage(&self, name: &str, suffix: &str) {
        let files = std::fs::read_dir(self.dir.path().join(name)).unwrap().map(|entry| entry.unwrap().path());
        let file = files.filter(|file| file.to_str().unwrap().ends_with(suffix)).min().unwrap();
        let mut bytes = std::fs::read(&file).unwrap();
        // In a segment, this byte is in the first group, which begins at 4096.
        bytes[4096 + 40] ^= 1;
        std::fs::write(&file, bytes).unwrap();
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_kvadmin"));
        command.args(line.split(' ')).current_dir(self.dir.path()).env("COLUMNS", "80").stdin(Stdio::null());
        command
    }

    fn run(&self, line: &str) -> Run {
        let address = self.node.as_ref().map_or(unused_address(), |node| &node.address);
        finish(self.command(line).env("KVADMIN_ENDPOINTS", address).env("KVADMIN_BACKUP_PLAIN", "true"), b"")
    }

    /// Returns the record of a request for help. The variable with the endpoints is empty, because the help
    /// shows its value.
    pub fn help(&self, line: &str) -> String {
        let run = finish(self.command(line).env("KVADMIN_ENDPOINTS", ""), b"");
        assert!(run.code == 0 && run.stderr.is_empty(), "{line}: {run:?}");
        self.record(line, &run)
    }

    /// Runs a command once in each output format, and returns the record of both runs. `NEW` stands for the
    /// name of a directory that does not exist, `TABLE` for the number of the first table.
    pub fn both(&self, line: &str) -> String {
        let text = |format: &str| {
            self.new.set(self.new.get() + u32::from(line.contains("NEW")));
            let line = line.replace("NEW", &format!("new-{}", self.new.get()));
            let line = line.replace("TABLE", &self.first_table());
            let line = format!("{line}{format}");
            let run = self.run(&line);
            let is_json = !format.is_empty() && !run.stdout.is_empty() && !line.starts_with("completions");
            if is_json {
                let parsed: Result<serde_json::Value, _> = serde_json::from_slice(&run.stdout);
                assert!(parsed.is_ok(), "{line}: not one JSON document: {run:?}");
            }
            self.record(&line, &run)
        };
        [text(""), text(" -o json")].concat()
    }

    /// Returns the manifest of the directory `data`, if there is one.
    fn manifest(&self) -> Option<kv_manifest::ManifestDump> {
        kv_manifest::dump_manifest(&RealVfs, &self.dir.path().join("data")).ok()
    }

    fn first_table(&self) -> String {
        let first = self.manifest().and_then(|found| found.state.tables.keys().next().copied());
        first.map_or_else(String::new, |id| id.to_string())
    }

    fn record(&self, line: &str, run: &Run) -> String {
        // Where a line with this directory breaks depends on the machine.
        let dir = self.dir.path().to_str().unwrap();
        let stdout = String::from_utf8_lossy(&run.stdout);
        let joined = stdout.replace(&format!("\n  {dir}"), &format!(" {dir}"));
        let mut text = format!("$ kvadmin {line}\n");
        // A completion script contains the help of all commands, which has its own record.
        let lines_max = if line.starts_with("completions") { 2 } else { usize::MAX };
        let is_bundle = line.starts_with("support-bundle");
        if !line.ends_with("json") && !line.starts_with("completions") && !line.starts_with("recover collect")
        {
            let has_command = |text: &&str| {
                !line.ends_with("--help") && (text.contains("kvadmin ") || text.contains("kvnode "))
            };
            let too_wide = stdout
                .lines()
                .filter(|text| text.replace(dir, "TMP").chars().count() > 80 && !has_command(text));
            assert_eq!(too_wide.collect::<Vec<_>>(), [""; 0], "{line}");
        }
        for line in joined.lines().take(lines_max) {
            let line = if is_bundle && line.contains("\"bytes\"") { "  \"bytes\": N," } else { line };
            text.extend([&*self.masked(line), "\n"]);
        }
        for line in run.stderr.lines() {
            text.extend(["stderr: ", &*self.masked(line), "\n"]);
        }
        text.push_str(&format!("exit code {}\n\n", run.code));
        text.lines().flat_map(|line| [line.trim_end(), "\n"]).collect()
    }

    /// Replaces all that differs between runs.
    fn masked(&self, line: &str) -> String {
        let mut line = without_backup_names(line).replace(self.dir.path().to_str().unwrap(), "TMP");
        line = line.replace(&format!("pid {}", std::process::id()), "pid PID");
        if let Some(found) = self.manifest() {
            let cluster: String = hex::encode(found.identity.cluster_id);
            line = line.replace(&cluster, "CLUSTER");
            line = line.replace(&found.identity.incarnation.to_string(), "INCARNATION");
        }
        if let Some((before, token)) = line.split_once("kvnode_")
            && let Some((digits, after)) = token.split_at_checked(64)
            && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
        {
            line = format!("{before}kvnode_TOKEN{after}");
        }
        let key_file = std::fs::read(self.dir.path().join("backup.key")).unwrap_or_default();
        if let Ok(keys) = kv_objects::KeyRing::parse(&key_file) {
            line = keys.all().fold(line, |line, key| line.replace(key.id(), "KEY-ID"));
        }
        // On a busy machine, the deadline passes before the connection is refused.
        line = line.replace("no connection in time", "Connection refused (os error 111)");
        // The placeholder is as long as the port, so that columns stay aligned.
        let node = self.node.as_ref().map(|node| &*node.address);
        for address in node.into_iter().chain([unused_address()]) {
            let (host, port) = address.split_once(':').unwrap();
            line = line.replace(address, &format!("{host}:{}", "*".repeat(port.len())));
        }
        let is_measured = MEASURED.iter().any(|name| line.trim_start().starts_with(name));
        let words: Vec<&str> = line.split(' ').collect();
        let is_number = |word: &str| word.starts_with(|c: char| c.is_ascii_digit());
        // The checksum of a group also covers the identity of the data directory, which is random.
        let is_group = words.windows(2).any(|pair| pair[0] == "group" && is_number(pair[1]));
        let masked_word = |position: usize| {
            let has_unit = words.get(position + 1).is_some_and(|unit| ["s,", "MB/s"].contains(unit));
            match words[position] {
                word if is_group && word.len() == 8 && word.bytes().all(|c| c.is_ascii_hexdigit()) => {
                    "NNNNNNNN"
                }
                word if !is_number(word) || !(is_measured || has_unit) => word,
                word if word.ends_with(',') => "N,",
                _ => "N",
            }
        };
        (0..words.len()).map(masked_word).collect::<Vec<_>>().join(" ")
    }
}

/// Replaces the names of backups, such as `20261224T101530Z-3f9c`.
fn without_backup_names(line: &str) -> String {
    const NAME_BYTES: usize = "20261224T101530Z-3f9c".len();
    let is_name = |text: &str| text.as_bytes()[8] == b'T' && text.as_bytes()[15..17] == *b"Z-";
    let found = (0..line.len()).find(|at| line.get(*at..at + NAME_BYTES).is_some_and(is_name));
    let Some(at) = found else { return line.to_owned() };
    format!("{}BACKUP{}", &line[..at], without_backup_names(&line[at + NAME_BYTES..]))
}
