//! New files and directories of the user: complete, or deleted if the command fails or is interrupted.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError, RwLock};
use std::time::{Duration, Instant, SystemTime};

use kv_vfs::denial::with_write_advice;
use kv_vfs::{RealVfs, Vfs as _};

/// True once [`delete_unfinished`] has run. A reader holds it until its new file is listed, so that no file escapes the deletion.
static IS_ENDING: RwLock<bool> = RwLock::new(false);

/// A file that appears under its name only when it is complete. Dropping it before [`Self::commit`] deletes
/// the temporary file.
pub struct AtomicFile {
    file: File,
    temporary: PathBuf,
    target: PathBuf,
    committed: AtomicBool,
}

impl AtomicFile {
    /// Creates an `AtomicFile` for a path from the user. If the path is a link, this replaces its target, and
    /// the link stays.
    ///
    /// # Errors
    /// The target exists and is not a regular file, belongs to a process, or is write-protected; or the
    /// temporary file cannot be created.
    pub fn following_links(target: &Path) -> io::Result<Self> {
        if target.starts_with("/dev/fd") || target.starts_with("/proc") {
            return Err(io::Error::other("the file of a process; write to standard output instead"));
        }
        let target = follow_links(target)?;
        if fs::metadata(&target).is_ok_and(|metadata| !metadata.is_file()) {
            return Err(io::Error::other("not a regular file; write to standard output instead"));
        }
        Self::at(target)
    }

    /// Creates an `AtomicFile` for `target`. If `target` is a link, this replaces the link. The temporary
    /// file is in the same directory.
    ///
    /// # Errors
    /// `target` is write-protected, or the temporary file cannot be created.
    pub fn at(target: PathBuf) -> io::Result<Self> {
        static NUMBER: AtomicU64 = AtomicU64::new(0);
        let replaced = match fs::symlink_metadata(&target) {
            // Opens the old file only to fail if it is write-protected: the rename at the end would replace even
            // such a file.
            Ok(replaced) if replaced.is_file() => {
                OpenOptions::new().write(true).open(&target).map(|_| Some(replaced))?
            }
            _ => None,
        };
        // Other users must not get the chance to open the successor of a secret file.
        let mode = replaced.as_ref().map_or(0o666, |replaced| replaced.mode() & 0o777);
        let is_ending = IS_ENDING.read().unwrap_or_else(PoisonError::into_inner);
        if *is_ending {
            return Err(io::Error::other("the command is ending"));
        }
        loop {
            let number = NUMBER.fetch_add(1, Ordering::Relaxed);
            let temporary = target.with_file_name(format!(".kvadmin-{}-{number}.tmp", std::process::id()));
            match OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary) {
                Ok(file) => {
                    unfinished().insert(temporary.clone());
                    let sink = Self { file, temporary, target, committed: AtomicBool::new(false) };
                    if let Some(replaced) = replaced {
                        // Only root can change the owner. Otherwise, the new file belongs to the user who runs
                        // the command.
                        let _ = chown(&sink.temporary, Some(replaced.uid()), Some(replaced.gid()));
                        sink.file.set_permissions(replaced.permissions())?;
                    }
                    return Ok(sink);
                }
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                Err(error) => return Err(with_write_advice(error, &temporary)),
            }
        }
    }

    /// Writes bytes at an offset.
    ///
    /// # Errors
    /// The file cannot be written, for instance because the disk is full.
    pub fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_all_at(bytes, offset)
    }

    /// Writes a whole file. See [`Self::following_links`].
    ///
    /// # Errors
    /// The file cannot be created or written.
    pub fn write_whole(path: &Path, bytes: &[u8]) -> io::Result<()> {
        let file = Self::following_links(path)?;
        let offset = 0;
        file.write(bytes, offset)?;
        file.sync()?;
        file.commit()
    }

    /// Makes the file empty.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn clear(&self) -> io::Result<()> {
        self.file.set_len(0)
    }

    /// Sets the modification time. A later write changes it again.
    ///
    /// # Errors
    /// The file system refuses.
    pub fn set_modified(&self, time: SystemTime) -> io::Result<()> {
        self.file.set_modified(time)
    }

    /// Makes the content durable.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn sync(&self) -> io::Result<()> {
        self.file.sync_all()
    }

    /// Renames the file to its final name. Do not write to it afterwards.
    ///
    /// # Errors
    /// The file cannot be renamed.
    pub fn commit(&self) -> io::Result<()> {
        fs::rename(&self.temporary, &self.target)?;
        self.committed.store(true, Ordering::Release);
        Ok(())
    }
}

impl Drop for AtomicFile {
    fn drop(&mut self) {
        unfinished().remove(&self.temporary);
        if !*self.committed.get_mut() {
            // If this fails, the temporary file stays. `import` skips such files.
            let _ = fs::remove_file(&self.temporary);
        }
    }
}

