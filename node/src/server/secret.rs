//! The cluster secret of this node, and the file with the token that is derived from it.
//!
//! The secret comes from `secret_file`. Otherwise each node makes one, and then takes that of the first group's leader. Connections
//! never depend on that: nodes prove themselves by TLS, or by reading each other's file. Only the token does.
//!
//! No manifest names the two files, so no backup or checkpoint contains them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use kv_api::blocking::run_blocking;
use kv_api::transport::secret::SECRETS_MAX;
use kv_api::transport::{ClusterSecret, NodeSecrets};
use kv_api::users::TokenHash;
use kv_manifest::names::{ADMIN_TOKEN, CLUSTER_SECRET, temporary_name};
use kv_objects::KeyRing;
use kv_replica::service::Shared;
use kv_vfs::{IoMode, Vfs};
use parking_lot::RwLock;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::cold_storage::read_keys;
use crate::config::{Address, Settings};
use crate::process::ExitError;

/// Maximum length of the two files, in bytes.
const FILE_BYTES_MAX: u64 = 1024;
/// Time between two checks whether another node may have the secret to take.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Pause after a failure to store the secret.
const STORE_PAUSE: Duration = Duration::from_secs(10);

/// Reads the setting `secret_file`.
///
/// # Errors
/// The file cannot be read, or is no key file.
pub fn configured_secrets(settings: &Settings) -> Result<Option<Vec<ClusterSecret>>, ExitError> {
    let Some(file) = &settings.secret_file else { return Ok(None) };
    let keys = read_keys(file).map_err(|why| ExitError::config(format!("secret_file: {why}")))?;
    let secrets = Vec::from_iter(keys.all().map(|key| ClusterSecret::new(key.bytes())));
    if secrets.len() > SECRETS_MAX {
        return Err(ExitError::config(format!(
            "secret_file: {} has more than {SECRETS_MAX} keys: remove the last lines, which are the oldest keys",
            file.display()
        )));
    }
    Ok(Some(secrets))
}

/// The secrets of this node.
#[derive(Debug)]
pub(super) struct OwnSecrets {
    vfs: Arc<dyn Vfs>,
    /// Absolute path of the data directory.
    dir: PathBuf,
    current: RwLock<SecretsInUse>,
    is_configured: bool,
    has_tls: bool,
    /// Cancelled once the token is probably valid on the other nodes.
    settled: CancellationToken,
}

#[derive(Debug, Default)]
struct SecretsInUse {
    secrets: Arc<[ClusterSecret]>,
    /// Each request with a token is compared with these.
    tokens: Vec<TokenHash>,
}

impl OwnSecrets {
    /// Brings the two files in the locked data directory up to date. They are durable on return.
    pub(super) async fn open(
        vfs: Arc<dyn Vfs>,
        settings: &Settings,
        configured: Option<Vec<ClusterSecret>>,
    ) -> Result<Arc<Self>, ExitError> {
        let dir = std::path::absolute(&settings.data_dir).unwrap_or_else(|_| settings.data_dir.clone());
        let has_tls = settings.tls.is_on();
        let opening = run_blocking(move || {
            let is_configured = configured.is_some();
            let known = match configured {
                Some(configured) => Some(configured),
                None => read_own(&*vfs, &dir)?.map(|secret| vec![secret]),
            };
            let settled = CancellationToken::new();
            if known.is_some() {
                settled.cancel();
            }
            let secrets: Arc<[_]> = known.unwrap_or_else(|| vec![ClusterSecret::new(rand::random())]).into();
            let own = Self { vfs, dir, current: RwLock::default(), is_configured, has_tls, settled };
            own.store(secrets).map(|()| Arc::new(own))
        });
        opening.await.map_err(io::Error::other).flatten().map_err(|error| {
            ExitError::refused(format!(
                "cannot use {CLUSTER_SECRET} and {ADMIN_TOKEN} in the data directory: {error}"
            ))
        })
    }

    /// Returns true if nodes on other machines can prove who they are.
    pub(super) fn accepts_remote_peers(&self) -> bool {
        self.has_tls || self.is_configured
    }

    /// Returns true while a new directory has a token that the other nodes would refuse.
    pub(super) fn is_pending(&self) -> bool {
        !self.settled.is_cancelled()
    }

    /// Waits while the token [is pending](Self::is_pending).
    pub(super) async fn settled(&self) {
        self.settled.cancelled().await;
    }

