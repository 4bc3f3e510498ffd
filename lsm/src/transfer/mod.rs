//! Brings a replica up to date by sending only the values that it lacks, in rounds.
//!
//! ```text
//! survey    the sender names its values in key order; the receiver says which it lacks
//! choice    the sender keeps the lacking values of its oldest files, up to a limit
//! fill      it sends these in the order of its files; the receiver stages them in batches
//! adoption  if none was left out, it lists all versions; the receiver writes tables that point to its own values
//! install   one change-set replaces the state, as for a snapshot
//! ```
//!
//! The receiver's *staged runs* are the only record of progress: tables that map the name of a value to its pointer. They
//! depend on no sender, so a transfer continues after restarts and elections.
//!
//! Invariants
//! 1. Staged runs keep their values from GC. Reads, compactions and repairs never see them.
//! 2. A batch is one change-set, after its files and their names are durable.
//! 3. A value is adopted only if key, sequence number, length, expiry, write time and list of parts are equal. A part has a
//!    random key, and needs only sequence number and length besides.
//! 4. Only the last list decides about the contents. A wrong answer in a survey costs a round, and no data.
//! 5. Any number of versions may share a part. It is sent once, and staged under its own key, where each of them finds it.

mod choice;
mod fill;
mod incoming;
mod local;
mod outgoing;
mod own_parts;
pub(crate) mod staging;

pub use choice::{RoundLimits, RoundTotals, ValueChoice};
pub use fill::{FillRecord, ValueFill};
pub use incoming::IncomingTransfer;
pub use outgoing::{OutgoingTransfer, SurveyPage};
pub use staging::distrust;
