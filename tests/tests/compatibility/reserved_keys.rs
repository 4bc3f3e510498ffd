//! Keys that begin with `\x00kv/` are reserved for the system, so users cannot write them. Such keys that
//! users wrote with earlier versions can still be read and deleted: see the tests in `directories`.

use std::time::Duration;

use kv_client::{Batch, Error, Expect};
use kv_tests::{Node, files};

/// Catches: a way to write that accepts the prefix, or that refuses similar keys without it.
#[tokio::test(flavor = "multi_thread")]
async fn puts_below_the_reserved_prefix_are_refused_by_every_command_and_call() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("data"));
    let client = node.client();
    for (key, reserved) in [("\0kv", false), ("\0kv/", true), ("\0kv/x", true), ("\0kv0", false)] {
        let in_batch = Batch::new().put("beside", "1").put(key, "1").delete("other");
        let results = [
            ("put", client.put(key, "1").await.map(drop)),
            ("put_with_ttl", client.put_with_ttl(key, "1", Duration::from_secs(60)).await.map(drop)),
            ("write", client.write(in_batch).await.map(drop)),
            ("compare_and_set", client.compare_and_set(key, Expect::Absent, "1").await.map(drop)),
        ];
        for (call, result) in results {
            let refused =
                matches!(&result, Err(Error::Invalid(why)) if why.contains(r"prefix \x00kv/ is reserved"));
            assert!(if reserved { refused } else { result.is_ok() }, "{call} {key:?}: {result:?}");
        }
        assert_eq!(client.get(key).await.unwrap().is_some(), !reserved, "{key:?}");
        assert_eq!(client.get("beside").await.unwrap().is_some(), !reserved, "half of the batch of {key:?}");
        client.commit(Batch::new().delete(key).delete("beside")).await.unwrap();
    }

    let tree = dir.path().join("tree");
    files::write(&tree.join("x"), b"1");
    let tree = tree.to_str().unwrap();
    for args in [&["put", r"\x00kv/", "1"][..], &["import", tree, "--prefix", r"\x00kv/"]] {
        let refused = node.kvadmin(args);
        assert_eq!(refused.code, Some(1), "{args:?}: {}", refused.stderr);
        assert!(refused.stderr.contains(r"prefix \x00kv/ is reserved"), "{args:?}: {}", refused.stderr);
    }
    node.kvadmin(["put", r"\x00kv", "1"]).expect_code(0);
    node.kvadmin(["import", tree, "--prefix", r"\x00kv", "--yes"]).expect_code(0);
    node.terminate().expect_code(0);
}
