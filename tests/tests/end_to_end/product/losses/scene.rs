//! The store of one cell, its operator, and the checks that end each cell.

use std::path::{Path, PathBuf};

use kv_api::versions::ObjectLock;
use kv_tests::{Process, ProcessResult, files, kvadmin_command, noise, wait};

use super::advice::Advice;
use super::rights::RevokedTokens;
use crate::product::content::Size;
use crate::product::doors::{Door, text};
use crate::product::machines::{Machine, SEGMENT_BYTES, Shape, addresses};
use crate::product::rules::{Rule, ensure, ensure_success};
use crate::product::state::{BUCKETS, Model, NEW_ID, PLAIN, RETENTIONS, SHOP, Version};
use crate::product::steps::wait_for_moves;
use crate::product::world::{Journal, World};

/// Exit code of both programs for damage.
pub const DAMAGE: i32 = 6;
/// The buckets with a quota and with ACLs: one without versions, and one with them.
pub const OPEN_BUCKETS: [&str; 2] = [PLAIN, SHOP];
/// Space that a quota leaves. It is less than any separated value needs.
const QUOTA_SLACK_BYTES: u64 = 1_000;

/// Place of the complete files of a node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Tier {
    Plain,
    Disks,
    Cold,
}

pub struct Scene {
    pub world: World,
    pub tier: Tier,
    /// The cell for this loss and this kind of store in the table of the manual.
    pub advice: Advice,
    /// The target of the backup.
    pub backups: String,
    /// The contents of the backup.
    pub saved: Model,
    pub revoked: RevokedTokens,
    /// The folder of each node in its tier. Empty without a tier.
    homes: Vec<String>,
}

impl Scene {
    /// Starts no node.
    pub fn new(tier: Tier, advice: Advice) -> Self {
        let mut world = World::new(Journal::default());
        let machines = &mut world.site.machines;
        machines.have_disks = tier == Tier::Disks;
        machines.cold_url = (tier == Tier::Cold).then(|| machines.new_disk());
        let backups = machines.new_path("backups").display().to_string();
        Self {
            world,
            tier,
            advice,
            backups,
            saved: Model::default(),
            revoked: RevokedTokens::default(),
            homes: Vec::new(),
        }
    }

    /// Starts and fills the store. In each of [`OPEN_BUCKETS`], the quota is full, and these keys exist:
    ///
    /// | key | in the backup | now |
    /// |---|---|---|
    /// | `closed` | public, with an older version in `shop` | private |
    /// | `opened` | private | public |
    /// | `deleted` | in a table | deleted |
    /// | `small` | in a table | the same |
    /// | `late` | absent | written |
    pub fn build(&mut self, shape: Shape) {
        self.world.site.start(shape);
        let late = OPEN_BUCKETS.map(|_| self.world.new_content(Size::Separated));
        for (bucket, late) in OPEN_BUCKETS.into_iter().zip(&late) {
            self.put(&format!("{bucket}/closed"), Size::Separated);
            self.put(&format!("{bucket}/closed"), Size::Separated);
            self.put(&format!("{bucket}/opened"), Size::Separated);
            self.put(&format!("{bucket}/deleted"), Size::Inline);
            self.put(&format!("{bucket}/small"), Size::Inline);
            let folder = format!("{bucket}/");
            let stored = self.world.site.model.contents.versions(&folder).filter_map(|(_, it)| it.bytes());
            let quota = stored.sum::<u64>() + late.bytes + QUOTA_SLACK_BYTES;
            let settings = format!("bucket set {bucket} --allow-acls --quota {quota}B");
            // The first ACLs need an answer of each member.
            wait().block_until(|| self.run(&settings), ProcessResult::is_success);
            self.set_acl(&format!("{bucket}/closed"), true);
        }
        let locked = self.world.new_content(Size::Separated);
        let lock = ObjectLock { retention: Some(RETENTIONS[1]), has_legal_hold: true };
        self.write("vault/locked", Version { lock, ..Version::new(Some(locked)) });
        self.grant_rights();
        self.separate_blocks();
        self.purge_log();
        self.world.site.check_prediction();
        self.must(&format!("backup create {} --init", self.backups));
        self.saved = self.world.site.model.clone();

        for (bucket, late) in OPEN_BUCKETS.into_iter().zip(late) {
            self.set_acl(&format!("{bucket}/closed"), false);
            self.set_acl(&format!("{bucket}/opened"), true);
            self.write(&format!("{bucket}/deleted"), Version::new(None));
            self.write(&format!("{bucket}/late"), Version::new(Some(late)));
        }
        // In a table of their own.
        self.wait_until_applied();
        self.must("flush --all-nodes");
        self.revoke_rights();
        self.purge_log();
        self.world.site.check_prediction();
        if self.tier != Tier::Plain {
            let home = |node: &Machine| text(&self.world.site.must_on(node, "cold status")["home"]);
            self.homes = self.members().iter().map(home).collect();
        }
    }

