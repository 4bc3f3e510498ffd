//! `du`: sizes of the keys below a prefix. `history`: versions and revisions of a key.

use std::collections::BTreeMap;

use futures::FutureExt as _;
use futures::future::join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use kv_api::overview::{KeyGroup, KeyHistory, KeyRevision, PrefixUsage, short_size};
use kv_api::ranges::{GroupId, KeySpan, SpanSet};
use kv_api::versions::KeptUsage;
use kv_client::{Admin, Cause, Client, Error, Scan};
use serde::Serialize;
use serde_json::json;

use super::key_versions::{NewestVersions, advice_from_bucket};
use super::version_sizes::VersionSizes;
use crate::context::{Context, SHORT_REQUEST_INTERVAL};
use crate::exit::{Exit, Failure};
use crate::output::{Align, Base64, TextTable};
use crate::progress::message;
use crate::views::{self, count};
use crate::{args, keys};

const NOT_KEPT: &str = "this node keeps no past revisions: set engine.keep_versions or engine.keep_age_ms";
/// Maximum number of revisions whose content types are read at the same time.
const PARALLEL: usize = 16;

/// The groups with keys of a prefix, by whether they answer.
struct KeyOwners {
    /// Keys of those that do.
    reachable: SpanSet,
    silent: BTreeMap<GroupId, Failure>,
}

impl KeyOwners {
    fn all_of(prefix: &[u8]) -> Self {
        Self { reachable: KeySpan::prefix(prefix).into(), silent: BTreeMap::new() }
    }

    /// Reads with the short default deadline, so that the command fails soon if no owner has a leader.
    async fn ask(client: &Client, prefix: &[u8]) -> Result<Self, Failure> {
        let mut owners = Self::all_of(prefix);
        let Some(map) = client.store_map().await? else {
            keys::none_with_prefix(client, prefix).await?;
            return Ok(owners);
        };
        let read_one = async |(group, spans): (GroupId, Vec<KeySpan>)| {
            let first = spans.first().cloned().unwrap_or_default();
            (group, spans, client.count(Scan::all().within(first).limit(1)).await.map_err(Failure::from))
        };
        for (group, spans, read) in
            join_all(map.shares_of(&KeySpan::prefix(prefix)).into_iter().map(read_one)).await
        {
            let Err(failure) = read else { continue };
            owners.reachable = owners.reachable.without(&spans.into());
            if failure.exit != Exit::Unreachable || owners.reachable.is_empty() {
                return Err(failure);
            }
            owners.silent.insert(group, failure);
        }
        Ok(owners)
    }

    /// Fails once an owner that has answered no longer does. Returns if the store has no ranges.
    async fn watch(&self, client: &Client) -> Result<(), Error> {
        loop {
            tokio::time::sleep(SHORT_REQUEST_INTERVAL).await;
            let Some(map) = client.store_map().await? else { return Ok(()) };
            let shares: BTreeMap<_, _> =
                self.reachable.spans().iter().flat_map(|span| map.shares_of(span)).collect();
            for span in shares.values().filter_map(|spans| spans.first()) {
                client.count(Scan::all().within(span.clone()).limit(1)).await?;
            }
        }
    }
}

