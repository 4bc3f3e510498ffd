//! A node with an S3 key in its environment, and `kvadmin` beside it, as in a container.

use std::path::Path;

use kv_tests::{Launch, NO_NODE, Node, ProcessResult, files, kvadmin, kvadmin_command};
use kv_vfs::{RealVfs, Vfs as _};

const PASSWORD: &str = "correct horse";

fn start(data: &Path) -> Node {
    let secret = data.with_extension("secret");
    files::write(&secret, format!("\u{feff}{PASSWORD}\r\n").as_bytes());
    let launch =
        Launch::new(data).with_own_secret().setting("s3.access_key", "app").setting("s3.buckets", "shop");
    launch.setting("s3.secret_key_file", secret.display()).setting("log_level", "trace").start()
}

/// Runs `kvadmin` with the variable of the image, in the folder above the data directory.
fn inside(node: &Node, line: &str) -> ProcessResult {
    let mut command = kvadmin_command(&node.listen);
    command
        .env_remove("KVADMIN_TOKEN_FILE")
        .env("KVNODE_DATA_DIR", &node.dir)
        .current_dir(node.dir.parent().unwrap());
    command.args(line.split(' ')).output().unwrap().into()
}

/// Catches: the administrator's token in a copy of the data; the password in an output. Also a node that is open to all after
/// a restore, or after its key was removed from the settings.
#[test]
fn secrets_stay_on_the_node_and_its_restored_copy_stays_closed() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    let node = start(&path("data"));
    inside(&node, "get shop/").expect_code(0);
    node.kvadmin_without_token(["get", "shop/"]).fails_with_code(5, &["requires a token"]);
    for file in ["data/node-admin.token", "data/cluster.secret"] {
        assert_eq!(RealVfs.permissions(&path(file)).unwrap(), 0o600);
    }
    let token = String::from_utf8(files::read(&path("data/node-admin.token"))).unwrap();

    let mut shown = node.http_get("/metrics").1 + &node.http_get("/status.json").1;
    let checkpoint = format!("checkpoint {}", path("copy").display());
    for line in ["cluster health", "user list", "backup create --init backups", &checkpoint, "manifest check"]
    {
        shown += &inside(&node, line).expect_code(0);
    }
    let restored = inside(&node, "restore backups --data-dir restored").expect_code(0);
    assert!(
        restored.contains("this store is closed") && restored.contains("removed since: app"),
        "{restored}"
    );
    for copy in ["copy", "restored"] {
        shown.extend(files::names(&path(copy)));
    }
    assert!(!shown.contains("node-admin.token") && !shown.contains("cluster.secret"), "{shown}");
    shown += &node.terminate().stderr;
    assert!(!shown.contains(PASSWORD) && !shown.contains(&token[7..70]));

    let copy = Node::start(&path("restored"));
    copy.kvadmin_without_token(["get", "shop/"]).fails_with_code(5, &["requires a token"]);
    copy.terminate().expect_code(0);
    inside(&start(&path("restored")), "get shop/").expect_code(0);
    let node = start(&path("data"));
    inside(&node, "get shop/").expect_code(0);
    assert!(!node.terminate().stderr.contains("settings applied"));
    Node::start(&path("data"))
        .kvadmin_without_token(["get", "shop/"])
        .fails_with_code(5, &["requires a token"]);
}

/// Catches: a token that is replaced although the new one cannot be stored; a file with a token of no user.
#[test]
fn rotation_replaces_a_token_only_if_the_new_one_is_stored() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(&dir.path().join("data"));
    inside(&node, "user add ann --role read --prefix shop").fails_with_code(2, &["shop-private", "'shop/'"]);
    inside(&node, "user add ann --s3 --role read --prefix shop/ --out old").expect_code(0);
    inside(&node, "user rotate ann --out old").fails_with_code(1, &["choose another name"]);
    inside(&node, "user rotate ben --out new").fails_with_code(4, &["there is no user ben"]);
    inside(&node, "get shop/ --token-file old").expect_code(0);
    assert_eq!(inside(&node, "user rotate ann --out new -o json").json_with_code(0)["access_key"], "ann");
    inside(&node, "get shop/ --token-file new").expect_code(0);
    inside(&node, "get shop/ --token-file old").fails_with_code(5, &["no user has this token"]);

    let printed = format!("\u{feff}{}", inside(&node, "user rotate ann").expect_code(0));
    files::write(&dir.path().join("new"), printed.as_bytes());
    inside(&node, "get shop/ --token-file new").expect_code(0);
    files::write(&dir.path().join("new"), &Vec::from_iter(printed.encode_utf16().flat_map(u16::to_le_bytes)));
    inside(&node, "get shop/ --token-file new").expect_code(0);
}

