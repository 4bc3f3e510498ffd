//! A running store together with its model.

mod agreement;

use kv_api::ranges::{GroupId, SpanSet};
use kv_client::{Admin, Client, NodeStatus, Problem};
use kv_tests::{Process, ProcessResult, kvadmin_command, node_token, wait};
use serde_json::Value;
use tokio::runtime::Handle;

use self::agreement::SeenRevisions;
use super::doors::{Doors, PATIENCE, text};
use super::machines::{Machine, Machines, Shape, addresses};
use super::rules::{Rule, ensure, ensure_success};
use super::state::{BUCKETS, Model, SHOP, VAULT, Versioning};
use super::world::Journal;

pub struct Site {
    pub machines: Machines,
    pub model: Model,
    pub journal: Journal,
    /// The key that a client has written during the present step.
    pub busy_key: Option<String>,
    /// Number of the data directories whose changes are lost: by a transfer, a restore, a repair or a recovery.
    pub lost_directories: usize,
    revisions: SeenRevisions,
    runtime: Handle,
    doors: Option<Doors>,
    /// Token of the user of the doors, if the store is closed.
    operator: Option<String>,
}

impl Site {
    pub fn new(runtime: &Handle, journal: Journal) -> Self {
        Self {
            machines: Machines::new(),
            model: Model::default(),
            journal,
            busy_key: None,
            lost_directories: 0,
            revisions: SeenRevisions::default(),
            runtime: runtime.clone(),
            doors: None,
            operator: None,
        }
    }

    /// Starts an empty store, and creates the buckets.
    pub fn start(&mut self, shape: Shape) {
        self.machines.add_group(if shape == Shape::Replicated { 3 } else { 1 });
        if shape == Shape::Sharded {
            self.machines.add_group(1);
        }
        self.start_machines();
        self.wait_until_healthy();
        if let Some(second) = self.machines.groups.get(1) {
            self.must(&format!("group add 2 {} --spread", second[0].address));
            self.must("range pause");
        }
        for bucket in BUCKETS {
            self.doors().s3(&format!("PUT /{bucket}"), &[], "").unwrap();
            self.configure(bucket);
        }
    }

    /// Starts the nodes that do not run, and opens the doors to the present members.
    pub fn start_machines(&mut self) {
        self.machines.start_all();
        let first_group = addresses(&self.machines.groups[0]);
        let doors = Doors::new(&self.runtime, &first_group, addresses(self.machines.all()));
        let of_operator = self.operator.as_ref().map(|token| doors.of_user(&first_group, "operator", token));
        self.doors = Some(of_operator.unwrap_or(doors));
    }

    /// Adds a user who may write all keys, which closes the store. The doors get its key.
    pub fn add_operator(&mut self) {
        self.operator = Some(text(&self.must("user add operator --s3 --role write")["token"]));
        self.start_machines();
    }

    /// Removes all users, and gives callers without a token all rights. Over S3, only they can be administrators.
    pub fn open_again(&self) {
        for user in self.must("user list").as_array().unwrap() {
            self.must(&format!("user remove {}", text(&user["name"])));
        }
        self.must("access set --anonymous admin");
        // A follower refuses them until it has applied that.
        for machine in self.machines.all() {
            self.doors().call(self.admin_of(machine).access()).unwrap();
        }
    }

    pub fn doors(&self) -> &Doors {
        self.doors.as_ref().unwrap()
    }

    /// Gives a bucket the settings that the model has for it.
    pub fn configure(&self, bucket: &str) {
        let versioning = self.model.versioning[bucket];
        let keeping = match bucket {
            SHOP => "30000d",
            VAULT => "forever --object-lock",
            _ => "forever",
        };
        if versioning != Versioning::Off {
            self.must(&format!("bucket set {bucket} --keep-versions {keeping} --yes"));
        }
        if versioning == Versioning::Suspended {
            self.must(&format!("bucket set {bucket} --keep-versions off --yes"));
        }
    }

    /// Starts `kvadmin` with the words of a line.
    pub fn spawn(&self, line: &str) -> Process {
        self.spawn_at(&addresses(&self.machines.groups[0]).join(","), line)
    }

