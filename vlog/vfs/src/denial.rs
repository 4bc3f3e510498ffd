//! Advice for "Permission denied": which user the process has, who owns the path, and the command that helps.
//!
//! In a container, the user of the image is not that of the host, and no other message names it.

use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, AtFlags, CWD, Dir, FileType, Mode, OFlags, accessat, open, stat};
use rustix::io::Errno;
use rustix::process::{getegid, geteuid};

/// Returns `; ` and what to do if this process may not read the file `path`. Otherwise returns an empty text.
#[must_use]
pub fn advice_to_read(path: &Path) -> String {
    advice(path, Access::READ_OK).unwrap_or_default()
}

/// Returns [`advice_to_read`] for the first of these files that needs it.
#[must_use]
pub fn advice_to_read_all<'a>(files: impl IntoIterator<Item = &'a PathBuf>) -> String {
    files.into_iter().find_map(|file| advice(file, Access::READ_OK)).unwrap_or_default()
}

/// Like [`advice_to_read`], for a path that this process must also create, change or remove.
#[must_use]
pub fn advice_to_write(path: &Path) -> String {
    let needed = Access::READ_OK | Access::WRITE_OK;
    let of_directory = || {
        let path = std::path::absolute(path).ok()?;
        // One command for the directory also covers its other files. A key file in `/etc` needs only its own.
        advice(path.parent().filter(|dir| !is_directory(&path) && !has_other_uses(dir))?, needed)
    };
    of_directory().or_else(|| advice(path, needed)).unwrap_or_default()
}

/// Adds [`advice_to_read`] to an error, if the operating system has denied the access.
#[must_use]
pub fn with_read_advice(error: io::Error, path: &Path) -> io::Error {
    if is_denial(&error) {
        io::Error::new(error.kind(), format!("{error}{}", advice_to_read(path)))
    } else {
        error
    }
}

/// Adds [`advice_to_write`] to an error, if the operating system has denied the access.
#[must_use]
pub fn with_write_advice(error: io::Error, path: &Path) -> io::Error {
    if is_denial(&error) {
        io::Error::new(error.kind(), format!("{error}{}", advice_to_write(path)))
    } else {
        error
    }
}

pub(crate) fn is_denial(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::ACCESS)
}

/// Returns the commands that close a directory to other users, but not to this process.
#[must_use]
pub fn commands_to_close(dir: &Path) -> String {
    let chmod = format!("chmod 700 {}", quoted(dir));
    let is_foreign = !geteuid().is_root() && stat(dir).is_ok_and(|dir| dir.st_uid != geteuid().as_raw());
    if is_foreign { format!("{} && {chmod}", chown(dir)) } else { chmod }
}

fn advice(path: &Path, needed: Access) -> Option<String> {
    let path = std::path::absolute(path).ok()?;
    // If the path is missing or hidden, the deepest directory that can be seen is the obstacle.
    let (obstacle, status) = path.ancestors().find_map(|path| Some((path, stat(path).ok()?)))?;
    let is_dir = is_directory(obstacle);
    let needed = if is_dir { needed | Access::EXEC_OK } else { needed };
    if accessat(CWD, obstacle, needed, AtFlags::EACCESS) != Err(Errno::ACCESS) {
        return None;
    }
    let user = geteuid().as_raw();
    let owner = status.st_uid;
    let name = obstacle.display();
    if owner == user {
        let rights = if needed.contains(Access::WRITE_OK) { "rwX" } else { "rX" };
        let mode = status.st_mode & 0o7777;
        return Some(format!(
            "; {name} has permissions {mode:04o}: run `chmod u+{rights} {}`",
            quoted(obstacle)
        ));
    }
    let facts = format!("; {name} belongs to user {owner}, but this program runs as user {user}");
    if is_dir && has_other_uses(obstacle) {
        return Some(format!(
            "{facts}: if no other program needs that directory, give it to user {user} with chown -R; else use another"
        ));
    }
    // The owner may be the user of a node, whose files must stay its own.
    let as_owner = if owner == 0 { String::new() } else { format!("run it as user {owner}; or, ") };
    Some(format!(
        "{facts}: {as_owner}if no other program needs that path, run `{}` as root. For a container, do that on \
         the host, with the path there",
        chown(obstacle)
    ))
}

/// Returns true for a directory such as `/var/lib`, for which no message may print a `chown`.
fn has_other_uses(dir: &Path) -> bool {
    let Ok(entries) = open(dir, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty()).and_then(Dir::new) else {
        return false;
    };
    let is_content = |name: &[u8]| !matches!(name, b"." | b".." | b"lost+found");
    let is_store = stat(dir.join("CURRENT")).is_ok();
    !is_store && entries.map_while(Result::ok).any(|entry| is_content(entry.file_name().to_bytes()))
}

fn is_directory(path: &Path) -> bool {
    stat(path).is_ok_and(|status| FileType::from_raw_mode(status.st_mode) == FileType::Directory)
}

fn chown(path: &Path) -> String {
    let recursive = if is_directory(path) { " -R" } else { "" };
    format!("chown{recursive} {}:{} {}", geteuid().as_raw(), getegid().as_raw(), quoted(path))
}

/// Returns a path as one word of a shell.
fn quoted(path: &Path) -> String {
    let text = path.to_string_lossy();
    let is_plain = text.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c));
    if is_plain { text.into() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}
