//! Arguments of the commands on feeds.

use std::ffi::OsString;
use std::time::Duration;

use clap::{Args, Subcommand};

use super::keys::{Key, key, positive_duration};

/// Commands for feeds.
#[derive(Debug, Subcommand)]
pub enum FeedAction {
    /// Add a feed. It has each change from now on.
    Add {
        /// Name of the feed: letters, digits, and characters of ._-
        #[arg(value_parser = new_name)]
        name: String,
        /// Only keys with this prefix.
        #[arg(long, value_name = "PREFIX", default_value = "", hide_default_value = true, value_parser = key())]
        prefix: Key,
        /// Let this user consume the feed, beside administrators. The role read is enough.
        #[arg(long, value_name = "NAME")]
        user: Option<String>,
    },
    /// List the feeds, also those of webhooks, with their lag and state.
    List,
    /// Run a command for each batch of changes, until a signal arrives.
    ///
    /// The command reads up to 1,000 changes as lines of JSON. Its exit code 0 advances the feed. After any other, it gets
    /// the first half again; a single change is repeated without end. Exit 1 after a gap, or if another consumer takes over.
    ///
    /// A batch is confirmed only if the command has read all of its input, or none. Otherwise it counts as failed. A
    /// single change is repeated with pauses of 1 to 60 s. After --time-limit, SIGINT, SIGTERM or SIGHUP, the command's
    /// process group gets SIGTERM, and SIGKILL 5 s later. While no node answers, the feed waits without end. Exit 1
    /// also after `feed skip --all` while nothing fails.
    ///
    /// With --keys, the key that equals the prefix is left out. A name with a line feed, a carriage return or a zero
    /// byte counts as a failing change, because the command would read other names. If your keys may have these, read
    /// JSON.
    Run(RunFeed),
    /// Pass over the change that fails. The consumer never gets it.
    Skip {
        /// Name of the feed.
        name: String,
        /// Pass over all changes up to now, for instance after a gap. Asks, unless the feed has stopped at a gap.
        #[arg(long)]
        all: bool,
        /// Do not ask.
        #[arg(long)]
        yes: bool,
    },
    /// Remove a feed with its position. Asks first. Exit 4 if there is none.
    Remove {
        /// Name of the feed.
        name: String,
        /// Do not ask.
        #[arg(long)]
        yes: bool,
    },
}

/// Options of `feed run`.
#[derive(Debug, Args)]
pub struct RunFeed {
    /// Name of the feed.
    pub name: String,
    /// Give the command each changed name once, without the prefix, instead of JSON.
    #[arg(long)]
    pub keys: bool,
    /// End a command that runs for longer, and count that as a failure.
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = positive_duration)]
    pub time_limit: Duration,
    /// The program and its arguments. No shell reads them.
    #[arg(last = true, required = true)]
    pub command: Vec<OsString>,
}

fn new_name(text: &str) -> Result<String, kv_api::KvError> {
    kv_api::feeds::check_name(text).map(|()| text.into())
}
