//! Causes of errors, from the text that a node writes to the value that a program matches.

use std::time::Duration;

use kv_api::cause::texts;
use kv_api::{Cause, KvError};
use kv_client::Problem;

use crate::fake::*;

/// Asserts the cause of each error, before and after the wire.
async fn assert_causes(errors: impl IntoIterator<Item = (KvError, Option<Cause>)>) {
    let node = Node::start(Fake::default()).await;
    let client = node.client();
    for (error, cause) in errors {
        assert_eq!(error.cause(), cause, "{error}");
        node.fake.fail_next([error.clone()]);
        assert_eq!(client.put("k", "v").await.unwrap_err().cause(), cause, "{error}");
    }
}

fn failed(text: &str) -> KvError {
    KvError::Failed(text.into())
}

/// Catches: a better wording that is no longer recognised.
#[tokio::test]
async fn each_cause_survives_the_wire() {
    let errors = [
        (texts::no_token(), Cause::NoToken),
        (texts::no_users("add one"), Cause::NoToken),
        (texts::unknown_token(), Cause::UnknownToken),
        (failed(texts::REPLACED), Cause::Replaced),
        (failed(kv_client::object::REPLACED), Cause::Replaced),
        (texts::disk_nearly_full(1, 2, Some("no file is old enough")), Cause::DiskFull),
        (texts::disk_full(), Cause::DiskFull),
        (texts::few_inodes(3), Cause::DiskFull),
        (texts::no_space_for_long_value(3), Cause::DiskFull),
        (texts::uploads_fill_disk(3), Cause::TooManyUploadBytes),
        (texts::disks_nearly_full(&[2, 3]), Cause::DiskFull),
        (texts::too_many_uploads(), Cause::TooManyUploads),
        (texts::feature_off("node 3 does not answer".into()), Cause::FeatureOff),
        (texts::too_many_upload_bytes(2, 1), Cause::TooManyUploadBytes),
        (failed(texts::UPLOAD_ENDED), Cause::UploadEnded),
    ];
    assert_causes(errors.map(|(error, cause)| (error, Some(cause)))).await;
    let message = format!("node 2 is refused: {}", texts::NOT_A_MEMBER);
    let problem = Problem { node: Some(2), kind: "stranger".into(), message, command: None };
    assert_eq!(Cause::of_problem(&problem), Some(Cause::NotAMember));
}

/// Catches: a text and its recognition that are changed together, so that versions no longer understand each other.
#[tokio::test]
async fn texts_of_older_nodes_keep_their_causes() {
    let unknown_token = KvError::denied(
        "no user has this token: the user was removed, or belongs to another cluster; an administrator creates a new \
         token with `kvadmin user add`",
    );
    assert_eq!(texts::unknown_token(), unknown_token);
    let errors = [
        (KvError::denied("this node requires a token; an administrator creates one"), Cause::NoToken),
        (failed("the value was replaced while it was read; read it again"), Cause::Replaced),
        (failed("the disk is nearly full: 1 MiB free, puts need 2 MiB; free disk space"), Cause::DiskFull),
        (failed("the disk is full, and there is no space even for deletes"), Cause::DiskFull),
        (failed("the disk has only 3 free inodes"), Cause::DiskFull),
        (failed("the disks of nodes 2 and 3 are nearly full"), Cause::DiskFull),
        (failed("a user may have 1024 unfinished uploads"), Cause::TooManyUploads),
        (failed("the unfinished uploads of this user have 2 bytes"), Cause::TooManyUploadBytes),
    ];
    assert_causes(errors.map(|(error, cause)| (error, Some(cause)))).await;

    // The client repeats this error until its deadline. On a busy machine, the first answer may come later than that.
    let oldest =
        KvError::Unavailable("the disk is nearly full: 1 MiB left, puts need 2 MiB; make room".into());
    assert_eq!(oldest.cause(), Some(Cause::DiskFull));
    let node = Node::start(Fake::default()).await;
    node.fake.fail_next(vec![oldest; 10_000]);
    for millis in [100, 1_000, 10_000] {
        let error =
            node.client().with_deadline(Duration::from_millis(millis)).put("k", "v").await.unwrap_err();
        if error.cause() == Some(Cause::DiskFull) {
            return;
        }
    }
    panic!("the full disk of the oldest nodes has no cause");
}

/// Catches: a key or a user's name that an error quotes, and that is taken for a cause.
#[tokio::test]
async fn quoted_text_is_no_cause() {
    let errors = [
        KvError::Invalid("the disk is full is a hidden key".into()),
        KvError::Invalid("no user has this token".into()),
        KvError::denied("user ann may use only these prefixes: no user has this token"),
        failed("cannot write \"the disk is full\""),
    ];
    assert_causes(errors.map(|error| (error, None))).await;
}
