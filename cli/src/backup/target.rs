//! Object storage with backups, and their catalogues.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::LocalBoxFuture;
use kv_api::admin::BackupFile;
use kv_objects::{KeyRing, ObjectStorage, PutPayload, StorageUrl, StoredObject, plain_length};
use kv_vfs::{ObjectError, ObjectErrorKind, RealVfs, Vfs as _};

use super::encryption::{self, BackupCipher};
use super::{BACKUPS, Catalogue, FILES, MissingPart, StoredParts, object_name};
use crate::exit::{Exit, Failure};
use crate::local::blocking;
use crate::offline::{require_existing, require_outside};
use crate::progress::message;
use crate::views::count;

/// Number of catalogues that [`Target::newest`] reads at the same time.
const PARALLEL: usize = 4;
/// Maximum number of clusters that a message names.
const NAMED_MAX: usize = 10;

/// Object storage with backups. The names of objects are relative to its URL.
#[derive(Clone)]
pub struct Target {
    storage: ObjectStorage,
    location: String,
    /// `None`: the backups are plain.
    cipher: Option<Arc<BackupCipher>>,
}

impl Target {
    /// Opens existing storage: a path, or a URL such as `s3://bucket/path`.
    ///
    /// # Errors
    /// The URL or the settings in the environment are invalid, or there is no such directory.
    pub fn open(location: &str) -> Result<Self, Failure> {
        let url: StorageUrl = location.parse()?;
        url.directory().map(require_existing).transpose()?;
        Ok(Self { storage: ObjectStorage::open(&url)?, location: url.to_string(), cipher: None })
    }

    /// Returns the target for encrypted backups, if there are keys. It then refuses plain ones.
    #[must_use]
    pub fn with_keys(self, keys: Option<KeyRing>) -> Self {
        Self { cipher: keys.map(|keys| Arc::new(BackupCipher::new(keys))), ..self }
    }

    /// Returns the target from which the parts of this backup can be read; `None` without their key.
    pub fn for_parts_of(&self, backup: &Catalogue) -> Option<Self> {
        match &backup.key_id {
            Some(id) => self.cipher.as_ref().is_some_and(|cipher| cipher.has_key(id)).then(|| self.clone()),
            None => Some(self.clone().with_keys(None)),
        }
    }

    /// Returns true if there is a backup at this location, which may be a missing directory.
    ///
    /// # Errors
    /// The location is invalid, or cannot be listed.
    pub async fn has_backups(location: &str) -> Result<bool, Failure> {
        let url: StorageUrl = location.parse()?;
        if url.directory().is_some_and(|directory| matches!(RealVfs.exists(directory), Ok(false))) {
            return Ok(false);
        }
        Ok(!Self::open(location)?.backups().await?.is_empty())
    }

    /// Opens storage for a new backup. Creates a missing directory, unless its disk seems not to be mounted.
    /// With `init`, always creates it.
    ///
    /// # Errors
    /// See [`Target::open`]; or the directory is in the data directory of a node, or on a missing disk.
    pub fn create(location: &str, init: bool) -> Result<Self, Failure> {
        if let Some(directory) = location.parse::<StorageUrl>()?.directory() {
            require_outside(directory).map_err(|failure| failure.of(location))?;
            if !init && let Some(sign) = sign_of_missing_disk(directory)? {
                let why = format!(
                    "there is no such directory, and {sign}; is the disk mounted? For the first backup there, add --init"
                );
                return Err(Failure::error(why).of(location));
            }
            kv_vfs::create_dir(&RealVfs, directory)?;
        }
        Self::open(location)
    }

    /// Returns the location as the user gave it, for messages.
    pub fn location(&self) -> &str {
        &self.location
    }

    /// Returns true if new backups are encrypted.
    pub fn is_encrypted(&self) -> bool {
        self.cipher.is_some()
    }

    /// Returns true if the objects are files in a directory.
    pub fn is_directory(&self) -> bool {
        self.storage.url().directory().is_some()
    }

    /// Makes the deletions in a folder durable. Other storage than a directory does this itself.
    ///
    /// # Errors
    /// The folder cannot be synced.
    pub async fn sync_deletions(&self, folder: &str) -> Result<(), Failure> {
        self.storage.sync_deletions(folder).await.map_err(failure)
    }

