//! Rules by which objects and multipart uploads expire. All times are in seconds since 1970.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::labels::{OBJECT_TAGS_MAX, ObjectLabels, Tags, check_tags};
use super::split_key;
use crate::attributes::Attributes;
use crate::listing::ListedKey;

/// Length of a day outside of tests.
pub const DAY_SECONDS: u64 = 86_400;
const RULES_MAX: usize = 1_000;
const ID_BYTES_MAX: usize = 255;
/// Maximum number of days in a rule, about 1,000 years. All dates then have four digits for the year.
const DAYS_MAX: u32 = 365_000;

/// One rule of a bucket.
///
/// This is also a stored form: its fields and their order are fixed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LifecycleRule {
    /// Name of the rule. If it is empty, the leader chooses one.
    pub id: String,
    /// False for a rule without effect.
    pub is_enabled: bool,
    /// The objects and uploads to which it applies.
    pub filter: ObjectFilter,
    /// False if its XML has the older element `Prefix` in place of `Filter`. Tools compare it with what they have sent.
    pub has_filter_element: bool,
    /// Time at which the objects expire.
    pub expiration: Option<Expiration>,
    /// Days after its beginning at which a multipart upload expires.
    pub upload_days: Option<u32>,
    /// Days for which replaced versions are kept. Without versioning, there are none. With 0, only their number counts.
    pub noncurrent_days: Option<u32>,
    /// Number of replaced versions that are kept beyond these days. Without days, it has no effect.
    pub noncurrent_versions: Option<u32>,
    /// Time at which the leader has stored the rule. The age of an object without a write time counts from it.
    pub created_at: u64,
}

/// Selects the objects that fulfil all conditions.
///
/// This is also a stored form: its fields and their order are fixed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectFilter {
    /// Start of their names in the bucket.
    pub prefix: String,
    /// Tags that they have, among others.
    pub tags: Tags,
    /// Length that they exceed.
    pub bytes_above: Option<u64>,
    /// Length that they do not reach.
    pub bytes_below: Option<u64>,
}

/// Time at which an object expires.
///
/// This is also a stored form: its variants and their order are fixed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expiration {
    /// At the first midnight (UTC) that is more than so many days after its write.
    Days(u32),
    /// From this midnight on, whenever it was written.
    Date(u64),
    /// Never. With true, a delete marker expires once its key has no other version.
    DeleteMarkers(bool),
}

/// The present by two clocks, either of which may be wrong. Nothing is due before both agree.
#[derive(Clone, Copy, Debug)]
pub struct LifecycleTime {
    /// Time of the wall clock.
    pub wall: u64,
    /// Log time, which ignores jumps of the wall clock.
    pub log: u64,
    /// Length of a day.
    pub day_seconds: u64,
}

/// Effect of rules on some objects.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpirySums {
    /// Number of all these objects.
    pub read: u64,
    /// Number of those that expire at any time.
    pub selected: u64,
    /// Number of those that are due.
    pub due: u64,
    /// Their length in bytes.
    pub due_bytes: u64,
}

impl ExpirySums {
    /// Returns the effect of these rules at the time `now`.
    #[must_use]
    pub fn of(rules: &[LifecycleRule], objects: &[ListedKey], now: u64) -> Self {
        let mut sums = Self { read: objects.len() as u64, ..Self::default() };
        for object in objects {
            let Some((expiry, _)) = first_expiry(rules.iter(), object, DAY_SECONDS) else { continue };
            sums.selected += 1;
            if expiry <= now {
                sums.due += 1;
                sums.due_bytes += object.value_bytes;
            }
        }
        sums
    }
}

impl LifecycleRule {
    /// Returns a rule by which all objects with a prefix expire.
    #[must_use]
    pub fn expiring(prefix: &str, days: u32) -> Self {
        Self {
            is_enabled: true,
            filter: ObjectFilter { prefix: prefix.into(), ..ObjectFilter::default() },
            has_filter_element: true,
            expiration: Some(Expiration::Days(days)),
            ..Self::default()
        }
    }

    /// Returns a rule by which all old versions expire, and then their delete markers.
    #[must_use]
    pub fn keeping_versions(days: u32) -> Self {
        Self {
            expiration: Some(Expiration::DeleteMarkers(true)),
            noncurrent_days: Some(days),
            ..Self::expiring("", days)
        }
    }

