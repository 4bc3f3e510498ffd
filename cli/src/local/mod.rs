//! Access to the files that the user names, and to the processes of this machine.
//!
//! No other module opens user files. Data directories are opened only through kv-vfs.
#![expect(clippy::disallowed_methods, reason = "user files, not a data directory")]

mod new_files;

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use kv_vfs::denial::{with_read_advice, with_write_advice};
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

pub use new_files::{
    AtomicFile, NewFile, SecretFile, UnfinishedDirectory, create_all, delete_unfinished, is_temporary,
    lock_directory_of,
};

/// Kind of a directory entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// A regular file.
    File,
    /// A directory.
    Directory,
    /// A symbolic link, whatever its target.
    SymbolicLink,
    /// A pipe, socket or device.
    Special,
}

/// Returns the entries of a directory, in any order. Links are not followed.
///
/// # Errors
/// The directory cannot be read.
pub fn list(directory: &Path) -> io::Result<Vec<(OsString, FileKind)>> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        entries.push((entry.file_name(), kind(entry.file_type()?)));
    }
    Ok(entries)
}

fn kind(file_type: fs::FileType) -> FileKind {
    match file_type {
        file_type if file_type.is_file() => FileKind::File,
        file_type if file_type.is_dir() => FileKind::Directory,
        file_type if file_type.is_symlink() => FileKind::SymbolicLink,
        _ => FileKind::Special,
    }
}

/// Creates the directories of `relative` below `root`.
///
/// # Errors
/// One of the paths exists and is not a directory. A link to a directory is refused too, because it could
/// lead out of `root`.
pub fn make_directories(root: &Path, relative: &Path) -> io::Result<()> {
    let mut path = root.to_owned();
    for component in relative.components() {
        path.push(component);
        match fs::create_dir(&path) {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                if !fs::symlink_metadata(&path)?.is_dir() {
                    return Err(io::Error::other("a file or link is where a directory is needed"));
                }
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Existing content of the target of an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetDirectory {
    /// The target did not exist, or is an empty directory.
    Empty,
    /// A directory that is not empty.
    Filled,
    /// The data directory of a node.
    DataDirectory,
}

/// Creates the target directory of an export if it is missing, and returns what is in it.
///
/// # Errors
/// The directory cannot be created or read, or the path is not a directory.
pub fn prepare_target(directory: &Path) -> io::Result<TargetDirectory> {
    fs::create_dir_all(directory).map_err(|error| with_write_advice(error, directory))?;
    let names: Vec<OsString> = list(directory)?.into_iter().map(|(name, _)| name).collect();
    let has = |wanted: &str| names.iter().any(|name| name == OsStr::new(wanted));
    Ok(match names.is_empty() {
        true => TargetDirectory::Empty,
        false if has("CURRENT") && has("LOCK") => TargetDirectory::DataDirectory,
        false => TargetDirectory::Filled,
    })
}

/// Makes all data on the file system of this directory durable.
///
/// # Errors
/// Something could not be written.
pub fn sync_file_system(directory: &Path) -> io::Result<()> {
    Ok(rustix::fs::syncfs(File::open(directory)?)?)
}

/// Returns true if there is a directory at this path, or a link to one.
///
/// # Errors
/// The path does not exist, or cannot be read.
pub fn is_directory(path: &Path) -> io::Result<bool> {
    Ok(fs::metadata(path)?.is_dir())
}

/// Returns true for a symbolic link, also if its target does not exist.
pub fn is_link(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|metadata| metadata.is_symlink())
}

/// Returns the length of a regular file, for progress bars; 0 if it is unknown.
pub fn length_or_zero(path: &Path) -> u64 {
    fs::symlink_metadata(path).map_or(0, |metadata| metadata.len())
}

/// Returns true if the path is that of an existing regular file.
pub fn is_file(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|metadata| metadata.is_file())
}

/// Returns true if other users than the owner can read a file. False for a pipe or a device.
pub fn others_can_read(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|metadata| metadata.is_file() && metadata.mode() & 0o044 != 0)
}

/// Returns false for a file of another user, and on a read-only file system, such as a secret in Kubernetes.
pub fn can_change_mode(path: &Path) -> bool {
    let is_read_only =
        |found: rustix::fs::StatVfs| found.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY);
    let (user, is_read_only) =
        (rustix::process::geteuid(), rustix::fs::statvfs(path).is_ok_and(is_read_only));
    !is_read_only && (user.is_root() || owner(path) == Some(user.as_raw()))
}

