//! Position of a watch whose keys may be in several groups.

use std::{collections::BTreeMap, fmt, ops::Bound, str::FromStr};

use bytes::Bytes;
use kv_api::{
    kv::Revision,
    members::BootstrapId,
    ranges::{KeySpan, quoted},
    watch::WatchPosition,
};

use crate::Error;

/// Maximum number of parts of a position, and so of the feeds of a watch: twice the ranges of a store.
pub(crate) const FEEDS_MAX: usize = 8_192;

/// Point in the changes of any range of keys: see [`Watch::store_position`](crate::Watch::store_position).
///
/// Within one unit, it is a [`WatchPosition`], and has the same text. Over several units, it has a revision for each part of
/// the range: `START:REVISION,START:REVISION@CLUSTER`, with hexadecimal start keys. It is valid only for that range.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct StorePosition(PositionForm);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum PositionForm {
    Single(WatchPosition),
    /// At least one start key.
    Parts(BTreeMap<Bytes, Revision>, Option<BootstrapId>),
}

impl StorePosition {
    /// Returns the position as one revision; `None` if it is of several units.
    #[must_use]
    pub fn single(&self) -> Option<WatchPosition> {
        if let PositionForm::Single(position) = self.0 { Some(position) } else { None }
    }

    /// Returns the position to show with the last returned change. A single revision becomes that of the change.
    #[doc(hidden)]
    #[must_use]
    pub fn of_change(self, revision: Revision) -> Self {
        self.single().map_or(self, |position| WatchPosition { revision, ..position }.into())
    }

    pub(crate) fn cluster(&self) -> Option<BootstrapId> {
        match self.0 {
            PositionForm::Single(WatchPosition { cluster, .. }) | PositionForm::Parts(_, cluster) => cluster,
        }
    }
}

impl From<WatchPosition> for StorePosition {
    fn from(position: WatchPosition) -> Self {
        Self(PositionForm::Single(position))
    }
}

impl fmt::Display for StorePosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (starts, cluster) = match &self.0 {
            PositionForm::Single(position) => return position.fmt(f),
            PositionForm::Parts(starts, cluster) => (starts, cluster),
        };
        for (number, (start, revision)) in starts.iter().enumerate() {
            write!(f, "{}{start:x}:{revision}", if number == 0 { "" } else { "," })?;
        }
        cluster.map_or(Ok(()), |cluster| write!(f, "@{cluster}"))
    }
}

impl FromStr for StorePosition {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if !text.contains(':') {
            return text.parse::<WatchPosition>().map(Self::from);
        }
        let parse = || {
            let (mut starts, mut cluster) = (BTreeMap::new(), None);
            for part in text.split(',').take(FEEDS_MAX) {
                let (start, rest) = part.split_once(':')?;
                let byte = |digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok();
                let position: WatchPosition = rest.parse().ok()?;
                starts
                    .insert(start.as_bytes().chunks(2).map(byte).collect::<Option<_>>()?, position.revision);
                cluster = position.cluster;
            }
            // A list that was cut off lacks the cluster.
            Some(Self(PositionForm::Parts(starts, Some(cluster?))))
        };
        let position = parse().filter(|position| position.to_string() == text);
        let start = quoted(text.as_bytes());
        position.ok_or_else(|| format!("{start} is no whole position such as 61:131071,6162:65535@0f3a…"))
    }
}

/// For each key of a range, the revision up to which its changes were returned.
#[derive(Clone)]
pub(crate) struct WatchProgress {
    span: KeySpan,
    /// Each revision holds up to the next start. The first start is that of the range.
    starts: BTreeMap<Bytes, Revision>,
}

impl WatchProgress {
    pub(crate) fn new(span: KeySpan, revision: Revision) -> Self {
        Self { starts: [(span.from.clone(), revision)].into(), span }
    }

