//! Tests the commands of README.md, and the first examples of the manual.

use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use kv_tests::{Node, ProcessResult, example, files, programs};

const BEGIN: &str = "<!-- client example -->\n```rust,no_run\n";
const END: &str = "```\n<!-- end of client example -->";

/// Returns a file of the repository.
fn text_of(path: &str) -> String {
    String::from_utf8(files::read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path))).unwrap()
}

/// Catches: a change to the client that its manual does not follow.
#[test]
fn the_client_example_is_the_one_that_is_compiled() {
    let page = text_of("docs/client.md");
    let shown = page.split_once(BEGIN).and_then(|(_, rest)| Some(rest.split_once(END)?.0));
    let example = text_of("tests/examples/client.rs");
    let body = example.lines().skip_while(|line| line.starts_with("//!") || line.is_empty());
    let body: String = body.flat_map(|line| [line, "\n"]).collect();
    assert_eq!(
        shown,
        Some(&body[..]),
        "docs/client.md must have tests/examples/client.rs, without its first comment, between {BEGIN:?} and \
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

/// Returns the code blocks of a page that are in this language.
fn blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    let fence = format!("\n```{language}\n");
    page.split(&fence).skip(1).filter_map(|rest| Some(rest.split_once("```")?.0)).collect()
}

/// Returns a shell that runs a script in `dir`, and finds both programs.
fn shell(script: &str, dir: &Path) -> Command {
    let path =
        format!("{}:{}", programs().kvnode.parent().unwrap().display(), std::env::var("PATH").unwrap());
    let mut bash = Command::new("bash");
    bash.args(["-e", "-c", script]).current_dir(dir).env("PATH", path).env("no_proxy", "*");
    bash
}

/// Returns the first of eight free ports. It is a multiple of 10, so that they differ only in the last digit.
fn first_free_port() -> u16 {
    let is_free = |port| TcpListener::bind(("127.0.0.1", port)).is_ok();
    // Below the ports that the system gives to clients.
    let mut bases = (0..1_000).map(|_| rand::random_range(1_100..3_200) * 10);
    bases.find(|base| (*base..base + 8).all(is_free)).unwrap()
}

/// Returns the words of a text, with `N` for each number: revisions, sizes, times and checksums differ from run to run.
fn words_without_numbers(text: &str) -> Vec<String> {
    let mut result = String::new();
    let is_checksum = |word: &str| {
        word.len() >= 8 && word.chars().all(|letter| letter.is_ascii_hexdigit() || letter == '-')
    };
    let words = text.split_whitespace().map(|word| if is_checksum(word) { "0" } else { word });
    for letter in Vec::from_iter(words).join(" ").chars() {
        match letter.is_ascii_digit() {
            true if result.ends_with('N') => {}
            true => result.push('N'),
            false => result.push(letter),
        }
    }
    result.split_whitespace().map(str::to_owned).collect()
}

/// Catches: a command in README.md that fails, needs a missing step, or prints something else than README.md shows.
#[test]
fn the_commands_print_what_the_readme_shows() {
    run_console_blocks("README.md");
}

/// Catches: a column or a line of the offline tools that their manual does not follow.
#[test]
fn the_way_from_a_key_to_its_bytes_is_the_one_that_the_manual_shows() {
    run_console_blocks("docs/key-to-bytes.md");
}

/// Runs the commands of a page beside a new node, and compares their output.
fn run_console_blocks(page: &str) {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("kvnode-data"));
    let session = format!("\n{}", blocks(&text_of(page), "console").concat());
    let steps: Vec<_> = session.split("\n$ ").skip(1).collect();
    assert!(steps.len() >= 5, "{session}");
    for step in steps {
        let (command, shown) = step.split_once('\n').unwrap_or((step, ""));
        let mut bash =
            shell(&command.replace("127.0.0.1:7400", &node.listen).replace("/tmp/", ""), dir.path());
        let ended: ProcessResult = bash.env("KVADMIN_ENDPOINTS", &node.listen).output().unwrap().into();
        let printed = ended.expect_code(0);
        assert_eq!(words_without_numbers(&printed), words_without_numbers(shown), "{command}\n{printed}");
    }
    node.terminate().expect_code(0);
}

