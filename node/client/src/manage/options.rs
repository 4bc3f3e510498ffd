//! Turns the options of a person into new settings. An option that would not do what it says is refused.

use kv_api::buckets::{
    BucketChange, BucketSettings, CorsRule, DefaultRetention, Expiration, LifecycleRule, NamePattern,
    ObjectFilter, ObjectOwnership, PublicAccessBlock, PublicGrant, PublicPolicy, RetentionLimit,
};

/// Headers that a page needs to upload in parts, and to read ranges.
const EXPOSED_HEADERS: [&str; 4] = ["ETag", "Content-Range", "Accept-Ranges", "x-amz-request-id"];
/// Time for which a browser remembers that its origin is allowed.
const MAX_AGE_SECONDS: u32 = 600;

/// Wanted changes of a bucket. Each field means what the option of `kvadmin bucket set` with its name does. Its
/// prefixes are parsed, so the empty one is the whole bucket.
#[derive(Clone, Debug, Default)]
#[expect(missing_docs, reason = "`kvadmin bucket set --help` describes them")]
pub struct WantedSettings {
    pub keep_versions: Option<KeepVersions>,
    pub object_lock: bool,
    pub retention_max: Option<RetentionLimit>,
    pub no_retention_max: bool,
    pub default_retention: Option<DefaultRetention>,
    pub no_default_retention: bool,
    pub public: Vec<String>,
    pub listable: bool,
    pub private: Vec<String>,
    pub allow_acls: bool,
    pub no_acls: bool,
    pub block_public: bool,
    pub no_block_public: bool,
    pub allow_origin: Vec<String>,
    pub remove_origin: Vec<String>,
    pub expire: Vec<String>,
    pub days: Option<u32>,
    pub keep: Vec<String>,
    pub quota: Option<u64>,
    pub no_quota: bool,
    pub unpin: bool,
}

impl WantedSettings {
    /// Returns true if no ACL is to have an effect any more.
    pub(super) fn ends_acls(&self) -> bool {
        self.no_acls || self.private.contains(&String::new()) && !self.allow_acls
    }
}

/// Time for which a bucket keeps old versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeepVersions {
    /// Old versions expire after so many days.
    Days(u32),
    /// They never expire.
    Forever,
    /// Versioning is suspended.
    Off,
}

/// Reason why a change is not even sent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EditRefusal {
    /// It breaks a rule or a limit.
    #[error("{0}")]
    Invalid(String),
    /// It would remove a setting that the bucket does not have.
    #[error("{0}")]
    Missing(String),
    /// Another setting would defeat it.
    #[error("{0}")]
    Conflict(String),
}

/// Returns one change for each setting that the options name.
///
/// # Errors
/// An option would not do what it says.
pub fn bucket_changes(
    args: &WantedSettings,
    bucket: &str,
    before: &BucketSettings,
) -> Result<Vec<BucketChange>, EditRefusal> {
    let mut changes = Vec::new();
    if args.quota.is_some() || args.no_quota {
        changes.push(BucketChange::Quota(args.quota));
    }
    if !args.public.is_empty() || !args.private.is_empty() {
        changes.push(BucketChange::Policy(PublicPolicy::text_of(bucket, &grants(args, before)?)));
    }
    changes.extend(access(args, bucket, before)?);
    if !args.allow_origin.is_empty() || !args.remove_origin.is_empty() {
        changes.push(BucketChange::Cors(cors_rules(args, before.cors.clone())?));
    }
    let mut rules = None;
    if !args.expire.is_empty() || !args.keep.is_empty() {
        rules = Some(lifecycle_rules(args, before.lifecycle.clone())?);
    }
    match args.keep_versions {
        None => {}
        // A bucket without versioning would get delete markers from a suspension.
        Some(KeepVersions::Off) => changes.extend(before.versioning.map(|_| BucketChange::Versioning(false))),
        Some(time) => {
            let days = if let KeepVersions::Days(days) = time { Some(days) } else { None };
            rules = Some(keeping_versions(days, rules.unwrap_or_else(|| before.lifecycle.clone()))?);
            changes.push(BucketChange::Versioning(true));
        }
    }
    // Even the same rules would lose the spelling that Terraform compares.
    changes.extend(rules.filter(|rules| *rules != before.lifecycle).map(BucketChange::Lifecycle));
    changes.extend(object_lock(args, before)?);
    if args.retention_max.is_some() || args.no_retention_max && before.retention_max.is_some() {
        changes.push(BucketChange::RetentionMax(args.retention_max));
    }
    // Last, because the changes above pin.
    changes.extend(args.unpin.then_some(BucketChange::Unpin));
    Ok(changes)
}

