//! `export`: write keys as files of a directory tree.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::future::ready;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use futures::{StreamExt as _, TryStreamExt as _};
use kv_api::overview::short_size;
use kv_client::{Item, Scan};
use serde::Serialize;

use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::local::{self, AtomicFile, TargetDirectory};
use crate::paged::states::{KeyState, KeyStates};
use crate::paged::{self, PagedWork, SHORT_BYTES_MAX};
use crate::progress::{ProgressLine, Unit, mb_per_second, message};
use crate::tree::download::{Downloader, write_short};
use crate::tree::unkept::UnkeptProperties;
use crate::tree::{self, Ancestors, BYTES_MAX, Budget};
use crate::{args, keys, offline, views};

/// Result of the command.
#[derive(Debug, Default, Serialize)]
struct Summary {
    files: u64,
    /// Keys that mark a bucket or folder of S3.
    directories: u64,
    bytes: u64,
    seconds: f64,
    mb_per_second: f64,
    skipped: Skipped,
    damaged: u64,
    failed: u64,
    not_kept: UnkeptProperties,
}

#[derive(Debug, Default, Serialize)]
struct Skipped {
    /// Keys that cannot be used as a path below the target.
    unsafe_keys: u64,
    /// Keys that would need a directory with the name of another key's file.
    below_files: u64,
}

/// Runs the command.
///
/// # Errors
/// The target directory is refused, no node answers, or the user lacks a right.
pub async fn run(args: args::Export, context: &mut Context) -> Result<Exit, Failure> {
    let root = args.directory;
    // Sends the first request with the short default deadline, so that a wrong address fails soon.
    context.client()?.limits().await?;
    let client = context.patient_client()?;
    // Also checks the right to read, before the directory is created.
    if keys::none_with_prefix(&client, &args.prefix.0).await? {
        keys::refuse_wildcard(&args.prefix.0)?;
    }
    prepare(&root, args.yes).await?;
    if args.prefix.0.last().is_some_and(|last| *last != b'/') {
        let prefix = keys::format(&args.prefix.0);
        message(&format!(
            "file names are the keys without '{prefix}'; for a directory, write --prefix '{prefix}/'"
        ));
    }
    let progress = Arc::new(ProgressLine::start(context.progress(), "export", Unit::Bytes, None));
    let concurrency = usize::from(args.concurrency);
    let budget = Budget::new(concurrency, BYTES_MAX);
    let downloader = Downloader { client, budget, keeps_times: args.times, progress };

    let started = Instant::now();
    let export =
        Export { root: root.clone(), prefix: args.prefix.0.into(), downloader, summary: RefCell::default() };
    let done = export.run(concurrency).await;
    let mut summary = export.summary.take();
    // Ends the progress line before messages are printed.
    drop(export);
    if let Err(failure) = done {
        let next = match failure.exit {
            Exit::Corruption => {
                "damaged data stopped the export: export the other keys with --prefix; `kvadmin repair` saves \
                 all that can be read"
            }
            _ => "run it again with --yes",
        };
        // Without the right to read, the reason alone is enough.
        if failure.exit != Exit::Refused || summary.files > 0 {
            message(&format!("stopped after {} files; {next}", summary.files));
        }
        return Err(failure);
    }
    let path = root.clone();
    let synced = local::blocking(move || local::sync_file_system(&path)).await;
    synced.map_err(|error| Failure::from(error).of(root.display()))?;
    summary.seconds = started.elapsed().as_secs_f64();
    summary.mb_per_second = mb_per_second(summary.bytes, summary.seconds);
    let Skipped { unsafe_keys, below_files } = summary.skipped;
    if summary.files + summary.damaged + summary.failed + unsafe_keys + below_files == 0 {
        message("no file to export under this prefix");
    }
    if let Some(unkept) = summary.not_kept.text() {
        message(&format!("the files lack {unkept}; only a backup has all of a key"));
    }
    print(&summary, context)?;
    Ok(summary.exit())
}

/// Creates the target directory if it is missing, and checks that the export may write there. `yes`: the
/// directory need not be empty.
async fn prepare(root: &Path, yes: bool) -> Result<(), Failure> {
    offline::require_outside(root).map_err(|failure| failure.of(root.display()))?;
    let path = root.to_owned();
    let target = local::blocking(move || local::prepare_target(&path)).await;
    match target.map_err(|error| Failure::from(error).of(root.display()))? {
        TargetDirectory::Empty => Ok(()),
        TargetDirectory::Filled if yes => Ok(()),
        TargetDirectory::Filled => Err(Failure::new(
            Exit::Refused,
            format!("{}: not empty; add --yes to replace files of the same name", root.display()),
        )),
        TargetDirectory::DataDirectory => Err(Failure::error(format!(
            "{}: looks like the data directory of a node; choose another directory",
            root.display()
        ))),
    }
}