    pub fn put(&mut self, key: &str, size: Size) {
        let content = self.world.new_content(size);
        self.write(key, Version::new(Some(content)));
    }

    /// Writes a value or a marker to the store and to the model.
    fn write(&mut self, key: &str, version: Version) {
        let site = &mut self.world.site;
        match &version.content {
            Some(content) => site.doors().put(Door::S3, key, content, version.lock).unwrap(),
            None => site.doors().delete(Door::S3, key).unwrap(),
        }
        site.model.write(key, version);
    }

    fn set_acl(&mut self, key: &str, is_public: bool) {
        let acl = if is_public { "public-read" } else { "private" };
        self.world.site.doors().s3(&format!("PUT /{key}?acl"), &[("x-amz-acl", acl)], "").unwrap();
        self.expect_rewrite(key);
        self.world.site.model.contents.of_mut(key).0[0].has_acl = is_public;
    }

    /// Tells the model that the value of a key is written again. Without versions, its id follows its revision.
    pub fn expect_rewrite(&mut self, key: &str) {
        let versions = &mut self.world.site.model.contents.of_mut(key).0;
        versions.iter_mut().filter(|version| version.is_null).for_each(|version| version.id = NEW_ID);
    }

    /// Fills a table block in front of each bucket, so that no block has both objects and records of the system.
    fn separate_blocks(&self) {
        let mut batch = kv_client::Batch::new();
        for (bucket, number) in BUCKETS.into_iter().flat_map(|bucket| (0..5).map(move |it| (bucket, it))) {
            batch.push_put(format!("{bucket}-{number}"), noise(number, 1000));
        }
        let doors = self.world.site.doors();
        doors.call(doors.client.commit(batch)).unwrap();
    }

    /// Waits until all writes so far are only in tables and complete files, and these files are in their tier.
    fn purge_log(&self) {
        let site = &self.world.site;
        let doors = site.doors();
        let to_purge = self.wait_until_applied();
        // One value seals the segment, and the other takes the place of the log that is kept for followers.
        for seed in 0..2 {
            doors.call(doors.client.put("~filler", noise(seed, SEGMENT_BYTES as usize))).unwrap();
        }
        doors.call(doors.client.delete("~filler")).unwrap();
        self.wait_until_applied();
        for node in self.members() {
            doors.call(site.admin_of(node).flush()).unwrap();
        }
        for node in self.members() {
            wait().block_until(|| site.status_of(node), |status| status.first_log > to_purge);
            wait_for_moves(site, node);
        }
    }

    /// Waits until each node has applied all acknowledged writes. Returns the index of the last one.
    pub fn wait_until_applied(&self) -> u64 {
        let applied = || self.members().iter().map(|node| self.world.site.status_of(node).applied);
        let last = applied().max().unwrap();
        wait().block_until(|| applied().min(), |slowest| *slowest >= Some(last));
        last
    }

    pub fn members(&self) -> &[Machine] {
        &self.world.site.machines.groups[0]
    }

    pub fn members_mut(&mut self) -> &mut Vec<Machine> {
        &mut self.world.site.machines.groups[0]
    }

    /// Returns the folders with the cold files of a member, by its position.
    pub fn cold_folders(&self, member: usize) -> Vec<PathBuf> {
        let node = &self.members()[member];
        node.disks.iter().chain(&node.cold_url).map(|place| place.join(&self.homes[member])).collect()
    }

    /// Returns a path that nothing has yet.
    pub fn new_path(&mut self, name: &str) -> String {
        self.world.site.machines.new_path(name).display().to_string()
    }

