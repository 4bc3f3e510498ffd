//! Tests of the whole crate, one file per subject.

mod coding;
mod cold;
mod crash;
mod current;
mod directory;
mod document;
mod faults;
mod log;
mod make;
mod rules;
mod script;
mod torn;
