//! Scenario with values that are joined from parts, under random faults.

use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, TryStreamExt as _, stream};
use kv_api::uploads::UploadName;
use kv_client::{
    Attributes, Batch, Client, Error, Expect, Multipart, PartReader, PartWindow, PutOptions, Scan, Ttl,
    ValuePart,
};
use kv_lsm::key::InternalValue;
use kv_lsm::{ScanRange, Store};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::rng::Rng;
use crate::runs::once::{number, start};
use crate::trace::note;
use crate::values::{self, ValueId};
use crate::{check, faults, machine, operator, settings};

const ROUNDS: u64 = 4;
const UPLOAD_TTL: Duration = Duration::from_secs(200);
/// Parts are as long as a value may be.
const SETTINGS: &[(&str, &str)] =
    &[("KVNODE_LIMITS_VALUE_BYTES_MAX", "2KiB"), ("KVNODE_LIMITS_UPLOAD_TTL_MS", "200000")];
const VALUE_BYTES: RangeInclusive<usize> = 3_000..=40_000;

/// The only writer of a key.
pub struct Uploader {
    client: Client,
    /// Prefix of all keys.
    unit: &'static str,
    key: String,
    rng: Rng,
    /// Revision and number of the key's value.
    current: Option<(u64, ValueId)>,
    /// Attributes of the key's value.
    attributes: Attributes,
    /// Value whose upload was interrupted.
    interrupted: Option<ValueId>,
    /// Number of batches that have joined a value.
    batches: i64,
    /// Uploads that may keep parts after their join, if the writer is to end them. Otherwise these parts expire.
    leftovers: Option<Vec<UploadName>>,
}

/// Each client uploads, also in numbered parts, interrupts, continues, touches and deletes a value with attributes, and reads
/// those of all. At the end, the nodes
/// keep only parts of live values.
pub async fn upload(seed: u64) {
    settings::OF_SCENARIO.get_or_init(|| SETTINGS);
    let (mut cluster, clients, watching) = start(seed).await;
    clients
        .first()
        .expect("a client")
        .put_stream("long", stream::iter([Ok::<_, &str>(vec![0; 5_000].into())]))
        .await
        .expect("a put");
    let multipart = Multipart::begin(clients.first().expect("a client"), "long".into(), Bytes::new()).await;
    multipart.expect("an upload").end().await.expect("its end");
    let (rng, end, mut working) = (Rng::new(seed, "faults"), CancellationToken::new(), JoinSet::new());
    for (number, client) in clients.iter().cloned().enumerate() {
        working.spawn(Uploader::new(seed, client, "", number).work(end.clone()));
    }
    let is_alone = false;
    for round in
        faults::plan(&rng, ROUNDS + 2, is_alone).iter().skip(rng.range(0..3) as usize).take(ROUNDS as usize)
    {
        faults::strike(&mut cluster, &rng, round).await;
        operator::bring_back_nodes(&mut cluster, &rng).await;
    }
    end.cancel();
    let batches: i64 = working.join_all().await.into_iter().sum();
    let client = clients.first().expect("a client");
    assert_eq!(number(client.get("batches").await.expect("a counter").as_ref()), batches);
    sleep(UPLOAD_TTL + Duration::from_secs(5)).await;
    client.put("last", "1").await.expect("a put");
    assert_eq!(client.uploads(Scan::all()).await, Ok(vec![]));
    check::converge(cluster.running()).await;
    let stores: Vec<_> = cluster.running().lock().values().map(|node| node.store.clone()).collect();
    stores.iter().for_each(|store| assert_only_live_values(store).expect("an intact store"));
    watching.abort();
    let disks = cluster.stop().await;
    println!("batches={batches} snapshots={}", disks.values().map(check::installs).sum::<usize>());
    check::assert_same_contents(disks);
}

