//! Lists and changes users. The sender makes each new token, so that no answer has one, and none is lost with an answer.

use axum::http::StatusCode;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use kv_api::users::{ListedUser, OwnUser, UserChange};
use kv_client::manage::{
    UserExtras, demotes, last_administrator, parse_prefix, user_prefixes, user_warnings,
};
use kv_client::{Client, Grant, Principal, Token, User, UserRole};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::Managed;
use crate::reply::{HttpError, named, shortened};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct JsonNewUser {
    pub name: String,
    token: String,
    role: Option<UserRole>,
    /// Required beside `role`, so that a slip does not open all keys.
    prefixes: Option<Vec<JsonPrefix>>,
    grants: Option<Vec<JsonGrant>>,
    expires_at: Option<u64>,
    #[serde(default)]
    s3: bool,
    #[serde(default)]
    bypass_governance: bool,
    #[serde(default)]
    objects_only: bool,
}

/// A missing field keeps its value.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct JsonUserChange {
    pub name: String,
    role: Option<UserRole>,
    prefixes: Option<Vec<JsonPrefix>>,
    grants: Option<Vec<JsonGrant>>,
    expires_at: Option<u64>,
    #[serde(default)]
    never_expires: bool,
    bypass_governance: Option<bool>,
    objects_only: Option<bool>,
    #[serde(default)]
    yes: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct JsonRotation {
    pub name: String,
    token: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct JsonRemoval {
    pub name: String,
    #[serde(default)]
    yes: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonGrant {
    role: UserRole,
    /// `null`: all keys. With this attribute, the field cannot be left out.
    #[serde(deserialize_with = "Option::deserialize")]
    prefix: Option<JsonPrefix>,
}

/// The form that [`named`] gives.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum JsonPrefix {
    Key(String),
    KeyBase64(String),
}

/// Returns name, rights and expiry of a user.
pub(in crate::native) fn user_fields(user: &Principal) -> Map<String, Value> {
    let User { name, role, prefixes } = user.summary();
    let grant = |Grant { role, prefix }: &Grant| json!({ "role": role, "prefix": prefix.as_ref().map(|it| named(it)) });
    let fields = [
        ("name", name.into()),
        ("role", json!(role)),
        ("prefixes", prefixes.iter().map(|prefix| named(prefix)).collect()),
        ("grants", user.grants.iter().map(grant).collect()),
        ("expires_at", user.expires_at.into()),
    ];
    fields.into_iter().map(|(name, value)| (name.into(), value)).collect()
}

pub(super) async fn list(client: &Client) -> Result<Managed, HttpError> {
    let users = client.admin().listed_users().await?;
    let listed = |ListedUser { user, bypass_governance, objects_only }: &ListedUser| {
        let mut fields = user_fields(user);
        fields.insert("bypass_governance".into(), (*bypass_governance).into());
        fields.insert("objects_only".into(), (*objects_only).into());
        fields
    };
    Ok(Managed::Done(json!({ "users": Value::from_iter(users.iter().map(listed)) })))
}

pub(super) async fn add(client: &Client, new: JsonNewUser) -> Result<Managed, HttpError> {
    let JsonNewUser { name, token, role, prefixes, grants, expires_at, s3, bypass_governance, objects_only } =
        new;
    let mut user = Principal::new(name);
    user.expires_at = expires_at;
    user.grants = match (role, prefixes, grants) {
        (Some(role), Some(prefixes), None) => Grant::for_each(role, &decoded(prefixes)?),
        (None, None, Some(grants)) => decoded_grants(grants)?,
        _ => return Err(HttpError::invalid("a user needs either role and prefixes, or grants")),
    };
    user.validate().map_err(HttpError::invalid)?;
    let extras = UserExtras { s3, bypass_governance, objects_only };
    // The first user takes all rights from a client without a token.
    let answer = changed(client, &user, extras).await;
    client.admin().add_user_with(&user, extras, &parsed(&token)?).await?;
    Ok(answer)
}

pub(super) async fn set(client: &Client, wanted: JsonUserChange) -> Result<Managed, HttpError> {
    let name = &wanted.name;
    if wanted.never_expires && wanted.expires_at.is_some() {
        return Err(HttpError::invalid("never_expires contradicts expires_at"));
    }
    let change = UserChange {
        grants: wanted.grants.map(decoded_grants).transpose()?.unwrap_or_default(),
        replaces_expiry: wanted.never_expires || wanted.expires_at.is_some(),
        expires_at: wanted.expires_at,
        role: wanted.role,
        replaces_prefixes: wanted.prefixes.is_some(),
        prefixes: decoded(wanted.prefixes.unwrap_or_default())?,
        bypasses_governance: wanted.bypass_governance,
        is_objects_only: wanted.objects_only,
    };
    if demotes(&change)
        && !wanted.yes
        && let Some(why) = last_administrator(client, name).await?
    {
        return Ok(Managed::Question(json!({ "last_administrator": why })));
    }
    // Before the change, by which the sender may demote itself.
    let before = UserExtras::read(client, name).await?;
    let own = client.admin().change_user(name, &change).await?.ok_or_else(|| no_such_user(name))?;
    Ok(changed(client, &own.user, before.after(&change, &own)).await)
}

pub(super) async fn rotate(
    client: &Client,
    JsonRotation { name, token }: JsonRotation,
) -> Result<Managed, HttpError> {
    let rotated = client.admin().rotate_user(&name, &parsed(&token)?).await?;
    let OwnUser { has_secret_key, .. } = rotated.ok_or_else(|| no_such_user(&name))?;
    Ok(Managed::Done(json!({ "s3": has_secret_key, "warnings": [] })))
}

pub(super) async fn remove(
    client: &Client,
    JsonRemoval { name, yes }: JsonRemoval,
) -> Result<Managed, HttpError> {
    if !yes && let Some(why) = last_administrator(client, &name).await? {
        return Ok(Managed::Question(json!({ "last_administrator": why })));
    }
    if !client.admin().remove_user(&name).await? {
        return Err(no_such_user(&name));
    }
    Ok(Managed::Done(json!({ "warnings": [] })))
}

async fn changed(client: &Client, user: &Principal, extras: UserExtras) -> Managed {
    let warnings = user_warnings(client, user, extras, |key| String::from_utf8_lossy(key).into()).await;
    Managed::Done(json!({ "s3": extras.s3, "warnings": warnings }))
}

fn decoded(prefixes: Vec<JsonPrefix>) -> Result<Vec<Bytes>, HttpError> {
    let bytes = |prefix| match prefix {
        JsonPrefix::Key(text) => Ok(Bytes::from(text)),
        JsonPrefix::KeyBase64(text) => BASE64_STANDARD
            .decode(text)
            .map(Bytes::from)
            .map_err(|error| HttpError::invalid(error).at("key_base64")),
    };
    let parsed = |prefix| {
        let typed: Bytes = bytes(prefix)?;
        parse_prefix(&typed).map(Bytes::copy_from_slice).map_err(HttpError::invalid)
    };
    prefixes.into_iter().map(parsed).collect::<Result<_, _>>().map(user_prefixes)
}

fn decoded_grants(grants: Vec<JsonGrant>) -> Result<Vec<Grant>, HttpError> {
    if grants.is_empty() {
        return Err(HttpError::invalid("a user needs at least one grant"));
    }
    let grant =
        |JsonGrant { role, prefix }| Ok(Grant { role, prefix: decoded(Vec::from_iter(prefix))?.pop() });
    grants.into_iter().map(grant).collect()
}

fn parsed(token: &str) -> Result<Token, HttpError> {
    token.parse().map_err(HttpError::invalid)
}

fn no_such_user(name: &str) -> HttpError {
    HttpError::new(StatusCode::NOT_FOUND, format!("there is no user {}", shortened(name)))
}
