//! Pins: the versioning of a bucket and its block of public access hold against writers, unless a writer has set them up. So a
//! stolen key cannot undo what an administrator has set, and a tool such as Terraform can still destroy its own bucket.
//!
//! | event | the setting is |
//! |---|---|
//! | a writer turns it on | unpinned |
//! | an administrator sets it, even to its present value | pinned |
//! | an administrator sends [`BucketChange::Unpin`](super::BucketChange::Unpin) | unpinned |
//! | its record is lost, or has the first format | pinned |

use serde::{Deserialize, Serialize};

use super::{BucketSettings, LifecycleRule, PublicAccessBlock, Versioning};

/// Protections of a bucket that writers may weaken. A flag is false while its setting is off.
///
/// This is also a stored form: its fields and their order are fixed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unpinned {
    /// The versions, versioning itself, object lock, and the rules for old versions.
    pub versioning: bool,
    /// The flags of the block of public access.
    pub block: bool,
}

impl BucketSettings {
    /// Returns true if only administrators may destroy versions, or change how they are kept. Suspended versioning counts,
    /// because the bucket still has its old versions.
    #[must_use]
    pub fn pins_versioning(&self) -> bool {
        self.versioning.is_some() && !self.extras.unpinned.versioning
    }

    /// Returns true if only administrators may clear a flag of the block of public access.
    #[must_use]
    pub fn pins_block(&self) -> bool {
        self.has_block() && !self.extras.unpinned.block
    }

    /// Returns these settings as the result of a writer's edit of `before`. Compares states, because many changes can weaken.
    ///
    /// # Errors
    /// The action that a pin forbids, such as `suspend versioning`.
    pub fn edited_by_writer(mut self, before: &Self) -> Result<Self, &'static str> {
        if before.pins_versioning() {
            self.check_versioning(before)?;
        }
        let mut flags = [before, &self].map(|settings| settings.extras.blocked());
        let [old, new] = flags.each_mut().map(PublicAccessBlock::flags);
        if before.pins_block() && old.into_iter().zip(new).any(|((_, old), (_, new))| *old && !*new) {
            return Err("weaken the block of public access");
        }
        self.unpin(!before.pins_versioning(), !before.pins_block());
        Ok(self)
    }

    pub(super) fn unpin(&mut self, versioning: bool, block: bool) {
        self.extras.unpinned = Unpinned {
            versioning: versioning && self.versioning.is_some(),
            block: block && self.has_block(),
        };
    }

    fn has_block(&self) -> bool {
        self.extras.blocked() != PublicAccessBlock::default()
    }

    fn check_versioning(&self, before: &Self) -> Result<(), &'static str> {
        let (Some(old), Some(new)) = (before.versioning, self.versioning) else {
            return Err("delete the bucket");
        };
        let lock_of = |versioning: Versioning| (versioning.has_locks, versioning.default_retention);
        if new.is_suspended && !old.is_suspended {
            Err("suspend versioning")
        } else if lock_of(new) != lock_of(old) {
            Err("change object lock")
        } else if !self.has_version_rules_of(before) || !before.has_version_rules_of(self) {
            Err("change the lifecycle rules for old versions")
        } else {
            Ok(())
        }
    }

    /// Returns true if each rule by which `other` removes old versions has a rule with the same effect here.
    fn has_version_rules_of(&self, other: &Self) -> bool {
        let limits = |rule: &LifecycleRule| (rule.is_enabled, rule.noncurrent_days, rule.noncurrent_versions);
        let is_here = |rule: &LifecycleRule| {
            self.lifecycle.iter().any(|own| limits(own) == limits(rule) && own.filter == rule.filter)
        };
        other.lifecycle.iter().filter(|rule| rule.is_enabled && rule.noncurrent_days.is_some()).all(is_here)
    }
}

#[cfg(test)]
mod tests {
    use super::super::BucketChange::{self, *};
    use super::super::BucketEdit;
    use super::*;

    fn by_administrator(before: &BucketSettings, changes: &[BucketChange]) -> BucketSettings {
        BucketEdit::from(changes.to_vec()).apply("b", before, 1).unwrap()
    }

    fn by_writer(before: &BucketSettings, changes: &[BucketChange]) -> Result<BucketSettings, &'static str> {
        by_administrator(before, changes).edited_by_writer(before)
    }

    fn keeping(days: u32) -> BucketChange {
        Lifecycle(vec![LifecycleRule::keeping_versions(days)])
    }

    fn protections() -> [BucketChange; 3] {
        [BucketChange::Versioning(true), keeping(30), PublicBlock(Some(PublicAccessBlock::ALL))]
    }

    fn weakenings() -> [BucketChange; 8] {
        let narrower = PublicAccessBlock { ignore_public_acls: false, ..PublicAccessBlock::ALL };
        [
            BucketChange::Versioning(false),
            ObjectLock(None),
            keeping(1),
            Lifecycle(vec![]),
            PublicBlock(Some(narrower)),
            PublicBlock(None),
            Reset,
            Delete,
        ]
    }

    /// Catches: a change that weakens a pinned setting; a repeated setting that hands it to the writer.
    #[test]
    fn writer_cannot_weaken_what_an_administrator_has_set() {
        let pinned = by_administrator(&BucketSettings::default(), &protections());
        assert_eq!(by_writer(&pinned, &protections()).as_ref(), Ok(&pinned));
        assert_eq!(by_writer(&pinned, &[Unpin]).as_ref(), Ok(&pinned));
        for change in weakenings() {
            assert!(by_writer(&pinned, std::slice::from_ref(&change)).is_err(), "{change}");
        }
        let more = vec![LifecycleRule::expiring("logs/", 1), LifecycleRule::keeping_versions(30)];
        assert!(by_writer(&pinned, &[Lifecycle(more)]).unwrap().pins_versioning());
        let suspended = by_administrator(&pinned, &[BucketChange::Versioning(false)]);
        assert!(by_writer(&suspended, &[BucketChange::Versioning(true)]).unwrap().pins_versioning());
    }

    #[test]
    fn writer_keeps_its_own_settings_until_an_administrator_sets_them() {
        let own = by_writer(&BucketSettings::default(), &protections()).unwrap();
        let unpinned = by_administrator(&by_administrator(&own, &protections()), &[Unpin]);
        for change in weakenings() {
            assert!(
                [&own, &unpinned].iter().all(|it| by_writer(it, std::slice::from_ref(&change)).is_ok()),
                "{change}"
            );
        }
        assert_eq!(by_writer(&own, &[Delete]), Ok(BucketSettings::default()));
        let pins = |changes: &[BucketChange]| {
            let after = by_administrator(&own, changes);
            (after.pins_versioning(), after.pins_block())
        };
        assert_eq!(pins(&[Quota(Some(1))]), (false, false));
        assert_eq!(pins(&[BucketChange::Versioning(true)]), (true, false));
        assert_eq!(pins(&[ObjectLock(None)]), (true, false));
        assert_eq!(pins(&[PublicBlock(Some(PublicAccessBlock::ALL))]), (false, true));
    }
}
