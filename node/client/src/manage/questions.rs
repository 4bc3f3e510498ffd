//! Changes of a bucket that may publish or delete other objects than the person means, and so need a confirmation.

use kv_api::buckets::LifecycleRule;

use super::{WantedSettings, misplaced_prefix};
use crate::BucketStatus;

/// Something to confirm before a change.
#[derive(Clone, Debug)]
pub struct BucketQuestion {
    /// The fact that the person may have missed.
    pub reason: String,
    /// End of the question "Do you want to ...?".
    pub action: &'static str,
}

/// Returns the questions that these options raise.
#[must_use]
pub fn bucket_questions(before: &BucketStatus, options: &WantedSettings) -> Vec<BucketQuestion> {
    let prefixes = options.public.iter().chain(&options.expire);
    let misplaced = prefixes.filter_map(|prefix| misplaced_prefix(&before.name, prefix));
    let mut questions =
        Vec::from_iter(misplaced.map(|reason| BucketQuestion { reason, action: "use this prefix as it is" }));
    let extras = &before.settings.extras;
    let keeps_acls = before.settings.honours_acls() && !options.ends_acls() && !options.block_public;
    if !options.private.is_empty() && keeps_acls && !options.allow_acls {
        questions.push(BucketQuestion {
            reason: "the bucket allows ACLs, so objects with the ACL public-read stay public until ACLs are turned off".into(),
            action: "leave these objects public",
        });
    }
    if options.allow_acls && !extras.allows_acls() && extras.seal.is_some() {
        questions.push(BucketQuestion {
            reason: "the bucket has allowed ACLs before, and objects that got the ACL public-read then still have it".into(),
            action: "make these objects public again",
        });
    }
    // `--keep-versions` refuses such a rule.
    let pins = options.object_lock && options.keep_versions.is_none() && !before.settings.pins_versioning();
    let can_be_steered = |rule: &&LifecycleRule| {
        rule.noncurrent_days.is_some() && (rule.versions_max().is_some() || !rule.filter.tags.is_empty())
    };
    questions.extend(before.settings.active_rules().filter(|_| pins).find(can_be_steered).map(|rule| {
        BucketQuestion {
            reason: format!(
                "writers can destroy unlocked versions early by this rule, and the pin would keep it: {rule}"
            ),
            action: "keep this rule",
        }
    }));
    questions
}
