//! Delays the removal of a node or a group until no feed needs the changes that would leave with it.

use std::time::Duration;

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
        while let behind @ [_, ..] = &*self.feeds_behind(&client).await? {
            let holder = match self {
                Self::Group(group) => format!("group {group}"),
                Self::Node(member) => format!("node {}", member.id),
            };
            let why = format!("these feeds may still need the changes of {holder}: {}", behind.join(", "));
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

    async fn feeds_behind(self, client: &Client) -> Result<Vec<String>, Failure> {
        match (self, self.feeds_that_need_it(client).await) {
            // A lost machine must be removable, also while another group is down.
            (Self::Node(_), Err(error))
                if matches!(
                    error.cause(),
                    Some(Cause::MemberNeeded | Cause::GroupDown | Cause::GroupDetached)
                ) =>
            {
                Ok(Vec::new())
            }
            (Self::Group(group), Ok(behind)) if !behind.is_empty() => {
                // The store itself refuses to remove a group with keys, or an unknown one.
                let status = groups::status(client).await?;
                let is_refused = status
                    .groups
                    .get(&group)
                    .is_none_or(|it| it.as_ref().is_ok_and(|it| !it.owned.is_empty()));
                Ok(if is_refused { Vec::new() } else { behind })
            }
            (_, behind) => Ok(behind?),
        }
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
