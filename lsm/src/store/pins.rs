//! Pins keep obsolete files on the disk while a reader may still need them.
//!
//! Each view of the tree has a pin. A reader that releases the view, but reads values later, keeps a clone
//! of the pin. The pins form a chain. When files become obsolete, they are attached to the current pin, and
//! later views get a new pin. Each pin keeps the next one alive. So a file is deleted after the last user of
//! its pin, and of all earlier pins, has ended.
//!
//! Owners that keep a pin for long register their kind ([`PinOwner`]), so that reports can say why a file still
//! exists. A download keeps no pin, but only the files of its value ([`crate::HeldValue`]). Backups and transfers exchange
//! their pin for a hold (`holds.rs`).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use kv_vlog::{FileUsers, Vlog};
use parking_lot::{Mutex, MutexGuard};

use super::holds::SegmentHolds;

/// Reference that keeps obsolete files from being deleted.
#[derive(Clone, Debug, Default)]
pub struct Pin {
    link: Arc<PinLink>,
    /// All clones share the registration, so they count as one owner.
    _registration: Option<Arc<PinOwnerGuard>>,
}

/// Kind of owner that keeps files for longer than one read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PinOwner {
    /// A scan or an iterator.
    Iterator,
    /// An export of the whole state, for example to a follower.
    Export,
    /// A checkpoint that is being made.
    Checkpoint,
    /// A GC job that reads its files.
    Collection,
}

impl PinOwner {
    /// Returns the name of the kind, for people.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Iterator => "scans or iterators",
            Self::Export => "exports or transfers",
            Self::Checkpoint => "checkpoints",
            Self::Collection => "collections",
        }
    }
}

/// Number of owners, by pin and kind.
type OwnerCounts = Arc<Mutex<BTreeMap<(u64, PinOwner), usize>>>;

/// Registers an owner of a pin until it is dropped.
#[derive(Debug)]
struct PinOwnerGuard {
    owners: OwnerCounts,
    /// Key of the owner in `owners`: number of the pin, and kind.
    key: (u64, PinOwner),
}

impl Drop for PinOwnerGuard {
    fn drop(&mut self) {
        let mut owners = self.owners.lock();
        if let Some(count) = owners.get_mut(&self.key) {
            *count -= 1;
            if *count == 0 {
                owners.remove(&self.key);
            }
        }
    }
}

#[derive(Debug, Default)]
struct PinLink {
    /// Position of the pin in the chain.
    number: u64,
    /// Shared by all pins of the chain.
    owners: OwnerCounts,
    /// Shared by all pins of the chain, too.
    holds: Arc<SegmentHolds>,
    /// Set once: the next pin, and the deletions that wait for this pin.
    after: OnceLock<(Vec<Arc<PendingDeletion>>, Pin)>,
}

/// Locations of values that the manifest no longer names. When a `PendingDeletion` is dropped, it releases
/// the locations, and recycles or deletes the file. It is created only after the change-set that removed the
/// locations is durable.
#[derive(Debug)]
pub(crate) struct PendingDeletion {
    log: Arc<Vlog>,
    /// Pairs of a segment and the number of the file that held its values.
    locations: Vec<(u64, u64)>,
    /// The file to delete; `None` if values of other segments are still in it.
    file: Option<ObsoleteFile>,
    obsolete_files: ObsoleteFiles,
}

/// A file that is deleted after its last read.
#[derive(Debug)]
pub(crate) struct ObsoleteFile {
    pub path: PathBuf,
    pub number: u64,
    pub bytes: u64,
}

/// Obsolete files that a reader may still use, by file number. Clones share the list.
#[derive(Clone, Debug, Default)]
pub(crate) struct ObsoleteFiles(Arc<Mutex<BTreeMap<u64, Details>>>);

/// Details of an obsolete file.
#[derive(Clone, Debug)]
struct Details {
    /// Segments whose values were in the file.
    segments: Vec<u64>,
    bytes: u64,
    /// Number of the last pin that keeps the file; `None` after that pin has ended.
    pin: Option<u64>,
    /// Readers that have the file itself, and so keep it without a pin.
    users: FileUsers,
}

/// An obsolete file that is not deleted yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PinnedFile {
    /// Number of the file.
    pub file: u64,
    /// Segments whose values were in the file when it became obsolete; ascending.
    pub segments: Vec<u64>,
    /// Approximate length in bytes.
    pub bytes: u64,
    /// Kinds of owners that keep the file, each with the number of owners.
    pub by: Vec<(PinOwner, usize)>,
}