    /// Writes an object. Other processes see it only when it is complete.
    ///
    /// # Errors
    /// The object cannot be written.
    pub async fn put(&self, name: &str, contents: PutPayload) -> Result<(), Failure> {
        self.storage.put(name, contents).await.map_err(failure)
    }

    /// Reads an object; `None` if it does not exist.
    ///
    /// # Errors
    /// The object cannot be read.
    pub async fn get(&self, name: &str) -> Result<Option<Bytes>, Failure> {
        match self.storage.get(name).await {
            Err(error) if error.kind == ObjectErrorKind::NotFound => Ok(None),
            read => read.map(Some).map_err(failure),
        }
    }

    /// Returns the bytes of a part, or what is wrong with its object.
    ///
    /// # Errors
    /// The object cannot be read.
    #[inline(never)]
    pub fn part<'a>(
        &'a self,
        part: &'a super::CataloguePart,
    ) -> LocalBoxFuture<'a, Result<Result<Bytes, &'static str>, Failure>> {
        Box::pin(async move {
            let Some(bytes) = self.get(&part.object).await? else { return Ok(Err("the object is missing")) };
            let Some(cipher) = self.cipher.clone() else {
                let is_intact = super::checksum(&bytes) == part.checksum;
                return Ok(if is_intact { Ok(bytes) } else { Err("the checksum does not match") });
            };
            // The catalogue has proved that the key is there. The tags replace the checksum.
            let name = part.object.clone();
            let plain = blocking(move || Ok(cipher.decrypt_part(&name, bytes))).await?;
            Ok(plain.ok_or("the object was changed: it cannot be decrypted"))
        })
    }

    /// Gives the files of a node the identities that they have in this target.
    pub fn adapt_identities<'a>(&self, files: impl Iterator<Item = &'a mut BackupFile>) {
        if let Some(cipher) = &self.cipher {
            files.for_each(|file| cipher.hide_identity(file));
        }
    }

    /// Returns the parts that the target has.
    ///
    /// # Errors
    /// The target cannot be listed.
    pub async fn stored_parts(&self) -> Result<StoredParts, Failure> {
        let mut stored = StoredParts::default();
        for StoredObject { name, bytes, .. } in self.list(FILES).await? {
            stored.add(&name, if self.cipher.is_some() { plain_length(bytes) } else { bytes });
        }
        Ok(stored)
    }

    /// Writes a part. `checksum` is that of its `pieces`.
    ///
    /// # Errors
    /// The object cannot be written.
    pub async fn put_part(
        &self,
        part: &MissingPart,
        checksum: String,
        pieces: Vec<Bytes>,
    ) -> Result<(), Failure> {
        let Some(cipher) = self.cipher.clone() else {
            let name = object_name(&part.folder, part.number, &checksum);
            return self.put(&name, pieces.into_iter().collect()).await;
        };
        let part = part.clone();
        let (name, stream) = blocking(move || cipher.encrypt_part(&part, &checksum, pieces)).await?;
        self.put(&name, stream).await
    }

    /// Writes a catalogue, which completes its backup.
    ///
    /// # Errors
    /// The object cannot be written.
    pub async fn put_catalogue(&self, catalogue: &Catalogue) -> Result<(), Failure> {
        let name = format!("{BACKUPS}/{}", catalogue.backup);
        let bytes = match &self.cipher {
            Some(cipher) => cipher.encode(&name, catalogue)?,
            None => catalogue.encode().map_err(|error| Failure::error(error.to_string()))?,
        };
        self.put(&name, bytes.into()).await
    }

    /// Checks that a new backup is encrypted if, and only if, the newest readable one of `backups` is.
    ///
    /// # Errors
    /// The target would have both kinds, or cannot be read.
    pub async fn require_same_kind(&self, backups: &[String]) -> Result<(), Failure> {
        for backup in backups.iter().rev() {
            let newest = match self.try_listed(backup).await {
                Ok(Ok(newest)) => newest,
                Err(failure) if failure.exit != Exit::NotFound => return Err(failure),
                // A catalogue that is damaged, or was just pruned, must not prevent a new backup.
                _ => continue,
            };
            let why = match (&newest.key_id, &self.cipher) {
                (None, Some(_)) => {
                    format!("backup {backup} is not encrypted: choose a new target for encrypted ones")
                }
                (Some(id), None) => format!("backup {backup} is encrypted with the key {id}: add --key-file"),
                (Some(id), Some(cipher)) if !cipher.has_key(id) => {
                    message(&format!(
                        "the key file lacks the key {id} of backup {backup}: is it the right file?"
                    ));
                    break;
                }
                _ => break,
            };
            return Err(Failure::error(why).of(&self.location));
        }
        Ok(())
    }

    /// Returns the bytes of a part of the file `name`.
    ///
    /// # Errors
    /// Its object is damaged, or cannot be read.
    pub async fn part_of(&self, name: &str, part: &super::CataloguePart) -> Result<Bytes, Failure> {
        let why = match self.part(part).await? {
            Ok(bytes) => return Ok(bytes),
            Err(why) => why,
        };
        let why = format!(
            "offset {}: {why} ({}); `kvadmin backup verify URL` lists all damage",
            part.offset, part.object
        );
        Err(Failure::new(crate::exit::Exit::Corruption, why).of(name))
    }

    /// Returns all objects in a folder, also in folders below it.
    ///
    /// # Errors
    /// The folder cannot be listed.
    pub async fn list(&self, folder: &str) -> Result<Vec<StoredObject>, Failure> {
        self.storage.list(folder).await.map_err(failure)
    }

    /// Deletes objects. An object that does not exist is no error.
    ///
    /// # Errors
    /// An object cannot be deleted.
    pub async fn delete(&self, names: Vec<String>) -> Result<(), Failure> {
        self.storage.delete(names).await.map_err(failure)
    }

    /// Returns the names of all backups, oldest first. Ignores files of other programs.
    ///
    /// # Errors
    /// The target cannot be listed.
    #[inline(never)]
    pub fn backups(&self) -> LocalBoxFuture<'_, Result<Vec<String>, Failure>> {
        Box::pin(async move {
            let objects = self.list(BACKUPS).await?;
            let name =
                |object: StoredObject| Some(object.name.strip_prefix(BACKUPS)?.strip_prefix('/')?.to_owned());
            let mut names: Vec<String> =
                objects.into_iter().filter_map(name).filter(|name| is_backup(name)).collect();
            names.sort_unstable();
            Ok(names)
        })
    }

    /// Returns the error for a command that needs a backup, on a target without backups.
    pub fn no_backup(&self) -> Failure {
        Failure::new(Exit::NotFound, "there is no backup").of(&self.location)
    }

    /// Reads the catalogue of the newest backup.
    ///
    /// # Errors
    /// There is no backup, the newest catalogue is damaged, or there are backups of several clusters. In the last
    /// two cases, the error names the newest intact backup of each cluster.
    pub async fn newest(&self) -> Result<Catalogue, Failure> {
        let backups = self.backups().await?;
        let reads = backups.iter().rev().map(|backup| self.try_catalogue(backup));
        let mut reads = futures::stream::iter(reads).buffered(PARALLEL);
        // Catalogue of the newest backup, or the reason why it cannot be used.
        let mut newest = None;
        let mut choices: Vec<Choice> = Vec::new();
        while let Some(read) = reads.next().await {
            let read = match read {
                // A prune has just deleted this old backup.
                Err(failure) if failure.exit == Exit::NotFound && newest.is_some() => continue,
                read => read?,
            };
            if let Ok(found) = &read
                && !choices.iter().any(|choice| choice.replaces(found))
            {
                let clusters = found.groups.iter().map(|group| &group.catalogue).chain([found]);
                choices.push(Choice {
                    cluster_ids: clusters.map(|cluster| cluster.cluster_id.clone()).collect(),
                    text: format!("{} of cluster {}", found.backup, found.short_cluster()),
                });
            }
            newest.get_or_insert(read);
        }
        match (newest, choices.as_slice()) {
            (None, _) => Err(self.no_backup()),
            (Some(Ok(newest)), [_]) => Ok(newest),
            (Some(Ok(_)), choices) => {
                let why =
                    format!("has backups of several clusters: choose one with --at: {}", named(choices));
                Err(Failure::new(Exit::Usage, why).of(&self.location))
            }
            (Some(Err(newer)), _) if newer.exit != Exit::Corruption => {
                Err(newer.and("; or choose an older backup with --at"))
            }
            (Some(Err(damaged)), []) => {
                Err(damaged.and("; there is no other backup with an intact catalogue"))
            }
            (Some(Err(damaged)), choices) => {
                let advice = "; choose another with --at: the newest intact backup is";
                Err(damaged.and(&format!("{advice} {}", named(choices))))
            }
        }
    }

    /// Reads the catalogue of a backup.
    ///
    /// # Errors
    /// There is no such backup, or its catalogue is damaged, is too new, or needs another key.
    pub async fn catalogue(&self, backup: &str) -> Result<Catalogue, Failure> {
        self.try_catalogue(backup).await?
    }

    /// Returns the catalogue of a backup whose parts can be read, or else an error that concerns no other backup.
    ///
    /// # Errors
    /// There is no such backup, or the target cannot be read.
    pub async fn try_catalogue(&self, backup: &str) -> Result<Result<Catalogue, Failure>, Failure> {
        self.decoded(backup, &|name, bytes| encryption::decode(self.cipher.as_deref(), name, bytes)).await
    }

    /// Like [`Self::try_catalogue`], for commands that read no part, and so need no key: see [`Catalogue::decode`].
    ///
    /// # Errors
    /// There is no such backup, or the target cannot be read.
    pub async fn try_listed(&self, backup: &str) -> Result<Result<Catalogue, Failure>, Failure> {
        self.decoded(backup, &|_, bytes| Catalogue::decode(bytes)).await
    }

    #[inline(never)]
    fn decoded<'a>(
        &'a self,
        backup: &'a str,
        decode: &'a CatalogueDecoder<'a>,
    ) -> LocalBoxFuture<'a, Result<Result<Catalogue, Failure>, Failure>> {
        Box::pin(async move {
            let name = format!("{BACKUPS}/{backup}");
            let Some(bytes) = self.get(&name).await? else {
                let why = format!("there is no backup {backup}; `kvadmin backup list` shows all");
                return Err(Failure::new(Exit::NotFound, why).of(&self.location));
            };
            Ok(decode(&name, &bytes).map_err(|failure| failure.of(format!("{}/{name}", self.location))))
        })
    }
}

