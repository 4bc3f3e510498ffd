//! Transfers: bring a member whose next entry is purged up to date, and send only the values that it lacks.
//!
//! [`kv_lsm::transfer`] describes the steps. Each time that openraft asks for a snapshot, the leader runs one round. A round
//! that leaves out values ends with an error, so that openraft asks again, with a newer state. For Raft, only the install at
//! the end of the last round happens.

pub(crate) mod progress;
pub(crate) mod receiver;
pub(crate) mod sender;
pub(crate) mod target;
