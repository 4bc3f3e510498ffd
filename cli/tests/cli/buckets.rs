//! Tests of `bucket create`.

use serde_json::json;

use crate::node::{Node, small_limits};
use crate::run::kvadmin;

/// Catches: a bucket that other commands do not find; a script that fails in its second run.
#[test]
fn a_bucket_is_created_once() {
    let node = Node::start(small_limits());
    assert!(kvadmin(&node, ["bucket", "show", "shop"]).failure(4).contains("kvadmin bucket create shop"));
    assert_eq!(kvadmin(&node, ["bucket", "create", "shop"]).stdout(0), "created bucket shop\n");
    assert_eq!(node.keys(), ["shop/"]);
    assert_eq!(node.value("shop/").unwrap(), "");
    kvadmin(&node, ["bucket", "show", "shop"]).stdout(0);
    assert_eq!(kvadmin(&node, ["bucket", "create", "shop/"]).stdout(0), "bucket shop exists already\n");
    let other = kvadmin(&node, ["bucket", "create", "sho", "--json"]).json(0);
    assert_eq!(other, json!({ "name": "sho", "created": true }));
}

/// Catches: the loss of a value that a native client has stored under the name of the bucket.
#[test]
fn creating_an_existing_bucket_overwrites_nothing() {
    let node = Node::start(small_limits());
    node.put("shop/", "index");
    assert_eq!(kvadmin(&node, ["bucket", "create", "shop", "--json"]).json(0)["created"], false);
    assert_eq!(node.value("shop/").unwrap(), "index");
}

/// Catches: a new bucket that S3 clients cannot address; the refusal of one that native keys have made.
#[test]
fn only_a_new_bucket_needs_a_name_that_s3_allows() {
    let node = Node::start(small_limits());
    assert!(kvadmin(&node, ["bucket", "create", "My_Shop"]).failure(2).contains("3 to 63 lower-case"));
    assert!(node.keys().is_empty());
    node.put("My_Shop/a", "1");
    assert_eq!(kvadmin(&node, ["bucket", "create", "My_Shop", "--json"]).json(0)["created"], false);
    assert_eq!(node.keys(), ["My_Shop/", "My_Shop/a"]);
}

/// Catches: success although the bucket is missing.
#[test]
fn only_a_new_bucket_needs_the_right_to_write() {
    let node = Node::start(small_limits());
    node.put("shop/a", "1");
    node.state().allowed_writes_max = Some(0);
    kvadmin(&node, ["bucket", "create", "shop"]).stdout(0);
    kvadmin(&node, ["bucket", "create", "other"]).failure(5);
    assert_eq!(node.keys(), ["shop/a"]);
}
