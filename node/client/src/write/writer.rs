//! Chooses the way of a write: together with other short ones, alone, or as one batch for each group.

use crate::{
    Client, Error,
    group::short_calls::SMALL_BYTES,
    object::Header,
    routing::{GroupSearch, Sought},
    write::once::Answered,
};
use futures::{future::BoxFuture, future::join_all};
use kv_api::{
    cause::texts,
    kv::WriteReply,
    once::{AtomicWrite, KeyChange},
};
use std::{collections::BTreeMap, sync::Arc};

use super::{Batch, cannot_add, upload_is_gone};

/// Writes of one client.
#[derive(Clone, Copy)]
pub(crate) struct BatchWriter<'a> {
    client: &'a Client,
}

impl<'a> BatchWriter<'a> {
    pub(crate) fn new(client: &'a Client) -> Self {
        Self { client }
    }

    /// Makes a write in the way that suits it. Only a condition can have refused it.
    #[inline(never)]
    pub(crate) fn submit(
        self,
        write: &'a AtomicWrite,
        turn: Option<u64>,
    ) -> BoxFuture<'a, Result<Answered, Error>> {
        Box::pin(async move {
            let until = self.client.until_for(write.payload_bytes());
            let placed;
            let _writing = match (&write.conditions[..], &write.changes[..]) {
                ([], []) => return Ok(Answered::done(0)),
                (_, []) => return self.client.router.verify(write, until).await,
                // At some positions of a common batch, such content would count as the header of an object.
                ([], [KeyChange::Put { value, .. }]) if Header::of(value).is_some() => None,
                ([], [change]) if change.payload_bytes() <= SMALL_BYTES && !change.has_parts() => {
                    placed = self
                        .client
                        .router
                        .has_map()
                        .then(|| self.client.router.owner(Sought::Key(change.key())));
                    let owner = placed.as_ref().unwrap_or(self.client.router.home());
                    let prepare = || {
                        let (router, owner) = (Arc::clone(&self.client.router), Arc::clone(owner));
                        async move |common, until| {
                            router
                                .write_each(&owner, &common, until)
                                .await
                                .map(|written| (written.reply, written.sums))
                        }
                    };
                    let writing = owner.short_writes.enter();
                    if let Some((revision, sum)) = writing.write(change, until, prepare).await? {
                        return Ok(Answered { sums: Vec::from_iter(sum), ..Answered::done(revision) });
                    }
                    Some(writing)
                }
                _ => None,
            };
            check_changes(write, self.client.router.write(write, turn, until).await?)
        })
    }

    /// See [`Client::commit_each`].
    #[inline(never)]
    pub(crate) fn commit_each(self, batch: Batch) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            if !batch.0.conditions.is_empty() || batch.0.changes.len() <= 1 {
                return self.client.commit(batch).await.map(drop);
            }
            let until = self.client.until_for(batch.payload_bytes());
            let (mut rest, mut search, mut has_effect) = (batch.0.changes, GroupSearch::new(until), false);
            loop {
                let mut shares = BTreeMap::new();
                // One map for all, so that the changes of a key stay together.
                let owner_of = self.client.router.owners();
                for change in rest.drain(..) {
                    let owner = owner_of(change.key());
                    shares
                        .entry(owner.id())
                        .or_insert((owner, AtomicWrite::default()))
                        .1
                        .changes
                        .push(change);
                }
                let writing = shares.into_values().map(|(owner, write)| async move {
                    (self.client.router.write_each(&owner, &write, until).await, owner, write)
                });
                let (mut refuser, mut errors) = (None, Vec::new());
                for (answer, owner, write) in join_all(writing).await {
                    match answer.and_then(|answered| check_changes(&write, answered)) {
                        Ok(_) => has_effect = true,
                        Err(error) if error.is_moved() => {
                            rest.extend(write.changes);
                            refuser = Some(owner);
                        }
                        Err(error) => errors.push(error),
                    }
                }
                let round = match (errors.into_iter().max_by_key(Error::may_have_happened), refuser) {
                    (Some(error), _) => Err(error),
                    (None, Some(refuser)) => search.pause(&self.client.router, &refuser).await,
                    (None, None) => return Ok(()),
                };
                let effect = "the keys of other groups were changed";
                round.map_err(|error| if has_effect { error.after_effect(effect) } else { error })?;
            }
        })
    }
}

/// Makes a refusal an error, unless a condition has caused it.
fn check_changes(write: &AtomicWrite, answered: Answered) -> Result<Answered, Error> {
    let WriteReply::Refused { check, .. } = answered.reply else { return Ok(answered) };
    let mut numbered = write.changes.iter().filter(|change| !change.is_annotation());
    match (check as usize).checked_sub(write.conditions.len()).map(|change| numbered.nth(change)) {
        None => Ok(answered),
        Some(Some(KeyChange::Add { key, summand })) => Err(cannot_add(key, *summand)),
        Some(Some(change)) if change.has_parts() => Err(upload_is_gone(change.key())),
        // The checks of the uploads' records follow all changes.
        Some(_) => Err(match Vec::from_iter(write.changes.iter().filter(|change| change.has_parts()))[..] {
            [] => Error::Unknown("a node refused a write for a condition that it does not have".into()),
            [only] => upload_is_gone(only.key()),
            _ => Error::Failed(texts::upload_ended("an upload of this write")),
        }),
    }
}
