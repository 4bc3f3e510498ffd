//! Messages of writes that take effect once: sessions, and writes with all kinds of conditions and changes.
//!
//! A **session** is a sequence of writes of one client, one at a time. The cluster remembers the last write of each
//! session, and its answer. So a client can repeat a write that got no answer.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::attributes::Attributes;
use crate::kv::{Check, Expect, Revision, WriteOp, WriteRequest};
use crate::limits::{KEY_BYTES_MAX, RANGE_KEYS_MAX, check_max, check_ttl};
use crate::multipart::{PiecePlace, PieceRun, is_multipart};
use crate::uploads::{PARTS_MAX, UploadName, UploadTicket};
use crate::versions::{VersionEdit, VersionTerms};
use crate::{KvError, Limit, Limits};

/// Source of session ids. A node issues one with each connection. It is valid for an hour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionGrant {
    /// Log time at which it was issued. 0: the node is not sure of it, and all these sessions are dead.
    pub issued: u32,
    /// Random bytes that make the ids unique.
    pub random: [u8; 8],
}

impl SessionGrant {
    /// Returns the id of the session with this number.
    #[must_use]
    pub fn session(&self, number: u16) -> [u8; 14] {
        let mut id = [0; 14];
        let bytes = self.issued.to_le_bytes().into_iter().chain(self.random).chain(number.to_le_bytes());
        id.iter_mut().zip(bytes).for_each(|(place, byte)| *place = byte);
        id
    }
}

/// Identity of a write. All its attempts have the same one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteId {
    /// Id of the session ([`SessionGrant::session`]).
    pub session: [u8; 14],
    /// Higher than the numbers of all earlier writes of the session.
    pub number: u64,
}

/// Condition that must hold just before a write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Condition {
    /// A key has a version.
    Key(Check),
    /// A range has exactly this number of keys, and none with a higher revision. Keys of the system do not count. It
    /// counts as two operations of a batch.
    Range {
        /// First key.
        from: Bytes,
        /// End, exclusive; `None`: to the last key. Both bounds together have at most [`KEY_BYTES_MAX`] bytes.
        to: Option<Bytes>,
        /// Highest revision; 0 if there is no key.
        newest: Revision,
        /// Number of keys, at most [`RANGE_KEYS_MAX`].
        keys: u32,
    },
}

/// Time to live of a put.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PutTtl {
    /// The key does not expire.
    Never,
    /// The key expires after this number of milliseconds: see [`WriteOp::Put`].
    Ms(u64),
    /// The key expires when it would have without this put. The write must have a condition on the key.
    Keep,
}

