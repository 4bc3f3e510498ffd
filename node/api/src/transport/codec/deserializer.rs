//! serde's view of CBOR, over the decoders of cbor4ii.
//!
//! The deserializer of that crate inlines its decoders into each field of each message, which nearly doubles the build
//! of kv-api. Here each decoder is compiled once, and an error takes one word.

use std::fmt;

use cbor4ii::core::dec::{self, Decode, IgnoredAny, Read as _};
use cbor4ii::core::{major, marker, types};
use serde::de::{self, DeserializeSeed, Visitor};

use super::named::Reader;

/// Reason why the input is not a value of the type.
#[derive(Debug, thiserror::Error)]
#[error("{0:.256}")] // The text may quote the input.
#[expect(clippy::box_collection, reason = "each decoded field moves a `Result` with this type")]
pub(super) struct CborError(Box<String>);

impl CborError {
    #[cold]
    #[inline(never)]
    fn new(why: &dyn fmt::Display) -> Self {
        Self(Box::new(why.to_string()))
    }
}

impl de::Error for CborError {
    fn custom<T: fmt::Display>(why: T) -> Self {
        Self::new(&why)
    }
}

type Result<T> = std::result::Result<T, CborError>;

/// Deserializer for input whose shape is checked: it trusts lengths, and does not limit the depth.
pub(super) struct Deserializer<'de>(pub Reader<'de>);

impl<'de> Deserializer<'de> {
    #[inline(never)]
    fn read<T: Decode<'de>>(&mut self) -> Result<T> {
        T::decode(&mut self.0).map_err(|error| CborError::new(&error))
    }

    /// Reads the head of a list or a map.
    #[inline(never)]
    fn items(&mut self, kind: u8) -> Result<Items<'_, 'de>> {
        let left =
            if kind == major::MAP { types::Map::len(&mut self.0) } else { types::Array::len(&mut self.0) };
        Ok(Items { left: left.map_err(|error| CborError::new(&error))?, input: self })
    }

    /// Reads the head of a list or a map that must have this length.
    #[inline(never)]
    fn exactly(&mut self, kind: u8, length: usize) -> Result<Items<'_, 'de>> {
        let items = self.items(kind)?;
        if items.left == Some(length) {
            Ok(items)
        } else {
            Err(CborError::new(&format_args!("a tuple or an enum must have {length} items")))
        }
    }

    /// Reads this byte if it is the next one.
    #[inline(never)]
    fn take(&mut self, marker: u8) -> bool {
        let is_next = self.0.peek() == Some(marker);
        self.0.advance(is_next.into());
        is_next
    }
}

macro_rules! scalars {
    ($($deserialize:ident $visit:ident,)+) => {$(
        fn $deserialize<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            visitor.$visit(self.read()?)
        }
    )+};
}