/// Checks that the tables keep exactly the records of existing keys, of which none is a part.
pub fn assert_only_live_values(store: &Store) -> Result<(), kv_lsm::StoreError> {
    store.compact_range(&ScanRange::default())?;
    let mut records = 0;
    for item in store.scan(ScanRange::default())? {
        let item = item?;
        assert!(!item.key.starts_with(kv_vlog::PART_PREFIX), "a part has not expired");
        records += u64::from(matches!(item.slot, InternalValue::Pointer(..)));
        records += item.parts().map_or(0, |parts| parts.list().parts.len() as u64);
    }
    let kept: u64 = kv_lsm::gc::file_usage(&store.state()).iter().map(|file| file.live_values).sum();
    assert_eq!(kept, records, "records that the tables keep");
    Ok(())
}

fn content(id: ValueId) -> impl Stream<Item = Result<Bytes, &'static str>> + Send {
    stream::iter([Ok(values::bytes(id))])
}

/// Content of a numbered part.
struct PartContent(Bytes);

impl PartReader for PartContent {
    async fn read_part(&mut self, bytes: RangeInclusive<usize>) -> Result<ValuePart, Error> {
        let bytes = self.0.split_to(self.0.len().min(*bytes.end()));
        Ok(ValuePart { bytes, is_last: self.0.is_empty(), reservation: Box::new(()) })
    }
}

impl Uploader {
    pub fn new(seed: u64, client: Client, unit: &'static str, number: usize) -> Self {
        let (key, rng) = (format!("{unit}value/{number}"), Rng::new(seed, &format!("writer{number}")));
        Self {
            client,
            unit,
            key,
            rng,
            current: None,
            attributes: Attributes::new(),
            interrupted: None,
            batches: 0,
            leftovers: None,
        }
    }

    /// Makes the writer end its interrupted uploads after its work. A shorter value that continues one leaves parts.
    pub fn tidy(self) -> Self {
        Self { leftovers: Some(Vec::new()), ..self }
    }

    fn next_attributes(&self) -> Attributes {
        Attributes::new().with_metadata("n", "x".repeat(self.rng.range(0..300) as usize))
    }

    /// Stores a value in three parts with gaps between their numbers, from the last one to the first. Before that, each part
    /// may get other content, with or without a receipt.
    async fn upload_numbered(&mut self) -> Result<(), Error> {
        let (id, attributes, window) = (self.next_value(), self.next_attributes(), PartWindow::new(1 << 20));
        let (upload, mut rest) =
            (Multipart::begin(&self.client, self.key.clone().into(), Bytes::new()).await?, values::bytes(id));
        for part in [9_000, 40, 1] {
            let content =
                rest.split_off(if part == 1 { 0 } else { self.rng.range(0..rest.len() as u64 + 1) as usize });
            let other = self.rng.one_in(2).then(|| (Bytes::from(vec![7; 3_000]), self.rng.one_in(2)));
            for (content, is_complete) in other.into_iter().chain([(content, true)]) {
                let (attempt, _) = upload.claim(part).await?;
                attempt.store(PartContent(content.clone()), content.len() as u64, &window).await?;
                if is_complete {
                    attempt.complete(attributes.encode()).await?;
                }
            }
        }
        let parts = upload.receipts(1..=9_000).await?.parts;
        let pieces = parts.into_iter().filter_map(|part| Some(part.receipt?.pieces)).collect();
        self.current =
            Some((self.client.commit(upload.join(Batch::new(), pieces).attributes(&attributes)).await?, id));
        self.attributes = attributes;
        // Otherwise the other pieces expire.
        if let (Err(_), Some(leftovers)) = (upload.end().await, &mut self.leftovers) {
            leftovers.push(upload.ticket().name.clone());
        }
        Ok(())
    }

