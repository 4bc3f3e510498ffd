//! Scenario: the outcome that a caller is told is true, for each writing call of the client and of the HTTP gateway.
//!
//! Each call has keys of its own. At the end, they are unchanged if its error said that nothing has happened, and changed
//! if it succeeded. The faults strike while many calls are between two of their steps.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{join, join_all};
use futures::{Stream, TryStreamExt as _, stream};
use kv_api::transport::Dialer as _;
use kv_client::object::{Header, Plan, part_key};
use kv_client::recipes::{Lock, WorkQueue};
use kv_client::{Batch, CasOutcome, Client, Error, Expect, PutOptions, Revision, Scan, Ttl};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{sleep, timeout};

use crate::cluster::Cluster;
use crate::net::{Host, NetDialer};
use crate::rng::Rng;
use crate::runs::once::start;
use crate::trace::note;
use crate::{check, faults, operator, settings};

/// Short values have parts, and few deletes need several batches.
const SETTINGS: &[(&str, &str)] =
    &[("KVNODE_LIMITS_VALUE_BYTES_MAX", "2KiB"), ("KVNODE_LIMITS_BATCH_OPS_MAX", "8")];
const LONG_VALUE: &[u8] = &[b'x'; 5_000];
const ROUNDS: usize = 4;
/// Number of calls of each kind in a round.
const COPIES: usize = 3;
/// Time in which most calls of a round begin, in ms. The first fault strikes within it.
const BURST_MS: u64 = 40;
/// Duration of an outage that outlasts the deadline of the gateway, in ms.
const LONG_OUTAGE_MS: std::ops::Range<u64> = 12_000..16_000;
/// Time after which a caller gives up.
const PATIENCE: Duration = Duration::from_secs(60);
/// Time to live that outlasts a run.
const DAY: Duration = Duration::from_secs(86_400);
const HTTP_HOST: Host = 20;

#[derive(Clone, Copy, Debug)]
enum Call {
    Put,
    PutWithTtl,
    Delete,
    DeleteObject,
    DeletePrefix,
    CompareAndSet,
    CompareAndDelete,
    CompareValueAndSet,
    Add,
    Commit,
    Update,
    Touch,
    Transaction,
    PutStream,
    PutStreamIf,
    Upload,
    ConvertObjects,
    TakeLock,
    CommitWithLock,
    PushJob,
    TakeJob,
    FinishJob,
    HttpPut,
    HttpPutIf,
    HttpLongPut,
    HttpLongPutIf,
    HttpDelete,
    HttpDeleteIf,
    HttpBatch,
}

/// Contents of the keys of a call before it begins.
#[derive(Clone, Copy, Debug)]
enum Before {
    Nothing,
    Number,
    LongValue,
    /// Two values in the format of earlier versions.
    Objects,
    ManyKeys,
    Job,
}

const CALLS: [(Call, Before); 35] = [
    (Call::Put, Before::Nothing),
    (Call::PutWithTtl, Before::Number),
    (Call::Delete, Before::Number),
    (Call::DeleteObject, Before::Number),
    (Call::DeleteObject, Before::Objects),
    (Call::DeletePrefix, Before::ManyKeys),
    (Call::CompareAndSet, Before::Number),
    (Call::CompareAndDelete, Before::Number),
    (Call::CompareValueAndSet, Before::Number),
    (Call::Add, Before::Number),
    (Call::Commit, Before::Number),
    (Call::Update, Before::Number),
    (Call::Touch, Before::Number),
    (Call::Touch, Before::LongValue),
    (Call::Transaction, Before::Number),
    (Call::PutStream, Before::Nothing),
    (Call::PutStream, Before::Objects),
    (Call::PutStreamIf, Before::Number),
    (Call::Upload, Before::Number),
    (Call::ConvertObjects, Before::Objects),
    (Call::TakeLock, Before::Nothing),
    (Call::CommitWithLock, Before::Nothing),
    (Call::PushJob, Before::Nothing),
    (Call::TakeJob, Before::Job),
    (Call::FinishJob, Before::Nothing),
    (Call::HttpPut, Before::Nothing),
    (Call::HttpPutIf, Before::Number),
    (Call::HttpLongPut, Before::Nothing),
    (Call::HttpLongPut, Before::Objects),
    (Call::HttpLongPutIf, Before::Number),
    (Call::HttpDelete, Before::Number),
    (Call::HttpDelete, Before::LongValue),
    (Call::HttpDelete, Before::Objects),
    (Call::HttpDeleteIf, Before::Number),
    (Call::HttpBatch, Before::Number),
];

