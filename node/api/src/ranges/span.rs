//! Intervals of keys, and sets of them.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Maximum length of a key in a message for people.
const SHOWN_BYTES_MAX: usize = 100;

/// An interval of keys. The default has all keys.
///
/// This is also a stored form: its fields and their order are fixed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySpan {
    /// First key.
    pub from: Bytes,
    /// End, exclusive; `None`: to the last key.
    pub to: Option<Bytes>,
}

impl KeySpan {
    /// Returns the keys that begin with `prefix`.
    #[must_use]
    pub fn prefix(prefix: &[u8]) -> Self {
        let mut end = prefix.to_vec();
        while end.pop_if(|byte| *byte == u8::MAX).is_some() {}
        if let Some(last) = end.last_mut() {
            *last += 1;
        }
        Self { from: Bytes::copy_from_slice(prefix), to: (!end.is_empty()).then(|| end.into()) }
    }

    /// Returns the interval that has only this key.
    #[must_use]
    pub fn of_key(key: &[u8]) -> Self {
        let to = Bytes::from([key, b"\0"].concat());
        Self { from: to.slice(..key.len()), to: Some(to) }
    }

    /// Returns true if there is no key in it.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.ends_after(&self.from)
    }

    /// Returns true if the key is in it.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        *self.from <= *key && self.ends_after(key)
    }

    /// Returns true if all keys of `other` are in it.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        other.is_empty() || self.from <= other.from && self.to.as_ref().is_none_or(|to| !other.ends_after(to))
    }

    /// Returns the keys that are in both; `None` if there is none.
    #[must_use]
    pub fn overlap(&self, other: &Self) -> Option<Self> {
        let (from, to) = ((&self.from).max(&other.from), self.to.iter().chain(&other.to).min());
        to.is_none_or(|to| from < to).then(|| Self { from: from.clone(), to: to.cloned() })
    }

    fn ends_after(&self, key: &[u8]) -> bool {
        self.to.as_ref().is_none_or(|to| *key < **to)
    }
}

impl fmt::Display for KeySpan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.to {
            None if self.from.is_empty() => f.write_str("all keys"),
            _ if *self == Self::prefix(&self.from) => write!(f, "prefix {}", quoted(&self.from)),
            None => write!(f, "{} to the end", quoted(&self.from)),
            Some(to) => write!(f, "{} to {}", quoted(&self.from), quoted(to)),
        }
    }
}

/// Returns the start of a key, for a message.
#[must_use]
pub fn quoted(key: &[u8]) -> String {
    let (start, rest) = key.split_at(key.len().min(SHOWN_BYTES_MAX));
    format!("\"{}{}\"", start.escape_ascii(), if rest.is_empty() { "" } else { "..." })
}

/// A set of keys. Invariant: its intervals ascend, are not empty, and do not touch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<KeySpan>")]
pub struct SpanSet(Vec<KeySpan>);

impl SpanSet {
    /// Returns the intervals in ascending order.
    #[must_use]
    pub fn spans(&self) -> &[KeySpan] {
        &self.0
    }

    /// Returns true if there is no key in it.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns true if the key is in it.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        self.starting_at(key).next().is_some_and(|span| span.contains(key))
    }

    /// Returns true if all keys of the interval are in it.
    #[must_use]
    pub fn covers(&self, span: &KeySpan) -> bool {
        span.is_empty() || self.starting_at(&span.from).next().is_some_and(|own| own.covers(span))
    }

    /// Returns the parts of the interval that are in it, in ascending order.
    pub fn within<'a>(&'a self, span: &'a KeySpan) -> impl Iterator<Item = KeySpan> + 'a {
        self.starting_at(&span.from).map_while(|own| own.overlap(span))
    }

    /// Returns the keys that are in either set.
    #[must_use]
    pub fn with(&self, other: &Self) -> Self {
        self.0.iter().chain(&other.0).cloned().collect()
    }

    /// Returns the keys that are not in `other`.
    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        self.complement().with(other).complement()
    }

    /// Returns all other keys.
    #[must_use]
    pub fn complement(&self) -> Self {
        let starts = [Bytes::new()].into_iter().chain(self.0.iter().filter_map(|span| span.to.clone()));
        let ends = self.0.iter().map(|span| Some(span.from.clone())).chain([None]);
        starts.zip(ends).map(|(from, to)| KeySpan { from, to }).collect()
    }

    /// Returns the intervals that end after the key.
    fn starting_at<'a>(&'a self, key: &[u8]) -> impl Iterator<Item = &'a KeySpan> + use<'a> {
        self.0.iter().skip(self.0.partition_point(|span| !span.ends_after(key)))
    }
}

impl From<Vec<KeySpan>> for SpanSet {
    fn from(mut spans: Vec<KeySpan>) -> Self {
        spans.retain(|span| !span.is_empty());
        spans.sort_by(|a, b| a.from.cmp(&b.from));
        spans.dedup_by(|next, last| {
            let touches = last.to.as_ref().is_none_or(|to| next.from <= to);
            if touches {
                last.to = last.to.take().zip(next.to.take()).map(|(a, b)| a.max(b));
            }
            touches
        });
        Self(spans)
    }
}

impl From<KeySpan> for SpanSet {
    fn from(span: KeySpan) -> Self {
        vec![span].into()
    }
}

impl FromIterator<KeySpan> for SpanSet {
    fn from_iter<I: IntoIterator<Item = KeySpan>>(spans: I) -> Self {
        Vec::from_iter(spans).into()
    }
}
