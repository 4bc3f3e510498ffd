//! Finds the call sites of file operations in the engine by running it.

use std::collections::BTreeMap;
use std::ffi::c_void;
use std::fmt;
use std::sync::Arc;

use kv_vfs::{FaultVfs, MemVfs, OpKind, Vfs};
use parking_lot::Mutex;

use crate::crash::Subject;
use crate::world::{TestProcess, shared};

/// Source files of the engine, relative to the root of the repository.
const SOURCES: [&str; 4] = ["vlog/src/", "manifest/src/", "lsm/src/", "vlog/vfs/src/dirs.rs"];

/// Call site: line of the engine that does operations of one kind.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Site {
    /// Source file, relative to the root of the repository.
    pub file: String,
    /// Line number, from 1.
    pub line: u32,
    /// Kind of operation.
    pub op: OpKind,
}

impl fmt::Display for Site {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{} {:?}", self.file, self.line, self.op)
    }
}

/// Runs a workload; returns the operations of each site. An operation is named by its number among all
/// operations of its kind, such as the third write.
pub(super) fn record<S: Subject>(subject: S, seed: u64) -> BTreeMap<Site, Vec<u64>> {
    record_run(&MemVfs::new(), |vfs| subject.run(seed, vfs, &TestProcess::new(S::Known::default())).unwrap())
}

/// Operations by kind and call stack, with their numbers as in [`record`].
type Stacks = BTreeMap<(OpKind, Vec<usize>), Vec<u64>>;

/// Like [`record`], for any closure.
pub(super) fn record_run(disk: &MemVfs, run: impl FnOnce(&Arc<dyn Vfs>)) -> BTreeMap<Site, Vec<u64>> {
    record_run_on(FaultVfs::new(shared(disk)), run)
}

/// Like [`record_run`], on a file system that may already have rules for failing operations.
pub(super) fn record_run_on(vfs: FaultVfs, run: impl FnOnce(&Arc<dyn Vfs>)) -> BTreeMap<Site, Vec<u64>> {
    let stacks: Arc<Mutex<Stacks>> = Arc::default();
    let seen = stacks.clone();
    vfs.observe(move |op, number| seen.lock().entry((op, stack())).or_default().push(number));
    run(&(Arc::new(vfs.clone()) as _));
    // Operations after `run` are not recorded.
    vfs.observe(|_, _| {});
    let mut sites: BTreeMap<Site, Vec<u64>> = BTreeMap::new();
    // Symbols are looked up once for each stack instead of each operation, because a look-up takes
    // milliseconds.
    for ((op, stack), numbers) in &*stacks.lock() {
        if let Some((file, line)) = stack.iter().find_map(|ip| engine_line(*ip)) {
            sites.entry(Site { file, line, op: *op }).or_default().extend(numbers);
        }
    }
    sites.values_mut().for_each(|numbers| numbers.sort_unstable());
    sites
}

/// Returns the call stack of this thread: instruction pointers, innermost first.
fn stack() -> Vec<usize> {
    let mut stack = Vec::new();
    backtrace::trace(|frame| {
        stack.push(frame.ip() as usize);
        // The call site in the engine is among the innermost frames.
        stack.len() < 40
    });
    stack
}

/// Returns the innermost source line of the engine at an instruction. Inlined functions give several lines.
fn engine_line(ip: usize) -> Option<(String, u32)> {
    let mut found = None;
    // The stack contains return addresses. The call is the instruction before.
    backtrace::resolve(ip.checked_sub(1)? as *mut c_void, |symbol| {
        let file = symbol.filename().map(|file| file.to_string_lossy().replace('\\', "/"));
        let file = file.and_then(|file| {
            let start = SOURCES.iter().find_map(|source| file.rfind(source))?;
            Some(file[start..].to_owned())
        });
        found = found.take().or(file.zip(symbol.lineno()));
    });
    found
}
