//! Changes a store that consists of several groups.

use std::ops::Deref;

use kv_api::ranges::{GroupId, KeySpan, RangeCommand, StoreStatus, UnitRule};
use kv_client::Client;

use crate::wait;

/// Client with the commands of an operator.
pub struct StoreOperator(Client);

impl From<Client> for StoreOperator {
    fn from(client: Client) -> Self {
        Self(client)
    }
}

impl Deref for StoreOperator {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.0
    }
}

impl StoreOperator {
    /// Runs a command that must succeed.
    pub async fn change(&self, command: RangeCommand) {
        assert_eq!(
            self.0.admin().change_ranges(command.clone()).await,
            Ok(Default::default()),
            "{command:?}"
        );
    }

    /// Adds an enforced rule. With depth 0, each key is a unit.
    pub async fn allow(&self, prefix: &str, depth: u8) {
        self.change(RangeCommand::Allow(UnitRule {
            prefix: prefix.to_owned().into(),
            depth,
            is_enforced: true,
        }))
        .await;
    }

    /// Returns the state of the store.
    pub async fn status(&self) -> StoreStatus {
        self.0.admin().store_status().await.unwrap().unwrap()
    }

    /// Waits until the state of the store fulfils a condition, and returns it.
    pub async fn wait_until(&self, holds: impl Fn(&StoreStatus) -> bool) -> StoreStatus {
        wait().until(async || self.status().await, holds).await
    }

    /// Moves keys to a group, and waits until their earlier owners have deleted them. Repeats a move that was aborted.
    pub async fn move_to(&self, span: KeySpan, group: GroupId) {
        let start_unless_done = async || {
            let status = self.wait_until(is_idle).await;
            if owns(&status, group, &span) {
                return Ok(());
            }
            Err((self.0.admin().change_ranges(RangeCommand::Move(span.clone(), group)).await, status))
        };
        wait().until(start_unless_done, Result::is_ok).await.unwrap();
    }
}

/// Returns true if all groups answer, and none takes part in a move.
#[must_use]
pub fn is_idle(status: &StoreStatus) -> bool {
    status.groups.values().all(|group| group.as_ref().is_ok_and(|group| group.moving.is_none()))
}

/// Returns true if a group answers, and has all these keys.
#[must_use]
pub fn owns(status: &StoreStatus, group: GroupId, span: &KeySpan) -> bool {
    status.groups.get(&group).is_some_and(|group| group.as_ref().is_ok_and(|group| group.owned.covers(span)))
}
