//! The XML of lifecycle rules.

use kv_api::buckets::{DAY_SECONDS, Expiration, LifecycleRule, ObjectFilter};

use super::conditions::{parse_iso_time, parse_time};
use super::error::{S3Code, S3Error};
use super::tags::{take_tags, write_tags};
use super::xml_reader::{XmlRecord, malformed, read_setting};
use super::xml_writer::XmlWriter;

pub(super) fn parse(document: &[u8]) -> Result<Vec<LifecycleRule>, S3Error> {
    let mut rules = Vec::new();
    read_setting(document, "LifecycleConfiguration", |record| {
        rules.push(parse_rule(record.into_group("Rule")?)?);
        Ok(())
    })?;
    if rules.is_empty() { Err(malformed("it has no Rule")) } else { Ok(rules) }
}

fn parse_rule(mut record: XmlRecord) -> Result<LifecycleRule, S3Error> {
    if let Some(mut transition) =
        record.take_group("Transition")?.or(record.take_group("NoncurrentVersionTransition")?)
    {
        // As everywhere, a request that is not valid gets 400 rather than 501.
        take_date(&mut transition)?;
        return Err(S3Error::unsupported(
            "transitions",
            "cold files move to object storage by themselves, see docs/cold.md",
        ));
    }
    let is_enabled = match record.take("Status").as_deref().map(str::trim) {
        Some("Enabled") => true,
        Some("Disabled") => false,
        _ => return Err(malformed("the Status of a rule must be Enabled or Disabled")),
    };
    let mut rule =
        LifecycleRule { id: record.take("ID").unwrap_or_default(), is_enabled, ..LifecycleRule::default() };
    rule.filter.prefix = record.take("Prefix").unwrap_or_default();
    if let Some(mut filter) = record.take_group("Filter")? {
        rule.has_filter_element = true;
        if let Some(all) = filter.take_group("And")? {
            add_conditions(all, &mut rule.filter)?;
        }
        add_conditions(filter, &mut rule.filter)?;
    }
    rule.expiration = record.take_group("Expiration")?.map(parse_expiration).transpose()?;
    if let Some(mut abort) = record.take_group("AbortIncompleteMultipartUpload")? {
        rule.upload_days = abort.take_number("DaysAfterInitiation")?;
        abort.check_is_used()?;
        if rule.upload_days.is_none() {
            return Err(malformed("an AbortIncompleteMultipartUpload needs DaysAfterInitiation"));
        }
    }
    if let Some(mut noncurrent) = record.take_group("NoncurrentVersionExpiration")? {
        rule.noncurrent_days = noncurrent.take_number("NoncurrentDays")?;
        rule.noncurrent_versions = noncurrent.take_number("NewerNoncurrentVersions")?;
        if rule.noncurrent_versions > Some(0) {
            // Stored rules that have a number and no days remove nothing, and must go on to do so.
            rule.noncurrent_days.get_or_insert(0);
        }
        noncurrent.check_is_used()?;
        if rule.noncurrent_days.is_none() {
            return Err(malformed(
                "a NoncurrentVersionExpiration needs NoncurrentDays or NewerNoncurrentVersions",
            ));
        }
    }
    record.check_is_used().map(|()| rule)
}

/// Refuses a condition that the filter has already: to drop either would delete more than was meant.
fn add_conditions(mut record: XmlRecord, filter: &mut ObjectFilter) -> Result<(), S3Error> {
    let twice = || malformed("a rule has a condition twice");
    if let Some(prefix) = record.take("Prefix").filter(|prefix| !prefix.is_empty())
        && !std::mem::replace(&mut filter.prefix, prefix).is_empty()
    {
        return Err(twice());
    }
    let bounds =
        [("ObjectSizeGreaterThan", &mut filter.bytes_above), ("ObjectSizeLessThan", &mut filter.bytes_below)];
    for (name, bound) in bounds {
        if record.take_number(name)?.is_some_and(|bytes| bound.replace(bytes).is_some()) {
            return Err(twice());
        }
    }
    take_tags(&mut record, &mut filter.tags)?;
    record.check_is_used()
}

fn take_date(record: &mut XmlRecord) -> Result<Option<u64>, S3Error> {
    let Some(text) = record.take("Date") else { return Ok(None) };
    let time = parse_time(text.trim()).or_else(|| parse_iso_time(text.trim())?.timestamp().try_into().ok());
    let why = "a Date must be a midnight in UTC, such as 2030-01-31T00:00:00Z";
    time.filter(|time| time.is_multiple_of(DAY_SECONDS))
        .map(Some)
        .ok_or_else(|| S3Code::InvalidArgument.because(why))
}

