//! Network with latency, cuts, resets and power failures of machines.

mod connection;
mod echo;
mod mapped;
mod pipe;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use kv_api::transport::{Acceptor, BoxIo, Dialer};
use kv_tests::PassedBytes;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::sleep;

pub use self::echo::Echoes;
use crate::rng::Rng;
use crate::trace::note;
use connection::Connection;
pub use mapped::{MappedDialer, mapped_address};
use pipe::Pipe;

/// Number of a machine: 1 to 5 are for nodes, 11 to 99 for clients, and higher ones for nodes of further clusters.
pub type Host = u64;

/// Pause between two attempts to dial an unreachable machine.
const DIAL_PAUSE: Duration = Duration::from_millis(20);

/// The network. Clones share it.
#[derive(Clone)]
pub struct Net(Arc<Inner>);

struct Inner {
    rng: Rng,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Machine and queue of the listener at each address. The queue has new connections, each with the name
    /// of the machine that dialled.
    listeners: BTreeMap<String, (Host, mpsc::UnboundedSender<(BoxIo, String)>)>,
    /// The machine that each address was last used on.
    machines: BTreeMap<String, Host>,
    /// Pairs (from, to) of machines between which nothing passes in this direction.
    cut: BTreeSet<(Host, Host)>,
    /// Machines without power: they do not even answer that a port is closed.
    silent: BTreeSet<Host>,
    /// Generation of each machine, increased by each start and kill. Diallers of earlier generations fail.
    generations: BTreeMap<Host, u64>,
    pipes: Vec<Arc<Pipe>>,
    /// Limit for each connection in bytes per second, by (from, to). A missing pair has no limit.
    rates: BTreeMap<(Host, Host), u64>,
    /// Pairs (dialler, listener) of machines between which the first cannot open a connection.
    limited: BTreeSet<(Host, Host)>,
    /// Maximum latency of a packet, in microseconds, besides `delay`.
    latency_us_max: u64,
    /// Time that each packet needs at least.
    delay: Duration,
    echoes: Echoes,
    /// Bytes that were sent to each machine.
    bytes_to: BTreeMap<Host, u64>,
    /// Number of connections that each machine has accepted.
    accepted: BTreeMap<Host, u64>,
}

impl Net {
    /// Returns a network without machines.
    pub fn new(rng: Rng) -> Self {
        let state = State { latency_us_max: 1_000, ..State::default() };
        Self(Arc::new(Inner { rng, state: Mutex::new(state) }))
    }

    /// Starts a machine: resets its old connections and returns its new dialler.
    pub fn start_machine(&self, host: Host) -> NetDialer {
        let mut state = self.0.state.lock();
        state.silent.remove(&host);
        let generation = state.generations.entry(host).or_default();
        *generation += 1;
        let generation = *generation;
        state.pipes.iter().filter(|pipe| pipe.touches(host)).for_each(|pipe| pipe.reset());
        state.tidy();
        NetDialer { net: self.clone(), host, generation }
    }

    /// Accepts connections to `address` on the machine.
    pub fn listen(&self, host: Host, address: &str) -> NetAcceptor {
        let (sender, incoming) = mpsc::unbounded_channel();
        let mut state = self.0.state.lock();
        state.listeners.insert(address.into(), (host, sender));
        state.machines.insert(address.into(), host);
        NetAcceptor { incoming }
    }

    /// Stops a machine. If `silent`, as in a power failure, its peers notice nothing; otherwise, as when a
    /// process dies, its connections are reset.
    pub fn kill(&self, host: Host, silent: bool) {
        let mut state = self.0.state.lock();
        *state.generations.entry(host).or_default() += 1;
        state.listeners.retain(|_, (of, _)| *of != host);
        for pipe in state.pipes.iter().filter(|pipe| pipe.touches(host)) {
            if silent { pipe.lose(host) } else { pipe.reset() }
        }
        if silent {
            state.silent.insert(host);
        }
        state.tidy();
    }

    /// Stops everything from one machine to the other. Bytes under way wait until [`Net::heal`].
    pub fn cut(&self, from: Host, to: Host) {
        let mut state = self.0.state.lock();
        state.cut.insert((from, to));
        state.pipes.iter().filter(|pipe| pipe.direction() == (from, to)).for_each(|pipe| pipe.set_cut(true));
    }

    /// Sets which bytes pass on the connections that one machine has dialled to another. The others wait.
    pub fn limit(&self, dialler: Host, listener: Host, passing: PassedBytes) {
        let mut state = self.0.state.lock();
        if passing == PassedBytes::All {
            state.limited.remove(&(dialler, listener));
        } else {
            state.limited.insert((dialler, listener));
        }
        for pipe in state.pipes.iter().filter(|pipe| pipe.dialler() == dialler && pipe.touches(listener)) {
            let (from, _) = pipe.direction();
            let carried = if from == dialler { PassedBytes::Requests } else { PassedBytes::Answers };
            pipe.set_cut(passing != PassedBytes::All && passing != carried);
        }
    }

    /// Limits the bandwidth of each connection in the direction from one machine to the other.
    pub fn slow_down(&self, from: Host, to: Host, bytes_per_second: u64) {
        self.0.state.lock().rates.insert((from, to), bytes_per_second);
    }

    fn rate(&self, direction: (Host, Host)) -> Option<u64> {
        self.0.state.lock().rates.get(&direction).copied()
    }

    /// Returns the bytes that all others have sent to a machine.
    pub fn bytes_to(&self, host: Host) -> u64 {
        self.0.state.lock().bytes_to.get(&host).copied().unwrap_or(0)
    }

    /// Returns the number of connections that a machine has accepted.
    pub fn connections_to(&self, host: Host) -> u64 {
        self.0.state.lock().accepted.get(&host).copied().unwrap_or(0)
    }

