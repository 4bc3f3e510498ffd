//! Arguments of calls: keys, values, ranges and paths, in the types in which programs have them.
//!
//! The parameter `Form` of these traits tells apart implementations that would overlap. The compiler infers it.
//!
//! Some arguments fit several implementations, or have no type of their own, such as `..` and `"data".as_ref()`. A bound
//! `dyn Rules: Prefer<Argument, Result>` decides these cases. It holds for all types, but the compiler prefers a
//! supertrait of `Rules` to the general implementation, and infers the open types from it. A compiler that does not
//! (`build.rs` finds out) demands type annotations in these cases, and `&value` for a borrowed slice.

use std::borrow::Cow;
use std::ffi::OsStr;
use std::ops::{
    Bound, Deref, Range, RangeBounds, RangeFrom, RangeFull, RangeInclusive, RangeTo, RangeToInclusive,
};
use std::path::Path;

use bytes::Bytes;

use forms::{Applied, Behind, Copied, Itself, KeyRules, Moved, PathRules, Prefer, RangeRules, ValueRules};

/// A key as an argument: `&str`, `&[u8]`, `[u8; N]`, and everything that dereferences to one of them, such as
/// `String`, `Vec<u8>`, [`Bytes`] and `Cow<str>`, by value or by reference.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is no key",
    note = "pass text or bytes, for example `key.as_ref()`, `key.to_string()` or `key.to_be_bytes()`"
)]
pub trait AsKey<Form> {
    /// Returns the bytes.
    fn as_key(&self) -> &[u8];
}

impl AsKey<Itself> for [u8] {
    fn as_key(&self) -> &[u8] {
        self
    }
}

impl<const N: usize> AsKey<Itself> for [u8; N] {
    fn as_key(&self) -> &[u8] {
        self
    }
}

impl AsKey<Itself> for str {
    fn as_key(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl<Form, T: Deref<Target: AsKey<Form>>> AsKey<Behind<Form>> for T
where
    Applied<dyn KeyRules>: Prefer<T::Target, (), Unit = ()>,
{
    fn as_key(&self) -> &[u8] {
        T::Target::as_key(self)
    }
}

/// A value as an argument. Owned bytes (`String`, `Vec<u8>`, [`Bytes`], an owned `Cow`) are taken over. Arrays, and
/// references to all [keys](AsKey), are copied.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is no value",
    note = "pass text or bytes, for example `&value`, `value.to_string()` or `value.to_be_bytes()`"
)]
pub trait IntoValue<Form> {
    /// Returns the bytes.
    fn into_value(self) -> Bytes;
}

impl<Form, T: forms::ToValue<Form>> IntoValue<Form> for T
where
    Applied<dyn ValueRules>: Prefer<T, Form, Unit = ()>,
{
    fn into_value(self) -> Bytes {
        self.convert()
    }
}

impl<T: Into<Bytes>> forms::ToValue<Moved> for T {
    fn convert(self) -> Bytes {
        self.into()
    }
}

impl<Form, T: AsKey<Form>> forms::ToValue<Copied<Form>> for &T {
    fn convert(self) -> Bytes {
        Bytes::copy_from_slice(T::as_key(self))
    }
}

#[cfg(not(no_inference_from_rules))]
impl forms::ToValue<Copied<Itself>> for &str {
    fn convert(self) -> Bytes {
        Bytes::copy_from_slice(self.as_bytes())
    }
}

#[cfg(not(no_inference_from_rules))]
impl forms::ToValue<Copied<Itself>> for &[u8] {
    fn convert(self) -> Bytes {
        Bytes::copy_from_slice(self)
    }
}

impl<const N: usize> forms::ToValue<Itself> for [u8; N] {
    fn convert(self) -> Bytes {
        Bytes::copy_from_slice(&self)
    }
}

impl forms::ToValue<Itself> for Cow<'_, str> {
    fn convert(self) -> Bytes {
        self.into_owned().into()
    }
}