/// Returns the changes of the ownership controls and of the block. Refuses to open what the block would keep closed.
fn access(
    args: &WantedSettings,
    bucket: &str,
    before: &BucketSettings,
) -> Result<Vec<BucketChange>, EditRefusal> {
    let block = if args.no_block_public { PublicAccessBlock::default() } else { before.extras.blocked() };
    let is_like_acl = args.listable && args.public.contains(&String::new());
    let blocks_policy =
        block.block_public_policy || block.restrict_public_buckets || block.ignore_public_acls && is_like_acl;
    let refusal = |what| EditRefusal::Conflict(PublicAccessBlock::refusal(bucket, what));
    if !args.public.is_empty() && blocks_policy {
        return Err(refusal("a public policy"));
    }
    if args.allow_acls && (block.block_public_acls || block.ignore_public_acls) {
        return Err(refusal("public ACLs"));
    }
    let mut changes = Vec::new();
    let allows_acls = before.extras.allows_acls();
    if args.allow_acls && !allows_acls || args.ends_acls() && allows_acls {
        changes
            .push(BucketChange::Ownership(args.allow_acls.then_some(ObjectOwnership::BucketOwnerPreferred)));
    }
    if before.extras.is_listable && args.ends_acls() {
        changes.push(BucketChange::PublicAcl(false));
    } else if before.extras.is_listable && !args.private.is_empty() {
        let why = "the ACL of the bucket would still let everyone list these objects: add --no-acls";
        return Err(EditRefusal::Conflict(why.into()));
    }
    if args.block_public || args.no_block_public && before.extras.block.is_some() {
        changes.push(BucketChange::PublicBlock(args.block_public.then_some(PublicAccessBlock::ALL)));
    }
    Ok(changes)
}

/// Object lock cannot be turned off, so only `--object-lock` turns it on.
fn object_lock(args: &WantedSettings, before: &BucketSettings) -> Result<Option<BucketChange>, EditRefusal> {
    if !args.object_lock && !before.versioning.is_some_and(|it| it.has_locks) {
        let why =
            "a default retention needs object lock, which cannot be turned off again: add --object-lock";
        return if args.default_retention.is_some() {
            Err(EditRefusal::Invalid(why.into()))
        } else {
            Ok(None)
        };
    }
    let is_named = args.object_lock || args.default_retention.is_some() || args.no_default_retention;
    let former = before.versioning.and_then(|it| it.default_retention).filter(|_| !args.no_default_retention);
    Ok(is_named.then_some(BucketChange::ObjectLock(args.default_retention.or(former))))
}

/// Returns the rules by which all old versions stay for these days; `None`: for ever.
fn keeping_versions(
    days: Option<u32>,
    mut rules: Vec<LifecycleRule>,
) -> Result<Vec<LifecycleRule>, EditRefusal> {
    let is_general = |rule: &LifecycleRule| {
        rule.is_enabled && rule.noncurrent_days.is_some() && rule.filter == ObjectFilter::default()
    };
    if !rules.iter().any(is_general) {
        rules.extend(days.map(LifecycleRule::keeping_versions));
    }
    for rule in rules.iter_mut().filter(|rule| is_general(rule)) {
        rule.noncurrent_days = days;
        if days.is_none() {
            rule.noncurrent_versions = None;
            rule.expiration = rule.expiration.filter(|_| rule.deletes_objects());
        }
    }
    rules.retain(has_action);
    let is_sooner = |own| days.is_none_or(|days| own < days);
    if let Some(other) =
        rules.iter().find(|rule| rule.is_enabled && rule.noncurrent_days.is_some_and(is_sooner))
    {
        let why = format!(
            "another rule would remove old versions sooner, so change it with an S3 client first, after --unpin if \
             versioning is pinned: {other}"
        );
        return Err(EditRefusal::Conflict(why));
    }
    Ok(rules)
}

fn has_action(rule: &LifecycleRule) -> bool {
    rule.upload_days.or(rule.noncurrent_days).is_some() || rule.expiration.is_some()
}

