//! The nodes that a backup copies: one of each group.
//!
//! Invariant: the files of all groups are pinned while no move runs. So each key is in the files of exactly one group.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{Either, LocalBoxFuture, join_all, select};
use kv_api::admin::{BackupFile, BackupPart, PinnedBackup};
use kv_api::disks::{NodeDisks, states};
use kv_api::ranges::{GroupId, SpanSet, StoreStatus};
use kv_client::{Admin, Client, Error};

use super::{Catalogue, GroupBackup, StoredFile, lease};
use crate::args::Global;
use crate::context::{Context, announce_outages};
use crate::exit::{Exit, Failure};
use crate::groups::waiting::{MoveWait, holding_planner};
use crate::groups::{self, answers, last_moves, span_text};
use crate::progress::message;

/// Default deadline of `begin_backup`, in which the node reads the first and last block of each of its files.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(600);
/// Deadline of the calls that release files, whose failure does not end the command.
const END_TIMEOUT: Duration = Duration::from_secs(2);
/// Duration of a read after which the node is asked for its value disks.
const SLOW_READ: Duration = Duration::from_secs(5);
/// Maximum number of times that the files are pinned.
const ATTEMPTS: usize = 10;

/// A node that keeps its files for a backup.
pub struct BackupSource {
    client: Client,
    node: String,
    pinned: PinnedBackup,
    /// Its group, and the keys of this; `None` in a backup of one cluster.
    share: Option<(GroupId, SpanSet)>,
    /// True once the user was told of a value disk that does not answer.
    has_named_disk: AtomicBool,
}

impl BackupSource {
    /// Pins the files of the whole store, or only those of the group in `--group`.
    ///
    /// # Errors
    /// A group does not answer or refuses, or moves do not end.
    pub async fn begin_all(context: &Context) -> Result<Vec<Self>, Failure> {
        let (node, client) = (context.one_node().await?, context.patient_client()?);
        tokio::spawn(announce_outages(Global { endpoints: vec![node.clone()], ..context.global.clone() }));
        let only = Self::begin(client.clone(), node.clone(), None, context).await?;
        if context.global.group.is_some() {
            return Ok(vec![only]);
        }
        // Asked after the pin, for which the node has applied all entries. Before, it may not know of further groups.
        let is_alone = |status: StoreStatus| status.groups.keys().eq([&status.group]);
        let is_whole = only.admin().store_status().await.map(|status| status.is_none_or(is_alone));
        if is_whole == Ok(true) {
            return Ok(vec![only]);
        }
        Self::end_all(&[only], is_whole.is_err()).await;
        is_whole?;
        let begun = holding_planner(&client, Self::begin_between_moves(&client, &node, context)).await;
        begun.map_err(|failure| {
            failure.and("; no backup was created. With --group N, the command copies only one group")
        })
    }

