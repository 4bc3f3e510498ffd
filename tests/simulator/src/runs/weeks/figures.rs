//! Figures of a run, and their goals.

use std::fmt::Debug;
use std::ops::RangeBounds;

/// Prints each figure, and remembers those that miss their goals.
#[derive(Default)]
pub struct WeekFigures {
    missed: Vec<String>,
}

impl WeekFigures {
    pub fn note(&mut self, name: &str, value: f64, goal: impl RangeBounds<f64> + Debug) {
        let line = format!("{name:<68} {value:>8.2}   goal: {goal:?}");
        println!("{line}");
        if !goal.contains(&value) {
            self.missed.push(line);
        }
    }

    pub fn assert_goals(&self) {
        assert!(self.missed.is_empty(), "missed goals:\n{}", self.missed.join("\n"));
    }
}
