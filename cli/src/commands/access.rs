//! `access show`, `access set`, `access confirm`.

use kv_api::cause::texts::WAY_IN;
use kv_client::{BucketCalls, Client, StoreAccess, UserRole};
use serde_json::json;

use super::users::rights_text;
use crate::args::{AccessAction, AnonymousRole};
use crate::bucket_text::bucket_lines;
use crate::context::Context;
use crate::exit::{Exit, Failure, failure_with_advice};
use crate::progress::message;
use crate::question;

/// Runs the command.
///
/// # Errors
/// The cluster refuses, or no node answers.
pub async fn run(action: AccessAction, context: &mut Context) -> Result<Exit, Failure> {
    let client = context.client()?;
    let admin = client.admin();
    let before = admin.access().await?;
    let after = match action {
        AccessAction::Show => before,
        AccessAction::Set { anonymous } => {
            let set = admin.set_anonymous(anonymous.into()).await;
            set.map_err(|error| failure_with_advice(error, "see `kvadmin access show`"))?;
            if before.anonymous == Some(UserRole::Admin) && anonymous != AnonymousRole::Admin {
                message(WAY_IN);
            }
            StoreAccess::new(anonymous.into(), before.is_on_hold)
        }
        AccessAction::Confirm { yes } => {
            confirm(&client, before, yes).await?;
            StoreAccess::new(before.anonymous, false)
        }
    };
    let mut text = anonymous_text(after.anonymous);
    text.extend(
        after.is_on_hold.then_some("\nthe store is on hold after a repair: see `kvadmin access confirm`"),
    );
    let role = after.anonymous.map_or("none".into(), |role| role.to_string());
    context.out.result(&json!({ "anonymous": role, "on_hold": after.is_on_hold }), &text)?;
    Ok(Exit::Ok)
}

fn anonymous_text(role: Option<UserRole>) -> String {
    match role {
        None => "the store is closed: callers without a token get only what buckets publish".into(),
        Some(UserRole::Admin) => "the store is open: callers without a token may do everything".into(),
        Some(role) => format!("callers without a token may {role} all keys"),
    }
}

async fn confirm(client: &Client, access: StoreAccess, yes: bool) -> Result<(), Failure> {
    if !access.is_on_hold {
        message("the store is not on hold");
        return Ok(());
    }
    message("the repair may have lost changes of these rights, or brought back older ones:");
    message(&format!("  {}", anonymous_text(access.anonymous)));
    let users = client.admin().listed_users().await?;
    for listed in &users {
        message(&format!("  user {}: {}", listed.user.name, rights_text(listed)));
    }
    for bucket in BucketCalls::new(client).list(None).await? {
        let lines = bucket_lines(&bucket).into_iter().map(|(name, text)| format!("{name} {text}"));
        message(&format!("  {}", crate::keys::format(Vec::from_iter(lines).join("; ").as_bytes())));
    }
    message(
        "other buckets have no settings. Correct what is wrong with `kvadmin user` and `kvadmin bucket set`",
    );
    if !users.is_empty() {
        message(
            "if you have replaced a token, replace it again with `kvadmin user rotate`: the old one may be back",
        );
    } else if access.anonymous.is_none() {
        message("if the store was open before the damage, also run `kvadmin access set --anonymous admin`");
    }
    if !yes {
        question::confirm("end the hold, and give these rights").await?;
    }
    let ended = client.admin().confirm_access().await;
    ended.map_err(|error| failure_with_advice(error, "you can repeat the command"))
}