fn parse_expiration(mut record: XmlRecord) -> Result<Expiration, S3Error> {
    let date = take_date(&mut record)?;
    let markers =
        record.take("ExpiredObjectDeleteMarker").map(|text| text.trim().to_ascii_lowercase().parse());
    let markers =
        markers.transpose().map_err(|_| malformed("ExpiredObjectDeleteMarker must be true or false"))?;
    let expiration = match (record.take_number("Days")?, date, markers) {
        (Some(days), None, None | Some(false)) => Expiration::Days(days),
        (None, Some(date), None | Some(false)) => Expiration::Date(date),
        (None, None, Some(markers)) => Expiration::DeleteMarkers(markers),
        _ => return Err(malformed("an Expiration needs one of Days, Date and ExpiredObjectDeleteMarker")),
    };
    record.check_is_used().map(|()| expiration)
}

pub(super) fn document(rules: &[LifecycleRule]) -> XmlWriter {
    let mut xml = XmlWriter::new("LifecycleConfiguration");
    for rule in rules {
        xml.element("Rule", |xml| write_rule(xml, rule));
    }
    xml
}

fn write_rule(xml: &mut XmlWriter, rule: &LifecycleRule) {
    xml.field("ID", &rule.id).field("Status", if rule.is_enabled { "Enabled" } else { "Disabled" });
    if rule.has_filter_element {
        xml.element("Filter", |xml| write_filter(xml, &rule.filter));
    } else {
        xml.field("Prefix", &rule.filter.prefix);
    }
    if let Some(expiration) = rule.expiration {
        xml.element("Expiration", |xml| match expiration {
            Expiration::Days(days) => _ = xml.field("Days", days),
            Expiration::Date(date) => _ = xml.time("Date", date),
            Expiration::DeleteMarkers(markers) => _ = xml.field("ExpiredObjectDeleteMarker", markers),
        });
    }
    if let Some(days) = rule.upload_days {
        xml.element("AbortIncompleteMultipartUpload", |xml| _ = xml.field("DaysAfterInitiation", days));
    }
    if rule.noncurrent_days.or(rule.noncurrent_versions).is_some() {
        xml.element("NoncurrentVersionExpiration", |xml| {
            xml.optional("NoncurrentDays", rule.noncurrent_days.filter(|days| *days > 0));
            xml.optional("NewerNoncurrentVersions", rule.noncurrent_versions);
        });
    }
}

fn write_filter(xml: &mut XmlWriter, ObjectFilter { prefix, tags, bytes_above, bytes_below }: &ObjectFilter) {
    let others = tags.len() + bytes_above.iter().chain(bytes_below).count();
    let write = |xml: &mut XmlWriter| {
        xml.optional("Prefix", (!prefix.is_empty() || others == 0).then_some(prefix));
        write_tags(xml, tags);
        xml.optional("ObjectSizeGreaterThan", *bytes_above).optional("ObjectSizeLessThan", *bytes_below);
    };
    if others + usize::from(!prefix.is_empty()) > 1 {
        xml.element("And", write);
    } else {
        write(xml);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(filter: &str) -> Result<Vec<LifecycleRule>, S3Error> {
        let rule =
            format!("<Rule>{filter}<Status>Enabled</Status><Expiration><Days>3</Days></Expiration></Rule>");
        parse(format!("<LifecycleConfiguration>{rule}</LifecycleConfiguration>").as_bytes())
    }

    #[test]
    fn written_rules_are_read_as_they_were() {
        let tag = "<Tag><Key>k</Key><Value>v</Value></Tag>";
        let all = format!(
            "<Filter><And><Prefix>a</Prefix>{tag}<ObjectSizeLessThan>9</ObjectSizeLessThan></And></Filter>"
        );
        for filter in ["<Prefix>a</Prefix>", "<Filter/>", &format!("<Filter>{tag}</Filter>"), &all] {
            let parsed = rules(filter).unwrap();
            assert_eq!(parse(document(&parsed).finish().as_bytes()), Ok(parsed));
        }
    }

    /// Catches: a misspelt filter that deletes the whole bucket.
    #[test]
    fn filter_that_is_not_understood_is_refused() {
        for filter in [
            "<Filter>logs/</Filter>",
            "<Filter Prefix='logs/'/>",
            "<Filter><prefix>logs/</prefix></Filter>",
            "<Filters><Prefix>logs/</Prefix></Filters>",
            "<Filter><Prefix><Text>logs/</Text></Prefix></Filter>",
            "<Filter/><Filter><Prefix>logs/</Prefix></Filter>",
            "<Prefix>l</Prefix><Filter><Prefix>logs/</Prefix></Filter>",
            "<Filter><And><Or/></And></Filter>",
            "logs/",
        ] {
            assert!(rules(filter).is_err(), "{filter}");
        }
    }
}