/// Returns true for the temporary name of an [`AtomicFile`]. A killed command may have left such a file.
pub fn is_temporary(name: &OsStr) -> bool {
    let name = name.as_encoded_bytes();
    let number = name.strip_prefix(b".kvadmin-").and_then(|name| name.strip_suffix(b".tmp"));
    number.is_some_and(|number| number.iter().all(|byte| byte.is_ascii_digit() || *byte == b'-'))
}

/// Follows links to their target, which may not exist yet.
fn follow_links(path: &Path) -> io::Result<PathBuf> {
    const LINKS_MAX: usize = 40;
    let mut path = path.to_owned();
    for _ in 0..LINKS_MAX {
        match fs::read_link(&path) {
            Ok(to) => path = path.parent().map_or_else(|| to.clone(), |parent| parent.join(&to)),
            Err(_) => return Ok(path),
        }
    }
    Err(io::Error::other("too many links"))
}

/// Locks the directory of a file until the result is dropped. A lock on the file itself would end with its replacement.
///
/// # Errors
/// The directory cannot be opened, or another process keeps the lock for 10 s.
pub fn lock_directory_of(file: &Path) -> io::Result<File> {
    const WAIT_MAX: Duration = Duration::from_secs(10);
    let file = std::path::absolute(follow_links(file)?)?;
    let directory = File::open(file.parent().unwrap_or(&file))?;
    let begun = Instant::now();
    // Any other error means that the file system cannot lock a directory, as with NFS.
    while matches!(directory.try_lock(), Err(TryLockError::WouldBlock)) {
        if begun.elapsed() > WAIT_MAX {
            return Err(io::Error::other("another process has locked its directory: try again later"));
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    Ok(directory)
}

/// A file to create.
pub struct NewFile {
    /// Path; nothing may exist there.
    pub path: PathBuf,
    /// Content.
    pub text: String,
    /// Permissions, for instance 0o600.
    pub mode: u32,
}

/// Creates all of these files, or none of them.
///
/// # Errors
/// One of the paths exists, or cannot be written. The error names it.
pub fn create_all(files: &[NewFile]) -> io::Result<()> {
    let mut created = Vec::new();
    for NewFile { path, text, mode } in files {
        let opened = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(*mode)
            .open(path)
            .map_err(|error| with_write_advice(error, path));
        let written = opened.and_then(|mut file| {
            created.push(path);
            file.write_all(text.as_bytes())?;
            file.sync_all()
        });
        if let Err(error) = written {
            for path in created {
                let _ = fs::remove_file(path);
            }
            return Err(io::Error::new(error.kind(), format!("{}: {error}", path.display())));
        }
    }
    Ok(())
}

/// A new file that only its owner can read. Dropping it before [`Self::write`] deletes it.
pub struct SecretFile {
    file: File,
    path: PathBuf,
    is_written: bool,
}

impl SecretFile {
    /// Creates an empty file, and makes its name durable.
    ///
    /// # Errors
    /// The path exists, or cannot be written.
    pub fn create(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)
            .map_err(|error| with_write_advice(error, path))?;
        unfinished().insert(path.to_owned());
        let created = Self { file, path: path.to_owned(), is_written: false };
        // Otherwise a power loss could take the only copy of a token that the cluster already requires.
        RealVfs.sync_dir(std::path::absolute(path)?.parent().unwrap_or(path))?;
        Ok(created)
    }

    /// Writes the content, and makes it durable.
    ///
    /// # Errors
    /// The file cannot be written. Then it is deleted.
    pub fn write(mut self, text: &str) -> io::Result<()> {
        self.file.write_all(text.as_bytes())?;
        self.file.sync_all()?;
        self.is_written = true;
        Ok(())
    }
}

impl Drop for SecretFile {
    fn drop(&mut self) {
        unfinished().remove(&self.path);
        if !self.is_written {
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Returns the paths of all unfinished files and directories of this process.
pub(super) fn unfinished() -> MutexGuard<'static, BTreeSet<PathBuf>> {
    static PATHS: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
    PATHS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Deletes the temporary files and directories of this process. Call this before the process ends.
pub fn delete_unfinished() {
    *IS_ENDING.write().unwrap_or_else(PoisonError::into_inner) = true;
    for path in std::mem::take(&mut *unfinished()) {
        let _ = fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path));
    }
}

/// A new directory that is being filled. Dropping it before [`Self::keep`] deletes the directory with all
/// that is in it.
pub struct UnfinishedDirectory {
    path: PathBuf,
    is_kept: bool,
}

impl UnfinishedDirectory {
    /// Takes over a directory that this process has created.
    pub fn new(path: PathBuf) -> Self {
        unfinished().insert(path.clone());
        Self { path, is_kept: false }
    }

    /// Keeps the directory, which is complete.
    pub fn keep(mut self) {
        self.is_kept = true;
    }
}

impl Drop for UnfinishedDirectory {
    fn drop(&mut self) {
        unfinished().remove(&self.path);
        if !self.is_kept {
            // If this fails, the next command that needs this path reports the directory.
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}
