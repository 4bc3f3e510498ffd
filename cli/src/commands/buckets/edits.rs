//! Turns the options of `bucket set` into new settings. An option that would not do what it says is refused.

use kv_api::buckets::{
    BucketChange, BucketSettings, CorsRule, LifecycleRule, NamePattern, PublicGrant, PublicPolicy,
};

use crate::args::SetBucket;
use crate::exit::{Exit, Failure};

/// Headers that a page needs to upload in parts, and to read ranges.
const EXPOSED_HEADERS: [&str; 4] = ["ETag", "Content-Range", "Accept-Ranges", "x-amz-request-id"];
/// Time for which a browser remembers that its origin is allowed.
const MAX_AGE_SECONDS: u32 = 600;

/// Returns one change for each setting that the options name.
pub(super) fn changes(args: &SetBucket, before: &BucketSettings) -> Result<Vec<BucketChange>, Failure> {
    let mut changes = Vec::new();
    // First, because only it needs an administrator: a refusal then leaves all as it was.
    if args.quota.is_some() || args.no_quota {
        changes.push(BucketChange::Quota(args.quota));
    }
    if !args.public.is_empty() || !args.private.is_empty() {
        changes.push(BucketChange::Policy(PublicPolicy::text_of(&args.bucket.name, &grants(args, before)?)));
    }
    if !args.allow_origin.is_empty() || !args.remove_origin.is_empty() {
        changes.push(BucketChange::Cors(cors_rules(args, before.cors.clone())?));
    }
    if !args.expire.is_empty() || !args.keep.is_empty() {
        changes.push(BucketChange::Lifecycle(lifecycle_rules(args, before.lifecycle.clone())?));
    }
    Ok(changes)
}

fn grants(args: &SetBucket, before: &BucketSettings) -> Result<Vec<PublicGrant>, Failure> {
    let mut grants = before.policy.as_ref().map_or(&[][..], PublicPolicy::grants).to_vec();
    for prefix in &args.private {
        grants.retain(|grant| names_of(grant).is_none_or(|names| !names.text.starts_with(prefix)));
        // A list with an exact prefix also shows all longer names.
        let covers = |grant: &&PublicGrant| {
            names_of(grant).is_some_and(|names| {
                (names.is_prefix || matches!(grant, PublicGrant::List(_))) && prefix.starts_with(&names.text)
            })
        };
        if let Some(wider) = grants.iter().find(covers).and_then(names_of) {
            let why =
                format!("{prefix} would stay public, because {wider} is: give --private '{}'", wider.text);
            return Err(Failure::new(Exit::Refused, why));
        }
    }
    if grants == [PublicGrant::Locate] {
        grants.clear();
    }
    for names in args.public.iter().map(|prefix| NamePattern::starting_with(prefix)) {
        if args.listable {
            grants.extend([PublicGrant::List(names.clone()), PublicGrant::Locate]);
        }
        grants.push(PublicGrant::Read(names));
    }
    grants.sort();
    grants.dedup();
    Ok(grants)
}

fn names_of(grant: &PublicGrant) -> Option<&NamePattern> {
    match grant {
        PublicGrant::Read(names) | PublicGrant::List(names) => Some(names),
        PublicGrant::Locate => None,
    }
}

fn cors_rules(args: &SetBucket, mut rules: Vec<CorsRule>) -> Result<Vec<CorsRule>, Failure> {
    for origin in &args.remove_origin {
        if !rules.iter().any(|rule| rule.origins.contains(origin)) {
            return Err(Failure::new(
                Exit::NotFound,
                format!("no CORS rule names {origin}: see `kvadmin bucket show`"),
            ));
        }
        rules.iter_mut().for_each(|rule| rule.origins.retain(|allowed| allowed != origin));
    }
    rules.retain(|rule| !rule.origins.is_empty());
    for origin in &args.allow_origin {
        let rule = CorsRule {
            id: None,
            origins: vec![origin.clone()],
            methods: CorsRule::METHODS.map(String::from).into(),
            headers: vec!["*".into()],
            exposed_headers: EXPOSED_HEADERS.map(String::from).into(),
            max_age_seconds: Some(MAX_AGE_SECONDS),
        };
        // In front, because the first rule that matches counts.
        rules.retain(|other| *other != rule);
        rules.insert(0, rule);
    }
    Ok(rules)
}

fn lifecycle_rules(args: &SetBucket, mut rules: Vec<LifecycleRule>) -> Result<Vec<LifecycleRule>, Failure> {
    for prefix in &args.keep {
        if !rules.iter().any(|rule| rule.filter.prefix == *prefix) {
            let why = format!("no lifecycle rule has the prefix '{prefix}': see `kvadmin bucket show`");
            return Err(Failure::new(Exit::NotFound, why));
        }
        rules.retain(|rule| rule.filter.prefix != *prefix);
    }
    for prefix in &args.expire {
        let new = LifecycleRule::expiring(prefix, args.days.unwrap_or_default());
        match rules.iter_mut().find(|rule| rule.filter == new.filter && rule.deletes_objects()) {
            Some(rule) => {
                *rule = LifecycleRule { is_enabled: true, expiration: new.expiration, ..rule.clone() }
            }
            None => rules.push(new),
        }
    }
    for prefix in &args.keep {
        let deletes = |rule: &&LifecycleRule| {
            rule.is_enabled && rule.deletes_objects() && prefix.starts_with(&rule.filter.prefix)
        };
        if let Some(wider) = rules.iter().find(deletes) {
            let why = format!("another rule would still delete objects with the prefix '{prefix}': {wider}");
            return Err(Failure::new(Exit::Refused, why));
        }
    }
    Ok(rules)
}
