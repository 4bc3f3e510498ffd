//! Generator of random messages of any type: a deserializer that invents its input.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde::de::value::{Error, U32Deserializer};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, IntoDeserializer as _,
    MapAccess, SeqAccess, VariantAccess, Visitor,
};
use serde::forward_to_deserialize_any;

/// Maximum number of attempts for one message. Some types refuse some contents.
const ATTEMPTS_MAX: usize = 100;

/// Generator of random messages.
pub struct Generator {
    rng: StdRng,
    /// True for short messages that show each field: no option is empty, each list has one item, and texts are numbers.
    makes_examples: bool,
}

impl Generator {
    /// Returns a generator. Equal seeds give equal messages.
    pub fn new(seed: u64) -> Self {
        Self { rng: StdRng::seed_from_u64(seed), makes_examples: false }
    }

    /// Returns a generator of short messages that show each field.
    pub fn of_examples(seed: u64) -> Self {
        Self { makes_examples: true, ..Self::new(seed) }
    }

    /// Returns a message with random variants, lengths and numbers.
    pub fn message<T: DeserializeOwned>(&mut self) -> T {
        (0..ATTEMPTS_MAX).find_map(|_| T::deserialize(&mut *self).ok()).unwrap()
    }

    /// Returns a number of random size, so that short encodings are as frequent as long ones.
    fn number(&mut self) -> u64 {
        self.rng.random::<u64>() >> self.rng.random_range(0..64)
    }

    fn list_length(&mut self) -> usize {
        if self.makes_examples { 1 } else { self.rng.random_range(0..4) }
    }

    fn text(&mut self) -> String {
        if self.makes_examples {
            // Long enough for a password.
            return self.rng.random_range(10_000_000..100_000_000).to_string();
        }
        (0..self.rng.random_range(0..20)).map(|_| self.rng.random_range(' '..='~')).collect()
    }

    /// Returns bytes. Some are so long that a message has them as an attachment, after its other
    /// fields.
    fn bytes(&mut self) -> Vec<u8> {
        if self.makes_examples {
            return vec![self.rng.random()];
        }
        let length = if self.rng.random_ratio(1, 16) { 4_090..4_110 } else { 0..20 };
        vec![self.rng.random(); self.rng.random_range(length)]
    }

    fn items<'de, V: Visitor<'de>>(&mut self, count: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(Items { generator: self, left: count })
    }
}

macro_rules! numbers {
    ($($method:ident $visit:ident $type:ty;)+) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.$visit(self.number() as $type)
        })+
    };
}

impl<'de> Deserializer<'de> for &mut Generator {
    type Error = Error;

    numbers! {
        deserialize_u8 visit_u8 u8;
        deserialize_u16 visit_u16 u16;
        deserialize_u32 visit_u32 u32;
        deserialize_u128 visit_u128 u128;
        deserialize_i8 visit_i8 i8;
        deserialize_i16 visit_i16 i16;
        deserialize_i32 visit_i32 i32;
        deserialize_i64 visit_i64 i64;
        deserialize_f32 visit_f32 f32;
        deserialize_f64 visit_f64 f64;
    }

    forward_to_deserialize_any! { char identifier ignored_any }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom("no message contains this type"))
    }

    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u64(self.number())
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(self.rng.random())
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_string(self.text())
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_string(self.text())
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_byte_buf(self.bytes())
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_byte_buf(self.bytes())
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.makes_examples || self.rng.random() { visitor.visit_some(self) } else { visitor.visit_none() }
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let count = self.list_length();
        self.items(count, visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, count: usize, visitor: V) -> Result<V::Value, Error> {
        self.items(count, visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        count: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.items(count, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.items(fields.len(), visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let left = self.list_length();
        visitor.visit_map(Items { generator: self, left })
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        // No program sends this last variant. It stands for those of later versions.
        let sent = variants.strip_suffix(&["Other"]).unwrap_or(variants);
        let variant = self.rng.random_range(0..sent.len());
        visitor.visit_enum(Variant { generator: self, number: variant as u32 })
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// Elements of a list, a struct or a map.
struct Items<'a> {
    generator: &'a mut Generator,
    left: usize,
}

impl<'de> SeqAccess<'de> for Items<'_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
        self.left = left;
        seed.deserialize(&mut *self.generator).map(Some)
    }
}

impl<'de> MapAccess<'de> for Items<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        seed.deserialize(&mut *self.generator)
    }
}

/// A variant of an enum.
struct Variant<'a> {
    generator: &'a mut Generator,
    number: u32,
}

impl<'a, 'de> EnumAccess<'de> for Variant<'a> {
    type Error = Error;
    type Variant = &'a mut Generator;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self::Variant), Error> {
        let number: U32Deserializer<Error> = self.number.into_deserializer();
        Ok((seed.deserialize(number)?, self.generator))
    }
}

impl<'de> VariantAccess<'de> for &mut Generator {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, count: usize, visitor: V) -> Result<V::Value, Error> {
        self.items(count, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.items(fields.len(), visitor)
    }
}
