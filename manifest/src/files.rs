//! Files of the manifest: `CURRENT`, which names the manifest in use, and the frames of a manifest file.
//!
//! `CURRENT` contains two lines: the manifest's file name, and the CRC of that name. So a flipped bit cannot
//! make it name another file. Each frame of a manifest contains one change-set.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kv_vfs::{File, IoMode, Vfs, planted_bug};

use crate::coding::{DecodeError, decode_change_set, peek_number};
use crate::edit::{ChangeSet, Edit};
use crate::error::ManifestError;
use crate::format::{self, ManifestHeader, u32_at};
use crate::names::{self, CURRENT, FileName, manifest_name, temporary_name};
use crate::state::ManifestState;

/// Limit for the length of `CURRENT` in bytes.
const CURRENT_BYTES_MAX: u64 = 256;

/// File number of the first manifest of a directory, which [`crate::Manifest::create`] writes.
pub(crate) const FIRST_NUMBER: u64 = 1;

/// Returns the contents of a `CURRENT` that names the manifest with this number.
pub(crate) fn current_contents(number: u64) -> String {
    let name = manifest_name(number);
    let crc = crc32fast::hash(name.as_bytes());
    format!("{name}\n{crc:08x}\n")
}

/// Returns the file number of the manifest in use.
pub(crate) fn read_current(vfs: &dyn Vfs, dir: &Path) -> Result<u64, ManifestError> {
    let path = dir.join(CURRENT);
    let damaged = |why: String| ManifestError::corruption(&path, 0, why);
    let bytes = match vfs.read_all(&path, CURRENT_BYTES_MAX) {
        Ok(bytes) => bytes,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Err(missing_current_error(vfs, dir)?),
        Err(e) if e.kind() == io::ErrorKind::InvalidData => return Err(damaged(e.to_string())),
        Err(e) => return Err(e.into()),
    };
    let line = bytes.split(|byte| *byte == b'\n').next().unwrap_or_default();
    match str::from_utf8(line).ok().and_then(names::parse) {
        // The whole file must equal what `current_contents` writes for this number. No other spelling is accepted.
        Some(FileName::Manifest(number)) if bytes == current_contents(number).as_bytes() => Ok(number),
        Some(FileName::Manifest(_)) => Err(damaged("the CRC of the name in it does not match".to_string())),
        _ => Err(damaged("it names no manifest".to_string())),
    }
}

/// Opens the manifest with this number for reading. `CURRENT` names it, so a missing file is damage.
pub(crate) fn open_named(vfs: &dyn Vfs, dir: &Path, number: u64) -> Result<Arc<dyn File>, ManifestError> {
    let name = manifest_name(number);
    vfs.open_read(&dir.join(&name), IoMode::Buffered).map_err(|e| match e.kind() {
        io::ErrorKind::NotFound => {
            ManifestError::corruption(&dir.join(CURRENT), 0, format!("it names {name}, which is missing"))
        }
        _ => e.into(),
    })
}

/// Creates a manifest file and writes its header. Neither the file nor its name is durable yet.
pub(crate) fn start_file(
    vfs: &dyn Vfs,
    dir: &Path,
    number: u64,
    header: &ManifestHeader,
) -> io::Result<Arc<dyn File>> {
    let path = dir.join(manifest_name(number));
    let file = vfs.create(&path, IoMode::Buffered)?;
    remove_if_failed(vfs, &path, file.write_at(&header.encode(), 0))?;
    Ok(file)
}

/// Returns `written`, the result of writing a new manifest file. If it is an error, removes the file, which
/// `CURRENT` does not name yet. Without the removal, each start on a full disk would leave another file. If
/// the removal fails, the file is an orphan.
pub(crate) fn remove_if_failed<T, E>(vfs: &dyn Vfs, path: &Path, written: Result<T, E>) -> Result<T, E> {
    if written.is_err() {
        let _ = vfs.remove(path);
    }
    written
}

