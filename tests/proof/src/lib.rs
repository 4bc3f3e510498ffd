//! Tests that the engine keeps acknowledged writes on disks that lose power, fail, or return damaged data.
//!
//! - [`crash`]: power loss at every mutating file operation, and again during recovery;
//! - [`corruption`]: damaged files: flipped bits, truncation, swapped sectors and files;
//! - [`node::damage`]: flipped bits together with all features of a node, its healing, restore and repair;
//! - [`errors`]: a failing file operation at every call site in the engine;
//! - [`cold`]: cold files, and faults of their object store, or of their value disks ([`shelf`]);
//! - [`scale`]: what a store with the files of 10 TB costs, and how a hard disk slows it;
//! - [`scenarios`]: faults that broke other systems, one test each.
//!
//! A [`crash::Subject`] is a program under test: the engine as a [`node`] uses it, or the [`embedded`]
//! database. Add each new engine operation to the `script.rs` of one of them, and to
//! [`crash::Subject::REQUIRED`].
//!
//! `docs/dev/testing.md` lists the guarantees, the faults and the commands.

pub mod allocator;
pub mod cold;
pub mod corruption;
pub mod coverage;
pub mod crash;
pub mod embedded;
pub mod errors;
pub mod full;
pub mod healing;
pub mod key_model;
pub mod leader;
mod lying_disk;
pub mod manifest_history;
pub mod node;
pub mod scale;
pub mod scenarios;
pub mod share;
pub mod shelf;
pub mod transfer;
pub mod values;
pub mod world;
