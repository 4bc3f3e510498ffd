//! Keeps or deletes the manifests that rewrites replace. Keeping one costs a rename instead of a removal, and no sync.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use kv_vfs::{DirEntry, Vfs};

use super::file::HistoryFile;
use super::remove;
use crate::names::{self, FileName, history_name, manifest_name};

/// The history files that no [`super::HistoryArchive`] has taken over yet.
#[derive(Debug)]
pub(crate) struct ReplacedManifests {
    pub(crate) are_kept: bool,
    names: BTreeSet<String>,
    /// Files that are not older than the manifest that was opened. An earlier state of the directory was copied over them,
    /// so their change-sets have never happened to it.
    stale: BTreeSet<String>,
}

impl ReplacedManifests {
    /// Finds the history files among the entries of a directory whose manifest has the file number `current`.
    pub(crate) fn among(entries: &[DirEntry], current: u64) -> Self {
        let of_history = entries.iter().filter(|entry| !entry.is_dir && names::is_history(&entry.name));
        let (stale, names) = of_history
            .map(|entry| entry.name.clone())
            .partition(|name| names::history_number(name).is_some_and(|number| number >= current));
        Self { are_kept: false, names, stale }
    }

    /// Makes a manifest that `CURRENT` no longer names a history file, or deletes it. After a failure, it is an orphan.
    pub(crate) fn retire(&mut self, vfs: &dyn Vfs, dir: &Path, number: u64) {
        let name = history_name(number);
        if !self.are_kept {
            drop(remove(vfs, dir, &manifest_name(number)));
        } else if vfs.rename(&dir.join(manifest_name(number)), &dir.join(&name)).is_ok() {
            self.stale.remove(&name);
            self.names.insert(name);
        }
    }

    /// Deletes the stale files, or all if none are kept. Retires the orphans whose rewrite a crash has interrupted.
    pub(crate) fn tidy(&mut self, vfs: &dyn Vfs, dir: &Path, current: u64, orphans: &[String]) {
        // A failure must not keep the store from starting. The next start tries again.
        if !self.are_kept {
            return drop(self.remove_all(vfs, dir));
        }
        std::mem::take(&mut self.stale).iter().for_each(|name| drop(remove(vfs, dir, name)));
        for orphan in orphans {
            if let Some(FileName::Manifest(number)) = names::parse(orphan)
                && was_replaced(vfs, dir, number, self.names.iter(), current)
            {
                self.retire(vfs, dir, number);
            }
        }
    }

    /// Deletes all history files.
    pub(crate) fn remove_all(&mut self, vfs: &dyn Vfs, dir: &Path) -> io::Result<()> {
        self.names.append(&mut self.stale);
        self.take().iter().try_for_each(|name| remove(vfs, dir, name))
    }

    /// Returns the names of the history files that no earlier call has returned.
    pub(crate) fn take(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.names)
    }
}

/// Returns true if a rewrite has replaced the manifest `orphan`: it begins before the next history file among `names`, or
/// before the manifest `current`. Other orphans are copies, or unfinished.
pub(super) fn was_replaced<'a>(
    vfs: &dyn Vfs,
    dir: &Path,
    orphan: u64,
    names: impl Iterator<Item = &'a String>,
    current: u64,
) -> bool {
    let first_of =
        |number| Some(HistoryFile::open_numbered(vfs, dir, number).ok()?.first_number_and_time()?.0);
    let later = names.filter_map(|name| names::history_number(name)).filter(|number| *number > orphan);
    let next = later.fold(current, u64::min);
    orphan < current
        && first_of(orphan).is_some_and(|first| first_of(next).is_none_or(|of_next| first < of_next))
}