impl forms::ToValue<Itself> for Cow<'_, [u8]> {
    fn convert(self) -> Bytes {
        self.into_owned().into()
    }
}

/// A range of keys as an argument: `..`, `"a".."c"`, `b"a"..=b"c"`, a pair of [`Bound`]s, or a
/// [`ScanRange`](crate::ScanRange).
pub trait KeyBounds<K>: RangeBounds<K> {}

impl<K, R: RangeBounds<K>> KeyBounds<K> for R where Applied<dyn RangeRules<K>>: Prefer<R, K, Unit = ()> {}

/// A directory as an argument: `&str`, `&Path`, and everything that dereferences to one of them, such as `String`,
/// `PathBuf` and `Arc<PathBuf>`, by value or by reference.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is no directory",
    note = "pass text or a path, for example `dir.as_ref()` or `dir.path()`"
)]
pub trait AsDirectory<Form> {
    /// Returns the path.
    fn as_directory(&self) -> &Path;
}

impl AsDirectory<Itself> for Path {
    fn as_directory(&self) -> &Path {
        self
    }
}

impl AsDirectory<Itself> for str {
    fn as_directory(&self) -> &Path {
        self.as_ref()
    }
}

impl AsDirectory<Itself> for OsStr {
    fn as_directory(&self) -> &Path {
        self.as_ref()
    }
}

impl<Form, T: Deref<Target: AsDirectory<Form>>> AsDirectory<Behind<Form>> for T
where
    Applied<dyn PathRules>: Prefer<T::Target, (), Unit = ()>,
{
    fn as_directory(&self) -> &Path {
        T::Target::as_directory(self)
    }
}

/// Types and traits that programs never name.
mod forms {
    use super::*;

    /// The argument is the bytes.
    #[derive(Debug)]
    pub enum Itself {}

    /// The argument dereferences to one of the inner form.
    #[derive(Debug)]
    pub struct Behind<Form>(Form);

    /// The argument is converted into [`Bytes`].
    #[derive(Debug)]
    pub enum Moved {}

    /// The argument is a reference to a key of the inner form.
    #[derive(Debug)]
    pub struct Copied<Form>(Form);

    /// One of the ways to make a value from a type.
    pub trait ToValue<Form> {
        fn convert(self) -> Bytes;
    }

    /// The rules themselves, if the compiler can use them.
    #[cfg(not(no_inference_from_rules))]
    pub type Applied<Rules> = Rules;
    #[cfg(no_inference_from_rules)]
    pub type Applied<Rules> = std::marker::PhantomData<Rules>;

    /// See the head of this file.
    pub trait Prefer<Argument: ?Sized, Result> {
        type Unit;
    }

    impl<Rules: ?Sized, Argument: ?Sized, Result> Prefer<Argument, Result> for Rules {
        type Unit = ();
    }

    /// `key.as_ref()` returns bytes.
    pub trait KeyRules: Prefer<[u8], (), Unit = ()> {}

    /// `dir.as_ref()` returns a path.
    pub trait PathRules: Prefer<Path, (), Unit = ()> {}

    /// Slices are copied. Their conversion into [`Bytes`] demands the lifetime `'static`.
    pub trait ValueRules:
        for<'a> Prefer<&'a str, Copied<Itself>, Unit = ()>
        + for<'a> Prefer<&'a [u8], Copied<Itself>, Unit = ()>
    {
    }

    /// The keys of a range of references are these references. `..` has no keys, so any type will do.
    pub trait RangeRules<K>:
        Prefer<RangeFull, [u8; 0], Unit = ()>
        + Prefer<Range<K>, K, Unit = ()>
        + Prefer<RangeInclusive<K>, K, Unit = ()>
        + Prefer<RangeFrom<K>, K, Unit = ()>
        + Prefer<RangeTo<K>, K, Unit = ()>
        + Prefer<RangeToInclusive<K>, K, Unit = ()>
        + Prefer<(Bound<K>, Bound<K>), K, Unit = ()>
    {
    }
}