    /// Takes the secret of the first group's leader, again whenever that may be another one. Runs until aborted.
    pub(super) async fn follow(self: Arc<Self>, shared: Arc<Shared>) {
        if self.is_configured {
            return;
        }
        let source = shared.ranges.secret_source();
        let mut asked_in = None;
        loop {
            let epoch = Some(source.epoch());
            if asked_in != epoch && shared.raft.ready().is_ok() {
                let is_done = match source.fetch(&*self).await {
                    Ok(Some(secret)) => self.take(secret).await,
                    Ok(None) => true,
                    Err(error) => {
                        tracing::debug!(%error, "cannot compare the cluster secret with that of the leader");
                        false
                    }
                };
                asked_in = epoch.filter(|_| is_done);
                // Readiness must not depend on another group.
                self.settled.cancel();
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Returns false if the secret is not stored.
    async fn take(self: &Arc<Self>, secret: ClusterSecret) -> bool {
        let own = self.clone();
        let stored =
            run_blocking(move || own.store([secret].into())).await.map_err(io::Error::other).flatten();
        match &stored {
            Ok(()) => {
                tracing::info!("this node has taken the cluster's secret, so {ADMIN_TOKEN} has a new token")
            }
            Err(error) => {
                tracing::warn!(
                    "cannot store the cluster's secret, so other nodes refuse {ADMIN_TOKEN}: {error}"
                );
                self.settled.cancel();
                sleep(STORE_PAUSE).await;
            }
        }
        stored.is_ok()
    }

    fn store(&self, secrets: Arc<[ClusterSecret]>) -> io::Result<()> {
        let Some(newest) = secrets.first().cloned() else { return Ok(()) };
        if !self.is_configured {
            update_file(&*self.vfs, &self.dir, CLUSTER_SECRET, &newest.reveal())?;
        }
        let tokens = secrets.iter().map(|secret| secret.admin_token().hash()).collect();
        *self.current.write() = SecretsInUse { secrets, tokens };
        update_file(&*self.vfs, &self.dir, ADMIN_TOKEN, &format!("{}\n", newest.admin_token().reveal()))
    }
}

impl NodeSecrets for OwnSecrets {
    fn all(&self) -> Arc<[ClusterSecret]> {
        self.current.read().secrets.clone()
    }

    fn is_admin_token(&self, token: &TokenHash) -> bool {
        self.current.read().tokens.contains(token)
    }

    fn file_for(&self, peer: &str) -> Option<String> {
        let file = self.dir.join(CLUSTER_SECRET);
        file.to_str().filter(|_| !self.is_configured && is_this_machine(peer)).map(String::from)
    }

    fn read_named<'a>(&'a self, peer: &'a str, file: &'a str) -> BoxFuture<'a, Option<ClusterSecret>> {
        Box::pin(async move {
            let file = PathBuf::from(file);
            let dir =
                file.parent().filter(|_| file.ends_with(CLUSTER_SECRET) && is_this_machine(peer))?.to_owned();
            let vfs = self.vfs.clone();
            run_blocking(move || read_own(&*vfs, &dir)).await.ok()?.ok()?
        })
    }

    fn to_hand_over(&self) -> Option<ClusterSecret> {
        // Without TLS, a node with another secret has proved itself by reading the file.
        self.all().first().filter(|_| self.has_tls || !self.is_configured).cloned()
    }
}

fn is_this_machine(address: &str) -> bool {
    address.parse::<Address>().is_ok_and(|address| address.is_this_machine())
}

/// Returns the secret in a data directory; `None` if its file is missing or damaged.
fn read_own(vfs: &dyn Vfs, dir: &Path) -> io::Result<Option<ClusterSecret>> {
    let keys = read_file(vfs, &dir.join(CLUSTER_SECRET))?.and_then(|contents| KeyRing::parse(&contents).ok());
    Ok(keys.map(|keys| ClusterSecret::new(keys.first().bytes())))
}

fn read_file(vfs: &dyn Vfs, path: &Path) -> io::Result<Option<Vec<u8>>> {
    match vfs.read_all(path, FILE_BYTES_MAX) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidData) => {
            Ok(None)
        }
        read => read.map(Some),
    }
}

/// Gives a file this text, atomically and durably.
fn update_file(vfs: &dyn Vfs, dir: &Path, name: &str, text: &str) -> io::Result<()> {
    let path = dir.join(name);
    if read_file(vfs, &path)?.as_deref() != Some(text.as_bytes()) {
        let temporary = dir.join(temporary_name(name));
        if vfs.exists(&temporary)? {
            vfs.remove(&temporary)?;
        }
        let file = vfs.create(&temporary, IoMode::Buffered)?;
        file.write_at(text.as_bytes(), 0)?;
        file.sync_data()?;
        vfs.rename(&temporary, &path)?;
    }
    // The last start may have been killed right after its rename.
    vfs.sync_dir(dir)
}

#[cfg(test)]
mod tests {
    use kv_vfs::{MemVfs, Survival};

    use super::*;

    async fn open(disk: &MemVfs) -> Arc<OwnSecrets> {
        let settings = Settings { data_dir: "/data".into(), ..Settings::default() };
        OwnSecrets::open(Arc::new(disk.clone()), &settings, None).await.unwrap()
    }

    /// Catches: a missing sync, after which the copies of the token stop working; a start that fails at a damaged file.
    #[tokio::test]
    async fn token_survives_a_power_loss_whatever_was_left_before() {
        let dir = Path::new("/data");
        for left in [
            "other",
            ADMIN_TOKEN,
            CLUSTER_SECRET,
            &temporary_name(ADMIN_TOKEN),
            &temporary_name(CLUSTER_SECRET),
        ] {
            let disk = MemVfs::new();
            kv_vfs::create_dir(&disk, dir).unwrap();
            disk.create(&dir.join(left), IoMode::Buffered).unwrap().write_at(b"kvnode_12", 0).unwrap();
            let token = open(&disk).await.all()[0].admin_token().reveal();
            let disk = disk.crash_clone(&Survival::Synced);
            assert_eq!(disk.read_all(&dir.join(ADMIN_TOKEN), 99).unwrap(), format!("{token}\n").as_bytes());
            assert_eq!(open(&disk).await.all()[0].admin_token().reveal(), token);
        }
    }

    /// Catches: a path that a stranger learns, or a file that a stranger makes this node read.
    #[tokio::test]
    async fn files_are_named_and_read_only_on_this_machine() {
        let disk = MemVfs::new();
        kv_vfs::create_dir(&disk, Path::new("/data")).unwrap();
        let own = open(&disk).await;
        let file = own.file_for("127.0.0.1:9").unwrap();
        assert_eq!(own.file_for("192.0.2.1:9"), None);
        assert!(own.read_named("[::1]:9", &file).await.is_some());
        assert!(own.read_named("192.0.2.1:9", &file).await.is_none());
        assert!(own.read_named("127.0.0.1:9", "/data/backup.key").await.is_none());
    }
}