/// Returns the number of the user who owns a file.
pub fn owner(path: &Path) -> Option<u32> {
    fs::metadata(path).ok().map(|metadata| metadata.uid())
}

/// Returns the path of a file with all links resolved, and its length. For a pipe or a device, returns the
/// path unchanged, and 0.
///
/// # Errors
/// The file does not exist.
pub fn regular_file(path: &Path) -> io::Result<(PathBuf, u64)> {
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() {
        return Ok((path.to_owned(), 0));
    }
    Ok((fs::canonicalize(path)?, metadata.len()))
}

/// Number of bytes that are read from an input at a time.
pub const PIECE_BYTES: u64 = 1 << 20;

/// A file, pipe or standard input that is read from start to end.
pub type Input = Box<dyn Read + Send>;

/// Opens a file; `None`: standard input.
///
/// # Errors
/// The file cannot be opened.
pub fn open_input(path: Option<&Path>) -> io::Result<Input> {
    Ok(match path {
        Some(path) => Box::new(File::open(path).map_err(|error| with_read_advice(error, path))?),
        None => Box::new(io::stdin()),
    })
}

/// Reads up to `bytes_max` + 1 bytes. The additional byte shows that the input is longer than `bytes_max`.
///
/// # Errors
/// The input cannot be read.
pub fn read_start(input: &mut Input, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take(bytes_max.saturating_add(1)).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Returns the content of a file; `None` if the file is longer than `bytes_max`.
///
/// # Errors
/// The input cannot be read.
pub fn read_up_to(path: &Path, bytes_max: u64) -> io::Result<Option<Vec<u8>>> {
    let bytes = read_start(&mut open_input(Some(path))?, bytes_max)?;
    Ok((bytes.len() as u64 <= bytes_max).then_some(bytes))
}

/// Returns the rest of an input, piece by piece.
pub fn pieces(input: Input) -> impl Stream<Item = io::Result<Bytes>> + Send {
    stream::try_unfold(input, |mut input| async move {
        let read = blocking(move || {
            let mut piece = Vec::new();
            input.by_ref().take(PIECE_BYTES).read_to_end(&mut piece)?;
            Ok((piece, input))
        });
        let (piece, input) = read.await?;
        Ok((!piece.is_empty()).then(|| (piece.into(), input)))
    })
}

/// If the reported length of a file is not above this, the file is read when it is opened. The length may be
/// wrong: it is 0 in /proc, and a page in /sys.
const PSEUDO_BYTES_MAX: u64 = 4096;
/// Maximum number of bytes read from such a file.
const CONTENT_BYTES_MAX: u64 = 64 << 20;

/// A regular file that is open for reading, with its length and modification time at the opening.
pub struct Source {
    file: File,
    length: u64,
    modified: Option<SystemTime>,
    /// Content of a file whose length differs from the reported one, as in /proc and /sys.
    content: Option<Vec<u8>>,
}

impl Source {
    /// Opens a regular file. The name may have become a link or a pipe since it was listed. Then this fails,
    /// instead of following the link or waiting for a writer of the pipe.
    ///
    /// # Errors
    /// The file cannot be opened, or is not a regular file.
    pub fn open(path: &Path) -> io::Result<Self> {
        let mut source = Self::open_unread(path)?;
        if source.length <= PSEUDO_BYTES_MAX {
            let mut content = Vec::new();
            (&source.file).take(CONTENT_BYTES_MAX + 1).read_to_end(&mut content)?;
            if content.len() as u64 > CONTENT_BYTES_MAX {
                let mib = CONTENT_BYTES_MAX >> 20;
                return Err(io::Error::other(format!(
                    "the system reports a length of {} bytes, but the file has more than {mib} MiB: copy it \
                     to a normal file first",
                    source.length
                )));
            }
            // If the file has changed since it was opened, the reported length was not wrong, only outdated.
            if content.len() as u64 != source.length && source.check_unchanged().is_ok() {
                (source.length, source.content) = (content.len() as u64, Some(content));
            }
        }
        Ok(source)
    }

    fn open_unread(path: &Path) -> io::Result<Self> {
        use rustix::fs::OFlags;
        let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
        let file = OpenOptions::new().read(true).custom_flags(flags).open(path)?;
        let metadata = file.metadata()?;
        if !metadata.is_file() {
            return Err(io::Error::other("not a regular file"));
        }
        Ok(Self { file, length: metadata.len(), modified: metadata.modified().ok(), content: None })
    }

    /// Returns content and modification time of a file with at most `bytes_max` bytes, after one read. Returns `None` in all other
    /// cases, also after an error: [`Source::open`] handles and explains them.
    pub fn read_short(path: &Path, bytes_max: u64) -> Option<(Bytes, Option<SystemTime>)> {
        let source = Self::open_unread(path).ok().filter(|source| source.length <= bytes_max)?;
        // The additional byte shows that the reported length is wrong.
        let mut content = vec![0; source.length as usize + 1];
        let length = (&source.file).read(&mut content).ok()?;
        content.truncate(length);
        (length as u64 == source.length && source.check_unchanged().is_ok())
            .then(|| (content.into(), source.modified))
    }

    /// Returns the length in bytes that the file had when it was opened.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Returns the modification time that the file had when it was opened.
    pub fn modified(&self) -> Option<SystemTime> {
        self.modified
    }

    /// Returns the content piece by piece. Ends with an error if the file has changed since it was opened.
    pub fn pieces(self: &Arc<Self>) -> impl Stream<Item = io::Result<Bytes>> + Send + use<> {
        let source = Arc::clone(self);
        stream::iter((0..self.length.max(1)).step_by(PIECE_BYTES as usize)).then(move |offset| {
            let source = Arc::clone(&source);
            blocking(move || {
                let length = PIECE_BYTES.min(source.length - offset);
                let piece = source.read(offset, length as usize)?;
                if offset + length == source.length {
                    source.check_unchanged()?;
                }
                Ok(piece.into())
            })
        })
    }

    /// Reads exactly these bytes.
    fn read(&self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        if let Some(content) = &self.content {
            let from = usize::try_from(offset).unwrap_or(usize::MAX);
            return content.get(from..from.saturating_add(length)).map(<[u8]>::to_vec).ok_or_else(changed);
        }
        let mut bytes = vec![0; length];
        self.file.read_exact_at(&mut bytes, offset).map_err(|error| match error.kind() {
            ErrorKind::UnexpectedEof => changed(),
            _ => error,
        })?;
        Ok(bytes)
    }

    /// Checks that the file has not changed since it was opened. Call this after the last read: then all
    /// bytes read belong to the same state of the file.
    ///
    /// # Errors
    /// The length or the modification time has changed.
    pub fn check_unchanged(&self) -> io::Result<()> {
        if self.content.is_some() {
            // All reads use this copy from the opening, so later changes do not matter.
            return Ok(());
        }
        let metadata = self.file.metadata()?;
        let same = metadata.len() == self.length && metadata.modified().ok() == self.modified;
        if same { Ok(()) } else { Err(changed()) }
    }
}

fn changed() -> io::Error {
    io::Error::other("it changed while it was read; import it again when no program writes to it")
}

/// Runs file access on a thread for blocking work, so that network tasks continue.
///
/// # Errors
/// `work` returns an error.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (sender, mut result) = oneshot::channel();
    // Without a receiver, the caller has stopped waiting.
    spawn_blocking(Box::new(move || drop(sender.send(work())))).await.map_err(io::Error::other)?;
    result.try_recv().map_err(io::Error::other)?
}

