//! Job that applies the settings `s3.access_key`, `s3.secret_key`, `s3.buckets` and `require_tokens`.

use std::sync::Arc;
use std::time::Duration;

use kv_api::KvError;
use kv_replica::service::{Shared, requires_tokens};
use kv_replica::{ConfiguredKey, Provision, Provisioner};
use tokio::sync::SetOnce;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::options::token_rule;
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
    provision: Provision,
    /// Cancelled when the node need not wait any longer.
    waiting: CancellationToken,
    /// Reason why the key cannot be applied at this start.
    conflict: Arc<SetOnce<String>>,
}

impl FirstStart {
    pub(super) fn new(settings: &Settings) -> Self {
        let s3 = &settings.s3;
        let key = s3.access_key.as_ref().zip(s3.secret_key.clone()).map(|(access_key, password)| {
            ConfiguredKey { access_key: access_key.to_string(), password, is_objects_only: s3.objects_only }
        });
        let buckets = s3.buckets.clone().map(|names| names.0).unwrap_or_default();
        let provision = Provision { key, buckets, tokens: token_rule(settings) };
        Self { provision, waiting: CancellationToken::new(), conflict: Arc::default() }
    }

    fn creates_anything(&self) -> bool {
        self.provision.key.is_some() || !self.provision.buckets.is_empty()
    }

    /// Returns true while a client of this node might miss its key or its bucket. Or while a stop would leave an open store.
    pub(super) fn is_pending(&self) -> bool {
        (self.creates_anything() || self.provision.tokens.closes_new_store()) && !self.waiting.is_cancelled()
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
        let provision = &self.provision;
        while super::check_serves(&shared.raft).is_err() {
            sleep(SHORT_PAUSE).await;
        }
        // The first entry closes a single, empty node.
        let is_alone_and_empty = shared.raft.members().len() <= 1 && !shared.store.has_data();
        if !self.creates_anything() && (is_alone_and_empty || !requires_tokens(&shared).await) {
            return self.waiting.cancel();
        }
        let provisioner = shared.ranges.provisioner();
        let mut group = provisioner.group();
        if let Some(conflict) = self.apply(provisioner, provision).await {
            // The job stays pending, so that the node does not report that it is ready.
            _ = self.conflict.set(conflict);
            return;
        }
        self.waiting.cancel();
        loop {
            // `group add` replaces the users of a cluster by those of the first group.
            while provisioner.group() == group {
                sleep(LONG_PAUSE).await;
            }
            group = provisioner.group();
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
                        tracing::warn!(
                            "s3.access_key, s3.buckets and require_tokens are not applied yet: {error}"
                        );
                    }
                    last_logged = Some(error);
                    self.waiting.cancel();
                    sleep(LONG_PAUSE).await;
                }
            }
        }
    }
}
