//! Keeps bodies for a group that is down from taking the memory that bodies for the other groups need.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_api::host::GatewayHost;
use kv_api::limits::VALUE_CHUNK_BYTES;
use kv_api::ranges::GroupId;
use kv_api::transport::budget::Account;
use kv_client::{Client, Error};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::connection::answer_memory::gave_up;

/// Time without an answer after which a group counts as silent.
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// Time between two checks whether others wait for memory.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Asks a group for a sign of life before a long body waits for it. A store with one group needs none.
pub(crate) struct GroupCheck {
    host: Arc<dyn GatewayHost>,
    /// Account in the budget for bodies. It reserves nothing.
    bodies: Account,
    /// Groups that have not answered their last check in time.
    silent: Mutex<BTreeSet<GroupId>>,
}

impl GroupCheck {
    pub(crate) fn new(host: Arc<dyn GatewayHost>, bodies: Account) -> Self {
        Self { host, bodies, silent: Mutex::default() }
    }

    /// Gives a client the map while a rule is tried. Without it, the client sends independent deletes as a batch, which the rule
    /// would count.
    pub(crate) async fn before_deletes(&self, client: &Client) {
        if self.host.has_tried_rule() {
            // After a failure, only the count is too high.
            _ = Box::pin(client.store_map()).await;
        }
    }

    /// Returns once the group of the key has answered. Call this before the first read of a body with this length.
    pub(crate) async fn before_body(
        &self,
        client: &Client,
        key: &Bytes,
        length: Option<u64>,
    ) -> Result<(), Error> {
        if self.is_needed(length) { Box::pin(self.ask(client, key)).await } else { Ok(()) }
    }

    /// Does the same for a key that only the body has told. Fails early if others wait for the memory of the body.
    pub(crate) async fn with_body(&self, client: &Client, key: &Bytes, length: usize) -> Result<(), Error> {
        if !self.is_needed(Some(length as u64)) {
            return Ok(());
        }
        tokio::select! {
            biased;
            answered = Box::pin(self.ask(client, key)) => answered,
            () = self.must_give_way(key) => Err(gave_up(
                "the group of these keys does not answer, and others wait for the memory of this request",
            )),
        }
    }

    /// Returns true for a body that may take shared memory which other groups need.
    fn is_needed(&self, length: Option<u64>) -> bool {
        length.is_none_or(|length| length > VALUE_CHUNK_BYTES as u64) && self.host.has_other_groups()
    }

    async fn ask(&self, client: &Client, key: &Bytes) -> Result<(), Error> {
        match client.raw().get_range(key, 0, 0).await {
            Err(error) if error.is_unreachable() || matches!(error, Error::Deadline { .. }) => Err(error),
            // A refusal is an answer, too. The write will get its own.
            _ => {
                if let Some(group) = self.host.group_of(key) {
                    self.silent.lock().remove(&group);
                }
                Ok(())
            }
        }
    }

    /// Returns when the group of the key is silent, and others wait for memory.
    async fn must_give_way(&self, key: &[u8]) {
        let group = self.host.group_of(key);
        if !group.is_some_and(|group| self.silent.lock().contains(&group)) {
            sleep(SILENCE_MAX).await;
            self.silent.lock().extend(group);
        }
        loop {
            sleep(CHECK_INTERVAL).await;
            if self.bodies.is_contended() {
                return;
            }
        }
    }
}
