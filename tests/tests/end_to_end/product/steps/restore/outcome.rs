//! The promises of a restore of some keys. It may choose new ids and add markers, so these checks predict no whole history.

use kv_tests::ProcessResult;

use super::KeyRestore;
use crate::product::rules::{KeyChange, Rule, ensure};
use crate::product::site::Site;
use crate::product::state::{Contents, History, Model, Version, Versioning, bucket_of, is_as_strong};

/// Exit code if the backup has none of the keys.
const NOT_FOUND: i32 = 4;

/// The restore of one key.
struct RestoredKey<'a> {
    restore: &'a KeyRestore<'a>,
    change: KeyChange<'a>,
    /// The versions in the backup.
    saved: &'a History,
    versioning: Versioning,
    /// True if equal ids mean equal versions in the backup and in the store.
    has_same_ids: bool,
    /// True if a client has written the key meanwhile.
    is_busy: bool,
}

impl KeyRestore<'_> {
    /// Checks the store and the exit code after the restore, and adopts the result.
    pub fn check(&self, site: &mut Site, ended: &ProcessResult) {
        let saved = &self.backup.model;
        let mut before: Model = site.model.clone();
        // A key that neither side has any more must be checked, too.
        saved.contents.0.keys().for_each(|key| _ = before.contents.of_mut(key));
        let found = site.doors().contents();
        expect_labels(&mut before, saved, &found);
        let mut may_fail = false;
        for change in before.contents.changes(&found) {
            if !self.keys.contains(change.key.as_bytes()) {
                change.ensure_none();
                continue;
            }
            let is_doubted = before.doubted.contains(change.key) || saved.doubted.contains(change.key);
            let key = RestoredKey {
                restore: self,
                change,
                saved: saved.contents.of(change.key),
                versioning: before.versioning_of(change.key),
                has_same_ids: !self.is_foreign && !is_doubted,
                is_busy: site.busy_key.as_deref() == Some(change.key),
            };
            key.check(ended.is_success());
            may_fail |= key.may_fail();
        }
        let is_empty = saved.contents.versions("").all(|(key, _)| !self.keys.contains(key.as_bytes()));
        let may_find_nothing = is_empty || self.is_current_only;
        let is_right = match ended.code {
            Some(0) => true,
            Some(NOT_FOUND) => may_find_nothing,
            code => code == Some(1) && may_fail,
        };
        ensure!(Rule::ExitCode, is_right, "the restore has failed without a reason: {ended:?}");
        site.model.doubted.extend(saved.doubted.iter().cloned());
        site.adopt(found.clone());
        for change in before.contents.changes(&found).filter(|change| !change.before.matches(change.after)) {
            *site.model.restores.entry(change.key.to_owned()).or_default() += 1;
            site.check_versions(change.key);
        }
    }

    pub(super) fn had_versions(&self, bucket: &str) -> bool {
        self.backup.model.versioning[bucket] != Versioning::Off
    }
}

/// A value that has lost its label in a repair is still the same version when the restore has given that back.
fn expect_labels(before: &mut Model, saved: &Model, found: &Contents) {
    for (key, history) in before.contents.0.iter_mut().filter(|(key, _)| before.doubted.contains(*key)) {
        for version in &mut history.0 {
            let is_stripped = version.content.as_ref().is_some_and(|content| content.label.is_none());
            let former =
                saved.contents.of(key).find(version.id).filter(|former| former.bytes() == version.bytes());
            if let Some(former) =
                former.filter(|former| is_stripped && found.of(key).values().any(|it| former.is(it)))
            {
                version.content.clone_from(&former.content);
                version.is_null &= former.is_null;
            }
        }
    }
}

impl RestoredKey<'_> {
    fn check(&self, is_success: bool) {
        let Self { change, saved, .. } = *self;
        let may_replace_null = self.versioning != Versioning::On;
        change.ensure_kept(|version| {
            may_replace_null && version.is_null && version.is_current && self.replaces()
        });
        let is_known = |found: &Version| {
            saved.values().chain(change.before.values()).any(|it| it.content == found.content)
        };
        ensure!(Rule::Agreement, change.after.values().all(is_known), "a value that {saved} lacks: {change}");
        if !self.is_busy && !self.restore.mends {
            self.check_current(is_success);
            self.check_versions(is_success);
        } else if !self.replaces() {
            change.ensure_same_current();
        }
    }

    /// Returns true if the value of the backup must take the place of a current one.
    fn replaces(&self) -> bool {
        self.restore.overwrites && self.saved.current().is_some()
    }

    fn copies_versions(&self) -> bool {
        !self.restore.is_current_only && self.restore.had_versions(bucket_of(self.change.key))
    }

    fn check_current(&self, is_success: bool) {
        let Self { change, saved, .. } = *self;
        let wanted = saved.current_content();
        if wanted.is_none() || change.before.current().is_some() && !self.replaces() {
            change.ensure_same_current();
            let is_different = wanted.is_some() && wanted != change.before.current_content();
            ensure!(
                Rule::ExitCode,
                !(is_different && is_success),
                "success without the value of {saved}: {change}"
            );
        } else {
            let found = change.after.current_content();
            let rule = if found == change.before.current_content() { Rule::ExitCode } else { Rule::Current };
            ensure!(rule, found == wanted, "not the current value of {saved}: {change}");
        }
    }

    fn check_versions(&self, is_success: bool) {
        let Self { change, saved, .. } = *self;
        if !self.copies_versions() {
            return;
        }
        for version in saved.values().filter(|version| is_success || !self.may_leave_out(version)) {
            let is_same = |found: &&Version| self.has_same_ids && version.is(found);
            let mut copies = Vec::from_iter(change.after.values().filter(is_same));
            if copies.is_empty() {
                // A repair may have kept a value without its label.
                copies.extend(change.after.values().filter(|found| found.bytes() == version.bytes()));
            }
            ensure!(Rule::ExitCode, !copies.is_empty(), "{version} of the backup is missing: {change}");
            let has_lock = copies.iter().any(|copy| is_as_strong(copy.lock, version.lock));
            ensure!(Rule::Locks, has_lock, "{version} of the backup lacks its lock: {change}");
        }
        if change.before.0.is_empty() {
            let identity =
                |version: &Version| (self.has_same_ids.then_some(version.id), version.content.clone());
            let is_copy = change.after.values().map(identity).eq(saved.values().map(identity));
            ensure!(Rule::ExitCode, is_copy, "not the versions of {saved} in their order: {change}");
        }
    }

    /// Returns true if the restore may leave out this version or marker, and then exit with 1.
    fn may_leave_out(&self, version: &Version) -> bool {
        let before = self.change.before;
        if !self.has_same_ids {
            return !before.0.is_empty();
        }
        let is_newer = before.current().is_some_and(|current| current.id < version.id);
        is_newer && !self.replaces()
    }

    /// Returns true if this key can be the reason for exit code 1.
    fn may_fail(&self) -> bool {
        let Self { change, saved, .. } = *self;
        // Equal contents under different ids may differ in attributes that the model does not know.
        let may_differ = match (change.before.current(), saved.current()) {
            (Some(present), Some(wanted)) => !(self.replaces() || self.has_same_ids && present.is(wanted)),
            _ => false,
        };
        let has_conflict =
            self.copies_versions() && saved.0.iter().any(|version| self.may_leave_out(version));
        may_differ || has_conflict || self.is_busy && !saved.0.is_empty()
    }
}
