//! Reads what the cluster has at the keys of a page, with a few requests.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::TryStreamExt as _;
use kv_api::kv::ShortRead;
use kv_api::listing::ListedKey;
use kv_api::ranges::KeySpan;
use kv_client::object::Header;
use kv_client::{Browse, Client, Error, Scan};

use super::{PAGE_KEYS, SHORT_BYTES_MAX};

/// Maximum number of entries that are listed for a page. The cluster may have any number of other keys between those of the page.
pub const LISTED_MAX: usize = 4 * PAGE_KEYS;

/// State of a key in the cluster.
#[derive(Clone, Debug)]
pub enum KeyState {
    /// The key does not exist.
    Missing,
    /// Description and content of one version.
    Short(ListedKey, Bytes),
    /// The key needs requests of its own: its value is long, cold or an object, has just changed, or lies behind many other keys.
    Unknown,
}

/// States of the keys of a page.
pub struct KeyStates {
    /// Has no missing keys.
    states: BTreeMap<Bytes, KeyState>,
}

impl KeyStates {
    /// Returns the states of keys about which nothing is known.
    pub fn unknown(keys: &BTreeSet<Bytes>) -> Self {
        Self { states: keys.iter().map(|key| (key.clone(), KeyState::Unknown)).collect() }
    }

    /// Reads the states of keys that may be missing.
    ///
    /// # Errors
    /// One request has failed. The reason may concern a single key, also one between these.
    pub async fn read(client: &Client, keys: &BTreeSet<Bytes>) -> Result<Self, Error> {
        let Some(span) = span_of(keys) else { return Ok(Self::unknown(keys)) };
        // A list has no end but that of its prefix. For missing keys, it would pass all deleted ones behind them.
        let scan = Scan::all().within(span).keys_only().limit(LISTED_MAX as u64);
        let found: BTreeSet<Bytes> = client.walk(scan).map_ok(|item| item.key).try_collect().await?;
        if found.len() == LISTED_MAX {
            return Self::read_existing(client, keys).await;
        }
        Self::read_existing(client, &(keys & &found)).await
    }

    /// [`KeyStates::read`] for keys that probably exist.
    ///
    /// # Errors
    /// See [`KeyStates::read`].
    pub async fn read_existing(client: &Client, keys: &BTreeSet<Bytes>) -> Result<Self, Error> {
        let Some(span) = span_of(keys) else { return Ok(Self::unknown(keys)) };
        let list = Browse::prefix(common_prefix(keys)).within(span).page_entries(keys.len().max(16) as u32);
        let mut listed: Vec<ListedKey> =
            client.browse_stored(list.limit(LISTED_MAX as u64)).try_collect().await?;
        let end = listed.get(LISTED_MAX - 1).map(|last| last.key.clone());
        listed.retain(|stored| keys.contains(&stored.key));
        let unlisted = keys.iter().filter(|key| end.as_ref().is_some_and(|end| *key > end));
        let existing = listed.iter().map(|stored| &stored.key).chain(unlisted);
        let mut states = BTreeMap::from_iter(existing.map(|key| (key.clone(), KeyState::Unknown)));

        listed.retain(|stored| stored.value_bytes <= SHORT_BYTES_MAX);
        let reads = client.get_short(&Vec::from_iter(listed.iter().map(|stored| stored.key.clone()))).await?;
        for (stored, read) in listed.into_iter().zip(reads) {
            if let ShortRead::Found(found) = read
                && found.revision == stored.revision
                && !looks_like_object(&found.value)
            {
                states.insert(stored.key.clone(), KeyState::Short(stored, found.value));
            }
        }
        Ok(Self { states })
    }

    /// Removes the state of one of the keys, and returns it.
    pub fn take(&mut self, key: &Bytes) -> KeyState {
        self.states.remove(key).unwrap_or(KeyState::Missing)
    }
}

/// Returns true for a value that may be the header of an [object](kv_client::object), whose content is under other keys.
pub fn looks_like_object(value: &[u8]) -> bool {
    matches!(Header::decode(value), Ok(Some(_)))
}

/// Returns the shortest interval with all of these keys.
pub fn span_of(keys: &BTreeSet<Bytes>) -> Option<KeySpan> {
    Some(KeySpan { from: keys.first()?.clone(), ..KeySpan::of_key(keys.last()?) })
}

/// Returns the longest prefix of all keys. A list needs the right to read all keys with its prefix.
pub fn common_prefix(keys: &BTreeSet<Bytes>) -> Bytes {
    let Some((first, last)) = keys.first().zip(keys.last()) else { return Bytes::new() };
    first.slice(..first.iter().zip(last).take_while(|(one, other)| one == other).count())
}
