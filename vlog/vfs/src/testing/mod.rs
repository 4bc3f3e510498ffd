//! Test doubles, for tests and simulations.
//!
//! - [`MemVfs`](mem::MemVfs): file system in memory. It can return the state that a power loss or a kill of the process
//!   would leave.
//! - [`FaultVfs`](fault::FaultVfs): file system that makes chosen operations of another one fail.
//! - [`MountVfs`](mount::MountVfs): tree of several file systems, which can be mounted and unmounted.
//! - [`MemObjects`](mem_objects::MemObjects): object store in memory, with seeded faults.
//! - [`SteppedExecutor`](stepped::SteppedExecutor): runs all workers on one thread, with simulated time.

mod content;
pub(crate) mod crash;
pub(crate) mod disk;
pub(crate) mod fault;
pub(crate) mod mem;
mod mem_file;
pub(crate) mod mem_objects;
pub(crate) mod mount;
pub(crate) mod stepped;

/// Time after which a test stops waiting for a call of another thread.
const WAIT_MAX: std::time::Duration = std::time::Duration::from_secs(300);
