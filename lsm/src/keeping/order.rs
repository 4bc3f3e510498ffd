//! Orders that a log entry gives for single versions, and the reasons for refusing them.

use bytes::Bytes;
use kv_vfs::varint;
use kv_vlog::{ATTRIBUTES_BYTES_MAX, Op};

use super::stamp::{
    RetainUntil, VersionLock, VersionStamp, put_retention, take_flag, take_number, take_retention,
};
use crate::store::apply::entry::WriteOutcome;

/// Content of an [`Op::Keeping`]. `Lock`, `Restore`, `Insert` and `Mend` are for a put, the others for an [`Op::EditVersion`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeepOrder {
    /// Locks the new version. Without a retention, it gets the default one.
    Lock(VersionLock),
    /// Inserts the version at its place in the history, unless its id exists. An id that this store has not reached yet is
    /// replaced by the revision. In an entry of a move, the version is stored as it is.
    Restore(VersionStamp),
    /// Removes the version, if it exists.
    Remove {
        /// True if only compliance and a legal hold protect it.
        bypasses_governance: bool,
    },
    /// Removes the version, unless it is locked, is the current value, or is the delete marker that hides all others.
    Expire,
    /// Replaces the retention.
    SetRetention {
        /// The new one.
        retention: Option<RetainUntil>,
        /// True if governance may be shortened, or get another mode.
        bypasses_governance: bool,
    },
    /// Begins or ends the legal hold.
    SetLegalHold(bool),
    /// Replaces the attributes.
    SetAttributes(Bytes),
    /// [`KeepOrder::Restore`], but an old version that keeps its id never revives a key: it gets a delete marker if no
    /// newer version hides it.
    Insert {
        /// Id, lock and state of the version.
        stamp: VersionStamp,
        /// Its write time, in seconds since 1970.
        written_at: Option<u32>,
    },
    /// Replaces the value of the version with this id by one of the same length. All else of the version stays.
    Mend(u64),
    /// Removes the version in spite of its lock. If it is the current value, no older one takes its place.
    Discard,
    /// [`KeepOrder::Remove`], but only the removal of the newest version uncovers another one. That differs if the newest
    /// version is lost, and no stored marker stands in for it.
    Withdraw {
        /// True if only compliance and a legal hold protect it.
        bypasses_governance: bool,
    },
}

impl KeepOrder {
    /// Returns the operation that gives this order for the change with the number `op`.
    #[must_use]
    pub fn for_op(&self, op: u16) -> Op {
        Op::Keeping { op, order: self.encode() }
    }

    /// Returns true if the order can only remove a version.
    #[must_use]
    pub fn is_removal(&self) -> bool {
        matches!(self, Self::Remove { .. } | Self::Expire | Self::Discard | Self::Withdraw { .. })
    }

    /// Returns true if the put with this order may go straight to a hidden key.
    #[must_use]
    pub fn may_hide_put(&self) -> bool {
        matches!(self, Self::Restore(_) | Self::Insert { .. } | Self::Mend(_))
    }

    /// Encodes the order, as `docs/dev/format/versions.md` describes.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        match self {
            Self::Lock(lock) => {
                out.push(1);
                lock.put(&mut out);
            }
            Self::Restore(stamp) => {
                out.push(2);
                stamp.put(&mut out);
            }
            Self::Remove { bypasses_governance } => out.extend([3, u8::from(*bypasses_governance)]),
            Self::Expire => out.push(4),
            Self::SetRetention { retention, bypasses_governance } => {
                out.extend([5, u8::from(*bypasses_governance)]);
                put_retention(&mut out, retention.map(|it| (it.mode, it.until)));
            }
            Self::SetLegalHold(is_on) => out.extend([6, u8::from(*is_on)]),
            Self::SetAttributes(attributes) => {
                out.push(7);
                out.extend_from_slice(attributes);
            }
            Self::Insert { stamp, written_at } => {
                out.push(8);
                stamp.put(&mut out);
                varint::put(&mut out, written_at.map_or(0, |seconds| u64::from(seconds) + 1));
            }
            Self::Mend(id) => {
                out.push(9);
                varint::put(&mut out, *id);
            }
            Self::Discard => out.push(10),
            Self::Withdraw { bypasses_governance } => out.extend([11, u8::from(*bypasses_governance)]),
        }
        out.into()
    }

    /// Decodes the result of [`KeepOrder::encode`]; `None` for other bytes.
    #[must_use]
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let rest = &mut bytes;
        let order = match rest.split_off_first()? {
            1 => Self::Lock(VersionLock::take(rest)?),
            2 => Self::Restore(VersionStamp::take(rest)?),
            3 => Self::Remove { bypasses_governance: take_flag(rest)? },
            4 => Self::Expire,
            5 => Self::SetRetention {
                bypasses_governance: take_flag(rest)?,
                retention: take_retention(rest)?.map(|(mode, until)| RetainUntil { mode, until }),
            },
            6 => Self::SetLegalHold(take_flag(rest)?),
            7 if rest.len() <= ATTRIBUTES_BYTES_MAX => {
                Self::SetAttributes(Bytes::copy_from_slice(std::mem::take(rest)))
            }
            8 => Self::Insert {
                stamp: VersionStamp::take(rest)?,
                written_at: take_number(rest)?.checked_sub(1).map(u32::try_from).transpose().ok()?,
            },
            9 => Self::Mend(take_number(rest)?),
            10 => Self::Discard,
            11 => Self::Withdraw { bypasses_governance: take_flag(rest)? },
            _ => return None,
        };
        rest.is_empty().then_some(order)
    }
}

