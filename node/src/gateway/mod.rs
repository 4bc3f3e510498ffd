//! HTTP on the client port: the native API of `docs/http.md`, and the S3 API.
//!
//! The gateway is an ordinary client of the cluster, with the token of each request. So any node accepts writes, and nothing
//! here can bypass the check of rights.

mod answer_memory;
mod batches;
mod body;
mod browser;
mod checksum;
mod chunks;
mod coding;
mod data_browser;
mod departure;
mod form_data;
mod get;
mod group_check;
mod inside;
mod json;
mod lists;
mod md5_lanes;
mod pacing;
mod questions;
mod reply;
mod request;
mod resources;
mod s3;
mod signature;
mod trailers;
mod upload;
mod values;
mod versions;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::header::{CONNECTION, DATE};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, Request};
use axum::response::Response;
use futures::StreamExt as _;
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use kv_api::transport::budget::{Account, SMALL_BYTES};
use kv_api::transport::{Connection, ConnectionSlot};
use kv_client::Ttl;

use self::answer_memory::AnswerMemory;
use self::body::RequestBody;
pub(crate) use self::browser::BrowserRules;
use self::data_browser::DataBrowser;
use self::departure::{AttendedIo, BodyArrival, ObservedBody};
pub(crate) use self::inside::Inside;
use self::pacing::PacedIo;
use self::questions::Asker;
use self::reply::{HttpError, http_date, set};
use self::request::{Action, Resource};
use self::resources::GatewayResources;
#[cfg(fuzzing)]
pub use self::s3::fuzzing;
use self::s3::{Credential, S3Api, S3Connection};
use crate::config::Settings;

/// Maximum size of request line and headers together, in bytes.
const HEAD_BYTES_MAX: usize = 80 << 10;
/// Time after which a connection without a complete request is closed.
const IDLE_TIME_MAX: Duration = Duration::from_secs(75);
/// Time for the request in progress when its connection must end.
const DRAIN_TIME_MAX: Duration = Duration::from_millis(4_500);

/// What all HTTP connections share.
pub(crate) struct Gateway {
    resources: Arc<GatewayResources>,
    requires_tokens: bool,
    s3: Arc<S3Api>,
    data_browser: DataBrowser,
}

/// One connection.
struct Caller {
    gateway: Arc<Gateway>,
    replies: Account,
    slot: Arc<ConnectionSlot>,
    s3: S3Connection,
}

impl Gateway {
    pub(crate) fn new(settings: &Settings, inside: Inside) -> Arc<Self> {
        let (shared, resources) = (inside.shared.clone(), Arc::new(GatewayResources::new(settings, inside)));
        let s3 = Arc::new(S3Api::new(settings, shared, resources.clone()));
        Arc::new(Self {
            resources,
            requires_tokens: settings.require_tokens,
            s3,
            data_browser: DataBrowser::new(settings),
        })
    }

