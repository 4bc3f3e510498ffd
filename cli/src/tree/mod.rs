//! A tree of files as keys and values, for `import` and `export`: which keys are valid paths, and how much is transferred
//! at the same time.
//!
//! `docs/dev/format/objects.md` describes the layout for users.

mod content_type;
pub mod download;
mod mtime;
pub mod short_files;
pub mod unchanged;
pub mod unkept;
pub mod upload;
pub mod walk;

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use tokio::sync::{Semaphore, SemaphorePermit};

/// Reason why a key is not written as a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unsafe {
    /// The key consists only of the prefix.
    Empty,
    /// The path begins with `/`.
    Absolute,
    /// A component of the path is empty, `.` or `..`.
    Component,
    /// The path contains a NUL byte.
    Nul,
}

impl std::fmt::Display for Unsafe {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Empty => "the key consists only of the prefix; choose a shorter prefix",
            Self::Absolute => {
                "the path after the prefix begins with a slash; choose a prefix that ends with the slash"
            }
            Self::Component => "'.', '..' and empty names cannot be files",
            Self::Nul => "a file name cannot hold a NUL byte",
        })
    }
}

/// Returns the path of a file below the target directory. `name` is the key without the prefix.
///
/// # Errors
/// The file would not be below the target, or another key would have the same file.
pub fn relative_path(name: &[u8]) -> Result<&Path, Unsafe> {
    if name.is_empty() {
        return Err(Unsafe::Empty);
    }
    if name.contains(&0) {
        return Err(Unsafe::Nul);
    }
    if name.starts_with(b"/") {
        return Err(Unsafe::Absolute);
    }
    let bad = |component: &[u8]| matches!(component, b"" | b"." | b"..");
    if name.split(|byte| *byte == b'/').any(bad) {
        return Err(Unsafe::Component);
    }
    Ok(Path::new(OsStr::from_bytes(name)))
}

/// Returns the path of the directory that a key stands for; `None` if it stands for a file. S3 clients mark a bucket or
/// folder with an empty value whose key ends with a slash. `name` is the key without the prefix.
pub fn marked_directory<'a>(key: &[u8], name: &'a [u8], value_bytes: u64) -> Option<&'a Path> {
    if value_bytes > 0 || !key.ends_with(b"/") {
        return None;
    }
    // Without a name, the key is the prefix, and stands for the target itself.
    name.strip_suffix(b"/").map_or(Some(Path::new("")), |directory| relative_path(directory).ok())
}

/// Returns the key of a file: the prefix, and the path below the imported directory.
pub fn file_key(prefix: &[u8], relative: &Path) -> Vec<u8> {
    [prefix, relative.as_os_str().as_bytes()].concat()
}

/// Finds conflicts such as `a` and `a/b`, where `a` would have to be a file and a directory. Add the names in
/// ascending order.
///
/// Keeps in memory only the last name, and the lengths of those names that are a prefix of it.
#[derive(Default)]
pub struct Ancestors {
    last: Vec<u8>,
    /// Ascending lengths of those prefixes of `last` that are names themselves.
    lengths: Vec<usize>,
}

impl Ancestors {
    /// Adds a name. If one of its directories has the name of a file, returns the path of this file.
    pub fn add(&mut self, name: &[u8]) -> Option<PathBuf> {
        let common = self.last.iter().zip(name).take_while(|(a, b)| a == b).count();
        while self.lengths.last().is_some_and(|length| *length > common) {
            self.lengths.pop();
        }
        // An earlier name is also a directory of `name` if a slash follows it in `name`.
        let length = self.lengths.iter().find(|length| name.get(**length) == Some(&b'/'));
        let file = length.and_then(|length| name.get(..*length)).map(|file| OsStr::from_bytes(file).into());
        self.last.truncate(common);
        self.last.extend_from_slice(name.get(common..).unwrap_or_default());
        // A name with a conflict does not become a file.
        if file.is_none() {
            self.lengths.push(name.len());
        }
        file
    }
}

/// Limits the number of requests in flight, and the bytes of their values.
///
/// A value that is larger than the byte limit needs the whole limit: it is transferred without other values.
pub struct Budget {
    requests: Semaphore,
    bytes: Semaphore,
    bytes_max: u32,
}

/// Part of the budget that one request uses. Dropping it returns the part.
pub struct Share<'a> {
    _bytes: SemaphorePermit<'a>,
    _request: SemaphorePermit<'a>,
}

