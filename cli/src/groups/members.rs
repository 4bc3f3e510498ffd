//! The nodes that `--all-nodes` visits: the members of all groups, or of the one in `--group`.

use kv_api::admin::{NodeStatus, Role};
use kv_api::ranges::GroupId;
use kv_client::Client;
use serde_json::{Value, json};

use super::refuse_restored_copy;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::progress::message;

/// Number and address of a member. Or a member or a whole group that cannot be visited, with the reason.
pub struct StoreMember {
    /// `None` unless several groups are visited.
    pub group: Option<GroupId>,
    /// `None`: the group has not named its members.
    pub id: Option<u64>,
    /// Address, if the member answers.
    pub address: Result<String, Failure>,
}

impl StoreMember {
    /// Returns the members, by group and number.
    ///
    /// # Errors
    /// No node of the endpoints answers.
    pub async fn all(context: &Context) -> Result<Vec<Self>, Failure> {
        let client = context.client()?;
        let store = if context.global.group.is_none() { client.admin().store_status().await? } else { None };
        let Some(store) = store.filter(|store| store.groups.len() > 1) else {
            return Self::of(None, &client).await;
        };
        let mut members = Vec::new();
        for &group in store.groups.keys() {
            let found = async {
                if group == store.group {
                    return Self::of(Some(group), &client).await;
                }
                refuse_restored_copy(&store, group)?;
                Self::of(Some(group), &client.of_group(group).await?).await
            };
            match found.await {
                Ok(found) => members.extend(found),
                Err(failure) => members.push(Self { group: Some(group), id: None, address: Err(failure) }),
            }
        }
        Ok(members)
    }

    async fn of(group: Option<GroupId>, client: &Client) -> Result<Vec<Self>, Failure> {
        let member = |NodeStatus { id, addr, role, .. }| {
            // Whatever answers at the address of such a member may belong to another cluster.
            let down =
                || Failure::new(Exit::Unreachable, "it is down, or refused: see `kvadmin cluster health`");
            Self { group, id: Some(id), address: if role == Role::Down { Err(down()) } else { Ok(addr) } }
        };
        Ok(client.admin().cluster_status().await?.nodes.into_iter().map(member).collect())
    }
}

/// Names a member for people.
pub fn member_name(group: Option<GroupId>, id: Option<u64>) -> String {
    let names = [group.map(|group| format!("group {group}")), id.map(|id| format!("node {id}"))];
    Vec::from_iter(names.into_iter().flatten()).join(", ")
}

/// Prints the failure of a command on a member, and returns its JSON.
pub fn report_failure(group: Option<GroupId>, id: Option<u64>, failure: &Failure) -> Value {
    message(&format!("{}: {failure}", member_name(group, id)));
    json!({ "node_id": id, "error": failure.to_string(), "exit_code": failure.exit as u8 })
}
