//! Makes the script of a seed. Does no I/O.
//!
//! Steps at random would rarely give a restore something to restore. So a script has a few *stories*, whose steps prepare each
//! other, and mostly concern one key. The stories overlap, and writes of clients come between their steps.

use kv_fixture::rng::TestRng;

use super::machines::Shape::{self, Replicated, Sharded, Single};
use super::machines::has_disks;
use super::state::{BUCKETS, PLAIN, SHOP, VAULT};
use super::steps::{KINDS, StepKind};

/// Name of the client that writes meanwhile, among the kinds of steps.
pub const WRITER: &str = "writer";
const STORIES_PER_SCRIPT: usize = 3;
/// Names of the objects in each bucket. The writer has one more.
const NAMES: [&str; 3] = ["a/1", "a/2", "b/1"];
/// Writes of clients between the steps of the stories.
const EVERYDAY: &str = "put|put|put|put|delete|delete|relabel|put-if|copy-version|remove-version|lock";

const ALL: &[Shape] = &[Single, Replicated, Sharded];
const ONE_GROUP: &[Shape] = &[Single, Replicated];
const VERSIONED: &[&str] = &[SHOP, VAULT];

/// The shapes and buckets that suit a story, and its steps. `a|b` is one of both, and `-` is none.
struct Story(&'static [Shape], &'static [&'static str], &'static str);

#[rustfmt::skip]
const STORIES: &[Story] = &[
    // Restores of some keys.
    Story(ALL, &BUCKETS, "put put|delete backup|backup-encrypted put|delete|delete-folder purge|prune|- restore-dry-run|- \
        restore|restore-overwrite|restore-current-only|restore-killed"),
    Story(ALL, &[SHOP], "put delete-folder backup purge|purge|prune restore-stalled|restore-stalled|restore-killed"),
    Story(ALL, &[PLAIN, SHOP], "suspend|- put backup put enable delete|put suspend restore|restore-overwrite"),
    Story(ALL, &BUCKETS, "put backup|backup-encrypted restore-elsewhere put|delete backup|backup-encrypted restore-elsewhere prune-backups|-"),
    Story(ALL, VERSIONED, "put put backup remove-version|remove-latest|remove-latest restore-and-undo"),
    Story(ALL, &[VAULT], "put-locked lock backup lock lock purge restore"),
    // Old versions.
    Story(ALL, VERSIONED, "put moment put|delete delete-folder|put prune|restore|- undo"),
    Story(ALL, &BUCKETS, "enable|suspend put put delete prune|prune|prune-recent"),
    Story(ALL, &BUCKETS, "put put put expire|expire-old|keep-newest quota|-"),
    // An application that is taken over.
    Story(ALL, VERSIONED, "put put-locked|put restrict backup restore-whole|restore-group|kill|join|move moment misuse undo"),
    // Public objects.
    Story(ALL, &BUCKETS, "publish backup|- moment switch-acl|relabel|touch|put|delete undo|copy-version|remove-latest|restore-overwrite \
        kill|move|rebuild|restore-whole|- switch-acl"),
    // Shared parts.
    Story(ONE_GROUP, VERSIONED, "put-long relabel touch delete|- join|rebuild|repair|recover"),
    Story(&[Sharded], VERSIONED, "put-long relabel touch backup|- move repair|move|restore-overwrite"),
    // Damage.
    Story(ALL, &BUCKETS, "put-separated backup|backup-encrypted delete-folder|- put-separated|- mend"),
    Story(ALL, VERSIONED, "put-locked put-separated accept-loss join|move|-"),
    Story(ALL, &BUCKETS, "put put-separated backup repair-value restore|undo|prune"),
    Story(ONE_GROUP, &[VAULT], "put-locked put-locked delete|- backup repair-table|repair-settings restore"),
    Story(&[Replicated], &BUCKETS, "put-separated heal kill|rebuild recover join"),
    // Feeds.
    Story(ALL, &BUCKETS, "add-feed put|put-long relabel|delete kill|join|move|rebuild put|remove-latest|expire read-feed remove-feed|-"),
    Story(ALL, &BUCKETS, "add-feed put backup put restore-whole|restore-group|repair|recover put read-feed put|delete"),
    // Lost machines.
    Story(ALL, &BUCKETS, "put-long|put compact|reclaim|- backup|backup-encrypted put kill|restore-whole|restore-whole put-if"),
    Story(&[Sharded], &BUCKETS, "put move backup|backup-encrypted move|put restore-group|restore-group|restore-whole"),
    Story(&[Sharded], VERSIONED, "put move put backup|backup-encrypted remove-latest|purge kill|move restore put-if"),
];

/// A script whose nodes have value disks takes one of these in place of another story.
#[rustfmt::skip]
const DISK_STORIES: &[Story] = &[
    Story(ALL, &BUCKETS, "put-separated add-disk|unmount-disk put-separated retire-disk backup|backup-encrypted|- restore-whole|kill"),
    Story(ALL, VERSIONED, "put-separated put-separated retire-disk|unmount-disk delete|put repair|add-disk"),
    Story(ONE_GROUP, &BUCKETS, "put-separated put-separated backup repair-without-disk restore"),
    Story(&[Replicated], &BUCKETS, "put-separated put-long|put-separated lose-disk|replace-disk backup|- replace-disk|lose-disk|retire-disk"),
    Story(&[Replicated], VERSIONED, "put-separated put-separated replace-disk|lose-disk join|rebuild|recover"),
];

pub struct Step {
    pub kind: &'static StepKind,
    pub bucket: &'static str,
    /// The key that the step prefers. It is in the bucket.
    pub key: String,
    /// True if a client writes meanwhile. Only some kinds of steps allow that.
    pub has_writer: bool,
    /// Decides all else. A step that is left out does not change the random numbers of the others.
    pub rng: TestRng,
}

impl Step {
    pub fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        pick(&mut self.rng, choices)
    }

    /// Picks a choice for the step's key if there is one, or else for any key.
    pub fn pick_near<'a, T: Clone + 'a>(
        &mut self,
        choices: impl Iterator<Item = (&'a str, &'a T)>,
    ) -> Option<(String, T)> {
        let (near, far): (Vec<_>, Vec<_>) = choices.partition(|(key, _)| *key == self.key);
        let (key, choice) = self.pick(&[near, far].into_iter().find(|choices| !choices.is_empty())?);
        Some((key.to_owned(), choice.clone()))
    }

    /// Returns the prefix of all keys of the bucket.
    pub fn whole_bucket(&self) -> String {
        format!("{}/", self.bucket)
    }

    /// Returns the prefix of the key's folder.
    pub fn folder(&self) -> String {
        self.key[..=self.key.rfind('/').unwrap()].to_owned()
    }

    /// Picks the folder or the bucket.
    pub fn prefix(&mut self) -> String {
        if self.rng.once_in(2) { self.folder() } else { self.whole_bucket() }
    }

    /// Returns the key for the writer, which is in the folder.
    pub fn busy_key(&self) -> String {
        self.folder() + "busy"
    }
}

