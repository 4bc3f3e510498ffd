//! Users, their rights and their tokens, with the real programs.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::{TryStreamExt as _, stream};
use kv_client::{Batch, Bytes, Client, Error, Expect, Scan, Token};
use kv_tests::{Cluster, IDS, Launch, ProcessResult, files, kvadmin, programs, wait};
use rustix::fs::Mode;

/// Adds a user, and returns the user's token.
fn add_user(node: &str, name: &str, options: &[&str]) -> String {
    let token = kvadmin(node, [&["user", "add", name][..], options].concat()).expect_code(0);
    token.trim_end().to_owned()
}

fn client(node: &str, token: &str) -> Client {
    Client::builder().endpoints(node).token(token).deadline(Duration::from_secs(60)).build().unwrap()
}

/// Writes a token to a file that only its owner can read.
fn token_file(dir: &Path, name: &str, token: &str) -> PathBuf {
    let file = dir.join(name);
    files::write(&file, token.as_bytes());
    rustix::fs::chmod(file.as_path(), Mode::RUSR | Mode::WUSR).unwrap();
    file
}

/// Runs kvadmin with a token.
fn kvadmin_as(node: &str, token_file: &Path, args: &[&str]) -> ProcessResult {
    kvadmin(node, [&["--token-file", token_file.to_str().unwrap()][..], args].concat())
}

#[track_caller]
fn assert_denied<T: std::fmt::Debug>(result: Result<T, Error>, why: &str) {
    assert!(matches!(&result, Err(Error::Denied(text)) if text.contains(why)), "{why}: {result:?}");
}