/// Change of one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum KeyChange {
    /// Sets a key.
    Put {
        /// The key.
        key: Bytes,
        /// Its new value.
        #[serde(with = "crate::encoding")]
        value: Bytes,
        /// Its time to live.
        ttl: PutTtl,
    },
    /// Deletes a key.
    Delete {
        /// The key.
        key: Bytes,
    },
    /// Adds to a decimal number of 64 bits with a sign. A missing key counts as 0, and the time to live stays. Refuses the
    /// write if the value is no such number, or the sum is none.
    Add {
        /// The key.
        key: Bytes,
        /// Number to add.
        summand: i64,
    },
    /// Begins an upload, or takes it over. The revision of this change is its token.
    BeginUpload {
        /// The upload.
        name: UploadName,
    },
    /// Stores a part of an upload. Counts as two operations of a batch.
    PutPart {
        /// The upload.
        ticket: UploadTicket,
        /// Number of the part, below [`PARTS_MAX`]; or that of a piece of a multipart upload.
        number: u32,
        /// Its content.
        #[serde(with = "crate::encoding")]
        value: Bytes,
    },
    /// Sets a key to the first parts of its upload, and ends the upload. Refuses the write if a part is missing. Counts as
    /// three operations of a batch.
    Join {
        /// The upload.
        ticket: UploadTicket,
        /// Number of parts, 1 to [`PARTS_MAX`].
        parts: u32,
        /// Time to live of the key.
        ttl: PutTtl,
    },
    /// Gives a joined value another time to live, and keeps its attributes. Refuses the write if the key has no such value,
    /// or changes meanwhile.
    Touch {
        /// The key.
        key: Bytes,
        /// Its time to live.
        ttl: PutTtl,
    },
    /// Sets the attributes of the version that the change before this one writes, which is no delete and no addition. It
    /// has no revision, and the numbers of the changes in a reply skip it.
    Describe {
        /// Key of the change before this one.
        key: Bytes,
        /// Encoded [`Attributes`].
        attributes: Bytes,
    },
    /// Stores an empty piece of a multipart upload. Refuses the write if the piece exists. Counts as three operations of a
    /// batch.
    #[doc(hidden)]
    ClaimPiece {
        /// The upload.
        ticket: UploadTicket,
        /// Number of the piece.
        number: u32,
    },
    /// [`KeyChange::Join`] for a multipart upload.
    #[doc(hidden)]
    JoinPieces {
        /// The upload.
        ticket: UploadTicket,
        /// The pieces in ascending order: 1 to [`PARTS_MAX`] in all.
        #[serde(deserialize_with = "crate::encoding::limited_list")]
        runs: Vec<PieceRun>,
    },
    /// Removes or amends a version in a bucket that keeps them. Counts as two operations of a batch.
    #[doc(hidden)]
    EditVersion {
        /// Key of the object.
        key: Bytes,
        /// Id of the version.
        id: u64,
        /// The change.
        edit: VersionEdit,
    },
    /// Sets properties of the version that the put or join before this change makes. It follows any
    /// [`KeyChange::Describe`], and has no revision either. Counts as two operations of a batch.
    #[doc(hidden)]
    Stamp {
        /// Key of that put.
        key: Bytes,
        /// The properties.
        terms: Box<VersionTerms>,
    },
    /// Sets a key to the joined value of one of its versions, whose parts both then share. Needs the role admin. Counts as two
    /// operations of a batch.
    #[doc(hidden)]
    PutPartsOf {
        /// Key of the object.
        key: Bytes,
        /// Id of the version.
        id: u64,
    },
    /// Tells feeds which request has made the puts of this write. It follows all else about one of them, and has no revision.
    #[doc(hidden)]
    Origin {
        /// Key of that put.
        key: Bytes,
        /// The request.
        origin: crate::watch::PutOrigin,
    },
}

/// An atomic write: if all conditions hold, all changes happen, in order; else none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AtomicWrite {
    /// Conditions.
    #[serde(deserialize_with = "crate::encoding::limited_list")]
    pub conditions: Vec<Condition>,
    /// Changes.
    #[serde(deserialize_with = "crate::encoding::limited_list")]
    pub changes: Vec<KeyChange>,
}

/// One attempt of a write that takes effect once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OnceRequest {
    /// Identity of the write.
    pub id: WriteId,
    /// True if an earlier attempt may have arrived.
    pub is_repeated: bool,
    /// The write, with at least one change.
    pub write: AtomicWrite,
    /// Random number of a transaction that was refused several times. The leader lets such transactions take turns.
    pub turn: Option<u64>,
    /// True if the write has no conditions, and its changes may be in different units of the group.
    pub is_independent: bool,
}

/// Answer to a [`OnceRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OnceReply {
    /// The write has taken effect, by this attempt or an earlier one.
    Done {
        /// Revision of the first change. Change `n`, counted from 0, has `revision + n`.
        revision: Revision,
        /// New value of each [`KeyChange::Add`], in order.
        #[serde(deserialize_with = "crate::encoding::limited_list")]
        sums: Vec<i64>,
    },
    /// The write is refused, and no attempt of it takes effect.
    Refused {
        /// Number of the condition that did not hold. The changes count after the conditions. A higher number
        /// means that a token is no longer valid.
        op: u32,
        /// Current version of the key; `None`: the key does not exist, or the condition is on a range.
        current: Option<Revision>,
    },
    /// This attempt had no effect: the session has expired. Nothing is known of other attempts. Has new session ids.
    Dead(SessionGrant),
    /// This attempt had no effect: the session has made a later write. Nothing is known of other attempts.
    Overtaken,
}

