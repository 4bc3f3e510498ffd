//! TCP proxy whose links can be blocked, slowed down and reset.
//!
//! A link forwards the connections that one node (or client) makes to another one:
//! - A link that passes nothing ([`PassedBytes::Nothing`]) still accepts connections and bytes. It forwards
//!   them when it passes bytes again. So messages arrive late, as after a network partition.
//! - A reset ends the connections with RST. New connections work at once.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::net::sockopt::set_socket_linger;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until};

/// Maximum number of chunks under way in each direction of a connection. A chunk has up to 64 KiB.
const CHUNKS_MAX: usize = 32;

/// Maximum backlog of a link, as the time to send it. Connections stop reading while the backlog is longer.
const BACKLOG_MAX: Duration = Duration::from_millis(50);

/// Bytes that a link lets pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PassedBytes {
    /// All bytes.
    All,
    /// No bytes in either direction.
    Nothing,
    /// Only bytes from the side that dialled: requests arrive, answers do not.
    Requests,
    /// Only bytes to the side that dialled.
    Answers,
}

/// Delay and bandwidth of a link.
#[derive(Clone, Copy, Debug, Default)]
pub struct Distance {
    /// Delay of each byte in one direction.
    pub delay: Duration,
    /// Bandwidth in each direction, shared by all connections of the link; 0: unlimited.
    pub bytes_per_second: u64,
}

#[derive(Clone, Copy, Debug)]
enum Direction {
    Request,
    Answer,
}

impl PassedBytes {
    fn lets(self, direction: Direction) -> bool {
        match direction {
            Direction::Request => matches!(self, Self::All | Self::Requests),
            Direction::Answer => matches!(self, Self::All | Self::Answers),
        }
    }
}

/// Runs links on its own thread, so that a test that blocks does not delay them. Dropping the proxy ends its
/// links.
#[derive(Debug)]
pub struct Proxy {
    runtime: Option<Runtime>,
}

impl Default for Proxy {
    fn default() -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        Self { runtime: Some(runtime.unwrap()) }
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // May be dropped inside another runtime, where waiting for this one is not allowed.
            runtime.shutdown_background();
        }
    }
}

impl Proxy {
    /// Opens a link to the address `to`. The link listens on a free port.
    #[must_use]
    pub fn link(&self, to: &str) -> Link {
        // Bound on this thread, so that callers can connect as soon as this function returns.
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let shared = Arc::new(Shared {
            to: to.to_owned(),
            passing: watch::Sender::new(PassedBytes::All),
            distance: Mutex::default(),
            free_at: [Instant::now().into(), Instant::now().into()],
            passed: AtomicU64::new(0),
            next: AtomicU64::new(0),
            live: Mutex::default(),
        });
        let runtime = self.runtime.as_ref().unwrap();
        runtime.spawn(accept(listener, shared.clone()));
        Link { address, shared }
    }
}

/// Handle of a link. Clones refer to the same link.
#[derive(Clone, Debug)]
pub struct Link {
    /// Address to dial instead of the real one.
    pub address: String,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    to: String,
    passing: watch::Sender<PassedBytes>,
    distance: Mutex<Distance>,
    /// Time when the link has sent all bytes that it has read so far: one time for requests, one for answers.
    /// The bytes arrive later than this, by the delay.
    free_at: [Mutex<Instant>; 2],
    /// Number of bytes that have passed, in both directions together.
    passed: AtomicU64,
    /// Number of the next connection.
    next: AtomicU64,
    /// Open connections by number. Dropping the sender resets the connection.
    live: Mutex<BTreeMap<u64, oneshot::Sender<()>>>,
}

impl Shared {
    fn live(&self) -> MutexGuard<'_, BTreeMap<u64, oneshot::Sender<()>>> {
        self.live.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn distance(&self) -> Distance {
        *self.distance.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds bytes to the link's backlog and returns the time when the last one arrives.
    fn arrival(&self, direction: Direction, bytes: usize) -> Instant {
        let Distance { delay, bytes_per_second } = self.distance();
        let [requests, answers] = &self.free_at;
        let free_at = if matches!(direction, Direction::Request) { requests } else { answers };
        let mut free_at = free_at.lock().unwrap_or_else(PoisonError::into_inner);
        let micros = (bytes as u64 * 1_000_000).checked_div(bytes_per_second).unwrap_or(0);
        *free_at = (*free_at).max(Instant::now()) + Duration::from_micros(micros);
        *free_at + delay
    }
}

impl Link {
    /// Sets which bytes pass from now on. The link holds the other bytes back until a later call lets them
    /// pass.
    pub fn set_passing(&self, passing: PassedBytes) {
        self.shared.passing.send_replace(passing);
    }

