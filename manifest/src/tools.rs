//! Reads manifests for tools and for repair. Takes no lock and writes nothing, so a node may use the directory at
//! the same time.

use std::path::Path;

use kv_vfs::{IoMode, Vfs};

use crate::directory::Problem;
use crate::edit::{ChangeSet, Identity};
use crate::error::ManifestError;
use crate::files::{self, TornTail, scan};
use crate::names::{self, CURRENT, FileName, manifest_name};
use crate::state::{InvalidEdit, ManifestState};

/// Maximum number of attempts to open the manifest while a running node replaces it.
const ATTEMPTS: u32 = 16;

/// One change-set of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoggedChangeSet {
    /// Offset in the file of the frame that contains the change-set.
    pub offset: u64,
    /// Length of this frame in bytes, without the zeros after it.
    pub length: u64,
    /// The change-set.
    pub change_set: ChangeSet,
}

/// Contents of a manifest file.
#[derive(Clone, Debug)]
pub struct ManifestDump {
    /// Identity of the directory.
    pub identity: Identity,
    /// Name of the file.
    pub file: String,
    /// The change-sets, oldest first. The first one contains the whole state at that point.
    pub change_sets: Vec<LoggedChangeSet>,
    /// State after all change-sets.
    pub state: ManifestState,
    /// An incomplete change-set at the end. A running node may be writing it at this moment.
    pub torn_tail: Option<TornTail>,
}

/// Reads the manifest of a data directory.
///
/// # Errors
/// Those of [`crate::Manifest::open`].
pub fn dump_manifest(vfs: &dyn Vfs, dir: &Path) -> Result<ManifestDump, ManifestError> {
    let mut number = files::read_current(vfs, dir)?;
    let mut attempt = 1;
    let file = loop {
        match files::open_named(vfs, dir, number) {
            Ok(file) => break file,
            Err(e) => {
                // A running node may have replaced the manifest after `CURRENT` was read. Then `CURRENT`
                // names another one now.
                let current_number = files::read_current(vfs, dir)?;
                if current_number == number || attempt == ATTEMPTS {
                    return Err(e);
                }
                number = current_number;
                attempt += 1;
            }
        }
    };
    let mut change_sets = Vec::new();
    let scan = scan(&*file, |frame| {
        let (offset, length) = (frame.offset, frame.bytes.len() as u64);
        change_sets.push(LoggedChangeSet { offset, length, change_set: frame.set });
        Ok(())
    })?;
    Ok(ManifestDump {
        identity: scan.state.identity.clone(),
        file: manifest_name(number),
        change_sets,
        state: scan.state,
        torn_tail: scan.torn,
    })
}

impl ManifestDump {
    /// Returns the state after the change-set with this number; `None` if the file does not contain it.
    ///
    /// # Errors
    /// The change-sets contradict each other. This never happens if [`dump_manifest`] read them.
    pub fn state_at(&self, number: u64) -> Result<Option<ManifestState>, InvalidEdit> {
        let mut state = ManifestState::default();
        for recorded in &self.change_sets {
            if recorded.change_set.number > number {
                break;
            }
            state.apply(&recorded.change_set)?;
        }
        Ok((number > 0 && state.number == number).then_some(state))
    }
}

/// Result of reading the best manifest of a directory.
#[derive(Clone, Debug)]
pub struct SalvagedManifest {
    /// Name of the manifest file; `None` if no manifest has a readable change-set.
    pub file: Option<String>,
    /// State after the change-sets of this file, up to the first unreadable one.
    pub state: ManifestState,
    /// True if the whole file is readable, apart from a torn last change-set. The last change-sets may still
    /// be missing. Only the log can prove that, because its groups contain numbers of change-sets.
    pub is_whole: bool,
    /// Damage of this manifest, of `CURRENT`, and of other manifests.
    pub problems: Vec<Problem>,
}

/// Manifest file, as far as it is readable.
struct Candidate {
    /// File number.
    number: u64,
    /// State up to the first damage.
    state: ManifestState,
    /// True if the file has no damage.
    is_whole: bool,
}

