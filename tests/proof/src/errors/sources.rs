//! Finds the call sites of file operations in the engine's source text, to report those that no run has
//! reached.

use std::collections::BTreeSet;
use std::path::Path;

use kv_vfs::{RealVfs, Vfs};

use super::Site;
use super::sites::SOURCES;

/// Calls that are always file operations in the engine.
const CALLS: [&str; 19] = [
    ".sync_data()",
    ".sync_dir(",
    ".write_at(",
    ".set_len(",
    ".preallocate(",
    ".rename(",
    ".create_dir_all(",
    ".hard_link(",
    ".read_at(",
    ".read_exact_at(",
    ".read_all(",
    ".open_read(",
    "vfs.create(",
    "vfs.open(",
    "vfs.remove(",
    "vfs.exists(",
    "vfs.list(",
    "vfs.lock(",
    "file.len()",
];

/// Files that are not searched: tests, and code that only offline tools use. These tools write nothing, or
/// only to a new directory. `lsm/tests/repair` tests failures during a repair, and `lsm/tests/snapshot/fork.rs`
/// those during the first start of a copy.
const NOT_SEARCHED: [&str; 10] = [
    "lsm/src/fork.rs",
    "/tests/",
    "tests.rs",
    "/testing.rs",
    "manifest/src/tools.rs",
    "manifest/src/history/reader.rs",
    "lsm/src/table/inspector.rs",
    "lsm/src/table/salvage.rs",
    "vlog/src/salvage",
    "vlog/src/tests/example.rs",
];

/// Lines that no workload reaches, with the reason.
const EXPLAINED: [(&str, &str); 50] = [
    // Only value disks call it, which `lsm/tests/disks` tests.
    ("lsm/src/cold/stub.rs", "if vfs.exists(data_dir)?"),
    // A direct read of a long value, or of GC. A buffered one follows if it fails, tested in `lsm/tests/reads/held.rs` and
    // `lsm/tests/gc/direct.rs`.
    ("vlog/src/read/segment_file.rs", "file.read_at(rest, offset)"),
    // Cuts a file of changes after a crash. An error fails the start. Tested in `tests/proof/tests/changes`.
    ("lsm/src/changes/files.rs", "vfs.open(&self.directory.path(file)"),
    ("lsm/src/changes/files.rs", "opened.set_len("),
    // `damaged_files`, which only the offline check calls.
    ("lsm/src/changes/files.rs", "self.vfs.list(&self.dir)?"),
    // `stopped_at`, which only repair calls.
    ("lsm/src/store/changes.rs", "vfs.open_read(&dir.join(CHANGES)"),
    ("lsm/src/store/changes.rs", ".read_exact_at(head.as_flattened_mut()"),
    // Deletes a checkpoint whose hold has failed. An error leaves its files, which are no store without `CURRENT`.
    ("lsm/src/cold/homes.rs", "self.files.vfs.list(dir).unwrap_or_default()"),
    // `TableWriter::abandon`, which only repair calls.
    ("lsm/src/table/writer.rs", "self.vfs.remove(&self.path)?"),
    // `TableReader::open_without_manifest`, which only repair calls. The second line also occurs in `open`,
    // which all workloads reach.
    ("lsm/src/table/reader.rs", "vfs.open_read(path, IoMode::Buffered)?"),
    ("lsm/src/table/reader.rs", "let bytes = file.len()?"),
    // Opens a table without caches, which only offline tools do.
    ("lsm/src/table/reader.rs", "TableFile::Alone(vfs.open_read(&path, IoMode::Buffered)?)"),
    // Lists the segments for a report, which no workload requests.
    ("lsm/src/store/stats.rs", "vfs.open_read(&path, kv_vfs::IoMode::Buffered)"),
    ("lsm/src/store/stats.rs", "vfs.list(dir)?.iter()"),
    // Copies a file after a hard link has failed.
    ("lsm/src/store/checkpoint.rs", "vfs.open_read(&from, IoMode::Buffered)?.len()?"),
    // Copies the list of value disks, tested in `tests/proof/tests/cold`. An error fails the checkpoint, as for its other files.
    ("lsm/src/store/checkpoint.rs", "vfs.read_all(&tree.dir.join(names::DISKS)"),
    // Reads from a value disk of a directory that is not open, which only offline tools do.
    ("lsm/src/cold/vfs.rs", "object.read_exact_at(part, offset)"),
    // The end of a long read from a value disk, tested in `tests/proof/src/node/damage`.
    ("lsm/src/cold/stub.rs", "stub_file.read_exact_at(in_tail"),
    // Deletes the new file of a cancelled GC job. An error is only logged, and leaves an orphan.
    ("lsm/src/gc/job.rs", "self.shared.tree.vfs.remove(&path)"),
    // Copy that recovery makes without direct I/O, tested in `vlog/src/tests/durable_tail.rs`.
    ("vlog/src/recover.rs", "if vfs.exists(&copy)?"),
    ("vlog/src/recover.rs", "vfs.remove(&copy)?"),
    ("vlog/src/recover.rs", "vfs.create(&copy"),
    ("vlog/src/recover.rs", "vfs.rename(&copy, path)?"),
    ("vlog/src/recover.rs", "vfs.sync_dir(dir)?"),
    ("vlog/src/recover.rs", "vfs.open_read(from"),
    ("vlog/src/recover.rs", "from.read_exact_at("),
    ("vlog/src/recover.rs", "to.write_at("),
    ("vlog/src/recover.rs", "to.sync_data()?"),
    // Deletes an incomplete table after the disk was full, tested in `lsm/tests/gc/full.rs`.
    ("lsm/src/store/flush.rs", "tree.vfs.remove(&path)"),
    // Deletes a segment that could not be started, tested in `lsm/tests/engine/full_disk.rs`.
    ("vlog/src/write/segment.rs", "vfs.remove(&next.path)"),
    // Runs only after damage was found in a segment, tested in `tests/proof/src/corruption`.
    ("vlog/src/scan/verify.rs", "vfs.exists(&segment.path)?"),
    // Deletes a manifest that could not be started, tested in `manifest/src/tests/faults.rs`.
    ("manifest/src/files.rs", "vfs.remove(path)"),
    // `DirectoryIdentity::read`, which the node and offline tools call, but not the engine.
    ("manifest/src/directory.rs", "vfs.exists(path)?"),
    ("manifest/src/directory.rs", "vfs.read_all(path, IDENTITY_BYTES_MAX)?"),
    // Reads what is known about versions that are lost because of damage, tested in
    // `lsm/tests/compaction/damaged.rs`.
    ("lsm/src/table/reader.rs", "read_exact_at(&mut stored, handle.offset)"),
    // A wrapper of a file must have this method, but the verification of a table does not call it.
    ("lsm/src/table/verify.rs", "self.file.len()"),
    // The same for a file that is open for reading.
    ("lsm/src/cold/local.rs", "self.inner.write_at("),
    // `ColdFiles::offline`, which only offline tools call.
    ("lsm/src/cold/vfs.rs", "in vfs.list(dir)?"),
    ("lsm/src/cold/vfs.rs", "vfs.exists(&files.segment_path(number))?"),
    // `ColdFiles::salvage`, which only a repair calls.
    ("lsm/src/cold/vfs.rs", "vfs.exists(&self.segment_path(number))?"),
    ("lsm/src/cold/stub.rs", "FILE_BYTES_MAX).ok()?"),
    // Reads a file that was recalled after it was opened, tested in `tests/proof/tests/cold/reads.rs`.
    ("lsm/src/cold/vfs.rs", "self.files.open_segment(self.file.number"),
    // Operations of intentional bugs.
    ("lsm/src/gc/job.rs", "tree.vfs.remove(&self.path_of(victim.file))"),
    ("lsm/src/compaction/worker.rs", "vfs.remove(table.reader.path())"),
    ("lsm/src/store/purge.rs", "tree.vfs.remove("),
    ("manifest/src/manifest.rs", "self.vfs.open("),
    ("vlog/src/write/sync.rs", "return Ok(file.sync_data()?)"),
    // These lines are reached, but the optimiser removes their stack frames. The lines of their callers are
    // recorded.
    ("lsm/src/cold/files.rs", "return warn_if_left(self.vfs.remove("),
    ("vlog/vfs/src/dirs.rs", "vfs.sync_dir("),
    ("manifest/src/manifest.rs", "self.file.sync_data()"),
];

