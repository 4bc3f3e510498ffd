//! `import`: stores the files of a directory tree, each under its path.

use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use kv_api::overview::short_size;
use serde::Serialize;
use tokio::sync::mpsc;

use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::progress::{ProgressLine, Style, TOTAL_FOLLOWS, Unit, mb_per_second, message};
use crate::question::confirm;
use crate::tree::unkept::UnkeptProperties;
use crate::tree::upload::{FoundFile, Skip, Stored, Uploader, Walk};
use crate::tree::{self, BYTES_MAX, Budget};
use crate::{args, keys, local, views};

/// Maximum number of files that the walk has found and that wait for their upload.
const WALK_AHEAD: usize = 256;

/// Result of the command.
#[derive(Debug, Default, Serialize)]
struct Summary {
    files: u64,
    bytes: u64,
    files_in_parts: u64,
    seconds: f64,
    mb_per_second: f64,
    skipped: Skipped,
    failed: u64,
    /// Properties of the replaced values.
    not_kept: UnkeptProperties,
}

#[derive(Debug, Default, Serialize)]
struct Skipped {
    symbolic_links: u64,
    empty_directories: u64,
    special_files: u64,
    /// Files that a killed `kvadmin` has left. Omitted if there are none, as in the text output.
    #[serde(skip_serializing_if = "is_zero")]
    unfinished_files: u64,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// Runs the command.
///
/// # Errors
/// The directory does not exist, no node answers, or the user lacks a right.
pub async fn run(args: args::Import, context: &mut Context) -> Result<Exit, Failure> {
    let root = args.directory;
    check_directory(&root).await?;
    let prefix = Bytes::from(args.prefix.0);
    if prefix.last().is_some_and(|last| *last != b'/') {
        let prefix = keys::format(&prefix);
        message(&format!(
            "keys begin with '{prefix}' and no slash: for a directory write --prefix '{prefix}/'"
        ));
        // An end such as `-` or `:` is meant to separate.
        if !args.yes && prefix.ends_with(|end: char| end.is_alphanumeric() || end == '*') {
            confirm(&format!("store keys such as '{prefix}cat.jpg'")).await?;
        }
    }
    // Sends the first request with the short default deadline, so that a wrong address fails soon.
    let limits = context.client()?.limits().await?;
    let client = context.patient_client()?;
    let has_no_old_parts = keys::none_with_prefix(&client, &prefix).await?;
    let style = context.progress();
    let progress = Arc::new(ProgressLine::start(style, "import", Unit::Bytes, TOTAL_FOLLOWS));
    if style == Style::Bar {
        count_ahead(root.clone(), &progress);
    }
    let budget = Budget::new(usize::from(args.concurrency), BYTES_MAX);
    let part_bytes = kv_client::PutOptions::PART_BYTES.min(limits.value_bytes_max.into());
    let uploader = Uploader {
        client,
        part_bytes,
        budget,
        has_no_old_parts,
        keeps_times: args.times,
        progress: Arc::clone(&progress),
    };

    let started = Instant::now();
    let mut summary = Summary::default();
    let done = Import { root, prefix, uploader, progress }.run(&mut summary).await;
    summary.seconds = started.elapsed().as_secs_f64();
    summary.mb_per_second = mb_per_second(summary.bytes, summary.seconds);
    if let Err(failure) = done {
        // Without the right to write, the reason alone is enough.
        if failure.exit != Exit::Refused || summary.files > 0 {
            message(&format!("stopped after {} files; run it again to go on", summary.files));
        }
        return Err(failure);
    }
    print(&summary, context)?;
    if let Some(unkept) = summary.not_kept.text() {
        message(&format!("the files have replaced {unkept}"));
    }
    let lacks_links = summary.skipped.symbolic_links > 0 && !args.skip_links;
    if lacks_links {
        message(
            "the targets of the symbolic links are not stored: copy them into the tree, or accept this with --skip-links",
        );
    }
    Ok(if summary.failed > 0 || lacks_links { Exit::Error } else { Exit::Ok })
}

async fn check_directory(root: &Path) -> Result<(), Failure> {
    let path = root.to_owned();
    match local::blocking(move || local::is_directory(&path)).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(Failure::error(format!("{}: not a directory", root.display()))),
        Err(error) => Err(Failure::from(error).of(root.display())),
    }
}

/// Walks the tree a second time, in parallel with the import, to find the total for the progress bar. Stops when
/// the import has ended and dropped `progress`.
fn count_ahead(root: PathBuf, progress: &Arc<ProgressLine>) {
    let progress = Arc::downgrade(progress);
    local::spawn_blocking(Box::new(move || {
        for found in Walk::new(&root) {
            let Some(progress) = progress.upgrade() else { return };
            if let FoundFile::File(path) = found {
                progress.add_total(local::length_or_zero(&root.join(path)));
            }
        }
    }));
}

/// Result for one directory entry.
enum Done {
    Stored(Stored, UnkeptProperties),
    Skipped(Skip),
    Failed,
}