/// Result for one key.
enum Done {
    /// Length of the file, and what it lacks.
    Written(u64, UnkeptProperties),
    Directory,
    /// The key was deleted after it was listed.
    Gone,
    Damaged,
    Failed,
}

/// A key that is exported.
struct Entry {
    key: Bytes,
    /// Length of its value when it was listed.
    listed_bytes: u64,
    /// Path below the target.
    path: PathBuf,
    /// True if the key marks a directory.
    is_directory: bool,
}

struct Export {
    root: PathBuf,
    prefix: Bytes,
    downloader: Downloader,
    summary: RefCell<Summary>,
}

impl PagedWork for Export {
    type Item = Entry;
    type Left = Entry;

    fn together(&self, page: Vec<Entry>) -> LocalBoxFuture<'_, Result<Vec<Entry>, Failure>> {
        Box::pin(async move {
            let short =
                page.iter().filter(|entry| !entry.is_directory && entry.listed_bytes <= SHORT_BYTES_MAX);
            let keys = BTreeSet::from_iter(short.map(|entry| entry.key.clone()));
            let states = paged::if_answered(KeyStates::read_existing(&self.downloader.client, &keys).await)
                .map_err(|failure| failure.of(keys::format(keys.first().unwrap_or(&self.prefix))))?;
            let states = states.unwrap_or_else(|| KeyStates::unknown(&keys));
            let (root, keeps_times) = (self.root.clone(), self.downloader.keeps_times);
            let results = local::blocking(move || Ok(write_page(&root, page, states, keeps_times))).await?;
            let mut left = Vec::new();
            let mut written_bytes = 0;
            for (entry, result) in results {
                match result {
                    Ok(Some(done)) => {
                        if let Done::Written(bytes, _) = &done {
                            written_bytes += bytes;
                        }
                        self.count(&done);
                    }
                    Ok(None) => left.push(entry),
                    Err(error) => self.fail(&entry.key, &error.into()),
                }
            }
            self.downloader.progress.advance(written_bytes);
            Ok(left)
        })
    }

    fn alone(&self, entry: Entry) -> LocalBoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            match self.download(&entry).await {
                Ok(done) => self.count(&done),
                Err(failure) if failure.exit == Exit::Unreachable => {
                    return Err(failure.of(keys::format(&entry.key)));
                }
                // The other keys would fail, too.
                Err(failure) if failure.exit == Exit::Refused => return Err(failure),
                Err(failure) => self.fail(&entry.key, &failure),
            }
            Ok(())
        })
    }
}

impl Export {
    /// Exports all keys. Stops early only if no node answers, if the user loses the right to read, or if the
    /// keys cannot be listed.
    async fn run(&self, concurrency: usize) -> Result<(), Failure> {
        let mut ancestors = Ancestors::default();
        let items =
            self.downloader.client.list(Scan::prefix(&self.prefix).keys_only()).map_err(Failure::from);
        let entries = items.try_filter_map(move |item| ready(Ok(self.entry_of(item, &mut ancestors))));
        paged::work_through(self, entries.boxed_local(), concurrency).await
    }

    /// Returns `None` if the key is not exported, and says why. `ancestors` has the names before it.
    fn entry_of(&self, item: Item, ancestors: &mut Ancestors) -> Option<Entry> {
        let name = item.key.strip_prefix(&self.prefix[..])?;
        if kv_client::object::object_of_part(&item.key).is_some() {
            // An interrupted write of an earlier version leaves such keys. The export is complete without them.
            self.note(
                &item.key,
                "skipped: a part without a value; `kvadmin compact --unfinished-uploads` deletes it",
            );
            return None;
        }
        let directory = tree::marked_directory(&item.key, name, item.value_bytes);
        let path = match directory.map_or_else(|| tree::relative_path(name), Ok) {
            Ok(relative) => relative.to_owned(),
            Err(why) => {
                self.note(&item.key, &format!("skipped: {why}"));
                self.summary.borrow_mut().skipped.unsafe_keys += 1;
                return None;
            }
        };
        if let Some(file) = ancestors.add(name) {
            let file = keys::format(&tree::file_key(&self.prefix, &file));
            self.note(&item.key, &format!("skipped: its directory has the name of the file for key {file}"));
            self.summary.borrow_mut().skipped.below_files += 1;
            return None;
        }
        let is_directory = directory.is_some();
        Some(Entry { key: item.key, listed_bytes: item.value_bytes, path, is_directory })
    }

