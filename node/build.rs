//! Gives the program its version and commit, in `KV_VERSION`. `cli/build.rs` is a link to this file.

use std::env;
use std::path::Path;
use std::process::Command;

const COMMIT_DIGITS: usize = 12;

fn git(arguments: &[&str]) -> Option<String> {
    let output =
        Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}

fn commit_of_checkout() -> Option<String> {
    // Sources without a history may lie in the repository of another project.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    // A debug build keeps its commit until its sources change. Otherwise each commit would rebuild all tests.
    if env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        let branch = git(&["symbolic-ref", "HEAD"]).unwrap_or_else(|| "HEAD".into());
        for name in ["HEAD", "logs/HEAD", &branch] {
            if let Some(path) =
                git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists())
            {
                println!("cargo::rerun-if-changed={path}");
            }
        }
    }
    git(&["rev-parse", "HEAD"])
}

fn main() {
    println!("cargo::rerun-if-changed=src");
    println!("cargo::rerun-if-env-changed=KV_COMMIT");
    let commit = env::var("KV_COMMIT").ok().filter(|commit| !commit.is_empty()).or_else(commit_of_checkout);
    let commit = commit.as_deref().unwrap_or("unknown");
    println!("cargo::rustc-env=KV_VERSION={} (commit {commit:.COMMIT_DIGITS$})", env!("CARGO_PKG_VERSION"));
}