impl PinnedFile {
    /// Returns the owners as text.
    #[must_use]
    pub fn pinned_by(&self) -> String {
        let by = self.by.iter().map(|(owner, count)| format!("{} ({count})", owner.name()));
        // Reads do not register as owners, because they are short.
        if self.by.is_empty() { "a read".into() } else { by.collect::<Vec<_>>().join(", ") }
    }
}

impl ObsoleteFiles {
    /// Returns the files and the owners that keep them. `any_pin` is any pin of the chain: all share the list
    /// of owners.
    pub(crate) fn files(&self, any_pin: &Pin) -> Vec<PinnedFile> {
        let files = self.existing();
        let describe = |(file, Details { segments, bytes, pin, .. }): (&u64, &Details)| PinnedFile {
            file: *file,
            segments: segments.clone(),
            bytes: *bytes,
            by: pin
                .map(|pin| any_pin.owners_up_to(pin, any_pin.holds().owners_of(segments)))
                .unwrap_or_default(),
        };
        files.iter().map(describe).collect()
    }

    /// Returns the total length of the files.
    pub(crate) fn bytes(&self) -> u64 {
        self.existing().values().map(|details| details.bytes).sum()
    }

    /// Returns the total length of those of these files that are obsolete. The caller keeps them.
    pub(crate) fn bytes_of(&self, numbers: impl Iterator<Item = u64>) -> u64 {
        let files = self.0.lock();
        numbers.filter_map(|number| files.get(&number)).map(|details| details.bytes).sum()
    }

    /// Returns the number of held values for each file that has any.
    pub(crate) fn holders(&self) -> BTreeMap<u64, usize> {
        let files = self.0.lock();
        let holders = files.iter().map(|(file, details)| (*file, details.users.holders()));
        holders.filter(|(_, count)| *count > 0).collect()
    }

    /// Locks the list, and removes the files that are deleted.
    fn existing(&self) -> MutexGuard<'_, BTreeMap<u64, Details>> {
        let mut files = self.0.lock();
        files.retain(|_, details| details.pin.is_some() || details.users.any());
        files
    }
}

impl PendingDeletion {
    /// Prepares the release of these locations, and lists `file` as obsolete.
    pub(crate) fn new(
        log: &Arc<Vlog>,
        obsolete_files: &ObsoleteFiles,
        locations: Vec<(u64, u64)>,
        file: Option<ObsoleteFile>,
    ) -> Self {
        let segments_in = |file: u64| {
            let in_file = locations.iter().filter(|(_, old_file)| *old_file == file);
            let mut segments: Vec<u64> = in_file.map(|(segment, _)| *segment).collect();
            segments.sort_unstable();
            segments
        };
        if let Some(&ObsoleteFile { number, bytes, .. }) = file.as_ref() {
            let segments = segments_in(number);
            let users = segments.first().map(|segment| log.file_users(*segment, number)).unwrap_or_default();
            // `Pin::attach_deletions` sets the number of the pin.
            obsolete_files.0.lock().insert(number, Details { segments, bytes, pin: Some(0), users });
        }
        Self { log: log.clone(), locations, file, obsolete_files: obsolete_files.clone() }
    }
}

impl Pin {
    /// Attaches deletions to this pin, and returns the pin for later views. Must be called only once for each
    /// pin.
    pub(crate) fn attach_deletions(&self, deletions: Vec<PendingDeletion>) -> Pin {
        let PinLink { number, owners, holds, .. } = &*self.link;
        for deletion in &deletions {
            deletion.set_pin(*number);
        }
        let deletions: Vec<_> = deletions.into_iter().map(Arc::new).collect();
        let link = PinLink {
            number: number + 1,
            owners: owners.clone(),
            holds: holds.clone(),
            after: OnceLock::new(),
        };
        let next = Pin { link: Arc::new(link), _registration: None };
        let set = self.link.after.set((deletions.clone(), next.clone()));
        assert!(set.is_ok(), "a pin has only one successor");
        holds.delay(&deletions);
        next
    }

    /// Returns the deletions that wait for this pin.
    pub(crate) fn deletions(&self) -> impl Iterator<Item = &Arc<PendingDeletion>> {
        let links = std::iter::successors(self.link.after.get(), |(_, next)| next.link.after.get());
        links.flat_map(|(deletions, _)| deletions)
    }

    /// Returns the holds of the store.
    pub(crate) fn holds(&self) -> &Arc<SegmentHolds> {
        &self.link.holds
    }

    /// Returns the same pin, registered for an owner of this kind.
    pub(crate) fn registered_for(&self, owner: PinOwner) -> Pin {
        let PinLink { number, owners, .. } = &*self.link;
        let key = (*number, owner);
        *owners.lock().entry(key).or_default() += 1;
        let registration = PinOwnerGuard { owners: owners.clone(), key };
        Pin { link: self.link.clone(), _registration: Some(Arc::new(registration)) }
    }