    async fn download(&self, entry: &Entry) -> Result<Done, Failure> {
        let file = self.root.join(&entry.path);
        let sink = local::blocking(move || AtomicFile::at(file)).await?;
        let written = self.downloader.fetch(entry.key.clone(), entry.listed_bytes, sink).await?;
        Ok(written.map_or(Done::Gone, |(bytes, unkept)| Done::Written(bytes, unkept)))
    }

    fn count(&self, done: &Done) {
        if matches!(done, Done::Written(..)) {
            self.downloader.progress.count_file();
        }
        self.summary.borrow_mut().add(done);
    }

    fn fail(&self, key: &[u8], failure: &Failure) {
        self.note(key, &failure.to_string());
        self.count(&if failure.exit == Exit::Corruption { Done::Damaged } else { Done::Failed });
    }

    fn note(&self, key: &[u8], what: &str) {
        self.downloader.progress.note(&format!("{}: {what}", keys::format(key)));
    }
}

/// Creates the directories of a page, and the files whose values were read. The result is `None` for the other files. Blocks.
fn write_page(
    root: &Path,
    page: Vec<Entry>,
    mut states: KeyStates,
    keeps_times: bool,
) -> Vec<(Entry, io::Result<Option<Done>>)> {
    // Keys arrive in order, so many neighbours share a directory.
    let mut last_directory = PathBuf::new();
    let mut write = |entry: &Entry| {
        let directory = if entry.is_directory { Some(&*entry.path) } else { entry.path.parent() };
        if let Some(directory) = directory.filter(|directory| **directory != *last_directory) {
            local::make_directories(root, directory)?;
            directory.clone_into(&mut last_directory);
        }
        if entry.is_directory {
            return Ok(Some(Done::Directory));
        }
        let KeyState::Short(stored, value) = states.take(&entry.key) else { return Ok(None) };
        let unkept = write_short(root.join(&entry.path), stored, &value, keeps_times)?;
        Ok(Some(Done::Written(value.len() as u64, unkept)))
    };
    let results = Vec::from_iter(page.iter().map(&mut write));
    page.into_iter().zip(results).collect()
}

impl Summary {
    fn add(&mut self, done: &Done) {
        match done {
            Done::Written(bytes, unkept) => {
                self.not_kept.add(unkept.clone());
                self.files += 1;
                self.bytes += bytes;
            }
            Done::Directory => self.directories += 1,
            Done::Gone => {}
            Done::Damaged => self.damaged += 1,
            Done::Failed => self.failed += 1,
        }
    }

    fn exit(&self) -> Exit {
        let Skipped { unsafe_keys, below_files } = self.skipped;
        match (self.damaged, self.failed + unsafe_keys + below_files) {
            (1.., _) => Exit::Corruption,
            (0, 1..) => Exit::Error,
            (0, 0) => Exit::Ok,
        }
    }
}

fn print(summary: &Summary, context: &mut Context) -> Result<(), Failure> {
    let Summary { files, bytes, seconds, mb_per_second, skipped, damaged, failed, .. } = summary;
    let Skipped { unsafe_keys, below_files } = skipped;
    let (files, size) = (views::count(*files, "file"), short_size(*bytes));
    let text = format!(
        "exported {files}, {size} in {seconds:.2} s, {mb_per_second:.2} MB/s\n\
         skipped {unsafe_keys} keys that are not safe paths, {below_files} keys below the file of another \
         key; {damaged} damaged, {failed} failed"
    );
    context.out.result(summary, &text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_result_decides_the_exit_code() {
        let mut summary = Summary::default();
        summary.add(&Done::Written(5, UnkeptProperties::default()));
        summary.add(&Done::Gone);
        assert_eq!(summary.exit(), Exit::Ok);
        summary.skipped.below_files = 1;
        assert_eq!(summary.exit(), Exit::Error);
        summary.add(&Done::Damaged);
        summary.add(&Done::Failed);
        assert_eq!(summary.exit(), Exit::Corruption);
        assert_eq!((summary.files, summary.bytes), (1, 5));
    }
}
