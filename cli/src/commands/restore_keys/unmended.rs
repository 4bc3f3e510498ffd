//! The values that stay lost after `restore --mend`. The restore itself meets only those that its backup has.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures::TryStreamExt as _;
use kv_api::ranges::SpanSet;
use kv_api::versions::{VersionChoice, format_id};
use kv_client::{Client, Error, VersionCalls};

use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::groups::members::StoreMember;
use crate::keys;
use crate::progress::message;

/// Names each value among `wanted` that a member lists as damaged, and that the cluster cannot read.
///
/// # Errors
/// The cluster does not answer, or cannot tell if a value is lost.
pub(super) async fn report(wanted: &SpanSet, context: &Context) -> Result<Exit, Failure> {
    let client = context.patient_client()?;
    let mut suspects = BTreeSet::new();
    for address in StoreMember::all(context).await?.into_iter().filter_map(|member| member.address.ok()) {
        // A new client, because one that has met a group refuses the members of the others.
        let damaged = match context.client()?.admin().on(address).damaged_keys().await {
            Err(Error::Denied(_)) => {
                message("only an administrator learns of lost values that the backup lacks");
                return Ok(Exit::Ok);
            }
            listed => listed?.values,
        };
        let damaged = damaged.into_iter().filter(|value| wanted.contains(&value.key));
        suspects.extend(damaged.map(|value| (value.key, value.version)));
    }
    let mut exit = Exit::Ok;
    for (key, version) in suspects {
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
    Ok(exit)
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
