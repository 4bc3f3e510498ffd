//! The offline tools follow each kind of value from its key to its bytes.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kv_api::ranges::{KeySpan, RangeCommand};
use kv_api::users::Token;
use kv_tests::ranges::StoreOperator;
use kv_tests::s3::{S3Client, begin, complete};
use kv_tests::{Launch, NO_NODE, Node, ProcessResult, files, kvadmin_command, noise, wait};
use serde_json::Value;
use tempfile::TempDir;

use crate::cold;

const S3_PART_BYTES: usize = 5 << 20;

/// A node on `kvnode-data`. The tools run beside this directory, and do not name it.
struct Site {
    node: Node,
    home: TempDir,
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap()
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn values() -> [(&'static str, Vec<u8>); 4] {
    [
        ("shop/tiny", 9),
        ("shop/short", 100_000),
        ("shop/long", 9 << 20),
        ("shop/multipart", S3_PART_BYTES + 70_000),
    ]
    .map(|(key, bytes)| (key, noise(bytes as u64, bytes)))
}

fn tool(home: &Path, line: &str) -> ProcessResult {
    kvadmin_command(NO_NODE).current_dir(home).args(line.split(' ')).output().unwrap().into()
}

impl Site {
    fn start() -> Self {
        let site = Self::start_in(tempfile::tempdir().unwrap(), &[]);
        // Values must not move between `find` and the reads.
        site.ask_node("vlog gc pause");
        site
    }

    /// Restarts the node, so that its files stay where they are: local or cold.
    fn stop_moves(self) -> Self {
        let store = self.home.path().join("store");
        let settings = [("cold.url", store.to_str().unwrap()), ("cold.disk_percent", "95")];
        let site = Self::start_in(self.add_up(), &settings);
        site.ask_node("vlog gc pause");
        site
    }

    fn start_in(home: TempDir, settings: &[(&str, &str)]) -> Self {
        files::make_dir(&home.path().join("store"), 0o700);
        // Each file is long enough for garbage beside its parts.
        let length = [("engine.segment_bytes_min", "32MiB"), ("engine.segment_bytes_max", "32MiB")];
        let launch = Launch::new(&home.path().join("kvnode-data"));
        let launch =
            length.iter().chain(settings).fold(launch, |launch, (key, value)| launch.setting(key, value));
        Self { node: launch.start(), home }
    }

    fn ask_node(&self, line: &str) -> Value {
        self.node.kvadmin(line.split(' ').chain(["--json"])).json_with_code(0)
    }

    /// Repeats the command if the node has deleted a file meanwhile, as its message says.
    fn run(&self, line: &str) -> ProcessResult {
        wait().block_until(|| tool(self.home.path(), line), |ended| !ended.stderr.contains(" again"))
    }

    fn json(&self, line: &str) -> Value {
        self.run(&format!("{line} --json")).json_with_code(0)
    }

    fn dump(&self, line: &str) -> Vec<u8> {
        let ended = self.run(&format!("{line} --cold store"));
        assert!(ended.is_success(), "{line}: {}", ended.stderr);
        ended.stdout
    }

    async fn fill(&self) {
        let s3 = S3Client::new(&self.node.listen);
        s3.ask("PUT /shop").await.ok();
        let [whole @ .., (multipart, content)] = values();
        for (key, content) in whole {
            s3.send(&format!("PUT /{key}"), &[("content-type", "video/mp4")], content).await.ok();
        }
        let upload = begin(&s3, &format!("/{multipart}")).await;
        let (first, last) = content.split_at(S3_PART_BYTES);
        let last = s3.send(&format!("PUT {upload}&partNumber=7"), &[], last.to_vec()).await.ok().etag();
        let first = s3.send(&format!("PUT {upload}&partNumber=2"), &[], first.to_vec()).await.ok().etag();
        complete(&s3, &upload, &[(2, &first), (7, &last)]).await.ok();
    }

    /// Makes GC move all values.
    async fn collect(&self) {
        let file = || self.json("find shop/long")["part_list"][0]["file"].clone();
        let before = file();
        // Fills the active segment.
        for seed in 0..7 {
            self.node.client().put("shop/garbage", noise(seed, 3 << 20)).await.unwrap();
        }
        self.ask_node("delete shop/garbage");
        self.ask_node("compact");
        wait().block_until(|| (self.ask_node("vlog gc run"), file()), |(_, now)| *now != before);
    }

    fn follow_all(&self) {
        for (key, content) in values() {
            let found = self.json(&format!("find {key}"));
            let stat = self.ask_node(&format!("stat {key}"));
            for field in ["revision", "value_bytes", "etag", "content_type", "written_at"] {
                assert_eq!(found[field], stat[field], "{key}: {field}");
            }
            assert!(self.dump(&format!("find {key} --dump-value")) == content, "{key}");
            if key == "shop/tiny" && found["found_in"] == "table" {
                assert!(found["file"].as_str().unwrap().ends_with(".sst"));
                continue;
            }
            assert!(self.dump_at(&found) == content, "{key}");
            if content.len() > S3_PART_BYTES {
                self.follow_parts(key, &found, &content);
            }
        }
    }

    fn dump_at(&self, at: &Value) -> Vec<u8> {
        self.dump(&format!("vlog inspect {} --dump-value {}", at["segment"], at["offset"]))
    }

    fn follow_parts(&self, key: &str, found: &Value, content: &[u8]) {
        let searched = self.json(&format!("vlog inspect --key {key} kvnode-data --cold store"));
        let mut joined = Vec::new();
        for part in items(&found["part_list"]) {
            assert_eq!(part["from"], joined.len());
            joined.extend(self.dump_at(part));
            let file = match part["object"].as_str() {
                Some(object) => self.home.path().join("store").join(object),
                None => self.home.path().join("kvnode-data").join(part["file"].as_str().unwrap()),
            };
            // Noise is stored as it is.
            let end = (number(&part["offset"]) + number(&part["bytes"])) as usize;
            assert_eq!(files::read(&file)[end - 16..end], joined[joined.len() - 16..], "{part}");
            let segment =
                items(&searched).find(|segment| segment["header"]["segment"] == part["segment"]).unwrap();
            let records = items(&segment["groups"]).flat_map(|group| items(&group["records"]));
            let op = records
                .flat_map(|record| items(&record["ops"]))
                .find(|op| op["offset"] == part["offset"])
                .unwrap();
            assert_eq!((&op["part_of"]["part"], &op["bytes"]), (&part["part"], &part["bytes"]));
        }
        assert!(joined == content, "{key}");
        let rows = self
            .run(&format!("vlog inspect {} --kind put --cold store", found["part_list"][1]["segment"]))
            .expect_code(0);
        let row = rows.lines().find(|row| row.ends_with(&format!("(part 2 of {key})")));
        assert!(row.is_some_and(|row| !row.contains(':')), "a part without an expiry is missing:\n{rows}");
    }

    /// Stops the node. Compares the sizes of the values with those of tables, segments and the directory.
    fn add_up(self) -> TempDir {
        let Self { node, home } = self;
        node.kvadmin(["flush"]).expect_code(0);
        node.terminate().expect_code(0);
        let json = |line: &str| tool(home.path(), &format!("{line} --json")).json_with_code(0);
        let sum = |list: &Value, field: &str| items(list).map(|item| number(&item[field])).sum::<u64>();
        let in_tables = sum(&json("sst list")["tables"], "distinct_bytes");
        assert!(is_size_of_values(in_tables), "{in_tables}");
        assert_eq!(sum(&json("vlog list kvnode-data")["segments"], "live_bytes"), in_tables);
        json("report --out page");
        let page = String::from_utf8(files::read(&home.path().join("page"))).unwrap();
        files::remove(&home.path().join("page"));
        let history = page.split_once(r#""history":"#).unwrap().1;
        let history: Value = serde_json::Deserializer::from_str(history).into_iter().next().unwrap().unwrap();
        let now = items(&history).last().unwrap();
        assert_eq!(sum(&now["levels"], "value_bytes"), in_tables);
        let parts = now["disk"]["parts"].as_object().unwrap();
        assert_eq!(
            parts.values().map(number).sum::<u64>(),
            files::disk_bytes(&home.path().join("kvnode-data"))
        );
        assert!(parts.contains_key("cold") || is_size_of_values(number(&parts["live"])), "{parts:?}");
        home
    }
}

/// Returns true for the length of all values, with the headers and chunk tables of their records.
fn is_size_of_values(bytes: u64) -> bool {
    let contents: u64 = values().iter().map(|(_, content)| content.len() as u64).sum();
    (contents..contents + contents / 2_000 + 8192).contains(&bytes)
}

/// Catches: parts that no tool finds; the offset from before GC; a cold value without a location.
#[tokio::test(flavor = "multi_thread")]
async fn values_are_found_in_the_log_in_tables_after_gc_and_when_cold() {
    let site = Site::start();
    site.fill().await;
    wait().block_until(|| site.run("find shop/multipart"), ProcessResult::is_success);
    site.follow_all();
    site.ask_node("flush");
    site.follow_all();
    site.collect().await;
    site.follow_all();
    let home = site.add_up();
    let store = home.path().join("store");
    let site =
        Site::start_in(home, &[&cold::SETTINGS[..], &[("cold.url", store.to_str().unwrap())]].concat());
    wait().block_until(|| site.json("find shop/long"), |found| found["object"].is_string());
    let site = site.stop_moves();
    site.follow_all();
    site.run("find shop/long --dump-value --out copy").fails_with_code(1, &["--cold"]);
    assert!(!site.home.path().join("copy").exists());
    assert!(site.run("vlog inspect --key shop/long").stderr.contains("--cold URL"));
    site.add_up();
}

/// Catches: parts in several objects that are read from one.
#[tokio::test(flavor = "multi_thread")]
async fn values_are_found_in_cold_files_of_the_log() {
    let home = tempfile::tempdir().unwrap();
    let store = home.path().join("store");
    let site =
        Site::start_in(home, &[&cold::SETTINGS[..], &[("cold.url", store.to_str().unwrap())]].concat());
    site.ask_node("vlog gc pause");
    site.fill().await;
    site.ask_node("flush");
    for key in ["shop/long", "shop/multipart"] {
        let is_cold = |part: &Value| part["object"].is_string();
        wait().block_until(|| site.json(&format!("find {key}")), |found| is_cold(&found["part_list"][0]));
    }
    site.stop_moves().follow_all();
}

/// Catches: a moved key that is called deleted; a group without its ranges.
#[tokio::test(flavor = "multi_thread")]
async fn moved_values_are_found_in_their_new_group() {
    let [source, target] = [Site::start(), Site::start()];
    source.fill().await;
    let operator = StoreOperator::from(source.node.client());
    operator.change(RangeCommand::AddGroup(2, target.node.listen.clone())).await;
    source.ask_node("range pause");
    operator.allow("shop/", 0).await;
    operator.move_to(KeySpan::prefix(b"shop/"), 2).await;
    wait()
        .block_until(|| target.run("manifest inspect"), |ended| ended.prints("group 2 owns prefix 'shop/'"));
    for step in ["flush", "compact"] {
        source.ask_node(step);
        source.run("find shop/long").fails_with_code(4, &["moved to group 2"]);
    }
    target.ask_node("flush");
    target.run("find other").fails_with_code(4, &["belongs to group 1"]);
    for line in ["manifest history", r"vlog inspect --key \x00kv/own"] {
        assert!(target.run(line).prints("group 2 owns prefix 'shop/'"), "{line}");
    }
    target.follow_all();
    target.collect().await;
    target.follow_all();
    target.add_up();
}

/// Catches: tables that point to more bytes than the directory has.
#[tokio::test(flavor = "multi_thread")]
async fn a_part_counts_once_with_past_revisions() {
    let site = Site::start_in(tempfile::tempdir().unwrap(), &[("engine.keep_age_ms", "3600000")]);
    site.fill().await;
    for line in ["flush", "touch shop/long --ttl 1h", "flush"] {
        site.ask_node(line);
    }
    let in_levels =
        || items(&site.ask_node("stats")["levels"]).map(|level| number(&level["value_bytes"])).sum::<u64>();
    wait().block_until(in_levels, |bytes| is_size_of_values(*bytes));
    site.add_up();
}

/// Catches: a format of the node that the tools do not follow; a secret key in their output.
#[tokio::test(flavor = "multi_thread")]
async fn keys_of_the_system_are_decoded_without_their_secrets() {
    let site = Site::start();
    let s3 = S3Client::new(&site.node.listen);
    s3.ask("PUT /shop").await.ok();
    s3.send("PUT /shop/a", &[("x-amz-tagging", "k=v")], "hello").await.ok();
    s3.send(&format!("PUT {}&partNumber=3", begin(&s3, "/shop/open").await), &[], "part").await.ok();
    site.ask_node("bucket set shop --quota 1GiB");
    let added = site.ask_node("user add ann --role write --prefix shop/ --s3");
    let token: Token = added["token"].as_str().unwrap().parse().unwrap();
    site.ask_node("flush");
    let table = site.json(r"find \x00kv/user/ann")["table"].clone();
    for line in ["vlog inspect 1".into(), format!("sst inspect {table} --keys")] {
        let text = site.run(&line).expect_code(0) + &site.json(&line).to_string();
        for expected in [
            "S3 user ann: role write, prefix 'shop/'",
            "head of the bucket settings",
            "quota 1.0 GiB",
            "etag 5d41402abc4b2a76b9719d911017c592; tag k: v",
            "receipt of S3 part 3",
        ] {
            assert!(text.contains(expected), "{expected} is not in {text}");
        }
        for absent in ["unknown format".into(), token.reveal(), STANDARD.encode(token.bytes())] {
            assert!(!text.contains(&absent), "{absent} is in {text}");
        }
    }
    for line in ["vlog inspect 1", "vlog inspect --key shop/open"] {
        let text = site.run(line).expect_code(0);
        assert!(
            text.lines().any(|row| row.contains("piece 1 of S3 part 3") && row.ends_with("for shop/open)")),
            "{text}"
        );
    }
    let put = site.json(r"vlog inspect 1 --kind put --key \x00kv/user/ann");
    let offset = &put["groups"][0]["records"][0]["ops"][0]["offset"];
    for line in [r"find \x00kv/user/ann --dump-value".into(), format!("vlog inspect 1 --dump-value {offset}")]
    {
        assert_eq!(site.dump(&line), [&[5][..], &[0; 65], b"\x01\x01\x01\x05shop/", &[0; 4]].concat());
    }
}

/// Catches: an import without types; noise in a terminal; a list that hides the expiry.
#[test]
fn lists_show_types_and_expiries_but_no_binary_values() {
    let site = Site::start();
    let tree = site.home.path().join("tree");
    files::write(&tree.join("cat.JPG"), &noise(1, 500));
    files::write(&tree.join("notes"), "ü".repeat(500).as_bytes());
    site.node.kvadmin([Path::new("import"), &tree]).expect_code(0);
    site.ask_node("touch notes --ttl 1h");
    let listed = site.node.kvadmin(["ls"]).expect_code(0);
    assert!(listed.contains("(binary)") && listed.contains("üüü") && !listed.contains(r"\x"), "{listed}");
    let listed = site.node.kvadmin(["ls", "-l"]).expect_code(0);
    assert!(listed.contains("image/jpeg  -\n") && listed.ends_with("Z\n"), "{listed}");
}