fn grants(args: &WantedSettings, before: &BucketSettings) -> Result<Vec<PublicGrant>, EditRefusal> {
    let mut grants = before.policy.as_ref().map_or(&[][..], PublicPolicy::grants).to_vec();
    for prefix in &args.private {
        let is_affected = |grant: &PublicGrant| is_within(grant, prefix) || covers(grant, prefix);
        if !before.policy.iter().flat_map(PublicPolicy::grants).any(is_affected)
            && !args.public.iter().any(|new| prefix.starts_with(new))
            && !(args.ends_acls() && (before.extras.allows_acls() || before.extras.is_listable))
        {
            let why = format!(
                "nothing that matches '{prefix}*' is public in this bucket{}: see `kvadmin bucket show`",
                if before.honours_acls() { ", except by its ACL, which --no-acls ends" } else { "" }
            );
            return Err(EditRefusal::Missing(why));
        }
        grants.retain(|grant| !is_within(grant, prefix));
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
    for prefix in &args.private {
        if let Some(wider) = grants.iter().find(|grant| covers(grant, prefix)).and_then(names_of) {
            let why =
                format!("{prefix} would be public, because {wider} is: make only narrower prefixes public");
            return Err(EditRefusal::Conflict(why));
        }
    }
    grants.sort();
    grants.dedup();
    Ok(grants)
}

fn is_within(grant: &PublicGrant, prefix: &str) -> bool {
    names_of(grant).is_some_and(|names| names.text.starts_with(prefix))
}

fn covers(grant: &PublicGrant, prefix: &str) -> bool {
    // A list with an exact prefix also shows all longer names.
    let is_list = matches!(grant, PublicGrant::List(_));
    names_of(grant).is_some_and(|names| (names.is_prefix || is_list) && prefix.starts_with(&names.text))
}

fn names_of(grant: &PublicGrant) -> Option<&NamePattern> {
    match grant {
        PublicGrant::Read(names) | PublicGrant::List(names) => Some(names),
        PublicGrant::Locate => None,
    }
}

fn cors_rules(args: &WantedSettings, mut rules: Vec<CorsRule>) -> Result<Vec<CorsRule>, EditRefusal> {
    for origin in &args.remove_origin {
        if !rules.iter().flat_map(|rule| &rule.origins).any(|allowed| is_same_origin(allowed, origin)) {
            return Err(EditRefusal::Missing(format!(
                "no CORS rule names {origin}: see `kvadmin bucket show`"
            )));
        }
        rules.iter_mut().for_each(|rule| rule.origins.retain(|allowed| !is_same_origin(allowed, origin)));
    }
    rules.retain(|rule| !rule.origins.is_empty());
    for origin in &args.allow_origin {
        allow_origin(origin, &mut rules);
    }
    Ok(rules)
}

fn is_same_origin(first: &str, second: &str) -> bool {
    CorsRule::plain_origin(first).eq_ignore_ascii_case(CorsRule::plain_origin(second))
}

/// Adds a rule for all requests of an origin. Only the first rule that matches counts, so the new one takes over the
/// exposed headers and the time of those that it hides.
fn allow_origin(origin: &str, rules: &mut Vec<CorsRule>) {
    let is_narrower = |other: &String| CorsRule::covers(origin, other) && !is_same_origin(origin, other);
    let at = rules.iter().rposition(|rule| rule.origins.iter().any(is_narrower)).map_or(0, |last| last + 1);
    let hidden =
        rules.iter().skip(at).filter(|rule| rule.origins.iter().any(|it| CorsRule::covers(it, origin)));
    let mut exposed_headers = Vec::from(EXPOSED_HEADERS.map(String::from));
    for header in hidden.clone().flat_map(|rule| &rule.exposed_headers) {
        if !exposed_headers.iter().any(|known| known.eq_ignore_ascii_case(header)) {
            exposed_headers.push(header.clone());
        }
    }
    let rule = CorsRule {
        id: None,
        origins: vec![origin.into()],
        methods: CorsRule::METHODS.map(String::from).into(),
        headers: vec!["*".into()],
        exposed_headers,
        max_age_seconds: hidden.filter_map(|rule| rule.max_age_seconds).chain([MAX_AGE_SECONDS]).next(),
    };
    let later = rules.split_off(at);
    rules.push(rule.clone());
    rules.extend(later.into_iter().filter(|other| *other != rule));
}

fn lifecycle_rules(
    args: &WantedSettings,
    mut rules: Vec<LifecycleRule>,
) -> Result<Vec<LifecycleRule>, EditRefusal> {
    let is_within =
        |rule: &LifecycleRule, prefix: &str| rule.deletes_objects() && rule.filter.prefix.starts_with(prefix);
    if let Some(prefix) = args.keep.iter().find(|prefix| !rules.iter().any(|rule| is_within(rule, prefix))) {
        let why =
            format!("no rule for expiry has a prefix that matches '{prefix}*': see `kvadmin bucket show`");
        return Err(EditRefusal::Missing(why));
    }
    for rule in &mut rules {
        if args.keep.iter().any(|prefix| is_within(rule, prefix)) {
            rule.expiration = None;
        }
    }
    rules.retain(has_action);
    let days = args.days.unwrap_or_default();
    for prefix in &args.expire {
        let new = LifecycleRule::expiring(prefix, days);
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
            return Err(EditRefusal::Conflict(why));
        }
    }
    for prefix in &args.expire {
        if let Some(wider) = rules.iter().find(|rule| deletes_sooner(rule, prefix, days)) {
            let why =
                format!("another rule would delete all objects with the prefix '{prefix}' sooner: {wider}");
            return Err(EditRefusal::Conflict(why));
        }
    }
    Ok(rules)
}

/// Returns true if the rule deletes all objects with a prefix after fewer days.
fn deletes_sooner(rule: &LifecycleRule, prefix: &str, days: u32) -> bool {
    let by_prefix = ObjectFilter { prefix: rule.filter.prefix.clone(), ..ObjectFilter::default() };
    rule.is_enabled
        && rule.filter == by_prefix
        && prefix.starts_with(&by_prefix.prefix)
        && matches!(rule.expiration, Some(Expiration::Days(own)) if own < days)
}
