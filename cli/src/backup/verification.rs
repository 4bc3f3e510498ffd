//! Reads files of backups, and compares their checksums: those of the objects, and those inside the files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::LocalBoxFuture;
use futures::{StreamExt as _, TryStreamExt as _};
use kv_manifest::names::{self, FileName};

use super::contents::{ContentChecks, PartDownloads};
use super::target::Target;
use super::{Catalogue, CataloguePart, StoredFile};
use crate::exit::Failure;
use crate::progress::{ProgressLine, Style, TOTAL_FOLLOWS, Unit};

/// Number of files that are verified at the same time. Each needs memory for one or two parts.
const PARALLEL: usize = 4;

/// Files and parts to verify. Backups share parts, but each is read only once.
pub struct BackupVerification {
    downloads: Arc<PartDownloads>,
    contents: ContentChecks,
    /// Maps the name of an object to the name of its file, and the part.
    parts: BTreeMap<String, (String, CataloguePart)>,
    copied_damages: Vec<String>,
}

/// Result of a [`BackupVerification`].
#[derive(Default)]
pub struct BackupFindings {
    /// Number of objects that were read.
    pub objects: u64,
    /// Sum of their lengths.
    pub bytes: u64,
    /// Maps the name of each object that has changed in the target, or is missing, to a description.
    pub damaged_objects: BTreeMap<String, String>,
    /// Descriptions of the damage that files already had on their node.
    pub copied_damages: Vec<String>,
}

impl BackupFindings {
    /// Returns the descriptions of all damage.
    pub fn damages(&self) -> impl Iterator<Item = &String> {
        self.damaged_objects.values().chain(&self.copied_damages)
    }
}

impl BackupVerification {
    /// Begins a verification that has nothing to read yet.
    pub fn new(target: &Target, progress: Style) -> Self {
        let progress = ProgressLine::start(progress, "verify", Unit::Bytes, TOTAL_FOLLOWS);
        Self {
            downloads: PartDownloads::new(target.clone(), progress),
            contents: ContentChecks::default(),
            parts: BTreeMap::new(),
            copied_damages: Vec::new(),
        }
    }

    /// Adds the files of a backup, except the tables and segments in `skipped`.
    ///
    /// # Errors
    /// The target cannot be read.
    pub async fn add(&mut self, backup: &Catalogue, skipped: &BTreeSet<&StoredFile>) -> Result<(), Failure> {
        for file in backup.all_files() {
            // The other files are checked against the manifest, so its damage must not pass unnoticed.
            let is_data = matches!(names::parse(&file.name), Some(FileName::Table(_) | FileName::Segment(_)));
            if !(is_data && skipped.contains(file)) {
                file.parts().for_each(|part| self.add_part(file, part));
            }
        }
        let groups = backup.groups.iter().map(|group| &group.catalogue);
        for cluster in groups.chain(backup.groups.is_empty().then_some(backup)) {
            let damage = self.contents.add(&backup.backup, cluster, skipped, &self.downloads).await?;
            self.copied_damages.extend(damage);
        }
        Ok(())
    }

    /// Adds one part. Only the checksum of its object is compared.
    pub fn add_part(&mut self, file: &StoredFile, part: CataloguePart) {
        self.parts.insert(part.object.clone(), (file.name.clone(), part));
    }

    /// Reads all that was added.
    ///
    /// # Errors
    /// The target cannot be read, or a file has a format that this program does not know.
    #[inline(never)]
    pub fn run(self) -> LocalBoxFuture<'static, Result<BackupFindings, Failure>> {
        Box::pin(async move {
            let Self { downloads, contents, parts, mut copied_damages } = self;
            let bytes = parts.values().map(|(_, part)| part.bytes).sum();
            downloads.expect_bytes(bytes);
            copied_damages.extend(all_found(contents.into_files().map(|file| file.run(&downloads))).await?);
            let checks = parts.values().map(async |(file, part)| {
                let CataloguePart { object, offset, .. } = part;
                let why = downloads.damage(part).await?;
                Ok(why.map(|why| (object.clone(), format!("{file}, offset {offset}: {why} ({object})"))))
            });
            let damaged_objects = all_found(checks).await?.into_iter().collect();
            Ok(BackupFindings { objects: parts.len() as u64, bytes, damaged_objects, copied_damages })
        })
    }
}

/// Runs checks, several at a time. Returns what they have found.
async fn all_found<T>(
    checks: impl Iterator<Item = impl Future<Output = Result<Option<T>, Failure>>>,
) -> Result<Vec<T>, Failure> {
    let found = futures::stream::iter(checks).buffer_unordered(PARALLEL);
    found.try_filter_map(async |damage| Ok(damage)).try_collect().await
}