    #[inline(never)]
    fn begin_between_moves<'a>(
        client: &'a Client,
        node: &'a str,
        context: &'a Context,
    ) -> LocalBoxFuture<'a, Result<Vec<Self>, Failure>> {
        Box::pin(async move {
            for _ in 0..ATTEMPTS {
                let before = status_between_moves(client, context).await?;
                let begin = async |group, keys: SpanSet| {
                    let node = match group == before.group {
                        true => node.to_owned(),
                        false => groups::addresses_of(client, &before, group)
                            .await?
                            .into_iter()
                            .next()
                            .unwrap_or_default(),
                    };
                    let begun =
                        Self::begin(client.of_group(group).await?, node, Some((group, keys)), context).await;
                    begun.map_err(|failure| failure.of(format!("group {group}")))
                };
                let (mut sources, mut failed) = (Vec::new(), None);
                for begun in
                    join_all(answers(&before).map(|(group, answer)| begin(group, answer.owned.clone()))).await
                {
                    match begun {
                        Ok(source) => sources.push(source),
                        Err(failure) => failed = Some(failure),
                    }
                }
                let after =
                    if let Some(failure) = failed { Err(failure) } else { groups::status(client).await };
                if after.as_ref().is_ok_and(|after| last_moves(after) == last_moves(&before)) {
                    return Ok(sources);
                }
                Self::end_all(&sources, after.is_err()).await;
                after?;
            }
            Err(Failure::error("new moves begin all the time: wait for the end of `kvadmin range move`"))
        })
    }

    #[inline(never)]
    fn begin(
        client: Client,
        node: String,
        share: Option<(GroupId, SpanSet)>,
        context: &Context,
    ) -> LocalBoxFuture<'_, Result<Self, Failure>> {
        Box::pin(async move {
            let timeout = context.global.timeout.unwrap_or(BEGIN_TIMEOUT);
            let admin = client.with_deadline(timeout).admin().on(&node);
            let pinned = admin.begin_group_backup().await?;
            Ok(Self { client, node, pinned, share, has_named_disk: AtomicBool::new(false) })
        })
    }

    /// Releases the files. `has_waited`: the command has already waited for a node in vain, so the deadline is short.
    pub async fn end_all(sources: &[Self], has_waited: bool) {
        let end = async |Self { client, node, pinned, .. }: &Self| {
            let client = if has_waited { client.with_deadline(END_TIMEOUT) } else { client.clone() };
            // If this fails, the node releases the files some minutes later.
            let _ = client.admin().on(node).end_backup(pinned.backup).await;
        };
        join_all(sources.iter().map(end)).await;
    }

    /// Returns all files.
    ///
    /// # Errors
    /// The node does not answer, or has released them.
    pub async fn files(&self) -> Result<Vec<BackupFile>, Failure> {
        let mut files: Vec<BackupFile> = Vec::new();
        loop {
            let next = self.files_after(files.last().map_or("", |file| &file.name)).await?;
            if next.is_empty() {
                return Ok(files);
            }
            files.extend(next);
        }
    }

    async fn files_after(&self, name: &str) -> Result<Vec<BackupFile>, Failure> {
        self.admin().backup_files(self.pinned.backup, name).await.map_err(|error| self.failure(error))
    }

    /// Reads a part of a file.
    ///
    /// # Errors
    /// As [`Self::files`], or the file cannot be read.
    pub async fn read(&self, file: &str, offset: u64, length: u32) -> Result<BackupPart, Failure> {
        let admin = self.admin();
        let reading = pin!(admin.read_backup(self.pinned.backup, file, offset, length));
        let error = match select(reading, Box::pin(self.announce_silent_disk())).await {
            Either::Left((Ok(part), _)) => return Ok(part),
            Either::Left((Err(error), _)) => error,
            Either::Right(((), reading)) => match reading.await {
                Ok(part) => return Ok(part),
                Err(error) => error,
            },
        };
        if matches!(error, Error::Deadline { .. })
            && let Some(problem) = Box::pin(self.disk_problem()).await
        {
            let why = format!("{error}; {problem}: see `kvadmin disk list`, or back up another node");
            return Err(Failure::new(Exit::Unreachable, why));
        }
        Err(self.failure(error))
    }

    /// Names a value disk for which a slow read may wait, once in a backup.
    async fn announce_silent_disk(&self) {
        tokio::time::sleep(SLOW_READ).await;
        if let Some(problem) = self.disk_problem().await
            && !self.has_named_disk.swap(true, Ordering::Relaxed)
        {
            message(&format!("the backup waits: {problem}"));
        }
    }

    /// Describes a value disk of the node that cannot be read, if the node tells of one.
    async fn disk_problem(&self) -> Option<String> {
        let NodeDisks { node_id, disks, .. } = self.admin_within(END_TIMEOUT).disks().await.ok()?;
        let with_state = |state: &str| disks.iter().find(|disk| disk.state == state);
        let disk = with_state(states::STALLED).or_else(|| with_state(states::ABSENT))?;
        Some(format!("the value disk {} of node {node_id} is {}", disk.path, disk.state))
    }

    /// Lets the node free the files whose names precede `file`.
    pub async fn release_before(&self, file: &str) {
        // If this fails, the node keeps them until the end.
        let _ = self.admin_within(END_TIMEOUT).release_backup(self.pinned.backup, file).await;
    }

    /// Keeps the node from releasing the files. Returns only if this fails.
    pub async fn keep_pinned(&self) -> Failure {
        loop {
            tokio::time::sleep(lease::RENEWAL).await;
            // Any call keeps the files pinned. The answer to this one is short: it lists the files after the
            // greatest possible name.
            if let Err(failure) = self.files_after("\u{10ffff}").await {
                return failure;
            }
        }
    }

    /// Returns the catalogue of a backup. `files` has those of each source.
    pub fn catalogue(sources: &[Self], files: Vec<Vec<StoredFile>>, backup: &str, created: u64) -> Catalogue {
        let mut groups = Vec::new();
        for (source, files) in sources.iter().zip(files) {
            let catalogue = Catalogue::new(backup.to_owned(), created, &source.pinned, files);
            let Some((group, keys)) = source.share.clone() else { return catalogue };
            groups.push(GroupBackup { group, keys, catalogue });
        }
        Catalogue::of_store(groups)
    }

    /// Returns the group; `None` in a backup of one cluster.
    pub fn group(&self) -> Option<GroupId> {
        self.share.as_ref().map(|(group, _)| *group)
    }

    /// Returns the calls to the node, with this deadline.
    pub fn admin_within(&self, deadline: Duration) -> Admin {
        self.client.with_deadline(deadline).admin().on(&self.node)
    }

    fn admin(&self) -> Admin {
        self.client.admin().on(&self.node)
    }

    fn failure(&self, error: Error) -> Failure {
        self.share.iter().fold(error.into(), |failure, (group, _)| failure.of(format!("group {group}")))
    }
}

/// Waits until all groups answer, none takes part in a move, and each key has one owner.
async fn status_between_moves(client: &Client, context: &Context) -> Result<StoreStatus, Failure> {
    let mut wait = MoveWait::new(context);
    loop {
        let status = groups::status(client).await?;
        if let Some((group, _)) = answers(&status).find(|(_, answer)| !answer.is_attached) {
            return Err(Failure::error(format!("group {group} is not attached: run `kvadmin group attach`")));
        }
        let is_idle =
            status.groups.values().all(|answer| answer.as_ref().is_ok_and(|answer| answer.moving.is_none()));
        let unclear = super::without_one_owner(answers(&status).map(|(_, answer)| &answer.owned));
        if is_idle && unclear.is_none() {
            return Ok(status);
        }
        let reason =
            unclear.filter(|_| is_idle).map(|span| format!("{} has no owner, or two", span_text(&span)));
        wait.pause(&status, reason.as_slice()).await?;
    }
}
