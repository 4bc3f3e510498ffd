//! What a large store costs. Each figure is printed beside its goal.
//!
//! - [`model`]: a store with as many files and tables as one of 10 TB, but with short ones; `versions.rs` adds buckets with
//!   versions;
//! - [`value_disks`]: a store with as many cold files as one of 100 TB;
//! - [`slow_disk`]: files of their real size, on a disk with one head.

mod disk;
mod gets;
mod history;
pub mod model;
pub mod slow_disk;
pub mod value_disks;
mod versions;

use std::fmt;

/// A measured number, and its goal.
#[derive(Clone, Debug)]
pub struct ScaleFigure {
    name: &'static str,
    value: f64,
    goal: Goal,
}

#[derive(Clone, Copy, Debug)]
enum Goal {
    None,
    AtMost(f64),
    AtLeast(f64),
    /// An upper limit that holds only for a release build of the full size, on an idle machine.
    MachineAtMost(f64),
}

impl ScaleFigure {
    fn new(name: &'static str, value: f64, goal: Goal) -> Self {
        Self { name, value, goal }
    }

    /// Returns true unless the figure misses its goal.
    #[must_use]
    pub fn meets_goal(&self) -> bool {
        match self.goal {
            Goal::None => true,
            Goal::AtMost(max) | Goal::MachineAtMost(max) => self.value <= max,
            Goal::AtLeast(min) => self.value >= min,
        }
    }

    /// Returns true if the figure is the same on each machine and in each build.
    #[must_use]
    pub fn is_counted(&self) -> bool {
        !matches!(self.goal, Goal::MachineAtMost(_))
    }
}

impl fmt::Display for ScaleFigure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let decimals = if self.value.fract() == 0.0 || self.value >= 100.0 { 0 } else { 3 };
        write!(f, "{:<64}{:>12.decimals$}", self.name, self.value)?;
        match self.goal {
            Goal::None => Ok(()),
            Goal::AtMost(max) | Goal::MachineAtMost(max) => write!(f, "  at most {max}"),
            Goal::AtLeast(min) => write!(f, "  at least {min}"),
        }?;
        if self.meets_goal() { Ok(()) } else { f.write_str("  MISSED") }
    }
}

/// Receives each figure as soon as it is measured.
pub type Report<'a> = &'a mut dyn FnMut(ScaleFigure);

/// Returns a key for each number. Neighbouring numbers get distant keys.
fn random_key(number: u64) -> bytes::Bytes {
    xxhash_rust::xxh3::xxh3_64(&number.to_le_bytes()).to_be_bytes().to_vec().into()
}
