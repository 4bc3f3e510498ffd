//! State of the S3 API on one node, and the check of access keys and signatures.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::http::HeaderMap;
use axum::http::header::HOST;
use axum::http::request::Parts;
use bytes::Bytes;
use futures::future::BoxFuture;
use kv_api::KvError;
use kv_api::buckets::{Versioning, split_key};
use kv_api::host::{BucketLookup, GatewayHost, S3User};
use kv_api::users::SecretKey;
use kv_client::{Client, Error, Principal, VersionCalls};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::error::{S3Code, S3Error};
use super::notifications::EventListeners;
use super::request::{ObjectPath, S3Request, url_encoded};
use super::signature::{ChunkSigner, RememberedKey, Signature, SignatureError};
use super::spelling::HeaderSpelling;
use crate::GatewayOptions;
use crate::request::{check_host, header};
use crate::resources::GatewayResources;
use crate::web_rules::subdomain;

/// Time for which a node remembers that a bucket exists.
pub(super) const KNOWN_TIME: Duration = Duration::from_secs(3);
/// Maximum number of buckets that it remembers.
const KNOWN_MAX: usize = 1_024;
/// Maximum length of the name of a remembered bucket. Native clients can make longer ones.
pub(super) const KNOWN_NAME_BYTES_MAX: usize = 255;

/// Maximum time for which a request waits for the newest settings of buckets: if it needs them, and before it is refused.
const SETTINGS_WAIT_MAX: Duration = Duration::from_secs(10);
const SECOND_LOOK_MAX: Duration = Duration::from_secs(1);

/// The verified sender of a request.
pub(super) struct S3Identity {
    /// `None`: `anonymous`, or the public.
    pub user: Option<Arc<Principal>>,
    /// Has the rights of the sender.
    pub client: Client,
    /// Verifies the chunks of the body.
    pub signer: Option<ChunkSigner>,
}

/// State of the S3 API that all connections share.
pub(crate) struct S3Api {
    pub resources: Arc<GatewayResources>,
    pub(super) options: GatewayOptions,
    pub(super) spelling: HeaderSpelling,
    pub(super) buckets: KnownBuckets,
    pub(super) listeners: EventListeners,
    /// Number of requests so far.
    requests: AtomicU64,
}

impl S3Api {
    pub(crate) fn new(options: &GatewayOptions, resources: Arc<GatewayResources>) -> Self {
        Self {
            resources,
            options: options.clone(),
            spelling: HeaderSpelling::new(),
            buckets: KnownBuckets::default(),
            listeners: EventListeners::new(options),
            requests: AtomicU64::new(0),
        }
    }

    pub(super) fn host(&self) -> &dyn GatewayHost {
        &*self.resources.host
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.options.has_s3
    }

    /// Returns false if the settings of this node turn all policies and ACLs off.
    pub(crate) fn serves_public(&self) -> bool {
        self.is_enabled() && self.options.allows_public_buckets
    }

    pub(super) fn next_request_id(&self) -> String {
        format!("{:04X}{:012X}", self.host().node_id(), self.requests.fetch_add(1, Ordering::Relaxed))
    }

    /// Refuses a request on a node that is behind. No other node can take it: this one verifies its signature, and shapes its
    /// answer by the settings of its bucket.
    pub(super) async fn check_caught_up(&self) -> Result<(), S3Error> {
        if self.host().behind().is_some() {
            // This waits for a node that has only just become behind.
            self.host()
                .newest_buckets(SETTINGS_WAIT_MAX)
                .await
                .map_err(|error| S3Code::SlowDown.because(error))?;
        }
        Ok(())
    }

