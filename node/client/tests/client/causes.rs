//! Causes of errors, from a node to the program that matches them.

use std::time::Duration;

use kv_api::cause::texts;
use kv_api::{Cause, KvError, Reason};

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

/// Catches: a constructor that sets no cause, or a conversion that drops it.
#[tokio::test]
async fn each_cause_survives_the_wire() {
    let errors = [
        (texts::no_token(), Cause::NoToken),
        (texts::unknown_token(), Cause::UnknownToken),
        (KvError::Failed(texts::replaced()), Cause::Replaced),
        (texts::disk_nearly_full(1, 2, Some("no file is old enough")), Cause::DiskFull),
        (texts::disk_full(), Cause::DiskFull),
        (texts::few_inodes(3), Cause::DiskFull),
        (texts::no_space_for_long_value(3), Cause::DiskFull),
        (texts::uploads_fill_disk(3), Cause::TooManyUploadBytes),
        (texts::disks_nearly_full(&[2, 3]), Cause::DiskFull),
        (texts::too_many_uploads(), Cause::TooManyUploads),
        (texts::too_many_upload_bytes(2, 1), Cause::TooManyUploadBytes),
        (KvError::Failed(texts::upload_ended("the upload")), Cause::UploadEnded),
    ];
    assert_causes(errors.map(|(error, cause)| (error, Some(cause)))).await;
}

/// Catches: the name of a key, a bucket or a user in the text of an error, which is taken for a cause.
#[tokio::test]
async fn quoted_text_is_no_cause() {
    let errors = [
        KvError::Invalid("the disk is full is a hidden key".into()),
        KvError::Invalid("the key has no such version".into()),
        KvError::denied("no user has this token"),
        failed("the disk is full"),
        failed("this request needs the map of ranges"),
        KvError::denied("user ann may use only these prefixes: no user has this token"),
        failed("cannot write \"the disk is full\""),
    ];
    assert_causes(errors.map(|error| (error, None))).await;
}

/// Catches: a call that is repeated until its deadline, and then hides why.
#[tokio::test]
async fn deadline_has_the_cause_of_the_last_answer() {
    let node = Node::start(Fake::default()).await;
    node.fake.fail_next(vec![KvError::Unavailable(Reason::new(Cause::GroupDown, "why")); 10_000]);
    // On a busy machine, the first answer may come after a short deadline.
    for millis in [100, 1_000, 10_000] {
        let error = node.client().with_deadline(Duration::from_millis(millis)).get("k").await.unwrap_err();
        if matches!(error, kv_client::Error::Deadline { .. }) && error.cause() == Some(Cause::GroupDown) {
            return;
        }
    }
    panic!("the deadline has no cause");
}
