//! `simulate SEED [FLAG]` runs one scenario with one seed, and exits with 0 if all its checks hold.

use std::process::ExitCode;

fn main() -> ExitCode {
    kv_simulator::run_program(&Vec::from_iter(std::env::args().skip(1)))
}