/// Reason why a keep rule refuses an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeepRefusal {
    /// The lock of the version forbids the change.
    Locked = 1,
    /// The version does not exist.
    NoVersion = 2,
    /// A delete marker has neither a lock nor attributes.
    IsMarker = 3,
    /// The rule allows only removals.
    Closed = 4,
    /// The value has a time to live. Its expiry would write no delete marker, and respect no lock.
    Expires = 5,
    /// The key is longer than [`KEPT_KEY_BYTES_MAX`](super::KEPT_KEY_BYTES_MAX).
    KeyTooLong = 6,
    /// There is an order for a key without a rule.
    NoRule = 7,
    /// An order is missing or does not fit its change, or the change names a hidden key.
    Malformed = 8,
}

impl KeepRefusal {
    /// Added to the number of a reason, which takes the place of a revision in the outcome. No revision is that high.
    const BASE: u64 = u64::MAX - 255;

    /// Returns the reason in the outcome of an entry, if it has one.
    #[must_use]
    pub fn of(outcome: WriteOutcome) -> Option<Self> {
        use KeepRefusal::*;
        let WriteOutcome::Refused { check, .. } = outcome else { return None };
        let all = [Locked, NoVersion, IsMarker, Closed, Expires, KeyTooLong, NoRule, Malformed];
        all.into_iter().find(|reason| reason.at(check) == outcome)
    }

    /// Returns the outcome of an entry whose operation `op` is refused for this reason.
    #[must_use]
    pub fn at(self, op: u32) -> WriteOutcome {
        WriteOutcome::Refused { check: op, current: Some(Self::BASE + self as u64) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keeping::RetentionMode;

    /// Catches: a change of the format, with which replicas of two versions would apply an entry differently.
    #[test]
    fn orders_have_the_documented_bytes() {
        let retention = Some(RetainUntil { mode: RetentionMode::Compliance, until: 300 });
        let lock = VersionLock { retention, has_legal_hold: true };
        let stamp = VersionStamp {
            id: 9,
            is_null: true,
            is_marker: false,
            lock,
            replaced_at: Some(7),
            origin: Some(5),
        };
        let examples: [(KeepOrder, &[u8]); 11] = [
            (KeepOrder::Lock(lock), &[1, 2, 0xac, 2, 1]),
            (KeepOrder::Restore(stamp), &[2, 13, 2, 0xac, 2, 1, 9, 7, 5]),
            (KeepOrder::Remove { bypasses_governance: true }, &[3, 1]),
            (KeepOrder::Expire, &[4]),
            (KeepOrder::SetRetention { retention, bypasses_governance: false }, &[5, 0, 2, 0xac, 2]),
            (KeepOrder::SetLegalHold(true), &[6, 1]),
            (KeepOrder::Insert { stamp, written_at: None }, &[8, 13, 2, 0xac, 2, 1, 9, 7, 5, 0]),
            (KeepOrder::Insert { stamp, written_at: Some(3) }, &[8, 13, 2, 0xac, 2, 1, 9, 7, 5, 4]),
            (KeepOrder::Mend(300), &[9, 0xac, 2]),
            (KeepOrder::Discard, &[10]),
            (KeepOrder::Withdraw { bypasses_governance: true }, &[11, 1]),
        ];
        for (order, bytes) in examples {
            assert_eq!(order.encode(), bytes);
            assert_eq!(KeepOrder::decode(bytes), Some(order));
            assert_eq!(KeepOrder::decode(&bytes[..bytes.len() - 1]), None);
            assert_eq!(KeepOrder::decode(&[bytes, &[0]].concat()), None);
        }
        let with_attributes = |length: usize| KeepOrder::decode(&vec![7; 1 + length]).is_some();
        assert_eq!([ATTRIBUTES_BYTES_MAX, ATTRIBUTES_BYTES_MAX + 1].map(with_attributes), [true, false]);
    }
}
