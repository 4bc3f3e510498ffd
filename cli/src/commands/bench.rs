//! `bench`: measures the cluster through the network client.
//!
//! Phases: load missing keys (core workloads) -> warm up -> measure -> report.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{Stream, TryStreamExt as _};
use kv_api::stats::Written;
use kv_client::{Client, Error, Scan};
use tokio::task::JoinSet;

use crate::args::{self, Global, Workload};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::progress::{ProgressLine, Style, Unit, message};
use crate::workload::report::{self, LatencyCounts, Run};
use crate::workload::values::{self, ValueSize, Values};
use crate::workload::{BenchCall, CallKind, CallPlan, Gaps, Ycsb};
use crate::{interruption, keys};

/// Default duration.
const DURATION: Duration = Duration::from_secs(10);

/// Default number of keys for an overwrite, and for a fill with a time limit.
const KEYS: u64 = 1_000_000;

/// Default number of keys for the core workloads, which load them first.
const CORE_KEYS: u64 = 100_000;

/// Maximum number of connected clients. A client combines short calls, so more clients make more requests.
const CONNECTIONS_MAX: usize = 4;

/// Runs the command.
///
/// # Errors
/// The cluster cannot be reached, there is nothing to read, missing keys cannot be loaded, or the user lacks a
/// right.
pub async fn run(args: args::Bench, context: &mut Context) -> Result<Exit, Failure> {
    let clients = connect(&args, context, Context::client)?;
    let client = clients.connected.first().ok_or_else(|| Failure::error("no client"))?;
    // `None`: this workload writes no values.
    let size = (args.workload != Workload::Read).then_some(args.value_size);
    check_size(size, client.limits().await?.value_bytes_max)?;
    let plan = plan(&args, client).await?;
    interruption::handle();
    let values = Arc::new(Values::new(size.unwrap_or(ValueSize::Fixed(0))));
    if let Workload::Core(_) = args.workload {
        // These clients repeat writes with an unknown outcome, so that a short failure leaves no key missing.
        let clients = connect(&args, context, Context::repeating_client)?;
        load(&clients, plan.keys(), Arc::clone(&values)).await?;
    }
    let run = Run {
        workload: plan.name(),
        keys: plan.keys(),
        value_size: None,
        clients: clients.count,
        connections: clients.connected.len(),
        value_size_min: None,
        value_size_max: None,
        rate: args.rate,
    };
    let run = match size {
        Some(size) => run.with_value_size(size),
        None => run,
    };
    let (outcome, amplification) =
        measure(&args, &clients, &Arc::new(Job { plan, values }), &context.global).await?;
    let report = outcome.counts.report(run, outcome.seconds, amplification);
    context.out.result(&report, &report.lines().join("\n"))?;
    if let Some(silence) = outcome.silence {
        message(&silence);
        return Ok(Exit::Unreachable);
    }
    if args.clean {
        let client = context.repeating_client()?;
        client.delete_keys(existing(&client, values::KEYS_MAX).map_ok(values::key)).await?;
    } else if args.workload != Workload::Read
        && keys::none_with_prefix(client, values::KEY_PREFIX).await.is_ok_and(|is_empty| !is_empty)
    {
        message(
            "the written keys stay; delete them with --clean, or `kvadmin delete --prefix bench/kvadmin- --yes`",
        );
    }
    Ok(if outcome.counts.errors == 0 { Exit::Ok } else { Exit::Error })
}

fn connect(
    args: &args::Bench,
    context: &Context,
    client: fn(&Context) -> Result<Client, Failure>,
) -> Result<Clients, Failure> {
    let count = usize::from(args.clients);
    let connected = (0..count.min(CONNECTIONS_MAX)).map(|_| client(context));
    Ok(Clients { connected: connected.collect::<Result<_, _>>()?, count, progress: context.progress() })
}

/// Refuses values that the cluster would refuse.
fn check_size(size: Option<ValueSize>, bytes_max: u32) -> Result<(), Failure> {
    match size.map(ValueSize::max) {
        Some(bytes) if bytes > bytes_max => Err(Failure::error(format!(
            "--value-size {bytes} is over the limit of {bytes_max} bytes for a value"
        ))),
        _ => Ok(()),
    }
}