/// Returns the lines of the engine that do a file operation, but are neither in `sites` nor in `EXPLAINED`.
///
/// # Errors
/// The sources cannot be read.
pub fn unreached_sites<'a>(sites: impl Iterator<Item = &'a Site>) -> std::io::Result<Vec<String>> {
    let seen: BTreeSet<_> = sites.map(|site| (site.file.clone(), site.line)).collect();
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut unreached_sites = Vec::new();
    for file in files(&root)?.into_iter().filter(|file| !NOT_SEARCHED.iter().any(|part| file.contains(part)))
    {
        let text = String::from_utf8_lossy(&RealVfs.read_all(&root.join(&file), 1 << 20)?).into_owned();
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        for (number, line) in (1..).zip(code.lines()) {
            let is_comment = line.trim_start().starts_with("//");
            let is_call = CALLS.iter().any(|call| line.contains(call));
            let explained = EXPLAINED.iter().any(|(path, call)| *path == file && line.contains(call));
            if is_call && !is_comment && !explained && !seen.contains(&(file.clone(), number)) {
                unreached_sites.push(format!("{file}:{number}: {}", line.trim()));
            }
        }
    }
    Ok(unreached_sites)
}

/// Returns the entries of `EXPLAINED` that match no line of the engine.
///
/// # Errors
/// The sources cannot be read.
pub fn stale_explanations() -> std::io::Result<Vec<String>> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut stale = Vec::new();
    for (file, call) in EXPLAINED {
        if !String::from_utf8_lossy(&RealVfs.read_all(&root.join(file), 1 << 20)?).contains(call) {
            stale.push(format!("{file}: {call}"));
        }
    }
    Ok(stale)
}

/// Returns all source files of the engine, relative to the root of the repository.
fn files(root: &Path) -> std::io::Result<Vec<String>> {
    let mut files = Vec::new();
    let mut to_search: Vec<String> =
        SOURCES.iter().map(|source| source.trim_end_matches('/').to_owned()).collect();
    while let Some(path) = to_search.pop() {
        if path.ends_with(".rs") {
            files.push(path);
            continue;
        }
        let entries = RealVfs.list(&root.join(&path))?;
        let ours = entries.into_iter().filter(|entry| entry.is_dir || entry.name.ends_with(".rs"));
        to_search.extend(ours.map(|entry| format!("{path}/{}", entry.name)));
    }
    files.sort();
    Ok(files)
}