    /// Runs `kvadmin` with all members as its endpoints, unless the line names others.
    pub fn run(&self, line: &str) -> ProcessResult {
        let machines = &self.world.site.machines;
        let mut command = kvadmin_command(&addresses(self.members()).join(","));
        command.args(["--timeout", "60s"]).args(line.split_whitespace()).env("TMPDIR", machines.dir());
        let ended = Process::spawn(&mut command).wait();
        let stdout = String::from_utf8_lossy(&ended.stdout);
        let shown = format!("\n$ kvadmin {line}\n{stdout:.3000}{}exit code {:?}", ended.stderr, ended.code);
        self.world.journal.note(shown.replace(&format!("{}/", machines.dir().display()), ""));
        let has_crashed = ended.code.is_none() || ended.stderr.contains("panicked");
        ensure!(Rule::ExitCode, !has_crashed, "the command has crashed: {ended:?}");
        ended
    }

    /// Returns a line that runs on one member, by its position.
    pub fn on(&self, member: usize, line: &str) -> String {
        format!("{line} --endpoints {}", self.members()[member].address)
    }

    #[track_caller]
    pub fn must(&self, line: &str) -> Advice {
        self.expect(0, line)
    }

    #[track_caller]
    pub fn expect(&self, code: i32, line: &str) -> Advice {
        let ended = self.run(line);
        ensure!(Rule::ExitCode, ended.code == Some(code), "`{line}` must exit with {code}: {ended:?}");
        Advice::of(&ended)
    }

    /// Runs a command. If it fails, and its message names the flag of one of the options, repeats it with that option.
    pub fn follow(&self, line: &str, options: &[&str]) -> ProcessResult {
        let ended = self.run(line);
        let is_advised = |option: &&&str| {
            option
                .split_whitespace()
                .next()
                .is_some_and(|flag| ended.stderr.contains(flag) && !line.contains(flag))
        };
        match options.iter().find(is_advised).filter(|_| !ended.is_success()) {
            Some(option) => self.follow(&format!("{line} {option}"), options),
            None => ended,
        }
    }

    /// Replaces all members by one node on a new directory, with the number and settings that the command has printed.
    pub fn start_alone(&mut self, dir: &str, printed: &Advice, cold_url: Option<PathBuf>) {
        let id = printed.word_after("--node-id ").map_or(self.members()[0].id, |id| {
            id.trim_end_matches(|letter: char| !letter.is_ascii_digit()).parse().unwrap()
        });
        let disks = printed.word_after("KVNODE_VALUE_DIRS=").into_iter().flat_map(|list| list.split(','));
        let mut node = Machine::alone(id, dir.into(), disks.map(PathBuf::from).collect());
        node.cold_url = printed.word_after("KVNODE_COLD_URL=").map(PathBuf::from).or(cold_url);
        self.world.site.machines.kill_all();
        *self.members_mut() = vec![node];
        self.world.site.start_machines();
        self.review_rights(printed);
    }

    /// Checks bytes, metadata, versions, locks, ACLs, quotas and rights against the model, and that no node has any damage left.
    pub fn check_end(&mut self) {
        wait().block_until(|| self.run("cluster health"), ProcessResult::is_success);
        for member in 0..self.members().len() {
            self.must(&self.on(member, "verify --cold"));
            self.must(&self.on(member, "scrub status"));
        }
        if self.members().len() > 1 {
            // With 1, the nodes were too slow to be compared.
            ensure_success(
                &wait().block_until(|| self.run("cluster compare"), |ended| ended.code != Some(1)),
            );
        }
        self.world.site.check_everything();

        self.check_rights();

        let visitor = self.stranger();
        let too_long = self.world.new_content(Size::Segment);
        let site = &mut self.world.site;
        for (key, history) in &site.model.contents.0 {
            // The native API refuses a page of another site, unless the object is public.
            let answer = visitor.http(&format!("GET /{key}"), &[("origin", "https://app.example")], "");
            let is_public = history.current().is_some_and(|version| version.has_acl);
            ensure!(
                Rule::Public,
                answer.is_ok() == is_public,
                "a visitor gets {answer:?} for {key} {history}"
            );
        }
        for bucket in OPEN_BUCKETS {
            let answer =
                site.doors().put(Door::S3, &format!("{bucket}/more"), &too_long, ObjectLock::default());
            let is_refused = answer.as_ref().is_err_and(|error| error.contains("quota"));
            ensure!(Rule::Agreement, is_refused, "a put beyond the quota of {bucket} gets {answer:?}");
        }
        site.machines.kill_all();
    }
}

/// Deletes all that a directory has, as if a new disk were mounted.
pub fn empty(dir: &Path) {
    files::remove_dir(dir);
    files::make_dir(dir, 0o700);
}