impl Condition {
    /// Returns the key, or the first key of the range.
    #[must_use]
    pub fn key(&self) -> &Bytes {
        match self {
            Self::Key(check) => &check.key,
            Self::Range { from, .. } => from,
        }
    }

    /// Returns the condition that a key has this revision; `None`: that it does not exist.
    #[must_use]
    pub fn unchanged(key: Bytes, revision: Option<Revision>) -> Self {
        Self::Key(Check { key, expect: revision.map_or(Expect::Absent, Expect::Revision) })
    }

    fn payload_bytes(&self) -> usize {
        match self {
            Self::Key(check) => check.key.len(),
            Self::Range { from, to, .. } => from.len() + to.as_ref().map_or(0, Bytes::len),
        }
    }
}

impl KeyChange {
    /// Returns the key.
    #[must_use]
    pub fn key(&self) -> &Bytes {
        match self {
            Self::Put { key, .. }
            | Self::Delete { key }
            | Self::Add { key, .. }
            | Self::Touch { key, .. }
            | Self::EditVersion { key, .. }
            | Self::Stamp { key, .. }
            | Self::PutPartsOf { key, .. }
            | Self::Origin { key, .. }
            | Self::Describe { key, .. } => key,
            Self::BeginUpload { name } => &name.key,
            Self::PutPart { ticket, .. }
            | Self::Join { ticket, .. }
            | Self::ClaimPiece { ticket, .. }
            | Self::JoinPieces { ticket, .. } => &ticket.name.key,
        }
    }

    /// Returns the time to live that the change gives its key.
    #[must_use]
    pub fn ttl(&self) -> Option<PutTtl> {
        match self {
            Self::Put { ttl, .. } | Self::Join { ttl, .. } | Self::Touch { ttl, .. } => Some(*ttl),
            Self::PutPartsOf { .. } => Some(PutTtl::Never),
            _ => None,
        }
    }

    /// Returns true if the change concerns an upload or a joined value.
    #[must_use]
    pub fn has_parts(&self) -> bool {
        !matches!(self, Self::Put { .. } | Self::Delete { .. } | Self::Add { .. })
            && !self.is_annotation()
            && !self.concerns_versions()
    }

    /// Returns true if only a bucket that keeps versions takes the change.
    #[doc(hidden)]
    #[must_use]
    pub fn concerns_versions(&self) -> bool {
        matches!(self, Self::EditVersion { .. } | Self::Stamp { .. })
    }

    /// Returns true if it only adds to the change before it, and so has no number.
    #[doc(hidden)]
    #[must_use]
    pub fn is_annotation(&self) -> bool {
        matches!(self, Self::Describe { .. } | Self::Stamp { .. } | Self::Origin { .. })
    }

    fn ops_count(&self) -> usize {
        match self {
            Self::PutPart { .. }
            | Self::EditVersion { .. }
            | Self::Stamp { .. }
            | Self::PutPartsOf { .. } => 2,
            Self::Join { .. } | Self::ClaimPiece { .. } | Self::JoinPieces { .. } => 3,
            _ => 1,
        }
    }

    /// Returns true unless this is a delete, or changes an existing version.
    #[must_use]
    pub fn stores_value(&self) -> bool {
        !matches!(self, Self::Delete { .. } | Self::EditVersion { .. })
    }

    /// Returns the bytes of key and value, or of the attributes.
    #[must_use]
    pub fn payload_bytes(&self) -> u64 {
        let value_bytes = match self {
            Self::Put { value, .. } | Self::PutPart { value, .. } => value.len(),
            Self::Describe { attributes, .. } => attributes.len(),
            Self::EditVersion { edit: VersionEdit::Retag(edit), .. } => edit.len(),
            Self::JoinPieces { runs, .. } => size_of_val(&**runs),
            _ => 0,
        };
        (self.key().len() + value_bytes) as u64
    }
}

