//! The deadline of tests that start programs.

use std::process::Command;

use kv_tests::{Process, files, wait};

const NAME: &str = "time_limit::hanging_test_is_named_and_leaves_no_program";
/// Environment variable that is set in the copy of this program whose test hangs.
const MUST_HANG: &str = "KV_MUST_HANG";

#[test]
fn hanging_test_is_named_and_leaves_no_program() {
    if std::env::var_os(MUST_HANG).is_some() {
        let program = Process::spawn(Command::new("sleep").arg("600"));
        println!("\nstarted {}", program.id());
        program.line();
        return;
    }
    let mut copy = Command::new(std::env::current_exe().unwrap());
    copy.args(["--exact", NAME, "--nocapture"]).env(MUST_HANG, "1").env("KV_TEST_LIMIT_S", "3");
    let ended = Process::spawn(&mut copy).wait();
    assert_eq!(ended.code, Some(101));
    assert!(ended.stderr.contains(&format!("{NAME} has not ended within 3s")), "{}", ended.stderr);

    let printed = String::from_utf8_lossy(&ended.stdout);
    let id = printed.lines().find_map(|line| line.strip_prefix("started ")).unwrap();
    wait().block_until(|| files::parent_process(id.parse().unwrap()), Option::is_none);
}
