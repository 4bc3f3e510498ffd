//! Runs the tools on a directory, and checks what must hold for each of them.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

use super::directory::SECRET;
use crate::run::{Run, unused_address};

/// Time after which a tool counts as hung.
const TIME_MAX: Duration = Duration::from_secs(120);

/// The tools for one directory, and all that they have done wrong.
pub struct Tools {
    dir: PathBuf,
    cold: String,
    /// Working directory, and `TMPDIR`. In memory if possible, because `export` syncs its whole file system.
    pub out: TempDir,
    pub failures: RefCell<Vec<String>>,
}

impl Tools {
    pub fn new(dir: &Path, cold: String) -> Self {
        let out = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        Self { dir: dir.into(), cold, out, failures: RefCell::default() }
    }

    /// Notes a failure unless the condition holds. The sweep goes on, so that one run shows all failures.
    pub fn require(&self, holds: bool, failure: impl FnOnce() -> String) {
        if !holds {
            self.failures.borrow_mut().push(failure().chars().take(700).collect());
        }
    }

    /// Runs a command line, in which `DIR` and `COLD` stand for the directory and its object storage.
    pub fn run(&self, line: &str) -> Run {
        let words = line
            .split(' ')
            .map(|word| word.replace("DIR", self.dir.to_str().unwrap()).replace("COLD", &self.cold));
        let mut command = Command::new(env!("CARGO_BIN_EXE_kvadmin"));
        command.args(words).env("KVADMIN_ENDPOINTS", unused_address()).env("TMPDIR", self.out.path());
        command
            .current_dir(self.out.path())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let child = command.spawn().unwrap();
        let pid = Pid::from_child(&child);
        let (sender, ended) = mpsc::channel();
        std::thread::spawn(move || sender.send(child.wait_with_output().unwrap()));
        let output = ended.recv_timeout(TIME_MAX).unwrap_or_else(|_| {
            kill_process(pid, Signal::KILL).unwrap();
            ended.recv().unwrap()
        });
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        let run = Run { code: output.status.code().unwrap_or(-1), stdout: output.stdout, stderr };
        let is_orderly = [0, 1, 4, 6].contains(&run.code) && !run.stderr.contains("panicked");
        self.require(is_orderly, || format!("`{line}` ends with {}: {}", run.code, run.stderr));
        self.require_no_secret(line, &run.stdout);
        self.require_no_secret(line, run.stderr.as_bytes());
        run
    }

    /// Returns the exit code and the document of a command.
    pub fn json(&self, line: &str) -> (i32, Value) {
        let run = self.run(&format!("{line} -o json"));
        let document = serde_json::from_slice(&run.stdout);
        self.require(document.is_ok(), || format!("`{line}` prints no JSON: {}", run.stderr));
        (run.code, document.unwrap_or_default())
    }

    /// Looks for pieces of the secret, because a flipped bit may have changed some of it.
    pub fn require_no_secret(&self, source: &str, bytes: &[u8]) {
        let text = String::from_utf8_lossy(bytes);
        // Base64 encodes three bytes together, from any offset on.
        let pieces = [0, 1, 2, 16, 17, 18].map(|at| &SECRET[at..at + 12]);
        let forms = |piece: &[u8]| {
            [String::from_utf8_lossy(piece).into(), hex::encode(piece), STANDARD.encode(piece)]
        };
        let is_shown = pieces.into_iter().flat_map(forms).any(|form: String| text.contains(&form));
        self.require(!is_shown, || format!("`{source}` shows the secret"));
    }

    /// Returns what `sst inspect` or `vlog inspect` lists of a file.
    pub fn records(&self, file: &str) -> BTreeSet<ListedRecord> {
        let line = if file.ends_with(".sst") {
            "sst inspect DIR/FILE --keys"
        } else {
            "vlog inspect DIR/FILE --cold COLD"
        };
        let mut records = BTreeSet::new();
        collect_records(&self.json(&line.replace("FILE", file)).1, None, &mut records);
        records
    }
}

/// A version in a table, or an operation in a segment.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListedRecord {
    pub key: Bytes,
    /// Offset in a segment, or sequence number in a table.
    pub at: u64,
    /// Length in a segment.
    pub bytes: u64,
}

fn collect_records(json: &Value, field: Option<&str>, records: &mut BTreeSet<ListedRecord>) {
    match json {
        // A damaged value has a key, too.
        _ if field.is_some_and(|name| name.starts_with("damage")) => {}
        Value::Array(items) => items.iter().for_each(|item| collect_records(item, field, records)),
        Value::Object(fields) => {
            if let Some((key, at)) =
                key_in(&json["key"]).zip(json["offset"].as_u64().or(json["seq"].as_u64()))
            {
                records.insert(ListedRecord { key, at, bytes: json["bytes"].as_u64().unwrap_or(0) });
            }
            fields.iter().for_each(|(name, value)| collect_records(value, Some(name), records));
        }
        _ => {}
    }
}

pub fn key_in(json: &Value) -> Option<Bytes> {
    Some(STANDARD.decode(json.as_str()?).ok()?.into())
}

/// Returns the keys in `lost_keys` or `doubtful_keys`.
pub fn listed_keys(list: &Value) -> BTreeSet<Bytes> {
    list["listed"].as_array().into_iter().flatten().filter_map(|listed| key_in(&listed["key"])).collect()
}

/// Returns true if one of these ranges of a report contains the key.
pub fn is_in_ranges(ranges: &Value, key: &Bytes) -> bool {
    ranges.as_array().into_iter().flatten().any(|range| {
        key_in(&range["from"]).is_none_or(|from| from <= *key)
            && key_in(&range["to"]).is_none_or(|to| *key <= to)
    })
}