/// Returns the file number of the manifest that `CURRENT` names.
///
/// # Errors
/// `CURRENT` is missing, damaged or unreadable.
#[doc(hidden)]
pub fn current_manifest(vfs: &dyn Vfs, dir: &Path) -> Result<u64, ManifestError> {
    files::read_current(vfs, dir)
}

/// Reads the manifest that `CURRENT` names. If that one is missing, damaged or outdated, reads the manifest with the
/// latest readable change-set.
///
/// # Errors
/// `Io` if the directory cannot be listed or a file cannot be read; `Newer`.
pub fn salvage_manifest(vfs: &dyn Vfs, dir: &Path) -> Result<SalvagedManifest, ManifestError> {
    let mut problems = Vec::new();
    let named_by_current = match files::read_current(vfs, dir) {
        Ok(number) => Some(number),
        Err(error @ (ManifestError::Io(_) | ManifestError::Newer { .. })) => return Err(error),
        Err(error) => {
            let why = match error {
                ManifestError::Corruption { why, .. } => why,
                _ => "missing".to_owned(),
            };
            problems.push(Problem { file: CURRENT.into(), why });
            None
        }
    };
    let mut candidates = Vec::new();
    for entry in vfs.list(dir)? {
        let Some(FileName::Manifest(number)) = names::parse(&entry.name).filter(|_| !entry.is_dir) else {
            continue;
        };
        let (state, damage) = read_up_to_damage(vfs, dir, number)?;
        if let Some(why) = &damage {
            problems.push(Problem { file: entry.name, why: why.clone() });
        }
        candidates.push(Candidate { number, state, is_whole: damage.is_none() });
    }
    let is_missing = |number: &u64| candidates.iter().all(|candidate| candidate.number != *number);
    if let Some(number) = named_by_current.filter(is_missing) {
        let why = format!("it names {}, which is missing", manifest_name(number));
        problems.push(Problem { file: CURRENT.into(), why });
    }
    // No change-set is appended to a manifest before `CURRENT` names it. So a later one shows that `CURRENT` is outdated.
    let named = candidates.iter().find(|candidate| named_by_current == Some(candidate.number));
    let is_outdated = named.is_some_and(|named| {
        let continues = |other: &Candidate| {
            other.state.identity.incarnation == named.state.identity.incarnation
                && other.state.number > named.state.number
        };
        candidates.iter().any(|other| other.number > named.number && continues(other))
    });
    if is_outdated {
        problems.push(Problem { file: CURRENT.into(), why: "it names a manifest that was replaced".into() });
    }
    let named_by_current = named_by_current.filter(|_| !is_outdated);
    // The manifest that `CURRENT` names wins if it is whole. Otherwise, the one with the latest change-set
    // wins. If two manifests end with the same change-set, a whole manifest wins, and then the newer file.
    let best = candidates.into_iter().max_by_key(|candidate| {
        let Candidate { number, state, is_whole } = candidate;
        (*is_whole && named_by_current == Some(*number), state.number, *is_whole, *number)
    });
    Ok(match best.filter(|best| best.state.number > 0) {
        Some(Candidate { number, state, is_whole }) => {
            SalvagedManifest { file: Some(manifest_name(number)), state, is_whole, problems }
        }
        None => SalvagedManifest { file: None, state: ManifestState::default(), is_whole: false, problems },
    })
}

/// Returns the state of a manifest, and the damage at which reading stopped.
fn read_up_to_damage(
    vfs: &dyn Vfs,
    dir: &Path,
    number: u64,
) -> Result<(ManifestState, Option<String>), ManifestError> {
    let file = vfs.open_read(&dir.join(manifest_name(number)), IoMode::Buffered)?;
    let mut sets: Vec<ChangeSet> = Vec::new();
    let read = scan(&*file, |frame| {
        sets.push(frame.set);
        Ok(())
    });
    match read {
        Ok(scan) => Ok((scan.state, None)),
        Err(ManifestError::Corruption { offset, why, .. }) => {
            let mut state = ManifestState::default();
            // Cannot fail: `scan` has applied the same change-sets in the same order.
            let _ = sets.iter().try_for_each(|set| state.apply(set));
            Ok((state, Some(format!("offset {offset}: {why}"))))
        }
        Err(error) => Err(error),
    }
}