/// Runs `du`.
///
/// # Errors
/// No node answers, or the user lacks the right.
pub async fn du(args: &args::Du, context: &mut Context) -> Result<Exit, Failure> {
    let prefix = args.prefix.as_ref().map_or(&[][..], |prefix| &prefix.0);
    let (client, group) = (context.client()?, context.global.group);
    let owners = match group {
        Some(_) => client.admin().members().await.map(|_| KeyOwners::all_of(prefix))?,
        None => KeyOwners::ask(&client, prefix).await?,
    };
    let count = async |admin: Admin| {
        let mut usage = admin.usage_within(prefix, owners.reachable.clone(), args.limit).await?;
        // Old versions can only be counted for a whole prefix.
        if group.is_some() || !owners.silent.is_empty() {
            return Ok((usage, VersionSizes::default()));
        }
        match VersionSizes::count(&client, &admin, prefix, args.limit as usize, &mut usage).await {
            Err(error) if error.cause() == Some(Cause::KeysLost) => Ok((usage, VersionSizes::default())),
            sizes => Ok((usage, sizes?)),
        }
    };
    let usage = tokio::select! {
        usage = context.long_request_to(group, count).boxed_local() => usage?,
        Err(error) = owners.watch(&client), if group.is_none() => Err(error),
    };
    for (group, failure) in &owners.silent {
        message(&format!("the sums lack the keys of group {group}: {failure}"));
    }
    let exit = if owners.silent.is_empty() { Exit::Ok } else { Exit::Unreachable };
    let (PrefixUsage { groups, other_groups, total, largest, .. }, old) = usage?;
    if total.keys == 0 && old.is_empty() && exit == Exit::Ok {
        keys::refuse_wildcard(prefix)?;
    }
    if context.out.is_json() {
        let group = |KeyGroup { prefix, keys, live_bytes, past_bytes, .. }: &KeyGroup, old: &KeptUsage| {
            json!({
                "prefix": Base64(prefix), "keys": keys, "live_bytes": live_bytes, "past_bytes": past_bytes,
                "old_versions": old.versions, "old_version_bytes": old.bytes, "delete_markers": old.markers,
            })
        };
        let largest = largest.iter().map(|(key, bytes)| json!({ "key": Base64(key), "value_bytes": bytes }));
        context.out.json(&json!({
            "groups": groups.iter().map(|row| group(row, &old.of(&row.prefix))).collect::<Vec<_>>(),
            "other_groups": other_groups,
            "total": group(&kv_api::report!(KeyGroup { prefix: prefix.to_vec().into(), ..total }), old.total()),
            "largest": largest.collect::<Vec<_>>(),
            "silent_groups": owners.silent.keys().collect::<Vec<_>>(),
        }))?;
        return Ok(exit);
    }
    let sizes =
        ["LIVE", "KEYS", "PAST REVISIONS"].into_iter().chain((!old.is_empty()).then_some("OLD VERSIONS"));
    let mut table = TextTable::new(&Vec::from_iter(
        sizes.map(|name| (name, Align::Right)).chain([("PREFIX", Align::Left)]),
    ));
    let row = |group: &KeyGroup, old_bytes, name| {
        let sizes = [short_size(group.live_bytes), group.keys.to_string(), short_size(group.past_bytes)];
        Vec::from_iter(
            sizes.into_iter().chain((!old.is_empty()).then(|| short_size(old_bytes))).chain([name]),
        )
    };
    let mut others = total.clone();
    for group in &groups {
        table.row(&mut context.out, row(group, old.of(&group.prefix).bytes, keys::format(&group.prefix)))?;
        others.keys = others.keys.saturating_sub(group.keys);
        others.live_bytes = others.live_bytes.saturating_sub(group.live_bytes);
        others.past_bytes = others.past_bytes.saturating_sub(group.past_bytes);
    }
    if other_groups > 0 {
        let shown: u64 = groups.iter().map(|group| old.of(&group.prefix).bytes).sum();
        table.row(
            &mut context.out,
            row(&others, old.total().bytes - shown, format!("({other_groups} more)")),
        )?;
    }
    table.row(&mut context.out, row(&total, old.total().bytes, "(in all, before compression)".into()))?;
    table.end(&mut context.out)?;
    let largest =
        largest.iter().map(|(key, bytes)| format!("{} ({})", keys::format(key), short_size(*bytes)));
    if let Some(list) = largest.reduce(|list, key| format!("{list}, {key}")) {
        context.out.text(&format!("Largest keys: {list}"))?;
    }
    Ok(exit)
}

/// The document of `history -o json`.
#[derive(Serialize)]
struct HistoryJson<'a> {
    revisions: Vec<HistoryRow<'a>>,
    count: u64,
    value_bytes: u64,
    keep: &'a Option<String>,
    #[serde(flatten)]
    versions: Option<serde_json::Value>,
}