    fn count_sent(&self, to: Host, bytes: usize) {
        *self.0.state.lock().bytes_to.entry(to).or_default() += bytes as u64;
    }

    /// Ends all cuts and bandwidth limits.
    pub fn heal(&self) {
        let mut state = self.0.state.lock();
        state.cut.clear();
        state.limited.clear();
        state.rates.clear();
        state.pipes.iter().for_each(|pipe| pipe.set_cut(false));
    }

    /// Resets a random part of a machine's connections.
    pub fn reset_some(&self, host: Host) {
        self.reset(host, || self.0.rng.one_in(2));
    }

    /// Resets the chosen connections of a machine.
    pub fn reset(&self, host: Host, is_chosen: impl Fn() -> bool) {
        let state = self.0.state.lock();
        let pipes = state.pipes.iter().filter(|pipe| pipe.touches(host));
        pipes.filter(|_| is_chosen()).for_each(|pipe| pipe.reset());
    }

    /// Sets the maximum latency of later packets.
    pub fn set_latency(&self, longest: Duration) {
        self.0.state.lock().latency_us_max = longest.as_micros() as u64;
    }

    /// Sets the time that later packets need at least.
    pub fn set_delay(&self, delay: Duration) {
        self.0.state.lock().delay = delay;
    }

    /// Begins or ends the late copies of calls between groups.
    pub fn set_echoes(&self, echoes: Echoes) {
        self.0.state.lock().echoes = echoes;
    }

    fn echoes(&self) -> Echoes {
        self.0.state.lock().echoes
    }

    fn latency(&self) -> Duration {
        let shortest = 50;
        let State { latency_us_max, delay, .. } = *self.0.state.lock();
        // The range must not be empty.
        delay + Duration::from_micros(self.0.rng.range(shortest..latency_us_max.max(shortest + 1)))
    }

    /// Returns true if the machine has been neither killed nor restarted since that generation began.
    fn is_up(&self, host: Host, generation: u64) -> bool {
        self.0.state.lock().generations.get(&host) == Some(&generation)
    }

    /// Returns the two ends of a new connection.
    fn connect(&self, from: Host, to: Host) -> (Connection, Connection) {
        let mut state = self.0.state.lock();
        *state.accepted.entry(to).or_default() += 1;
        let dialler = from;
        let mut add_pipe = |from, to| {
            let pipe = Arc::new(Pipe::new(from, to, dialler));
            state.pipes.push(pipe.clone());
            pipe
        };
        let (there, back) = (add_pipe(from, to), add_pipe(to, from));
        state.tidy();
        let end = |reads, writes| Connection::new(self.clone(), reads, writes);
        (end(back.clone(), there.clone()), end(there, back))
    }
}

impl State {
    /// Drops the pipes that neither end uses any more.
    fn tidy(&mut self) {
        self.pipes.retain(|pipe| !pipe.is_over());
    }

    /// Returns true if `a` cannot connect to `b`: one has no power, or at least one direction is cut.
    fn is_cut(&self, a: Host, b: Host) -> bool {
        let silent = self.silent.contains(&a) || self.silent.contains(&b);
        silent || self.limited.contains(&(a, b)) || self.cut.contains(&(a, b)) || self.cut.contains(&(b, a))
    }
}

/// Dials from a machine, until the machine is killed or restarted.
#[derive(Clone)]
pub struct NetDialer {
    net: Net,
    host: Host,
    generation: u64,
}

impl NetDialer {
    /// Returns true until the machine is killed or restarted.
    pub fn is_up(&self) -> bool {
        self.net.is_up(self.host, self.generation)
    }

    /// Kills the machine, unless it has been started again meanwhile.
    pub fn kill(&self) {
        if self.is_up() {
            let silent = false;
            self.net.kill(self.host, silent);
        }
    }

    async fn connect(&self, address: &str) -> io::Result<BoxIo> {
        loop {
            sleep(self.net.latency()).await;
            if !self.is_up() {
                return Err(io::ErrorKind::NetworkDown.into());
            }
            let Some(listener) = self.listener(address)? else {
                sleep(DIAL_PAUSE).await;
                continue;
            };
            let (to, incoming) = listener;
            let (near, far) = self.net.connect(self.host, to);
            note!("net {} connects to {to}", self.host);
            let peer = format!("host{}", self.host);
            incoming.send((Box::new(far), peer)).map_err(|_| io::ErrorKind::ConnectionRefused)?;
            return Ok(Box::new(near));
        }
    }

    /// Returns the listener at an address; `None` while the address cannot be reached.
    #[expect(clippy::type_complexity, reason = "a pair that is taken apart at once")]
    fn listener(&self, address: &str) -> io::Result<Option<(Host, mpsc::UnboundedSender<(BoxIo, String)>)>> {
        let state = self.net.0.state.lock();
        let Some((host, sender)) = state.listeners.get(address) else {
            let is_silent = state.machines.get(address).is_some_and(|host| state.silent.contains(host));
            return if is_silent { Ok(None) } else { Err(io::ErrorKind::ConnectionRefused.into()) };
        };
        Ok((!state.is_cut(self.host, *host)).then(|| (*host, sender.clone())))
    }
}

impl Dialer for NetDialer {
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxIo>> {
        Box::pin(self.connect(address))
    }
}

/// Accepts connections to an address.
pub struct NetAcceptor {
    incoming: mpsc::UnboundedReceiver<(BoxIo, String)>,
}

impl Acceptor for NetAcceptor {
    async fn accept(&mut self) -> io::Result<(BoxIo, String)> {
        match self.incoming.recv().await {
            Some(connection) => Ok(connection),
            // The machine was killed, and the task that called this is about to be dropped.
            None => std::future::pending().await,
        }
    }
}
