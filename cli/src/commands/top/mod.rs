//! `top`: shows problems, members, load and disk, and renews the screen.

mod frame;

use std::time::Duration;

use futures::FutureExt as _;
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

/// Runs the command.
///
/// # Errors
/// No node answers at first.
pub async fn run(args: &args::Top, context: &mut Context) -> Result<Exit, Failure> {
    let (_, node) = context.chosen_node().await?;
    let is_once = args.once || context.out.is_json() || !context.out.is_terminal();
    let mut shown = node.read_overview(is_once).await?;
    if is_once {
        match context.out.is_json() {
            true => context.out.json(&serde_json::json!(shown))?,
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
                let asked = match tokio::time::timeout(2 * INTERVAL, node.read_overview(false)).await {
                    Ok(answered) => answered.map_err(Failure::from),
                    Err(_) => Err(Failure::error("no answer in time")),
                };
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
                Ok(next) => (shown, notice) = (next, None),
                Err(why) => notice = Some(format!("! This is the last known state of node {}: {why}", shown.node_id)),
            },
            () = tokio::time::sleep(REDRAW_INTERVAL) => {}
        }
    }
}