/// Outcome of a call, as its caller is told.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Claim {
    Done,
    /// Nothing has happened, for this reason.
    Nothing(String),
    Unknown,
}

impl From<CasOutcome> for Claim {
    fn from(outcome: CasOutcome) -> Self {
        match outcome {
            CasOutcome::Done { .. } => Self::Done,
            conflict => Self::Nothing(format!("{conflict:?}")),
        }
    }
}

/// Revision of each key.
type Revisions = BTreeMap<Bytes, Revision>;

/// One call. All keys that it changes begin with `prefix`.
#[derive(Debug)]
struct Case {
    call: Call,
    before: Before,
    prefix: String,
}

/// Runs the scenario.
pub async fn compare_with_effects(seed: u64) {
    settings::OF_SCENARIO.get_or_init(|| SETTINGS);
    let (mut cluster, clients, watching) = start(seed).await;
    let (patient, dialer) = (clients.first().expect("a client"), cluster.net.start_machine(HTTP_HOST));
    let calls = CALLS.into_iter().cycle().take(ROUNDS * COPIES * CALLS.len()).enumerate();
    let cases: Vec<_> = calls
        .map(|(number, (call, before))| Case { call, before, prefix: format!("{number:04}/") })
        .collect();
    for cases in cases.chunks(CALLS.len()) {
        let prepared = join_all(cases.iter().map(|case| case.prepare(patient))).await;
        prepared.into_iter().collect::<Result<(), _>>().expect("the keys of the calls");
    }
    let before = revisions(patient).await.expect("a scan");

    let (rng, mut claims) = (Rng::new(seed, "faults"), Vec::new());
    let is_alone = false;
    let plan = faults::plan(&rng, 2 * ROUNDS as u64, is_alone);
    for (number, cases) in cases.chunks(COPIES * CALLS.len()).enumerate() {
        let addresses: Vec<_> = cluster.nodes().into_iter().map(|id| cluster.address(id)).collect();
        let calls = cases.iter().map(|case| {
            let delay = rng.millis(0..if rng.one_in(5) { 5_000 } else { BURST_MS });
            let client = rng.pick(&Vec::from_iter(&clients)).expect("a client");
            let caller = Caller {
                client: client.with_deadline(rng.millis(200..4_000)),
                dialer: &dialer,
                address: rng.pick(&Vec::from_iter(&addresses)).expect("a node"),
                // Some conditions do not hold.
                revision: before.get(case.key().as_bytes()).copied().filter(|_| !rng.one_in(4)).unwrap_or(1),
            };
            async move {
                sleep(delay).await;
                let claim = match timeout(PATIENCE, Box::pin(caller.call(case))).await {
                    Ok(Ok(claim)) => claim,
                    Ok(Err(error)) if !error.may_have_happened() => Claim::Nothing(error.to_string()),
                    _ => Claim::Unknown,
                };
                note!("{case:?} ends: {claim:?}");
                claim
            }
        });
        let round = plan.get(rng.range(0..plan.len() as u64) as usize).filter(|_| number % 2 == 1);
        claims.extend(join(join_all(calls), strike(&mut cluster, &rng, round)).await.0);
        operator::bring_back_nodes(&mut cluster, &rng).await;
    }

    // Writes that are still on their way arrive meanwhile.
    sleep(Duration::from_secs(15)).await;
    let after = revisions(patient).await.expect("a scan");
    let is_false = |(case, claim): &(&Case, &Claim)| {
        let has_changed = case.keys_in(&before).ne(case.keys_in(&after));
        matches!((claim, has_changed), (Claim::Done, false) | (Claim::Nothing(_), true))
    };
    let false_claims: Vec<_> =
        cases.iter().zip(&claims).filter(is_false).map(|it| format!("{it:?}")).collect();
    assert!(false_claims.is_empty(), "callers were told what is not true:\n{}", false_claims.join("\n"));
    leases_end(patient).await;
    check::converge(cluster.running()).await;
    watching.abort();
    check::assert_same_contents(cluster.stop().await);
    let [done, unknown] =
        [Claim::Done, Claim::Unknown].map(|of| claims.iter().filter(|it| **it == of).count());
    println!("done={done} nothing={} unknown={unknown}", claims.len() - done - unknown);
}

