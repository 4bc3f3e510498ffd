//! Options of the commands for the versions that buckets keep.

use std::time::{Duration, UNIX_EPOCH};

use chrono::{Local, TimeZone as _};
use clap::Args;
use kv_api::buckets::{DAY_SECONDS, DefaultRetention, RetentionLimit, RetentionPeriod};
use kv_api::versions::LockMode;
use kv_client::manage::KeepVersions;

use super::keys::{Key, duration, key};
use crate::progress::message;
use crate::views;

/// Options of `undo`.
#[derive(Debug, Args)]
pub struct Undo {
    /// A bucket, or the start of keys in one: shop, shop/photos/
    #[arg(value_parser = key())]
    pub prefix: Key,
    /// The time: '2h ago', or a date such as 2027-01-05T09:30:15Z or '2027-01-05 10:30+01:00'. It needs a zone, unless this machine is in UTC.
    #[arg(long, value_name = "TIME", value_parser = past_time)]
    pub to: PastTime,
    /// Do not ask.
    #[arg(long)]
    pub yes: bool,
    /// List all changes, and make none.
    #[arg(long, conflicts_with = "yes")]
    pub dry_run: bool,
    /// Copy each changed key anew, without comparing it with its value of that time.
    #[arg(long)]
    pub ignore_checksums: bool,
    /// Go on although the state of that time is not fully known. A key whose version of that time is missing gets an older
    /// one, or is deleted.
    #[arg(long)]
    pub accept_gaps: bool,
}

/// A time on the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PastTime {
    /// Seconds since 1970.
    At(u64),
    /// The same for a date without a zone, which is read as UTC.
    AtAssumedUtc(u64),
    /// Time before the present.
    Ago(Duration),
}

impl PastTime {
    /// Returns the seconds since 1970.
    pub fn seconds(self, now: u64) -> u64 {
        match self {
            Self::At(time) | Self::AtAssumedUtc(time) => time,
            Self::Ago(time) => now.saturating_sub(time.as_secs()),
        }
    }

    /// Returns the date with the zone of this machine, if it has no zone, and this machine is not in UTC.
    pub fn as_local_date(self) -> Option<String> {
        let Self::AtAssumedUtc(seconds) = self else { return None };
        let offset = *Local.timestamp_opt(seconds.try_into().ok()?, 0).single()?.offset();
        (offset.local_minus_utc() != 0).then(|| views::seconds(seconds).replace('Z', &offset.to_string()))
    }

    /// Warns if a date without a zone means another time on this machine.
    pub fn warn_of_zone(self) {
        if let Some(date) = self.as_local_date() {
            message(&format!(
                "warning: a date without a zone is in UTC, but this machine has another zone. For its local time, write {date}"
            ));
        }
    }
}

pub(super) fn past_time(text: &str) -> Result<PastTime, String> {
    if let Some(time) = text.strip_suffix("ago") {
        return age(time.trim()).map(PastTime::Ago);
    }
    date(text).ok_or_else(|| {
        "write a time such as '2h ago', or a date such as 2027-01-05T09:30:15Z or '2027-01-05 10:30+01:00'".into()
    })
}

fn date(text: &str) -> Option<PastTime> {
    let in_utc = ["Z", "z", "UTC", "GMT"].into_iter().find_map(|zone| text.strip_suffix(zone));
    let text = in_utc.unwrap_or(text).trim_end();
    // The hyphens of the day come before the clock.
    let sign =
        text.rfind(['+', '-']).filter(|sign| text.find(['T', 't', ' ']).is_some_and(|clock| clock < *sign));
    let Some((local, offset)) = sign.and_then(|sign| text.split_at_checked(sign)) else {
        return date_seconds(text).map(if in_utc.is_some() { PastTime::At } else { PastTime::AtAssumedUtc });
    };
    let offset = offset_seconds(offset).filter(|offset| in_utc.is_none() || *offset == 0)?;
    date_seconds(local.trim_end())?.checked_add_signed(-offset).map(PastTime::At)
}

/// Parses `+01:00`, `+0100` or `+01`.
fn offset_seconds(text: &str) -> Option<i64> {
    let number = |text: &str, end: i64| {
        let is_two_digits = text.len() == 2 && text.bytes().all(|byte| byte.is_ascii_digit());
        text.parse::<i64>().ok().filter(|number| is_two_digits && *number < end)
    };
    let rest = text.get(3..)?;
    let minutes = if rest.is_empty() { 0 } else { number(rest.strip_prefix(':').unwrap_or(rest), 60)? };
    let seconds = number(text.get(1..3)?, 24)? * 3_600 + minutes * 60;
    Some(if text.starts_with('-') { -seconds } else { seconds })
}

