//! MinIO's health probes on the client port, which Compose files, load balancers and `mc ready` send.
//!
//! Their paths are also those of objects in a bucket named `minio`. An object that the sender may read wins.

use std::sync::Arc;
use std::time::Duration;

use axum::http::header::AUTHORIZATION;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use futures::future::BoxFuture;
use kv_api::host::GatewayHost;

use crate::reply::HttpError;
use crate::s3::S3Api;
use crate::web_rules;

const BUCKET: &str = "minio";
/// Time after which a probe that waits for an object looks again whether the node is ready.
const READY_PERIOD: Duration = Duration::from_millis(100);

/// Question of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HealthProbe {
    Live,
    /// Also MinIO's question whether the cluster has a quorum: a ready node has one.
    Ready,
    /// Asks whether this node may be stopped.
    Maintenance,
}

impl HealthProbe {
    /// Returns the question of a request without a signature, if it is a probe.
    pub(crate) fn of(s3: &S3Api, head: &Parts) -> Option<Self> {
        let name = head.uri.path().strip_prefix("/minio/health/")?;
        let is_read = matches!(head.method, Method::GET | Method::HEAD);
        if !is_read || head.headers.contains_key(AUTHORIZATION) || s3.host_bucket(head).is_some() {
            return None;
        }
        let mut probe = match name {
            "live" => Self::Live,
            "ready" | "cluster" | "cluster/read" => Self::Ready,
            _ => return None,
        };
        for parameter in head.uri.query().unwrap_or_default().split('&') {
            match parameter {
                "" | "maintenance=false" => {}
                "maintenance=true" => probe = Self::Maintenance,
                _ => return None,
            }
        }
        Some(probe)
    }
}

/// Answers probes.
pub(crate) struct HealthProbes {
    host: Arc<dyn GatewayHost>,
    is_ready: Box<dyn Fn() -> bool + Send + Sync>,
}

impl HealthProbes {
    pub(crate) fn new(host: Arc<dyn GatewayHost>, is_ready: Box<dyn Fn() -> bool + Send + Sync>) -> Self {
        Self { host, is_ready }
    }

    /// Answers a probe. `read_object` answers the same request as one for an object.
    pub(crate) async fn answer(&self, probe: HealthProbe, read_object: BoxFuture<'_, Response>) -> Response {
        // Without a quorum, the read would wait longer than the probe does. The node may notice the loss only during the read.
        tokio::select! {
            biased;
            () = self.until_not_ready() => {}
            object = self.find_object(read_object) => if let Some(response) = object {
                return response;
            }
        }
        let mut response = match probe {
            HealthProbe::Maintenance => {
                let why = "this node does not answer ?maintenance: stop a node only while `kvadmin cluster health` exits with 0";
                HttpError::new(StatusCode::NOT_IMPLEMENTED, why).into_response()
            }
            // The reason would show the addresses of members to a stranger.
            HealthProbe::Ready if !(self.is_ready)() => {
                let why = "not ready: /readyz on the monitoring port has the reason";
                HttpError::new(StatusCode::SERVICE_UNAVAILABLE, why).into_response()
            }
            HealthProbe::Live | HealthProbe::Ready => StatusCode::OK.into_response(),
        };
        web_rules::keep_private(response.headers_mut());
        response
    }

    async fn until_not_ready(&self) {
        while (self.is_ready)() {
            tokio::time::sleep(READY_PERIOD).await;
        }
    }

    /// Returns `None` if there is no object that the sender may read.
    async fn find_object(&self, read_object: BoxFuture<'_, Response>) -> Option<Response> {
        if !self.may_serve_object().await {
            return None;
        }
        Some(read_object.await)
            .filter(|response| !matches!(response.status().as_u16(), 400 | 401 | 403 | 404))
    }

    /// Returns false if the read would only add a refusal to the audit log.
    async fn may_serve_object(&self) -> bool {
        self.host.anonymous_role().await.is_some()
            || self.host.current_buckets().await.is_ok_and(|buckets| buckets.get(BUCKET).is_some())
    }
}
