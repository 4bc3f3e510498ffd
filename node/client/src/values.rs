//! Arguments and results of calls.

use std::{
    borrow::Cow,
    fmt,
    ops::{RangeBounds, RangeFull},
    time::Duration,
};

use bytes::Bytes;
use kv_api::{
    attributes::Attributes,
    kv::{Revision, WriteReply},
    listing::ListedKey,
    once::PutTtl,
};

/// Maximum number of bytes of a key or a value that debug output shows.
const SHOWN_BYTES: usize = 64;

/// A key or a value as an argument.
///
/// Owned bytes (`String`, `Vec<u8>`, [`Bytes`], an owned `Cow`) are taken over. `&str`, `&[u8]`, arrays and references to
/// anything that contains bytes are copied.
///
/// `Form` distinguishes the two cases. The compiler infers it, so you never write it.
pub trait IntoBytes<Form> {
    /// Returns the bytes.
    fn into_bytes(self) -> Bytes;
}

/// Form of arguments that are passed by value.
#[derive(Debug)]
pub enum Owned {}

/// Form of arguments that are passed by reference, and copied.
#[derive(Debug)]
pub enum Borrowed {}

impl<Form, T: rules::Convert<Form>> IntoBytes<Form> for T
where
    rules::Applied<dyn rules::Slices>: rules::Choose<T, Form, Unit = ()>,
{
    fn into_bytes(self) -> Bytes {
        self.convert()
    }
}

/// A range of keys as an argument: `..`, `"a".."c"`, or any other [`RangeBounds`].
pub trait ScanBounds<K>: RangeBounds<K> {}

impl<K, R: RangeBounds<K>> ScanBounds<K> for R where
    rules::Applied<dyn rules::FullRanges>: rules::Choose<R, K, Unit = ()>
{
}

/// Decides the form of arguments that have several, such as `&str`, or none, such as `..`.
///
/// A bound `dyn Rules: Choose<Argument, Form>` holds for all types. But the compiler prefers a supertrait of `Rules` to the
/// general implementation, and infers `Form` from it. A compiler that does not (`build.rs` finds out) demands `&key` for a
/// borrowed slice, and `Scan::all()` for `..`.
mod rules {
    use super::*;

    /// The rules themselves, if the compiler can use them.
    #[cfg(not(no_inference_from_rules))]
    pub type Applied<Rules> = Rules;
    #[cfg(no_inference_from_rules)]
    pub type Applied<Rules> = std::marker::PhantomData<Rules>;

    pub trait Choose<Argument, Form> {
        type Unit;
    }

    impl<Rules: ?Sized, Argument, Form> Choose<Argument, Form> for Rules {
        type Unit = ();
    }

    /// Slices are copied. Their conversion into [`Bytes`] demands the lifetime `'static`.
    pub trait Slices:
        for<'a> Choose<&'a str, Borrowed, Unit = ()> + for<'a> Choose<&'a [u8], Borrowed, Unit = ()>
    {
    }

    /// `..` has no keys, so any type will do.
    pub trait FullRanges: Choose<RangeFull, [u8; 0], Unit = ()> {}

    /// One of the ways to make bytes from a type.
    pub trait Convert<Form> {
        fn convert(self) -> Bytes;
    }

    impl<T: Into<Bytes>> Convert<Owned> for T {
        fn convert(self) -> Bytes {
            self.into()
        }
    }

    #[cfg(not(no_inference_from_rules))]
    impl<T: AsRef<[u8]> + ?Sized> Convert<Borrowed> for &T {
        fn convert(self) -> Bytes {
            Bytes::copy_from_slice(self.as_ref())
        }
    }

    #[cfg(no_inference_from_rules)]
    impl<T: AsRef<[u8]>> Convert<Borrowed> for &T {
        fn convert(self) -> Bytes {
            Bytes::copy_from_slice(self.as_ref())
        }
    }