/// Makes the written file durable, then makes `CURRENT` name it.
pub(crate) fn make_current(vfs: &dyn Vfs, dir: &Path, number: u64, file: &dyn File) -> io::Result<()> {
    // The file's contents and its name must be durable before `CURRENT` names the file. Otherwise a power
    // loss could leave a `CURRENT` that names a truncated or missing file. After a crash before the rename,
    // the old `CURRENT` is still in use, and the new file is an orphan.
    file.sync_data()?;
    planted_bug::unless("name of a manifest not synced before CURRENT", || vfs.sync_dir(dir))?;
    write_current(vfs, dir, number)
}

/// Makes `CURRENT` name this manifest, and makes the new `CURRENT` durable. The manifest must be durable
/// already.
fn write_current(vfs: &dyn Vfs, dir: &Path, number: u64) -> io::Result<()> {
    // The rename must be durable before the next change-set is acknowledged. Otherwise a power loss could
    // bring back the old `CURRENT`, whose manifest lacks all change-sets acknowledged since.
    replace_file(vfs, dir, CURRENT, current_contents(number).as_bytes())
}

/// Writes a small file with this name, and replaces the old one. Durable on return. After a crash, the file has
/// the old or the new contents.
///
/// # Errors
/// An operation of the file system fails. The next call begins anew.
pub fn replace_file(vfs: &dyn Vfs, dir: &Path, name: &str, contents: &[u8]) -> io::Result<()> {
    let temporary = dir.join(temporary_name(name));
    // Left by a process that crashed before the rename below.
    if vfs.exists(&temporary)? {
        vfs.remove(&temporary)?;
    }
    let file = vfs.create(&temporary, IoMode::Buffered)?;
    file.write_at(contents, 0)?;
    // The contents must be durable before the rename. Otherwise the file could be empty after a power loss.
    file.sync_data()?;
    vfs.rename(&temporary, &dir.join(name))?;
    planted_bug::unless("name of a replaced file not synced", || vfs.sync_dir(dir))
}

/// Returns the error for a missing `CURRENT`: `Missing` if the directory contains no data yet, `LostCurrent`
/// if it does.
///
/// A crash in [`crate::Manifest::create`] leaves at most the first manifest, with one change-set, and a
/// `CURRENT.tmp`. Nothing was acknowledged then, so a directory with only these files is empty. Any of these
/// proves that there was a `CURRENT`: a second change-set in the first manifest, another manifest, a table,
/// a segment file, or the mark of a copy.
pub(crate) fn missing_current_error(vfs: &dyn Vfs, dir: &Path) -> io::Result<ManifestError> {
    let entries = match vfs.list(dir) {
        Ok(entries) => entries,
        Err(e) if e.kind() == io::ErrorKind::NotFound => Vec::new(),
        Err(e) => return Err(e),
    };
    for entry in entries.into_iter().filter(|entry| !entry.is_dir) {
        let proves_data = match names::parse(&entry.name) {
            Some(FileName::Manifest(FIRST_NUMBER)) => {
                let file = vfs.open_read(&dir.join(&entry.name), IoMode::Buffered)?;
                let first_change_set = 1;
                find_later_change_set(&*file, format::FIRST_FRAME_AT, file.len()?, first_change_set)?
                    .is_some()
            }
            None => entry.name == names::FORK,
            other => other.and_then(FileName::number).is_some(),
        };
        if proves_data {
            return Ok(ManifestError::LostCurrent { dir: dir.to_path_buf(), found: entry.name });
        }
    }
    Ok(ManifestError::Missing { dir: dir.to_path_buf() })
}

/// An incomplete last change-set. A crash interrupted its `append`, so it was never acknowledged, and is
/// ignored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornTail {
    /// The manifest file.
    pub file: PathBuf,
    /// Offset of the incomplete frame in the file.
    pub offset: u64,
    /// Number of ignored bytes, up to the end of the file.
    pub bytes: u64,
    /// Reason why the frame is invalid.
    pub why: String,
}