#[test]
fn version_names_the_commit() {
    let of_node = Launch::new(Path::new("unused")).arg("--version").run();
    for shown in [of_node, kvadmin(NO_NODE, ["--version"])].map(|result| result.expect_code(0)) {
        assert!(shown.contains(concat!(" ", env!("CARGO_PKG_VERSION"), " (commit ")), "{shown}");
    }
}

/// Catches: a node that serves although the former secret of its access key still works.
#[test]
fn key_that_cannot_be_applied_ends_the_node_and_the_advice_cures_that() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let node = Node::start(&data);
    node.kvadmin("user add app --s3 --role read".split(' ')).expect_code(0);
    node.terminate().expect_code(0);
    let refused = Launch::new(&data).setting("s3.access_key", "app").setting("s3.secret_key", PASSWORD).run();
    assert!(!refused.stdout.starts_with(b"ready"), "{refused:?}");
    refused.fails_with_code(2, &["cannot be applied", "`kvadmin user remove app`"]);
    let node = Node::start(&data);
    inside(&node, "user remove app").expect_code(0);
    node.terminate().expect_code(0);
    assert!(inside(&start(&data), "user list").expect_code(0).contains("write"));
}

/// Catches: the names of tenants on the monitoring port; a tenant who drops the events of a webhook; a name that runs in the
/// operator's shell.
#[tokio::test(flavor = "multi_thread")]
async fn closed_store_keeps_the_names_and_events_of_a_tenant() {
    let dir = tempfile::tempdir().unwrap();
    let launch = Launch::new(&dir.path().join("data"))
        .setting("s3.access_key", "app")
        .setting("s3.secret_key", PASSWORD);
    let node = launch
        .setting("s3.webhooks", format!("hook=http://{NO_NODE}/"))
        .setting("s3.buckets", "shop")
        .start();
    let token =
        |file: &str| String::from_utf8(files::read(&dir.path().join(file))).unwrap().trim().to_owned();
    inside(&node, "bucket set shop --quota 1GiB").expect_code(0);
    inside(&node, "user add team --s3 --role write --prefix shop* --out team").expect_code(0);
    inside(&node, "user add scraper --role read --out scraper").expect_code(0);
    let rules = "<NotificationConfiguration><QueueConfiguration><Queue>arn:minio:sqs::hook:webhook</Queue>\
                 <Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>";
    let team = kv_tests::s3::S3Client::new(&node.listen).as_user("team", &token("team"));
    team.send("PUT /shop?notification", &[], rules).await.ok();
    team.ask("PUT /shop/a").await.ok();
    inside(&node, "feed skip s3:shop:hook --all --yes --token-file team")
        .fails_with_code(5, &["only an administrator"]);
    inside(&node, "feed skip s3:shop:hook --all --yes").expect_code(0);

    let monitor = kv_tests::http::HttpClient::new(&node.http);
    for (credential, shows_names) in
        [("other".into(), false), (token("team"), false), (token("scraper"), true)]
    {
        let page = monitor
            .send("GET /metrics", &[("authorization", &format!("Bearer {credential}"))], "")
            .await
            .ok();
        let label = |name: &str| if shows_names { name.into() } else { kv_api::names::name_id(name) };
        for series in [
            format!("kvnode_bucket_quota_bytes{{bucket=\"{}\"}}", label("shop")),
            format!("kvnode_feed_gap{{feed=\"{}\"}}", label("s3:shop:hook")),
        ] {
            assert!(page.text().contains(&series), "{series}");
        }
        assert_eq!(page.text().contains("shop"), shows_names);
    }

    inside(&node, "put shop;\u{202e}id/a 1").expect_code(0);
    let shown = inside(&node, "bucket set shop;\u{202e}id --block-public").expect_code(0);
    assert!(shown.contains(r"shop;\xe2\x80\xaeid"), "{shown}");
    inside(&node, "bucket set shop;\u{202e}id --public a/")
        .fails_with_code(5, &[r"`kvadmin bucket set $'shop;\xe2\x80\xaeid' --no-block-public`"]);
}
