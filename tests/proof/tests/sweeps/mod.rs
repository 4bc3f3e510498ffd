//! Faults at the file operations of whole workloads, and damage to their files.

mod corruption;
mod crash;
mod damage;
mod errors;
mod healing;
