//! Gets and puts the lifecycle rules of a bucket, in XML.

use axum::http::HeaderName;
use axum::response::Response;
use kv_api::buckets::{BucketChange, BucketSettings, DAY_SECONDS, Expiration, LifecycleRule, ObjectFilter};
use kv_client::Error;

use super::call::S3Call;
use super::conditions::{parse_iso_time, parse_time};
use super::error::{S3Code, S3Error};
use super::lifecycle_spelling::{LifecycleSpelling, MINIMUM_SIZE, RuleSpelling};
use super::settings;
use super::tags::{take_tags, write_tags};
use super::xml_reader::{XmlRecord, malformed, read_setting};
use super::xml_writer::XmlWriter;
use crate::reply::set;

/// Returns `None` if the bucket has no rules.
pub(super) fn get(call: &S3Call, settings: &BucketSettings) -> Option<Result<Response, S3Error>> {
    let spelling = LifecycleSpelling::decode(&settings.extras.lifecycle_spelling);
    let xml = (!settings.lifecycle.is_empty()).then(|| document(&settings.lifecycle, &spelling))?;
    Some(xml.into_long_response(&call.answer).map(|response| with_minimum_size(response, &spelling)))
}

pub(super) async fn put(call: &S3Call, document: &[u8]) -> Result<Response, S3Error> {
    let (rules, spelling) = parse(document, call.request.header(MINIMUM_SIZE))?;
    let rules = BucketChange::Lifecycle(rules);
    if let Some(encoded) = spelling.encode() {
        match settings::try_change(call, vec![rules.clone(), BucketChange::LifecycleSpelling(encoded)]).await
        {
            // The rules do without a spelling that is too long. If they are invalid themselves, the second change says so.
            Err(Error::Invalid(_)) => {}
            changed => return Ok(changed.map(|()| with_minimum_size(Response::default(), &spelling))?),
        }
    }
    settings::change(call, rules).await?;
    Ok(with_minimum_size(Response::default(), &LifecycleSpelling::default()))
}

fn with_minimum_size(mut response: Response, spelling: &LifecycleSpelling) -> Response {
    set(&mut response, HeaderName::from_static(MINIMUM_SIZE), spelling.minimum_size());
    response
}

/// `minimum_size`: the header [`MINIMUM_SIZE`].
pub(super) fn parse(
    document: &[u8],
    minimum_size: Option<&str>,
) -> Result<(Vec<LifecycleRule>, LifecycleSpelling), S3Error> {
    let mut rules = Vec::new();
    let mut spellings = Vec::new();
    read_setting(document, "LifecycleConfiguration", |record| {
        let mut spelling = RuleSpelling::default();
        rules.push(parse_rule(record.into_group("Rule")?, &mut spelling)?);
        spellings.push(spelling);
        Ok(())
    })?;
    if rules.is_empty() {
        return Err(malformed("it has no Rule"));
    }
    LifecycleSpelling::new(&rules, spellings, minimum_size).map(|spelling| (rules, spelling))
}