    /// Returns the user of an access key; `None` for `anonymous`.
    pub(super) async fn find_user(&self, access_key: &str) -> Result<Option<Arc<S3User>>, S3Error> {
        const ADVICE: &str = "an administrator creates one with `kvadmin user add NAME --s3`";
        if access_key == SecretKey::ANONYMOUS {
            return match self.host().anonymous_role().await.is_none() {
                true => Err(S3Code::AccessDenied
                    .because(format!("this node requires the access key of a user: {ADVICE}"))),
                false => Ok(None),
            };
        }
        match self.host().s3_user(access_key).await {
            Ok(Some(user)) => Ok(Some(user)),
            Ok(None) => Err(S3Code::InvalidAccessKeyId.because(format!(
                "no S3 user has this access key: {ADVICE}, or renews an expired one with `kvadmin user set NAME --expires TIME`; \
                 without tokens, access key and secret key are `anonymous`"
            ))),
            Err(KvError::Denied(why)) => Err(S3Code::AccessDenied.because(why.to_string())),
            Err(error) => Err(S3Code::SlowDown.because(format!("cannot look up the access key: {error}"))),
        }
    }

    /// Returns the URL of a request's object, as the sender of these headers reaches it.
    pub(super) fn url_of(&self, headers: &HeaderMap, request: &S3Request) -> String {
        let [bucket, object] = [&request.bucket, &request.object].map(|text| url_encoded(text));
        let Some(host) = header(headers, HOST) else { return format!("/{bucket}/{object}") };
        let is_behind_tls = headers.get("x-forwarded-proto").is_some_and(|scheme| scheme == "https");
        let scheme = if self.options.has_tls || is_behind_tls { "https" } else { "http" };
        match subdomain(host, &self.options.s3_domains) {
            Some(_) => format!("{scheme}://{host}/{object}"),
            None => format!("{scheme}://{host}/{bucket}/{object}"),
        }
    }

    /// Returns the bucket that the header `Host` names.
    pub(crate) fn host_bucket(&self, head: &Parts) -> Option<String> {
        subdomain(header(&head.headers, HOST)?, &self.options.s3_domains)
    }

    /// Returns the bucket and the object of a request; `None` if it names no bucket, or S3 is turned off.
    pub(super) fn path_of(&self, head: &Parts) -> Option<ObjectPath> {
        let path = ObjectPath::parse(head, self.host_bucket(head).as_deref()).ok()?;
        (self.options.has_s3 && !path.bucket.is_empty()).then_some(path)
    }

    pub(super) fn check_head(&self, head: &Parts) -> Result<(), S3Error> {
        if !self.options.has_s3 {
            return Err(
                S3Code::NotImplemented.because("S3 is turned off on this node: see the setting s3.enabled")
            );
        }
        Ok(check_host(head.version, &head.headers)?)
    }

    /// Verifies a signature. `user`: that of its access key. `is_invited`: the request may come from another web site, if a
    /// user has signed it.
    pub(super) fn authenticate(
        &self,
        head: &Parts,
        signature: &Signature,
        user: Option<&S3User>,
        last_key: &RememberedKey,
        is_invited: bool,
    ) -> Result<S3Identity, S3Error> {
        let signer = signature.verify(
            head,
            secret_key_of(user),
            self.now(),
            self.host_bucket(head).as_deref(),
            last_key,
        )?;
        Ok(S3Identity { signer, ..self.identity(head, user, is_invited)? })
    }

    /// Fails unless a user still has this secret key and these rights. A node that lags learns of a change only at the read
    /// barrier of a request, and the settings that it reads after the barrier may be newer than that change.
    pub(super) async fn confirm(&self, signer: &S3User) -> Result<(), S3Error> {
        match self.find_user(&signer.user.name).await? {
            Some(now) if now.secret_key != signer.secret_key => Err(SignatureError::Mismatch.into()),
            Some(now) if now.user == signer.user => Ok(()),
            _ => Err(S3Code::SlowDown.because("the rights of the user have changed: send the request again")),
        }
    }