/// Catches: a request that is not checked; a key of a request that is not compared with the prefixes; a
/// token in the log.
#[tokio::test(flavor = "multi_thread")]
async fn users_can_do_what_their_rights_allow_and_nothing_else() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let node = Launch::new(&data).start();
    let root = add_user(&node.listen, "root", &["--role", "admin"]);
    let reader = add_user(&node.listen, "reader", &["--role", "read"]);
    let app = add_user(&node.listen, "app", &["--role", "write", "--prefix", "app/", "--prefix", "tmp/"]);
    node.client().put("other", "1").await.unwrap();
    let address = node.listen.as_str();
    let stranger = Client::builder().endpoints(address).build().unwrap();
    assert_denied(stranger.get("other").await, "kvadmin user add");
    assert_denied(stranger.admin().cluster_status().await, "requires a token");
    node.kvadmin_without_token(["get", "other"])
        .fails_with_code(5, &["access denied: this node requires a token"]);
    let unknown = Token::new([7; 32]).reveal();
    assert_denied(client(address, &unknown).get("other").await, "no user has this token");

    let reading = client(address, &reader);
    assert_eq!(reading.get("other").await.unwrap().unwrap().bytes, "1");
    assert_denied(reading.put("other", "2").await, "user reader has the role read, this request needs write");
    assert_denied(reading.admin().flush().await, "needs admin");
    let file = token_file(dir.path(), "reader", &reader);
    assert_eq!(kvadmin_as(address, &file, &["get", "other"]).expect_code(0), "1");
    kvadmin_as(address, &file, &["cluster", "status"]).expect_code(0);
    let refused = kvadmin_as(address, &file, &["put", "other", "2"]).fails_with_code(5, &["needs write"]);
    assert!(!refused.contains("chmod"), "{refused}");
    rustix::fs::chmod(file.as_path(), Mode::RUSR | Mode::WUSR | Mode::ROTH).unwrap();
    kvadmin_as(address, &file, &["put", "other", "2"])
        .fails_with_code(5, &["other users can read", "chmod 600"]);

    let app_token = app;
    let app = client(address, &app_token);
    app.put("app/1", "x").await.unwrap();
    app.commit(Batch::new().check("app/2", Expect::Absent).put("tmp/1", "x").delete("app/3")).await.unwrap();
    assert_denied(app.get("other").await, "only keys below app/ or tmp/");
    assert_denied(
        app.write(Batch::new().put("app/4", "x").delete("other")).await,
        "only keys below app/ or tmp/",
    );
    assert_denied(app.write(Batch::new().check("other", Expect::Absent).put("app/4", "x")).await, "app/");
    // Content that begins like this is always stored in parts.
    let content = || stream::iter([Ok::<Bytes, std::io::Error>(vec![7; 5 << 20].into())]);
    app.put_stream("app/object", content()).await.unwrap();
    assert!(app.get("app/object").await.unwrap().unwrap().bytes == vec![7; 5 << 20]);
    assert_denied(app.uploads(Scan::all()).await, "app/");
    assert_denied(app.end_upload(kv_client::UploadName { key: "object".into(), number: 1 }).await, "app/");
    assert_denied(app.put_stream("object", content()).await, "app/");
    let keys = async |scan: Scan| -> Result<Vec<_>, Error> {
        app.scan(scan.keys_only().page_items(1)).map_ok(|item| item.key).try_collect().await
    };
    assert_eq!(keys(Scan::prefix("tmp/")).await.unwrap(), ["tmp/1"]);
    let forwards = keys(Scan::prefix("app/")).await.unwrap();
    let mut backwards = keys(Scan::prefix("app/").reverse()).await.unwrap();
    backwards.reverse();
    assert!(forwards.len() == 2 && forwards == backwards, "{forwards:?} {backwards:?}");
    for range in [Scan::all(), Scan::all().reverse(), Scan::range("app/".."tmp/9"), Scan::prefix("ap")] {
        assert_denied(keys(range).await, "only keys below app/ or tmp/");
    }

    // The node stores users below a reserved prefix, but requests for keys cannot reach them.
    let admin = client(address, &root);
    assert_eq!(admin.count(Scan::prefix("\0")).await.unwrap(), 0);
    for result in
        [admin.get("\0kv/user/root").await.map(drop), admin.delete("\0kv/user/root").await.map(drop)]
    {
        assert!(matches!(&result, Err(Error::Invalid(why)) if why.contains("kvadmin user")), "{result:?}");
    }
    let file = token_file(dir.path(), "root", &root);
    let users = kvadmin_as(address, &file, &["-o", "json", "user", "list"]).json_with_code(0);
    let names: Vec<_> = users.as_array().unwrap().iter().map(|user| &user["name"]).collect();
    assert_eq!(names, ["app", "reader", "root"]);
    kvadmin_as(address, &file, &["user", "add", "app", "--role", "read"])
        .fails_with_code(1, &["already a user app"]);

    // The open connection of the user loses its rights, too.
    kvadmin_as(address, &file, &["user", "remove", "reader"]).expect_code(0);
    assert_denied(reading.get("other").await, "the user was removed");
    kvadmin_as(address, &file, &["user", "remove", "reader"]).fails_with_code(4, &["no user reader"]);
    kvadmin_as(address, &file, &["flush"]).expect_code(0);

    let log = node.terminate();
    let lines = |text: &str| log.stderr.lines().filter(|line| line.contains(text)).count();
    // One request each for `user list`, `user add` and `flush`. `user remove` ran twice.
    assert_eq!(lines(r#"admin request user="root""#), 5, "{}", log.stderr);
    assert_eq!(lines(r#"request="Flush" result="done""#), 1, "{}", log.stderr);
    assert!(lines(r#"access denied user="-" address="127.0.0.1:"#) > 0, "{}", log.stderr);
    for token in [&root, &reader, &app_token, &unknown] {
        // Without the prefix `kvnode_`, which is no secret.
        let part_of_token = &token[7..20];
        assert!(!log.stderr.contains(part_of_token), "{}", log.stderr);
    }
    log.expect_code(0);
}

/// Catches: a node that refuses valid tokens after its restart, or a new token that other nodes do not know
/// yet.
#[tokio::test(flavor = "multi_thread")]
async fn tokens_become_required_node_by_node_without_a_failed_call() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(dir.path(), &programs().kvnode).start();
    let endpoints = cluster.addresses.values().cloned().collect::<Vec<_>>().join(",");
    let token = add_user(&endpoints, "app", &["--role", "admin"]);
    for address in cluster.addresses.values() {
        client(address, &token).stale().get("key").await.unwrap();
    }
    let file = token_file(dir.path(), "app", &token);
    let app = Client::builder().endpoints(&*endpoints).token(&token).retry_unknown_writes(true);
    let app = app.deadline(Duration::from_secs(60)).build().unwrap();

    let stop = Arc::new(AtomicBool::new(false));
    let writing = tokio::spawn({
        let (app, stop) = (app.clone(), stop.clone());
        async move {
            let mut count = 0;
            while !stop.load(Ordering::Relaxed) {
                app.put(format!("key{count}"), "value").await.unwrap();
                count += 1;
            }
            count
        }
    });
    cluster = cluster.setting("require_tokens", true);
    for id in IDS {
        cluster.terminate_one(id);
        cluster.launch(id);
        wait()
            .until(async || kvadmin_as(&endpoints, &file, &["cluster", "health"]), ProcessResult::is_success)
            .await;
        let address = &cluster.addresses[&id];
        let without_token = Client::builder().endpoints(address).build().unwrap();
        assert_denied(without_token.stale().get("key0").await, "requires a token");
    }
    stop.store(true, Ordering::Relaxed);
    let count: u64 = writing.await.unwrap();
    assert!(count > 0);
    assert_eq!(app.count(Scan::prefix("key")).await.unwrap(), count);
    cluster.terminate();
}