struct Import {
    root: PathBuf,
    prefix: Bytes,
    uploader: Uploader,
    progress: Arc<ProgressLine>,
}

impl Import {
    /// Imports all files. Stops early only if no node answers, the user lacks a right, or the cluster cannot store times.
    async fn run(&self, summary: &mut Summary) -> Result<(), Failure> {
        let concurrency = self.uploader.budget.requests_max();
        let results = walk(self.root.clone()).map(|found| self.import(found)).buffer_unordered(concurrency);
        let mut results = std::pin::pin!(results);
        while let Some(done) = results.try_next().await? {
            summary.add(&done);
        }
        Ok(())
    }

    #[inline(never)]
    fn import(&self, found: FoundFile) -> LocalBoxFuture<'_, Result<Done, Failure>> {
        Box::pin(async move {
            match found {
                FoundFile::File(path) => self.store(path).await,
                FoundFile::Skipped(path, why) => {
                    self.progress.note(&format!("{}: skipped: {why}", name(&path)));
                    Ok(Done::Skipped(why))
                }
                FoundFile::Failed(path, error) => {
                    self.progress.note(&format!("{}: {error}", name(&path)));
                    Ok(Done::Failed)
                }
            }
        })
    }

    /// Returns the properties that a key loses if a file replaces its value.
    async fn replaced(&self, key: &Bytes) -> Result<UnkeptProperties, Failure> {
        // The prefix had no keys.
        if self.uploader.has_no_old_parts {
            return Ok(UnkeptProperties::default());
        }
        match self.uploader.client.stored_info(key.clone()).await.map_err(Failure::from) {
            Ok(Some(stored)) => Ok(UnkeptProperties::of(&stored, self.uploader.keeps_times)),
            Err(failure) if failure.exit == Exit::Unreachable => Err(failure),
            // The file may replace a damaged value. The write meets any other error itself.
            Ok(None) | Err(_) => Ok(UnkeptProperties::default()),
        }
    }

    async fn store(&self, path: PathBuf) -> Result<Done, Failure> {
        let key = Bytes::from(tree::file_key(&self.prefix, &path));
        let unkept = self.replaced(&key).await.map_err(|failure| failure.of(name(&path)))?;
        match self.uploader.store(self.root.join(&path), key).await {
            Ok(stored) => {
                self.progress.count_file();
                Ok(Done::Stored(stored, unkept))
            }
            Err(failure) if failure.exit == Exit::Unreachable => Err(failure.of(name(&path))),
            // The other files would fail, too.
            Err(failure) if failure.exit == Exit::Refused => Err(failure),
            Err(failure) => {
                self.progress.note(&failure.of(name(&path)).to_string());
                Ok(Done::Failed)
            }
        }
    }
}

/// Walks the tree on a separate thread. Dropping the stream ends the walk.
fn walk(root: PathBuf) -> impl Stream<Item = FoundFile> {
    let (sender, mut receiver) = mpsc::channel(WALK_AHEAD);
    local::spawn_blocking(Box::new(move || {
        for found in Walk::new(&root) {
            if sender.blocking_send(found).is_err() {
                return;
            }
        }
    }));
    stream::poll_fn(move |context| receiver.poll_recv(context))
}

/// Returns a path as text for messages; the root itself is `.`.
fn name(path: &Path) -> String {
    let bytes = path.as_os_str().as_bytes();
    if bytes.is_empty() { ".".to_owned() } else { keys::format(bytes) }
}

impl Summary {
    fn add(&mut self, done: &Done) {
        match done {
            Done::Stored(stored, unkept) => {
                self.not_kept.add(unkept.clone());
                self.files += 1;
                self.bytes += stored.bytes;
                self.files_in_parts += u64::from(stored.in_parts);
            }
            Done::Skipped(Skip::SymbolicLink) => self.skipped.symbolic_links += 1,
            Done::Skipped(Skip::EmptyDirectory) => self.skipped.empty_directories += 1,
            Done::Skipped(Skip::Special) => self.skipped.special_files += 1,
            Done::Skipped(Skip::Temporary) => self.skipped.unfinished_files += 1,
            Done::Failed => self.failed += 1,
        }
    }
}

fn print(summary: &Summary, context: &mut Context) -> Result<(), Failure> {
    let Summary { files, bytes, files_in_parts, seconds, mb_per_second, skipped, failed, .. } = summary;
    let Skipped { symbolic_links, empty_directories, special_files, unfinished_files } = skipped;
    let unfinished = match unfinished_files {
        0 => String::new(),
        count => format!(", {count} unfinished files"),
    };
    let (files, size) = (views::count(*files, "file"), short_size(*bytes));
    let text = format!(
        "imported {files} ({files_in_parts} in parts), {size} in {seconds:.2} s, {mb_per_second:.2} MB/s\n\
         skipped {symbolic_links} symbolic links, {empty_directories} empty directories, \
         {special_files} special files{unfinished}; {failed} failed"
    );
    context.out.result(summary, &text)
}
