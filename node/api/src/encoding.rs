//! Encoding of large values and of bounded lists in messages.
//!
//! # Attachments
//! A value of at least [`ATTACHMENT_BYTES_MIN`] follows the message in its frame, so that neither side copies it. The
//! serialised message contains only its length. The sender passes the value to the socket without a copy. The
//! receiver gets a slice of the frame, which keeps the whole frame in memory. Therefore small values and all keys are
//! copied: a key in an index must not keep a frame of 64 MiB.
//!
//! serde cannot pass a [`Bytes`] through. So a thread-local holds the attachments during one call of postcard.
//! Outside of such a call (CBOR, JSON, a log), the same field is serialised as ordinary bytes.
//!
//! # Bounded lists
//! The length of a list is checked while it is decoded. An operation of 2 bytes in a frame takes about 100 bytes in
//! memory, so without a limit, a frame of 64 MiB could fill several GiB of memory.

use std::{cell::RefCell, convert::Infallible, fmt};

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

use crate::limits::BATCH_OPS_MAX;

/// Error of postcard when it writes to memory.
pub type PostcardWriteError = postcard::SerializerError<Infallible, Infallible>;
/// Error of postcard when it reads from memory.
pub type PostcardReadError = postcard::DeserializerError<postcard::UnexpectedEnd, Infallible>;

/// Minimum size of an attachment, in bytes. Shorter values are part of the message.
pub const ATTACHMENT_BYTES_MIN: usize = 4096;

/// Attachments of the postcard call that runs on this thread.
enum Parts {
    /// Serialisation.
    Out {
        /// Attachments so far.
        attachments: Vec<Bytes>,
        /// `None`: no value is streamed, or its place in the message has passed.
        placeholder: Option<StreamedPlaceholder>,
    },
    /// Deserialisation: bytes of the attachments that no value has taken yet.
    In(Bytes),
}

thread_local! {
    static PARTS: RefCell<Option<Parts>> = const { RefCell::new(None) };
}

/// Takes the place of a value that is read while it is sent, after all attachments.
///
/// The first empty value in the message is the placeholder. So no empty value may come before it, and no attachment
/// after it: the receiver takes the values in the order of the message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StreamedPlaceholder {
    /// Length of the value in bytes.
    pub bytes: u64,
}

/// Form of a value in a message. The order of the variants is part of the format.
#[derive(Serialize, Deserialize)]
enum ValuePlace {
    /// The value itself.
    Inline(Bytes),
    /// Length of the attachment that contains the value.
    Attached(u32),
}

/// Restores the previous state of the thread on drop, so also after a panic.
struct Scope(Option<Parts>);

impl Scope {
    fn enter(parts: Parts) -> Self {
        Self(PARTS.replace(Some(parts)))
    }
}

impl Drop for Scope {
    fn drop(&mut self) {
        PARTS.set(self.0.take());
    }
}

/// Runs `serialize`; returns its result and the attachments, in order.
pub(crate) fn collect<T>(
    placeholder: Option<StreamedPlaceholder>,
    serialize: impl FnOnce() -> T,
) -> (T, Vec<Bytes>) {
    let _scope = Scope::enter(Parts::Out { attachments: Vec::new(), placeholder });
    let result = serialize();
    match PARTS.take() {
        Some(Parts::Out { attachments, .. }) => (result, attachments),
        _ => (result, Vec::new()),
    }
}

/// Runs `deserialize` with the attachments of the message; returns its result and the unused bytes.
pub(crate) fn supply<T>(attachments: Bytes, deserialize: impl FnOnce() -> T) -> (T, Bytes) {
    let _scope = Scope::enter(Parts::In(attachments));
    let result = deserialize();
    match PARTS.take() {
        Some(Parts::In(rest)) => (result, rest),
        _ => (result, Bytes::new()),
    }
}

/// Runs `work`, in which each value is ordinary bytes. A receiver that skips an unknown field could not skip its attachment.
pub(crate) fn without_attachments<T>(work: impl FnOnce() -> T) -> T {
    let _scope = Scope(PARTS.take());
    work()
}