/// Waits until the leader has ended the uploads that gateways have left. Otherwise it would write while the nodes stop.
async fn leases_end(client: &Client) {
    for seconds in 0.. {
        let uploads = client.uploads(Scan::all()).await.expect("a list of uploads");
        if !uploads.iter().any(|upload| kv_api::uploads::is_leased(upload.name.number)) {
            return;
        }
        assert!(seconds < 60, "the parts of an upload over HTTP are left");
        sleep(Duration::from_secs(1)).await;
    }
}

/// Injects the faults of a round during the burst of calls. Without a round, no node reaches another one for long.
async fn strike(cluster: &mut Cluster, rng: &Rng, round: Option<&faults::Round>) {
    sleep(rng.millis(BURST_MS / 4..BURST_MS)).await;
    let nodes = cluster.nodes();
    match round {
        Some(round) => {
            for fault in round {
                faults::inject(cluster, rng, *fault).await;
            }
        }
        None => nodes.iter().for_each(|from| nodes.iter().for_each(|to| cluster.net.cut(*from, *to))),
    }
    sleep(rng.millis(if round.is_none() || rng.one_in(2) { LONG_OUTAGE_MS } else { 50..6_000 })).await;
    faults::mend(cluster, rng).await;
}

async fn revisions(client: &Client) -> Result<Revisions, Error> {
    client.walk(Scan::all().keys_only()).map_ok(|item| (item.key, item.revision)).try_collect().await
}

fn long_value() -> impl Stream<Item = Result<Bytes, Error>> + Send {
    stream::iter([Ok(Bytes::from_static(LONG_VALUE))])
}

impl Case {
    fn key(&self) -> String {
        format!("{}key", self.prefix)
    }

    fn keys_in<'a>(&'a self, all: &'a Revisions) -> impl Iterator<Item = (&'a Bytes, &'a Revision)> {
        let own = all.range(Bytes::from(self.prefix.clone())..);
        // A number that a queue has spent is no job.
        own.take_while(|(key, _)| key.starts_with(self.prefix.as_bytes()))
            .filter(|(key, _)| !key.ends_with(b"next"))
    }

    async fn prepare(&self, client: &Client) -> Result<(), Error> {
        let key = self.key();
        match self.before {
            Before::Nothing => {}
            Before::Number => _ = client.put(key, "1").await?,
            Before::LongValue => _ = client.put_stream(key, long_value()).await?,
            Before::Objects => {
                let plan = Plan { total_bytes: 1, part_bytes: 1, parts: 1 };
                // The checksum is that of the only part.
                let header = Header { upload: 7, plan, content_crc: 0x83dc_efb7 }.encode();
                let add = |batch: Batch, key: String| {
                    batch.put(part_key(key.as_bytes(), 7, 0), "1").put(key, header.clone())
                };
                client.commit([format!("{key}2"), key].into_iter().fold(Batch::new(), add)).await?;
            }
            Before::ManyKeys => {
                for first in [0, 8, 16] {
                    let add = |batch: Batch, number| batch.put(format!("{key}{number}"), "1");
                    client.commit((first..first + 8).fold(Batch::new(), add)).await?;
                }
            }
            Before::Job => WorkQueue::new(client, &self.prefix).push("job").await?,
        }
        Ok(())
    }
}

/// Means for one call.
struct Caller<'a> {
    client: Client,
    dialer: &'a NetDialer,
    /// Address of the node for HTTP.
    address: &'a str,
    /// Revision in conditions.
    revision: Revision,
}

