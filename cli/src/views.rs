//! Text forms of times, numbers and groups that several commands share.

use std::time::{Duration, UNIX_EPOCH};

use kv_api::overview::{GroupOverview, short_size};
use kv_vlog::Expiry;

use crate::output::Align;

/// Maximum number of characters of a key in text output.
pub const KEY_WIDTH: usize = 40;

/// Formats a time, given in milliseconds since 1970.
pub fn time(unix_ms: u64) -> String {
    match UNIX_EPOCH.checked_add(Duration::from_millis(unix_ms)) {
        // RFC 3339 has no form for years from 10000 on.
        Some(time) if unix_ms < 253_402_300_800_000 => humantime::format_rfc3339_millis(time).to_string(),
        _ => format!("{unix_ms} ms"),
    }
}

/// Formats a time, given in seconds since 1970.
pub fn seconds(unix_seconds: u64) -> String {
    match UNIX_EPOCH.checked_add(Duration::from_secs(unix_seconds)) {
        Some(time) if unix_seconds < 253_402_300_800 => humantime::format_rfc3339_seconds(time).to_string(),
        _ => format!("{unix_seconds} s"),
    }
}

/// Formats the expiry time of a version; empty if the version does not expire.
pub fn expiry(expires: Expiry) -> String {
    expires.time().map(|time| seconds(time.into())).unwrap_or_default()
}

/// Formats a number of things: `1 table`, `2 tables`.
pub fn count(number: impl Into<u64>, noun: &str) -> String {
    let number = number.into();
    if number == 1 { format!("1 {noun}") } else { format!("{number} {noun}s") }
}

/// Formats a number; `None` is a dash.
pub fn or_dash(number: Option<u64>) -> String {
    number.map_or_else(|| "-".into(), |number| number.to_string())
}

/// Columns of [`group_row`].
pub const GROUP_COLUMNS: [(&str, Align); 7] = [
    ("GROUP", Align::Left),
    ("STATE", Align::Left),
    ("RANGES", Align::Right),
    ("LIVE", Align::Right),
    ("USE", Align::Right),
    ("FREE", Align::Right),
    ("WRITES/S", Align::Right),
];

/// Returns the cells of a group in a table.
pub fn group_row(group: &GroupOverview) -> Vec<String> {
    let size = |bytes: Option<u64>| bytes.map_or("-".into(), short_size);
    let percent = |(live, free): (u64, u64)| match free {
        0 => "100 %".into(),
        _ => format!("{:.0} %", 100.0 * live as f64 / live.saturating_add(free) as f64),
    };
    vec![
        group.group.to_string(),
        group.state.clone(),
        or_dash(group.ranges),
        size(group.live_bytes),
        group.live_bytes.zip(group.free_bytes).map_or("-".into(), percent),
        size(group.free_bytes),
        or_dash(group.writes_per_s),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_time_has_a_text() {
        assert_eq!(time(1_700_000_060_005), "2023-11-14T22:14:20.005Z");
        assert_eq!(time(u64::MAX), format!("{} ms", u64::MAX));
        assert_eq!(seconds(1_700_000_060), "2023-11-14T22:14:20Z");
        assert_eq!(seconds(u64::MAX), format!("{} s", u64::MAX));
        assert_eq!(
            (expiry(Expiry::NEVER), expiry(Expiry::at(60))),
            ("".into(), "1970-01-01T00:01:00Z".into())
        );
    }
}
