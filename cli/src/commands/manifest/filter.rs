//! Decides which change-sets `manifest history` shows.

use kv_api::ranges::KeySpan;
use kv_manifest::history::HistoryStart;
use kv_manifest::{ChangeSet, Edit, ManifestState, TableMeta};

use super::point::HistoryPoint;
use crate::args::HistoryFilter;
use crate::exit::{Exit, Failure};
use crate::keys::Range;
use crate::timeline::{ChangeStamp, TimelineGap, TimelineStep};

/// Conditions for change-sets. All of them must hold.
pub struct ChangeFilter {
    from: Option<HistoryPoint>,
    to: Option<HistoryPoint>,
    cause: Option<String>,
    segment: Option<u64>,
    table: Option<u64>,
    keys: Option<KeySpan>,
}

impl ChangeFilter {
    /// Resolves the flags.
    ///
    /// # Errors
    /// The range of keys is empty.
    pub fn new(flags: &HistoryFilter) -> Result<Self, Failure> {
        let given = [&flags.prefix, &flags.from_key, &flags.to_key].map(|key| key.clone().map(|key| key.0));
        let has_keys = given.iter().any(Option::is_some);
        let [prefix, from, to] = given;
        let (from, to) =
            Range::prefix(&prefix.unwrap_or_default()).within(from, to).bounds().ok_or_else(|| {
                Failure::new(
                    Exit::Usage,
                    "no key can match --prefix, --from-key and --to-key: the range is empty",
                )
            })?;
        // The manual and the statistics name this job by the noun, and change-sets by the verb.
        let cause =
            |text: &String| if text.starts_with("compaction") { "compact".into() } else { text.clone() };
        Ok(Self {
            from: flags.from.map(HistoryPoint::new),
            to: flags.to.map(HistoryPoint::new),
            cause: flags.cause.as_ref().map(cause),
            segment: flags.segment,
            table: flags.table,
            keys: has_keys.then(|| KeySpan { from: from.into(), to: to.map(Into::into) }),
        })
    }

    /// Returns the same filter, but from this change-set on.
    pub fn starting_at(self, number: u64) -> Self {
        Self { from: Some(HistoryPoint::Number(number)), ..self }
    }

    /// Returns the start for a reader.
    pub fn start(&self) -> HistoryStart {
        // Only a reader that begins before the time of `--to` can tell whether the history has that time.
        match (self.from, self.to) {
            (Some(HistoryPoint::Second(from)), Some(HistoryPoint::Second(to))) => {
                HistoryPoint::Second(from.min(to)).start()
            }
            (None, _) | (_, Some(HistoryPoint::Second(_))) => HistoryStart::Oldest,
            (Some(from), _) => from.start(),
        }
    }

    /// Returns true if it may leave out change-sets between two that match.
    pub fn is_selective(&self) -> bool {
        self.cause.is_some() || self.segment.is_some() || self.table.is_some() || self.keys.is_some()
    }

    /// Returns true if the change-set lies between `--from` and `--to`.
    pub fn covers(&self, change: ChangeStamp) -> bool {
        self.spans(change, change)
    }

    /// Returns true if one of the missing change-sets may lie between `--from` and `--to`.
    pub fn touches(&self, gap: TimelineGap) -> bool {
        self.spans(
            ChangeStamp { number: gap.first, unix_ms: gap.from_unix_ms },
            ChangeStamp { number: gap.last, unix_ms: gap.to_unix_ms },
        )
    }

    fn spans(&self, first: ChangeStamp, last: ChangeStamp) -> bool {
        self.from.is_none_or(|from| !from.is_after(last)) && self.to.is_none_or(|to| !to.is_before(first))
    }

    /// Returns the reason why the history lacks the time of `--from` or `--to`, if that lies just before the step.
    pub fn why_missing_before(&self, step: &TimelineStep) -> Option<String> {
        // Nothing is missing before the first change-set of a directory.
        let from = self.from.filter(|_| step.stamp().number > 1);
        let mut times =
            from.into_iter().chain(self.to).filter(|point| matches!(point, HistoryPoint::Second(_)));
        times.find_map(|time| time.why_missing_before(step))
    }

    /// Returns true if the step is shown. `before`: an earlier state, which tells the keys of removed tables.
    pub fn matches(&self, step: &TimelineStep, before: Option<&ManifestState>) -> bool {
        let ChangeSet { cause, edits, .. } = &step.found.change_set;
        let has_keys = |keys: &KeySpan, edit: &Edit| match edit {
            Edit::AddTable(table) => overlaps(keys, table),
            _ => table_of(edit)
                .and_then(|id| before?.tables.get(&id))
                .is_some_and(|table| overlaps(keys, table)),
        };
        !step.is_repeat()
            && self.covers(step.stamp())
            && self.cause.as_ref().is_none_or(|text| cause.contains(text))
            && self.segment.is_none_or(|wanted| edits.iter().any(|edit| segment_of(edit) == Some(wanted)))
            && self.table.is_none_or(|wanted| edits.iter().any(|edit| table_of(edit) == Some(wanted)))
            && self.keys.as_ref().is_none_or(|keys| edits.iter().any(|edit| has_keys(keys, edit)))
    }
}

fn overlaps(keys: &KeySpan, table: &TableMeta) -> bool {
    *keys.from <= *table.largest && keys.to.as_ref().is_none_or(|to| *table.smallest < **to)
}

fn table_of(edit: &Edit) -> Option<u64> {
    match edit {
        Edit::AddTable(TableMeta { id, .. }) | Edit::RemoveTable { id } | Edit::MoveTable { id, .. } => {
            Some(*id)
        }
        _ => None,
    }
}

fn segment_of(edit: &Edit) -> Option<u64> {
    match edit {
        Edit::OpenSegment { segment, .. }
        | Edit::SealSegment { segment, .. }
        | Edit::RemapSegment { segment, .. }
        | Edit::AddValueSegment { segment, .. }
        | Edit::DropSegment { segment } => Some(*segment),
        _ => None,
    }
}