    /// Returns the identity of a sender whose signature is verified.
    pub(super) fn identity(
        &self,
        head: &Parts,
        user: Option<&S3User>,
        is_invited: bool,
    ) -> Result<S3Identity, S3Error> {
        let GatewayResources { rules, clients, .. } = &*self.resources;
        // Any page can sign as `anonymous`, so no setting of a bucket lets that in.
        if !is_invited || user.is_none() {
            rules.check(&head.headers, user.is_some(), || clients.member_addresses())?;
        }
        let client = clients.with_token(user.map(|signer| &*signer.token))?;
        Ok(S3Identity { user: user.map(|signer| signer.user.clone()), client, signer: None })
    }

    /// Returns the settings of all buckets, after each change that was acknowledged before this call.
    pub(super) async fn newest_settings(&self) -> Result<Arc<dyn BucketLookup>, S3Error> {
        self.host().newest_buckets(SETTINGS_WAIT_MAX).await.map_err(settings_unknown)
    }

    /// Returns the versioning that holds for a key. Its group decides: that of this node may lack the newest settings.
    #[inline(never)]
    pub(crate) fn versioning_of<'a>(
        &'a self,
        client: &'a Client,
        key: &'a Bytes,
    ) -> BoxFuture<'a, Result<Option<Versioning>, KvError>> {
        Box::pin(async move {
            // First the barrier, at which a node that lags also learns of other groups.
            let own = self.host().newest_buckets(SETTINGS_WAIT_MAX).await?;
            if self.host().has_other_groups()
                && let Some(answer) = ask_for_versioning(client, key).await
            {
                return answer;
            }
            Ok(split_key(key).and_then(|(bucket, _)| own.get(bucket)?.versioning))
        })
    }

    /// Looks for a setting. If there is none, looks again after a read barrier: it may be too new for this node.
    pub(super) async fn find_setting<T>(
        &self,
        find: impl Fn(&Arc<dyn BucketLookup>) -> Option<T>,
    ) -> Option<T> {
        match find(&self.host().current_buckets().await.ok()?) {
            Some(found) => Some(found),
            None => find(&self.host().newest_buckets(SECOND_LOOK_MAX).await.ok()?),
        }
    }

    /// Returns the time in seconds since 1970.
    pub(crate) fn now(&self) -> u64 {
        self.host().unix_seconds()
    }
}

/// Asks the group of a key for its versioning. `None`: the settings of this node must decide.
pub(super) async fn ask_for_versioning(
    client: &Client,
    key: &Bytes,
) -> Option<Result<Option<Versioning>, KvError>> {
    match VersionCalls::new(client).versioning(key).await {
        // Without the right to the key, the request itself is denied.
        Err(Error::Denied(_)) => None,
        answer => Some(answer.map_err(|error| KvError::unavailable(error.to_string()))),
    }
}

pub(super) fn settings_unknown(error: KvError) -> S3Error {
    S3Code::SlowDown.because(format!("cannot read the settings of buckets: {error}"))
}

/// Returns the secret key for a result of [`S3Api::find_user`].
pub(super) fn secret_key_of(user: Option<&S3User>) -> &str {
    user.map_or(SecretKey::ANONYMOUS, |user| &user.secret_key)
}

/// Buckets that have existed lately, so that a steady writer pays no read for its bucket.
#[derive(Default)]
pub(super) struct KnownBuckets(Mutex<BTreeMap<String, Instant>>);

impl KnownBuckets {
    pub(super) fn has(&self, bucket: &str) -> bool {
        self.0.lock().get(bucket).is_some_and(|seen| seen.elapsed() < KNOWN_TIME)
    }

    /// `seen`: a time before the request that has found the bucket.
    pub(super) fn add(&self, bucket: &str, seen: Instant) {
        let mut known = self.0.lock();
        if known.len() >= KNOWN_MAX {
            known.clear();
        }
        if bucket.len() <= KNOWN_NAME_BYTES_MAX {
            known.insert(bucket.into(), seen);
        }
    }

    pub(super) fn remove(&self, bucket: &str) {
        self.0.lock().remove(bucket);
    }
}
