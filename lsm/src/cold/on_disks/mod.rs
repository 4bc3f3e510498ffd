//! Value disks as a storage tier.
//!
//! Invariants
//! 1. No failure of a disk sets a failure of the whole store, or lists a file as damaged.
//! 2. Puts leave so much space in the data directory that the collector can work when all disks are full.

mod adoption;
mod collection;
mod deleter;
mod missing;
pub(super) mod read;
mod space;
pub(super) mod state;
mod tier;

pub(super) use adoption::copy_objects_on_disks;
pub(crate) use collection::collect_on_request;
pub(crate) use deleter::AnnouncedHold;
pub use missing::missing;
pub(crate) use space::SetSpace;
pub use space::put_margin;
pub(super) use space::takes_objects;
pub use state::MissingFiles;
pub(super) use tier::ValueDisks;
