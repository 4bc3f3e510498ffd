//! Finds groups that tolerate fewer failures than others. Keys that move there are less safe than before.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use kv_api::admin::Problem;
use kv_api::members::MemberRole;
use kv_api::ranges::{FIRST_GROUP, GroupId, StoreStatus};
use kv_client::{Client, Error};

use crate::views::count;

/// Time in which a group must name its members.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// Number of voters in each group of a store.
pub struct GroupVoters(BTreeMap<GroupId, u64>);

impl GroupVoters {
    /// Asks the groups. For one that does not answer, all its members count. `None`: the store has no ranges.
    ///
    /// # Errors
    /// A store without ranges does not answer.
    pub async fn ask(client: &Client, store: Option<&StoreStatus>) -> Result<Self, Error> {
        let Some(store) = store else { return Ok(Self([(FIRST_GROUP, voters_of(client).await?)].into())) };
        let quick = &client.with_deadline(WAIT_MAX);
        // A restored copy must not contact the originals.
        let is_attached = super::answers(store).any(|(own, answer)| own == store.group && answer.is_attached);
        let asked = store.map.settings.groups.iter().map(|(&group, mapped)| async move {
            let told = async { voters_of(&quick.of_group(group).await?).await };
            let answers = is_attached && store.groups.get(&group).is_some_and(Result::is_ok);
            let told = if answers { told.await.ok() } else { None };
            (group, told.unwrap_or(mapped.addresses.len() as u64))
        });
        Ok(Self(join_all(asked).await.into_iter().collect()))
    }

    /// Says why a group with so many voters is less safe than another one; `None` if it is not.
    pub fn weakness(&self, group: GroupId, voters: u64) -> Option<String> {
        // Two voters tolerate no failure, but their keys survive the loss of a disk.
        let safety = |voters: u64| (voters.saturating_sub(1) / 2, voters > 1);
        let (best, most) = self.0.iter().rev().max_by_key(|(_, voters)| safety(**voters))?;
        (safety(voters) < safety(*most)).then(|| {
            let loss = if voters > 1 { "" } else { ", and are lost with one disk" };
            format!(
                "group {group} has only {}, while group {best} has {most}: its keys tolerate fewer failures{loss}",
                count(voters, "voter")
            )
        })
    }

    /// Returns a note for each group that is less safe than another one.
    pub fn notices(&self) -> impl Iterator<Item = Problem> {
        self.0.iter().filter_map(|(group, voters)| {
            let message = format!("{}; add nodes to it", self.weakness(*group, *voters)?);
            Some(Problem::new(None, "group-small", message))
        })
    }
}

async fn voters_of(client: &Client) -> Result<u64, Error> {
    let members = client.admin().members().await?;
    Ok(members.iter().filter(|member| member.role == MemberRole::Voter).count() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a question for a group that is as safe as the others; none for the step from two copies to one.
    #[test]
    fn group_is_weak_if_it_tolerates_fewer_failures() {
        let is_weak = |others: &[u64], voters| {
            GroupVoters((1..).zip(others.iter().copied()).collect()).weakness(9, voters).is_some()
        };
        assert!(is_weak(&[3], 1) && is_weak(&[3], 2) && is_weak(&[2], 1) && is_weak(&[3, 5], 4));
        assert!(!is_weak(&[1], 1) && !is_weak(&[4], 3) && !is_weak(&[3], 5) && !is_weak(&[1, 3], 3));
    }
}
