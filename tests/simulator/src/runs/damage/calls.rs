//! Calls of clients. Nearly each write reads a key when it is applied. Each answer is compared with the model.

use std::time::Duration;

use bytes::Bytes;
use futures::stream;
use kv_api::once::{AtomicWrite, Condition};
use kv_client::{Attributes, Batch, Client, Error, Expect, Ttl, prefix_end};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::model::{Folder, KeyKind, KeyModel, KeyName, Lifetime, ModelValue, SHORT_TTL_MAX};
use super::tally::Tally;
use crate::machine;
use crate::rng::Rng;
use crate::trace::note;

/// Lengths of plain values, on both sides of each threshold of separation.
const PLAIN_BYTES: [u64; 6] = [10, 100, 500, 1_500, 2_500, 4_000];
/// Length of a part: the setting `limits.value_bytes_max`.
const PART_BYTES: u64 = 4_096;
const LONG_TTL: Duration = Duration::from_secs(86_400);
/// Deadline of a read from one node, which may be down.
const NEARBY_DEADLINE: Duration = Duration::from_secs(1);

/// Makes calls through one client.
#[derive(Clone)]
pub struct Caller {
    client: Client,
    model: KeyModel,
    tally: Tally,
    rng: Rng,
}

impl Caller {
    pub fn new(client: Client, model: KeyModel, tally: Tally, rng: Rng) -> Self {
        Self { client, model, tally, rng }
    }

    /// Makes calls until `end` is cancelled, so rarely that most keys rest in tables.
    pub async fn work(self, end: CancellationToken) {
        let names: Vec<_> = KeyName::all().collect();
        while let Some(name) = self.rng.pick(&names).filter(|_| !end.is_cancelled()) {
            if self.rng.one_in(4) {
                self.read(name).await;
            } else {
                self.change(name).await;
            }
            sleep(self.rng.millis(0..700)).await;
        }
    }

    /// Writes the first value of a key. Also stores parts for a later join.
    pub async fn create(&self, name: KeyName) {
        let folder = &mut *self.model.lock(name).await;
        if name.kind == KeyKind::Joined {
            self.upload(name, folder).await.expect("an upload");
            if self.rng.one_in(3) {
                return;
            }
        }
        self.put(name, folder).await.expect("a put");
    }

    /// Changes a key in a random way.
    pub async fn change(&self, name: KeyName) {
        let folder = &mut *self.model.lock(name).await;
        let (call, result) = match (name.kind, self.rng.range(0..10)) {
            (_, 0) => ("deletes", self.delete(name, folder).await),
            (KeyKind::Counter, 1..7) => ("additions", self.add(name, folder).await),
            (KeyKind::Joined, 1..6) if folder.unjoined.is_none() => {
                ("uploads", self.upload(name, folder).await)
            }
            (KeyKind::Joined, 1..7) if folder.unjoined.is_some() => ("joins", self.put(name, folder).await),
            (KeyKind::Joined, _) | (_, 7..9) => ("touches", self.touch(name, folder).await),
            _ => ("puts", self.put(name, folder).await),
        };
        note!("{name:?}, {call}: {result:?}, revision {:?}", folder.key(name.kind).revision());
        result.unwrap_or_else(|error| panic!("one of the {call} of {name:?} has failed: {error}"));
        self.tally.add(call, 1);
    }

    /// Reads a key from the first endpoint of the client, or from another node if that one is down.
    pub async fn read(&self, name: KeyName) {
        let mut folder = self.model.lock(name).await;
        let sent = machine::now();
        let read = self.client.reading_nearby().with_deadline(NEARBY_DEADLINE).get(name.key()).await;
        note!(
            "{name:?} is read: {:?}",
            read.as_ref().map(|found| found.as_ref().map(|found| found.revision))
        );
        assert!(!matches!(read, Err(Error::Corrupt(_))), "a client has met damage in {name:?}: {read:?}");
        let Ok(found) = read else { return };
        let versions = folder.key(name.kind);
        versions.check_found(name, found.as_ref().map(|found| found.revision), sent);
        let expected = versions.current().map(|(_, value)| (value.bytes.clone(), value.lifetime.is_some()));
        let found = found.map(|found| (found.bytes, found.expires_at.is_some()));
        assert!(
            found == expected,
            "a client has read another value or expiry of {name:?} than the model has"
        );
        self.tally.add("reads", 1);
    }

    async fn add(&self, name: KeyName, folder: &mut Folder) -> Result<(), Error> {
        let summand = self.rng.range(1..100) as i64;
        let sent = machine::now();
        let (revision, sums) = self.client.commit_with_sums(Batch::new().add(name.key(), summand)).await?;
        let versions = folder.key(name.kind);
        // All counters are positive, so the sum shows whether the key existed.
        versions.check_found(name, versions.revision().filter(|_| sums != [summand]), sent);
        let old = versions.current().map(|(_, value)| value);
        let sum = old.and_then(|old| kv_lsm::parse_counter(&old.bytes)).unwrap_or(0) + summand;
        assert_eq!(sums, [sum], "the sum of {name:?}");
        let lifetime = old.and_then(|old| old.lifetime);
        let value = ModelValue { bytes: sum.to_string().into(), attributes: Attributes::new(), lifetime };
        versions.write(revision, Some(value));
        Ok(())
    }

    async fn touch(&self, name: KeyName, folder: &mut Folder) -> Result<(), Error> {
        let ttl = self.ttl();
        let sent = machine::now();
        let touched = self.client.touch(name.key(), ttl).await?;
        let versions = folder.key(name.kind);
        assert!(touched.is_none() || versions.current().is_some(), "a touch has revived {name:?}");
        versions.check_found(name, touched.and(versions.revision()), sent);
        if let Some((revision, (_, old))) = touched.zip(versions.current()) {
            let value = ModelValue { lifetime: Lifetime::of_write(ttl, sent), ..old.clone() };
            versions.write(revision, Some(value));
        }
        Ok(())
    }