/// Function that gets the name and the bytes of a catalogue.
type CatalogueDecoder<'a> = dyn Fn(&str, &[u8]) -> Result<Catalogue, Failure> + 'a;

/// Returns why the disk of a directory seems not to be mounted; `None` if it seems to be. Without its disk, a mount point
/// is missing, or is an empty directory.
fn sign_of_missing_disk(directory: &Path) -> std::io::Result<Option<String>> {
    let directory = kv_vfs::resolved(&RealVfs, directory)?;
    let Some(parent) = directory.parent() else { return Ok(None) };
    let sign = if RealVfs.exists(&directory)? {
        None
    } else if !RealVfs.exists(parent)? {
        Some("does not exist either")
    } else {
        let is_mount_point = !RealVfs.same_file_system(parent, parent.parent().unwrap_or(parent))?;
        // A directory that may be written, but not read, gives no sign.
        let is_empty = RealVfs.list(parent).is_ok_and(|entries| entries.is_empty());
        (is_empty && !is_mount_point).then_some("is empty")
    };
    Ok(sign.map(|sign| format!("{} {sign}", parent.display())))
}

fn failure(error: ObjectError) -> Failure {
    let is_refused = error.kind == ObjectErrorKind::Denied;
    let advice = if is_refused { "; docs/backup.md lists the rights that each command needs" } else { "" };
    Failure::error(error.cause + advice).of(error.request)
}

