//! Figures of a disk, and the sentence that sums them up.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Bytes by the name of their part, such as `live`. Empty parts are left out.
pub type PartBytes = BTreeMap<String, u64>;

/// Maximum number of entries for segments. With more files, neighbours share an entry.
pub const SEGMENTS_MAX: usize = 400;

const UNITS: [&str; 6] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

/// Use of a data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DiskOverview {
    /// Disk usage: the sum of `parts`.
    pub bytes: u64,
    /// Free space on the disk.
    pub free_bytes: Option<u64>,
    /// Each byte belongs to one part.
    pub parts: PartBytes,
    /// One sentence that names the largest parts.
    pub summary: String,
    /// Settings that keep past revisions.
    pub keep: Option<String>,
    /// End of the last pass that told `live` and `past` apart, in ms since 1970.
    pub counted_ms: Option<u64>,
    /// Space that `kvadmin reclaim` could free, value disks included. Only a running node knows it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reclaimable_bytes: Option<u64>,
    /// Garbage among these bytes that no compaction has found yet, so that GC counts it as live.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uncompacted_bytes: Option<u64>,
}

impl DiskOverview {
    /// Returns the figures for these parts. `space`: free and total bytes of the disk.
    #[must_use]
    pub fn new(parts: PartBytes, space: Option<(u64, u64)>) -> Self {
        let bytes: u64 = parts.values().sum();
        let mut summary = summary(&parts, bytes);
        if let Some((free, total)) =
            space.filter(|(free, total)| *free < total / 10 && bytes < (total - free) / 2)
        {
            let others = short_size(total - free - bytes);
            summary = format!("Other files fill the disk ({others} of {}). {summary}", short_size(total));
        }
        Self { bytes, free_bytes: space.map(|(free, _)| free), parts, summary, ..Self::default() }
    }
}

/// Returns the name of a part for people.
#[must_use]
pub fn part_title(part: &str) -> &str {
    match part {
        "versions" => "old versions",
        "past" => "past revisions",
        "used" => "not counted yet",
        "new" => "not in tables yet",
        "followers" => "retained log",
        "recycled" => "recycled files",
        "foreign" => "foreign files",
        "history" => "manifest history",
        other => other,
    }
}

/// Scale in which a size is shown: two or three digits.
struct Scale {
    unit: &'static str,
    /// Bytes of the last digit.
    step: f64,
    has_tenths: bool,
}

impl Scale {
    fn of(bytes: u64) -> Self {
        // From 1,000 on, the next unit.
        let power = (0..5).find(|power| bytes as f64 / 1024f64.powi(*power) < 999.5).unwrap_or(5);
        let unit_bytes = 1024f64.powi(power);
        let has_tenths = power > 0 && (bytes as f64 / unit_bytes) < 9.95;
        let step = if has_tenths { unit_bytes / 10.0 } else { unit_bytes };
        Self { unit: UNITS.get(power as usize).unwrap_or(&""), step, has_tenths }
    }

    fn steps(&self, bytes: u64) -> f64 {
        bytes as f64 / self.step
    }

    fn number(&self, steps: u64) -> String {
        if self.has_tenths { format!("{}.{}", steps / 10, steps % 10) } else { steps.to_string() }
    }
}

/// Formats a size for people: `17 B`, `1.4 GiB`, `145 MiB`.
#[must_use]
pub fn short_size(bytes: u64) -> String {
    let scale = Scale::of(bytes);
    format!("{} {}", scale.number(scale.steps(bytes).round() as u64), scale.unit)
}

/// Names the live bytes, the two largest other parts, and the rest. Each named part is rounded on its own, as it is in
/// the list of all parts. The rest takes up the errors of rounding, as far as it can.
fn summary(parts: &PartBytes, bytes: u64) -> String {
    if bytes == 0 {
        return "Nothing on disk yet".into();
    }
    let mut named: Vec<(&str, u64)> = parts.iter().map(|(part, bytes)| (part_title(part), *bytes)).collect();
    named.sort_by_key(|(title, bytes)| (*title != "live", Reverse(*bytes)));
    named.truncate(2 + usize::from(parts.contains_key("live")));
    let has_rest = named.len() < parts.len();
    let scale = Scale::of(bytes);
    let rounded = |bytes| scale.steps(bytes).round() as u64;
    let mut shown: Vec<(&str, u64)> =
        named.into_iter().map(|(title, bytes)| (title, rounded(bytes))).collect();
    if has_rest {
        shown.push(("other", rounded(bytes).saturating_sub(shown.iter().map(|(_, steps)| steps).sum())));
    }
    let shown = shown.into_iter().filter(|(_, steps)| *steps > 0);
    let shown: Vec<_> = shown.map(|(title, steps)| format!("{} {title}", scale.number(steps))).collect();
    format!("{} on disk: {}", short_size(bytes), shown.join(", "))
}

