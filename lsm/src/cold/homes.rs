//! Homes in an object store, with their holds and claims. Also gives a copied directory objects of its own.
//!
//! ```text
//! HOME/OBJECT        a cold file
//! HOME/holds/NAME    objects that a checkpoint or a copy needs
//! HOME/claims/N      sign of life of the directory that uses the home
//! ```

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::Ordering;

use kv_disks::SEE_DISK_LIST;
use kv_manifest::object_names::{holds_folder, home_name, object_name, parse_number};
use kv_manifest::{ManifestState, names, replace_file};
use kv_vfs::{ObjectError, Objects, Patience, frame, planted_bug, varint};

use super::access::{if_found, wrong_answer};
use super::on_disks::copy_objects_on_disks;
use super::state::ColdState;
use super::stub::Stub;
use crate::error::StoreError;

/// Limit for the length of a hold in bytes: four million objects.
const HOLD_BYTES_MAX: u32 = 64 << 20;

/// Objects that their home must not delete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColdHold {
    /// Name of the hold.
    pub name: String,
    /// Owner of the hold, for people.
    pub note: String,
    /// The objects.
    pub objects: Vec<u128>,
}

/// Folder with the objects of one data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColdHome {
    /// Number of the directory.
    pub home: u64,
    /// Number of objects.
    pub objects: u64,
    /// Length of the objects in bytes.
    pub bytes: u64,
    /// Number of holds.
    pub holds: u64,
}

fn claims_folder(home: u64) -> String {
    format!("{}/claims", home_name(home))
}

pub(super) fn claim_name(home: u64, claim: u64) -> String {
    format!("{}/{claim:016x}", claims_folder(home))
}

/// Returns the objects in a home, with their lengths. Leaves out all other names.
pub(super) fn list_objects(objects: &dyn Objects, home: u64) -> Result<Vec<(u128, u64)>, ObjectError> {
    let listed = objects.list(&home_name(home))?.into_iter();
    Ok(listed.filter_map(|entry| parse_number(&entry.name, 32).zip(entry.bytes)).collect())
}

pub(super) fn list_claims(objects: &dyn Objects, home: u64) -> Result<Vec<u64>, ObjectError> {
    let listed = objects.list(&claims_folder(home))?.into_iter();
    Ok(listed.filter_map(|entry| Some(parse_number(&entry.name, 16)? as u64)).collect())
}

impl ColdHold {
    /// Writes the hold into a home. Durable on return.
    pub(super) fn write(&self, objects: &dyn Objects, home: u64) -> Result<(), ObjectError> {
        let (mut payload, mut bytes) = (Vec::new(), Vec::new());
        varint::put_bytes(&mut payload, self.note.as_bytes());
        payload.extend(self.objects.iter().flat_map(|object| object.to_le_bytes()));
        frame::encode(&payload, &mut bytes);
        objects.put(&format!("{}/{}", holds_folder(home), self.name), &bytes)
    }

    fn decode(name: &str, bytes: &[u8]) -> Option<Self> {
        let (payload, _) = frame::decode(bytes, HOLD_BYTES_MAX).ok()?;
        let (note, rest) = varint::get_bytes(payload)?;
        let (objects, []) = rest.as_chunks() else { return None };
        let objects = objects.iter().copied().map(u128::from_le_bytes).collect();
        Some(Self { name: name.into(), note: String::from_utf8_lossy(note).into(), objects })
    }
}

/// Returns the holds in a home.
///
/// # Errors
/// The object store fails, or a hold is damaged.
pub fn holds(objects: &dyn Objects, home: u64) -> Result<Vec<ColdHold>, StoreError> {
    let (folder, mut holds) = (holds_folder(home), Vec::new());
    for entry in objects.list(&folder)? {
        let (name, range) =
            (format!("{folder}/{}", entry.name), 0..entry.bytes.unwrap_or(0).clamp(1, HOLD_BYTES_MAX.into()));
        // `None`: the hold was released since the listing.
        let Some(bytes) = if_found(objects.get(&name, range, Patience::Background))? else { continue };
        let why = "the hold is damaged, so no object is deleted; if this lasts, release the hold";
        holds.push(ColdHold::decode(&entry.name, &bytes).ok_or_else(|| wrong_answer(objects, &name, why))?);
    }
    Ok(holds)
}

/// Removes a hold, so that its home may delete the objects.
///
/// # Errors
/// [`StoreError::Invalid`] if there is no such hold; a failure of the object store.
pub fn release_hold(objects: &dyn Objects, home: u64, name: &str) -> Result<(), StoreError> {
    let folder = holds_folder(home);
    if !objects.list(&folder)?.iter().any(|entry| entry.name == name) {
        return Err(StoreError::Invalid(format!("{folder} has no hold {name:?}")));
    }
    Ok(objects.delete(&format!("{folder}/{name}"))?)
}

