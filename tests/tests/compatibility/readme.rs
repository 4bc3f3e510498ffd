//! Tests the commands and the client example of README.md.

use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use kv_tests::{Node, ProcessResult, example, files, programs};

const BEGIN: &str = "<!-- client example -->\n```rust\n";
const END: &str = "```\n<!-- end of client example -->";

/// Catches: a change to the client that README does not follow.
#[test]
fn the_client_example_is_the_one_that_is_compiled() {
    let crate_dir = Path::new(env!("CARGO_MANIFEST_DIR"));
    let text = |path: &Path| String::from_utf8(files::read(path)).unwrap();
    let readme = text(&crate_dir.join("../README.md"));
    let shown = readme.split_once(BEGIN).and_then(|(_, rest)| Some(rest.split_once(END)?.0));
    let example = text(&crate_dir.join("examples/client.rs"));
    let body = example.lines().skip_while(|line| line.starts_with("//!") || line.is_empty());
    let body: String = body.flat_map(|line| [line, "\n"]).collect();
    assert_eq!(
        shown,
        Some(&body[..]),
        "README.md must have tests/examples/client.rs, without its first comment, between {BEGIN:?} and \
         {END:?}"
    );
}

/// Catches: an example that compiles and does not do what it says.
#[test]
fn the_client_example_works() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("data"));
    let ended: ProcessResult = Command::new(example("client")).arg(&node.listen).output().unwrap().into();
    let printed = ended.expect_code(0);
    for line in ["2000000 bytes at revision ", "bytes 1000000 to 1000016: 16", "photos/cat.jpg has 7 bytes"] {
        assert!(printed.contains(line), "{line:?} is not in {printed}");
    }
    node.terminate().expect_code(0);
}

/// Returns the shell commands of README.md, block after block. Leaves out the blocks `sh run` and `sh test`.
fn commands(readme: &str) -> String {
    let blocks = readme.split("\n```sh\n").skip(1).filter_map(|rest| rest.split_once("\n```"));
    blocks.flat_map(|(block, _)| [block, "\n"]).collect()
}

/// Returns the first of eight free ports. It is a multiple of 10, so that they differ only in the last digit.
fn first_free_port() -> u16 {
    let is_free = |port| TcpListener::bind(("127.0.0.1", port)).is_ok();
    // Below the ports that the system gives to clients.
    let mut bases = (0..1_000).map(|_| rand::random_range(1_100..3_200) * 10);
    bases.find(|base| (*base..base + 8).all(is_free)).unwrap()
}

/// Replaces each number by `N`: revisions, sizes and times differ from run to run.
fn without_numbers(text: &str) -> String {
    let mut result = String::new();
    for letter in text.chars() {
        match letter.is_ascii_digit() {
            true if result.ends_with('N') => {}
            true => result.push('N'),
            false => result.push(letter),
        }
    }
    result
}

/// Catches: a command in README.md that fails, needs a missing step, prints something else than README.md shows, or
/// leaves a node running.
#[test]
fn the_commands_work_in_their_order() {
    let dir = tempfile::tempdir().unwrap();
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").canonicalize().unwrap();
    let readme = String::from_utf8(files::read(&root.join("README.md"))).unwrap();
    let build_command =
        "cargo build --release -p kvnode -p kvadmin && export PATH=$PWD/target/release:$PATH\n";
    let commands = commands(&readme);
    assert!(commands.starts_with(build_command), "{commands}");
    // The default ports may belong to a node of this machine.
    let [port, http_port, cluster_port, cluster_http_port] =
        [first_free_port(), first_free_port(), first_free_port(), first_free_port()];
    // Replaces all digits of each port but the last one, which tells the nodes of the cluster apart.
    let script = commands
        .replace(build_command, "")
        .replace("http://127.0.0.1:7400", "http://$KVNODE_LISTEN")
        .replace("127.0.0.1:740", &format!("127.0.0.1:{}", cluster_port / 10))
        .replace("127.0.0.1:748", &format!("127.0.0.1:{}", cluster_http_port / 10))
        .replace("/tmp/", &format!("{}/", dir.path().display()));
    let programs = programs();
    let path = format!("{}:{}", programs.kvnode.parent().unwrap().display(), std::env::var("PATH").unwrap());
    std::os::unix::fs::symlink(root.join("docs"), dir.path().join("docs")).unwrap();
    let mut bash = Command::new("bash");
    bash.args(["-e", "-c", &format!("{script}\nwait")]).current_dir(dir.path()).env("PATH", path);
    bash.env("no_proxy", "*").env("KVNODE_LISTEN", format!("127.0.0.1:{port}"));
    bash.env("KVNODE_HTTP", format!("127.0.0.1:{http_port}"));
    bash.env("KVADMIN_ENDPOINTS", format!("127.0.0.1:{port}"));
    let ended: ProcessResult = bash.output().unwrap().into();
    let stderr = ended.stderr.clone();
    let stdout = ended.expect_code(0);
    assert!(stdout.contains("docs/config.md"), "{stdout}{stderr}");
    let printed = without_numbers(&stdout.replace(&format!("{}/", dir.path().display()), "/src/kvnode/"));
    let (_, shown) = readme.split_once("\n```text\n").unwrap();
    for line in shown.split_once("\n```").unwrap().0.lines() {
        assert!(printed.contains(&without_numbers(line)), "{line:?} is not in {stdout}{stderr}");
    }
    let exported = files::read(&dir.path().join("kvnode-docs/config.md"));
    assert!(exported == files::read(&root.join("docs/config.md")));
}