/// Maximum number of bytes of values in flight, for import and export.
pub const BYTES_MAX: u32 = 64 << 20;

/// Memory that one stream of a value uses at most, in bytes.
pub const STREAM_BYTES: u64 = 32 << 20;

impl Budget {
    /// Creates a budget. A `requests_max` of 0 counts as 1.
    pub fn new(requests_max: usize, bytes_max: u32) -> Self {
        let requests_max = requests_max.clamp(1, Semaphore::MAX_PERMITS);
        Self { requests: Semaphore::new(requests_max), bytes: Semaphore::new(bytes_max as usize), bytes_max }
    }

    /// Waits until a request with this number of bytes may start. Never returns `None`, because the
    /// semaphores are never closed.
    pub async fn take(&self, bytes: u64) -> Option<Share<'_>> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.bytes_max);
        // Cannot deadlock: a request that waits for bytes holds none, so requests that hold bytes finish.
        let request = self.requests.acquire().await.ok()?;
        let bytes = self.bytes.acquire_many(bytes).await.ok()?;
        Some(Share { _bytes: bytes, _request: request })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_stay_below_the_target_are_paths() {
        for good in [&b"a"[..], b"a/b", b"...", b".a", b"a\n b", b"\xff/\x01", b"..a/b.."] {
            assert_eq!(relative_path(good).map(|path| path.as_os_str().as_bytes()), Ok(good));
        }
        for (name, why) in [
            (&b""[..], Unsafe::Empty),
            (b"/", Unsafe::Absolute),
            (b"/etc/passwd", Unsafe::Absolute),
            (b".", Unsafe::Component),
            (b"..", Unsafe::Component),
            (b"../a", Unsafe::Component),
            (b"a/../b", Unsafe::Component),
            (b"a/./b", Unsafe::Component),
            (b"a//b", Unsafe::Component),
            (b"a/", Unsafe::Component),
            (b"a\0b", Unsafe::Nul),
        ] {
            assert_eq!(relative_path(name), Err(why), "{name:?}");
        }
    }

    #[test]
    fn a_file_with_the_name_of_a_directory_is_found() {
        // In sorted order, other names can be between `a` and `a/b`.
        let names = ["a", "a!", "a-b", "a/b", "a/b/c", "aa", "b/c", "b/c/d", "b/d", "c"];
        let mut ancestors = Ancestors::default();
        let found: Vec<_> = names
            .iter()
            .filter_map(|name| Some((*name, ancestors.add(name.as_bytes())?.display().to_string())))
            .collect();
        let expected =
            [("a/b", "a"), ("a/b/c", "a"), ("b/c/d", "b/c")].map(|(name, file)| (name, file.to_owned()));
        assert_eq!(found, expected);
    }

    #[test]
    fn ancestors_agree_with_a_set() {
        // Pseudo-random names of 1 to 6 characters, with many slashes.
        let mut names: Vec<String> = (0..3000_u32)
            .map(|n| {
                let mut rest = n.wrapping_mul(2_654_435_761);
                let length = 1 + rest % 6;
                (0..length)
                    .map(|_| {
                        rest = rest.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
                        ["a", "b", "/", "!"][(rest >> 24) as usize % 4]
                    })
                    .collect()
            })
            .filter(|name: &String| relative_path(name.as_bytes()).is_ok())
            .collect();
        names.sort();
        names.dedup();
        let set: std::collections::BTreeSet<_> = names.iter().cloned().collect();
        let mut ancestors = Ancestors::default();
        for name in &names {
            let is_below_file = name.match_indices('/').any(|(at, _)| set.contains(&name[..at]));
            assert_eq!(ancestors.add(name.as_bytes()).is_some(), is_below_file, "{name}");
        }
    }

    #[tokio::test]
    async fn requests_and_bytes_are_both_bounded() {
        use futures::FutureExt as _;
        let budget = Budget::new(2, 100);
        let small = budget.take(10).await;
        let all = budget.take(u64::MAX);
        tokio::pin!(all);
        assert!(all.as_mut().now_or_never().is_none(), "10 bytes are taken");
        drop(small);
        let all = all.await;
        assert!(budget.take(1).now_or_never().is_none(), "no byte is left");
        let empty = budget.take(0).now_or_never();
        assert!(empty.is_some(), "one request is left, and it needs no byte");
        assert!(budget.take(0).now_or_never().is_none(), "no request is left");
        drop((all, empty));
        assert!(budget.take(100).now_or_never().is_some());
    }
}