/// One valid frame.
pub(crate) struct ManifestFrame<'a> {
    pub(crate) offset: u64,
    /// Bytes of the frame, without the zeros after it.
    pub(crate) bytes: &'a [u8],
    pub(crate) set: ChangeSet,
}

/// Result of reading a whole file.
pub(crate) struct ScannedManifest {
    pub(crate) state: ManifestState,
    /// Offset of the next frame. The first append copies the file, and writes the frame into the copy.
    pub(crate) end: u64,
    pub(crate) torn: Option<TornTail>,
}

/// Reads the file, calls `each` for every valid frame in order, and applies their change-sets. An invalid
/// frame before a valid one counts as damage.
///
/// A tool may read the file while a node appends to it. So the length is read only once, and frames beyond it
/// are ignored. Otherwise a frame that the node is still writing would look damaged as soon as the next frame
/// follows.
pub(crate) fn scan(
    file: &dyn File,
    mut each: impl FnMut(ManifestFrame<'_>) -> Result<(), ManifestError>,
) -> Result<ScannedManifest, ManifestError> {
    let damaged = |offset: u64, why: String| ManifestError::corruption(file.path(), offset, why);
    let len = file.len()?;
    let header = ManifestHeader::decode(file.path(), &read(file, 0, format::FIRST_FRAME_AT.min(len))?, len)?;
    let mut state = ManifestState::default();
    let mut offset = format::FIRST_FRAME_AT;
    let mut torn = None;
    // True if the padding after the previous frame is not all zeros. After the last frame of the file this is
    // harmless: the next append goes to a new file.
    let mut is_padding_dirty = false;
    while offset < len {
        let bytes = match read_frame(file, offset, len, &[format::FRAME_MAGIC])? {
            Ok(bytes) => bytes,
            Err(why) if offset < header.durable_bytes => return Err(damaged(offset, why)),
            Err(why) => {
                // Change-sets become durable one by one, so nothing follows a torn frame. If a valid
                // change-set follows, this frame was complete, and was damaged later.
                if let Some(later) =
                    find_later_change_set(file, offset + format::ALIGNMENT, len, state.number)?
                {
                    return Err(damaged(offset, format!("{why}, and change-set {later} comes later")));
                }
                torn = Some(TornTail { file: file.path().into(), offset, bytes: len - offset, why });
                break;
            }
        };
        if is_padding_dirty {
            return Err(damaged(offset, "the previous frame is not followed by zeros".to_string()));
        }
        let set = decode_change_set(payload_of(&bytes)).map_err(|why| undecodable(file, offset, why))?;
        if let Some(number) = set.edits.iter().map(highest_counter).find(|n| *n > format::NUMBER_MAX) {
            return Err(damaged(offset, format!("the change-set has a number above 2^62: {number}")));
        }
        state.apply(&set).map_err(|why| damaged(offset, format!("the change-set is invalid: {why}")))?;
        if (state.identity.cluster_id, state.identity.incarnation) != (header.cluster_id, header.incarnation)
        {
            return Err(damaged(offset, "the header names another cluster or incarnation".to_string()));
        }
        let end = offset + bytes.len() as u64;
        each(ManifestFrame { offset, bytes: &bytes, set })?;
        offset = format::align(end);
        // The file may end within the padding of its last frame.
        let padding_bytes = offset.min(len) - end.min(len);
        let padding = read(file, end, padding_bytes)?;
        is_padding_dirty = padding.iter().any(|byte| *byte != 0);
        if is_padding_dirty && offset <= header.durable_bytes {
            return Err(damaged(end, "the frame is not followed by zeros".to_string()));
        }
    }
    Ok(ScannedManifest { state, end: offset, torn })
}

/// Returns the highest number in the edit that a store adds to. The rules keep the other such numbers at or below these.
fn highest_counter(edit: &Edit) -> u64 {
    match edit {
        Edit::OpenSegment { segment, .. } => *segment,
        Edit::AddValueSegment { segment, end, .. } => *segment.max(end),
        Edit::SealSegment { info, .. } => info.end.max(info.last_index.unwrap_or(0)),
        Edit::Flushed { position, .. } => position.index,
        Edit::LogTime(step) => step.index,
        Edit::HistoryFloor(Some(number)) | Edit::Epoch(number) => *number,
        _ => 0,
    }
}

/// Searches the file from `offset` on for a valid change-set with a number above `after`, and returns that
/// number. Looks only at offsets at which frames may start.
pub(crate) fn find_later_change_set(
    file: &dyn File,
    offset: u64,
    len: u64,
    after: u64,
) -> io::Result<Option<u64>> {
    let mut offset = offset;
    while offset < len {
        if let Ok(bytes) = read_frame(file, offset, len, &[format::FRAME_MAGIC])?
            && let Some(number) = peek_number(payload_of(&bytes))
            && number > after
        {
            return Ok(Some(number));
        }
        offset += format::ALIGNMENT;
    }
    Ok(None)
}

/// Reads the frame at `offset` and checks its magic, length and CRC. The inner error says why the frame is
/// invalid.
pub(crate) fn read_frame(
    file: &dyn File,
    offset: u64,
    len: u64,
    magics: &[[u8; 4]],
) -> io::Result<Result<Vec<u8>, String>> {
    let bytes_left = len - offset;
    if bytes_left < format::FRAME_HEADER_BYTES as u64 {
        return Ok(Err("the file ends in the header of a frame".to_string()));
    }
    let header = read(file, offset, format::FRAME_HEADER_BYTES as u64)?;
    if !magics.iter().any(|magic| header.starts_with(magic)) {
        return Ok(Err("no frame starts here".to_string()));
    }
    let length = u32_at(&header, format::FRAME_LENGTH_AT).unwrap_or_default();
    let frame_bytes = format::FRAME_HEADER_BYTES as u64 + u64::from(length);
    // Checked before memory is allocated for the payload.
    if length > format::PAYLOAD_BYTES_MAX {
        return Ok(Err(format!("the frame's length, {length}, is beyond the limit")));
    }
    if frame_bytes > bytes_left {
        return Ok(Err(format!("the frame takes {frame_bytes} bytes, but the file ends after {bytes_left}")));
    }
    let bytes = read(file, offset, frame_bytes)?;
    let after_magic = bytes.get(format::FRAME_LENGTH_AT..).unwrap_or_default();
    match kv_vfs::frame::decode(after_magic, format::PAYLOAD_BYTES_MAX) {
        Ok(_) => Ok(Ok(bytes)),
        Err(why) => Ok(Err(why.to_string())),
    }
}

pub(crate) fn payload_of(frame: &[u8]) -> &[u8] {
    frame.get(format::FRAME_HEADER_BYTES..).unwrap_or_default()
}

pub(crate) fn read(file: &dyn File, offset: u64, bytes: u64) -> io::Result<Vec<u8>> {
    let bytes = usize::try_from(bytes).map_err(|_| io::Error::from(io::ErrorKind::OutOfMemory))?;
    let mut buf = vec![0; bytes];
    file.read_exact_at(&mut buf, offset)?;
    Ok(buf)
}

/// Returns the error for a frame with a valid CRC whose payload cannot be decoded.
fn undecodable(file: &dyn File, offset: u64, why: DecodeError) -> ManifestError {
    match why {
        DecodeError::UnknownKind { kind, number } => ManifestError::Newer {
            what: format!("edit kind {kind} in change-set {number}"),
            file: file.path().file_name().unwrap_or_default().to_string_lossy().into_owned(),
            known: u32::from(format::EditKind::LAST),
        },
        why => ManifestError::corruption(file.path(), offset, why.to_string()),
    }
}