/// Removes the claim of a clone that will never run again, so that the home deletes objects again.
///
/// # Errors
/// [`StoreError::Invalid`] if there is no such claim; a failure of the object store.
pub fn release_claim(objects: &dyn Objects, home: u64, claim: u64) -> Result<(), StoreError> {
    if !list_claims(objects, home)?.contains(&claim) {
        return Err(StoreError::Invalid(format!("there is no claim {}", claim_name(home, claim))));
    }
    Ok(objects.delete(&claim_name(home, claim))?)
}

/// Returns all homes in an object store.
///
/// # Errors
/// The object store fails.
pub fn homes(objects: &dyn Objects) -> Result<Vec<ColdHome>, StoreError> {
    let describe = |home: u64| {
        let (listed, holds) = (list_objects(objects, home)?, objects.list(&holds_folder(home))?.len() as u64);
        Ok(ColdHome {
            home,
            objects: listed.len() as u64,
            bytes: listed.iter().map(|(_, bytes)| bytes).sum(),
            holds,
        })
    };
    list_homes(objects)?.into_iter().map(describe).collect()
}

fn list_homes(objects: &dyn Objects) -> Result<Vec<u64>, ObjectError> {
    let folders = objects.list("")?.into_iter().filter(|entry| entry.bytes.is_none());
    Ok(folders.filter_map(|entry| Some(parse_number(&entry.name, 16)? as u64)).collect())
}

/// Returns name and length of the first one of these objects that any home has. Copies of an object have its number.
/// Looks in `own_homes` first.
pub(super) fn find_object(
    objects: &dyn Objects,
    wanted: impl Iterator<Item = u128>,
    own_homes: &BTreeSet<u64>,
) -> Result<Option<(String, u64)>, ObjectError> {
    let mut homes = list_homes(objects)?;
    homes.sort_by_key(|home| !own_homes.contains(home));
    for name in wanted.flat_map(|object| homes.iter().map(move |home| object_name(*home, object))) {
        if let Some(bytes) = if_found(objects.size(&name))? {
            return Ok(Some((name, bytes)));
        }
    }
    Ok(None)
}

/// Deletes the home of a directory that will never be used again. Returns the number of its objects.
///
/// # Errors
/// [`StoreError::Invalid`] if the home has a hold; a failure of the object store.
pub fn delete_home(objects: &dyn Objects, home: u64) -> Result<u64, StoreError> {
    if let Some(hold) = objects.list(&holds_folder(home))?.first() {
        let (home, hold) = (home_name(home), &hold.name);
        return Err(StoreError::Invalid(format!(
            "the home {home} has the hold {hold}: a checkpoint or a copy needs its objects; release the hold first"
        )));
    }
    let listed = list_objects(objects, home)?;
    listed.iter().try_for_each(|(object, _)| objects.delete(&object_name(home, *object)))?;
    list_claims(objects, home)?.into_iter().try_for_each(|claim| objects.delete(&claim_name(home, claim)))?;
    Ok(listed.len() as u64)
}

impl ColdState {
    /// Copies the objects of stubs that name another home into the own one, and writes these stubs anew. No file may be
    /// open. After an error or a crash, the next call continues.
    pub(crate) fn adopt_objects(&mut self) -> Result<(), StoreError> {
        let (files, home) = (&self.files, self.home);
        let stubs = files.all().into_iter().filter_map(|file| Some((file.number, file.stub.clone().ok()?)));
        let foreign: Vec<(u64, Stub)> =
            stubs.filter(|(_, stub)| stub.home != home && files.is_enabled()).collect();
        let mut postponed = BTreeSet::new();
        let old_homes: BTreeSet<u64> = foreign.iter().map(|(_, stub)| stub.home).collect();
        if let Some(disks) = &files.disks {
            old_homes.iter().for_each(|old_home| disks.recognize_home(*old_home));
        }
        for old_home in old_homes {
            if planted_bug::is("copy deletes objects of its original") {
                self.home = old_home;
                return Ok(());
            }
            let stubs: Vec<&Stub> =
                foreign.iter().map(|(_, stub)| stub).filter(|s| s.home == old_home).collect();
            match &files.disks {
                Some(disks) => postponed.extend(copy_objects_on_disks(self, disks, &stubs, old_home)),
                None => self.copy_objects(&stubs, old_home)?,
            }
        }
        // The stubs come last: while one names the old home, the next start removes a hold that a crash has left.
        for (number, stub) in foreign.into_iter().filter(|(_, stub)| !postponed.contains(&stub.object)) {
            let mut own = stub;
            own.home = home;
            // The new file replaces the name only. A checkpoint may have a link to the old one.
            let contents = own.with_body_of(&*files.vfs, &files.dir, number)?;
            replace_file(&*files.vfs, &files.dir, &names::stub_name(number), &contents)?;
            files.insert(number, own.object, Ok(own), own.bytes);
        }
        Ok(())
    }