impl AtomicWrite {
    /// Number of conditions and changes, which `batch_ops_max` limits.
    #[must_use]
    pub fn ops_count(&self) -> u64 {
        let ranges = self.conditions.iter().filter(|condition| matches!(condition, Condition::Range { .. }));
        (self.conditions.len()
            + ranges.count()
            + self.changes.iter().map(KeyChange::ops_count).sum::<usize>()) as u64
    }

    /// Bytes of all keys and values, which `batch_bytes_max` limits.
    #[must_use]
    pub fn payload_bytes(&self) -> u64 {
        let conditions = self.conditions.iter().map(|condition| condition.payload_bytes() as u64);
        conditions.chain(self.changes.iter().map(KeyChange::payload_bytes)).sum()
    }

    /// Returns the write as [`Kv::write`](crate::kv::Kv::write) takes it; `None` if it needs a session: it has a range, an
    /// addition, parts or attributes, or keeps a time to live.
    #[must_use]
    pub fn to_plain(&self) -> Option<WriteRequest> {
        let check = |condition: &Condition| match condition {
            Condition::Key(check) => Some(check.clone()),
            Condition::Range { .. } => None,
        };
        let op = |change: &KeyChange| match change.clone() {
            KeyChange::Put { ttl: PutTtl::Keep, .. } => None,
            KeyChange::Put { key, value, ttl } => Some(WriteOp::Put { key, value, ttl_ms: ttl.ms() }),
            KeyChange::Delete { key } => Some(WriteOp::Delete { key }),
            _ => None,
        };
        let checks = self.conditions.iter().map(check).collect::<Option<_>>()?;
        Some(WriteRequest { checks, ops: self.changes.iter().map(op).collect::<Option<_>>()? })
    }
}

impl PutTtl {
    /// Returns the milliseconds of a new time to live.
    #[must_use]
    pub fn ms(self) -> Option<u64> {
        if let Self::Ms(ms) = self { Some(ms) } else { None }
    }
}

impl From<WriteRequest> for AtomicWrite {
    fn from(WriteRequest { checks, ops }: WriteRequest) -> Self {
        let change = |op| match op {
            WriteOp::Put { key, value, ttl_ms } => {
                KeyChange::Put { key, value, ttl: ttl_ms.map_or(PutTtl::Never, PutTtl::Ms) }
            }
            WriteOp::Delete { key } => KeyChange::Delete { key },
        };
        let conditions = checks.into_iter().map(Condition::Key).collect();
        Self { conditions, changes: ops.into_iter().map(change).collect() }
    }
}