async fn plan(args: &args::Bench, client: &Client) -> Result<CallPlan, Failure> {
    Ok(match args.workload {
        Workload::Fill => CallPlan::fill(args.keys.or(args.ops).unwrap_or(KEYS)),
        Workload::Overwrite => CallPlan::Overwrite { keys: args.keys.unwrap_or(KEYS) },
        Workload::Read => {
            let end = args.keys.or(args.ops).unwrap_or(values::KEYS_MAX);
            let existing: Vec<u64> = existing(client, end).try_collect().await?;
            if existing.is_empty() {
                let why = "there are no keys to read; write some with --workload fill first";
                return Err(Failure::error(why));
            }
            CallPlan::Read { existing }
        }
        Workload::Core(workload) => CallPlan::Ycsb(Ycsb::new(workload, args.keys.unwrap_or(CORE_KEYS))),
    })
}

/// Returns the numbers of all existing keys below `end`, in ascending order.
fn existing(client: &Client, end: u64) -> impl Stream<Item = Result<u64, Error>> {
    let items = client.walk(Scan::prefix(values::KEY_PREFIX).keys_only());
    let numbers = items.try_filter_map(|item| ready(Ok(values::number(&item.key))));
    numbers.try_take_while(move |number| ready(Ok(*number < end)))
}

/// Writes the keys below `keys` that do not exist yet.
async fn load(clients: &Clients, keys: u64, values: Arc<Values>) -> Result<(), Failure> {
    let client = clients.connected.first().ok_or_else(|| Failure::error("no client"))?;
    let gaps = existing(client, keys).try_fold(Gaps::default(), |mut gaps, number| {
        gaps.add_existing(number);
        ready(Ok(gaps))
    });
    let missing = gaps.await?.end(keys);
    let count = missing.count();
    if count == 0 {
        return Ok(());
    }
    let phase = Phase { label: "load", first: 0, ops_max: Some(count), time_limit: None, rate: None };
    let job = Arc::new(Job { plan: CallPlan::load(missing), values });
    let outcome = answered(clients.run(&job, phase).await?)?;
    let not_loaded = count.saturating_sub(outcome.counts.ops);
    if not_loaded > 0 && interruption::signal().is_none() {
        let why =
            format!("{not_loaded} of {count} missing keys could not be loaded; run the benchmark again");
        return Err(Failure::error(why));
    }
    Ok(())
}

/// Warms up, then measures. Also returns the write amplification of the measured part.
async fn measure(
    args: &args::Bench,
    clients: &Clients,
    job: &Arc<Job>,
    global: &Global,
) -> Result<(Outcome, Option<f64>), Failure> {
    let client = clients.connected.first().ok_or_else(|| Failure::error("no client"))?;
    let mut phase = Phase {
        label: "bench",
        first: 0,
        ops_max: args.ops,
        time_limit: args.seconds.or(args.ops.is_none().then_some(DURATION)),
        rate: args.rate,
    };
    if args.warm_up.is_some() {
        let warm_up = Phase { label: "warm-up", ops_max: None, time_limit: args.warm_up, ..phase };
        phase.first = answered(clients.run(job, warm_up).await?)?.next;
    }
    let before = written_by_node(client, &global.endpoints).await;
    let outcome = clients.run(job, phase).await?;
    if outcome.silence.is_some() {
        return Ok((outcome, None));
    }
    let after = written_by_node(client, &global.endpoints).await;
    Ok((outcome, write_amplification(&before, &after)))
}

/// Fails if the cluster did not answer during a phase that has no report.
fn answered(outcome: Outcome) -> Result<Outcome, Failure> {
    match outcome.silence {
        Some(silence) => Err(Failure::new(Exit::Unreachable, silence)),
        None => Ok(outcome),
    }
}

/// Number of consecutive errors after which a client stops, because the cluster is probably down.
const ERRORS_IN_A_ROW_MAX: u32 = 20;

/// Maximum number of errors that are printed; all are counted.
const ERRORS_SHOWN: u64 = 5;

/// Settings of a phase. It ends at the first of its limits.
#[derive(Clone, Copy, Debug)]
struct Phase {
    /// Label of the progress.
    label: &'static str,
    /// Number of the first operation.
    first: u64,
    /// Maximum number of operations.
    ops_max: Option<u64>,
    /// Maximum duration.
    time_limit: Option<Duration>,
    /// Calls per second of all clients together; `None`: each client starts a call when its previous one ends.
    rate: Option<u64>,
}

/// Result of a phase.
struct Outcome {
    /// Counts and latencies.
    counts: LatencyCounts,
    /// Duration in seconds.
    seconds: f64,
    /// Number of the first operation of the next phase.
    next: u64,
    /// Message if the phase ended early, because the cluster did not answer.
    silence: Option<String>,
}