    impl<const N: usize> Convert<Borrowed> for [u8; N] {
        fn convert(self) -> Bytes {
            Bytes::copy_from_slice(&self)
        }
    }

    impl Convert<Borrowed> for Cow<'_, str> {
        fn convert(self) -> Bytes {
            self.into_owned().into()
        }
    }

    impl Convert<Borrowed> for Cow<'_, [u8]> {
        fn convert(self) -> Bytes {
            self.into_owned().into()
        }
    }
}

/// Time to live of a key after a write. A [`Duration`] converts to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ttl {
    /// The key expires when it would have without the write.
    Keep,
    /// The key does not expire.
    Never,
    /// The key expires after this time, which is 1 second to 50 years.
    After(Duration),
}

impl From<Duration> for Ttl {
    fn from(time: Duration) -> Self {
        Self::After(time)
    }
}

impl From<Ttl> for PutTtl {
    fn from(ttl: Ttl) -> Self {
        match ttl {
            Ttl::Keep => Self::Keep,
            Ttl::Never => Self::Never,
            // Rounded up, so that the key does not expire too early.
            Ttl::After(time) => {
                Self::Ms(u64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX))
            }
        }
    }
}

/// Addresses of nodes: one text, `"db1:7400"`, or a list of texts. See
/// [`Builder::endpoints`](crate::Builder::endpoints).
///
/// `Form` distinguishes the two cases: it is [`OneText`], or the type of the texts in the list. The compiler
/// infers it, so you never write it.
pub trait IntoEndpoints<Form> {
    /// Returns the addresses.
    fn into_endpoints(self) -> Vec<String>;
}

/// Form of a single text.
#[derive(Debug)]
pub enum OneText {}

impl<T: Into<String>> IntoEndpoints<OneText> for T {
    fn into_endpoints(self) -> Vec<String> {
        vec![self.into()]
    }
}

impl<T: Into<String>, L: IntoIterator<Item = T>> IntoEndpoints<T> for L {
    fn into_endpoints(self) -> Vec<String> {
        self.into_iter().map(Into::into).collect()
    }
}

/// A value, whole or a part of it.
#[derive(Clone, PartialEq, Eq)]
pub struct Value {
    /// The value, or the requested part. If it has 4 KiB or more, it is a slice of the received frame, and keeps
    /// the memory of the whole frame in use.
    pub bytes: Bytes,
    /// Revision of the key.
    pub revision: Revision,
    /// Length of the whole value in bytes.
    pub value_bytes: u64,
    /// Time at which the key expires, by the clock of the node, in seconds since 1970; `None`: never.
    pub expires_at: Option<u64>,
}

impl std::fmt::Debug for Value {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Value")
            .field("bytes", &Shortened(&self.bytes))
            .field("revision", &self.revision)
            .field("value_bytes", &self.value_bytes)
            .field("expires_at", &self.expires_at)
            .finish()
    }
}

/// Description of the value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyInfo {
    /// The key.
    pub key: Bytes,
    /// Revision of the key.
    pub revision: Revision,
    /// Length of the value in bytes.
    pub value_bytes: u64,
    /// Time at which the key expires, by the clock of the node, in seconds since 1970; `None`: never.
    pub expires_at: Option<u64>,
    /// Time of the write, by the clock of its leader, in seconds since 1970; `None`: the value was stored without one.
    pub written_at: Option<u64>,
    /// Attributes that were written with the value.
    pub attributes: Attributes,
}

impl From<ListedKey> for KeyInfo {
    fn from(
        ListedKey { key, revision, value_bytes, expires_at, written_at, attributes, .. }: ListedKey,
    ) -> Self {
        // Without the ETag, so that a program can write these attributes with another value.
        let attributes = Attributes::decode(&attributes).unwrap_or_default().with_digests(Bytes::new());
        Self { key, revision, value_bytes, expires_at, written_at, attributes }
    }
}

