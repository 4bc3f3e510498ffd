//! `top`: shows problems, members, load and disk, and renews the screen.

mod frame;

use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use kv_api::overview::{Overview, OverviewDocument};
use kv_client::Admin;
use serde::Deserialize as _;
use tokio::sync::mpsc;

use crate::args;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{terminal_size, wrap};
use crate::terminal::FullScreen;

const INTERVAL: Duration = Duration::from_secs(2);
/// Time between two looks at the size of the terminal.
const REDRAW_INTERVAL: Duration = Duration::from_millis(250);
const DEFAULT_SIZE: (usize, usize) = (80, 24);

/// Returns the overview of a node, and its JSON, which may have fields that this version does not know.
///
/// # Errors
/// The node does not answer.
#[inline(never)]
pub fn overview(
    node: &Admin,
    recount: bool,
) -> BoxFuture<'_, Result<(Overview, serde_json::Value), Failure>> {
    Box::pin(async move {
        let json = node.overview(recount).await?;
        let decoded =
            serde_json::from_str(&json).and_then(|overview| Ok((overview, serde_json::from_str(&json)?)));
        decoded.map_err(|error| Failure::error(format!("cannot read the answer of the node: {error}")))
    })
}

/// Adds the later fields of its JSON to an overview.
pub(super) fn document_of(overview: Overview, json: &serde_json::Value) -> OverviewDocument {
    OverviewDocument { overview, ..OverviewDocument::deserialize(json).unwrap_or_default() }
}

/// Runs the command.
///
/// # Errors
/// No node answers at first.
pub async fn run(args: &args::Top, context: &mut Context) -> Result<Exit, Failure> {
    let (_, node) = context.chosen_node().await?;
    let is_once = args.once || context.out.is_json() || !context.out.is_terminal();
    let (first, json) = overview(&node, is_once).await?;
    let mut shown = document_of(first, &json);
    if is_once {
        match context.out.is_json() {
            true => context.out.json(&json)?,
            false => {
                let lines = frame::frame(&shown, context.out.width().unwrap_or(DEFAULT_SIZE.0), usize::MAX);
                context.out.line(&lines.join("\n"))?;
            }
        }
        return Ok(Exit::Ok);
    }
    let (answer, mut answers) = mpsc::channel(1);
    tokio::spawn(
        async move {
            loop {
                tokio::time::sleep(INTERVAL).await;
                let late = |_| Err(Failure::error("no answer in time"));
                let asked =
                    tokio::time::timeout(2 * INTERVAL, overview(&node, false)).await.unwrap_or_else(late);
                if answer.send(asked).await.is_err() {
                    return;
                }
            }
        }
        .boxed(),
    );
    let (mut screen, mut notice) = (FullScreen::open()?, None);
    loop {
        let (width, height) = terminal_size().unwrap_or(DEFAULT_SIZE);
        let mut lines = notice.as_deref().map(|notice| wrap(notice, width, 2)).unwrap_or_default();
        lines.extend(frame::frame(&shown, width, height.saturating_sub(lines.len() + 1)));
        lines.push("q: quit".into());
        screen.show(&lines)?;
        tokio::select! {
            () = screen.quit_key() => return Ok(Exit::Ok),
            Some(answer) = answers.recv() => match answer {
                Ok((next, json)) => (shown, notice) = (document_of(next, &json), None),
                Err(why) => notice = Some(format!("! This is the last known state of node {}: {why}", shown.overview.node_id)),
            },
            () = tokio::time::sleep(REDRAW_INTERVAL) => {}
        }
    }
}
