//! Writes one file to one disk, with direct I/O.
//!
//! ```text
//! create HOME/NUMBER.tmp -> write -> sync -> rename -> sync the folder
//! ```

use std::fmt;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;

use kv_manifest::names::temporary_name;
use kv_vfs::{AlignedBuf, BLOCK, File, IoMode, create_dir, planted_bug};
use parking_lot::Mutex;
use xxhash_rust::xxh3::Xxh3;

use super::disk::{DiskAccess, ValueDisk};
use super::group::DiskGroup;
use super::threads::DiskWork;

/// Length of one write. A read of the disk may have to wait for it.
const WRITE_BYTES: usize = 2 << 20;

/// Final name of an uploaded file.
#[derive(Clone)]
pub(super) enum PublishedName {
    /// An object in the own home.
    Object(u128),
    /// Any other name, such as that of a hold.
    Other(String),
}

/// A running upload. Dropping it deletes its temporary file, and does not wait for the disk.
pub(super) struct DiskUpload(Arc<TemporaryFile>);

struct TemporaryFile {
    /// The disk on which the upload began.
    access: DiskAccess,
    /// Each upload has its own name, because one that was cancelled may still run.
    name: String,
    /// Locked only on the threads of the disk.
    writer: Mutex<TemporaryWriter>,
}

#[derive(Default)]
struct TemporaryWriter {
    file: Option<Arc<dyn File>>,
    buffer: AlignedBuf,
    bytes: u64,
    /// Hash of the bytes that were read back.
    hash: Option<Box<Xxh3>>,
    is_synced: bool,
    /// True after an error, so that nothing is repeated.
    has_failed: bool,
}

impl DiskUpload {
    /// Counts an upload as running. Does no I/O. If the disk no longer takes objects, all steps fail.
    pub(super) fn new(group: &DiskGroup, disk: &Arc<ValueDisk>) -> Self {
        let access = disk.access();
        let name = temporary_name(&format!("{:016x}", group.random()));
        // Under one lock, so that a retirement sees each upload that can still succeed.
        access.change(|facts| {
            let is_target = facts.target().is_some();
            if let Some(attached) = facts.attached.as_mut().filter(|_| is_target) {
                attached.uploads.insert(name.clone());
            }
        });
        Self(Arc::new(TemporaryFile { access, name, writer: Mutex::default() }))
    }

    pub(super) fn disk(&self) -> &Arc<ValueDisk> {
        &self.0.access.disk
    }

    fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&TemporaryFile, &mut TemporaryWriter) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let temporary = self.0.clone();
        let result = self.disk().run(DiskWork::Slow, move |_| {
            let mut writer = temporary.writer.lock();
            if !temporary.is_running() {
                return Err(io::Error::other("it is no longer in use"));
            }
            if writer.has_failed {
                return Err(io::Error::other("an earlier step of the upload has failed"));
            }
            job(&temporary, &mut writer).inspect_err(|error| {
                writer.has_failed = true;
                temporary.access.note_write_error(error);
            })
        });
        result.map_err(|error| self.disk().named(error))
    }

    /// Creates the temporary file, with space for `bytes`.
    pub(super) fn create(&self, bytes: u64) -> io::Result<()> {
        self.run(move |temporary, writer| {
            let vfs = temporary.access.vfs();
            let file = match vfs.create(&temporary.path(), IoMode::Direct) {
                // An earlier process had the same seed.
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                    vfs.remove(&temporary.path())?;
                    vfs.create(&temporary.path(), IoMode::Direct)?
                }
                created => created?,
            };
            writer.file.insert(file).preallocate(bytes.next_multiple_of(BLOCK as u64))?;
            temporary.access.refresh_space();
            Ok(())
        })
    }

    /// Appends bytes. Only the last ones may end within a block.
    pub(super) fn write(&self, part: Vec<u8>) -> io::Result<()> {
        self.run(move |_, writer| {
            let file = writer.file()?;
            for piece in part.chunks(WRITE_BYTES) {
                writer.buffer.clear();
                writer.buffer.extend_from_slice(piece);
                writer.buffer.pad_to_block();
                file.write_at(&writer.buffer, writer.bytes)?;
                writer.bytes += piece.len() as u64;
            }
            Ok(())
        })
    }

    /// Makes the contents durable.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.run(|_, writer| writer.sync())
    }

    /// Reads the piece at `offset` from the device, and returns its length. After the last piece, fails unless the file has
    /// the `expected` hash.
    pub(super) fn verify(&self, offset: u64, expected: u128) -> io::Result<u64> {
        self.run(move |_, writer| {
            let file = writer.file()?;
            writer.buffer.resize(WRITE_BYTES.min((writer.bytes - offset) as usize).next_multiple_of(BLOCK));
            let read = file.read_at(writer.buffer.as_mut_slice(), offset)?;
            let hash = writer.hash.get_or_insert_default();
            hash.update(writer.buffer.get(..read).unwrap_or_default());
            let is_last = read == 0 || offset + read as u64 >= writer.bytes;
            if is_last && hash.digest128() != expected {
                return Err(io::Error::other("a file has other bytes than were written"));
            }
            Ok(read as u64)
        })
    }

    /// Gives the file its name. Durable on return.
    pub(super) fn publish(self, name: PublishedName) -> io::Result<()> {
        self.run(move |temporary, writer| {
            if !planted_bug::is("object renamed before its sync") {
                writer.sync()?;
            }
            temporary.rename(&name)?;
            writer.sync()?;
            writer.file = None;
            if let PublishedName::Object(object) = name {
                temporary.access.set_object(object, Some(writer.bytes));
            }
            temporary.end();
            // A disk that was detached meanwhile may lack the name, and does not show the object.
            temporary.access.require_attached()
        })
    }
}

