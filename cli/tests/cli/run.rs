//! Runs kvadmin.

use std::ffi::OsStr;
use std::io::Write as _;
use std::os::unix::ffi::OsStrExt as _;
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use rustix::pty::{OpenptFlags, openpt, ptsname, unlockpt};
use tokio::net::TcpSocket;

use crate::node::Node;

/// Exit code and output of kvadmin.
#[derive(Debug)]
pub struct Run {
    pub code: i32,
    pub stdout: Vec<u8>,
    pub stderr: String,
}

pub fn command(node: &Node) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_kvadmin"));
    command.env("KVADMIN_ENDPOINTS", &node.address).env("KVADMIN_BACKUP_PLAIN", "true").stdin(Stdio::null());
    command
}

pub fn kvadmin<A: AsRef<OsStr>>(node: &Node, args: impl IntoIterator<Item = A>) -> Run {
    finish(command(node).args(args), b"")
}

pub fn with_stdin(node: &Node, args: &[&str], stdin: &[u8]) -> Run {
    finish(command(node).args(args).stdin(Stdio::piped()), stdin)
}

/// Runs kvadmin at a terminal where this line is typed. Returns the exit code.
pub fn at_terminal(node: &Node, args: &[&str], answer: &str) -> i32 {
    let screen = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).unwrap();
    unlockpt(&screen).unwrap();
    let name = ptsname(&screen, []).unwrap();
    let open =
        || std::fs::File::options().read(true).write(true).open(OsStr::from_bytes(name.as_bytes())).unwrap();
    let (input, errors) = (open(), open());
    rustix::io::write(&screen, format!("{answer}\n").as_bytes()).unwrap();
    command(node).args(args).stdin(input).stderr(errors).output().unwrap().status.code().unwrap()
}

/// Returns an address that refuses connections. No process can listen there while the test program runs.
pub fn unused_address() -> &'static str {
    static RESERVED: LazyLock<(TcpSocket, String)> = LazyLock::new(|| {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = socket.local_addr().unwrap().to_string();
        (socket, address)
    });
    &RESERVED.1
}

/// Runs kvadmin with an endpoint at which no node listens.
pub fn without_node<A: AsRef<OsStr>>(args: impl IntoIterator<Item = A>) -> Run {
    let mut command = Command::new(env!("CARGO_BIN_EXE_kvadmin"));
    finish(command.env("KVADMIN_ENDPOINTS", unused_address()).stdin(Stdio::null()).args(args), b"")
}

/// Runs a command with this standard input.
pub fn finish(command: &mut Command, stdin: &[u8]) -> Run {
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    if let Some(mut pipe) = child.stdin.take() {
        pipe.write_all(stdin).unwrap();
    }
    let output = child.wait_with_output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(!stderr.contains("panicked"), "{stderr}");
    Run { code: output.status.code().unwrap(), stdout: output.stdout, stderr }
}

impl Run {
    /// Returns standard output as text. Panics if the exit code is not `code`.
    #[track_caller]
    pub fn stdout(self, code: i32) -> String {
        assert_eq!(self.code, code, "{}", self.stderr);
        String::from_utf8(self.stdout).unwrap()
    }

    /// Returns standard output as bytes. Panics if the exit code is not `code`.
    #[track_caller]
    pub fn bytes(self, code: i32) -> Vec<u8> {
        assert_eq!(self.code, code, "{}", self.stderr);
        self.stdout
    }

    #[track_caller]
    pub fn json(self, code: i32) -> serde_json::Value {
        serde_json::from_str(&self.stdout(code)).unwrap()
    }

    /// Returns standard error. Panics if the exit code is not `code`, or if there is any standard output
    /// except the error as a JSON document.
    #[track_caller]
    pub fn failure(self, code: i32) -> String {
        assert_eq!(self.code, code, "{}", self.stderr);
        if !self.stdout.is_empty() {
            let error: serde_json::Value = serde_json::from_slice(&self.stdout).unwrap();
            assert_eq!(error["exit_code"], code, "{error}");
            assert!(self.stderr.contains(error["error"].as_str().unwrap()), "{error}");
        }
        self.stderr
    }
}
