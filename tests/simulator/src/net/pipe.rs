//! One direction of a connection.

use std::collections::VecDeque;
use std::io;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use parking_lot::Mutex;
use tokio::io::ReadBuf;
use tokio::time::Instant;

use super::Host;

/// Maximum number of bytes under way. A writer waits while it is reached.
const WINDOW_BYTES: usize = 256 << 10;

/// Maximum length of a packet on a connection with limited bandwidth. Short, so that long messages arrive
/// gradually.
const SLOW_PACKET_BYTES: usize = 16 << 10;

/// One direction of a connection.
pub(super) struct Pipe {
    from: Host,
    to: Host,
    /// Machine that has opened the connection.
    dialler: Host,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Packets under way, each with its time of arrival.
    packets: VecDeque<(Instant, Bytes)>,
    /// Length of all packets under way.
    bytes: usize,
    /// Time when the last packet, or the end of the stream, arrives. Later packets do not arrive before it.
    last: Option<Instant>,
    /// True if the writer has ended the stream.
    ended: bool,
    /// True if nothing passes: packets wait.
    cut: bool,
    reader: Side,
    writer: Side,
}

/// Reader or writer of the pipe.
#[derive(Default)]
struct Side {
    waker: Option<Waker>,
    /// True if each call from now on returns an error.
    fails: bool,
    dropped: bool,
}

/// Result of an attempt to read.
pub(super) enum Arrival {
    /// Bytes were copied to the buffer; if none were, the stream has ended.
    Here,
    /// The next packet, or the end, arrives at this time.
    At(Instant),
    /// Nothing is under way, or the pipe is cut. The next change wakes the reader.
    Unknown,
}

impl Pipe {
    pub(super) fn new(from: Host, to: Host, dialler: Host) -> Self {
        Self { from, to, dialler, state: Mutex::default() }
    }

    pub(super) fn touches(&self, host: Host) -> bool {
        self.from == host || self.to == host
    }

    pub(super) fn dialler(&self) -> Host {
        self.dialler
    }

    /// Returns the sending and the receiving machine.
    pub(super) fn direction(&self) -> (Host, Host) {
        (self.from, self.to)
    }

    pub(super) fn is_over(&self) -> bool {
        let state = self.state.lock();
        state.reader.dropped && state.writer.dropped
    }

    /// Makes both sides fail from now on.
    pub(super) fn reset(&self) {
        let mut state = self.state.lock();
        state.reader.fails = true;
        state.writer.fails = true;
        state.wake();
    }

    /// Makes the side at this host fail. The other side gets neither bytes nor an error any more.
    pub(super) fn lose(&self, host: Host) {
        let mut state = self.state.lock();
        state.cut = true;
        let side = if self.from == host { &mut state.writer } else { &mut state.reader };
        side.fails = true;
        state.wake();
    }

    pub(super) fn set_cut(&self, cut: bool) {
        let mut state = self.state.lock();
        // A pipe that lost one of its hosts stays cut when the network heals.
        state.cut = cut || state.reader.fails || state.writer.fails;
        state.wake();
    }

    pub(super) fn poll_read(&self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> io::Result<Arrival> {
        let mut state = self.state.lock();
        if state.reader.fails {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        state.reader.waker = Some(cx.waker().clone());
        if state.cut {
            return Ok(Arrival::Unknown);
        }
        let now = Instant::now();
        let Some((due, packet)) = state.packets.front_mut() else {
            return Ok(match state.last {
                Some(last) if state.ended && last > now => Arrival::At(last),
                _ if state.ended => Arrival::Here,
                _ => Arrival::Unknown,
            });
        };
        if *due > now {
            return Ok(Arrival::At(*due));
        }
        let taken = packet.split_to(packet.len().min(buf.remaining()));
        buf.put_slice(&taken);
        if !packet.has_remaining() {
            state.packets.pop_front();
        }
        state.bytes -= taken.len();
        state.writer.wake();
        Ok(Arrival::Here)
    }

    /// Sends as much of `bytes` as fits, as one packet, and returns how much. The packet arrives at `due` or
    /// later, and never before an earlier packet. `rate` (bytes per second) adds the packet's transmission
    /// time.
    pub(super) fn poll_write(
        &self,
        cx: &mut Context<'_>,
        bytes: &[u8],
        due: Instant,
        rate: Option<u64>,
    ) -> Poll<io::Result<usize>> {
        let mut state = self.state.lock();
        if state.writer.fails || state.reader.dropped {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let packet_max = if rate.is_some() { SLOW_PACKET_BYTES } else { WINDOW_BYTES };
        let sent = bytes.len().min(packet_max).min(WINDOW_BYTES.saturating_sub(state.bytes));
        if sent == 0 {
            state.writer.waker = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let transmission =
            rate.map_or(Duration::ZERO, |rate| Duration::from_secs_f64(sent as f64 / rate as f64));
        let due = state.last.map_or(due, |last| last.max(due)) + transmission;
        state.last = Some(due);
        state.bytes += sent;
        state.packets.push_back((due, Bytes::copy_from_slice(bytes.get(..sent).unwrap_or_default())));
        state.reader.wake();
        Poll::Ready(Ok(sent))
    }

    /// Ends the stream. The reader sees the end at `due` or later, after all packets.
    pub(super) fn end(&self, due: Instant) {
        let mut state = self.state.lock();
        if !state.ended {
            state.ended = true;
            state.last = Some(state.last.map_or(due, |last| last.max(due)));
            state.reader.wake();
        }
    }

    pub(super) fn drop_reader(&self) {
        let mut state = self.state.lock();
        state.reader.dropped = true;
        state.writer.wake();
    }

    pub(super) fn drop_writer(&self) {
        self.state.lock().writer.dropped = true;
    }
}

impl State {
    fn wake(&mut self) {
        self.reader.wake();
        self.writer.wake();
    }
}

impl Side {
    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}
