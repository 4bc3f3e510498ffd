//! Tests of the whole workspace. `end_to_end` is a program of its own, because its tests have deadlines.

mod compatibility;
mod decoders;
mod file_names;
mod layers;
mod planted;
mod time_limit;
