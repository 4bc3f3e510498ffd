//! Faults at the file operations of whole workloads, and damage to their files.

mod corruption;
mod crash;
mod errors;
mod healing;