/// Clients of a phase.
struct Clients {
    /// The connected clients.
    connected: Vec<Client>,
    /// Number of concurrent operations. They share the connected clients.
    count: usize,
    /// Style in which progress is shown.
    progress: Style,
}

impl Clients {
    /// Executes a phase.
    async fn run(&self, job: &Arc<Job>, phase: Phase) -> Result<Outcome, Failure> {
        let running = Arc::new(Running::start(Arc::clone(job), phase, self.progress));
        let mut clients = JoinSet::new();
        for client in self.connected.iter().cycle().take(self.count).cloned() {
            clients.spawn(Arc::clone(&running).run_client(client));
        }
        // If the phase has ended early, this function returns at once. That drops `clients`, and so cancels the
        // calls in progress.
        while !running.has_ended_early()
            && let Some(ended) = clients.join_next().await
        {
            ended.map_err(|error| Failure::error(format!("a client failed: {error}")))?;
        }
        if let Some(denial) = running.denial.get() {
            return Err(Failure::new(Exit::Refused, denial));
        }
        let counts = running.counts().clone();
        Ok(Outcome {
            counts,
            seconds: running.started.elapsed().as_secs_f64(),
            next: phase.first + running.begun_ops.load(Ordering::Relaxed),
            silence: running.silence.get().cloned(),
        })
    }
}

/// A phase in progress, shared by all clients.
struct Running {
    job: Arc<Job>,
    phase: Phase,
    started: Instant,
    begun_ops: AtomicU64,
    counts: Mutex<LatencyCounts>,
    /// Time of the last answer, in microseconds since the start.
    answered_us: AtomicU64,
    /// Message if the cluster does not answer.
    silence: OnceLock<String>,
    /// Message if the user lacks a right.
    denial: OnceLock<String>,
    /// Number of errors so far. Only the first [`ERRORS_SHOWN`] are printed.
    errors: AtomicU64,
    progress: ProgressLine,
}

/// An operation that is due.
struct Due {
    operation: u64,
    /// Time from which latency is measured; `None`: when the request is sent.
    measured_from: Option<Instant>,
}

impl Running {
    fn start(job: Arc<Job>, phase: Phase, style: Style) -> Self {
        let (unit, total) = match phase.time_limit {
            Some(time_limit) => (Unit::Milliseconds, milliseconds(time_limit)),
            None => (Unit::Operations, phase.ops_max.unwrap_or_default()),
        };
        Self {
            job,
            phase,
            started: Instant::now(),
            begun_ops: AtomicU64::new(0),
            counts: Mutex::default(),
            answered_us: AtomicU64::new(0),
            silence: OnceLock::new(),
            denial: OnceLock::new(),
            errors: AtomicU64::new(0),
            progress: ProgressLine::start(style, phase.label, unit, Some(total)),
        }
    }

