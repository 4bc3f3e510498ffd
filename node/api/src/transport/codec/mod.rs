//! Encoding of the messages of a service. Layout, and the rules by which a message grows: `docs/dev/format/wire.md`.
//!
//! The first byte of a message selects its codec:
//!
//! | first byte | method | rest of the message |
//! |---|---|---|
//! | 0 | cold | CBOR, with the names of the method and of all fields |
//! | 1 to 255 | the hot method with this number | postcard, then `more`: a CBOR map of later fields |
//!
//! [`hot_methods!`](crate::hot_methods) lists the hot methods of a service, and implements [`Encode`] and [`Decode`] for
//! its messages. These functions are not generic, so each codec is compiled once for each type, and postcard only for
//! the types of hot methods.
//!
//! Invariants
//! 1. A method has one codec. A message in the other one is refused.
//! 2. A reply may have unknown fields. A request with one is refused, unless its value is null or false.

mod deserializer;
mod methods;
pub(super) mod named;

use serde::de::{self, DeserializeOwned, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

pub use super::message::{EncodeError, Malformed};

/// First byte of the message of a cold method.
const COLD: u8 = 0;
/// Encoding of an empty CBOR map.
const NO_FIELDS: u8 = 0xa0;

/// A message that can be sent.
pub trait Encode {
    /// Returns `head`, followed by the message.
    ///
    /// # Errors
    /// The message cannot be serialised.
    fn encode(&self, head: Vec<u8>) -> Result<Vec<u8>, EncodeError>;
}

/// A message that can be received.
pub trait Decode: Sized {
    /// Returns the message that has these bytes.
    ///
    /// # Errors
    /// The bytes are not exactly one message that this side may accept.
    fn decode(message: &[u8]) -> Result<Self, Malformed>;
}

/// Implements [`Encode`] and [`Decode`] for the requests and responses of a tarpc service. Each row has the number
/// of a hot method, its variant, and its arguments in their order on the wire. All other methods are cold.
///
/// | row | method |
/// |---|---|
/// | `1 => Get(request)` | `fn get(request: GetRequest) -> Reply` |
/// | `1 => Get(request; more)` | `fn get(request: GetRequest, more: GetMore) -> Reply` |
/// | `1 => Get(request) -> (_; more)` | `fn get(request: GetRequest) -> (Reply, ReplyMore)` |
///
/// The type of `more` is a struct with the later fields of the message. It has `Default` and `#[serde(default)]`.
#[macro_export]
macro_rules! hot_methods {
    (@more) => { $crate::transport::codec::NoMore {} };
    (@more $more:ident) => { $more };
    ($request:ident, $response:ident, {
        $($number:literal => $method:ident($($argument:ident),* $(; $more:ident)?) $(-> (_; $reply_more:ident))?,)+
    }) => {
        #[allow(unused_parens, clippy::double_parens, reason = "a reply without `more` is no tuple")]
        const _: () = {
            use $crate::transport::codec::{self, Decode, Encode, EncodeError, Malformed};

            impl Encode for $request {
                fn encode(&self, head: Vec<u8>) -> Result<Vec<u8>, EncodeError> {
                    match self {
                        $(Self::$method { $($argument,)* $($more)? } => {
                            codec::encode_hot(head, $number, &($($argument,)*), &$crate::hot_methods!(@more $($more)?))
                        })+
                        _ => codec::encode_cold(head, self),
                    }
                }
            }

            impl Decode for $request {
                fn decode(message: &[u8]) -> Result<Self, Malformed> {
                    match message {
                        $([$number, rest @ ..] => {
                            let (($($argument,)*), $crate::hot_methods!(@more $($more)?)) =
                                codec::decode_hot_request(rest)?;
                            Ok(Self::$method { $($argument,)* $($more)? })
                        })+
                        _ => match codec::decode_cold_request(message)? {
                            $(Self::$method { .. } => Err(codec::wrong_codec(stringify!($method))),)+
                            request => Ok(request),
                        },
                    }
                }
            }

            impl Encode for $response {
                fn encode(&self, head: Vec<u8>) -> Result<Vec<u8>, EncodeError> {
                    match self {
                        $(Self::$method((reply $(, $reply_more)?)) => {
                            codec::encode_hot(head, $number, reply, &$crate::hot_methods!(@more $($reply_more)?))
                        })+
                        _ => codec::encode_cold(head, self),
                    }
                }
            }

            impl Decode for $response {
                fn decode(message: &[u8]) -> Result<Self, Malformed> {
                    match message {
                        $([$number, rest @ ..] => {
                            let (reply, $crate::hot_methods!(@more $($reply_more)?)) = codec::decode_hot_reply(rest)?;
                            Ok(Self::$method((reply $(, $reply_more)?)))
                        })+
                        _ => match codec::decode_cold_reply(message)? {
                            $(Self::$method(_) => Err(codec::wrong_codec(stringify!($method))),)+
                            response => Ok(response),
                        },
                    }
                }
            }
        };
    };
}

/// The `more` of a hot message without later fields.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct NoMore {}

/// Returns `head`, followed by the message of a hot method.
pub fn encode_hot(
    mut head: Vec<u8>,
    number: u8,
    fields: &impl Serialize,
    more: &impl Serialize,
) -> Result<Vec<u8>, EncodeError> {
    head.push(number);
    postcard::to_extend(fields, &mut head).map_err(|error| EncodeError::Serialize(error.to_string()))?;
    named::encode(head, more)
}

/// Returns `head`, followed by the message of a cold method.
#[cold]
pub fn encode_cold(mut head: Vec<u8>, message: &impl Serialize) -> Result<Vec<u8>, EncodeError> {
    head.push(COLD);
    named::encode(head, message)
}

/// Decodes the arguments and the `more` of a hot request, which follow its number.
pub fn decode_hot_request<T, M>(bytes: &[u8]) -> Result<(T, M), Malformed>
where
    T: DeserializeOwned,
    M: Serialize + DeserializeOwned + Default,
{
    decode_hot(bytes, named::decode_request)
}

/// Decodes the result and the `more` of a hot reply, which follow its number.
pub fn decode_hot_reply<T: DeserializeOwned, M: DeserializeOwned + Default>(
    bytes: &[u8],
) -> Result<(T, M), Malformed> {
    decode_hot(bytes, named::decode_reply)
}

fn decode_hot<T: DeserializeOwned, M: Default>(
    bytes: &[u8],
    decode_more: fn(&[u8]) -> Result<M, Malformed>,
) -> Result<(T, M), Malformed> {
    let (fields, more) = postcard::take_from_bytes(bytes).map_err(Malformed::new)?;
    Ok((fields, if more == [NO_FIELDS] { M::default() } else { decode_more(more)? }))
}

/// Decodes a request that does not begin with the number of a known hot method.
#[cold]
pub fn decode_cold_request<T: Serialize + DeserializeOwned>(message: &[u8]) -> Result<T, Malformed> {
    named::decode_request(cold_part(message, method_names::<T>())?)
}

/// Decodes a reply that does not begin with the number of a known hot method.
#[cold]
pub fn decode_cold_reply<T: DeserializeOwned>(message: &[u8]) -> Result<T, Malformed> {
    named::decode_reply(cold_part(message, method_names::<T>())?)
}

/// Returns the error for a hot method that comes by its name.
#[cold]
pub fn wrong_codec(method: &str) -> Malformed {
    Malformed::new(format_args!("the method `{method}` must come by its number, not by its name"))
}

/// Returns the CBOR of a cold message, unless it names an unknown method.
fn cold_part<'a>(message: &'a [u8], methods: &[&str]) -> Result<&'a [u8], Malformed> {
    match message {
        [] => Err(Malformed::new("it is empty")),
        [COLD, rest @ ..] => match named::first_key(rest) {
            Some(name) if !methods.contains(&name) => Err(Malformed::unknown("method", name)),
            _ => Ok(rest),
        },
        [number, ..] => Err(Malformed::unknown("method", &number.to_string())),
    }
}

/// Returns the names of the methods of a service, from the enum of its requests or responses.
pub fn method_names<T: DeserializeOwned>() -> &'static [&'static str] {
    let mut names: &[&str] = &[];
    // Always fails, after it has noted the names.
    drop(T::deserialize(VariantNames(&mut names)));
    names
}

/// Deserializer that only notes the names of the variants of an enum.
struct VariantNames<'a>(&'a mut &'static [&'static str]);

impl<'de> Deserializer<'de> for VariantNames<'_> {
    type Error = de::value::Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Self::Error> {
        Err(de::Error::custom("no input"))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        *self.0 = variants;
        self.deserialize_any(visitor)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}
