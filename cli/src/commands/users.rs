//! `user add`, `user set`, `user list`, `user rotate`, `user remove`.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kv_api::cause::texts::WAY_IN;
use kv_api::users::{ListedUser, UserChange};
use kv_client::manage::{UserExtras, demotes, last_administrator, user_prefixes, user_warnings};
use kv_client::{Client, Error, Grant, Principal, Token, UserRole};
use kv_vfs::{RealVfs, Vfs as _};
use serde::Serialize;
use serde_json::json;

use crate::context::Context;
use crate::exit::{Exit, Failure, failure_with_advice};
use crate::local::SecretFile;
use crate::output::{Align, Base64, TextTable};
use crate::progress::{message, warn};
use crate::{args, keys, question, views};

const SHOWN_ONCE: &str = "store this token in a file that only its user can read: it is not shown again";

const KEEP_TOKEN: &str = "keep the token: it works if `kvadmin user list` shows the user";

/// The document of `-o json`: a user, and the token of a new one.
#[derive(Serialize)]
struct UserJson<'a> {
    name: &'a str,
    role: String,
    prefixes: Vec<Base64<'a>>,
    grants: Vec<GrantJson<'a>>,
    /// In seconds since 1970.
    expires_at: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<String>,
    /// File with the token of a new user.
    #[serde(skip_serializing_if = "Option::is_none")]
    token_file: Option<String>,
    /// Access key of a new user of S3, whose secret key is the token.
    #[serde(skip_serializing_if = "Option::is_none")]
    access_key: Option<&'a str>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    bypass_governance: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    objects_only: bool,
}

#[derive(Serialize)]
struct GrantJson<'a> {
    role: UserRole,
    /// `None`: all keys.
    prefix: Option<Base64<'a>>,
}

impl<'a> UserJson<'a> {
    fn new(user: &'a Principal) -> Self {
        let grant =
            |grant: &'a Grant| GrantJson { role: grant.role, prefix: grant.prefix.as_deref().map(Base64) };
        Self {
            name: &user.name,
            role: user.summary().role.to_string(),
            prefixes: if user.covers(b"") {
                Vec::new()
            } else {
                user.starts(UserRole::Read).map(Base64).collect()
            },
            grants: user.grants.iter().map(grant).collect(),
            expires_at: user.expires_at,
            token: None,
            token_file: None,
            access_key: None,
            bypass_governance: false,
            objects_only: false,
        }
    }

    fn with_extras(user: &'a Principal, extras: UserExtras) -> Self {
        Self {
            access_key: extras.s3.then_some(&user.name),
            bypass_governance: extras.bypass_governance,
            objects_only: extras.objects_only,
            ..Self::new(user)
        }
    }
}

/// Runs the command.
///
/// # Errors
/// The cluster refuses, or no node answers.
pub async fn run(command: args::User, context: &mut Context) -> Result<Exit, Failure> {
    let client = context.client()?;
    match command {
        args::User::Add { name, role, prefixes, grants, out, s3, bypass_governance, objects_only } => {
            let extras = UserExtras { s3, bypass_governance, objects_only };
            let prefixes = user_prefixes(prefixes.into_iter().map(|prefix| prefix.0.into()).collect());
            let mut user = Principal::new(name);
            user.grants =
                role.map_or_else(|| grants_of(&grants), |role| Grant::for_each(role.into(), &prefixes));
            user.expires_at = expiry_of(&grants);
            match out.filter(|path| path.as_os_str() != "-") {
                Some(path) => add_with_file(&client, &user, extras, &path, context).await,
                None => add(&client, &user, extras, context).await,
            }
        }
        args::User::Rotate { name, out } => {
            rotate(&client, &name, out.as_deref().filter(|path| path.as_os_str() != "-"), context).await
        }
        args::User::Set(args) => set(&client, args, context).await,
        args::User::List => list(&client, context).await,
        args::User::Remove { name, yes } => remove(&client, &name, yes, context).await,
    }
}

fn grants_of(options: &args::UserGrants) -> Vec<Grant> {
    let reads = options.read.iter().map(|prefix| (UserRole::Read, prefix));
    let writes = options.write.iter().map(|prefix| (UserRole::Write, prefix));
    // Only `*` is parsed to an empty prefix.
    reads
        .chain(writes)
        .map(|(role, key)| Grant { role, prefix: (!key.0.is_empty()).then(|| key.0.clone().into()) })
        .collect()
}

fn expiry_of(options: &args::UserGrants) -> Option<u64> {
    options.expires.map(|time| now().saturating_add(time).as_secs())
}

fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Adds a user with this token.
async fn add_user(client: &Client, user: &Principal, extras: UserExtras, token: &Token) -> Result<(), Error> {
    let was_open = client.admin().access().await?.anonymous == Some(UserRole::Admin);
    // Afterwards, this client may have no right.
    let warnings = user_warnings(client, user, extras, keys::format).await;
    client.admin().add_user_with(user, extras, token).await?;
    if extras.s3 {
        message(&format!("for S3 clients, the access key is {}, and the secret key is the token", user.name));
        message("the cluster and its backups store this token: protect their files");
    }
    warn(warnings);
    if was_open {
        message(&format!("this first user has closed the store, so all clients need a token now; {WAY_IN}"));
        message(
            "to keep clients without a token working for now, run `kvadmin access set --anonymous write` with it",
        );
    }
    Ok(())
}

async fn set(client: &Client, args: args::SetUser, context: &mut Context) -> Result<Exit, Failure> {
    let switch = |on: bool, off: bool| (on || off).then_some(on);
    let change = UserChange {
        grants: grants_of(&args.grants),
        replaces_expiry: args.never_expires || args.grants.expires.is_some(),
        expires_at: expiry_of(&args.grants),
        role: args.role.map(UserRole::from),
        replaces_prefixes: args.all_keys || !args.prefixes.is_empty(),
        prefixes: user_prefixes(args.prefixes.into_iter().map(|prefix| prefix.0.into()).collect()),
        bypasses_governance: switch(args.bypass_governance, args.no_bypass_governance),
        is_objects_only: switch(args.objects_only, args.no_objects_only),
    };
    let name = &args.name;
    if demotes(&change)
        && !args.yes
        && let Some(why) = last_administrator(client, name).await?
    {
        message(&why);
        question::confirm("demote this user").await?;
    }
    // Before the change, by which the caller may demote itself.
    let before = UserExtras::read(client, name).await?;
    let changed = client
        .admin()
        .change_user(name, &change)
        .await
        .map_err(|error| failure_with_advice(error, "you can repeat the command"))?;
    let changed = changed.ok_or_else(|| no_such_user(name))?;
    let user = &changed.user;
    let extras = before.after(&change, &changed);
    warn(user_warnings(client, user, extras, keys::format).await);
    let text =
        format!("user {name} now has the role {}, for {}", role_text(user, extras), prefixes_text(user));
    context.out.result(&UserJson::with_extras(user, extras), &text)?;
    Ok(Exit::Ok)
}

/// Adds a user, and prints the token.
async fn add(
    client: &Client,
    user: &Principal,
    extras: UserExtras,
    context: &mut Context,
) -> Result<Exit, Failure> {
    let token = Token::new(rand::random());
    let added = add_user(client, user, extras, &token).await;
    if added.as_ref().err().is_none_or(Error::may_have_happened) {
        let token = token.reveal();
        if !context.out.is_json() {
            message(SHOWN_ONCE);
        }
        context.out.result(
            &UserJson { token: Some(token.clone()), ..UserJson::with_extras(user, extras) },
            &token,
        )?;
    }
    added.map(|()| Exit::Ok).map_err(|error| failure_with_advice(error, KEEP_TOKEN))
}

/// Adds a user, and writes the token to a new file.
async fn add_with_file(
    client: &Client,
    user: &Principal,
    extras: UserExtras,
    path: &Path,
    context: &mut Context,
) -> Result<Exit, Failure> {
    // Store the token first: this user may close the store, and be its only administrator.
    let token = Token::new(rand::random());
    let written = create_token_file(path)?.write(&format!("{}\n", token.reveal()));
    written.map_err(|error| Failure::from(error).of(path.display()).and("; the user was not added"))?;
    if let Err(error) = add_user(client, user, extras, &token).await {
        if !error.may_have_happened() {
            RealVfs.remove(path)?;
        }
        return Err(failure_with_advice(error, KEEP_TOKEN));
    }
    let file = path.display().to_string();
    let text = format!("added user {}; the token is in {file}", user.name);
    context.out.result(&UserJson { token_file: Some(file), ..UserJson::with_extras(user, extras) }, &text)?;
    Ok(Exit::Ok)
}

fn create_token_file(path: &Path) -> Result<SecretFile, Failure> {
    SecretFile::create(path).map_err(|error| {
        let hint = match error.kind() {
            ErrorKind::AlreadyExists => "; it may contain a token, so choose another name",
            _ => "",
        };
        Failure::from(error).of(path.display()).and(hint)
    })
}