/// Starts blocking work. It is in a box, because tokio's code for a task is compiled again for each type.
#[inline(never)]
pub fn spawn_blocking(work: Box<dyn FnOnce() + Send>) -> JoinHandle<()> {
    tokio::task::spawn_blocking(work)
}

/// Returns true if the parent process made this one ignore a signal.
pub fn is_ignored(signal: i32) -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or_default();
    mask & (1 << (signal - 1)) != 0
}

/// Returns a text that distinguishes a process from those of other machines, containers and boots. The
/// process itself may have ended. `None`: there is no `/proc`.
pub fn describe_process(id: u32) -> Option<String> {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let pid_namespace = fs::read_link("/proc/self/ns/pid").ok()?;
    Some(format!("{} {} {id}", boot.trim(), pid_namespace.display()))
}

/// Returns true if a process ran on this machine, and has certainly ended. `text`: see [`describe_process`].
pub fn has_ended(text: &str) -> bool {
    let id = text.rsplit(' ').next().and_then(|id| id.parse::<u32>().ok());
    let Some(id) = id.filter(|id| describe_process(*id).as_deref() == Some(text)) else { return false };
    let id = i32::try_from(id).ok().and_then(Pid::from_raw);
    id.is_some_and(|id| test_kill_process(id) == Err(Errno::SRCH))
}

#[cfg(test)]
mod tests;
