//! A fake node in memory, for the tests of the client and of `kvadmin`.
//!
//! [`FakeKeys`] answers the calls about keys from a map. A test suite puts its faults around it in a [`FakeService`], which a
//! [`FakeServer`] serves over TCP. A call without an answer ends with a protocol error. So a
//! new call of the protocol needs no change here.

mod keys;
mod server;
mod sessions;
mod uploads;

pub use keys::FakeKeys;
pub use server::{FakeServer, FakeService};
pub use sessions::FakeSessions;
pub use uploads::FakeUploads;
