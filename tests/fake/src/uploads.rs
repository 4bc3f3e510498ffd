//! Unfinished uploads of the fake node.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_api::kv::Revision;
use kv_api::once::KeyChange;
use kv_api::uploads::{UploadName, UploadTicket};

/// Parts by the token of their upload, and by their number.
#[derive(Default)]
pub struct FakeUploads {
    open: BTreeMap<Revision, (UploadName, BTreeMap<u32, Bytes>)>,
    last_token: Revision,
    /// Number of parts of each value that was joined, in order.
    pub joined: Vec<u32>,
}

impl FakeUploads {
    /// Returns the number of unfinished uploads.
    #[must_use]
    pub fn count(&self) -> usize {
        self.open.len()
    }

    /// Returns the token.
    pub(crate) fn begin(&mut self, name: &UploadName) -> Revision {
        self.last_token += 1;
        self.open.insert(self.last_token, (name.clone(), BTreeMap::new()));
        self.last_token
    }

    pub(crate) fn put_part(&mut self, ticket: &UploadTicket, number: u32, value: Bytes) {
        let (_, parts) = self.open.get_mut(&ticket.token).unwrap();
        parts.insert(number, value);
    }

    /// Ends the upload of a join, and returns the put of its whole value. Returns other changes as they are.
    pub(crate) fn joined(&mut self, change: KeyChange) -> KeyChange {
        let KeyChange::Join { ticket, parts: count, ttl } = change else { return change };
        let (name, parts) = self.open.remove(&ticket.token).unwrap();
        self.joined.push(count);
        let value = Vec::from_iter((0..count).map(|number| &parts[&number][..])).concat();
        KeyChange::Put { key: name.key, value: value.into(), ttl }
    }

    pub(crate) fn end(&mut self, ended: &UploadName) {
        self.open.retain(|_, (name, _)| name != ended);
    }
}
