//! Interfaces between kvnode and the operating system: files, object stores, clocks and background execution.
//!
//! All access to a data directory uses [`Vfs`] and [`File`]. All access to the time uses [`Clock`], and all
//! background work uses [`Executor`]. So the same engine runs on a real disk with threads, or in a
//! deterministic simulation, with a disk in memory that loses unsynced data in a crash.
//!
//! This crate does not depend on segments or tables. It also has the two encodings that all file formats use,
//! [`frame`] and [`varint`], and [`Histogram`] for the statistics of all layers.

mod aligned_buf;
#[doc(hidden)]
pub mod denial;
mod dirs;
mod encoding;
pub mod exec;
pub mod file;
mod histogram;
mod objects;
mod open_files;
mod owner;
pub mod planted_bug;
pub mod real;
mod reopening;
mod reserve;
mod testing;
mod wrappers;

pub use aligned_buf::AlignedBuf;
pub use dirs::{create_dir, is_inside, resolved};
pub use exec::{
    Clock, Executor, Latch, ManualClock, Step, SystemClock, ThreadExecutor, Worker, WorkerHandle, Yielder,
    abort_on_panic, write_last_message, write_or_give_up,
};
#[doc(hidden)]
pub use file::RecordRead;
pub use file::{
    DirEntry, DirLock, File, FileIdentity, FileSystem, IoMode, LockError, Space, Vfs, data_lost,
    is_bad_sector, is_link_impossible, refuses_to_wait, without_waiting,
};
#[doc(hidden)]
pub use file::{is_exhausted, is_missing_object, object_missing, reads_ahead, with_read_ahead};
pub use histogram::{Histogram, HistogramCounts};
pub use objects::{
    OBJECT_PART_BYTES, ObjectEntry, ObjectError, ObjectErrorKind, ObjectUpload, Objects, Patience,
};
pub use open_files::{Hashes, OpenFiles, SharedFile};
pub use real::RealVfs;
#[doc(hidden)]
pub use reopening::ReopeningVfs;
pub use reserve::{Reserve, ReserveVfs, is_full};
pub use testing::crash::Survival;
pub use testing::disk::Op;
pub use testing::fault::{FaultVfs, OpKind};
pub use testing::mem::{MemVfs, PendingOperation};
pub use testing::mem_objects::{MemObjects, ObjectFaults, ObjectService};
#[doc(hidden)]
pub use testing::mount::MountVfs;
pub use testing::stepped::SteppedExecutor;
pub use wrappers::{CountingVfs, RemovalVfs, Tally};

/// Frames with a checksum: `[payload length u32][crc32 u32 of the length's bytes and the payload][payload]`.
pub mod frame {
    pub use crate::encoding::{FrameError, HEADER, decode, encode};
}

/// Varints (LEB128): integers with seven bits a byte, least significant first.
pub mod varint {
    pub use crate::encoding::{
        MAX_BYTES, get, get_bytes, get_difference, len, put, put_bytes, put_difference,
    };
}

/// File system that injects faults into the operations of another one.
pub mod fault {
    pub use crate::testing::fault::{BlockedSync, Fault, FaultVfs, Rule, Times};
}

/// File system in memory that simulates power losses.
pub mod mem {
    pub use crate::testing::crash::Survival;
    pub use crate::testing::disk::POWER_LOSS;
    pub use crate::testing::mem::{MemVfs, PendingOperation};
}

/// Unit of direct I/O and of every aligned structure on disk, in bytes.
///
/// To change a part of a sector, a device may rewrite the whole sector, and lose all of it in a power
/// failure. So data that must survive this never shares a block with data that is written later.
pub const BLOCK: usize = 4096;
