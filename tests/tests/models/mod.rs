//! Runs the model checkers in `src/bin`.

use std::path::Path;
use std::process::Command;

fn check(name: &str, argument: &str) {
    let dir = tempfile::tempdir().unwrap();
    let model = dir.path().join(name);
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/bin").join(name).join("main.rs");
    // Cargo builds no model for the tests: without optimisation, it is ten times slower. It needs no other crate.
    let rustc = std::env::var_os("RUSTC").unwrap_or("rustc".into());
    let built =
        Command::new(rustc).args(["--edition=2024", "-O", "-o"]).args([&model, &source]).output().unwrap();
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    let output = Command::new(model).arg(argument).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}

/// Catches: a rule by which members recognise each other that is not needed, or one that is missing.
#[test]
#[ignore = "compiles its model: `.ci/long` runs it"]
fn rules_of_identity_are_sufficient_and_each_is_needed() {
    check("identity_model", "--rules");
}

/// Catches: the same for the rules by which a write takes effect once.
#[test]
#[ignore = "compiles its model: `.ci/long` runs it"]
fn rules_of_sessions_are_sufficient_and_each_is_needed() {
    check("once_model", "200");
}

/// Catches: the same for the rules by which a range moves to another group.
#[test]
#[ignore = "compiles its model: `.ci/long` runs it"]
fn rules_of_moves_are_sufficient_and_each_is_needed() {
    check("ranges_model", "--quick");
}
