//! The client that writes one key while a command or a job runs.

use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use kv_api::versions::VersionEdit;
use kv_client::{Batch, Ttl};

use super::content::Content;
use super::rules::{Rule, ensure};
use super::script::Step;
use super::site::Site;
use super::state::Version;

const PAUSE: Duration = Duration::from_millis(25);
/// Number of writes before the job, which gives the key old versions.
const WRITES_BEFORE: u64 = 5;
/// Bounds the versions of the key, also if the job is slow.
const WRITES_MAX: u64 = 80;
/// The same for a long value, whose writes are slower.
const TOUCHES_MAX: u64 = 12;
/// Number of the newest versions of the key that later steps find.
const VERSIONS_KEPT: usize = 5;

/// Runs a job. If the step has a writer, that client writes `key` before the job, and all the time during it. The model then
/// has these writes, as if they had all come before the job.
///
/// The client puts short values. If the key has a long one, it touches this, so that the new versions share its parts.
pub fn meanwhile<T>(site: &mut Site, step: &Step, key: &str, job: impl FnOnce(&mut Site) -> T) -> T {
    if !step.has_writer {
        return job(site);
    }
    site.journal.note(format!("a client writes {key}"));
    site.busy_key = Some(key.to_owned());
    let long = site.model.contents.of(key).current().filter(|version| version.is_long()).cloned();
    let runtime = site.doors().runtime.clone();
    let client = site.doors().client.clone();
    let write = |number: u64| {
        let (content, written) = match &long {
            Some(long) => (long.content.clone(), runtime.block_on(client.touch(key, Ttl::Never))),
            None => {
                let content = Content { bytes: 1 + number % 31, label: None };
                let written = runtime.block_on(client.put(key.to_owned(), content.value(key)));
                (Some(content), written.map(Some))
            }
        };
        ensure!(Rule::Agreement, matches!(written, Ok(Some(_))), "a write of {key} has failed: {written:?}");
        let has_acl = long.as_ref().is_some_and(|long| long.has_acl);
        Version { id: written.unwrap().unwrap(), has_acl, ..Version::new(content) }
    };
    let (count, pause) = if long.is_some() { (TOUCHES_MAX, 4 * PAUSE) } else { (WRITES_MAX, PAUSE) };

    let first = Vec::from_iter((0..WRITES_BEFORE).map(write));
    let (result, later) = thread::scope(|scope| {
        let (running, ended) = channel::<()>();
        let writing = scope.spawn(move || {
            let numbers = (WRITES_BEFORE..count)
                .take_while(|_| ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout));
            Vec::from_iter(numbers.map(write))
        });
        let result = job(site);
        drop(running);
        (result, writing.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    });
    for version in first.into_iter().chain(later) {
        if let Some(long) = &long {
            site.model.share_parts(key, long.id, version.id);
        }
        site.model.write(key, version);
    }
    result
}

/// Removes most versions of the writer after its step, so that lists stay short. Returns false if the step had no writer.
pub fn clean_up(site: &mut Site) -> bool {
    let Some(key) = site.busy_key.take() else { return false };
    let history = site.model.contents.of_mut(&key);
    let older = history.values().skip(VERSIONS_KEPT).filter(|version| version.is_removable());
    let mut batch = Batch::new();
    for id in Vec::from_iter(older.map(|version| version.id)) {
        history.remove(id);
        batch =
            batch.edit_version(key.clone().into(), id, VersionEdit::Remove { bypasses_governance: false });
    }
    if !batch.is_empty() {
        site.doors().call(site.doors().client.commit(batch)).unwrap();
        site.check_prediction();
    }
    true
}
