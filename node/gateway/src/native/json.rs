//! Reads JSON from a client, with bounded lists and short errors.
//!
//! If serde_json finds a string where it expects another type, its error repeats the whole string, with up to 6 bytes for
//! each byte. So each place that takes no plain `String` has one of these types.

use std::fmt;
use std::marker::PhantomData;

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use kv_api::limits::BATCH_OPS_MAX;
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{Error, IgnoredAny, MapAccess, SeqAccess, Unexpected, Visitor};
use serde::{Deserialize, Deserializer};

use crate::reply::{HttpError, shortened};
use crate::request::header;

/// Refuses a body of another type. A form of another site cannot send this one. `subject`: the request, for the error.
pub(super) fn require_json(headers: &HeaderMap, subject: &str) -> Result<(), HttpError> {
    let content_type = header(headers, CONTENT_TYPE).and_then(|text| text.split(';').next());
    if !content_type.is_some_and(|text| text.trim().eq_ignore_ascii_case("application/json")) {
        let why = format!("{subject} needs `Content-Type: application/json`");
        return Err(HttpError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, why));
    }
    Ok(())
}

/// An object or a list.
pub(super) struct Nested<T>(pub T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Nested<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NestedVisitor(PhantomData)).map(Self)
    }
}

struct NestedVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for NestedVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or a list")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<T, E> {
        Err(E::invalid_type(Unexpected::Str(&shortened(text)), &self))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<T, A::Error> {
        T::deserialize(MapAccessDeserializer::new(map))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<T, A::Error> {
        T::deserialize(SeqAccessDeserializer::new(items))
    }
}

/// An object that stands in a list.
pub(super) trait ListItem {
    /// Name of the list, for errors.
    const LIST: &str;
}

/// A list of objects. An error names the place of its object.
pub(super) struct ObjectList<T> {
    /// The first [`BATCH_OPS_MAX`] objects.
    pub items: Vec<T>,
    /// Number of all objects.
    pub count: u64,
}

impl<T> Default for ObjectList<T> {
    fn default() -> Self {
        Self { items: Vec::new(), count: 0 }
    }
}

impl<'de, T: Deserialize<'de> + ListItem> Deserialize<'de> for ObjectList<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self::default())
    }
}

impl<'de, T: Deserialize<'de> + ListItem> Visitor<'de> for ObjectList<T> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a list for {:?}", T::LIST)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self, E> {
        Err(E::invalid_type(Unexpected::Str(&shortened(text)), &self))
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<Self, A::Error> {
        while self.count < BATCH_OPS_MAX.into() {
            let named = |error: A::Error| {
                Error::custom(format!("{}[{}]: {}", T::LIST, self.count, shortened(&error.to_string())))
            };
            let Some(Nested(item)) = items.next_element().map_err(named)? else { return Ok(self) };
            self.items.push(item);
            self.count += 1;
        }
        while items.next_element::<IgnoredAny>()?.is_some() {
            self.count += 1;
        }
        Ok(self)
    }
}

/// A number of 64 bits with a sign. It may be a string, because JavaScript rounds numbers above 2^53.
pub(super) struct WholeNumber(pub i64);

impl<'de> Deserialize<'de> for WholeNumber {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NumberVisitor).map(Self)
    }
}

struct NumberVisitor;

impl Visitor<'_> for NumberVisitor {
    type Value = i64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a whole number of 64 bits with a sign")
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<i64, E> {
        Ok(number)
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<i64, E> {
        number.try_into().map_err(|_| E::invalid_value(Unexpected::Unsigned(number), &self))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<i64, E> {
        text.parse().map_err(|_| E::invalid_value(Unexpected::Str(&shortened(text)), &self))
    }
}
