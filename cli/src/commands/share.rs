//! `share`: prints a presigned link.

use std::time::{SystemTime, UNIX_EPOCH};

use kv_api::presign::{PresignError, Presigner};
use kv_client::own_user;
use serde_json::json;

use super::stat::no_such_key;
use crate::args::{Origin, Share};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::progress::message;
use crate::views;

/// Runs the command.
///
/// # Errors
/// The user is no S3 user, there is no such object, or no node answers.
pub async fn run(args: Share, context: &mut Context) -> Result<Exit, Failure> {
    let client = context.client()?;
    let user = own_user(&client).await?;
    let signer = Presigner::new(user, context.token()?).map_err(failure)?;
    let origin = match args.url {
        Some(origin) => origin,
        None => Origin::new(context.global.tls_ca.is_some(), &context.one_node().await?),
    };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let lifetime = signer.lifetime(now, args.ttl);
    let url = format!("{origin}{}", signer.path(origin.host(), &args.key.0, now, lifetime).map_err(failure)?);
    client.info(args.key.0.clone()).await?.ok_or_else(|| no_such_key(&args.key.0))?;
    let expires_at = now + lifetime.as_secs();
    if context.out.is_json() {
        context.out.json(&json!({ "url": url, "expires_at": expires_at }))?;
    } else {
        context.out.line(&url)?;
        message(&format!("anyone with this link can read the key until {}", views::seconds(expires_at)));
    }
    Ok(Exit::Ok)
}

fn failure(error: PresignError) -> Failure {
    Failure::new(if error == PresignError::NoS3User { Exit::Refused } else { Exit::Usage }, error.to_string())
}
