//! CBOR with the names of fields and variants: the encoding of cold messages, of `more`, and of the welcome.
//!
//! Input passes three steps: a check of its shape, which allocates nothing; its decoding; and for a request, the search
//! for a field that the decoding has dropped. After the first step, each length in the input is true.

use std::{collections::BTreeMap, convert::Infallible, iter};

use cbor4ii::core::dec::{self, Decode as _, IgnoredAny, Reference};
use cbor4ii::core::{enc, major, marker, types};
use cbor4ii::serde::Serializer;
use serde::{Serialize, de::DeserializeOwned};

use super::{EncodeError, Malformed, deserializer::Deserializer};
use crate::encoding::without_attachments;

/// Maximum nesting of maps, lists and their items. It bounds the stack of the decoder.
const DEPTH_MAX: usize = 32;
/// Maximum number of items in a request; each name, number, text, list and map is one. It bounds the memory for items
/// of one byte. The longest request, with a map of 4,096 ranges, has fewer than a quarter.
const REQUEST_ITEMS_MAX: usize = 1 << 18;

/// Returns `head`, followed by the value.
pub fn encode(head: Vec<u8>, value: &impl Serialize) -> Result<Vec<u8>, EncodeError> {
    let mut serializer = Serializer::new(Writer(head));
    without_attachments(|| value.serialize(&mut serializer))
        .map_err(|error| EncodeError::Serialize(error.to_string()))?;
    Ok(serializer.into_inner().0)
}

/// Decodes a value, and ignores unknown fields. Only the frame limits its number of items.
pub fn decode_reply<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Malformed> {
    check_shape(bytes, usize::MAX)?;
    decode(bytes)
}

/// Decodes a value, and refuses an unknown field unless it is null or false.
///
/// A field is unknown if the value lacks it when it is encoded again. So no type needs an attribute for this rule.
pub fn decode_request<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, Malformed> {
    check_shape(bytes, REQUEST_ITEMS_MAX)?;
    let value = decode(bytes)?;
    let known = encode(Vec::with_capacity(bytes.len()), &value).map_err(Malformed::new)?;
    match dropped_field(bytes, &known) {
        Some(name) => Err(Malformed::unknown("field", text(name).unwrap_or("without a name"))),
        None => Ok(value),
    }
}

/// Returns the first key of a map, if it is a text.
pub fn first_key(map: &[u8]) -> Option<&str> {
    let mut reader = Reader::new(map);
    types::Map::len(&mut reader).ok()?;
    text(reader.rest)
}

/// Checks that the bytes are exactly one value within the limits.
fn check_shape(bytes: &[u8], items_max: usize) -> Result<(), Malformed> {
    let mut reader = Reader { rest: bytes, depth_left: DEPTH_MAX, items_left: items_max };
    match IgnoredAny::decode(&mut reader) {
        Ok(_) => reader.finish(),
        Err(dec::Error::DepthOverflow { .. }) if reader.items_left == 0 => {
            Err(Malformed::new(format_args!("it has more than {items_max} items")))
        }
        Err(dec::Error::DepthOverflow { .. }) => {
            Err(Malformed::new(format_args!("it has more than {DEPTH_MAX} levels")))
        }
        Err(error) => Err(Malformed::new(error)),
    }
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Malformed> {
    let mut deserializer = Deserializer(Reader::new(bytes));
    let value = without_attachments(|| T::deserialize(&mut deserializer)).map_err(Malformed::new)?;
    deserializer.0.finish()?;
    Ok(value)
}

/// Returns the encoded name of a field that `sent` has at any level, and `known` lacks. Null and false do not count.
fn dropped_field<'a>(sent: &'a [u8], known: &[u8]) -> Option<&'a [u8]> {
    if sent == known {
        return None;
    }
    let in_lists = iter::zip(items(sent, major::ARRAY), items(known, major::ARRAY))
        .find_map(|(sent, known)| dropped_field(sent, known));
    let mut known_fields: BTreeMap<_, _> = fields(known).collect();
    // `remove`, so that a repeated name cannot make the search visit one known value many times.
    in_lists.or_else(|| {
        fields(sent).find_map(|(name, value)| match known_fields.remove(name) {
            Some(known) => dropped_field(value, known),
            None => (!matches!(value, [marker::NULL | marker::FALSE])).then_some(name),
        })
    })
}

/// Returns the encoded keys and values of a map; none for another value.
fn fields(value: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let mut items = items(value, major::MAP);
    iter::from_fn(move || items.next().zip(items.next()))
}

/// Returns the encoded items of a list or a map; none if the value is not of this `kind`.
fn items(value: &[u8], kind: u8) -> impl Iterator<Item = &[u8]> {
    let mut reader = Reader::new(value);
    let length =
        if kind == major::MAP { types::Map::len(&mut reader) } else { types::Array::len(&mut reader) };
    if length.is_err() {
        reader.rest = &[];
    }
    iter::from_fn(move || {
        let before = reader.rest;
        IgnoredAny::decode(&mut reader).ok()?;
        before.get(..before.len() - reader.rest.len())
    })
}

/// Returns the text with which these bytes begin.
fn text(bytes: &[u8]) -> Option<&str> {
    <&str>::decode(&mut Reader::new(bytes)).ok()
}

/// Input of the decoder. [`IgnoredAny`] steps into each item, so this type can count them.
pub(super) struct Reader<'a> {
    rest: &'a [u8],
    depth_left: usize,
    items_left: usize,
}

impl<'a> Reader<'a> {
    /// Returns a reader without limits, for bytes whose shape is checked.
    fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes, depth_left: usize::MAX, items_left: usize::MAX }
    }

    /// Returns the next byte, and leaves it unread.
    pub(super) fn peek(&self) -> Option<u8> {
        self.rest.first().copied()
    }

    fn finish(self) -> Result<(), Malformed> {
        match self.rest.len() {
            0 => Ok(()),
            bytes => Err(Malformed::new(format_args!("{bytes} extra bytes after the message"))),
        }
    }
}

impl<'a> dec::Read<'a> for Reader<'a> {
    type Error = Infallible;

    fn fill<'short>(&'short mut self, want: usize) -> Result<Reference<'a, 'short>, Infallible> {
        Ok(Reference::Long(self.rest.get(..want).unwrap_or(self.rest)))
    }

    fn advance(&mut self, bytes: usize) {
        self.rest = self.rest.get(bytes..).unwrap_or_default();
    }

    fn step_in(&mut self) -> bool {
        if self.depth_left == 0 || self.items_left == 0 {
            return false;
        }
        self.depth_left -= 1;
        self.items_left -= 1;
        true
    }

    fn step_out(&mut self) {
        self.depth_left += 1;
    }
}

/// Output of the encoder.
struct Writer(Vec<u8>);

impl enc::Write for Writer {
    type Error = Infallible;

    // A copy for each field of each type would lengthen the build.
    #[inline(never)]
    fn push(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}
