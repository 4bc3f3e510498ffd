//! Builds the programs before the tests run them, so that no test uses a stale binary.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::OnceLock;

/// Paths of the built programs.
#[derive(Debug)]
pub struct Programs {
    /// Server.
    pub kvnode: PathBuf,
    /// Command-line tool for operators.
    pub kvadmin: PathBuf,
}

/// Builds both programs, once per test binary.
#[must_use]
pub fn programs() -> &'static Programs {
    static BUILT: OnceLock<Programs> = OnceLock::new();
    let built = BUILT.get_or_init(|| {
        // Such as `target/release`, for long runs without a release build of all tests.
        if let Some(dir) = std::env::var_os("KV_PROGRAMS").map(PathBuf::from) {
            return Programs { kvnode: dir.join("kvnode"), kvadmin: dir.join("kvadmin") };
        }
        let messages = build(&["--bin=kvnode", "--bin=kvadmin"]);
        Programs { kvnode: executable(&messages, "kvnode"), kvadmin: executable(&messages, "kvadmin") }
    });
    crate::time_limit::start();
    built
}

/// Builds a program of any crate, and returns its path.
#[must_use]
pub fn program(name: &str) -> PathBuf {
    executable(&build(&["--bin", name]), name)
}

/// Builds an example of this crate and returns its path.
#[must_use]
pub fn example(name: &str) -> PathBuf {
    executable(&build(&["--example", name]), name)
}

/// Builds a program of integration tests of any crate, and returns its path.
#[must_use]
pub fn test_program(name: &str) -> PathBuf {
    executable(&build(&["--test", name]), name)
}

/// Builds the unit tests of the library with this name, and returns the path of their program.
#[must_use]
pub fn unit_tests(name: &str) -> PathBuf {
    let messages = build(&["--tests"]);
    let of_libraries: Vec<&str> =
        messages.lines().filter(|line| line.contains(r#""kind":["lib"]"#)).collect();
    executable(&of_libraries.join("\n"), name)
}

/// Returns a cargo command that runs in the workspace directory.
#[must_use]
pub fn cargo() -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or("cargo".into()));
    command.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."));
    // Cargo sets these variables for each test. The build script of `ring` depends on them, so with them, Cargo would
    // compile that crate again, and all that use it.
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    for name in names.filter(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")) {
        command.env_remove(name);
    }
    command
}

/// Builds in the profile and the target directory of this test binary; returns cargo's messages.
///
/// Always builds the whole workspace and an example, because examples need the development dependencies. Only
/// then does Cargo select the same features of dependencies as `cargo test --workspace`. With other features,
/// it would compile most crates a second time.
fn build(what: &[&str]) -> String {
    // <target>/<profile>/build/<package>/<hash>/out/<this binary>
    let own = std::env::current_exe().unwrap();
    let profile_dir = own.ancestors().nth(5).unwrap();
    let profile = match profile_dir.file_name().and_then(|name| name.to_str()).unwrap() {
        "debug" => "dev",
        other => other,
    };
    let output = cargo()
        .args(["build", "--workspace", "--locked", "--message-format=json", "--profile", profile])
        .args(["--example", "client"])
        .args(what)
        .arg("--target-dir")
        .arg(profile_dir.parent().unwrap())
        .stdin(Stdio::null())
        .output()
        .unwrap();
    assert!(output.status.success(), "cannot build: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the path of a built program, from cargo's messages.
fn executable(messages: &str, name: &str) -> PathBuf {
    messages
        .lines()
        .filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok())
        .filter(|message| message.pointer("/target/name").is_some_and(|target| target == name))
        .find_map(|message| message.get("executable")?.as_str().map(PathBuf::from))
        .unwrap_or_else(|| panic!("cargo built no {name}"))
}
