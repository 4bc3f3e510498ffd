//! `feed`: adds, lists, runs, skips and removes feeds.

mod child;
mod input;
pub(super) mod removal;
mod run;

use kv_api::disks::short_time;
use kv_api::feeds::{FeedState, ListedFeed};
use kv_client::{Client, Error, FeedBacklog, FeedCalls, Scan};
use serde_json::{Value, json};

use crate::args::{FeedAction, Key};
use crate::context::Context;
use crate::exit::{Exit, Failure, failure_with_advice};
use crate::keys;
use crate::output::{Align, Base64, TextTable};
use crate::progress::message;
use crate::question::confirm;

/// Runs the command.
///
/// # Errors
/// There is no such feed, the store refuses, or no node answers.
pub async fn run(action: FeedAction, context: &mut Context) -> Result<Exit, Failure> {
    let (json, text) = match action {
        FeedAction::Add { name, prefix: Key(prefix), user } => {
            add(&context.client()?, &name, &prefix, user.as_deref()).await?
        }
        FeedAction::List => return list(context).await,
        FeedAction::Run(args) => return run::run(&args, context).await,
        FeedAction::Skip { name, all, yes } => skip(&context.client()?, &name, all, yes).await?,
        FeedAction::Remove { name, yes } => {
            let client = context.client()?;
            if !yes {
                confirm_loss("remove", &find(&client, &name).await?).await?;
            }
            if !FeedCalls::new(&client).remove(&name).await.map_err(failure_of_change)? {
                return Err(no_such_feed(&name));
            }
            (json!({ "removed": name }), format!("removed the feed {name}"))
        }
    };
    context.out.result(&json, &text)?;
    Ok(Exit::Ok)
}

async fn add(
    client: &Client,
    name: &str,
    prefix: &[u8],
    user: Option<&str>,
) -> Result<(Value, String), Failure> {
    keys::check_prefix(client, prefix).await?;
    let position = client.watch(Scan::prefix(prefix.to_vec()), None).store_position().await?;
    FeedCalls::new(client).add(name, prefix, user, &position).await.map_err(failure_of_change)?;
    let text = format!("added the feed {name}");
    Ok((json!({ "added": name, "position": position.to_string() }), text))
}

async fn list(context: &mut Context) -> Result<Exit, Failure> {
    let feeds = FeedCalls::new(&context.client()?).list().await?;
    if context.out.is_json() {
        context.out.json(&json!({ "feeds": Vec::from_iter(feeds.iter().map(feed_json)) }))?;
    } else if feeds.is_empty() {
        message("there are no feeds: `kvadmin feed add` adds one");
    } else {
        let row = |feed: &ListedFeed| {
            let user = feed.user.clone().unwrap_or("-".into());
            let behind = short_time(feed.behind.as_secs());
            vec![feed.name.clone(), keys::format(&feed.prefix), user, behind, feed.state.to_string()]
        };
        let columns = ["FEED", "PREFIX", "USER", "BEHIND", "STATE"].map(|heading| (heading, Align::Left));
        let width = context.out.width().unwrap_or(usize::MAX);
        context.out.line(&TextTable::lines(&columns, feeds.iter().map(row).collect(), width).join("\n"))?;
    }
    Ok(Exit::Ok)
}

fn feed_json(feed: &ListedFeed) -> Value {
    let state = match feed.state {
        FeedState::Running => "running",
        FeedState::Gap => "gap",
        FeedState::Failing(_) | FeedState::Waiting(_) | FeedState::FailingAt(_) | FeedState::Skipped => {
            "failing"
        }
    };
    json!({
        "name": feed.name,
        "prefix": Base64(&feed.prefix),
        "user": feed.user,
        "webhook": feed.rules.as_ref().map(|rules| &rules.webhook),
        "position": feed.position,
        "behind_seconds": feed.behind.as_secs(),
        "state": state,
        "failure": feed.state.failure(),
    })
}

async fn skip(client: &Client, name: &str, skips_all: bool, yes: bool) -> Result<(Value, String), Failure> {
    let feed = find(client, name).await?;
    let state = feed.state.clone();
    // No consumer can get the changes behind a gap.
    if skips_all && !yes && state != FeedState::Gap {
        confirm_loss("skip all of", &feed).await?;
    }
    let backlog = FeedBacklog::new(client, feed);
    if skips_all {
        backlog.skip_all().await.map_err(failure_of_change)?;
        return Ok((
            json!({ "feed": name, "skipped": "all" }),
            format!("the feed {name} continues from now"),
        ));
    }
    let Some(change) = backlog.skip_failing().await.map_err(failure_of_change)? else {
        return Err(Failure::error(format!(
            "the consumer of the feed {name} has named no change that fails, so nothing was skipped: let it try once more. \
             --all skips all changes. Its state is {state}"
        )));
    };
    let json =
        json!({ "feed": name, "skipped": "one", "key": Base64(&change.key), "revision": change.revision });
    Ok((json, format!("skipped revision {} of '{}'", change.revision, keys::format(&change.key))))
}

async fn confirm_loss(verb: &str, feed: &ListedFeed) -> Result<(), Failure> {
    let behind = short_time(feed.behind.as_secs());
    message(&format!("the consumer is {behind} behind, and will never get the changes of that time"));
    confirm(&format!("{verb} the feed {}", feed.name)).await
}

async fn find(client: &Client, name: &str) -> Result<ListedFeed, Failure> {
    FeedCalls::new(client).get(name).await?.ok_or_else(|| no_such_feed(name))
}

fn no_such_feed(name: &str) -> Failure {
    Failure::new(Exit::NotFound, format!("there is no feed {name}: see `kvadmin feed list`"))
}

fn failure_of_change(error: Error) -> Failure {
    match error {
        Error::Refused { .. } => {
            Failure::error("the feed has changed meanwhile, so nothing was done: see `kvadmin feed list`")
        }
        Error::Compacted { .. } => {
            Failure::error("the feed has a gap: only `kvadmin feed skip --all` passes it")
        }
        error => failure_with_advice(error, "see `kvadmin feed list`"),
    }
}