    async fn upload(&self, name: KeyName, folder: &mut Folder) -> Result<(), Error> {
        let bytes = self.content(self.rng.range(PART_BYTES + 1..3 * PART_BYTES));
        let upload = self.client.upload(name.key(), stream::iter([Ok::<_, &str>(bytes.clone())])).await?;
        folder.unjoined = Some((upload, bytes));
        Ok(())
    }

    /// Puts a value, or joins the stored parts.
    async fn put(&self, name: KeyName, folder: &mut Folder) -> Result<(), Error> {
        let ttl = self.ttl();
        let unjoined = folder.unjoined.clone().filter(|_| name.kind == KeyKind::Joined);
        let bytes = match (&unjoined, name.kind) {
            (Some((_, bytes)), _) => bytes.clone(),
            (None, KeyKind::Counter) => self.rng.range(1_000..1_000_000).to_string().into(),
            (None, _) => self.content(self.rng.pick(&PLAIN_BYTES).unwrap_or(1)),
        };
        let attributes = if self.rng.one_in(2) {
            Attributes::new().with_metadata("n", self.rng.range(0..u64::MAX).to_string())
        } else {
            Attributes::new()
        };
        let change = |batch: Batch| {
            let batch = match (unjoined, ttl) {
                (Some((upload, _)), _) => batch.put_upload(upload, ttl),
                (None, Ttl::After(ttl)) => batch.put_with_ttl(name.key(), bytes.clone(), ttl),
                (None, _) => batch.put(name.key(), bytes.clone()),
            };
            batch.attributes(&attributes)
        };
        let sent = machine::now();
        if let Some(revision) = self.commit_with_condition(name, folder, change).await? {
            let lifetime = Lifetime::of_write(ttl, sent);
            folder.key(name.kind).write(revision, Some(ModelValue { bytes, attributes, lifetime }));
            folder.unjoined.take_if(|_| name.kind == KeyKind::Joined);
        }
        Ok(())
    }

    async fn delete(&self, name: KeyName, folder: &mut Folder) -> Result<(), Error> {
        if let Some(revision) =
            self.commit_with_condition(name, folder, |batch| batch.delete(name.key())).await?
        {
            folder.key(name.kind).write(revision, None);
        }
        Ok(())
    }

    /// Writes a change with a condition on its key, on a neighbour or on the whole folder, or without one. Some
    /// conditions do not hold. Returns the revision; `None` if the write was refused.
    async fn commit_with_condition(
        &self,
        name: KeyName,
        folder: &mut Folder,
        change: impl FnOnce(Batch) -> Batch,
    ) -> Result<Option<u64>, Error> {
        let kind = match self.rng.range(0..6) {
            0 => return self.client.commit(change(Batch::new())).await.map(Some),
            1 if !KeyKind::ALL.into_iter().any(|kind| folder.key(kind).expires_soon()) => {
                return self.commit_if_folder_is_unchanged(name, folder, change).await;
            }
            2 => self.rng.pick(&KeyKind::ALL).unwrap_or(name.kind),
            _ => name.kind,
        };
        let checked = KeyName { kind, ..name };
        let versions = folder.key(kind);
        // A node that has lost the newest version would find one of the two wrong guesses.
        let guess = match self.rng.range(0..8) {
            0 => None,
            1 => versions.revision().and_then(|newest| versions.at(newest - 1)).map(|(older, _)| older),
            _ => versions.revision(),
        };
        let batch = change(Batch::new()).check(checked.key(), guess.map_or(Expect::Absent, Expect::Revision));
        let sent = machine::now();
        match self.client.commit(batch).await {
            Ok(revision) => {
                versions.check_found(checked, guess, sent);
                Ok(Some(revision))
            }
            Err(Error::Refused { current, .. }) => {
                assert_ne!(current, guess, "a condition on {checked:?} holds, and is refused");
                versions.check_found(checked, current, sent);
                self.tally.add("refusals", 1);
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    async fn commit_if_folder_is_unchanged(
        &self,
        name: KeyName,
        folder: &mut Folder,
        change: impl FnOnce(Batch) -> Batch,
    ) -> Result<Option<u64>, Error> {
        let revisions: Vec<u64> =
            KeyKind::ALL.into_iter().filter_map(|kind| folder.key(kind).revision()).collect();
        let unchanged = Condition::Range {
            from: name.prefix().into(),
            to: prefix_end(name.prefix().as_bytes()),
            newest: revisions.iter().copied().max().unwrap_or(0),
            keys: revisions.len() as u32,
        };
        let batch = Batch::from_write(AtomicWrite { conditions: vec![unchanged], changes: Vec::new() });
        self.client.commit(change(batch)).await.map(Some)
    }

    fn ttl(&self) -> Ttl {
        match self.rng.range(0..6) {
            0 => Ttl::After(self.rng.millis(1_000..SHORT_TTL_MAX.as_millis() as u64)),
            1 | 2 => Ttl::After(LONG_TTL),
            _ => Ttl::Never,
        }
    }

    /// Returns random bytes. Half of the values repeat them, so that they can be compressed.
    fn content(&self, length: u64) -> Bytes {
        let words = if self.rng.one_in(2) { 4 } else { length.div_ceil(8) };
        let random: Vec<u8> = (0..words).flat_map(|_| self.rng.range(0..u64::MAX).to_le_bytes()).collect();
        let mut content = random.repeat((length as usize).div_ceil(random.len()));
        content.truncate(length as usize);
        content.into()
    }
}
