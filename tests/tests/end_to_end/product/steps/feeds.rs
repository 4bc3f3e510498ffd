//! A feed, whose consumer is away during all other steps, unless the removal of a node waits for it.

use std::collections::{BTreeMap, BTreeSet};

use futures::TryStreamExt as _;
use kv_client::Error;
use kv_tests::Process;
use tokio::time::timeout;

use crate::product::doors::PATIENCE;
use crate::product::rules::{Rule, ensure};
use crate::product::script::Step;
use crate::product::site::Site;
use crate::product::world::World;

/// The knowledge of a consumer at the position of its feed.
#[derive(Clone)]
pub struct ModelledFeed {
    name: String,
    prefix: String,
    /// Revision of each key that has a value.
    current: BTreeMap<String, u64>,
    /// Keys and revisions of the values before the position.
    known: BTreeSet<(String, u64)>,
    /// [`Site::lost_directories`] when the feed began.
    lost_before: usize,
}

impl ModelledFeed {
    /// Returns a consumer that has copied the present keys.
    fn new(site: &Site, name: String, prefix: String) -> Self {
        let current = current_revisions(site, &prefix);
        let known = site.seen_revisions(&prefix);
        Self { name, prefix, current, known, lost_before: site.lost_directories }
    }

    /// Reads until the consumer has the present keys, and has learnt of each value that clients have seen.
    fn catch_up(&mut self, site: &Site) -> Result<(), Error> {
        let current = current_revisions(site, &self.prefix);
        let seen = site.seen_revisions(&self.prefix);
        site.doors().runtime.block_on(async {
            let mut feed = site.doors().client.feed(&self.name);
            while self.current != current || !self.known.is_superset(&seen) {
                let next = timeout(PATIENCE, feed.try_next()).await;
                let missing = Vec::from_iter(seen.difference(&self.known));
                ensure!(
                    Rule::Feeds,
                    next.is_ok(),
                    "it lacks {missing:?}, and has {:?} for {current:?}",
                    self.current
                );
                let next = next.unwrap()?.unwrap();
                let key = String::from_utf8(next.change.key.to_vec()).unwrap();
                let revision = next.change.revision;
                ensure!(Rule::Feeds, key.starts_with(&self.prefix), "{key} is outside of {}", self.prefix);
                if next.is_old_version {
                    continue;
                }
                let last = if next.change.put.is_some() {
                    self.known.insert((key.clone(), revision));
                    self.current.insert(key.clone(), revision)
                } else {
                    self.current.remove(&key)
                };
                ensure!(Rule::Feeds, last < Some(revision), "{key} has revision {revision} after {last:?}");
            }
            feed.commit().await
        })
    }
}

fn current_revisions(site: &Site, prefix: &str) -> BTreeMap<String, u64> {
    let current = site.model.contents.versions(prefix).filter(|(_, version)| version.is_current);
    current.map(|(key, version)| (key.to_owned(), version.revision)).collect()
}

pub fn add(world: &mut World, step: &mut Step) -> Option<()> {
    let site = &mut world.site;
    site.model.feed.is_none().then_some(())?;
    let name = format!("feed{}", step.rng.roll());
    let prefix = step.prefix();
    site.must(&format!("feed add {name} --prefix {prefix}"));
    site.check_prediction();
    site.model.feed = Some(ModelledFeed::new(site, name, prefix));
    Some(())
}

pub fn read(world: &mut World, _: &mut Step) -> Option<()> {
    check_feed(&mut world.site)
}

/// Checks the changes since the last read. After a gap, does what an operator would: skips them, and copies the keys again.
pub fn check_feed(site: &mut Site) -> Option<()> {
    let mut feed = site.model.feed.take()?;
    if let Err(error) = feed.catch_up(site) {
        site.journal.note(&error);
        let may_have_gap = site.lost_directories - feed.lost_before >= site.machines.groups[0].len();
        ensure!(Rule::Feeds, may_have_gap, "a node has all changes, but the feed fails: {error}");
        let listed = site.must("feed list").to_string();
        ensure!(
            Rule::Feeds,
            listed.contains("\"gap\""),
            "the feed fails with {error}, and the list is {listed}"
        );
        site.must(&format!("feed skip {} --all --yes", feed.name));
        feed = ModelledFeed::new(site, feed.name, feed.prefix);
    }
    site.model.feed = Some(feed);
    Some(())
}

/// Lets the consumer catch up, and keeps it running, as the removal of a node asks for. No key may change meanwhile.
pub fn start_consumer(site: &mut Site) -> Option<Process> {
    check_feed(site)?;
    Some(site.spawn(&format!("feed run {} -- true", site.model.feed.as_ref()?.name)))
}

pub fn remove(world: &mut World, _: &mut Step) -> Option<()> {
    let site = &mut world.site;
    let name = site.model.feed.take()?.name;
    site.must(&format!("feed remove {name} --yes"));
    let listed = site.must("feed list").to_string();
    ensure!(Rule::Feeds, !listed.contains(&name), "a removed feed is in {listed}");
    site.check_prediction();
    Some(())
}