    /// Returns true if the rule can remove old versions or delete markers.
    #[must_use]
    pub fn removes_versions(&self) -> bool {
        self.noncurrent_days.is_some()
            || self.expiration.is_some_and(|it| it != Expiration::DeleteMarkers(false))
    }

    /// Returns the number of old versions that the rule keeps, if it removes all others whatever their age is.
    #[must_use]
    pub fn versions_max(&self) -> Option<u32> {
        self.noncurrent_versions.filter(|count| *count > 0 && self.noncurrent_days == Some(0))
    }

    /// Returns true if the rule can delete objects.
    #[must_use]
    pub fn deletes_objects(&self) -> bool {
        matches!(self.expiration, Some(Expiration::Days(_) | Expiration::Date(_)))
    }

    /// Returns true if a multipart upload for the object `name` has expired.
    #[must_use]
    pub fn ends_upload(&self, name: &[u8], begun_at: u64, now: LifecycleTime) -> bool {
        self.upload_end(name, begun_at, now.day_seconds).is_some_and(|end| end <= now.wall.min(now.log))
    }

    /// Returns the time at which a multipart upload for the object `name` expires.
    #[doc(hidden)]
    #[must_use]
    pub fn upload_end(&self, name: &[u8], begun_at: u64, day_seconds: u64) -> Option<u64> {
        let days = self.upload_days.filter(|_| name.starts_with(self.filter.prefix.as_bytes()))?;
        Some(midnight_after(begun_at, days, day_seconds))
    }

    /// Returns the time at which a selected object expires.
    pub(super) fn expiry(&self, written_at: Option<u64>, day_seconds: u64) -> Option<u64> {
        match self.expiration? {
            Expiration::Days(days) => {
                Some(midnight_after(written_at.unwrap_or(self.created_at), days, day_seconds))
            }
            Expiration::Date(date) => Some(date),
            Expiration::DeleteMarkers(_) => None,
        }
    }

    fn check(&self) -> Result<(), String> {
        let ObjectFilter { tags, bytes_above, bytes_below, .. } = &self.filter;
        check_tags(tags, OBJECT_TAGS_MAX)?;
        let expiry_days = if let Some(Expiration::Days(days)) = self.expiration { Some(days) } else { None };
        let noncurrent_days = self.noncurrent_days.filter(|_| self.versions_max().is_none());
        let mut all_days = [expiry_days, self.upload_days, noncurrent_days].into_iter().flatten();
        let is_date = |date: u64| date.is_multiple_of(DAY_SECONDS) && date / DAY_SECONDS <= DAYS_MAX.into();
        if self.id.len() > ID_BYTES_MAX || self.id.contains(char::is_control) {
            Err(format!("the ID of a rule has at most {ID_BYTES_MAX} bytes, without control characters"))
        } else if self.expiration.is_none() && self.upload_days.is_none() && self.noncurrent_days.is_none() {
            Err("a lifecycle rule needs an action, such as Expiration".into())
        } else if !all_days.all(|days| (1..=DAYS_MAX).contains(&days)) {
            Err(format!("the days in a lifecycle rule must be 1 to {DAYS_MAX}"))
        } else if matches!(self.expiration, Some(Expiration::Date(date)) if !is_date(date)) {
            Err("the date in a lifecycle rule must be a midnight in UTC, before the year 2969".into())
        } else if bytes_above.zip(*bytes_below).is_some_and(|(above, below)| above >= below) {
            Err("ObjectSizeGreaterThan must be less than ObjectSizeLessThan".into())
        } else if self.upload_days.is_some() && (!tags.is_empty() || bytes_above.or(*bytes_below).is_some()) {
            Err("a rule for unfinished uploads can select only by prefix".into())
        } else {
            Ok(())
        }
    }
}