    #[inline(never)]
    fn run_client(self: Arc<Self>, client: Client) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut errors_in_a_row = 0;
            while errors_in_a_row < ERRORS_IN_A_ROW_MAX
                && let Some(due) = self.next_operation().await
            {
                let begun = self.started.elapsed();
                match self.job.execute(&client, due.operation).await {
                    Ok(done) => {
                        let from = due.measured_from.unwrap_or(done.sent);
                        self.counts().success(done.kind, done.answered.duration_since(from), done.bytes);
                        self.record_answer();
                        errors_in_a_row = 0;
                    }
                    Err(failed) => {
                        self.fail(&failed, begun);
                        errors_in_a_row += 1;
                    }
                }
            }
            if errors_in_a_row >= ERRORS_IN_A_ROW_MAX {
                self.counts().gave_up = true;
            }
        })
    }

    /// Takes the next operation, and waits until it is due. Returns `None` at the end of the phase.
    async fn next_operation(&self) -> Option<Due> {
        // Time at which this client became free for a call, since the start of the phase.
        let free_at = self.started.elapsed();
        let is_over = |time: Duration| self.phase.time_limit.is_some_and(|time_limit| time >= time_limit);
        if is_over(free_at) || self.has_ended_early() || interruption::signal().is_some() {
            return None;
        }
        let number = self.begun_ops.fetch_add(1, Ordering::Relaxed);
        self.progress.set(if self.phase.time_limit.is_some() { milliseconds(free_at) } else { number });
        if self.phase.ops_max.is_some_and(|ops_max| number >= ops_max) {
            return None;
        }
        let operation = self.phase.first + number;
        let Some(rate) = self.phase.rate else {
            return Some(Due { operation, measured_from: None });
        };
        let scheduled = report::scheduled_start(number, rate);
        if is_over(scheduled) {
            return None;
        }
        if scheduled > free_at {
            let due = (self.started + scheduled).into();
            tokio::time::timeout_at(due, interruption::wait()).await.err()?;
        }
        let from = report::measured_from(scheduled, free_at, self.started.elapsed());
        Some(Due { operation, measured_from: Some(self.started + from) })
    }

    /// Returns true if the cluster does not answer, or refuses the calls.
    fn has_ended_early(&self) -> bool {
        self.silence.get().is_some() || self.denial.get().is_some()
    }

    fn record_answer(&self) {
        self.answered_us.fetch_max(microseconds(self.started.elapsed()), Ordering::Relaxed);
    }

    /// Counts and prints the error of a call. Ends the phase if the user lacks a right, or if no call was
    /// answered from the beginning of this call (`begun`) to its deadline.
    fn fail(&self, failed: &Failed, begun: Duration) {
        if failed.is_denied {
            // If several calls are refused, the first message stays.
            let _ = self.denial.set(failed.message.clone());
            return;
        }
        self.counts().errors += 1;
        match self.errors.fetch_add(1, Ordering::Relaxed) {
            0..ERRORS_SHOWN => self.progress.note(&failed.message),
            ERRORS_SHOWN => self.progress.note("further errors are counted, not shown"),
            _ => {}
        }
        if !failed.is_silence {
            self.record_answer();
        } else if self.answered_us.load(Ordering::Relaxed) <= microseconds(begun) {
            let seconds = self.started.elapsed().saturating_sub(begun).as_secs_f64();
            self.counts().gave_up = true;
            // If two clients notice the silence at the same time, the first message stays.
            let _ = self.silence.set(format!(
                "the cluster has not answered for {seconds:.1} s (--timeout), so the benchmark ended early: \
                 {}; ask `kvadmin cluster status`",
                failed.message
            ));
        }
    }

    fn counts(&self) -> MutexGuard<'_, LatencyCounts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn microseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Calls of a run, and the values that they write.
struct Job {
    /// The calls.
    plan: CallPlan,
    /// The values.
    values: Arc<Values>,
}

/// A successful call.
struct Done {
    /// Kind of the call.
    kind: CallKind,
    /// Bytes of values written or read.
    bytes: u64,
    /// Time at which the request was sent.
    sent: Instant,
    /// Time at which the answer was complete.
    answered: Instant,
}

/// A failed call.
struct Failed {
    /// Message.
    message: String,
    /// True if the cluster did not answer the call before its deadline.
    is_silence: bool,
    /// True if the user lacks a right. Then all further calls of this kind fail, too.
    is_denied: bool,
}

impl From<Error> for Failed {
    fn from(error: Error) -> Self {
        let is_silence = matches!(error, Error::Unreachable { .. } | Error::Deadline { .. });
        Self { message: error.to_string(), is_silence, is_denied: matches!(error, Error::Denied(_)) }
    }
}

impl From<String> for Failed {
    fn from(message: String) -> Self {
        Self { message, is_silence: false, is_denied: false }
    }
}

impl Job {
    /// Executes the operation with this number.
    async fn execute(&self, client: &Client, operation: u64) -> Result<Done, Failed> {
        let call = self.plan.call(operation);
        let result = match call.kind {
            CallKind::Read => read(client, call).await,
            CallKind::Update | CallKind::Insert => self.write(client, call, operation).await,
            CallKind::Scan => scan(client, call).await,
            CallKind::Modify => self.modify(client, call, operation).await,
        };
        self.plan.end(call, result.is_ok());
        result
    }

    async fn write(&self, client: &Client, call: BenchCall, operation: u64) -> Result<Done, Failed> {
        let value = self.values.of(call.key, operation);
        let bytes = value.len() as u64;
        let sent = Instant::now();
        client.put(values::key(call.key), value).await?;
        Ok(Done { kind: call.kind, bytes, sent, answered: Instant::now() })
    }

    async fn modify(&self, client: &Client, call: BenchCall, operation: u64) -> Result<Done, Failed> {
        let read = read(client, call).await?;
        let written = self.write(client, call, operation).await?;
        Ok(Done { bytes: read.bytes + written.bytes, sent: read.sent, ..written })
    }
}

