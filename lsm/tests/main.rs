//! Integration tests of the engine. They are one program, so that they are linked once and share the processors.

mod compaction;
mod disks;
mod engine;
mod extras;
mod gc;
mod model;
mod reads;
mod repair;
mod snapshot;
mod value_disks;
