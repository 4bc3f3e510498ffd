//! Counts the outcomes of each kind of call.

use std::collections::BTreeMap;
use std::fmt::{self, Debug, Write as _};

use kv_api::admin::AdminRequest;
use kv_api::kv::KvRequest;
use kv_api::members::MemberChange;
use kv_api::once::{Condition, KeyChange};
use serde::de::value::Error;
use serde::de::{DeserializeOwned, Deserializer, Error as _, Visitor};

/// Numbers of calls by kind and outcome. A kind is a method, or a variant in its arguments: `KeyChange::Join`.
#[derive(Default)]
pub struct CallTally(BTreeMap<String, BTreeMap<String, u64>>);

impl CallTally {
    pub fn count(&mut self, kinds: Vec<String>, outcome: &str) {
        for kind in kinds {
            *self.0.entry(kind).or_default().entry(outcome.into()).or_default() += 1;
        }
    }

    /// Returns the kinds without a success. The types name them, so a new one is missing until calls of it are made.
    pub fn missing(&self) -> Vec<String> {
        let all = [
            kinds::<KvRequest>(),
            kinds::<AdminRequest>(),
            kinds::<KeyChange>(),
            kinds::<Condition>(),
            kinds::<MemberChange>(),
        ];
        let has_succeeded = |kind: &String| self.0.get(kind).is_some_and(|counts| counts.contains_key("Ok"));
        all.into_iter().flatten().filter(|kind| !has_succeeded(kind)).collect()
    }
}

impl fmt::Display for CallTally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(kind, counts)| writeln!(f, "{kind:<32} {counts:?}"))
    }
}

/// Returns the kind of a request, or of an enum in it.
pub fn kind_of<T: Debug>(value: &T) -> String {
    kind::<T>(words(&start_of(value, 20)).next().unwrap())
}

/// Returns `Ok`, or the name of the error or refusal in a response.
pub fn outcome_of(response: &impl Debug) -> String {
    // Such as `WriteOnce(Ok(Refused { .. }))`.
    match words(&start_of(response, 40)).collect::<Vec<_>>()[..] {
        // Only a collection of some file shows that GC works.
        ["GcRun", "Ok", "[]", ..] => "NoGarbage".into(),
        [_, "Err", name, ..] | [_, "Ok", name @ ("Refused" | "Dead" | "Overtaken"), ..] => name.into(),
        _ => "Ok".into(),
    }
}

/// Returns about `bytes` bytes of the `Debug` text. Does not format the rest, which may be long.
pub fn start_of(value: &impl Debug, bytes: usize) -> String {
    struct Start(String, usize);
    impl fmt::Write for Start {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            self.0.push_str(text);
            if self.0.len() < self.1 { Ok(()) } else { Err(fmt::Error) }
        }
    }
    let mut start = Start(String::new(), bytes);
    _ = write!(start, "{value:?}");
    start.0
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(['(', ')', ' '])
}

fn kind<T>(variant: &str) -> String {
    format!("{}::{variant}", std::any::type_name::<T>().rsplit(':').next().unwrap())
}

fn kinds<T: DeserializeOwned>() -> Vec<String> {
    let mut variants = Variants(&[]);
    assert!(T::deserialize(&mut variants).is_err() && !variants.0.is_empty());
    variants.0.iter().map(|variant| kind::<T>(variant)).collect()
}

/// Deserializer that only notes the variants of an enum.
struct Variants(&'static [&'static str]);

impl<'de> Deserializer<'de> for &mut Variants {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom("there is no input"))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.0 = variants;
        self.deserialize_any(visitor)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}
