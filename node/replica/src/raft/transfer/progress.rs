//! Progress of the transfer that a member receives, for operators.

use std::fmt;
use std::time::Duration;

use kv_lsm::transfer::RoundTotals;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::raft::peer::Contact;

/// Progress since this leader began to send. Sizes are in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TransferFigures {
    /// Values that the member had before.
    pub reused_bytes: u64,
    pub sent_bytes: u64,
    /// Values that it still lacks, as of the last survey.
    pub left_bytes: u64,
    pub elapsed_ms: u64,
    /// True during the first survey, before which the sizes are unknown.
    pub is_comparing: bool,
}

impl TransferFigures {
    /// Returns the mean rate, surveys included.
    pub(crate) fn bytes_per_second(&self) -> f64 {
        self.sent_bytes as f64 * 1000.0 / self.elapsed_ms.max(100) as f64
    }

    /// Returns the time that the remaining values take at the mean rate; `None` before the first one is sent.
    pub(crate) fn seconds_left(&self) -> Option<u64> {
        (self.sent_bytes > 0).then(|| (self.left_bytes as f64 / self.bytes_per_second()).ceil() as u64)
    }
}

impl fmt::Display for TransferFigures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_comparing {
            return f.write_str("it compares its keys with those of the leader");
        }
        let [sent, left, reused] =
            [self.sent_bytes, self.left_bytes, self.reused_bytes].map(|bytes| bytes >> 20);
        let rate = match self.bytes_per_second().round() as u64 {
            slow @ ..0x10_0000 => format!("{} KiB/s", slow >> 10),
            fast => format!("{} MiB/s", (fast + (1 << 19)) >> 20),
        };
        write!(f, "it has received {sent} of {} MiB, at {rate}, and reuses {reused} MiB", sent + left)?;
        match self.seconds_left() {
            _ if self.left_bytes == 0 => f.write_str("; only the keys are left"),
            Some(seconds) => write!(f, "; the rest takes about {}", rounded(seconds)),
            None => Ok(()),
        }
    }
}

fn rounded(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        _ => format!("{} h", seconds / 3_600),
    }
}

/// Shows the progress in the contact with the member, until it is dropped. It lasts through all rounds.
#[derive(Debug)]
pub(crate) struct ProgressReporter {
    contact: Contact,
    began: Instant,
    figures: TransferFigures,
}

impl ProgressReporter {
    pub(crate) fn begin(contact: Contact) -> Self {
        let figures = TransferFigures { is_comparing: true, ..TransferFigures::default() };
        let began = Instant::now();
        contact.set_transfer(Some((began, figures)));
        Self { contact, began, figures }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    pub(crate) fn is_comparing(&self) -> bool {
        self.figures.is_comparing
    }

    pub(crate) fn set_totals(&mut self, totals: RoundTotals) {
        // The member also reuses what earlier rounds have sent.
        let reused_bytes = totals.reused_bytes.saturating_sub(self.figures.sent_bytes);
        self.figures = TransferFigures {
            reused_bytes,
            left_bytes: totals.lacking_bytes,
            is_comparing: false,
            ..self.figures
        };
        self.advance(0);
    }

    pub(crate) fn advance(&mut self, bytes: u64) {
        self.figures.sent_bytes += bytes;
        self.figures.left_bytes = self.figures.left_bytes.saturating_sub(bytes);
        self.contact.set_transfer(Some((self.began, self.figures)));
    }
}

impl Drop for ProgressReporter {
    fn drop(&mut self) {
        self.contact.set_transfer(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: values of an earlier round that count as reused; a rate that begins anew with each round, or stays
    /// while the transfer stalls.
    #[tokio::test(start_paused = true)]
    async fn progress_continues_through_the_rounds() {
        const MIB: u64 = 1 << 20;
        let contact = Contact::default();
        let mut report = ProgressReporter::begin(contact.clone());
        let totals = |reused, lacking| RoundTotals {
            reused_bytes: reused * MIB,
            lacking_bytes: lacking * MIB,
            round_bytes: 0,
        };
        report.set_totals(totals(50, 1_000));
        tokio::time::advance(Duration::from_secs(100)).await;
        report.advance(200 * MIB);
        report.set_totals(totals(250, 840));
        assert_eq!(
            contact.transfer().unwrap().to_string(),
            "it has received 200 of 1040 MiB, at 2 MiB/s, and reuses 50 MiB; the rest takes about 7 min"
        );
        tokio::time::advance(Duration::from_secs(100)).await;
        assert_eq!(contact.transfer().unwrap().seconds_left(), Some(840));
        tokio::time::advance(Duration::from_secs(200)).await;
        assert!(contact.transfer().unwrap().to_string().contains(" at 512 KiB/s"));
        drop(report);
        assert_eq!(contact.transfer(), None);
    }
}
