//! Number of tested states.

/// Number of tested crashes and states.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// Operations of workloads at which the power was cut.
    pub operations: u64,
    /// States of the disk that were compared with the model. Equal states of one operation are opened only once.
    pub states: u64,
    /// States that were left by a second crash, during recovery. `states` includes them.
    pub recoveries: u64,
}

impl Figures {
    /// Adds other figures.
    pub fn add(&mut self, other: &Self) {
        self.operations += other.operations;
        self.states += other.states;
        self.recoveries += other.recoveries;
    }

    /// Returns the growth since the earlier figures `before`.
    pub(super) fn since(&self, before: &Self) -> Self {
        Self {
            operations: self.operations - before.operations,
            states: self.states - before.states,
            recoveries: self.recoveries - before.recoveries,
        }
    }
}

impl std::fmt::Display for Figures {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { operations, states, recoveries } = self;
        write!(
            f,
            "{operations} operations, {states} crash states, {recoveries} of them crashes during recovery"
        )
    }
}
