//! The values that stay lost after `restore --mend`. The restore itself meets only those that its backup has.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use kv_api::ranges::SpanSet;
use kv_api::versions::{VersionChoice, format_id};
use kv_client::{Client, Error, VersionCalls};
use tokio::time::{Instant, sleep};

use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::groups::members::{StoreMember, member_name};
use crate::keys;
use crate::progress::message;

/// Time that a member gets to search the files in which the reads of the restore have just found damage.
const SEARCH_PATIENCE: Duration = Duration::from_secs(5);

/// Names each value among `wanted` that a member lists as damaged, and that the cluster cannot read.
///
/// # Errors
/// The cluster does not answer, or cannot tell if a value is lost.
pub(super) async fn report(wanted: &SpanSet, context: &Context) -> Result<Exit, Failure> {
    let client = context.patient_client()?;
    let Suspects { values, doubt } = Suspects::find(wanted, context).await?;
    let mut exit = Exit::Ok;
    for (key, version) in values {
        if is_readable(&client, &key, version).await? {
            continue;
        }
        exit = Exit::Corruption;
        let name = keys::format(&key);
        message(&match version.map(format_id) {
            None => format!(
                "{name}: still lost, because this backup lacks it: try another one with --at, or delete the key"
            ),
            Some(id) => format!(
                "{name}: still lost, because this backup lacks the version: try another one with --at, or run \
                 `kvadmin delete KEY --version {id} --accept-loss`"
            ),
        });
    }
    if let Some(why) = doubt {
        message(&format!(
            "other values may be lost, which this backup lacks: {why}. `kvadmin scrub run --all-nodes` names them"
        ));
        return Ok(if exit == Exit::Ok { Exit::Error } else { exit });
    }
    Ok(exit)
}

/// The values that the members list as damaged.
#[derive(Default)]
struct Suspects {
    /// Keys, each with the id of a version or none.
    values: BTreeSet<(Bytes, Option<u64>)>,
    /// Reason why a lost value may be missing here.
    doubt: Option<String>,
}

impl Suspects {
    /// A lost value is damaged on each member of its group, so one complete list of each group is enough.
    async fn find(wanted: &SpanSet, context: &Context) -> Result<Self, Failure> {
        let mut suspects = Self::default();
        for group in StoreMember::all(context).await?.chunk_by(|one, other| one.group == other.group) {
            let mut doubts = Vec::new();
            for member in group {
                if let Err(why) = suspects.add(member, wanted, context).await {
                    doubts.push(format!("{}: {why}", member_name(member.group, member.id)));
                }
            }
            if doubts.len() == group.len() {
                suspects.doubt = doubts.pop();
            }
        }
        Ok(suspects)
    }

    /// Adds the list of a member. Fails unless that is complete.
    async fn add(
        &mut self,
        member: &StoreMember,
        wanted: &SpanSet,
        context: &Context,
    ) -> Result<(), Failure> {
        let address = member.address.as_ref().map_err(|why| Failure::error(why.to_string()))?;
        // A new client, because one that has met a group refuses the members of the others.
        let admin = context.client()?.admin().on(address);
        let given_up_at = Instant::now() + SEARCH_PATIENCE;
        let mut listed = admin.damaged_keys().await?;
        while !listed.is_complete && Instant::now() < given_up_at {
            sleep(SEARCH_PATIENCE / 50).await;
            listed = admin.damaged_keys().await?;
        }
        let damaged = listed.values.into_iter().filter(|value| wanted.contains(&value.key));
        self.values.extend(damaged.map(|value| (value.key, value.version)));
        if listed.is_complete {
            Ok(())
        } else {
            Err(Failure::error("its list of damaged keys is incomplete"))
        }
    }
}

/// Returns false if the cluster has lost the current value of a key, or this version of it.
pub(super) async fn is_readable(client: &Client, key: &Bytes, version: Option<u64>) -> Result<bool, Failure> {
    let reading = async {
        let value = match version {
            None => client.get_stream(key.clone()).await?,
            Some(id) => {
                let found =
                    VersionCalls::new(client).open(key.clone(), VersionChoice::Id(id), 0..u64::MAX).await?;
                found.map(|(_, value)| value)
            }
        };
        match value {
            Some(value) => value.try_for_each(async |_| Ok(())).await,
            None => Ok(()),
        }
    };
    match reading.await {
        Err(Error::Corrupt(_)) => Ok(false),
        read => Ok(read.map(|()| true)?),
    }
}
