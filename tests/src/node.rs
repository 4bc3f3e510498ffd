//! Node in its own process.

use std::ffi::OsStr;
use std::fmt::Display;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use kv_client::Client;

use crate::{Process, ProcessResult, kvadmin, kvadmin_command, node_token, programs, secret_file};

/// Returns the environment variable of a setting such as `engine.compression`.
#[must_use]
pub fn variable_of(key: &str) -> String {
    format!("KVNODE_{}", key.replace('.', "_").to_ascii_uppercase())
}

/// Builder of a node's command line and environment.
#[derive(Debug)]
pub struct Launch {
    command: Command,
    dir: PathBuf,
    listen: String,
}

impl Launch {
    /// Prepares kvnode with this data directory, listening on free ports.
    #[must_use]
    pub fn new(dir: &Path) -> Self {
        Self::program(&programs().kvnode, dir)
    }

    /// Like [`Launch::new`], but with another program that accepts the same flags.
    #[must_use]
    pub fn program(program: &Path, dir: &Path) -> Self {
        // A cluster starts its nodes in other threads.
        crate::time_limit::start();
        let mut command = Command::new(program);
        // Settings of the shell that runs the tests must not reach the node.
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("KVNODE_") || name == "RUST_LOG" {
                command.env_remove(name);
            }
        }
        command.env(variable_of("secret_file"), secret_file());
        Self { command, dir: dir.to_owned(), listen: "127.0.0.1:0".into() }
    }

    /// Sets a setting, by its name in the configuration file (`engine.compression`).
    #[must_use]
    pub fn setting(mut self, key: &str, value: impl Display) -> Self {
        self.command.env(variable_of(key), value.to_string());
        self
    }

    /// Lets the node make its own cluster secret, as it does by default. It then refuses the token of the harness.
    #[must_use]
    pub fn with_own_secret(mut self) -> Self {
        self.command.env_remove(variable_of("secret_file"));
        self
    }

    /// Sets the address for clients, instead of a free port.
    #[must_use]
    pub fn listen(mut self, address: &str) -> Self {
        self.listen = address.to_owned();
        self
    }

    /// Sets an environment variable.
    #[must_use]
    pub fn env(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.command.env(name, value);
        self
    }

    /// Adds a flag.
    #[must_use]
    pub fn arg(mut self, arg: impl AsRef<OsStr>) -> Self {
        self.command.arg(arg);
        self
    }

    /// Starts the node and returns at once.
    #[must_use]
    pub fn spawn(mut self) -> Process {
        self.command.arg("--data-dir").arg(&self.dir);
        self.command.arg(format!("--listen={}", self.listen)).arg("--http=127.0.0.1:0");
        Process::spawn(&mut self.command)
    }

    /// Starts the node and waits until it reports that it is ready.
    #[must_use]
    #[track_caller]
    pub fn start(self) -> Node {
        self.try_start()
            .unwrap_or_else(|ended| panic!("the node ended with {:?}: {}", ended.code, ended.stderr))
    }

    /// Starts the node and waits until it reports that it is ready.
    ///
    /// # Errors
    /// The process ended before it was ready; the error has its exit code and output.
    #[track_caller]
    pub fn try_start(self) -> Result<Node, ProcessResult> {
        let dir = self.dir.clone();
        let process = self.spawn();
        // For example: `ready node=1 listen=127.0.0.1:7400 http=127.0.0.1:7480`.
        let Some(ready) = process.line() else { return Err(process.wait()) };
        let field = |name: &str| {
            let mut fields = ready.split(' ').filter_map(|field| field.split_once('='));
            let value = fields.find_map(|(key, value)| (key == name).then_some(value));
            value.unwrap_or_else(|| panic!("no {name} in {ready}")).to_owned()
        };
        assert!(ready.starts_with("ready "), "{ready}");
        Ok(Node { listen: field("listen"), http: field("http"), dir, process })
    }

    /// Starts the node and waits until it exits on its own.
    #[must_use]
    pub fn run(self) -> ProcessResult {
        self.spawn().wait()
    }
}

/// Node that has reported that it is ready. Dropping this kills it.
#[derive(Debug)]
pub struct Node {
    /// Address for clients.
    pub listen: String,
    /// Address of the HTTP server.
    pub http: String,
    /// Data directory.
    pub dir: PathBuf,
    /// Process of the node.
    pub process: Process,
}

impl Node {
    /// Starts kvnode with default settings and waits until it is ready.
    #[must_use]
    #[track_caller]
    pub fn start(dir: &Path) -> Self {
        Launch::new(dir).start()
    }

    /// Returns a client of this node, with the node's token.
    #[must_use]
    pub fn client(&self) -> Client {
        Client::builder().endpoints([&self.listen]).token(node_token()).build().unwrap()
    }

    /// Runs kvadmin with this node as its endpoint.
    #[must_use]
    pub fn kvadmin<A: AsRef<OsStr>>(&self, args: impl IntoIterator<Item = A>) -> ProcessResult {
        kvadmin(&self.listen, args)
    }

    /// Like [`Node::kvadmin`], without a token.
    #[must_use]
    pub fn kvadmin_without_token<A: AsRef<OsStr>>(&self, args: impl IntoIterator<Item = A>) -> ProcessResult {
        kvadmin_command(&self.listen).env_remove("KVADMIN_TOKEN_FILE").args(args).output().unwrap().into()
    }

    /// Sends a GET request to the HTTP server; returns the status code and the body.
    #[must_use]
    pub fn http_get(&self, path: &str) -> (u16, String) {
        let mut stream = TcpStream::connect(&self.http).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nhost: h\r\nconnection: close\r\n\r\n").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
    }

    /// Sends SIGKILL and waits until the process has ended.
    pub fn kill(self) -> ProcessResult {
        self.process.kill()
    }

    /// Sends SIGTERM and waits until the process has ended.
    #[must_use]
    pub fn terminate(self) -> ProcessResult {
        self.process.terminate()
    }
}