impl TemporaryWriter {
    fn file(&self) -> io::Result<Arc<dyn File>> {
        self.file.clone().ok_or_else(|| io::Error::other("the upload has no file"))
    }

    fn sync(&mut self) -> io::Result<()> {
        if std::mem::replace(&mut self.is_synced, true) {
            return Ok(());
        }
        let file = self.file()?;
        // Cuts the padding, and unused preallocated space.
        file.set_len(self.bytes)?;
        match file.sync_data() {
            Err(_) if planted_bug::is("failed sync of an object retried") => file.sync_data(),
            Err(_) if planted_bug::is("failed sync of an object ends the process") => std::process::exit(1),
            synced => synced,
        }
    }
}

impl TemporaryFile {
    fn path(&self) -> PathBuf {
        self.access.in_home(&self.name)
    }

    fn rename(&self, name: &PublishedName) -> io::Result<()> {
        let vfs = self.access.vfs();
        let path = match name {
            PublishedName::Object(object) => self.access.object_path(*object),
            PublishedName::Other(name) => self.access.disk.path.join(name),
        };
        let folder = path.parent().unwrap_or(&path);
        // The temporary file shows that the disk is still mounted.
        if matches!(name, PublishedName::Other(_)) && vfs.exists(&self.path())? {
            create_dir(vfs, folder)?;
        }
        let is_new = !vfs.exists(&path)?;
        vfs.rename(&self.path(), &path)?;
        vfs.sync_dir(folder).inspect_err(|_| {
            // A later listing must not show a name that may not be durable.
            if is_new {
                let _ = vfs.remove(&path);
            }
        })
    }

    fn is_running(&self) -> bool {
        self.access.with(|disk| disk.uploads.contains(&self.name)) == Some(true)
    }

    /// Deletes the temporary name if it is left.
    fn end(&self) {
        let vfs = self.access.vfs();
        let may_write = self.access.change(|facts| facts.failure.is_none()) == Some(true);
        // The next listing deletes a file that stays here.
        if vfs.exists(&self.path()).is_ok_and(|exists| exists)
            && vfs.remove(&self.path()).is_ok()
            && may_write
            && let Err(error) = vfs.sync_dir(&self.access.disk.home_dir)
        {
            self.access.note_write_error(&error);
        }
        self.access.refresh_space();
        self.access.with(|disk| disk.uploads.remove(&self.name));
    }
}

impl Drop for DiskUpload {
    fn drop(&mut self) {
        let temporary = self.0.clone();
        let cancel = move || {
            let mut writer = temporary.writer.lock();
            writer.has_failed = true;
            // The space of an open file would stay in use.
            writer.file = None;
            if temporary.is_running() {
                temporary.end();
            }
        };
        self.disk().threads.post(DiskWork::Slow, Box::new(cancel));
    }
}

impl fmt::Debug for DiskUpload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DiskUpload").field(&self.0.path()).finish()
    }
}