    /// Ends this reference without I/O. If it was the last one, returns the pin: dropping that deletes files.
    pub(crate) fn release(self) -> Option<impl std::fmt::Debug + Send + use<>> {
        Arc::into_inner(self.link)
    }

    /// Returns the owners of this pin and all before it: they would keep a file that became obsolete now.
    pub(crate) fn all_owners(&self) -> Vec<(PinOwner, usize)> {
        self.owners_up_to(self.link.number, self.holds().owners())
    }

    /// Returns the owners of the pins up to the one with this number, and these owners of holds.
    fn owners_up_to(&self, last: u64, of_holds: Vec<PinOwner>) -> Vec<(PinOwner, usize)> {
        let mut counts: BTreeMap<PinOwner, usize> = BTreeMap::new();
        of_holds.into_iter().for_each(|owner| *counts.entry(owner).or_default() += 1);
        for ((number, owner), count) in &*self.link.owners.lock() {
            if *number <= last {
                *counts.entry(*owner).or_default() += count;
            }
        }
        counts.into_iter().collect()
    }
}

/// All pins are equal, so that items which contain a pin are compared by their other fields only.
impl PartialEq for Pin {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Pin {}

impl Drop for PinLink {
    fn drop(&mut self) {
        // Drop the chain in a loop. Recursion would overflow the stack, because a chain can have a million
        // pins.
        let mut after = self.after.take();
        while let Some((deletions, next)) = after {
            drop(deletions);
            after = Arc::into_inner(next.link).and_then(|mut link| link.after.take());
        }
    }
}

impl PendingDeletion {
    /// Returns the segments that lose a location.
    pub(crate) fn segments(&self) -> impl Iterator<Item = u64> {
        self.locations.iter().map(|(segment, _)| *segment)
    }

    /// Records the pin that keeps the file.
    fn set_pin(&self, pin: u64) {
        if let Some(file) = &self.file
            && let Some(details) = self.obsolete_files.0.lock().get_mut(&file.number)
        {
            details.pin = Some(pin);
        }
    }
}

impl Drop for PendingDeletion {
    fn drop(&mut self) {
        self.log.release_locations(&self.locations, self.file.as_ref().map(|file| &*file.path));
        if let Some(file) = &self.file
            && let Entry::Occupied(mut listed) = self.obsolete_files.0.lock().entry(file.number)
        {
            listed.get_mut().pin = None;
            if !listed.get().users.any() {
                listed.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of pins in the chain from `pin` on.
    fn chain_length(pin: &Pin) -> usize {
        1 + pin.link.after.get().map_or(0, |(_, next)| chain_length(next))
    }

    #[test]
    fn a_pin_keeps_all_that_come_after_it() {
        let first = Pin::default();
        let second = first.attach_deletions(Vec::new());
        let third = second.attach_deletions(Vec::new());
        let watch_second = Arc::downgrade(&second.link);
        let watch_third = Arc::downgrade(&third.link);
        drop((second, third));
        assert_eq!(chain_length(&first), 3);
        let again = first.clone();
        drop(first);
        assert!(watch_second.upgrade().is_some());
        drop(again);
        assert!(watch_second.upgrade().is_none() && watch_third.upgrade().is_none());
    }

    #[test]
    fn owners_of_earlier_pins_keep_later_files() {
        let first = Pin::default();
        let early = first.registered_for(PinOwner::Export);
        let second = first.attach_deletions(Vec::new());
        let late = (second.registered_for(PinOwner::Iterator), second.registered_for(PinOwner::Iterator));
        let again = late.0.clone();
        assert_eq!(second.owners_up_to(0, Vec::new()), [(PinOwner::Export, 1)]);
        assert_eq!(second.owners_up_to(1, Vec::new()), [(PinOwner::Iterator, 2), (PinOwner::Export, 1)]);
        drop(late);
        assert_eq!(
            second.owners_up_to(1, Vec::new()),
            [(PinOwner::Iterator, 1), (PinOwner::Export, 1)],
            "a clone counts as the same owner"
        );
        drop((early, again));
        assert_eq!(second.owners_up_to(1, Vec::new()), []);
    }

    #[test]
    fn dropping_a_long_chain_does_not_overflow_the_stack() {
        let first = Pin::default();
        let mut last = first.clone();
        for _ in 0..1_000_000 {
            last = last.attach_deletions(Vec::new());
        }
        drop(last);
        drop(first);
    }
}