fn parse_rule(mut record: XmlRecord, spelling: &mut RuleSpelling) -> Result<LifecycleRule, S3Error> {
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
    let old_prefix = record.take("Prefix");
    spelling.has_prefix = old_prefix.is_some();
    rule.filter.prefix = old_prefix.unwrap_or_default();
    if let Some(mut filter) = record.take_group("Filter")? {
        rule.has_filter_element = true;
        if let Some(all) = filter.take_group("And")? {
            spelling.has_and = true;
            add_conditions(all, &mut rule.filter, spelling)?;
        }
        add_conditions(filter, &mut rule.filter, spelling)?;
    }
    rule.expiration =
        record.take_group("Expiration")?.map(|it| parse_expiration(it, spelling)).transpose()?;
    if let Some(mut abort) = record.take_group("AbortIncompleteMultipartUpload")? {
        rule.upload_days = abort.take_number("DaysAfterInitiation")?;
        abort.check_is_used()?;
        if rule.upload_days.is_none() {
            return Err(malformed("an AbortIncompleteMultipartUpload needs DaysAfterInitiation"));
        }
    }
    if let Some(mut noncurrent) = record.take_group("NoncurrentVersionExpiration")? {
        rule.noncurrent_days = noncurrent.take_number("NoncurrentDays")?;
        spelling.has_zero_days = rule.noncurrent_days == Some(0);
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
fn add_conditions(
    mut record: XmlRecord,
    filter: &mut ObjectFilter,
    spelling: &mut RuleSpelling,
) -> Result<(), S3Error> {
    let twice = || malformed("a rule has a condition twice");
    if let Some(prefix) =
        record.take("Prefix").inspect(|_| spelling.has_prefix = true).filter(|prefix| !prefix.is_empty())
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
    let keys = take_tags(&mut record, &mut filter.tags)?;
    if !keys.is_empty() {
        spelling.set_tag_order(&keys);
    }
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

fn parse_expiration(mut record: XmlRecord, spelling: &mut RuleSpelling) -> Result<Expiration, S3Error> {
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
    spelling.has_false_marker = markers.is_some() && !matches!(expiration, Expiration::DeleteMarkers(_));
    record.check_is_used().map(|()| expiration)
}

pub(super) fn document(rules: &[LifecycleRule], spelling: &LifecycleSpelling) -> XmlWriter {
    let mut xml = XmlWriter::new("LifecycleConfiguration");
    for (index, rule) in rules.iter().enumerate() {
        xml.element("Rule", |xml| write_rule(xml, rule, &spelling.of_rule(index, rule)));
    }
    xml
}

fn write_rule(xml: &mut XmlWriter, rule: &LifecycleRule, spelling: &RuleSpelling) {
    xml.field("ID", &rule.id).field("Status", if rule.is_enabled { "Enabled" } else { "Disabled" });
    let conditions = |xml: &mut XmlWriter| write_conditions(xml, &rule.filter, spelling);
    match (rule.has_filter_element, spelling.has_and) {
        (true, true) => _ = xml.element("Filter", |xml| _ = xml.element("And", conditions)),
        (true, false) => _ = xml.element("Filter", conditions),
        (false, _) => conditions(xml),
    }
    if let Some(expiration) = rule.expiration {
        xml.element("Expiration", |xml| {
            let false_marker = spelling.has_false_marker.then_some(false);
            let (xml, markers) = match expiration {
                Expiration::Days(days) => (xml.field("Days", days), false_marker),
                Expiration::Date(date) => (xml.time("Date", date), false_marker),
                Expiration::DeleteMarkers(markers) => (xml, Some(markers)),
            };
            xml.optional("ExpiredObjectDeleteMarker", markers);
        });
    }
    if let Some(days) = rule.upload_days {
        xml.element("AbortIncompleteMultipartUpload", |xml| _ = xml.field("DaysAfterInitiation", days));
    }
    if rule.noncurrent_days.or(rule.noncurrent_versions).is_some() {
        xml.element("NoncurrentVersionExpiration", |xml| {
            xml.optional(
                "NoncurrentDays",
                rule.noncurrent_days.filter(|days| *days > 0 || spelling.has_zero_days),
            );
            xml.optional("NewerNoncurrentVersions", rule.noncurrent_versions);
        });
    }
}

fn write_conditions(xml: &mut XmlWriter, filter: &ObjectFilter, spelling: &RuleSpelling) {
    let ObjectFilter { prefix, tags, bytes_above, bytes_below } = filter;
    xml.optional("Prefix", (spelling.has_prefix || !prefix.is_empty()).then_some(prefix));
    write_tags(xml, spelling.ordered(tags));
    xml.optional("ObjectSizeGreaterThan", *bytes_above).optional("ObjectSizeLessThan", *bytes_below);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(filter: &str) -> Result<Vec<LifecycleRule>, S3Error> {
        let rule =
            format!("<Rule>{filter}<Status>Enabled</Status><Expiration><Days>3</Days></Expiration></Rule>");
        Ok(parse(format!("<LifecycleConfiguration>{rule}</LifecycleConfiguration>").as_bytes(), None)?.0)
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