/// Serialises a value, for fields with `#[serde(with = "crate::encoding")]`.
pub fn serialize<S: Serializer>(value: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
    let place = PARTS.with_borrow_mut(|parts| match parts {
        Some(Parts::Out { placeholder: place @ Some(_), .. }) if value.is_empty() => {
            place.take().map(|value| u32::try_from(value.bytes).map(ValuePlace::Attached))
        }
        Some(Parts::Out { attachments, .. }) if value.len() >= ATTACHMENT_BYTES_MIN => {
            attachments.push(value.clone());
            Some(u32::try_from(value.len()).map(ValuePlace::Attached))
        }
        Some(_) => Some(Ok(ValuePlace::Inline(value.clone()))),
        // No call of postcard runs: the value is serialised for CBOR, JSON or a log.
        None => None,
    });
    match place {
        Some(Ok(place)) => place.serialize(serializer),
        Some(Err(_)) => Err(ser::Error::custom("value of 4 GiB or more")),
        None => value.serialize(serializer),
    }
}

/// Deserialises a value, for fields with `#[serde(with = "crate::encoding")]`.
pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    if PARTS.with_borrow(|parts| parts.is_none()) {
        return Bytes::deserialize(deserializer);
    }
    let bytes = match ValuePlace::deserialize(deserializer)? {
        ValuePlace::Inline(value) => return Ok(value),
        ValuePlace::Attached(bytes) => usize::try_from(bytes).map_err(de::Error::custom)?,
    };
    PARTS.with_borrow_mut(|parts| match parts {
        Some(Parts::In(rest)) if rest.len() >= bytes => Ok(rest.split_to(bytes)),
        _ => Err(de::Error::custom("a value is longer than what follows the message")),
    })
}

/// Serialisation of an optional value, for fields with `#[serde(with = "crate::encoding::option")]`.
pub mod option {
    use super::{Bytes, Deserialize, Deserializer, Serialize, Serializer};

    #[derive(Serialize, Deserialize)]
    struct Value(#[serde(with = "super")] Bytes);

    /// Serialises an optional value.
    pub fn serialize<S: Serializer>(value: &Option<Bytes>, serializer: S) -> Result<S::Ok, S::Error> {
        value.clone().map(Value).serialize(serializer)
    }

    /// Deserialises an optional value.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Bytes>, D::Error> {
        Ok(Option::<Value>::deserialize(deserializer)?.map(|Value(bytes)| bytes))
    }
}

/// Deserialises a list of at most [`BATCH_OPS_MAX`] items, such as the operations of a batch.
///
/// # Errors
/// The list is longer, or one of its items is invalid.
pub fn limited_list<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    let one_part: fn(&T) -> usize = |_| 1;
    bounded(deserializer, BATCH_OPS_MAX as usize, one_part)
}

/// Deserialises a list whose items have at most `max` parts in total. `parts` returns the number of parts of
/// an item: for example, a log entry is one part, and so is each of its operations.
///
/// # Errors
/// There are more parts, or one of the items is invalid.
pub fn bounded<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
    max: usize,
    parts: fn(&T) -> usize,
) -> Result<Vec<T>, D::Error> {
    deserializer.deserialize_seq(List { max, parts })
}

struct List<T> {
    max: usize,
    parts: fn(&T) -> usize,
}

impl<'de, T: Deserialize<'de>> de::Visitor<'de> for List<T> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at most {} items", self.max)
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, mut seq: A) -> Result<Vec<T>, A::Error> {
        let mut list = Vec::with_capacity(seq.size_hint().unwrap_or(0).min(1024));
        let mut count = 0;
        while let Some(item) = seq.next_element()? {
            count += (self.parts)(&item);
            if count > self.max {
                return Err(de::Error::invalid_length(count, &self));
            }
            list.push(item);
        }
        Ok(list)
    }
}