/// Catches: a command of the first cluster that fails, needs a missing step, or leaves a node running.
#[test]
fn the_commands_for_three_nodes_work_in_their_order() {
    let (dir, page) = (tempfile::tempdir().unwrap(), text_of("docs/cluster.md"));
    let section =
        page.split("\n## ").find(|section| section.starts_with("Three nodes on one machine")).unwrap();
    // The ports may belong to a node of this machine. Their last digit stays, because it tells the nodes apart.
    let script = blocks(section, "sh")
        .concat()
        .replace("127.0.0.1:740", &format!("127.0.0.1:{}", first_free_port() / 10))
        .replace("127.0.0.1:748", &format!("127.0.0.1:{}", first_free_port() / 10));
    let ended: ProcessResult = shell(&format!("{script}wait"), dir.path()).output().unwrap().into();
    // The script may stop node 4 before it says that it is ready. `add-node --wait` fails unless the node has joined.
    assert!(script.contains("--wait") && ended.expect_code(0).contains("healthy"));
}

/// No client may use the settings of this machine, or ask for credentials anywhere.
const ALONE: &str = "unset ${!AWS_*} ${!RCLONE_*} ${!RESTIC_*}; export XDG_CACHE_HOME=$PWD XDG_CONFIG_HOME=$PWD \
                     AWS_EC2_METADATA_DISABLED=true AWS_CONFIG_FILE=/dev/null AWS_SHARED_CREDENTIALS_FILE=/dev/null";

/// Catches: a step of the set-up of a web site that fails, or is missing.
#[test]
fn the_commands_for_a_web_site_work_in_their_order() {
    let dir = tempfile::tempdir().unwrap();
    if !shell("python3 -c 'import boto3'", dir.path()).output().unwrap().status.success() {
        return kv_tests::report_skipped("there is no boto3");
    }
    let node = Node::start(&dir.path().join("kvnode-data"));
    let page = text_of("docs/buckets.md");
    let section = page.split("\n## ").find(|section| section.starts_with("Serving a web site")).unwrap();
    let [bucket, settings, browser] = blocks(section, "sh")[..] else { panic!("{section}") };
    let signing = format!("URL=$(python3 <<'END'\n{}END\n)\n", blocks(section, "python").concat());
    let script = format!(
        "{ALONE}\nhead -c 9000 /dev/urandom > cat.png\n{bucket}{settings}{signing}{browser}cmp cat.png copy.png"
    );
    let mut command = shell(&script.replace("127.0.0.1:7400", &node.listen), dir.path());
    ProcessResult::from(command.env("KVADMIN_ENDPOINTS", &node.listen).output().unwrap()).expect_code(0);
}

#[test]
fn the_commands_for_deleted_data_bring_it_back() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("kvnode-data"));
    let mut command = shell(&blocks(&text_of("docs/versions.md"), "sh").concat(), dir.path());
    ProcessResult::from(command.env("KVADMIN_ENDPOINTS", &node.listen).output().unwrap()).expect_code(0);
    assert_eq!(node.kvadmin(["get", "shop/notes.txt"]).expect_code(0), "first draft");
}

/// Catches: an example for a client of S3 that fails, or needs a missing step.
#[test]
fn the_examples_of_s3_clients_work() {
    let (dir, page) = (tempfile::tempdir().unwrap(), text_of("docs/s3.md"));
    let node = Node::start(&dir.path().join("kvnode-data"));
    let section = page.split("\n## ").find(|section| section.starts_with("Clients")).unwrap();
    let [variables, aws, rclone, restic] = blocks(section, "sh")[..] else { panic!("{section}") };
    let run = |script: &str| -> ProcessResult {
        let script = format!("{ALONE}\n{variables}{script}").replace("127.0.0.1:7400", &node.listen);
        shell(&script, dir.path()).env("KVADMIN_ENDPOINTS", &node.listen).output().unwrap().into()
    };
    run("mkdir photos; head -c 9000000 /dev/urandom > photos/cat.jpg; kvadmin put shop/ ''").expect_code(0);
    let boto3 = format!("python3 <<'END'\n{}END\n", blocks(section, "python").concat());
    let has_boto3 =
        "python3 -c 'import boto3; assert list(map(int, boto3.__version__.split(\".\"))) >= [1, 36]'";
    for (client, probe, example, check) in [
        ("AWS CLI", "aws --version", aws, "kvadmin get shop/photos/cat.jpg | cmp - photos/cat.jpg"),
        ("boto3 1.36", has_boto3, &boto3, "[ $(kvadmin get shop/stock) = 4 ]"),
        ("rclone", "rclone version", rclone, "kvadmin get shop/copy/cat.jpg | cmp - photos/cat.jpg"),
        ("restic", "restic version", restic, "restic dump latest /photos/cat.jpg | cmp - photos/cat.jpg"),
    ] {
        match run(probe).code {
            Some(0) => _ = run(&format!("{example}{check}")).expect_code(0),
            _ => kv_tests::report_skipped(&format!("there is no {client}")),
        }
    }
    node.terminate().expect_code(0);
}