impl fmt::Display for LifecycleRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ObjectFilter { prefix, tags, bytes_above, bytes_below } = &self.filter;
        write!(f, "{}*", prefix.escape_debug())?;
        tags.iter().try_for_each(|(key, value)| write!(f, ", tag {key}={value}"))?;
        bytes_above.iter().try_for_each(|bytes| write!(f, ", above {bytes} bytes"))?;
        bytes_below.iter().try_for_each(|bytes| write!(f, ", below {bytes} bytes"))?;
        let after = |days| format!("after {days} {}", if days == 1 { "day" } else { "days" });
        match self.expiration {
            Some(Expiration::Days(days)) => write!(f, ": objects expire {}", after(days))?,
            Some(Expiration::Date(date)) => {
                let midnight = std::time::UNIX_EPOCH + std::time::Duration::from_secs(date);
                write!(f, ": objects expire from {}", humantime::format_rfc3339_seconds(midnight))?;
            }
            Some(Expiration::DeleteMarkers(_)) | None => f.write_str(": objects stay")?,
        }
        if let Some(count) = self.versions_max() {
            write!(f, ", old versions expire except the newest {count}")?;
        } else if let Some(days) = self.noncurrent_days {
            write!(f, ", old versions expire {}", after(days))?;
            if let Some(count) = self.noncurrent_versions {
                write!(f, " except the newest {count}")?;
            }
        }
        self.upload_days.iter().try_for_each(|days| write!(f, ", uploads end {}", after(*days)))?;
        if self.is_enabled { Ok(()) } else { f.write_str(" (disabled)") }
    }
}

impl ObjectFilter {
    fn selects(&self, name: &[u8], bytes: u64, tags: &Tags) -> bool {
        name.starts_with(self.prefix.as_bytes())
            && self.bytes_above.is_none_or(|above| bytes > above)
            && self.bytes_below.is_none_or(|below| bytes < below)
            && self.tags.iter().all(|(key, value)| tags.get(key) == Some(value))
    }
}

/// Returns true for a character that makes a document of XML 1.0 ill-formed, even if it is escaped.
#[doc(hidden)]
#[must_use]
pub fn is_outside_of_xml(letter: char) -> bool {
    matches!(letter, ..' ' | '\u{fffe}' | '\u{ffff}') && !matches!(letter, '\t' | '\n' | '\r')
}

pub(super) fn midnight_after(time: u64, days: u32, day_seconds: u64) -> u64 {
    (time / day_seconds).saturating_add(u64::from(days) + 1).saturating_mul(day_seconds)
}

/// Returns the rules that select an object, and its labels. None selects the marker of the bucket.
pub(super) fn selecting<'a>(
    rules: impl Iterator<Item = &'a LifecycleRule>,
    object: &ListedKey,
) -> (Vec<&'a LifecycleRule>, ObjectLabels) {
    let labels = ObjectLabels::of(&Attributes::decode(&object.attributes).unwrap_or_default());
    let name = split_key(&object.key).map_or(&[][..], |(_, name)| name);
    let selects = |rule: &&LifecycleRule| {
        !name.is_empty() && rule.filter.selects(name, object.value_bytes, &labels.tags)
    };
    (rules.filter(selects).collect(), labels)
}

/// Returns the time at which an object expires, and the rule by which it does.
pub fn first_expiry<'a>(
    rules: impl Iterator<Item = &'a LifecycleRule>,
    object: &ListedKey,
    day_seconds: u64,
) -> Option<(u64, &'a LifecycleRule)> {
    let (rules, labels) = selecting(rules, object);
    // The age of a restored object begins anew.
    let since = object.written_at.max(labels.log_time.map(u64::from));
    let expiries = rules.into_iter().filter_map(|rule| Some((rule.expiry(since, day_seconds)?, rule)));
    expiries.min_by_key(|(time, _)| *time)
}

/// Returns a rule by which an object has expired.
pub fn due_rule<'a>(
    rules: impl Iterator<Item = &'a LifecycleRule>,
    object: &ListedKey,
    now: LifecycleTime,
) -> Option<&'a LifecycleRule> {
    let (rules, labels) = selecting(rules, object);
    let in_log = labels.log_time.map(u64::from).or(object.written_at);
    // A write time that is far ahead must not keep the object.
    let by_wall = object.written_at.min(in_log);
    rules.into_iter().find(|rule| {
        let is_due =
            |written_at, present| rule.expiry(written_at, now.day_seconds).is_some_and(|at| at <= present);
        is_due(by_wall, now.wall) && is_due(in_log, now.log)
    })
}