/// Also accepts the form in the name of a bucket at a past moment. Drops a fraction of a second, as write times do.
fn date_seconds(text: &str) -> Option<u64> {
    let (text, fraction) =
        text.split_once(['.', ',']).map_or((text, None), |(whole, rest)| (whole, Some(rest)));
    let (day, clock) = text.split_once(['T', 't', ' ']).unwrap_or((text, "0000"));
    let clock =
        Some(clock).filter(|clock| clock.is_ascii() && clock.split(':').all(|part| part.len() % 2 == 0))?;
    let clock = Some(clock.replace(':', "")).filter(|digits| matches!(digits.len(), 4 | 6))?;
    if fraction.is_some_and(|digits| clock.len() < 6 || !digits.bytes().all(|byte| byte.is_ascii_digit())) {
        return None;
    }
    let whole =
        format!("{day}T{}:{}:{}Z", clock.get(..2)?, clock.get(2..4)?, clock.get(4..6).unwrap_or("00"));
    Some(humantime::parse_rfc3339(&whole).ok()?.duration_since(UNIX_EPOCH).ok()?.as_secs())
}

pub(super) fn keep_versions(text: &str) -> Result<KeepVersions, String> {
    match text {
        "forever" => Ok(KeepVersions::Forever),
        "off" => Ok(KeepVersions::Off),
        _ => days(text)
            .map(KeepVersions::Days)
            .ok_or_else(|| "write a time of at least one day, such as 30d or 1y; or forever, or off".into()),
    }
}

/// Parses a time of at least one day, and rounds it up to whole days.
fn days(text: &str) -> Option<u32> {
    let seconds = duration(text).ok()?.as_secs();
    seconds.div_ceil(DAY_SECONDS).try_into().ok().filter(|_| seconds >= DAY_SECONDS)
}

/// Rounds as [`default_retention`] does, so that the same time for both is no conflict.
pub(super) fn retention_limit(text: &str) -> Result<RetentionLimit, String> {
    let seconds = age(text)?.as_secs();
    Ok(RetentionLimit { seconds: days(text).map_or(seconds, |days| u64::from(days) * DAY_SECONDS) })
}

pub(super) fn default_retention(text: &str) -> Result<DefaultRetention, String> {
    let parse = || {
        let (mode, time) = text.split_once(':')?;
        let mode = LockMode::parse(&mode.to_ascii_uppercase())?;
        Some(DefaultRetention { mode, period: RetentionPeriod::Days(days(time)?) })
    };
    let retention = parse()
        .ok_or("write governance or compliance, and a time of at least one day, such as governance:30d")?;
    retention.period.check().map(|()| retention)
}

/// Parses an age. It needs a unit: `30` must not mean seconds to a command that removes data.
pub(super) fn age(text: &str) -> Result<Duration, String> {
    if text.ends_with(char::is_alphabetic) {
        duration(text)
    } else {
        Err("add a unit, as in 12h or 7d".into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: an offset or a misspelt time that is taken for another time.
    #[test]
    fn time_is_a_date_or_an_age() {
        let seconds = |text| past_time(text).ok().map(|time| time.seconds(10_000));
        for text in [
            "2027-01-05T09:30:00Z",
            "2027-01-05 09:30",
            "2027-01-05t0930z",
            "2027-01-05T11:30+02:00",
            "2027-01-05 04:00:00 -0530",
            "2027-01-06T08:30+23",
            "2027-01-05T09:30:00.999Z",
            "2027-01-05 09:30:00 +0000 UTC",
        ] {
            assert_eq!(seconds(text), Some(1_799_141_400), "{text}");
        }
        assert_eq!(["1970-01-02", "2h ago"].map(seconds), [Some(86_400), Some(2_800)]);
        for text in [
            "2027-01-05T09:30+2",
            "2027-01-05T09:30+02:00Z",
            "2027-01-05 09:30 CET",
            "2027-01-05T09:30.5",
            "2027-01-05T09:30+24",
            "2027-01-05T1:2:30",
            "2027-02-30",
            "2 ago",
            "2h",
            "2027-01-05T0930é",
        ] {
            assert_eq!(seconds(text), None, "{text}");
        }
    }

    #[test]
    fn versions_are_kept_for_whole_days() {
        assert_eq!(["1d", "25h"].map(keep_versions), [1, 2].map(|days| Ok(KeepVersions::Days(days))));
        assert!(["30", "23h", "on"].map(keep_versions).iter().all(Result::is_err));
    }
}
