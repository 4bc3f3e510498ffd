//! `--data-dir` of `ls`, `get`, `du` and `export`: a stopped store answers the calls of the client in place of a node, within
//! this process. So the commands have one code for both.
//!
//! ```text
//! command -> kv-client -> StoppedNode -> answers -> kv_tools::offline::StoppedStore
//!                                          `-> omissions: standard error, and the exit code
//! ```

mod answers;
mod omissions;

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use kv_api::admin::{AdminRequest, AdminResponse};
use kv_api::ranges::RecordedGroup;
use kv_api::transport::Welcome;
use kv_client::{Builder, Client, OwnNode, RequestHandler, Token};
use kv_tools::offline::StoppedStore;
use kv_vfs::DirLock;
use tarpc::ServerError;

use self::answers::StoppedKeys;
use crate::args::ColdPlaces;
use crate::cold_source::ColdSource;
use crate::exit::{Exit, Failure};
use crate::groups::span_text;
use crate::offline::{environment, failure, require_existing, sole_voter_of};
use crate::progress::message;
use crate::{keys, local};

/// A stopped store that answers like a node. Clones share it.
#[derive(Clone)]
pub struct StoppedNode {
    keys: Arc<StoppedKeys>,
    /// Keeps a node from starting meanwhile.
    _lock: Option<Arc<dyn DirLock>>,
}

impl StoppedNode {
    /// Opens a data directory, and prints what its keys may lack.
    ///
    /// # Errors
    /// The directory is in use, or has no manifest that can be read.
    pub fn open(dir: &Path, cold: &ColdPlaces) -> Result<Self, Failure> {
        require_existing(dir)?;
        let environment = environment();
        let objects = ColdSource::on_demand(dir, cold)?.objects();
        let has_objects = objects.is_some();
        // Unlike the other locks, this one writes no name into the file.
        let lock = environment.vfs.lock_shared(&dir.join(kv_manifest::names::LOCK), "kvadmin").map_err(
            |error| match error {
                kv_vfs::LockError::Held { holder } => Failure::error(format!(
                    "{} is in use by {holder}: leave out --data-dir to ask the node, or stop that process",
                    dir.display()
                )),
                kv_vfs::LockError::Io(error) => error.into(),
            },
        )?;
        let store = StoppedStore::open(&environment.vfs, &environment.clock, dir, objects, sole_voter_of)
            .map_err(failure)?;
        let unknown =
            || Failure::error("the ranges of this directory have an unknown format: use a newer kvadmin");
        let group =
            store.ownership().map(|ownership| RecordedGroup::decode(ownership.detail()).ok_or_else(unknown));
        let group = group.transpose()?;
        print_notes(&store, group.as_ref());
        let keys = Arc::new(StoppedKeys::new(store, group, has_objects));
        if keys.store.awaits_transfer() {
            keys.omissions.add_transfer();
        }
        Ok(Self { keys, _lock: lock.map(Arc::from) })
    }

    /// Prepares a client whose calls this store answers. It opens no connection.
    pub fn builder(&self) -> Builder {
        Client::builder().endpoints("data-dir:1").within(self.clone())
    }

    /// Returns the length from which values are in the value log, as the tables show it.
    pub fn estimate_separation(&self) -> u64 {
        self.keys.store.estimate_separation()
    }

    /// Returns the result of a command, with another exit code if the answers have left something out.
    pub fn conclude(&self, result: Result<Exit, Failure>) -> Result<Exit, Failure> {
        let Some(exit) = self.keys.omissions.exit() else { return result };
        match result {
            Ok(own) => Ok(if own == Exit::Corruption { own } else { exit }),
            // The key may be among the lost ones.
            Err(missing) if missing.exit == Exit::NotFound => Err(Failure::new(exit, missing.to_string())),
            failed => failed,
        }
    }

    fn handler<Request: Send + 'static, Response: Send + 'static>(
        &self,
        answer: fn(&StoppedKeys, Request) -> Option<Response>,
    ) -> Option<(Welcome, RequestHandler<Request, Response>)> {
        let limits = kv_api::Limits::default();
        let welcome = Welcome { limits, ..Welcome::default() };
        let keys = self.keys.clone();
        let handler: RequestHandler<Request, Response> = Box::new(move |_, request| {
            let keys = keys.clone();
            Box::pin(async move {
                // The client repeats a call after any other kind of error.
                let refusal = |why: String| ServerError::new(ErrorKind::InvalidData, why);
                let answered = local::blocking(move || Ok(answer(&keys, request))).await;
                let known = answered.map_err(|error| refusal(error.to_string()))?;
                known.ok_or_else(|| refusal("this call needs a running node".into()))
            })
        });
        Some((welcome, handler))
    }
}

impl OwnNode for StoppedNode {
    fn enter(&self, _: &str, _: Option<&Token>) -> Option<(Welcome, RequestHandler)> {
        self.handler(StoppedKeys::answer)
    }

    fn enter_admin(&self) -> Option<(Welcome, RequestHandler<AdminRequest, AdminResponse>)> {
        self.handler(StoppedKeys::answer_admin)
    }
}

fn print_notes(store: &StoppedStore, group: Option<&RecordedGroup>) {
    if let Some(torn) = store.torn() {
        message(&format!(
            "note: leaves out the last write of the log, which is unfinished or damaged: {torn}"
        ));
    }
    if let Some(RecordedGroup { group, owned, .. }) =
        group.filter(|group| !group.owned.complement().is_empty())
    {
        let listed = owned.spans().iter().map(span_text).reduce(|list, span| format!("{list}, {span}"));
        let listed = listed.unwrap_or("no keys".into());
        message(&format!(
            "note: this directory is group {group} of a store with several, and has only: {listed}"
        ));
    }
    for (name, prefix) in store.key_spaces() {
        let name = keys::format(name.as_bytes());
        message(&format!(
            "note: the keys of the key space {name} have the prefix '{}'",
            keys::format(&prefix)
        ));
    }
}
