//! Output of `vlog inspect` for one segment.

use kv_vlog::{InspectedGroup, SegmentDamage, SegmentHeader};
use serde_json::{Value, json};

use super::rows::{columns, damage_row, group_json, group_row, header_json, record_rows, vote_text};
use crate::exit::Failure;
use crate::file_set::SegmentSource;
use crate::output::{Base64, Output, TextTable};
use crate::stored::uploads::UploadOwners;
use crate::views;

/// The JSON form is collected in memory, because the size of a segment is limited.
pub(super) enum SegmentListing {
    Json { head: Value, groups: Vec<Value> },
    Table(TextTable),
}

impl SegmentListing {
    /// `segment` is the number in the header, or else in the groups.
    pub(super) fn begin(
        source: &SegmentSource,
        header: Option<&SegmentHeader>,
        segment: Option<u64>,
        out: &mut Output,
    ) -> Result<Self, Failure> {
        if out.is_json() {
            return Ok(Self::Json { head: header.map_or(Value::Null, header_json), groups: Vec::new() });
        }
        let title = format!("segment {}  {}", views::or_dash(segment), source.name());
        match header {
            Some(SegmentHeader { identity, log_state, .. }) => {
                out.text(&format!("{title}  generation {}  epoch {}", identity.generation, identity.epoch))?;
                out.text(&format!(
                    "begins {}, committed below {}, change-set {}, vote {}",
                    log_state
                        .last
                        .map_or_else(|| "with the log".into(), |at| format!("after entry {}", at.index)),
                    log_state.committed_next,
                    log_state.change_set,
                    log_state.vote.map_or_else(|| "none".into(), vote_text)
                ))?;
            }
            None => out.text(&format!("{title}  header damaged"))?,
        }
        if let Some(described) = &source.described {
            let sealed = described.sealed.as_ref();
            out.line(
                &sealed.map_or_else(|| "active".into(), |summary| format!("sealed at {}", summary.end)),
            )?;
        }
        out.line("")?;
        Ok(Self::Table(TextTable::new(&columns())))
    }

    pub(super) fn group(
        &mut self,
        found: &InspectedGroup,
        owners: &UploadOwners,
        out: &mut Output,
    ) -> Result<(), Failure> {
        let table = match self {
            Self::Json { groups, .. } => {
                groups.extend(
                    (found.header.is_some() || !found.records.is_empty()).then(|| group_json(found, owners)),
                );
                return Ok(());
            }
            Self::Table(table) => table,
        };
        let mut rows = Vec::from_iter(found.header.map(|header| group_row(found.offset, &header)));
        rows.extend(found.damage.iter().map(|damage| damage_row(damage, owners)));
        for (offset, length, record) in &found.records {
            rows.extend(record_rows(*offset, *length, record, owners));
        }
        // The first cell is the offset.
        rows.sort_by_cached_key(|row| row.first().and_then(|offset| offset.parse::<u64>().ok()));
        rows.into_iter().try_for_each(|row| table.row(out, row))
    }

    /// Ends the table, or returns the JSON document. `end` is `None` if the listing has stopped at its limit.
    pub(super) fn end(
        self,
        source: &SegmentSource,
        end: Option<u64>,
        torn: Option<&str>,
        damage: &[SegmentDamage],
        out: &mut Output,
    ) -> Result<Option<Value>, Failure> {
        let (head, groups) = match self {
            Self::Json { head, groups } => (head, groups),
            Self::Table(table) => return table.end(out).map(|()| None),
        };
        let damage_json = |damage: &SegmentDamage| {
            let key = damage.key.as_deref().map(Base64);
            json!({ "offset": damage.offset, "bytes": damage.bytes, "why": damage.why, "key": key })
        };
        Ok(Some(json!({
            "header": head,
            "groups": groups,
            "end": end,
            "torn": torn,
            "damaged": damage.first().map(|first| source.damage_text(first)),
            "damages": Vec::from_iter(damage.iter().map(damage_json)),
        })))
    }
}