async fn read(client: &Client, call: BenchCall) -> Result<Done, Failed> {
    let sent = Instant::now();
    let value = client.get(values::key(call.key)).await?;
    let answered = Instant::now();
    let bytes = check(call.key, value.map(|value| value.bytes))?;
    Ok(Done { kind: call.kind, bytes, sent, answered })
}

async fn scan(client: &Client, call: BenchCall) -> Result<Done, Failed> {
    let range = values::key(call.key)..Bytes::from_static(values::KEYS_END);
    let sent = Instant::now();
    let mut items = client.scan(Scan::range(range).limit(call.items));
    let (mut bytes, mut answered, mut first) = (0, sent, None);
    while let Some(item) = items.try_next().await? {
        // Read the clock here, because after the last item, the stream also waits until the node has released the
        // snapshot.
        answered = Instant::now();
        if let Some(number) = values::number(&item.key) {
            first.get_or_insert(number);
            bytes += check(number, item.value)?;
        }
    }
    if first != Some(call.key) {
        return Err(format!("key {} is missing in a scan that begins with it", call.key).into());
    }
    Ok(Done { kind: call.kind, bytes, sent, answered })
}

/// Checks that `bench` wrote this value for this key. Returns its length.
fn check(number: u64, value: Option<Bytes>) -> Result<u64, String> {
    match value {
        None => Err(format!("key {number} is missing")),
        Some(value) if values::is_of(&value, number) => Ok(value.len() as u64),
        Some(value) => Err(format!("key {number} has a wrong value of {} bytes", value.len())),
    }
}

/// Deadline for the statistics. Without them, the report has no write amplification.
const DEADLINE: Duration = Duration::from_secs(2);

/// Bytes that nodes have written since they started, by the number of the node.
type ByNode = BTreeMap<u64, Written>;

/// Asks the nodes at these addresses. Nodes that do not answer are left out.
async fn written_by_node(client: &Client, endpoints: &[String]) -> ByNode {
    let client = client.with_deadline(DEADLINE);
    let answers = endpoints.iter().map(|endpoint| {
        let node = client.admin().on(endpoint);
        async move { node.stats().await }
    });
    let answers = futures::future::join_all(answers).await;
    answers.into_iter().flatten().map(|stats| (stats.node_id, stats.written)).collect()
}

/// Returns the bytes written to disk per byte written by users between two readings, on average of the nodes.
/// `None` if users wrote nothing, or if no node answered twice without a restart in between.
fn write_amplification(before: &ByNode, after: &ByNode) -> Option<f64> {
    let (mut disk, mut user) = (0, 0);
    for (node, after) in after {
        // The counters of a restarted node begin at 0 again, so the subtraction fails, and the node is left out.
        if let Some(before) = before.get(node)
            && let Some(disk_bytes) = on_disk(after).checked_sub(on_disk(before))
            && let Some(user_bytes) = after.user_bytes.checked_sub(before.user_bytes)
        {
            disk += disk_bytes;
            user += user_bytes;
        }
    }
    (user > 0).then(|| disk as f64 / user as f64)
}

fn on_disk(written: &Written) -> u64 {
    written.segment_bytes + written.table_bytes + written.other_bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::values::ValueSize;

    #[test]
    fn a_value_of_another_key_or_length_is_an_error() {
        let value = Values::new(ValueSize::Fixed(100)).of(7, 0);
        assert_eq!(check(7, Some(value.clone())), Ok(100));
        assert!(check(8, Some(value.clone())).is_err());
        assert!(check(7, Some(value.slice(..99))).is_err());
        assert!(check(7, None).expect_err("missing").contains("missing"));
    }

    fn written(user_bytes: u64, segment_bytes: u64, table_bytes: u64) -> Written {
        kv_api::report!(Written { user_bytes, segment_bytes, table_bytes })
    }

    #[test]
    fn only_bytes_of_the_run_count() {
        let before = ByNode::from([(1, written(1000, 9000, 0)), (2, written(500, 500, 0))]);
        // Node 2 was restarted, node 3 did not answer before the run.
        let after = ByNode::from([
            (1, written(1100, 9120, 30)),
            (2, written(100, 100, 0)),
            (3, written(100, 900, 0)),
        ]);
        assert_eq!(write_amplification(&before, &after), Some(1.5));
        assert_eq!(write_amplification(&before, &before), None);
        assert_eq!(write_amplification(&before, &ByNode::new()), None);
    }
}