    /// Runs a command on one node, which has no reason to fail, and returns its document.
    #[track_caller]
    pub fn must_on(&self, machine: &Machine, line: &str) -> Value {
        self.journal.note(format!("on node {}", machine.id));
        let ended = self.finish(self.spawn_at(&machine.address, line));
        ensure_success(&ended);
        serde_json::from_slice(&ended.stdout).unwrap_or_default()
    }

    fn spawn_at(&self, endpoints: &str, line: &str) -> Process {
        self.journal
            .note(format!("kvadmin {line}").replace(&format!("{}/", self.machines.dir().display()), ""));
        let mut command = kvadmin_command(endpoints);
        command.args(["-o", "json", "--timeout", &format!("{}s", PATIENCE.as_secs())]);
        // A killed restore leaves its files.
        Process::spawn(command.env("TMPDIR", self.machines.dir()).args(line.split_whitespace()))
    }

    /// Waits for the end of a command. A command that hangs ends the script.
    pub fn finish(&self, command: Process) -> ProcessResult {
        let ended = command.wait();
        if !ended.is_success() {
            self.journal.note(format!("exit code {:?}: {:.600}", ended.code, ended.stderr.trim()));
        }
        let has_crashed = ended.code.is_none() || ended.stderr.contains("panicked");
        ensure!(Rule::ExitCode, !has_crashed, "the command has crashed: {ended:?}");
        ended
    }

    pub fn kvadmin(&self, line: &str) -> ProcessResult {
        self.finish(self.spawn(line))
    }

    /// Runs a command that has no reason to fail, and returns its document.
    #[track_caller]
    pub fn must(&self, line: &str) -> Value {
        let ended = self.kvadmin(line);
        ensure_success(&ended);
        serde_json::from_slice(&ended.stdout).unwrap_or_default()
    }

    /// Returns a client of one node.
    fn client_of(&self, machine: &Machine) -> Client {
        let _context = self.runtime.enter();
        Client::builder()
            .endpoints([&machine.address])
            .token(node_token())
            .deadline(PATIENCE)
            .build()
            .unwrap()
    }

    pub fn admin_of(&self, machine: &Machine) -> Admin {
        self.client_of(machine).admin().on(&machine.address)
    }

    pub fn status_of(&self, machine: &Machine) -> NodeStatus {
        let status = self.doors().call(self.admin_of(machine).cluster_status()).unwrap();
        status.nodes.into_iter().find(|node| node.id == machine.id).unwrap()
    }

    /// Returns the bytes that a node has written to its log since its start.
    pub fn written_bytes(&self, machine: &Machine) -> u64 {
        let written = self.doors().call(self.admin_of(machine).stats()).unwrap().written;
        written.segment_bytes - written.gc_bytes
    }

    /// Returns the keys of a group, by its index in [`Machines::groups`].
    pub fn keys_of(&self, group: usize) -> SpanSet {
        if !self.machines.is_sharded() {
            return SpanSet::default().complement();
        }
        let admin = self.doors().client.admin();
        let look = || {
            let mut status = self.doors().call(admin.store_status()).ok()??;
            Some(status.groups.remove(&(group as GroupId + 1))?.ok()?.owned)
        };
        wait().block_until(look, Option::is_some).unwrap()
    }

    /// Returns the index of the group that has a key.
    pub fn group_of(&self, key: &str) -> usize {
        usize::from(!self.keys_of(0).contains(key.as_bytes()))
    }

    /// Waits until each group has a leader, and all its members vote.
    pub fn wait_until_healthy(&self) {
        for group in &self.machines.groups {
            let admin = self.client_of(&group[0]).admin();
            // A removed node counts as a stranger for 15 s.
            let is_harmless = |problem: &Problem| problem.kind == "stranger";
            wait()
                .block_until(
                    || self.doors().call(admin.cluster_health()),
                    |health| health.as_ref().is_ok_and(|health| health.problems.iter().all(is_harmless)),
                )
                .unwrap();
        }
    }
}