    /// Asks for an object that does not exist. Any answer of the store shows that it works.
    pub(crate) fn probe(&self, patience: Patience) -> Result<(), StoreError> {
        if_found(self.files.access.get(&claim_name(self.home, 0), 0..1, patience))?;
        Ok(())
    }

    /// Reads one byte of an object, if there is one: a store that refuses reads may still answer that an object is missing.
    pub(super) fn probe_reads(&self) -> Result<(), StoreError> {
        let file = self.files.all().into_iter().find(|file| !file.is_lost.load(Ordering::Relaxed));
        let Some(file) = file else { return self.probe(Patience::Client) };
        if_found(self.files.access.get(&file.object_name(self.home), 0..1, Patience::Client))?;
        Ok(())
    }

    /// Writes a hold for the cold files of a checkpoint in `dir`, if it has any. If that fails, deletes the files in `dir`:
    /// they are no store, and their links would keep disk space.
    pub(crate) fn hold_for_checkpoint(&self, state: &ManifestState, dir: &Path) -> Result<(), ObjectError> {
        self.write_checkpoint_hold(state, dir).inspect_err(|_| {
            let listed = self.files.vfs.list(dir).unwrap_or_default().into_iter();
            let of_store = listed.filter(|entry| names::is_own(&entry.name));
            of_store.for_each(|entry| self.files.discard(&dir.join(entry.name)));
        })
    }

    fn write_checkpoint_hold(&self, state: &ManifestState, dir: &Path) -> Result<(), ObjectError> {
        let objects: Vec<u128> = state.cold.files().map(|(_, object)| object).collect();
        if objects.is_empty() {
            return Ok(());
        }
        let mut files = state.cold.files().filter_map(|(number, _)| self.files.get(number));
        if let Some(lost) = files.find(|file| file.is_lost.load(Ordering::Relaxed)) {
            let advice = if self.files.disks.is_some() {
                &format!("{SEE_DISK_LIST}, and wait for the disk or the refill")
            } else {
                "see `kvadmin cold status`, and check cold.url"
            };
            let why = format!("it is missing, so the checkpoint could not start; {advice}");
            return Err(wrong_answer(&self.files.access, &lost.object_name(self.home), &why));
        }
        let name = format!("checkpoint-{:016x}", self.random() as u64);
        ColdHold { name, note: format!("checkpoint in {}", dir.display()), objects }
            .write(&self.files.access, self.home)
    }

    /// Returns the hold for a copy of these objects, and the objects of damaged stubs, which it names, too.
    pub(super) fn begin_copy(&self, stubs: &[&Stub], old_home: u64) -> (ColdHold, Vec<u128>) {
        tracing::info!(
            "this directory is a copy: copying {} objects from the home {}",
            stubs.len(),
            home_name(old_home)
        );
        // A damaged stub does not name its home. A recall of its file needs the object in the own one.
        let damaged = self.files.all().into_iter().filter(|file| file.stub.is_err());
        let of_damaged: Vec<u128> = damaged.map(|file| file.object).collect();
        let hold = ColdHold {
            name: format!("copy-{}", home_name(self.home)),
            note: format!("copy of the directory in {}", self.files.dir.display()),
            objects: stubs.iter().map(|stub| stub.object).chain(of_damaged.clone()).collect(),
        };
        (hold, of_damaged)
    }

    fn copy_objects(&self, stubs: &[&Stub], old_home: u64) -> Result<(), StoreError> {
        let objects = &self.files.access;
        let home = self.home;
        let (hold, of_damaged) = self.begin_copy(stubs, old_home);
        hold.write(objects, old_home)?;
        for object in of_damaged {
            if_found(objects.copy(&object_name(old_home, object), &object_name(home, object)))?;
        }
        let mut missing = None;
        for stub in stubs {
            let (from, to) = (stub.object_name(), object_name(home, stub.object));
            let is_copied = || Ok::<_, ObjectError>(if_found(objects.size(&to))? == Some(stub.bytes));
            if !is_copied()? && (if_found(objects.copy(&from, &to))?.is_none() || !is_copied()?) {
                missing = Some(from);
                break;
            }
        }
        objects.delete(&format!("{}/{}", holds_folder(old_home), hold.name))?;
        missing.map_or(Ok(()), |name| {
            Err(StoreError::Damaged(format!(
                "this directory is a copy, and the object {}/{name} of its original is missing: check cold.url, use a \
                 newer copy, or save the other values with `kvadmin repair`",
                objects.url()
            )))
        })
    }
}