impl Limits {
    /// Checks a write.
    ///
    /// # Errors
    /// [`KvError::TooLarge`] for the first limit that it exceeds; [`KvError::Invalid`] for too many keys in a range.
    pub fn check_atomic_write(&self, write: &AtomicWrite) -> Result<(), KvError> {
        check_max(Limit::BatchOps, self.batch_ops_max, write.ops_count())?;
        for condition in &write.conditions {
            if matches!(condition, Condition::Range { .. })
                && condition.payload_bytes() as u64 > u64::from(KEY_BYTES_MAX)
            {
                return Err(KvError::invalid(format!(
                    "start and end of a scan in a transaction may have at most {KEY_BYTES_MAX} bytes together; with a \
                     limit, the last key that it has read is one of them"
                )));
            }
            check_max(Limit::Key, KEY_BYTES_MAX, condition.payload_bytes() as u64)?;
            if matches!(condition, Condition::Range { keys, .. } if *keys > RANGE_KEYS_MAX) {
                return Err(KvError::invalid(format!(
                    "a range in a transaction may have at most {RANGE_KEYS_MAX} keys: give the scan a limit"
                )));
            }
        }
        for (number, change) in write.changes.iter().enumerate() {
            let before = || write.changes.get(..number).unwrap_or_default();
            match change {
                KeyChange::Put { key, value, ttl } => self.check_put(key, value, ttl.ms())?,
                KeyChange::Delete { key } | KeyChange::EditVersion { key, .. } => {
                    self.check_stored_key(key)?
                }
                KeyChange::Add { key, .. } => self.check_key(key)?,
                KeyChange::BeginUpload { name } => self.check_key(&name.key)?,
                KeyChange::PutPart { ticket, number: number @ PARTS_MAX.., .. }
                | KeyChange::ClaimPiece { ticket, number }
                    if !is_multipart(ticket.name.number) || PiecePlace::of(*number).is_none() =>
                {
                    return Err(wrong_number_of_parts());
                }
                KeyChange::Join { parts, .. } if !(1..=PARTS_MAX).contains(parts) => {
                    return Err(wrong_number_of_parts());
                }
                KeyChange::PutPart { ticket, value, .. } => self.check_put(&ticket.name.key, value, None)?,
                KeyChange::Join { ttl, .. } | KeyChange::Touch { ttl, .. } => {
                    self.check_key(change.key())?;
                    check_ttl(ttl.ms())?;
                }
                KeyChange::ClaimPiece { .. } | KeyChange::PutPartsOf { .. } => {
                    self.check_key(change.key())?
                }
                KeyChange::JoinPieces { runs, .. } => {
                    self.check_key(change.key())?;
                    check_runs(runs)?;
                }
                KeyChange::Describe { key, attributes } => {
                    check_description(before().last(), key, attributes)?
                }
                KeyChange::Stamp { key, .. } => check_stamp(before(), key)?,
                KeyChange::Origin { key, .. } => check_origin(before().last(), key)?,
            }
        }
        self.check_batch_bytes(write.payload_bytes(), write.changes.iter().any(KeyChange::stores_value))
    }
}

fn wrong_number_of_parts() -> KvError {
    KvError::invalid(format!("a value has 1 to {PARTS_MAX} parts"))
}

fn check_runs(runs: &[PieceRun]) -> Result<(), KvError> {
    let (mut end, mut count) = (0, 0);
    for run in runs {
        if run.first < end || run.count == 0 || PiecePlace::of(run.first).is_none() {
            return Err(KvError::Invalid("a join must name pieces of parts, in ascending order".into()));
        }
        (end, count) = (run.first + u32::from(run.count), count + u64::from(run.count));
    }
    if (1..=u64::from(PARTS_MAX)).contains(&count) { Ok(()) } else { Err(wrong_number_of_parts()) }
}

fn check_description(before: Option<&KeyChange>, key: &Bytes, attributes: &[u8]) -> Result<(), KvError> {
    let takes_none = |change: &KeyChange| {
        matches!(change, KeyChange::Delete { .. } | KeyChange::Add { .. })
            || change.is_annotation()
            || change.concerns_versions()
    };
    if before.is_none_or(|before| takes_none(before) || before.key() != key) {
        return Err(KvError::Invalid("attributes must directly follow the put that they describe".into()));
    }
    Attributes::decode(attributes).map(drop).map_err(KvError::invalid)
}

fn check_origin(before: Option<&KeyChange>, key: &Bytes) -> Result<(), KvError> {
    if before.is_some_and(|before| before.stores_value() && before.key() == key) {
        return Ok(());
    }
    Err(KvError::Invalid("an origin must follow the put that it describes".into()))
}

fn check_stamp(before: &[KeyChange], key: &Bytes) -> Result<(), KvError> {
    match before.iter().rfind(|change| !matches!(change, KeyChange::Describe { .. })) {
        Some(
            put @ (KeyChange::Put { .. }
            | KeyChange::Join { .. }
            | KeyChange::JoinPieces { .. }
            | KeyChange::PutPartsOf { .. }),
        ) if put.key() == key => Ok(()),
        _ => Err(KvError::Invalid("the lock or id of a version must follow the put that makes it".into())),
    }
}
