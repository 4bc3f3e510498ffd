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

/// Catches: Rust code in README.md that is neither compiled nor run.
#[test]
fn the_readme_shows_parts_of_the_client_example() {
    let page = text_of("README.md");
    let [shown] = blocks(&page, "rust")[..] else { panic!("README.md must have one block of Rust") };
    // README.md shows the statements without the function around them.
    let example = text_of("tests/examples/client.rs").replace("\n    ", "\n");
    for part in shown.split("\n\n") {
        assert!(example.contains(part), "this code of README.md is not in tests/examples/client.rs:\n{part}");
    }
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

/// Returns true if a word is the shown one, in which a placeholder such as `<revision>` stands for any text.
fn word_matches(printed: &str, shown: &str) -> bool {
    let (Some((before, _)), Some((_, after))) = (shown.split_once('<'), shown.split_once('>')) else {
        return printed == shown;
    };
    printed.len() > before.len() + after.len() && printed.starts_with(before) && printed.ends_with(after)
}

/// Returns true if an output is the shown one, except for placeholders and white space.
fn output_matches(printed: &str, shown: &str) -> bool {
    let printed = Vec::from_iter(printed.split_whitespace());
    let shown = Vec::from_iter(shown.split_whitespace());
    printed.len() == shown.len()
        && printed.iter().zip(&shown).all(|(printed, shown)| word_matches(printed, shown))
}

#[test]
fn only_placeholders_may_differ_from_the_output() {
    assert!(output_matches("at  (262144)", "at (<revision>)"));
    assert!(!output_matches("at ()", "at (<revision>)"));
    assert!(!output_matches("262144", "196608"));
    assert!(!output_matches("262144 more", "<revision>"));
}

/// Catches: a command in README.md that fails, needs a missing step, or prints something else than README.md shows.
#[test]
fn the_commands_print_what_the_readme_shows() {
    run_console_blocks("README.md", output_matches);
}

/// Catches: a column or a line of the offline tools that their manual does not follow.
#[test]
fn the_way_from_a_key_to_its_bytes_is_the_one_that_the_manual_shows() {
    // The page says that its numbers are examples.
    run_console_blocks("docs/key-to-bytes.md", |printed, shown| {
        words_without_numbers(printed) == words_without_numbers(shown)
    });
}

/// Runs the commands of a page beside a new node, and compares their output.
fn run_console_blocks(page: &str, matches: fn(&str, &str) -> bool) {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("kvnode-data"));
    let session = format!("\n{}", blocks(&text_of(page), "console").concat());
    let steps: Vec<_> = session.split("\n$ ").skip(1).collect();
    assert!(steps.len() >= 5, "{session}");
    for step in steps {
        let (command, shown) = step.split_once('\n').unwrap_or((step, ""));
        let script = command.replace("127.0.0.1:7400", &node.listen).replace("/tmp/", "");
        // A command may wait in a loop, which needs a deadline.
        let mut bash = shell(&format!("{WITH_SERVERS}{script}"), dir.path());
        let ended: ProcessResult = bash.env("KVADMIN_ENDPOINTS", &node.listen).output().unwrap().into();
        let printed = ended.expect_code(0);
        assert!(matches(&printed, shown), "{command} prints\n{printed}\nbut {page} shows\n{shown}");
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
const ALONE: &str = "unset ${!AWS_*} ${!RCLONE_*} ${!RESTIC_*} ${!MC_*} ${!MINIO_*}; \
                     export XDG_CACHE_HOME=$PWD XDG_CONFIG_HOME=$PWD \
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
    assert_eq!(node.kvadmin(["get", "shop/drafts/plan.txt"]).expect_code(0), "the plan");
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
    run("mkdir photos; head -c 9000000 /dev/urandom > photos/cat.jpg; kvadmin bucket create shop")
        .expect_code(0);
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

/// Returns true if a program is installed. Otherwise reports that its test is skipped.
fn is_installed(probe: &str, dir: &Path) -> bool {
    let works = shell(&format!("{ALONE}\n{probe}"), dir).output().unwrap().status.success();
    if !works {
        kv_tests::report_skipped(&format!("`{probe}` fails"));
    }
    works
}

/// Start of a script with servers. It stops them at its end, and gives each loop that sleeps a deadline.
const WITH_SERVERS: &str = r#"
trap 'kill $(jobs -p) 2> /dev/null || true; wait' EXIT
sleep() { [ $SECONDS -lt 120 ] || exit 1; command sleep "$1"; }
export KVNODE_HTTP=127.0.0.1:0
"#;

/// Runs a script that starts its own servers, on free ports instead of 7400 and 9000. Returns its output.
fn run_with_servers(script: &str, dir: &Path) -> String {
    let port = first_free_port();
    let script = script.replace(":7400", &format!(":{port}")).replace(":9000", &format!(":{}", port + 1));
    let mut command = shell(&format!("{ALONE}{WITH_SERVERS}{script}"), dir);
    ProcessResult::from(command.output().unwrap()).expect_code(0)
}

/// Catches: a first S3 step that needs a bucket or a key which a new node lacks.
#[test]
fn the_s3_step_of_the_readme_works_on_a_new_node() {
    let dir = tempfile::tempdir().unwrap();
    if !is_installed("aws --version", dir.path()) {
        return;
    }
    let node = Node::start(&dir.path().join("kvnode-data"));
    files::write(&dir.path().join("cat.jpg"), b"a photo");
    let page = text_of("README.md");
    let step = blocks(&page, "sh").into_iter().find(|block| block.contains("aws ")).unwrap();
    let script = format!("{ALONE}\n{step}").replace("127.0.0.1:7400", &node.listen).replace("/tmp/", "");
    ProcessResult::from(shell(&script, dir.path()).output().unwrap()).expect_code(0);
    assert_eq!(node.kvadmin(["get", "shop/cat.jpg"]).expect_code(0), "a photo");
}

/// Catches: a line or a count that the tour shows, and the programs no longer print.
#[test]
fn the_commands_print_what_the_tour_shows() {
    let dir = tempfile::tempdir().unwrap();
    let page = text_of("docs/dev/tour.md");
    let (steps, _) = page.split_once("\n## Files of a node").unwrap();
    let addresses = "export KVNODE_LISTEN=127.0.0.1:7400 KVADMIN_ENDPOINTS=127.0.0.1:7400";
    let script = blocks(steps, "sh").concat().replace("unset KVADMIN_ENDPOINTS", addresses);
    assert!(script.starts_with(addresses), "{script}");
    let printed = run_with_servers(&script, dir.path());
    assert!(output_matches(&printed, &blocks(steps, "text").concat()), "{printed}");
}

/// Returns commands that start three nodes from the settings that a page shows for the first one. They take the
/// place of the step with systemd.
fn three_nodes(page: &str, name: &str) -> String {
    let settings = blocks(page, "toml")[0]
        .replace("node_id = 1", "node_id = $n")
        .replace(".1:7400\"", ".$n:7400\"")
        .replace("node1.", "node$n.")
        .replace("/etc/kvnode", "$PWD/certs")
        .replace("/var/lib/kvnode/data", &format!("{name}$n"));
    format!(
        "for n in 1 2 3; do\ncat > {name}$n.toml <<END\n{settings}END\n\
         kvnode --config {name}$n.toml > {name}$n.out &\n\
         until grep -qs ^ready {name}$n.out; do sleep 0.1; done\ndone\n"
    )
}

/// Catches: a step of the first week that is missing, or that works only without TLS and tokens.
#[test]
fn the_secure_cluster_serves_a_photo_undoes_a_delete_and_grows() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = text_of("docs/secure-cluster.md");
    let ranges = text_of("docs/ranges.md");
    let [certificates, _systemd, administrator, application] = blocks(&cluster, "sh")[..] else {
        panic!("{cluster}")
    };

    let mut script = format!("{certificates}{}{administrator}", three_nodes(&cluster, "first"));
    if is_installed("aws --version", dir.path()) {
        script += application;
    }
    script += "echo cat > cat.jpg; export CURL_CA_BUNDLE=certs/ca.crt\n";
    script += &blocks(&text_of("docs/buckets.md"), "sh")[0].replace("http://", "https://");
    script += &blocks(&text_of("docs/versions.md"), "sh").concat();
    script += blocks(&ranges, "bash")[0];
    script += &three_nodes(&ranges, "second");
    script += blocks(&ranges, "sh")[0];
    script += "until kvadmin --endpoints 10.0.2.2:7400 get shop/drafts/plan.txt; do sleep 1; done\n";
    script += "curl -s -o /dev/null -w ' %{http_code}' https://10.0.2.3:7400/shop/drafts/plan.txt\n";

    let printed = run_with_servers(&script.replace("10.0.", "127.0."), dir.path());
    // The bucket has a public folder, so the answer is that of S3, unless this follower has not applied the settings yet.
    assert!(printed.ends_with("the plan 403") || printed.ends_with("the plan 401"), "{printed}");
    assert_eq!(files::read(&dir.path().join("copy.jpg")), b"cat\n");
}

/// Starts both servers of `docs/minio.md`, and gives MinIO a bucket with an object and a lifecycle rule.
const BEFORE_THE_MOVE: &str = r#"
export HOME=$PWD MC_CONFIG_DIR=$PWD/mc MINIO_UPDATE=off MINIO_BROWSER=off
minio server minio-data --address 127.0.0.1:9000 >&2 &
kvnode >&2 &
until mc alias set old http://127.0.0.1:9000 $MINIO_ROOT_USER $MINIO_ROOT_PASSWORD && mc mb old/shop; do sleep 1; done
echo cat | mc pipe --tags kind=pet old/shop/img/cat.jpg
# `mc diff` takes a copy from the same second for older than its original.
written=$(date +%s)
until [ "$(date +%s)" -gt "$written" ]; do sleep 0.1; done
mc ilm rule add --expire-days 30 --prefix logs/ old/shop
until KVNODE_DATA_DIR=kvnode-data kvadmin --endpoints 127.0.0.1:7400 get shop/; do sleep 1; done
"#;

const AFTER_THE_MOVE: &str = r#"
mc diff old/shop new/shop > differences
mc tag list new/shop/img/cat.jpg | grep pet
curl --fail -o copy.jpg http://127.0.0.1:7400/shop/img/cat.jpg
"#;

/// Catches: a variable of the Compose file that a node does not take, or a step of the move that fails.
#[test]
fn the_move_from_minio_leaves_no_difference() {
    let dir = tempfile::tempdir().unwrap();
    // Midnight Commander is called `mc`, too.
    if !is_installed("minio --version && mc --version | grep -i minio", dir.path()) {
        return;
    }
    let page = text_of("docs/minio.md");
    let mut script = String::new();
    for line in blocks(&page, "yaml").concat().lines().map(str::trim) {
        if line.starts_with("KVNODE_") || line.starts_with("MINIO_") {
            script += &format!("export {}\n", line.replace(": ", "=").replace("0.0.0.0", "127.0.0.1"));
        }
    }
    script += BEFORE_THE_MOVE;
    script += &blocks(&page, "sh").concat();
    script += AFTER_THE_MOVE;
    run_with_servers(&script, dir.path());
    assert_eq!(files::read(&dir.path().join("differences")), b"");
    assert_eq!(files::read(&dir.path().join("copy.jpg")), b"cat\n");
}