impl<'de> de::Deserializer<'de> for &mut Deserializer<'de> {
    type Error = CborError;

    scalars! {
        deserialize_bool visit_bool,
        deserialize_i8 visit_i8,
        deserialize_i16 visit_i16,
        deserialize_i32 visit_i32,
        deserialize_i64 visit_i64,
        deserialize_i128 visit_i128,
        deserialize_u8 visit_u8,
        deserialize_u16 visit_u16,
        deserialize_u32 visit_u32,
        deserialize_u64 visit_u64,
        deserialize_u128 visit_u128,
        deserialize_f32 visit_f32,
        deserialize_f64 visit_f64,
        deserialize_char visit_borrowed_str,
        deserialize_str visit_string,
        deserialize_string visit_string,
        deserialize_identifier visit_borrowed_str,
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value> {
        Err(CborError::new(&"the type of a message must not depend on its content"))
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.read::<IgnoredAny>()?;
        visitor.visit_unit()
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_borrowed_bytes(self.read::<types::Bytes<&[u8]>>()?.0)
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.deserialize_bytes(visitor)
    }

    #[inline(never)]
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.take(marker::NULL) { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.exactly(major::ARRAY, 0)?;
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    #[inline(never)]
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_seq(self.items(major::ARRAY)?)
    }

    #[inline(never)]
    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value> {
        visitor.visit_seq(self.exactly(major::ARRAY, length)?)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value> {
        self.deserialize_tuple(length, visitor)
    }

    #[inline(never)]
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_map(self.items(major::MAP)?)
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value> {
        self.deserialize_map(visitor)
    }

    #[inline(never)]
    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value> {
        visitor.visit_enum(Variant::begin(self)?)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// Rest of a list or a map.
struct Items<'a, 'de> {
    input: &'a mut Deserializer<'de>,
    /// Number of items or fields. `None`: a marker ends them.
    left: Option<usize>,
}

impl Items<'_, '_> {
    /// Counts the next item or field. Returns false at the end.
    #[inline(never)]
    fn advance(&mut self) -> bool {
        match &mut self.left {
            Some(0) => false,
            Some(left) => {
                *left -= 1;
                true
            }
            None => !self.input.take(marker::BREAK),
        }
    }
}

impl<'de> de::SeqAccess<'de> for Items<'_, 'de> {
    type Error = CborError;

    #[inline(never)]
    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>> {
        if self.advance() { seed.deserialize(&mut *self.input).map(Some) } else { Ok(None) }
    }

    fn size_hint(&self) -> Option<usize> {
        self.left
    }
}

impl<'de> de::MapAccess<'de> for Items<'_, 'de> {
    type Error = CborError;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    #[inline(never)]
    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value> {
        seed.deserialize(&mut *self.input)
    }
}

/// Variant of an enum: its name alone, or a map from its name to its content.
struct Variant<'a, 'de> {
    input: &'a mut Deserializer<'de>,
    has_content: bool,
}

impl<'a, 'de> Variant<'a, 'de> {
    #[inline(never)]
    fn begin(input: &'a mut Deserializer<'de>) -> Result<Self> {
        let has_content = input.0.peek().map(dec::if_major) == Some(major::MAP);
        if has_content {
            input.exactly(major::MAP, 1)?;
        }
        Ok(Self { input, has_content })
    }

    /// Returns the input behind the name. Without this check, a variant could take the next item as its content.
    #[inline(never)]
    fn rest(self, needs_content: bool) -> Result<&'a mut Deserializer<'de>> {
        if self.has_content == needs_content {
            Ok(self.input)
        } else {
            Err(CborError::new(&"a variant lacks its content, or must have none"))
        }
    }
}

impl<'de> de::EnumAccess<'de> for Variant<'_, 'de> {
    type Error = CborError;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self)> {
        Ok((seed.deserialize(&mut *self.input)?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, 'de> {
    type Error = CborError;

    fn unit_variant(self) -> Result<()> {
        self.rest(false).map(drop)
    }

    #[inline(never)]
    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value> {
        seed.deserialize(self.rest(true)?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value> {
        de::Deserializer::deserialize_tuple(self.rest(true)?, length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, _: &[&str], visitor: V) -> Result<V::Value> {
        de::Deserializer::deserialize_map(self.rest(true)?, visitor)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Serialize};

    use super::super::named::{decode_reply, encode};

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Shape {
        Unit,
        Newtype(()),
        Tuple(i64, u128),
        Struct { text: Option<String>, bytes: bytes::Bytes, map: BTreeMap<u8, (char, f64, bool)> },
    }

    #[test]
    fn each_form_of_serde_is_read_as_it_was_written() {
        let map = BTreeMap::from([(0, ('é', -0.5, true)), (255, ('a', f64::MAX, false))]);
        let shapes = vec![
            Shape::Unit,
            Shape::Newtype(()),
            Shape::Tuple(i64::MIN, u128::MAX),
            Shape::Struct { text: Some("ü".into()), bytes: "\0".into(), map },
            Shape::Struct { text: None, bytes: "".into(), map: BTreeMap::new() },
        ];
        assert_eq!(decode_reply::<Vec<Shape>>(&encode(Vec::new(), &shapes).unwrap()).unwrap(), shapes);
    }

    /// Catches: an end marker that is left for the next item. Iterators and formatted texts are written so.
    #[test]
    fn list_or_text_without_a_length_ends_at_its_marker() {
        let lists: Vec<Vec<u8>> = decode_reply(b"\x82\x9f\x01\x02\xff\x9f\xff").unwrap();
        assert_eq!(lists, [vec![1, 2], vec![]]);
        let long_text = encode(Vec::new(), &[format_args!("{:300}", 1)]).unwrap();
        assert_eq!(decode_reply::<[String; 1]>(&long_text).unwrap(), [format!("{:300}", 1)]);
    }

    /// Catches: a value that takes items of its neighbour, so that the rest is not what the check of the shape has seen.
    #[test]
    fn value_reads_exactly_its_own_items() {
        // `["Newtype", []]`, and `[{"Unit": "Unit"}]`
        for bytes in [&b"\x82\x67Newtype\x80"[..], b"\x81\xa1\x64Unit\x64Unit"] {
            let error = decode_reply::<Vec<Shape>>(bytes).unwrap_err().to_string();
            assert!(error.contains("lacks its content"), "{error}");
        }
        // `[[1, 2], 3]`
        let error = decode_reply::<((u8,), u8)>(b"\x82\x82\x01\x02\x03").unwrap_err().to_string();
        assert!(error.contains("must have 1 items"), "{error}");
    }
}