    /// Answers the requests of one connection until it ends.
    pub(crate) async fn answer(self: Arc<Self>, Connection { io, stop, slot, peer, .. }: Connection) {
        let replies = self.resources.replies.account();
        let attended = AttendedIo::new(io);
        let io = TokioIo::new(PacedIo::new(Box::new(attended.clone()), replies.clone(), slot.clone()));
        let caller = Caller {
            s3: S3Connection::new(self.s3.clone(), peer.clone(), replies.clone()),
            gateway: self,
            replies,
            slot,
        };
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(IDLE_TIME_MAX).max_buf_size(HEAD_BYTES_MAX);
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
            tracing::debug!(peer, %error, "HTTP connection ended");
        }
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
            Some(credential) => Box::pin(self.s3.respond(head, credential, &mut body)).await,
            None => Box::pin(self.respond_unsigned(head, &mut body)).await,
        };
        // The client got no `100 Continue`: its body may still come. After an empty body, botocore would also take this
        // status for that of its next request.
        if body.is_held_back {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        body.skip_rest();
        // SDKs correct their clocks by this header, so it shows the time that checks signatures.
        set(&mut response, DATE, http_date(self.gateway.s3.now()));
        browser::add_headers(origin, response.headers_mut());
        // Events only wait, so their connection may be replaced by a new one.
        if response.body().size_hint().exact().is_some() || lists::has_events(&response) {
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
        if let Some(file) =
            self.gateway.data_browser.answer(&head).filter(|_| s3.host_bucket(&head).is_none())
        {
            return native_response(file);
        }
        let admitted = self.admit(&head);
        // The native API ignores a bucket in the name of the host, and would look for another key.
        let is_for_s3 = admitted.is_err() || self.gateway.requires_tokens || s3.host_bucket(&head).is_some();
        if is_for_s3 && let Some(credential) = Box::pin(Credential::of_public(s3, &head)).await {
            return Box::pin(self.s3.respond(head, credential, body)).await;
        }
        let answer = match admitted {
            Ok(Some((resource, token))) => self.route(&head, resource, token, body).await,
            Ok(None) => Ok(browser::preflight()),
            Err(refusal) => Err(refusal),
        };
        native_response(answer)
    }

    /// Checks the head of a native request. Returns its meaning and its token; `None` for the question of a browser.
    fn admit<'a>(&self, head: &'a Parts) -> Result<Option<(Resource, Option<&'a str>)>, HttpError> {
        let GatewayResources { clients, rules, .. } = &*self.gateway.resources;
        request::check_host(head.version, &head.headers)?;
        let token = request::token(&head.headers)?;
        rules.check(&head.headers, token.is_some(), || clients.member_addresses())?;
        if head.method == Method::OPTIONS {
            return Ok(None);
        }
        Ok(Some((Resource::parse(&head.method, &head.uri)?, token)))
    }

    async fn route(
        &self,
        head: &Parts,
        Resource { key, action }: Resource,
        token: Option<&str>,
        body: &mut RequestBody,
    ) -> Result<Response, HttpError> {
        let GatewayResources { clients, groups, .. } = &*self.gateway.resources;
        let client = clients.with_token(token)?;
        let headers = &head.headers;
        // A stranger must not take memory from users. A short put needs no permit, and its write checks the token.
        let takes_memory = match action {
            Action::Put { .. } => body.length.is_none_or(|length| length > SMALL_BYTES.into()),
            Action::Batch | Action::List(_) | Action::ListVersions(_) | Action::Ask(_) => true,
            _ => false,
        };
        if takes_memory && (token.is_some() || self.gateway.requires_tokens) {
            client.check_token().await?;
        }
        match action {
            Action::Get => get::get(client, key, None, head, &self.gateway.resources.downloads).await,
            Action::GetVersion(id) => {
                get::get(client, key, Some(id), head, &self.gateway.resources.downloads).await
            }
            Action::RestoreVersion(_) if body.length != Some(0) => {
                Err(HttpError::invalid("a restore has no body"))
            }
            Action::RestoreVersion(id) => {
                Box::pin(versions::restore(&client, key, id, headers, &self.gateway)).await
            }
            Action::ListVersions(query) => {
                let memory = AnswerMemory::new(self.replies.clone());
                Box::pin(memory.build(|| versions::list(&client, &key, &query, &memory))).await
            }
            Action::Put { ttl: Some(Ttl::Keep), .. } if request::condition(headers)?.is_none() => {
                Err(HttpError::invalid("ttl=keep needs a condition, such as `If-Match: \"REVISION\"`"))
            }
            Action::Put { ttl, attributes } => {
                values::put(&client, key, ttl, attributes, headers, body, &self.gateway.resources).await
            }
            Action::Touch { ttl } => values::touch(&client, key, ttl, headers, body.length).await,
            Action::Delete => values::delete(&client, key, headers).await,
            Action::List(page) => {
                let memory = AnswerMemory::new(self.replies.clone());
                memory.build(|| lists::list(&client, key.clone(), &page, &memory)).await
            }
            Action::Watch { after } => {
                lists::watch(&client, key, after, headers, self.slot.end_token().clone()).await
            }
            Action::Batch => batches::commit(&client, headers, body, groups).await,
            Action::Ask(question) => {
                let asker = Asker { client: &client, token, headers, s3: &self.gateway.s3 };
                let memory = AnswerMemory::new(self.replies.clone());
                Box::pin(memory.build(|| asker.answer(question, key.clone(), &memory))).await
            }
        }
    }
}

fn native_response(answer: Result<Response, HttpError>) -> Response {
    let mut response = answer.unwrap_or_else(HttpError::into_response);
    browser::keep_private(response.headers_mut());
    response
}
