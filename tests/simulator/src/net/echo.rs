//! Calls between groups that arrive late, or twice. Cuts alone rarely delay one beyond the next step of its move.

use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use tokio::io::AsyncWriteExt as _;
use tokio::time::sleep;

use super::{Host, Net};
use crate::trace::note;

/// Machine from which the copies come.
const ECHO: Host = 23;
/// Longest delay of a copy, in milliseconds.
const DELAY_MS_MAX: u64 = 6_000;
/// Time for which the connection of a copy stays open. Its end would cancel the call.
const OPEN_TIME: Duration = Duration::from_millis(500);
// From docs/dev/format/wire.md and docs/dev/format/ranges.md.
const PREAMBLE_BYTES: usize = 16;
const SERVICE_AT: usize = 10;
const GROUP_SERVICE: u8 = 8;
const MESSAGE_AT: usize = 21;
/// Steps of a move, each with the first bytes of its message.
const STEPS: [(MoveCall, &[u8]); 4] = [
    (MoveCall::Begin, b"\0\xa1\x65Begin"),
    (MoveCall::Page, b"\x01"),
    (MoveCall::Accept, b"\0\xa1\x66Accept"),
    (MoveCall::Cancel, b"\0\xa1\x66Cancel"),
];

/// Call with which the source of a move directs its target.
#[derive(Clone, Copy, Debug)]
enum MoveCall {
    Begin,
    Page,
    Accept,
    Cancel,
}

impl MoveCall {
    /// Returns the call that the frame at the start of these bytes has.
    fn of(frame: &[u8]) -> Option<Self> {
        let message = frame.get(MESSAGE_AT..)?;
        STEPS.iter().find(|(_, start)| message.starts_with(start)).map(|(call, _)| *call)
    }
}

/// Calls between groups that arrive late.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Echoes {
    #[default]
    Off,
    Random,
    /// The first call of each move.
    LateBegins,
}

/// Listens to what a node sends to another group.
pub(super) struct CallEcho {
    preamble: Bytes,
    /// Start of the next frame.
    heard: BytesMut,
    is_lost: bool,
}

impl CallEcho {
    /// Returns an echo if these bytes begin a connection between groups.
    pub(super) fn of(from: Host, bytes: &[u8]) -> Option<Self> {
        let is_preamble = bytes.len() == PREAMBLE_BYTES && bytes.starts_with(b"KVNODE\r\n");
        (is_preamble && bytes.get(SERVICE_AT) == Some(&GROUP_SERVICE) && from != ECHO).then(|| Self {
            preamble: Bytes::copy_from_slice(bytes),
            heard: BytesMut::new(),
            is_lost: false,
        })
    }

    /// Returns true if these and all later bytes arrive only as copies.
    pub(super) fn loses(&mut self, net: &Net, bytes: &[u8]) -> bool {
        let rarity = match (net.echoes(), MoveCall::of(bytes).filter(|_| self.heard.is_empty())) {
            (Echoes::LateBegins, Some(MoveCall::Begin)) => 1,
            (Echoes::Random, Some(MoveCall::Begin)) => 12,
            (Echoes::Random, Some(MoveCall::Page)) => 80,
            _ => return self.is_lost,
        };
        self.is_lost |= net.0.rng.one_in(rarity);
        self.is_lost
    }

    pub(super) fn hear(&mut self, net: &Net, to: Host, bytes: &[u8]) {
        self.heard.extend_from_slice(bytes);
        while let Ok(length) = self.heard.as_ref().try_get_u32_le()
            && self.heard.len() >= 4 + length as usize
        {
            let (frame, rng) = (self.heard.split_to(4 + length as usize), &net.0.rng);
            if let Some(call) = MoveCall::of(&frame)
                && (self.is_lost && matches!(call, MoveCall::Begin | MoveCall::Page) || rng.one_in(2))
            {
                let longest = if self.is_lost { None } else { rng.pick(&[40, 500, DELAY_MS_MAX]) };
                let delay = rng.millis(0..longest.unwrap_or(DELAY_MS_MAX));
                tokio::spawn(repeat(net.clone(), to, [&*self.preamble, &*frame].concat(), delay));
            }
        }
    }
}

async fn repeat(net: Net, to: Host, bytes: Vec<u8>, delay: Duration) {
    sleep(delay).await;
    let listener = net.0.state.lock().listeners.values().find(|(host, _)| *host == to).cloned();
    let Some((_, incoming)) = listener.filter(|_| net.echoes() != Echoes::Off) else { return };
    note!(
        "net repeats call {:?} to {to} after {delay:?}",
        bytes.get(PREAMBLE_BYTES..).and_then(MoveCall::of)
    );
    let (mut near, far) = net.connect(ECHO, to);
    if incoming.send((Box::new(far), format!("host{ECHO}"))).is_ok() && near.write_all(&bytes).await.is_ok() {
        sleep(OPEN_TIME).await;
    }
}