    pub(crate) fn at(span: KeySpan, position: &StorePosition) -> Result<Self, Error> {
        let starts = match &position.0 {
            PositionForm::Single(position) => return Ok(Self::new(span, position.revision)),
            PositionForm::Parts(starts, _) => starts,
        };
        let mut keys = starts.keys();
        if keys.next() != Some(&span.from) || !keys.all(|start| span.contains(start)) {
            return Err(Error::invalid(format!("this position is of a watch of other keys than {span}")));
        }
        Ok(Self { span, starts: starts.clone() })
    }

    pub(crate) fn span(&self) -> &KeySpan {
        &self.span
    }

    pub(crate) fn revision_of(&self, key: &Bytes) -> Revision {
        self.starts.range::<Bytes, _>(..=key).next_back().map_or(0, |(_, revision)| *revision)
    }

    pub(crate) fn parts(&self) -> impl Iterator<Item = (KeySpan, Revision)> {
        let ends = self.starts.keys().skip(1).cloned().map(Some).chain([self.span.to.clone()]);
        self.starts
            .iter()
            .zip(ends)
            .map(|((from, revision), to)| (KeySpan { from: from.clone(), to }, *revision))
    }

    /// Records that the changes of a part were returned at least up to this revision.
    pub(crate) fn raise(&mut self, part: &KeySpan, through: Revision) {
        let end = part.to.as_ref().filter(|_| part.to != self.span.to);
        for cut in end.into_iter().chain([&part.from]) {
            self.starts.insert(cut.clone(), self.revision_of(cut));
        }
        let (mut before, mut needless) = (None, Vec::new());
        let bounds = (Bound::Included(&part.from), end.map_or(Bound::Unbounded, Bound::Excluded));
        for (start, revision) in self.starts.range_mut::<Bytes, _>(bounds) {
            *revision = through.max(*revision);
            needless.extend((before.replace(*revision) == Some(*revision)).then(|| start.clone()));
        }
        needless.iter().for_each(|start| _ = self.starts.remove(start));
    }

    pub(crate) fn into_position(self, cluster: Option<BootstrapId>, is_one_unit: bool) -> StorePosition {
        let revision = self.revision_of(&self.span.from);
        if is_one_unit && self.starts.values().all(|other| *other == revision) {
            return WatchPosition { revision, cluster }.into();
        }
        StorePosition(PositionForm::Parts(self.starts, cluster))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: BootstrapId = BootstrapId { cluster_id: [7; 16], number: 0 };

    /// Catches: a part that goes back when its feed joins a slower one, so that its changes come twice.
    #[test]
    fn progress_only_grows_and_its_parts_merge() {
        let all = KeySpan::prefix(b"a");
        let mut progress = WatchProgress::new(all.clone(), 5);
        let text = |progress: &WatchProgress| progress.clone().into_position(None, false).to_string();
        progress.raise(&KeySpan::prefix(b"ab"), 9);
        progress.raise(&all, 7);
        assert_eq!(text(&progress), "61:7,6162:9,6163:7");
        progress.raise(&all, 9);
        assert_eq!(text(&progress), "61:9");
    }

    /// Catches: a position that was cut off, whose last revision would count for the keys of other groups.
    #[test]
    fn only_a_whole_position_of_the_same_range_is_accepted() {
        let text = format!(":7,00ff:9@{CLUSTER}");
        let position: StorePosition = text.parse().unwrap();
        assert_eq!((position.to_string(), position.single()), (text.clone(), None));
        assert!((0..text.len()).all(|end| text[..end].parse::<StorePosition>().is_err()));
        assert!(WatchProgress::at(KeySpan::default(), &position).is_ok());
        assert!(WatchProgress::at(KeySpan::prefix(b"a"), &position).is_err());
        let list = |parts| (0..parts).map(|part| format!("{part:04x}:1")).collect::<Vec<_>>().join(",");
        let parses = |list: &str| format!("{list}@{CLUSTER}").parse::<StorePosition>().is_ok();
        assert!(parses(&list(FEEDS_MAX)));
        assert!(!["62:1,61:1", "61:1,61:2", "6:1", "ä:1", &list(FEEDS_MAX + 1)].into_iter().any(parses));
    }
}
