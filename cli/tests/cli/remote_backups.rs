//! Backups in object storage that is slow, or refuses some requests.

use std::time::Duration;

use kv_api::Limits;

use crate::node::Node;
use crate::object_storage::{ObjectStorage, Rules};
use crate::run::{Run, command, finish};

const URL: &str = "s3://bucket/path";

fn backup(node: &Node, storage: &ObjectStorage, args: &[&str]) -> Run {
    finish(storage.configure(command(node).arg("backup").args(args)), b"")
}

/// Catches: backups that wait for a prune, or fail, because the prune could not delete its own object.
#[test]
fn backups_work_after_a_prune_without_the_right_to_delete() {
    let (node, storage) = (Node::start(Limits::default()), ObjectStorage::start(Rules::default()));
    backup(&node, &storage, &["create", URL, "--init"]).stdout(0);
    storage.set_rules(Rules { refuse_delete: true, ..Rules::default() });
    for _ in 0..2 {
        backup(&node, &storage, &["create", URL]).stdout(0);
        let refused = backup(&node, &storage, &["prune", URL, "--keep", "1"]).failure(1);
        assert!(refused.contains("AccessDenied") && refused.contains("docs/backup.md"), "{refused}");
    }
    let next = backup(&node, &storage, &["create", URL]);
    assert!(!next.stderr.contains("waiting"), "{}", next.stderr);
    next.stdout(0);
    // The objects of the commands above do not stop a prune with all rights.
    storage.set_rules(Rules::default());
    let pruned = backup(&node, &storage, &["prune", URL, "--keep", "1", "-o", "json"]);
    assert!(!pruned.stderr.contains("is being written"), "{}", pruned.stderr);
    assert_eq!(pruned.json(0)["deleted_backups"].as_array().unwrap().len(), 3);
    backup(&node, &storage, &["verify", URL]).stdout(0);
}

/// Catches: backups to a bucket with a retention policy, which fail when they extend their lease.
#[test]
fn a_bucket_that_replaces_no_object_takes_backups() {
    let (node, storage) = (Node::start(Limits::default()), ObjectStorage::start(Rules::default()));
    storage.set_rules(Rules { refuse_delete: true, refuse_replace: true, ..Rules::default() });
    for init in [&["--init"][..], &[], &[]] {
        backup(&node, &storage, &[&["create", URL], init].concat()).stdout(0);
    }
    assert_eq!(storage.names().iter().filter(|name| name.starts_with("path/backups/")).count(), 3);
}

/// Catches: a backup over a slow connection that sends the same part again and again, because of a limit of 30 s.
#[test]
fn an_upload_may_take_longer_than_half_a_minute() {
    let (node, storage) = (Node::start(Limits::default()), ObjectStorage::start(Rules::default()));
    storage.set_rules(Rules { first_part_takes: Duration::from_secs(32), ..Rules::default() });
    backup(&node, &storage, &["create", URL, "--init"]).stdout(0);
    assert_eq!(storage.repeated("PUT path/files/"), 1);
}

/// Catches: a panic, and a wait for a server without TLS that the library refuses to ask.
#[test]
fn a_wrong_address_of_the_storage_is_a_usage_error() {
    let (node, storage) = (Node::start(Limits::default()), ObjectStorage::start(Rules::default()));
    let create = |name: &str, value: &str| {
        let mut command = command(&node);
        storage.configure(command.args(["backup", "create", URL])).env(name, value);
        finish(&mut command, b"").failure(2)
    };
    let refused = create("AWS_ENDPOINT", "127.0.0.1:9000");
    assert!(refused.contains("AWS_ENDPOINT") && refused.contains("write http:// or https://"), "{refused}");
    for (name, value) in [
        ("AWS_ENDPOINT", "http://127.0.0.1:9000/a b"),
        ("AWS_ACCESS_KEY_ID", "a\nb"),
        ("AWS_REGION", "\"test\""),
    ] {
        let refused = create(name, value);
        assert!(refused.contains(name), "{refused}");
    }
}

/// Catches: a panic, because a Secret was made with `echo x | base64`, or a file has CRLF.
#[test]
fn line_ends_after_the_settings_of_the_storage_are_ignored() {
    let (node, storage) = (Node::start(Limits::default()), ObjectStorage::start(Rules::default()));
    let mut command = command(&node);
    storage.configure(command.args(["backup", "create", URL, "--init"]));
    let variables = command.get_envs().filter_map(|(name, value)| Some((name.to_str()?, value?.to_str()?)));
    let variables = variables.filter(|(name, _)| name.starts_with("AWS_"));
    let with_line_ends =
        Vec::from_iter(variables.map(|(name, value)| (name.to_owned(), format!("{value}\r\n"))));
    finish(command.envs(with_line_ends), b"").stdout(0);
}

/// Catches: a job that reports success, or prunes, while a damaged object cannot be replaced.
#[test]
fn job_fails_while_a_damaged_object_cannot_be_replaced() {
    let (node, storage) = (Node::start(Limits::default()), ObjectStorage::start(Rules::default()));
    let job = || backup(&node, &storage, &["run", URL, "--keep", "1"]);
    job().stdout(0);
    storage.flip_bit(storage.names().iter().find(|name| name.contains(".seg")).unwrap());
    storage.set_rules(Rules { refuse_replace: true, ..Rules::default() });
    for _ in 0..2 {
        assert!(!job().stdout(6).contains("deleted"));
    }
    storage.set_rules(Rules::default());
    assert!(job().stdout(0).contains("3 backups and 0 objects deleted"));
    backup(&node, &storage, &["verify", URL]).stdout(0);
}
