//! `kvadmin undo`.

use kv_tests::s3::S3Client;
use kv_tests::{kvadmin_command, noise};
use serde_json::{Value, json};

use super::{LONG_BYTES, Shop, all_versions, finished_second};
use crate::operator::terminal::{open_terminal, read_until};

fn changes(result: &Value) -> Value {
    json!([result["restored"], result["reverted"], result["deleted"]])
}

/// Catches: lost metadata; a second run that copies again; a printed time at which the undo had begun already.
#[tokio::test(flavor = "multi_thread")]
async fn undo_can_be_repeated_and_undone() {
    let shop = Shop::filled().await;
    let headers = [("content-type", "video/mp4"), ("x-amz-tagging", "k=v")];
    S3Client::new(&shop.node.listen).send("PUT /shop/long", &headers, noise(3, LONG_BYTES)).await.ok();
    let state = || {
        let stat = shop.json("stat shop/long");
        let values = ["a", "long", "gone", "new"].map(|name| shop.run(&format!("get shop/{name}")));
        (
            ["etag", "tags", "content_type"].map(|name| stat[name].clone()),
            values.map(|it| (it.code, it.stdout)),
        )
    };
    let before = state();
    let undo = format!("undo shop --to {}", finished_second());
    for line in ["delete shop/a", "put shop/long x", "put shop/gone x", "put shop/new x", "put shop2/new x"] {
        shop.json(line);
    }
    let after = state();
    let versions = all_versions(&shop.node, "shop").await;
    shop.shows(&format!("{undo} --dry-run"), &["restore  shop/a", "revert   shop/long", "delete   shop/new"]);
    shop.run(&undo).expect_code(5);
    assert_eq!(all_versions(&shop.node, "shop").await, versions);

    let done = shop.json(&format!("{undo} --yes"));
    assert_eq!(changes(&done), json!([1, 1, 2]));
    assert!(state() == before);
    assert_eq!(changes(&shop.json(&undo)), json!([0, 0, 0]));
    shop.json(&format!("undo shop/ --to {} --yes", done["undo_to"].as_str().unwrap()));
    let again = state();
    // The ETag of a native value has its write time.
    assert!(again.1 == after.1 && again.0[1..] == after.0[1..]);
}

/// Catches: a write during the question that is overwritten, although the user has not seen it.
#[test]
fn undo_asks_and_keeps_what_clients_write_meanwhile() {
    let shop = Shop::without_versions();
    shop.run("undo shop --to 2020-01-01").fails_with_code(1, &["keeps no versions"]);
    for line in ["bucket set shop --keep-versions 1d", "put shop/a 1", "put shop/b 1"] {
        shop.json(line);
    }
    shop.run("undo shop --to 2999-01-01").fails_with_code(2, &["future"]);
    for (answer, code, code_of_get) in [("\n", 5, 0), ("y\n", 1, 4)] {
        let (screen, terminal) = open_terminal();
        let end = || terminal.try_clone().unwrap();
        let mut command = kvadmin_command(&shop.node.listen);
        let mut undo = command
            .args(["undo", "shop", "--to", "2d ago"])
            .stdin(end())
            .stdout(end())
            .stderr(end())
            .spawn()
            .unwrap();
        assert!(read_until(&screen, "[y/N]").contains("only for 1 day"));
        shop.json("put shop/b meanwhile");
        rustix::io::write(&screen, answer.as_bytes()).unwrap();
        assert_eq!(undo.wait().unwrap().code(), Some(code));
        shop.run("get shop/a").expect_code(code_of_get);
        shop.shows("get shop/b", &["meanwhile"]);
    }
    shop.json("bucket set shop --keep-versions off");
    shop.run("undo shop --to 2020-01-01").fails_with_code(1, &["suspended"]);
}
