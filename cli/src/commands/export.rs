//! `export`: write keys as files of a directory tree.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use futures::{StreamExt as _, TryStreamExt as _};
use kv_api::overview::short_size;
use kv_client::{Item, Scan};
use serde::Serialize;

use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::local::{self, AtomicFile, TargetDirectory};
use crate::progress::{ProgressLine, Unit, mb_per_second, message};
use crate::tree::download::Downloader;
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
    let budget = Budget::new(usize::from(args.concurrency), BYTES_MAX);
    let downloader = Downloader { client, budget, keeps_times: args.times, progress: Arc::clone(&progress) };

    let started = Instant::now();
    let mut summary = Summary::default();
    let export = Export { root: root.clone(), prefix: args.prefix.0.into(), downloader, progress };
    let done = export.run(&mut summary).await;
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
    /// The key was deleted after it was listed.
    Gone,
    Damaged,
    Failed,
}

struct Export {
    root: PathBuf,
    prefix: Bytes,
    downloader: Downloader,
    progress: Arc<ProgressLine>,
}

impl Export {
    /// Exports all keys. Stops early only if no node answers, if the user loses the right to read, or if the
    /// keys cannot be listed.
    async fn run(&self, summary: &mut Summary) -> Result<(), Failure> {
        let concurrency = self.downloader.budget.requests_max();
        let mut keys = std::pin::pin!(self.downloader.client.list(Scan::prefix(&self.prefix).keys_only()));
        let mut has_more = true;
        let mut under_way = FuturesUnordered::new();
        let mut layout = Layout::default();
        loop {
            tokio::select! {
                Some(done) = under_way.next() => summary.add(&done?),
                item = keys.try_next(), if has_more && under_way.len() < concurrency => match item? {
                    Some(item) => {
                        if let Some(file) = self.prepare_file(&item, &mut layout, summary).await {
                            under_way.push(self.write(item, file));
                        }
                    }
                    None => has_more = false,
                },
                else => return Ok(()),
            }
        }
    }

    /// Creates the directory for the file of a key, and returns the path of the file; `None` if the key is
    /// not exported, or stands for a directory.
    async fn prepare_file(&self, item: &Item, layout: &mut Layout, summary: &mut Summary) -> Option<PathBuf> {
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
        let relative = match directory.map_or_else(|| tree::relative_path(name), Ok) {
            Ok(relative) => relative,
            Err(why) => {
                self.note(&item.key, &format!("skipped: {why}"));
                summary.skipped.unsafe_keys += 1;
                return None;
            }
        };
        if let Some(file) = layout.ancestors.add(name) {
            let file = keys::format(&tree::file_key(&self.prefix, &file));
            self.note(&item.key, &format!("skipped: its directory has the name of the file for key {file}"));
            summary.skipped.below_files += 1;
            return None;
        }
        if let Err(error) = self.make_directory(directory.or(relative.parent())?, layout).await {
            self.note(&item.key, &error.to_string());
            summary.failed += 1;
            return None;
        }
        summary.directories += u64::from(directory.is_some());
        directory.is_none().then(|| self.root.join(relative))
    }

    /// Creates a directory. Skips this for the directory of the last key: keys arrive in order, so many
    /// neighbours share a directory.
    async fn make_directory(&self, relative: &Path, layout: &mut Layout) -> std::io::Result<()> {
        if relative == layout.last_directory {
            return Ok(());
        }
        let (root, directory) = (self.root.clone(), relative.to_owned());
        local::blocking(move || local::make_directories(&root, &directory)).await?;
        layout.last_directory = relative.to_owned();
        Ok(())
    }

    #[inline(never)]
    fn write(&self, item: Item, file: PathBuf) -> LocalBoxFuture<'_, Result<Done, Failure>> {
        Box::pin(async move {
            let written = self.try_write(&item, file).await;
            match written {
                Ok(Some((bytes, unkept))) => {
                    self.progress.count_file();
                    Ok(Done::Written(bytes, unkept))
                }
                Ok(None) => Ok(Done::Gone),
                Err(failure) if failure.exit == Exit::Unreachable => Err(failure.of(keys::format(&item.key))),
                // The other keys would fail, too.
                Err(failure) if failure.exit == Exit::Refused => Err(failure),
                Err(failure) => {
                    self.note(&item.key, &failure.to_string());
                    Ok(if failure.exit == Exit::Corruption { Done::Damaged } else { Done::Failed })
                }
            }
        })
    }

    /// Returns `None` if the key was deleted after it was listed.
    async fn try_write(
        &self,
        item: &Item,
        file: PathBuf,
    ) -> Result<Option<(u64, UnkeptProperties)>, Failure> {
        let sink = local::blocking(move || AtomicFile::at(file)).await?;
        self.downloader.fetch(item.key.clone(), item.value_bytes, sink).await
    }

    fn note(&self, key: &[u8], what: &str) {
        self.progress.note(&format!("{}: {what}", keys::format(key)));
    }
}

/// Files and directories created so far.
#[derive(Default)]
struct Layout {
    /// Finds keys that need a directory with the name of another key's file.
    ancestors: Ancestors,
    /// Directory of the last key; it exists.
    last_directory: PathBuf,
}

impl Summary {
    fn add(&mut self, done: &Done) {
        match done {
            Done::Written(bytes, unkept) => {
                self.not_kept.add(unkept.clone());
                self.files += 1;
                self.bytes += bytes;
            }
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
