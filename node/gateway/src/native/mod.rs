//! The native HTTP API, as `docs/http-reference.md` describes it, and the data browser, which uses it.

mod batches;
mod data_browser;
mod json;
mod lists;
mod manage;
mod public;
mod questions;
mod sender;
mod values;
mod versions;

use std::sync::Arc;

use axum::http::Method;
use axum::http::request::Parts;
use axum::response::Response;
use kv_api::host::GatewayHost;
use kv_api::transport::ConnectionSlot;
use kv_api::transport::budget::{Account, SMALL_BYTES};
use kv_client::{Client, Ttl};

pub(crate) use self::data_browser::DataBrowser;
pub(crate) use self::lists::has_events;
use self::manage::Manager;
use self::questions::Asker;
pub(crate) use self::sender::Sender;
use crate::body::RequestBody;
use crate::connection::answer_memory::AnswerMemory;
use crate::reply::HttpError;
use crate::request::{self, Action, Resource};
use crate::resources::GatewayResources;
use crate::{Gateway, get, s3};

/// The native API on one connection.
pub(crate) struct NativeApi<'c> {
    gateway: &'c Gateway,
    /// Address of the client.
    address: &'c Arc<str>,
    replies: &'c Account,
    slot: &'c ConnectionSlot,
}

impl<'c> NativeApi<'c> {
    pub(crate) fn new(
        gateway: &'c Gateway,
        address: &'c Arc<str>,
        replies: &'c Account,
        slot: &'c ConnectionSlot,
    ) -> Self {
        Self { gateway, address, replies, slot }
    }

    /// Checks the head of a native request. Returns its meaning and its token; `None` for the question of a browser.
    pub(crate) fn admit<'a>(
        &self,
        head: &'a Parts,
    ) -> Result<Option<(Resource, Option<&'a str>)>, HttpError> {
        let GatewayResources { clients, rules, .. } = &*self.gateway.resources;
        request::check_host(head.version, &head.headers)?;
        let token = request::token(&head.headers)?;
        rules.check(&head.headers, token.is_some(), || clients.member_addresses())?;
        if head.method == Method::OPTIONS {
            return Ok(None);
        }
        Ok(Some((Resource::parse(&head.method, &head.uri)?, token)))
    }

    pub(crate) async fn route(
        &self,
        head: &Parts,
        mut resource: Resource,
        sender: Sender<'_>,
        body: &mut RequestBody,
    ) -> Result<Response, HttpError> {
        let GatewayResources { clients, groups, host, .. } = &*self.gateway.resources;
        let token = sender.token();
        let client = clients.with_token(token)?;
        if !host.is_current() {
            prepare_forwarding(&**host, &client)?;
        }
        let headers = &head.headers;
        s3::check_native_headers(headers, matches!(resource.action, Action::Put { .. }))?;
        if let Action::Put { attributes, .. } = &mut resource.action {
            *attributes = s3::attributes_of_native(std::mem::take(attributes), headers)?;
        }
        if sender.is_signed() {
            Box::pin(sender.admit(&client, &resource, headers, body.length)).await?;
        }
        let Resource { key, action } = resource;
        // A stranger must not take memory from users. A short put needs no permit, and its write checks the token.
        let takes_memory = match action {
            Action::Put { .. } => body.length.is_none_or(|length| length > SMALL_BYTES.into()),
            Action::Batch
            | Action::List(_)
            | Action::ListVersions(_)
            | Action::Ask(_)
            | Action::Manage(_) => true,
            _ => false,
        };
        if takes_memory && (token.is_some() || host.anonymous_role().await.is_none()) {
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
                Box::pin(versions::restore(&client, key, id, headers, self.gateway)).await
            }
            Action::ListVersions(query) => {
                let memory = AnswerMemory::new(self.replies.clone());
                Box::pin(memory.build(|| versions::list(&client, sender, &key, &query, &memory))).await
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
                memory
                    .build(|| lists::list(&client, sender, key.clone(), &page, &self.gateway.s3, &memory))
                    .await
            }
            Action::Watch { after } => {
                lists::watch(&client, key, after, headers, self.slot.end_token().clone()).await
            }
            Action::Batch => batches::commit(&client, headers, body, groups, &**host).await,
            Action::Manage(call) => {
                let memory = AnswerMemory::new(self.replies.clone());
                let manager = Manager {
                    gateway: self.gateway,
                    client: &client,
                    sender,
                    address: self.address,
                    headers,
                    memory,
                };
                Box::pin(manager.answer(call, &key, body)).await
            }
            Action::Ask(question) => {
                let asker = Asker { client: &client, host: &**host, sender, headers, s3: &self.gateway.s3 };
                let memory = AnswerMemory::new(self.replies.clone());
                Box::pin(memory.build(|| asker.answer(question, key.clone(), &memory))).await
            }
        }
    }
}

/// Lets the client of a node that lags ask the other members, also if the node does not know its token yet.
fn prepare_forwarding(host: &dyn GatewayHost, client: &Client) -> Result<(), HttpError> {
    let members = host.members();
    if members.iter().any(|member| member.id == host.node_id()) {
        client.add_nodes(&Vec::from_iter(members.into_iter().map(|member| member.addr)));
        return Ok(());
    }
    // A joining node learns the present members only with its data.
    host.behind().map_or(Ok(()), |why| Err(HttpError::behind(&why)))
}