/// A segment file, or several neighbours.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentOverview {
    /// Number of the first segment.
    pub segment: u64,
    /// Number of its file.
    pub file: u64,
    /// Bytes in use.
    pub parts: PartBytes,
    /// `open`: the active segment. `next`, `collected`: GC has chosen it, or is copying it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// Number of files, if there are several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files: Option<usize>,
}

impl SegmentOverview {
    /// Merges neighbours, so that there are at most [`SEGMENTS_MAX`] entries.
    #[must_use]
    pub fn merged(files: &[Self]) -> Vec<Self> {
        let merge = |neighbours: &[Self]| {
            let (first, others) = neighbours.split_first()?;
            let mut all = Self { files: (!others.is_empty()).then_some(neighbours.len()), ..first.clone() };
            for other in others {
                other
                    .parts
                    .iter()
                    .for_each(|(part, bytes)| *all.parts.entry(part.clone()).or_default() += bytes);
                all.state = other.state.clone().or(all.state);
            }
            Some(all)
        };
        files.chunks(files.len().div_ceil(SEGMENTS_MAX).max(1)).filter_map(merge).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MIB: u64 = 1 << 20;

    fn sentence(mib: &[(&str, u64)], space: Option<(u64, u64)>) -> String {
        DiskOverview::new(mib.iter().map(|(part, mib)| ((*part).to_owned(), mib * MIB)).collect(), space)
            .summary
    }

    #[test]
    fn sentence_names_live_data_and_the_two_largest_other_parts() {
        let parts =
            [("live", 332), ("past", 628), ("new", 89), ("garbage", 294), ("tables", 1), ("reserved", 62)];
        assert_eq!(
            sentence(&parts, None),
            "1.4 GiB on disk: 0.3 live, 0.6 past revisions, 0.3 garbage, 0.2 other"
        );
        assert_eq!(sentence(&[("live", 1), ("past", 9000)], None), "8.8 GiB on disk: 8.8 past revisions");
        assert_eq!(
            sentence(&[("new", 5), ("reserved", 32)], None),
            "37 MiB on disk: 32 reserved, 5 not in tables yet"
        );
        assert_eq!(sentence(&[], None), "Nothing on disk yet");
    }

    /// Catches: a sentence with 60 MiB of live data above a list with 59 MiB.
    #[test]
    fn sentence_rounds_a_part_as_the_list_does() {
        let tenths = [("live", 594), ("new", 663), ("reserved", 322)];
        let parts = tenths.map(|(part, tenths)| (part.to_owned(), tenths * MIB / 10));
        assert_eq!(short_size(parts[0].1), "59 MiB");
        let summary = DiskOverview::new(parts.into(), None).summary;
        assert_eq!(summary, "158 MiB on disk: 59 live, 66 not in tables yet, 32 reserved");
    }

    #[test]
    fn other_files_are_named_if_they_fill_the_disk() {
        let of = |own, free: u64| sentence(&[("live", own)], Some((free * MIB, 900 * MIB)));
        assert_eq!(of(100, 89), "Other files fill the disk (711 MiB of 900 MiB). 100 MiB on disk: 100 live");
        assert_eq!(of(100, 90), "100 MiB on disk: 100 live");
        assert_eq!(of(410, 80), "410 MiB on disk: 410 live");
    }

    #[test]
    fn sizes_have_two_or_three_digits() {
        let sizes = [0, 999, 1000, 10_188, 10_189, 999 * MIB, 1000 * MIB].map(short_size);
        assert_eq!(sizes, ["0 B", "999 B", "1.0 KiB", "9.9 KiB", "10 KiB", "999 MiB", "1.0 GiB"]);
    }

    #[test]
    fn many_files_share_entries() {
        let file = |file| SegmentOverview { file, parts: [("live".into(), 5)].into(), ..Default::default() };
        let merged = |count: usize| SegmentOverview::merged(&(0..count as u64).map(file).collect::<Vec<_>>());
        assert_eq!((merged(0).len(), merged(SEGMENTS_MAX).len()), (0, SEGMENTS_MAX));
        let pairs = merged(SEGMENTS_MAX + 1);
        assert_eq!(
            (pairs.len(), pairs[0].files, pairs[0].parts["live"], pairs[200].files),
            (201, Some(2), 10, None)
        );
    }

    proptest! {
        #[test]
        fn numbers_of_the_sentence_add_up_but_for_rounding(bytes in prop::array::uniform5(1..1u64 << 42), shift in 0..40u32) {
            let names = ["live", "past", "new", "garbage", "tables"].map(str::to_owned);
            let parts = names.into_iter().zip(bytes.map(|bytes| 1 + (bytes >> shift))).collect();
            let text = DiskOverview::new(parts, None).summary.replace('.', "");
            let numbers: Vec<u64> = text.split(' ').filter_map(|word| word.parse().ok()).collect();
            prop_assert!((numbers[0]..=numbers[0] + 1).contains(&numbers[1..].iter().sum::<u64>()), "{}", text);
        }
    }
}
