//! Finds the kept versions of a key in a data directory.

use std::cmp::Reverse;

use bytes::Bytes;
use kv_api::versions::{NULL_ID, VersionFacts};
use kv_lsm::keeping::history_of;
use kv_lsm::{StoreError, VersionUse};
use kv_tools::offline::ReplayedDirectory;

use crate::stored::kept::{facts_of, ranges_of};

/// Maximum number of versions in a note.
const NAMED_MAX: usize = 10;

/// Returns the key under which a version is stored.
pub(super) fn stored_key(
    replayed: &ReplayedDirectory<'_>,
    key: &[u8],
    id: u64,
) -> Result<Option<Bytes>, StoreError> {
    let mut found = None;
    for range in ranges_of(key) {
        replayed.visit(&range, |row| {
            let own = row.metadata.stamp().filter(|stamp| !stamp.is_null).map_or(NULL_ID, |stamp| stamp.id);
            if row.usage == VersionUse::Live && own == id {
                found = Some(Bytes::copy_from_slice(row.key));
            }
        })?;
    }
    Ok(found)
}

/// Names the newest kept versions of a key, if it has any. Damage among them must not hide the current value.
pub(super) fn note_on(replayed: &ReplayedDirectory<'_>, key: &[u8]) -> Option<String> {
    let mut newest = Vec::new();
    let mut count = 0;
    let visited = replayed.visit(&history_of(key), |row| {
        if let Some(stamp) = row.metadata.stamp().filter(|_| row.usage == VersionUse::Live) {
            count += 1;
            newest.push(facts_of(stamp));
            newest.sort_by_key(|facts| Reverse(facts.id));
            newest.truncate(NAMED_MAX);
        }
    });
    if let Err(error) = visited {
        return Some(format!("note: cannot look for kept versions: {error}"));
    }
    let name =
        |facts: &VersionFacts| facts.shown_id() + if facts.is_marker { " (delete marker)" } else { "" };
    let mut names = Vec::from_iter(newest.iter().map(name));
    names.extend((count > NAMED_MAX).then(|| format!("and {} more", count - NAMED_MAX)));
    (count > 0)
        .then(|| format!("note: --version ID finds the kept versions of this key: {}", names.join(", ")))
}