/// Returns the steps of a seed, without the kinds that are left out.
pub fn script(seed: u64, shape: Shape, left_out: &[&str]) -> Vec<Step> {
    let rng = &mut TestRng::new(seed);
    let mut steps = Vec::new();
    for bucket in BUCKETS {
        steps.extend(NAMES.map(|name| step(rng, "put|put|put-locked", bucket, name)).into_iter().flatten());
    }
    let with_disks = has_disks(seed).then(|| rng.below(STORIES_PER_SCRIPT as u64) as usize);
    let mut stories = Vec::from_iter((0..STORIES_PER_SCRIPT).map(|position| {
        let all = if with_disks == Some(position) { DISK_STORIES } else { STORIES };
        let suitable = Vec::from_iter(all.iter().filter(|story| story.0.contains(&shape)));
        let Story(_, buckets, slots) = pick(rng, &suitable);
        (pick(rng, buckets), pick(rng, &NAMES), slots.split_whitespace())
    }));
    while !stories.is_empty() {
        let turn = if rng.once_in(4) { rng.below(stories.len() as u64) as usize } else { 0 };
        let (bucket, name, slots) = &mut stories[turn];
        let Some(slot) = slots.next() else {
            _ = stories.remove(turn);
            continue;
        };
        steps.extend(step(rng, slot, bucket, name));
        while rng.once_in(2) {
            let bucket = if rng.once_in(2) { *bucket } else { pick(rng, &BUCKETS) };
            let name = pick(rng, &NAMES);
            steps.extend(step(rng, EVERYDAY, bucket, name));
        }
    }
    // Half of the scripts have a feed from their start, so that it meets each story.
    let bucket = steps.last().unwrap().bucket;
    let name = pick(rng, &NAMES);
    steps.splice(0..0, step(rng, "add-feed|-", bucket, name));
    steps.retain(|step| !left_out.contains(&step.kind.name));
    steps.iter_mut().for_each(|step| step.has_writer &= !left_out.contains(&WRITER));
    steps
}

fn step(rng: &mut TestRng, slot: &str, bucket: &'static str, name: &str) -> Option<Step> {
    let chosen = pick(rng, &Vec::from_iter(slot.split('|')));
    let kind = KINDS.iter().find(|kind| kind.name == chosen);
    assert!(kind.is_some() || chosen == "-", "no kind of step is called {chosen}");
    let key = format!("{bucket}/{name}");
    Some(Step { kind: kind?, bucket, key, has_writer: rng.once_in(2), rng: TestRng::new(rng.roll()) })
}

fn pick<T: Clone>(rng: &mut TestRng, choices: &[T]) -> T {
    choices[rng.below(choices.len() as u64) as usize].clone()
}
