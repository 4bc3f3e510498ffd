//! Keeps a damaged backup from displacing an intact one.
//!
//! Invariant: a prune deletes a backup only if it has a *successor*: a newer backup of its cluster that stays, and has no
//! damage that the older one lacks. A file that both have is damaged in both or in neither, so only the other files of the
//! successor are read. If their key is missing, the user must consent.

use std::collections::BTreeSet;

use super::retention::{self, RulesByBackup};
use super::target::Target;
use super::verification::BackupVerification;
use super::{Catalogue, StoredFile};
use crate::exit::Failure;
use crate::progress::Style;

/// Rule that keeps a backup without a successor.
const RULE: &str = "newer ones have damage";

/// Search for the successors of obsolete backups.
pub struct SuccessorSearch<'a> {
    target: &'a Target,
    progress: Style,
    /// Files that have passed a verification.
    intact: BTreeSet<&'a StoredFile>,
    damages: BTreeSet<String>,
    lacks_key: bool,
}

/// Result of a [`SuccessorSearch`].
pub struct SuccessorFindings {
    /// Descriptions of the damage that it has read.
    pub damages: BTreeSet<String>,
    /// True if it has accepted an encrypted successor that it could not read.
    pub lacks_key: bool,
}

impl<'a> SuccessorSearch<'a> {
    /// Begins a search. `intact`: files that this process has just verified. An earlier verification proves nothing.
    pub fn new(target: &'a Target, intact: BTreeSet<&'a StoredFile>, progress: Style) -> Self {
        Self { target, progress, intact, damages: BTreeSet::new(), lacks_key: false }
    }

    /// Adds a rule for each obsolete backup that has no successor.
    ///
    /// # Errors
    /// The target cannot be read.
    pub async fn keep_irreplaceable(
        mut self,
        catalogues: &'a [Catalogue],
        rules: &mut RulesByBackup,
    ) -> Result<SuccessorFindings, Failure> {
        for cluster in retention::clusters(catalogues) {
            let mut newer = Vec::new();
            for backup in cluster.backups.into_iter().rev() {
                let rules = rules.entry(backup.backup.clone()).or_default();
                if rules.is_empty() {
                    if self.has_successor(backup, &newer).await? {
                        continue;
                    }
                    rules.push(RULE);
                }
                newer.push(backup);
            }
        }
        Ok(SuccessorFindings { damages: self.damages, lacks_key: self.lacks_key })
    }

    async fn has_successor(&mut self, old: &'a Catalogue, newer: &[&'a Catalogue]) -> Result<bool, Failure> {
        let mut skipped = self.intact.clone();
        skipped.extend(old.all_files());
        let unread = |backup: &'a Catalogue| backup.all_files().filter(|file| !skipped.contains(file));
        let mut candidates = newer.to_vec();
        candidates.retain(|new| old.has_damage || !new.has_damage);
        candidates.sort_by_cached_key(|new| unread(new).map(|file| file.bytes).sum::<u64>());
        for new in candidates {
            if unread(new).next().is_none() {
                return Ok(true);
            }
            let Some(target) = self.target.for_parts_of(new) else {
                self.lacks_key = true;
                return Ok(true);
            };
            let mut verification = BackupVerification::new(&target, self.progress);
            verification.add(new, &skipped).await?;
            let findings = verification.run().await?;
            if findings.damages().next().is_none() {
                self.intact.extend(unread(new));
                return Ok(true);
            }
            self.damages.extend(findings.damages().cloned());
        }
        Ok(false)
    }
}
