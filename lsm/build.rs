//! Finds out whether the compiler infers types as `lsm/src/input.rs` and `node/client/src/values.rs` describe.
//! The language does not promise this. Without it, a borrowed `&str` could not be told from a literal as a value, and
//! neither would compile.

use std::env;
use std::io::Write;
use std::process::{Command, Stdio};

const PROBE: &str = "
    trait Choose<Argument, Result> { type Unit; }
    impl<Rules: ?Sized, Argument, Result> Choose<Argument, Result> for Rules { type Unit = (); }
    trait Rules: Choose<bool, char, Unit = ()> {}
    trait Argument<Result> {}
    impl<T, Result> Argument<Result> for T where dyn Rules: Choose<T, Result, Unit = ()> {}
    fn take<Result>(_: impl Argument<Result>) {}
    pub fn probe() { take(true) }
";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(no_inference_from_rules)");
    if probe_compiles() == Some(false) {
        println!("cargo::rustc-cfg=no_inference_from_rules");
    }
}

/// Returns `None` if the compiler cannot be run.
fn probe_compiles() -> Option<bool> {
    let flags = env::var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    let mut compiler = Command::new(env::var_os("RUSTC")?)
        .args(["-", "--edition=2024", "--crate-type=lib", "--emit=metadata", "--cap-lints=allow"])
        .args(["--target", &env::var("TARGET").ok()?, "--out-dir", &env::var("OUT_DIR").ok()?])
        .args(flags.split('\x1f').filter(|flag| !flag.is_empty()))
        // A compiler that crashes must leave no report among the sources.
        .env("RUSTC_ICE", "0")
        .stdin(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .ok()?;
    let written = compiler.stdin.take().map(|mut input| input.write_all(PROBE.as_bytes()));
    let status = compiler.wait().ok()?;
    written?.ok().map(|()| status.success())
}