/// Newest intact backup of a cluster.
struct Choice {
    /// The cluster; or the store, and each of its groups.
    cluster_ids: Vec<String>,
    /// Names of the backup and of the cluster.
    text: String,
}

impl Choice {
    /// Returns true if an older backup is of the same cluster. If the older one does not have the number of the
    /// bootstrap, it counts as one from before an upgrade.
    fn replaces(&self, older: &Catalogue) -> bool {
        self.cluster_ids
            .iter()
            .any(|id| *id == older.cluster_id || id.split('-').next() == Some(&older.cluster_id))
    }
}

/// Names the first [`NAMED_MAX`] choices, and says how many more there are.
fn named(choices: &[Choice]) -> String {
    let texts: Vec<&str> = choices.iter().take(NAMED_MAX).map(|choice| choice.text.as_str()).collect();
    let more = match choices.len().saturating_sub(NAMED_MAX) {
        0 => String::new(),
        more => format!("; for {}, see `kvadmin backup list`", count(more as u64, "more cluster")),
    };
    texts.join(", ") + &more
}

/// Returns true for a name such as `20261224T101530Z-3f9c`.
fn is_backup(name: &str) -> bool {
    name.len() == "20261224T101530Z-3f9c".len()
        && name.starts_with(|first: char| first.is_ascii_digit())
        && name.get(15..17) == Some("Z-")
}

