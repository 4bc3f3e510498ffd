//! Delays the removal of a node or a group until no feed needs the changes that would leave with it.

use std::time::Duration;

use kv_api::admin::Role;
use kv_api::feeds::FeedState;
use kv_api::members::Member;
use kv_api::ranges::GroupId;
use kv_client::{Cause, Client, Error, FeedBacklog, FeedCalls};
use tokio::time::{Instant, sleep};

use crate::context::Context;
use crate::exit::Failure;
use crate::groups;
use crate::progress::message;

/// Default time for which a removal waits. An idle consumer may learn and report a newer position only after 60 s.
const WAIT_MAX: Duration = Duration::from_secs(90);
/// Time between two looks at the feeds.
const PAUSE: Duration = Duration::from_millis(500);

/// Holder of changes that is to be removed.
#[derive(Clone, Copy)]
pub enum Leaving<'a> {
    /// A drained group.
    Group(GroupId),
    /// A member.
    Node(&'a Member),
}

impl Leaving<'_> {
    /// Waits until no feed needs its changes.
    ///
    /// # Errors
    /// A feed is still behind after `--timeout`, or no node answers.
    pub async fn wait_for_feeds(self, context: &Context) -> Result<(), Failure> {
        let client = context.client()?;
        let limit = context.global.timeout.unwrap_or(WAIT_MAX);
        let until = Instant::now() + limit;
        let mut is_announced = false;
        while let Some(why) = self.obstacle(&client).await? {
            if Instant::now() >= until {
                return Err(Failure::error(format!(
                    "{why}. Let their consumers catch up, or give the changes up with `kvadmin feed skip NAME --all`"
                )));
            }
            if !std::mem::replace(&mut is_announced, true) {
                message(&format!("{why}; waiting for up to {} s (--timeout)", limit.as_secs()));
            }
            sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Returns the reason why the removal must wait now.
    ///
    /// # Errors
    /// The feeds cannot be checked.
    pub async fn obstacle(self, client: &Client) -> Result<Option<String>, Failure> {
        let (holder, behind) = match (self, self.feeds_that_need_it(client).await) {
            (_, Ok(behind)) if behind.is_empty() => return Ok(None),
            (Self::Group(group), behind) => {
                let behind = behind?;
                // The store itself refuses to remove a group with keys, or an unknown one.
                let status = groups::status(client).await?;
                if status.groups.get(&group).is_none_or(|it| it.as_ref().is_ok_and(|it| !it.owned.is_empty()))
                {
                    return Ok(None);
                }
                (format!("group {group}"), behind)
            }
            (Self::Node(member), Ok(behind)) => (format!("node {}", member.id), behind),
            (Self::Node(Member { id, .. }), Err(error)) => {
                // A lost machine must be removable, also while another group is down. A detached group serves no feed.
                let nodes = client.admin().cluster_status().await?.nodes;
                let runs = nodes.iter().any(|node| node.id == *id && node.role != Role::Down);
                if !runs || error.cause() == Some(Cause::GroupDetached) {
                    return Ok(None);
                }
                let why = format!(
                    "cannot tell whether a feed needs the changes of node {id}: {error}. Try again when that has passed, or \
                     stop node {id} first to give its changes up"
                );
                return Err(Failure::new(Failure::from(error).exit, why));
            }
        };
        Ok(Some(format!("these feeds may still need the changes of {holder}: {}", behind.join(", "))))
    }

    async fn feeds_that_need_it(self, client: &Client) -> Result<Vec<String>, Error> {
        let mut names = Vec::new();
        let feeds = FeedCalls::new(client).list_and_renew().await?;
        for feed in feeds.into_iter().filter(|feed| feed.state != FeedState::Gap) {
            let name = feed.name.clone();
            let backlog = FeedBacklog::new(client, feed);
            let is_needed = match self {
                Self::Group(_) => backlog.needs_former_owner().await?,
                Self::Node(member) => backlog.needs_member(&member.addr).await?,
            };
            names.extend(is_needed.then_some(name));
        }
        Ok(names)
    }
}
