//! `import`: stores the files of a directory tree, each under its path.

use std::cell::RefCell;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use kv_api::overview::short_size;
use serde::Serialize;

use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::paged::{self, PagedWork};
use crate::progress::{ProgressLine, Style, TOTAL_FOLLOWS, Unit, mb_per_second, message};
use crate::question::confirm;
use crate::tree::short_files::ShortFiles;
use crate::tree::unchanged::PropertyCheck;
use crate::tree::unkept::UnkeptProperties;
use crate::tree::upload::{Stored, TreeFile, Uploader};
use crate::tree::walk::{FoundFile, Skip, Walk};
use crate::tree::{self, BYTES_MAX, Budget};
use crate::{args, keys, local, views};

/// Result of the command.
#[derive(Debug, Default, Serialize)]
struct Summary {
    /// Files that the cluster has now, also the unchanged ones.
    files: u64,
    bytes: u64,
    files_in_parts: u64,
    /// Files that were not written, because their keys had them already.
    unchanged: u64,
    unchanged_bytes: u64,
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
    // Checks the right to read before the first message about a file.
    keys::none_with_prefix(&client, &prefix).await?;
    let style = context.progress();
    let progress = Arc::new(ProgressLine::start(style, "import", Unit::Bytes, TOTAL_FOLLOWS));
    if style == Style::Bar {
        count_ahead(root.clone(), &progress);
    }
    let concurrency = usize::from(args.concurrency);
    let uploader = Uploader {
        client,
        root: root.clone(),
        part_bytes: kv_client::PutOptions::PART_BYTES.min(limits.value_bytes_max.into()),
        budget: Budget::new(concurrency, BYTES_MAX),
        properties: PropertyCheck::new(context.client()?, prefix.clone()),
        keeps_times: args.times,
        progress,
    };

    let started = Instant::now();
    let short_files = ShortFiles::new(&uploader, limits);
    let import = Import { prefix, uploader: &uploader, short_files, summary: RefCell::default() };
    let found = paged::found_by(move |each| {
        Walk::new(&root).all(each);
        Ok(())
    });
    let done = paged::work_through(&import, found, concurrency).await;
    let mut summary = import.summary.into_inner();
    // Ends the progress line before messages are printed.
    drop(uploader);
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

/// The import of all files. It stops early only if no node answers, or the user lacks a right.
struct Import<'a> {
    prefix: Bytes,
    uploader: &'a Uploader,
    short_files: ShortFiles<'a>,
    summary: RefCell<Summary>,
}

impl PagedWork for Import<'_> {
    type Item = FoundFile;
    type Left = TreeFile;

    fn together(&self, page: Vec<FoundFile>) -> LocalBoxFuture<'_, Result<Vec<TreeFile>, Failure>> {
        Box::pin(async move {
            let files = Vec::from_iter(page.into_iter().filter_map(|found| self.file_of(found)));
            let first = files.first().map(|file| name(&file.path)).unwrap_or_default();
            let stored = self.short_files.store(files, &|stored| self.count(stored)).await;
            stored.map_err(|failure| failure.of(first))
        })
    }

    fn alone(&self, file: TreeFile) -> LocalBoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            match self.uploader.store(&file).await {
                Ok(stored) => self.count(stored),
                Err(failure) if failure.exit == Exit::Unreachable => return Err(failure.of(name(&file.path))),
                // The other files would fail, too.
                Err(failure) if failure.exit == Exit::Refused => return Err(failure),
                Err(failure) => self.fail(&file.path, &failure),
            }
            Ok(())
        })
    }
}

impl Import<'_> {
    /// Returns a regular file with its key. Names and counts any other entry.
    fn file_of(&self, found: FoundFile) -> Option<TreeFile> {
        match found {
            FoundFile::File(path) => {
                let key = tree::file_key(&self.prefix, &path).into();
                return Some(TreeFile { path, key, is_new: false });
            }
            FoundFile::Skipped(path, why) => {
                self.uploader.progress.note(&format!("{}: skipped: {why}", name(&path)));
                self.summary.borrow_mut().skipped.add(why);
            }
            FoundFile::Failed(path, error) => self.fail(&path, &error),
        }
        None
    }

    fn count(&self, stored: Stored) {
        self.uploader.progress.count_file();
        self.summary.borrow_mut().add(stored);
    }

    fn fail(&self, path: &Path, why: &dyn std::fmt::Display) {
        self.uploader.progress.note(&format!("{}: {why}", name(path)));
        self.summary.borrow_mut().failed += 1;
    }
}

/// Returns a path as text for messages; the root itself is `.`.
fn name(path: &Path) -> String {
    let bytes = path.as_os_str().as_bytes();
    if bytes.is_empty() { ".".to_owned() } else { keys::format(bytes) }
}

impl Summary {
    fn add(&mut self, Stored { bytes, in_parts, replaced }: Stored) {
        self.files += 1;
        self.bytes += bytes;
        self.files_in_parts += u64::from(in_parts);
        if let Some(unkept) = replaced {
            self.not_kept.add(unkept);
        } else {
            self.unchanged += 1;
            self.unchanged_bytes += bytes;
        }
    }
}

impl Skipped {
    fn add(&mut self, why: Skip) {
        match why {
            Skip::SymbolicLink => self.symbolic_links += 1,
            Skip::EmptyDirectory => self.empty_directories += 1,
            Skip::Special => self.special_files += 1,
            Skip::Temporary => self.unfinished_files += 1,
        }
    }
}

fn print(summary: &Summary, context: &mut Context) -> Result<(), Failure> {
    let Summary { files, bytes, files_in_parts, unchanged, seconds, mb_per_second, skipped, failed, .. } =
        summary;
    let Skipped { symbolic_links, empty_directories, special_files, unfinished_files } = skipped;
    let unfinished = match unfinished_files {
        0 => String::new(),
        count => format!(", {count} unfinished files"),
    };
    let (files, size) = (views::count(*files, "file"), short_size(*bytes));
    let text = format!(
        "imported {files} ({files_in_parts} in parts), {size} in {seconds:.2} s, {mb_per_second:.2} MB/s\n\
         {unchanged} unchanged, and not written again\n\
         skipped {symbolic_links} symbolic links, {empty_directories} empty directories, \
         {special_files} special files{unfinished}; {failed} failed"
    );
    context.out.result(summary, &text)
}