    /// Sets delay and bandwidth.
    pub fn set_distance(&self, distance: Distance) {
        *self.shared.distance.lock().unwrap_or_else(PoisonError::into_inner) = distance;
    }

    /// Number of bytes that have passed so far, in both directions together.
    #[must_use]
    pub fn passed(&self) -> u64 {
        self.shared.passed.load(Ordering::Relaxed)
    }

    /// Resets every connection.
    pub fn reset(&self) {
        self.shared.live().clear();
    }
}

async fn accept(listener: std::net::TcpListener, shared: Arc<Shared>) {
    let listener = TcpListener::from_std(listener).unwrap();
    loop {
        let Ok((dialled, _)) = listener.accept().await else { continue };
        let number = shared.next.fetch_add(1, Ordering::Relaxed);
        let (reset_on_drop, reset) = oneshot::channel();
        shared.live().insert(number, reset_on_drop);
        let shared = shared.clone();
        tokio::spawn(async move {
            forward(dialled, &shared, reset).await;
            shared.live().remove(&number);
        });
    }
}

/// Forwards bytes until both sides have closed, one side has failed, or the connection is reset.
async fn forward(dialled: TcpStream, shared: &Shared, reset: oneshot::Receiver<()>) {
    reset_when_dropped(&dialled);
    tokio::select! {
        // Completes when the sender is dropped. No value is ever sent.
        _ = reset => {}
        _ = both_ways(dialled, shared) => {}
    }
}

async fn both_ways(mut dialled: TcpStream, shared: &Shared) -> io::Result<()> {
    let mut passing = shared.passing.subscribe();
    wait_until_passing(&mut passing, Direction::Request).await?;
    // Round trip of the TCP handshake.
    sleep(2 * shared.distance().delay).await;
    let mut reached = TcpStream::connect(&shared.to).await?;
    reset_when_dropped(&reached);
    for stream in [&dialled, &reached] {
        stream.set_nodelay(true)?;
    }
    // Borrowed halves, because dropping an owned one closes the connection normally instead of resetting it.
    let (from_dialler, to_dialler) = dialled.split();
    let (from_reached, to_reached) = reached.split();
    let requests = pump(shared, from_dialler, to_reached, passing.clone(), Direction::Request);
    let answers = pump(shared, from_reached, to_dialler, passing, Direction::Answer);
    tokio::try_join!(requests, answers)?;
    // Both sides have closed normally. A reset on drop could discard their last bytes.
    for stream in [&dialled, &reached] {
        set_socket_linger(stream, None)?;
    }
    Ok(())
}

/// Forwards the bytes of one direction, each at its time of arrival.
async fn pump(
    shared: &Shared,
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    mut passing: watch::Receiver<PassedBytes>,
    direction: Direction,
) -> io::Result<()> {
    let (queue, mut queued) = mpsc::channel::<(Instant, io::Result<Vec<u8>>)>(CHUNKS_MAX);
    let reading = async move {
        let mut buffer = vec![0; 64 << 10];
        loop {
            let got = from.read(&mut buffer).await;
            let got = got.map(|bytes| buffer.get(..bytes).unwrap_or_default().to_vec());
            let ends = got.as_ref().map_or(true, Vec::is_empty);
            let arrives = shared.arrival(direction, got.as_ref().map_or(0, Vec::len));
            if queue.send((arrives, got)).await.is_err() || ends {
                return Ok(());
            }
            // Bounds the backlog, as a router's queue does, so that all connections get a share of the
            // bandwidth.
            let sent_at = arrives - shared.distance().delay;
            sleep_until(sent_at.checked_sub(BACKLOG_MAX).unwrap_or(arrives)).await;
        }
    };
    let forwarding = async move {
        while let Some((arrives, got)) = queued.recv().await {
            sleep_until(arrives).await;
            // The end of a stream or an error also waits until the link lets it pass.
            wait_until_passing(&mut passing, direction).await?;
            match got? {
                bytes if bytes.is_empty() => return to.shutdown().await,
                bytes => {
                    to.write_all(&bytes).await?;
                    shared.passed.fetch_add(bytes.len() as u64, Ordering::Relaxed);
                }
            }
        }
        Ok(())
    };
    tokio::try_join!(reading, forwarding).map(drop)
}

/// Waits until the link lets bytes of this direction pass.
async fn wait_until_passing(
    passing: &mut watch::Receiver<PassedBytes>,
    direction: Direction,
) -> io::Result<()> {
    passing.wait_for(|passing| passing.lets(direction)).await.map(drop).map_err(io::Error::other)
}

fn reset_when_dropped(stream: &TcpStream) {
    // Fails only on a socket that has been reset already.
    let _ = set_socket_linger(stream, Some(Duration::ZERO));
}