/// Result of a write with a condition, such as [`Client::compare_and_set`](crate::Client::compare_and_set).
#[must_use = "if it is a conflict, nothing was written"]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CasOutcome {
    /// The key was set or deleted.
    Done {
        /// New revision of the key.
        revision: Revision,
    },
    /// The condition does not hold. Nothing was changed.
    Conflict {
        /// Current revision of the key; `None`: the key does not exist.
        current: Option<Revision>,
    },
}

impl From<WriteReply> for CasOutcome {
    fn from(reply: WriteReply) -> Self {
        match reply {
            WriteReply::Done { revision } => Self::Done { revision },
            WriteReply::Refused { current, .. } => Self::Conflict { current },
        }
    }
}

/// Shows the first bytes of a value and its length, so that log lines stay short.
pub(crate) struct Shortened<'a>(pub &'a [u8]);

impl fmt::Debug for Shortened<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.get(..SHOWN_BYTES) {
            Some(start) if start.len() < self.0.len() => {
                write!(f, "b\"{}\"... ({} bytes)", start.escape_ascii(), self.0.len())
            }
            _ => write!(f, "b\"{}\"", self.0.escape_ascii()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes<F>(from: impl IntoBytes<F>) -> Bytes {
        from.into_bytes()
    }

    /// Like a function of a program that only requires `Into<Bytes>` of its keys.
    fn generic(from: impl Into<Bytes>) -> Bytes {
        bytes(from)
    }

    #[test]
    #[expect(clippy::needless_borrows_for_generic_args, reason = "programs pass references to slices")]
    fn usual_types_are_accepted_owned_and_by_reference() {
        let (text, list) = (String::from("k"), vec![b'k']);
        let (borrowed_text, slice, shared): (&str, &[u8], Bytes) = (&text, &list, Bytes::from("k"));
        let borrowed =
            [bytes(&text), bytes(&list), bytes(&borrowed_text), bytes(&slice), bytes(&shared), bytes(b"k")];
        let owned = [bytes("k"), bytes(&b"k"[..]), generic("k"), generic(shared.clone())];
        assert!(borrowed.iter().chain(&owned).all(|bytes| bytes == "k"));
        assert_eq!([bytes(text), bytes(list), bytes(shared)], ["k"; 3]);
        let text = String::from("k");
        assert_eq!([bytes(text.as_str()), bytes(text.as_bytes()), bytes(&*text)], ["k"; 3]);
        assert_eq!([bytes(*b"k"), bytes(Cow::from("k")), bytes(Cow::from(&b"k"[..]))], ["k"; 3]);
    }

    #[test]
    fn a_time_to_live_is_rounded_up_to_milliseconds() {
        let times = [Duration::from_nanos(1_500_000_001), Duration::from_secs(2), Duration::MAX];
        assert_eq!(times.map(|time| PutTtl::from(Ttl::from(time))), [1_501, 2_000, u64::MAX].map(PutTtl::Ms));
    }

    #[test]
    fn endpoints_are_one_text_or_a_list() {
        fn endpoints<F>(from: impl IntoEndpoints<F>) -> Vec<String> {
            from.into_endpoints()
        }
        let (owned, list) = (String::from("a:1"), vec!["a:1".to_owned()]);
        assert_eq!([endpoints("a:1"), endpoints(&owned), endpoints(["a:1"]), endpoints(&list)], [["a:1"]; 4]);
        assert_eq!([endpoints(owned), endpoints(list)], [["a:1"]; 2]);
    }

    #[test]
    fn long_values_are_cut() {
        assert_eq!(format!("{:?}", Shortened(&[b'a'; 64])), format!("b\"{}\"", "a".repeat(64)));
        // Longer than any value that a node accepts, so every value can be shown.
        let long = format!("{:?}", Shortened(&vec![b'a'; 600 << 20]));
        assert_eq!(long, format!("b\"{}\"... (629145600 bytes)", "a".repeat(64)));
        assert_eq!(format!("{:?}", Shortened(b"\n\"")), r#"b"\n\"""#);
    }
}
