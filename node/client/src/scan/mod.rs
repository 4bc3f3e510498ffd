//! Reads keys in order, page by page.

pub(crate) mod browse;
pub(crate) mod budget;
mod pages;
pub(crate) mod usage;

use std::ops::Bound;

use bytes::Bytes;
use futures::{
    Stream, TryStreamExt as _,
    stream::{self, BoxStream, StreamExt},
};
use kv_api::kv::{Item, Revision};
use kv_api::ranges::KeySpan;

use crate::{Client, Error, IntoBytes, ListBudget, ScanBounds, object::Listing, values::Shortened};

/// Range and settings of a [`Client::scan`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scan {
    pub(crate) from: Bytes,
    pub(crate) to: Option<Bytes>,
    pub(crate) limit: Option<u64>,
    pub(crate) page_items: u32,
    pub(crate) keys_only: bool,
    omits_long_values: bool,
    pub(crate) at_revision: Option<Revision>,
    pub(crate) value_bytes_max: Option<u64>,
    pub(crate) is_reverse: bool,
    pub(crate) budget: ListBudget,
}

impl Scan {
    /// All keys.
    pub fn all() -> Self {
        Self::default()
    }

    /// Keys that begin with `prefix`.
    pub fn prefix<F>(prefix: impl IntoBytes<F>) -> Self {
        let from = prefix.into_bytes();
        let to = prefix_end(&from);
        Self { from, to, ..Self::default() }
    }

    /// Keys in a range: `Scan::range("a".."c")`.
    pub fn range<K: AsRef<[u8]>>(range: impl ScanBounds<K>) -> Self {
        // The first key after `key` is `key` and a zero byte.
        let after = |key: &K| Bytes::from([key.as_ref(), &[0]].concat());
        let at = |key: &K| Bytes::copy_from_slice(key.as_ref());
        let from = match range.start_bound() {
            Bound::Included(key) => at(key),
            Bound::Excluded(key) => after(key),
            Bound::Unbounded => Bytes::new(),
        };
        let to = match range.end_bound() {
            Bound::Included(key) => Some(after(key)),
            Bound::Excluded(key) => Some(at(key)),
            Bound::Unbounded => None,
        };
        Self { from, to, ..Self::default() }
    }

    /// Continues after this key.
    pub(crate) fn continue_after(&mut self, key: &[u8]) {
        if self.is_reverse {
            self.to = Some(Bytes::copy_from_slice(key));
        } else {
            // The first key after `key`.
            self.from = Bytes::from([key, &[0]].concat());
        }
    }

    pub(crate) fn span(&self) -> KeySpan {
        KeySpan { from: self.from.clone(), to: self.to.clone() }
    }

    /// Returns a scan of other keys with the same settings.
    /// Replaces the bounds.
    #[doc(hidden)]
    #[must_use]
    pub fn within(&self, KeySpan { from, to }: KeySpan) -> Self {
        Self { from, to, budget: self.budget.clone(), ..*self }
    }

    /// Lets the stream end early.
    #[doc(hidden)]
    #[must_use]
    pub fn budget(self, budget: &ListBudget) -> Self {
        Self { budget: budget.clone(), ..self }
    }

    pub(crate) fn is_past(&self) -> bool {
        self.at_revision.is_some()
    }

    /// Sets the maximum number of keys.
    #[must_use]
    pub fn limit(self, items: u64) -> Self {
        Self { limit: Some(items), ..self }
    }

    /// Sets the maximum number of keys in a page. 0 (default): as many as the node puts into a page.
    #[must_use]
    pub fn page_items(self, items: u32) -> Self {
        Self { page_items: items, ..self }
    }

    /// Reads the keys in descending order, from the end of the range to its start.
    #[must_use]
    pub fn reverse(self) -> Self {
        Self { is_reverse: true, ..self }
    }

    /// Omits the values.
    #[must_use]
    pub fn keys_only(self) -> Self {
        Self { keys_only: true, ..self }
    }

    /// Returns a value above [`value_bytes_max`](crate::Limits) with its length, but without its content. By default, such a
    /// value ends the scan with [`Error::Invalid`]. Read it with [`Client::get_stream`].
    #[must_use]
    pub fn omit_long_values(self) -> Self {
        Self { omits_long_values: true, ..self }
    }

    /// Returns an error if the item lacks a value that this scan asks for.
    pub(crate) fn check_value(&self, item: &Item) -> Result<(), Error> {
        if item.value.is_some() || self.keys_only || self.omits_long_values {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "a scan cannot return the value of {:?}, which has {} bytes: scan with `omit_long_values`, and read \
             such a value as a stream or a file",
            Shortened(&item.key),
            item.value_bytes
        )))
    }

    /// Returns at most this many bytes from the start of each value. The node neither reads nor sends the
    /// rest.
    #[must_use]
    pub fn value_bytes_max(self, bytes: u64) -> Self {
        Self { value_bytes_max: Some(bytes), ..self }
    }

    /// Reads the keys as of a past revision: see [`Client::get_at`](crate::Client::get_at). The scan ends
    /// with [`Error::Compacted`] if the node no longer keeps this revision.
    #[must_use]
    pub fn at_revision(self, revision: Revision) -> Self {
        Self { at_revision: Some(revision), ..self }
    }
}

