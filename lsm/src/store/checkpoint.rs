//! Checkpoints: copies of a running store in a directory.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use kv_manifest::{ManifestState, names};
use kv_vfs::{IoMode, Patience, Vfs, is_link_impossible};

use super::manifest::{CopyKind, ManifestCopy};
use super::pins::PinOwner;
use super::view::TreeView;
use super::{Store, StoreInner};
use crate::cold::on_disks::AnnouncedHold;
use crate::error::StoreError;
use crate::fork::Fork;

/// Bytes copied at once.
const COPY_BYTES: usize = 1 << 20;

impl Store {
    /// Copies the store to `dir`, which is created and must not hold a store. The copy has everything that
    /// was acknowledged before the call, and perhaps later writes. Durable on return. After an error or a
    /// crash, `dir` does not hold a store.
    ///
    /// Tables and complete segments are hard-linked if `dir` is on the same file system. They take extra
    /// space only after the store has deleted its own link. Other files are copied. If no links are possible, all
    /// files are copied; [`Store::linked_checkpoint`] refuses that.
    ///
    /// The copy has the same identity as the store. Of cold files it gets the stubs. A [hold](crate::cold::holds) keeps
    /// their objects until it is released, so the call then needs the object store. It fails after 10 s if that does not
    /// answer, before it creates `dir`, and after 60 s if only the hold gets no answer. With value disks, it fails
    /// while an object is missing.
    ///
    /// # Errors
    /// [`StoreError::Invalid`] if `dir` holds a store already; otherwise a failed read or write.
    pub fn checkpoint(&self, dir: &Path) -> Result<(), StoreError> {
        self.checkpoint_with(dir, WithoutLinks::Copy)
    }

    /// Does the same as [`Store::checkpoint`], but never copies a table or a complete segment.
    ///
    /// # Errors
    /// [`StoreError::Invalid`] if `dir` holds a store already, or if no file of the store can be linked there;
    /// otherwise a failed read or write.
    pub fn linked_checkpoint(&self, dir: &Path) -> Result<(), StoreError> {
        self.checkpoint_with(dir, WithoutLinks::Fail)
    }

    fn checkpoint_with(&self, dir: &Path, without_links: WithoutLinks) -> Result<(), StoreError> {
        let tree = &self.shared.tree;
        let vfs = &*tree.vfs;
        let is_on_disks = self.shared.cold.files.disks.is_some();
        if !is_on_disks && self.shared.manifest.with_state(|state| state.cold.files().next().is_some()) {
            // Outside the lock below, for which backups wait.
            self.shared.cold.probe(Patience::Client)?;
        }
        kv_vfs::create_dir(vfs, dir)?;
        if vfs.list(dir)?.iter().any(|entry| names::is_own(&entry.name)) {
            return Err(StoreError::Invalid(format!("{} is not empty", dir.display())));
        }
        let applied = self.applied();
        self.shared.log.make_durable()?;
        // Damage in the last group of a log looks like a torn write. So a further group proves that this one was durable.
        self.shared.log.make_durable()?;
        // Until the hold exists or is announced, no file may become cold or local.
        let cold = &self.shared.cold;
        let switch = cold.keep_files_in_place();
        let announced = AnnouncedHold::of(&self.shared)?;
        let (view, copy) = self.copy_manifest(CopyKind::Checkpoint)?;
        let _pin = view.pin.registered_for(PinOwner::Checkpoint);
        for id in copy.state.tables.keys() {
            link(vfs, &tree.dir, dir, &names::table_name(*id), without_links)?;
        }
        for (file, end) in segment_files(&copy) {
            let is_cold = copy.state.cold.object_of(file).is_some();
            let name = if is_cold { names::stub_name(file) } else { names::segment_name(file) };
            match end {
                None => link(vfs, &tree.dir, dir, &name, without_links)?,
                // The segment is still being written: copy only what it held when the manifest was copied.
                Some(end) => copy_file(vfs, &tree.dir.join(&name), &dir.join(&name), end)?,
            }
        }
        write(vfs, &dir.join(&copy.name), &copy.manifest)?;
        if let Some(offsets) = self.clock_offsets() {
            offsets.write(vfs, dir)?;
        }
        if vfs.exists(&tree.dir.join(names::DISKS))? {
            write(vfs, &dir.join(names::DISKS), &vfs.read_all(&tree.dir.join(names::DISKS), u64::MAX)?)?;
        }
        // Backups and moves must not wait for a value disk that hangs.
        let _switch = switch.filter(|_| announced.is_none());
        cold.hold_for_checkpoint(&copy.state, dir)?;
        // The checkpoint of an embedded store keeps its past revisions.
        if self.membership().is_some() {
            Fork::mark(vfs, dir, applied)?;
        }
        // Write CURRENT last, when all other files and their names are durable. Without CURRENT, an
        // incomplete copy is not a store.
        vfs.sync_dir(dir)?;
        write(vfs, &dir.join(names::CURRENT), &copy.current)?;
        Ok(vfs.sync_dir(dir)?)
    }