impl Caller<'_> {
    async fn call(&self, case: &Case) -> Result<Claim, Error> {
        let (client, prefix, key) = (&self.client, &case.prefix, &case.key());
        let (expect, if_match) =
            (Expect::Revision(self.revision), format!("if-match: {}\r\n", self.revision));
        // Keys that a call needs, and that are not its effect.
        let (aside, put) = (format!("aside/{prefix}"), Batch::new().put(key, "2"));
        match case.call {
            Call::Put => _ = client.put(key, "2").await?,
            Call::PutWithTtl => _ = client.put_with_ttl(key, "2", DAY).await?,
            Call::Delete => _ = client.delete(key).await?,
            Call::DeleteObject => _ = client.delete_object(key).await?,
            Call::DeletePrefix => _ = client.delete_prefix(prefix).await?,
            Call::CompareAndSet => return Ok(client.compare_and_set(key, expect, "2").await?.into()),
            Call::CompareAndDelete => return Ok(client.compare_and_delete(key, expect).await?.into()),
            Call::CompareValueAndSet => return Ok(client.compare_value_and_set(key, "1", "2").await?.into()),
            Call::Add => _ = client.add(key, 1).await?,
            Call::Commit => _ = client.commit(put.check(key, expect).add(format!("{key}2"), 1)).await?,
            Call::Update => _ = client.update(key, |_| "2").await?,
            Call::Touch => _ = client.touch(key, DAY).await?,
            Call::Transaction => {
                let rewrite = async |t: kv_client::Transaction| {
                    for item in t.scan(Scan::prefix(prefix)).await? {
                        t.put_with_ttl(item.key, "2", Ttl::Keep);
                    }
                    Ok(())
                };
                client.transaction(rewrite).await?;
            }
            Call::PutStream => _ = client.put_stream(key, long_value()).await?,
            Call::PutStreamIf => {
                client.put_stream_with(key, long_value(), PutOptions::new().expect(expect)).await?;
            }
            Call::Upload => {
                let upload = client.upload(key, long_value()).await?;
                client.commit(Batch::new().put_upload(upload, Ttl::Never)).await?;
            }
            Call::ConvertObjects => _ = client.convert_objects(Scan::prefix(prefix), true).await?,
            Call::TakeLock => drop(Lock::acquire(client, key, DAY).await?),
            Call::CommitWithLock => _ = Lock::acquire(client, aside, DAY).await?.commit(put).await?,
            Call::PushJob => WorkQueue::new(client, prefix).push("job").await?,
            Call::TakeJob => drop(WorkQueue::new(client, prefix).take(DAY).await?),
            Call::FinishJob => {
                let queue = WorkQueue::new(client, aside);
                queue.push("job").await?;
                queue.take(DAY).await?.finish(put).await?;
            }
            Call::HttpPut => return Ok(self.http("PUT", key, "", b"2").await),
            Call::HttpPutIf => return Ok(self.http("PUT", &format!("{key}?ttl=1d"), &if_match, b"2").await),
            Call::HttpLongPut => return Ok(self.http("PUT", key, "", LONG_VALUE).await),
            Call::HttpLongPutIf => {
                return Ok(self
                    .http("PUT", key, &format!("{if_match}expect: 100-continue\r\n"), LONG_VALUE)
                    .await);
            }
            Call::HttpDelete => return Ok(self.http("DELETE", key, "", b"").await),
            Call::HttpDeleteIf => return Ok(self.http("DELETE", key, &if_match, b"").await),
            Call::HttpBatch => {
                let batch = serde_json::json!({
                    "checks": [{"key": key, "revision": self.revision.to_string()}],
                    "ops": [{"add": key, "by": 1}, {"put": format!("{key}2"), "value": "2"}],
                });
                let (json, batch) = ("content-type: application/json\r\n", batch.to_string());
                return Ok(self.http("POST", "?batch", json, batch.as_bytes()).await);
            }
        }
        Ok(Claim::Done)
    }

    async fn http(&self, method: &str, path: &str, headers: &str, body: &[u8]) -> Claim {
        let mut io = match self.dialer.dial(self.address).await {
            Ok(io) => io,
            Err(error) => return Claim::Nothing(error.to_string()),
        };
        let head = format!(
            "{method} /{path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-length: {}\r\n{headers}\r\n",
            body.len()
        );
        let mut answer = Vec::new();
        // An answer counts even if the connection breaks after it.
        let sent = io.write_all(&[head.as_bytes(), body].concat()).await;
        let received = io.read_to_end(&mut answer).await;
        note!("{method} /{path}: {sent:?}, {received:?}");
        let answer = String::from_utf8_lossy(&answer);
        match answer.lines().last() {
            _ if answer.contains("HTTP/1.1 200") => Claim::Done,
            Some(error) if error.contains("\"may_have_happened\":false") => Claim::Nothing(error.into()),
            _ => Claim::Unknown,
        }
    }
}
