//! Markers and tokens of lists. Usually they have the name of the last entry.
//!
//! A page that ends early also names the position up to which it has searched: `NAME<tab>[kvnode:POSITION]`. A name cannot do
//! that, because a name within a folder skips the folder.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use kv_client::ListPosition;

const POSITION_START: &str = "[kvnode:";

/// Place at which a page ends, and the next one begins.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ListMarker {
    /// Name of the last object or folder so far.
    pub name: String,
    /// Start of the rest, if that is later than the name says.
    pub position: Option<ListPosition>,
}

impl ListMarker {
    /// Takes each text without a position for a name.
    pub(super) fn parse(text: &str) -> Self {
        let with_position = || {
            let (name, encoded) = text.strip_suffix(']')?.rsplit_once(POSITION_START)?;
            // A parser of XML may drop white space at the start.
            let name = name.strip_suffix('\t').or(name.is_empty().then_some(name))?;
            let (from, below) = postcard::from_bytes(&BASE64_URL_SAFE_NO_PAD.decode(encoded).ok()?).ok()?;
            Some(Self { name: name.into(), position: Some(ListPosition { from, below }) })
        };
        with_position().unwrap_or_else(|| Self { name: text.into(), position: None })
    }

    pub(super) fn text(&self) -> String {
        // A name that looks like a marker needs a position, too. That before all keys has no effect.
        if self.position.is_none() && Self::parse(&self.name).position.is_none() {
            return self.name.clone();
        }
        let ListPosition { from, below } = self.position.clone().unwrap_or_default();
        // Bytes and numbers can always be serialised.
        let position = BASE64_URL_SAFE_NO_PAD.encode(postcard::to_vec(&(from, below)).unwrap_or_default());
        format!("{}\t{POSITION_START}{position}]", self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: an object whose name makes a list skip other objects.
    #[test]
    fn marker_keeps_its_name_and_its_position() {
        let position = Some(ListPosition { from: b"shop/\xff"[..].into(), below: Some(7) });
        let marker = ListMarker { name: String::new(), position };
        assert_eq!(ListMarker::parse(&marker.text()), marker);
        assert_eq!(ListMarker::parse(marker.text().trim()), marker);
        let lookalike = ListMarker { name: marker.text(), position: None };
        let parsed = ListMarker::parse(&lookalike.text());
        assert_eq!((parsed.name, parsed.position), (lookalike.name, Some(ListPosition::default())));
        assert_eq!(ListMarker::parse("a\t[kvnode:?]").name, "a\t[kvnode:?]");
    }
}
