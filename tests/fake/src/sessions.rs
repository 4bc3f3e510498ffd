//! Client sessions of the fake node.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::sync::atomic::{self, AtomicU64};

use kv_api::once::{OnceReply, SessionGrant, WriteId};

/// Number and answer of the last write of each session, so that a repeated write takes effect once.
#[derive(Default)]
pub struct FakeSessions {
    last_writes: HashMap<[u8; 14], (u64, OnceReply)>,
}

impl FakeSessions {
    /// Returns session ids that no other connection has, also to another fake.
    #[must_use]
    pub fn grant() -> SessionGrant {
        static GRANTS: AtomicU64 = AtomicU64::new(0);
        SessionGrant { issued: 1, random: GRANTS.fetch_add(1, atomic::Ordering::Relaxed).to_le_bytes() }
    }

    /// Returns the answer to a write that must not be made again; `None`: the write is new.
    pub(crate) fn known_answer(&self, id: WriteId) -> Option<OnceReply> {
        let (last, answer) = self.last_writes.get(&id.session)?;
        match id.number.cmp(last) {
            Ordering::Less => Some(OnceReply::Overtaken),
            Ordering::Equal => Some(answer.clone()),
            Ordering::Greater => None,
        }
    }

    pub(crate) fn remember(&mut self, id: WriteId, answer: &OnceReply) {
        if matches!(answer, OnceReply::Done { .. } | OnceReply::Refused { .. }) {
            self.last_writes.insert(id.session, (id.number, answer.clone()));
        }
    }
}
