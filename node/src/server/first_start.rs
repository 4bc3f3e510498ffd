//! Job that applies the settings `s3.access_key`, `s3.secret_key` and `s3.buckets`.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kv_api::KvError;
use kv_api::blocking::run_blocking;
use kv_manifest::names::ADMIN_TOKEN;
use kv_replica::service::Shared;
use kv_replica::{ConfiguredKey, Provision, Provisioner};
use kv_vfs::Vfs;
use tokio::sync::SetOnce;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::admin_token;
use crate::config::Settings;
use crate::process::ExitError;

/// Maximum time for which the job delays readiness.
const PATIENCE: Duration = Duration::from_secs(10);
/// Pause between two attempts within that time.
const SHORT_PAUSE: Duration = Duration::from_millis(50);
/// Pause between later attempts, and between two checks for a new group.
const LONG_PAUSE: Duration = Duration::from_secs(2);

/// Clones share the progress.
#[derive(Clone, Debug)]
pub(super) struct FirstStart {
    /// `None`: the settings create nothing.
    provision: Option<Provision>,
    has_admin_token: bool,
    /// Cancelled when the node need not wait any longer.
    waiting: CancellationToken,
    /// Reason why the key cannot be applied at this start.
    conflict: Arc<SetOnce<String>>,
}

impl FirstStart {
    /// With a key, writes the token of the administrator into the data directory, which must be locked.
    pub(super) async fn prepare(settings: &Settings, vfs: Arc<dyn Vfs>) -> Result<Self, ExitError> {
        let s3 = &settings.s3;
        let file = settings.data_dir.join(ADMIN_TOKEN);
        let had_key = vfs.exists(&file).unwrap_or(false);
        let mut key = None;
        if let (Some(access_key), Some(password)) = (&s3.access_key, s3.secret_key.clone()) {
            let dir = settings.data_dir.clone();
            let token = run_blocking(move || admin_token::read_or_create(&*vfs, &dir)).await;
            let token = token.map_err(io::Error::other).flatten().map_err(|error| {
                ExitError::refused(format!(
                    "cannot use {}: {error}; without the file, the node makes a new one",
                    file.display()
                ))
            })?;
            key = Some(ConfiguredKey {
                access_key: access_key.to_string(),
                password,
                admin_token: token.hash(),
                is_objects_only: s3.objects_only,
            });
        }
        let buckets = s3.buckets.clone().map(|names| names.0).unwrap_or_default();
        let has_admin_token = had_key || key.is_some();
        if has_admin_token {
            tracing::info!(
                "the token of an administrator is in {}: give it to kvadmin with --token-file",
                file.display()
            );
        }
        let provision = (key.is_some() || !buckets.is_empty()).then_some(Provision { key, buckets });
        Ok(Self { provision, has_admin_token, waiting: CancellationToken::new(), conflict: Arc::default() })
    }

    /// Returns true if the data directory has the token of an administrator.
    pub(super) fn has_admin_token(&self) -> bool {
        self.has_admin_token
    }

    /// Returns true while a client of this node might miss its key or its bucket.
    pub(super) fn is_pending(&self) -> bool {
        self.provision.is_some() && !self.waiting.is_cancelled()
    }

    /// Waits while the job is pending, for a limited time.
    pub(super) async fn wait(&self) {
        if self.is_pending() {
            let _ = timeout(PATIENCE, self.waiting.cancelled()).await;
        }
    }

    /// Returns once the key has proved impossible to apply. The node must end: its operator takes the former key for replaced.
    pub(super) async fn refused(&self) -> ExitError {
        ExitError::config(format!("s3.access_key cannot be applied: {}", self.conflict.wait().await))
    }

    /// Runs until aborted, or until the key is refused.
    pub(super) async fn run(self, shared: Arc<Shared>) {
        let Some(provision) = &self.provision else { return };
        while super::check_serves(&shared.raft).is_err() {
            sleep(SHORT_PAUSE).await;
        }
        let provisioner = shared.ranges.provisioner();
        let mut admin = provisioner.admin_name();
        if let Some(conflict) = self.apply(provisioner, provision).await {
            // The job stays pending, so that the node does not report that it is ready.
            _ = self.conflict.set(conflict);
            return;
        }
        self.waiting.cancel();
        loop {
            // `group add` replaces the users of a cluster by those of the first group.
            while provisioner.admin_name() == admin {
                sleep(LONG_PAUSE).await;
            }
            admin = provisioner.admin_name();
            // An exit would end all nodes of the new group at once.
            if let Some(conflict) = self.apply(provisioner, provision).await {
                tracing::error!(
                    "s3.access_key cannot be applied, so this node would not start again: {conflict}"
                );
            }
        }
    }

    /// Returns the reason if the key cannot be applied.
    async fn apply(&self, provisioner: &Provisioner, provision: &Provision) -> Option<String> {
        let since = Instant::now();
        let mut last_logged: Option<KvError> = None;
        loop {
            match provisioner.request(provision).await {
                Ok(conflict) => return conflict,
                Err(_) if since.elapsed() < PATIENCE => sleep(SHORT_PAUSE).await,
                Err(error) => {
                    if last_logged.as_ref() != Some(&error) {
                        tracing::warn!("s3.access_key and s3.buckets are not applied yet: {error}");
                    }
                    last_logged = Some(error);
                    self.waiting.cancel();
                    sleep(LONG_PAUSE).await;
                }
            }
        }
    }
}