impl Client {
    /// Reads keys in order, all from one snapshot. The next page is fetched while the current one is used. A value above
    /// [`value_bytes_max`](crate::Limits) ends the scan with [`Error::Invalid`]: see [`Scan::omit_long_values`].
    ///
    /// The stream ends after the first error. The deadline applies to each page. All pages come from the node
    /// that sent the first one. If that node fails, the scan ends with an error; [`walk`](Client::walk)
    /// continues on another node.
    ///
    /// Keys of several [groups](crate#ranges) are read range after range, with a snapshot for each.
    pub fn scan(&self, scan: Scan) -> BoxStream<'static, Result<Item, Error>> {
        pages::stream(self.clone(), scan)
    }

    /// Reads keys in order, like [`scan`](Client::scan), but also finishes long scans. If the snapshot
    /// expires or its node stops, the stream continues after its last key, in a new snapshot. A key that
    /// exists all the time is returned exactly once. A key that is written or deleted meanwhile may or may
    /// not be returned.
    pub fn walk(&self, scan: Scan) -> impl Stream<Item = Result<Item, Error>> + Send + use<> {
        Walk::stream(self, scan)
    }

    /// Reads keys in order, like [`walk`](Client::walk). An [object](crate::object) is one item, with
    /// its whole length. It needs [`Scan::keys_only`] or [`Scan::omit_long_values`]. The keys of its parts are omitted,
    /// and do not count towards the limit.
    #[doc(hidden)]
    pub fn list(&self, scan: Scan) -> impl Stream<Item = Result<Item, Error>> + Send + use<> {
        Listing::stream(self, scan)
    }

    /// Counts keys: `client.count(Scan::prefix("user/"))`. Reads no value.
    ///
    /// # Errors
    /// See [`Client::scan`].
    pub async fn count(&self, scan: Scan) -> Result<u64, Error> {
        self.walk(scan.keys_only()).try_fold(0, async |count, _| Ok(count + 1)).await
    }
}

/// Returns the smallest key after all keys with this prefix; `None` if there is no such key.
pub fn prefix_end(prefix: &[u8]) -> Option<Bytes> {
    let last = prefix.iter().rposition(|byte| *byte != u8::MAX)?;
    let mut end = prefix.get(..=last)?.to_vec();
    if let Some(byte) = end.last_mut() {
        *byte += 1;
    }
    Some(end.into())
}

/// A scan, and the range that is still to be read.
struct Walk {
    client: Client,
    rest: Scan,
    items: BoxStream<'static, Result<Item, Error>>,
    /// True if a key arrived since the last restart of the scan. Otherwise an error ends the walk, so that it
    /// does not restart forever.
    has_advanced: bool,
}

impl Walk {
    #[inline(never)]
    fn stream(client: &Client, scan: Scan) -> BoxStream<'static, Result<Item, Error>> {
        let walk = Self {
            client: client.clone(),
            items: client.scan(scan.clone()),
            rest: scan,
            has_advanced: false,
        };
        stream::try_unfold(walk, |mut walk| async move { Ok(walk.next().await?.map(|item| (item, walk))) })
            .boxed()
    }

    async fn next(&mut self) -> Result<Option<Item>, Error> {
        loop {
            match self.items.next().await.transpose() {
                Ok(item) => {
                    if let Some(item) = &item {
                        self.rest.continue_after(&item.key);
                        self.rest.limit = self.rest.limit.map(|left| left.saturating_sub(1));
                        self.has_advanced = true;
                    }
                    return Ok(item);
                }
                Err(error) if self.has_advanced && is_transient(&error) => {
                    self.has_advanced = false;
                    self.items = self.client.scan(self.rest.clone());
                }
                Err(error) => return Err(error),
            }
        }
    }
}

/// Returns true if the scan can continue on another node, or in a new snapshot.
fn is_transient(error: &Error) -> bool {
    matches!(error, Error::SnapshotExpired | Error::Unreachable { .. } | Error::Deadline { .. })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_range_of_a_prefix_ends_before_the_next_prefix() {
        assert_eq!(prefix_end(b"ab"), Some("ac".into()));
        assert_eq!(prefix_end(b"a\xff\xff"), Some("b".into()));
        assert_eq!(prefix_end(b"\xff"), None);
        assert_eq!(prefix_end(b""), None);
    }

    #[test]
    fn bounds_are_inclusive_or_exclusive_as_in_the_range() {
        let scan = Scan::range("a"..="b");
        assert_eq!((&scan.from[..], scan.to.as_deref()), (&b"a"[..], Some(&b"b\0"[..])));
        assert_eq!(Scan::range::<&str>(..), Scan::all());
    }
}
