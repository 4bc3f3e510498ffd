//! One HTTP connection: its limits of time and memory, and the choice of the API for each request.

pub(crate) mod answer_memory;
mod departure;
mod pacing;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::header::{CONNECTION, DATE};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, Request, StatusCode};
use axum::response::Response;
use futures::StreamExt as _;
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use kv_api::audit::Auditor;
use kv_api::transport::budget::Account;
use kv_api::transport::{Connection, ConnectionSlot};

use self::departure::{AttendedIo, BodyArrival, ObservedBody};
use self::pacing::PacedIo;
use crate::body::RequestBody;
use crate::native::{self, NativeApi, Sender};
use crate::probes::HealthProbe;
use crate::reply::{HttpError, http_date, set, shortened};
use crate::request::{Action, Resource};
use crate::s3::signature::Signature;
use crate::s3::{self, Credential, S3Connection};
use crate::{Gateway, request, web_rules};

const LOG: &str = "kvnode::gateway";

/// Maximum size of request line and headers together, in bytes.
const HEAD_BYTES_MAX: usize = 80 << 10;
/// Maximum length of one read, in bytes. Only a fast body makes the buffer of its connection so long.
const READ_BYTES_MAX: usize = 256 << 10;
/// Time after which a connection without a complete request is closed.
const IDLE_TIME_MAX: Duration = Duration::from_secs(75);
/// Time for the request in progress when its connection must end.
const DRAIN_TIME_MAX: Duration = Duration::from_millis(4_500);

/// One connection.
struct Caller {
    gateway: Arc<Gateway>,
    /// Address of the client.
    address: Arc<str>,
    replies: Account,
    slot: Arc<ConnectionSlot>,
    s3: S3Connection,
}

/// Answers the requests of one connection until it ends.
pub(crate) async fn answer(gateway: Arc<Gateway>, Connection { io, stop, slot, peer, .. }: Connection) {
    let replies = gateway.resources.replies.account();
    let attended = AttendedIo::new(io);
    let io = TokioIo::new(PacedIo::new(Box::new(attended.clone()), replies.clone(), slot.clone()));
    let address = Arc::<str>::from(peer.as_str());
    let caller = Caller {
        s3: S3Connection::new(gateway.s3.clone(), address.clone(), replies.clone(), slot.end_token().clone()),
        gateway,
        address,
        replies,
        slot,
    };
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(IDLE_TIME_MAX);
    builder.max_header_size(HEAD_BYTES_MAX).max_buf_size(READ_BYTES_MAX);
    // hyper would drop a request at the first sign of a close. `AttendedIo` decides that.
    builder.half_close(true);
    // hyper's cached date does not follow a clock that is set back.
    builder.auto_date_header(false);
    let service = service_fn(|request: Request<Incoming>| {
        let arrival = BodyArrival::default();
        let request = request.map(|body| arrival.observe(body));
        attended.attend(arrival, caller.respond(request))
    });
    let mut connection = pin!(builder.serve_connection(io, service));
    let ended = match stop.run_until_cancelled(connection.as_mut()).await {
        Some(ended) => ended,
        None => {
            connection.as_mut().graceful_shutdown();
            tokio::time::timeout(DRAIN_TIME_MAX, connection).await.unwrap_or(Ok(()))
        }
    };
    if let Err(error) = ended {
        tracing::debug!(target: LOG, peer, %error, "HTTP connection ended");
    }
}