#[derive(Serialize)]
struct HistoryRow<'a> {
    #[serde(flatten)]
    revision: &'a KeyRevision,
    /// Omitted without `--long`.
    #[serde(flatten)]
    details: Option<RevisionDetails>,
}

#[derive(Serialize)]
struct RevisionDetails {
    content_type: Option<String>,
}

impl RevisionDetails {
    async fn read(client: &Client, key: &[u8], wanted: &KeyRevision) -> Result<Self, Error> {
        let found = match client.get_stream_at(key, wanted.revision, 0..0).await {
            // The node may have dropped the revision since it has listed it.
            Err(Error::Compacted { .. }) => None,
            found => found?.filter(|value| value.revision == wanted.revision),
        };
        Ok(Self {
            content_type: found.and_then(|value| value.info().attributes.content_type().map(Into::into)),
        })
    }
}

/// Runs `history`.
///
/// # Errors
/// No node answers, the user lacks the right, or the key has no revision that can be read.
pub async fn history(args: &args::History, context: &mut Context) -> Result<Exit, Failure> {
    let (client, key) = (context.client()?, &args.key.0);
    let history = client.admin().key_history(key, args.limit).await?;
    let KeyHistory { revisions, count: all, value_bytes, keep, .. } = &history;
    let versions = NewestVersions::read(&client, key, args.limit).await?;
    if revisions.is_empty() && versions.is_none() {
        let why = if keep.is_some() { "no past revision of it is kept" } else { NOT_KEPT };
        let why = advice_from_bucket(&client, key).await.unwrap_or_else(|| why.into());
        let key = keys::format(key);
        return Err(Failure::new(Exit::NotFound, format!("no such key: {key}; {why}")));
    }
    let rows = stream::iter(revisions).map(async |revision| {
        let details =
            if args.long { Some(RevisionDetails::read(&client, key, revision).await?) } else { None };
        Ok::<_, Error>(HistoryRow { revision, details })
    });
    let rows: Vec<_> = rows.buffered(PARALLEL).try_collect().await?;
    if context.out.is_json() {
        context.out.json(&HistoryJson {
            revisions: rows,
            count: *all,
            value_bytes: *value_bytes,
            keep,
            versions: versions.as_ref().map(NewestVersions::json),
        })?;
        return Ok(Exit::Ok);
    }
    if let Some(versions) = versions {
        versions.print(args.long, &mut context.out)?;
        if keep.is_none() || rows.is_empty() {
            return Ok(Exit::Ok);
        }
        context.out.line("")?;
    }
    let mut columns = vec![
        ("REVISION", Align::Right),
        ("WRITTEN", Align::Left),
        ("SIZE", Align::Right),
        ("STATE", Align::Left),
    ];
    columns.extend(args.long.then_some(("TYPE", Align::Left)));
    let mut table = TextTable::new(&columns);
    for (age, row) in rows.into_iter().enumerate() {
        let KeyRevision { revision, written_at, value_bytes, current, .. } = row.revision;
        let state = match (current, age, value_bytes) {
            (true, ..) => "current",
            (false, 0, Some(_)) => "expired",
            _ => "",
        };
        let written = written_at.map_or("-".into(), views::seconds);
        let size = value_bytes.map_or("deleted".into(), short_size);
        let mut cells = vec![revision.to_string(), written, size, state.into()];
        cells.extend(
            row.details
                .map(|details| keys::format(details.content_type.as_deref().unwrap_or("-").as_bytes())),
        );
        table.row(&mut context.out, cells)?;
    }
    table.end(&mut context.out)?;
    let sum =
        format!("{} of {}, {} in all", revisions.len(), count(*all, "revision"), short_size(*value_bytes));
    context
        .out
        .text(&keep.as_ref().map_or(NOT_KEPT.into(), |keep| format!("{sum}, kept because of {keep}")))?;
    Ok(Exit::Ok)
}
