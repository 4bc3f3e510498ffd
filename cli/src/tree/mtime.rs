//! Modification time of a file as the metadata `mtime`, which rclone also uses.
//!
//! The text has seconds since 1970, with a sign if negative, and up to nine decimals without zeros at their end.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kv_client::{Attributes, KeyInfo};

/// Name of the metadata.
pub const NAME: &str = "mtime";

/// Returns the attributes of a file with this modification time.
pub fn attributes(time: SystemTime) -> Attributes {
    let (sign, distance) = match time.duration_since(UNIX_EPOCH) {
        Ok(after) => ("", after),
        Err(before) => ("-", before.duration()),
    };
    let text = format!("{sign}{}.{:09}", distance.as_secs(), distance.subsec_nanos());
    Attributes::new().with_metadata(NAME, text.trim_end_matches('0').trim_end_matches('.'))
}

/// Returns the modification time for the file of a value: its valid `mtime`, or else the time of its write.
pub fn of(info: &KeyInfo) -> Option<SystemTime> {
    let written = || UNIX_EPOCH.checked_add(Duration::from_secs(info.written_at?));
    info.attributes.metadata(NAME).and_then(parse).or_else(written)
}

fn parse(text: &str) -> Option<SystemTime> {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let (seconds, decimals) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    if !seconds.bytes().chain(decimals.bytes()).all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let distance = Duration::new(seconds.parse().ok()?, format!("{decimals:0<9.9}").parse().ok()?);
    if text.starts_with('-') { UNIX_EPOCH.checked_sub(distance) } else { UNIX_EPOCH.checked_add(distance) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a time that passes through a float, or that rclone reads as another one.
    #[test]
    fn times_have_the_form_of_rclone() {
        for (text, time) in [
            ("0", UNIX_EPOCH),
            ("1700000000", UNIX_EPOCH + Duration::new(1_700_000_000, 0)),
            ("1700000000.05", UNIX_EPOCH + Duration::new(1_700_000_000, 50_000_000)),
            ("1700000000.123456789", UNIX_EPOCH + Duration::new(1_700_000_000, 123_456_789)),
            ("0.000000001", UNIX_EPOCH + Duration::from_nanos(1)),
            ("-0.25", UNIX_EPOCH - Duration::from_millis(250)),
            ("-10.5", UNIX_EPOCH - Duration::from_millis(10_500)),
        ] {
            assert_eq!((attributes(time).metadata("mtime"), parse(text)), (Some(text), Some(time)));
        }
        assert_eq!(parse("1.1234567899"), parse("1.123456789"));
        for text in ["", "-", "--1", "1.-5", "1.2.3", "1e9", "1.é", "2023-11-14", "18446744073709551615.9"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