impl Caller {
    async fn respond(&self, request: Request<ObservedBody>) -> Response {
        let busy = self.slot.begin_activity();
        let (head, body) = request.into_parts();
        let mut body = RequestBody::new(&head.headers, body, self.gateway.resources.bodies.clone());
        let origin = self.gateway.resources.rules.listed_origin(&head.headers).cloned();
        // In boxes, so that neither an idle connection nor the other API pays for the size of a future.
        let mut response = match Credential::of(&self.gateway.s3, &head) {
            Some(Credential::Signature(Ok(signature))) if signature.is_native() => {
                Box::pin(self.respond_signed(&head, &signature, &mut body)).await
            }
            _ if let Some(refusal) = s3::refuse_foreign(&head) => refusal,
            Some(credential) => Box::pin(self.s3.respond(head, credential, &mut body)).await,
            None => match HealthProbe::of(&self.gateway.s3, &head) {
                Some(probe) => {
                    self.gateway.probes.answer(probe, Box::pin(self.respond_unsigned(head, &mut body))).await
                }
                None => Box::pin(self.respond_unsigned(head, &mut body)).await,
            },
        };
        // The client got no `100 Continue`: its body may still come. After an empty body, botocore would also take this
        // status for that of its next request.
        if body.is_held_back {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        body.skip_rest();
        // SDKs correct their clocks by this header, so it shows the time that checks signatures.
        set(&mut response, DATE, http_date(self.gateway.s3.now()));
        web_rules::add_headers(origin, response.headers_mut());
        // Events only wait, so their connection may be replaced by a new one.
        if response.body().size_hint().exact().is_some() || native::has_events(&response) {
            return response;
        }
        response.map(|body| Body::from_stream(body.into_data_stream().inspect(move |_| _ = &busy)))
    }

    /// Answers as the native API, unless that would refuse a request which the settings of a bucket allow.
    async fn respond_unsigned(&self, head: Parts, body: &mut RequestBody) -> Response {
        let s3 = &self.gateway.s3;
        if head.method == Method::OPTIONS
            && let Some(response) = Box::pin(s3::preflight(s3, &head)).await
        {
            return response;
        }
        if let Some(credential) = Credential::of_sdk(s3, &head).await {
            return Box::pin(self.s3.respond(head, credential, body)).await;
        }
        if let Some(file) =
            self.gateway.data_browser.answer(&head).filter(|_| s3.host_bucket(&head).is_none())
        {
            return native_response(file);
        }
        let native = NativeApi::new(&self.gateway, &self.address, &self.replies, &self.slot);
        let admitted = native.admit(&head);
        // The native API ignores a bucket in the name of the host, and would look for another key.
        let is_for_s3 = admitted.is_err()
            || self.gateway.resources.host.anonymous_role().await.is_none()
            || s3.host_bucket(&head).is_some();
        if is_for_s3 && let Some(credential) = Box::pin(Credential::of_public(s3, &head)).await {
            return Box::pin(self.s3.respond(head, credential, body)).await;
        }
        let host = &self.gateway.resources.host;
        let key = admitted.as_ref().ok().and_then(Option::as_ref).map(|(resource, _)| resource.key.clone());
        let answer = match admitted {
            Ok(None) => Ok(web_rules::preflight()),
            // This node may lack the setting that allows the request. Browsers and caches would keep another refusal.
            _ if is_for_s3
                && Credential::may_be_open(s3, &head)
                && let Some(why) = host.behind() =>
            {
                Err(HttpError::behind(&why))
            }
            Ok(Some((resource, token))) => native.route(&head, resource, Sender::Token(token), body).await,
            Err(refusal) => Err(refusal),
        };
        if let Some(error) = refusal_in(&answer) {
            log_refusal(&Box::pin(self.auditor_of_token(&head)).await, &head, key.as_deref(), error);
        }
        native_response(answer)
    }

    /// Answers a request to the native API that is signed with an access key.
    async fn respond_signed(&self, head: &Parts, signature: &Signature, body: &mut RequestBody) -> Response {
        let mut auditor = Auditor::new(self.gateway.resources.host.audit_log(), self.address.clone(), None);
        let resource = Resource::parse(&head.method, &head.uri);
        let key = resource.as_ref().ok().map(|resource| resource.key.clone());
        let answer = async {
            let signer = self.s3.native_signer(head, signature, &mut auditor).await?;
            let resource = resource?;
            // A get shows only what the service has read with the token of its sender.
            let describes =
                head.method.is_safe() && !matches!(resource.action, Action::Get | Action::GetVersion(_));
            let native = NativeApi::new(&self.gateway, &self.address, &self.replies, &self.slot);
            let answer = native.route(head, resource, Sender::Signed(&signer), body).await;
            if describes {
                self.s3.confirm_native(&signer).await?;
            }
            answer
        };
        let answer = answer.await;
        if let Some(error) = refusal_in(&answer) {
            log_refusal(&auditor, head, key.as_deref(), error);
        }
        native_response(answer)
    }

    async fn auditor_of_token(&self, head: &Parts) -> Auditor {
        let sender = Sender::Token(request::token(&head.headers).ok().flatten());
        sender.auditor(&*self.gateway.resources.host, &self.address).await
    }
}

fn refusal_in(answer: &Result<Response, HttpError>) -> Option<&HttpError> {
    answer
        .as_ref()
        .err()
        .filter(|error| matches!(error.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN))
}

fn log_refusal(auditor: &Auditor, head: &Parts, key: Option<&[u8]>, error: &HttpError) {
    let request = format!("HTTP.{}", shortened(head.method.as_str()));
    auditor.refusal(&request, key.filter(|key| !key.is_empty()), &error.message());
}

fn native_response(answer: Result<Response, HttpError>) -> Response {
    let mut response = answer.unwrap_or_else(HttpError::into_response);
    web_rules::keep_private(response.headers_mut());
    response
}