    /// Returns a copy of the manifest, and the view whose pin keeps all files that the copy names.
    ///
    /// The caller first makes the log durable. That records the commit index: a store that opens the copy applies no
    /// entries after it.
    pub(super) fn copy_manifest(&self, kind: CopyKind) -> Result<(Arc<TreeView>, ManifestCopy), StoreError> {
        let StoreInner { tree, manifest, log, file_set_lock, .. } = &*self.shared;
        // Get view and state under one lock: the view then keeps all files that the state names.
        let _file_set = file_set_lock.lock();
        self.shared.check()?;
        // If the log does not know a recorded segment yet, only its header is written.
        let header = u64::from(kv_vlog::format::SEGMENT_HEADER_BYTES);
        Ok((tree.view(), manifest.copy(kind, |segment| log.written(segment).unwrap_or(header))?))
    }
}

/// Returns the files of all segments. A file that is still being written comes with the length to copy.
pub(super) fn segment_files(copy: &ManifestCopy) -> BTreeMap<u64, Option<u64>> {
    let ManifestState { segments, .. } = &copy.state;
    let end = |segment: u64| copy.open.iter().find(|(open, _)| *open == segment).map(|(_, end)| *end);
    segments.values().map(|segment| (segment.file, end(segment.segment))).collect()
}

/// Behaviour if the file system does not link files of the store to the checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WithoutLinks {
    Copy,
    Fail,
}

/// Hard-links a complete file into another directory, or copies it if no link is possible.
fn link(
    vfs: &dyn Vfs,
    from: &Path,
    to: &Path,
    name: &str,
    without_links: WithoutLinks,
) -> Result<(), StoreError> {
    let (from, to) = (from.join(name), to.join(name));
    let Err(error) = vfs.hard_link(&from, &to) else { return Ok(()) };
    // After another error, a copy would hide a fault, or fill the disk.
    let is_impossible = is_link_impossible(&error);
    match without_links {
        WithoutLinks::Copy if is_impossible => {
            let len = vfs.open_read(&from, IoMode::Buffered)?.len()?;
            copy_file(vfs, &from, &to, len)
        }
        WithoutLinks::Fail if is_impossible => Err(StoreError::Invalid(error.to_string())),
        _ => Err(error.into()),
    }
}

/// Copies the first `len` bytes of a file. On return, the contents are durable, but the name is not.
fn copy_file(vfs: &dyn Vfs, from: &Path, to: &Path, len: u64) -> Result<(), StoreError> {
    let (from, to) = (vfs.open_read(from, IoMode::Buffered)?, vfs.create(to, IoMode::Buffered)?);
    let mut buffer = vec![0; COPY_BYTES.min(len as usize)];
    let mut at = 0;
    while at < len {
        buffer.truncate((len - at).min(COPY_BYTES as u64) as usize);
        from.read_exact_at(&mut buffer, at)?;
        to.write_at(&buffer, at)?;
        at += buffer.len() as u64;
    }
    Ok(to.sync_data()?)
}

fn write(vfs: &dyn Vfs, path: &Path, bytes: &[u8]) -> Result<(), StoreError> {
    let file = vfs.create(path, IoMode::Buffered)?;
    file.write_at(bytes, 0)?;
    Ok(file.sync_data()?)
}