#[cfg(test)]
mod tests {
    use super::*;
    use kv_api::admin::PinnedBackup;

    /// Catches: a restore that takes the data of another cluster; a list of all backups instead of the newest
    /// ones; a damaged old catalogue that prevents a restore.
    #[tokio::test]
    async fn the_newest_backup_is_only_chosen_within_one_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let target = Target::open(dir.path().to_str().unwrap()).unwrap();
        let name = |day: usize| format!("202612{day:02}T101530Z-3f9c");
        let put = async |day: usize, cluster: &str| {
            let pinned = kv_api::report!(PinnedBackup { cluster_id: cluster.into() });
            let catalogue = Catalogue::new(name(day), 1, &pinned, vec![]).encode().unwrap();
            target.put(&format!("{BACKUPS}/{}", name(day)), catalogue.into()).await.unwrap();
        };
        target.put(&format!("{BACKUPS}/{}", name(1)), "damaged".into()).await.unwrap();
        put(2, &"07".repeat(16)).await;
        put(3, &"07".repeat(16)).await;
        assert_eq!(target.newest().await.unwrap().backup, name(3));
        // An upgraded node also names the bootstrap. Older backups without it are of the same cluster.
        let bootstrapped = format!("{}-{}", "07".repeat(16), "5f".repeat(8));
        put(3, &bootstrapped).await;
        assert_eq!(target.newest().await.unwrap().cluster_id, bootstrapped);
        put(4, &"1a".repeat(16)).await;
        let refused = target.newest().await.unwrap_err();
        let choices = format!("{} of cluster 1a1a1a1a, {} of cluster 07070707-5f5f", name(4), name(3));
        assert_eq!(refused.exit, Exit::Usage);
        assert!(refused.to_string().ends_with(&format!("--at: {choices}")), "{refused}");
        target.put(&format!("{BACKUPS}/{}", name(5)), "damaged".into()).await.unwrap();
        let damaged = target.newest().await.unwrap_err();
        assert_eq!(damaged.exit, Exit::Corruption);
        assert!(damaged.to_string().ends_with(&format!("intact backup is {choices}")), "{damaged}");
        // 15 more clusters. The message names 10 of the 17.
        for day in 10..25 {
            put(day, &format!("{day}").repeat(16)).await;
        }
        let refused = target.newest().await.unwrap_err().to_string();
        assert!(
            refused.ends_with("of cluster 15151515; for 7 more clusters, see `kvadmin backup list`"),
            "{refused}"
        );
    }

    /// Catches: an object that is stored under another name than requested, so that it is never found again.
    #[tokio::test]
    async fn objects_keep_their_names() {
        let dir = tempfile::tempdir().unwrap();
        let location = dir.path().join("new/backups");
        assert!(Target::open(location.to_str().unwrap()).is_err());
        assert!(Target::create(location.to_str().unwrap(), false).is_err());
        let target = Target::create(location.to_str().unwrap(), true).unwrap();
        assert!(target.list("files").await.unwrap().is_empty());
        let name = "files/00000012.seg-5-00000000000000ff/0000-5f";
        target.put(name, "value".into()).await.unwrap();
        let listed = target.list("files").await.unwrap();
        assert_eq!(
            listed.iter().map(|object| (&*object.name, object.bytes)).collect::<Vec<_>>(),
            [(name, 5)]
        );
        assert_eq!(target.get(name).await.unwrap().unwrap(), "value");
        // The second deletion finds no object, which is no error.
        target.delete(vec![name.into(), name.into()]).await.unwrap();
        assert_eq!(target.get(name).await.unwrap(), None);
        target.put("backups/notes.txt", "of others".into()).await.unwrap();
        assert_eq!(target.newest().await.unwrap_err().exit, Exit::NotFound);
        target.put("backups/20261224T101530Z-3f9c", "damaged".into()).await.unwrap();
        assert_eq!(target.newest().await.unwrap_err().exit, Exit::Corruption);
    }
}