/// Replaces a token. The caller gets the new one even without an answer: the old one may be that of the last administrator.
async fn rotate(
    client: &Client,
    name: &str,
    out: Option<&Path>,
    context: &mut Context,
) -> Result<Exit, Failure> {
    let token = Token::new(rand::random());
    if let Some(path) = out {
        let written = create_token_file(path)?.write(&format!("{}\n", token.reveal()));
        written.map_err(|error| Failure::from(error).of(path.display()).and("; the old token stays"))?;
    }
    let rotated = match client.admin().rotate_user(name, &token).await {
        Ok(Some(rotated)) => rotated,
        Err(error) if error.may_have_happened() => {
            if out.is_none() {
                context.out.result(&json!({ "name": name, "token": token.reveal() }), &token.reveal())?;
            }
            return Err(Failure::from(error).and("; keep the old and the new token, and try which one works"));
        }
        unchanged => {
            if let Some(path) = out {
                RealVfs.remove(path)?;
            }
            return Err(unchanged.map_or_else(Failure::from, |_| no_such_user(name)));
        }
    };
    if rotated.has_secret_key {
        message(&format!(
            "for S3 clients, the access key is still {name}, and the secret key is the new token"
        ));
    }
    let user =
        UserJson { access_key: rotated.has_secret_key.then_some(name), ..UserJson::new(&rotated.user) };
    if let Some(file) = out.map(|path| path.display().to_string()) {
        let text = format!("replaced the token of {name}; the new one is in {file}");
        context.out.result(&UserJson { token_file: Some(file), ..user }, &text)?;
    } else {
        message(SHOWN_ONCE);
        context.out.result(&UserJson { token: Some(token.reveal()), ..user }, &token.reveal())?;
    }
    Ok(Exit::Ok)
}

fn no_such_user(name: &str) -> Failure {
    Failure::new(Exit::NotFound, format!("there is no user {name}: see `kvadmin user list`"))
}

async fn list(client: &Client, context: &mut Context) -> Result<Exit, Failure> {
    let users = client.admin().listed_users().await?;
    if context.out.is_json() {
        let documents: Vec<_> =
            users.iter().map(|listed| UserJson::with_extras(&listed.user, listed.into())).collect();
        context.out.json(&documents)?;
        return Ok(Exit::Ok);
    }
    let mut table =
        TextTable::new(&[("NAME", Align::Left), ("ROLE", Align::Left), ("PREFIXES", Align::Left)]);
    for listed in &users {
        let user = &listed.user;
        let role = role_text(user, listed.into());
        table.row(&mut context.out, vec![user.name.clone(), role, prefixes_text(user)])?;
    }
    table.end(&mut context.out)?;
    Ok(Exit::Ok)
}

/// Formats the roles and the prefixes of a user.
pub(super) fn rights_text(listed: &ListedUser) -> String {
    format!("{}, for {}", role_text(&listed.user, listed.into()), prefixes_text(&listed.user))
}

fn role_text(user: &Principal, extras: UserExtras) -> String {
    let roles = BTreeSet::from_iter(user.grants.iter().map(|grant| grant.role));
    let roles = Vec::from_iter(roles.iter().map(UserRole::to_string)).join(" and ");
    let bypass = if extras.bypass_governance { ", bypasses governance" } else { "" };
    let limit = if extras.objects_only { ", objects-only" } else { "" };
    let state = if user.has_expired(&|| now().as_secs() * 1000) { "expired" } else { "until" };
    let end = user.expires_at.map(|time| format!(", {state} {}", views::seconds(time))).unwrap_or_default();
    format!("{roles}{bypass}{limit}{end}")
}

/// Formats the prefixes as the options take them; if their roles differ, each after its role.
fn prefixes_text(user: &Principal) -> String {
    let lowest = user.summary().role;
    let has_one_role = user.grants.iter().all(|grant| grant.role == lowest);
    let typed = |Grant { role, prefix }: &Grant| {
        let keys = match prefix {
            Some(prefix) => keys::format(prefix) + if prefix.ends_with(b"/") { "" } else { "*" },
            None => "all keys".into(),
        };
        if has_one_role { keys } else { format!("{role} {keys}") }
    };
    Vec::from_iter(user.grants.iter().map(typed)).join(", ")
}

async fn remove(client: &Client, name: &str, yes: bool, context: &mut Context) -> Result<Exit, Failure> {
    if !yes && let Some(why) = last_administrator(client, name).await? {
        return Err(Failure::new(Exit::Refused, format!("{why}; add --yes to remove it")));
    }
    let removed = client.admin().remove_user(name).await;
    if !removed.map_err(|error| failure_with_advice(error, "see `kvadmin user list`"))? {
        return Err(no_such_user(name));
    }
    context.out.result(&json!({ "removed": name }), &format!("removed user {name}"))?;
    Ok(Exit::Ok)
}