/// Checks new rules, and gives each a name and a time. A rule that was there `before` keeps its time.
pub(super) fn adopt(
    mut rules: Vec<LifecycleRule>,
    before: &[LifecycleRule],
    now: u64,
) -> Result<Vec<LifecycleRule>, String> {
    if rules.len() > RULES_MAX {
        return Err(format!("a bucket may have {RULES_MAX} lifecycle rules"));
    }
    let mut ids = BTreeSet::new();
    for rule in &rules {
        rule.check()?;
        // A rule from an earlier version must not block changes of the others.
        if rule.filter.prefix.contains(is_outside_of_xml)
            && before.iter().all(|old| old.filter != rule.filter)
        {
            return Err("the prefix of a lifecycle rule has a control character, which XML cannot show: use a shorter one".into());
        }
        if !rule.id.is_empty() && !ids.insert(rule.id.clone()) {
            return Err(format!("two lifecycle rules have the ID {:?}", rule.id));
        }
    }
    let mut free_ids = (1..).map(|number| format!("rule-{number}")).filter(|id| !ids.contains(id));
    for rule in &mut rules {
        if rule.id.is_empty() {
            rule.id = free_ids.next().unwrap_or_default();
        }
        let is_same = |old: &&LifecycleRule| {
            (old.is_enabled, &old.filter, old.expiration) == (rule.is_enabled, &rule.filter, rule.expiration)
        };
        rule.created_at = before.iter().find(is_same).map_or(now, |old| old.created_at);
    }
    Ok(rules)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(key: &'static str, written_at: Option<u64>, labels: ObjectLabels) -> ListedKey {
        ListedKey {
            key: key.into(),
            is_folder: false,
            revision: 1,
            value_bytes: 5,
            expires_at: None,
            written_at,
            attributes: labels.store_in(Attributes::new()).encode(),
        }
    }

    fn is_due(rule: &LifecycleRule, object: &ListedKey, wall: u64, log: u64) -> bool {
        due_rule([rule].into_iter(), object, LifecycleTime { wall, log, day_seconds: 100 }).is_some()
    }

    /// Catches: a clock that jumps, and so deletes objects early.
    #[test]
    fn object_is_due_when_both_clocks_say_so() {
        let rule = LifecycleRule::expiring("", 2);
        let plain = object("b/k", Some(199), ObjectLabels::default());
        let times = [(399, 9_000), (9_000, 399), (400, 400)];
        assert_eq!(times.map(|(wall, log)| is_due(&rule, &plain, wall, log)), [false, false, true]);
        let backdated =
            object("b/k", Some(199), ObjectLabels { log_time: Some(1_000), ..Default::default() });
        assert_eq!([1_299, 1_300].map(|now| is_due(&rule, &backdated, now, now)), [false, true]);
        let postdated = ListedKey { written_at: Some(9_000), ..backdated };
        assert_eq!([1_299, 1_300].map(|now| is_due(&rule, &postdated, now, now)), [false, true]);
    }

    /// Catches: all values of earlier versions go at once, or never, because a tool sets the same rule each day.
    #[test]
    fn age_without_a_write_time_counts_from_the_rule() {
        let first = adopt(vec![LifecycleRule::expiring("", 2)], &[], 1_000).unwrap();
        let again = adopt(vec![LifecycleRule::expiring("", 2)], &first, 1_250).unwrap();
        let old = object("b/k", None, ObjectLabels::default());
        assert_eq!([1_299, 1_300].map(|now| is_due(&again[0], &old, now, now)), [false, true]);
    }

    #[test]
    fn filter_needs_all_its_conditions() {
        let tags = |value: &str| Tags::from([("k".into(), value.into())]);
        let tagged = object("b/logs/1", Some(0), ObjectLabels { tags: tags("v"), ..Default::default() });
        let all = ObjectFilter {
            prefix: "logs/".into(),
            tags: tags("v"),
            bytes_above: Some(4),
            bytes_below: Some(6),
        };
        let selects = |filter, object| {
            is_due(&LifecycleRule { filter, ..LifecycleRule::expiring("", 1) }, object, 900, 900)
        };
        assert!(selects(all.clone(), &tagged));
        assert!(!selects(ObjectFilter { prefix: "b/".into(), ..all.clone() }, &tagged));
        assert!(!selects(ObjectFilter { tags: tags("w"), ..all.clone() }, &tagged));
        assert!(!selects(ObjectFilter { bytes_above: Some(5), ..all.clone() }, &tagged));
        assert!(!selects(ObjectFilter { bytes_below: Some(5), ..all }, &tagged));
        let marker = object("b/", Some(0), ObjectLabels::default());
        assert!(!selects(ObjectFilter::default(), &marker));
    }
}