    /// Makes calls until `end` is cancelled. Returns the sum that it has added to the counter `batches` of its unit.
    pub async fn work(mut self, end: CancellationToken) -> i64 {
        while !end.is_cancelled() {
            let kind = self.rng.range(0..9);
            let result = self.call(kind).await;
            note!("call {kind} of {} ends: {result:?}", self.key);
            // A full disk ends the attempts of a write, and an outage may last longer than a part lives.
            let is_expected = |error: &Error| {
                let text = error.to_string();
                let has_expired = text.contains("no longer there") && machine::now() > UPLOAD_TTL;
                !error.may_have_happened()
                    && (has_expired || ["disk", "upload_bytes_max"].iter().any(|why| text.contains(why)))
            };
            assert!(result.as_ref().err().is_none_or(is_expected), "call {kind} has failed: {result:?}");
            if let Some(leftovers) = self.leftovers.as_mut().filter(|_| kind == 3 || result.is_err()) {
                let unfinished = self.client.uploads(Scan::prefix(&self.key)).await;
                leftovers.extend(unfinished.into_iter().flatten().map(|upload| upload.name));
            }
            sleep(self.rng.millis(0..1_000)).await;
        }
        for name in self.leftovers.into_iter().flatten() {
            assert_eq!(self.client.end_upload(name).await, Ok(()));
        }
        self.batches
    }

    fn next_value(&mut self) -> ValueId {
        let mut ids = std::iter::repeat_with(|| self.rng.range(1..u64::MAX));
        self.interrupted
            .take()
            .or_else(|| ids.find(|id| VALUE_BYTES.contains(&values::length(*id))))
            .unwrap_or(1)
    }

    async fn call(&mut self, kind: u64) -> Result<(), Error> {
        let (client, key) = (self.client.clone(), self.key.clone());
        match kind {
            0 | 1 => {
                let id = self.next_value();
                let batch = Batch::new().put_upload(client.upload(key, content(id)).await?, Ttl::Never);
                let (attributes, counter) = (self.next_attributes(), format!("{}batches", self.unit));
                self.current =
                    Some((client.commit(batch.attributes(&attributes).add(counter, 1)).await?, id));
                self.attributes = attributes;
                self.batches += 1;
            }
            2 => {
                let id = self.next_value();
                let expect = self.current.map_or(Expect::Absent, |(revision, _)| Expect::Revision(revision));
                self.current = Some((
                    client.put_stream_with(key, content(id), PutOptions::new().expect(expect)).await?,
                    id,
                ));
                self.attributes = Attributes::new();
            }
            3 => {
                let id = self.next_value();
                let value = values::bytes(id);
                let broken = stream::iter([Ok(value.slice(..value.len() * 3 / 4)), Err("interrupted")]);
                self.interrupted = self.rng.one_in(2).then_some(id);
                match client.put_stream(key, broken).await {
                    Err(Error::Content(_)) => {}
                    other => assert_eq!(other?, 0, "a value without its end is stored"),
                }
            }
            4 => {
                let touched = client.touch(&key, Duration::from_secs(86_400)).await?;
                assert_eq!(touched.is_some(), self.current.is_some());
                self.current = touched.zip(self.current.map(|(_, id)| id));
            }
            5 if self.rng.one_in(2) => {
                client.delete(key).await?;
                self.current = None;
            }
            5 | 6 => {
                if let Some(info) = client.info(&key).await? {
                    assert!(info.attributes == self.attributes && info.written_at.is_some(), "{info:?}");
                }
                let found = client.get(key).await?.map(|found| (found.revision, values::id(&found.bytes)));
                assert_eq!(found, self.current.map(|(revision, id)| (revision, Some(id))), "{}", self.key);
            }
            7 => self.upload_numbered().await?,
            _ => {
                let listed: Vec<_> = client
                    .walk(Scan::prefix(format!("{}value/", self.unit)).keys_only())
                    .try_collect()
                    .await?;
                for item in listed {
                    let found = client.get(item.key).await?;
                    assert!(
                        found.is_none_or(|found| values::id(&found.bytes).is_some()),
                        "a value mixes two writes"
                    );
                }
            }
        }
        Ok(())
    }
}
