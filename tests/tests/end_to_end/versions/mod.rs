//! Versions and locks as an operator sees them.

mod advice;
mod commands;
mod prune;
mod restore;
mod rights;
mod undo;

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use futures::TryStreamExt as _;
use kv_api::buckets::{ObjectLabels, etag_of};
use kv_api::versions::{ObjectVersion, VersionChoice, VersionFacts};
use kv_client::{Attributes, BrowseVersions, VersionCalls};
use kv_tests::s3::S3Client;
use kv_tests::{Launch, Node, ProcessResult, noise, wait};
use serde_json::Value;
use tempfile::TempDir;

const LONG_BYTES: usize = 5 << 20;

/// A node whose bucket `shop` has versions and locks.
struct Shop {
    node: Node,
    dir: TempDir,
}

impl Shop {
    fn without_versions() -> Self {
        let dir = tempfile::tempdir().unwrap();
        // With short segments, old versions are in sealed ones.
        let node = Launch::new(&dir.path().join("data"))
            .setting("engine.keep_versions", 1000)
            .setting("engine.segment_bytes_min", "1MiB")
            .setting("engine.segment_bytes_max", "1MiB")
            .start();
        node.kvadmin(["put", "shop/", ""]).expect_code(0);
        Self { node, dir }
    }

    /// Has 9 versions: `a` has a null version, a locked one and a held one. `gone` is deleted, and `long` had parts.
    async fn filled() -> Self {
        let shop = Self::without_versions();
        shop.json("put shop/a first --content-type text/plain");
        shop.json("bucket set shop --keep-versions 30d --object-lock");
        let s3 = S3Client::new(&shop.node.listen);
        let headers = [
            ("x-amz-object-lock-mode", "COMPLIANCE"),
            ("x-amz-object-lock-retain-until-date", "2100-01-01T00:00:00Z"),
            ("x-amz-meta-by", "ann"),
            ("x-amz-tagging", "k=v"),
        ];
        s3.send("PUT /shop/a", &headers, noise(1, 100_000)).await.ok();
        shop.json("put shop/a third");
        s3.send("PUT /shop/a?legal-hold", &[], "<LegalHold><Status>ON</Status></LegalHold>").await.ok();
        s3.send("PUT /shop/long", &headers[2..], noise(2, LONG_BYTES)).await.ok();
        for line in [
            "put shop/long short",
            "put shop/gone 1",
            "delete shop/gone",
            "put shop/gone 2",
            "delete shop/gone",
        ] {
            shop.json(line);
        }
        shop
    }

    /// `{dir}` stands for the directory of the test.
    fn run(&self, line: &str) -> ProcessResult {
        self.node.kvadmin(line.replace("{dir}", self.dir.path().to_str().unwrap()).split(' '))
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        self.run(&format!("{line} --json")).json_with_code(0)
    }

    #[track_caller]
    fn shows(&self, line: &str, texts: &[&str]) {
        let ended = self.run(line);
        let printed = ended.expect_code(0);
        assert!(texts.iter().all(|text| printed.contains(text)), "{line}: {printed}");
    }

    /// `age` 0 is the latest version.
    fn id_of(&self, key: &str, age: usize) -> String {
        self.json(&format!("history {key}"))["versions"][age]["id"].as_str().unwrap().into()
    }
}

/// Returns the present second as a date, once it has ended.
fn finished_second() -> String {
    let second = |time: &SystemTime| time.duration_since(UNIX_EPOCH).unwrap().as_secs();
    let begun = SystemTime::now();
    wait().block_until(SystemTime::now, |now| second(now) > second(&begun));
    humantime::format_rfc3339_seconds(begun).to_string()
}

/// Returns the id of each version in a bucket, and all else that a restore must keep.
pub(crate) async fn all_versions(node: &Node, bucket: &str) -> Vec<(u64, String)> {
    let client = node.client();
    let calls = VersionCalls::new(&client);
    let mut listed =
        calls.list(BrowseVersions::prefix(format!("{bucket}/")).after(format!("{bucket}/").into(), None));
    let mut all = Vec::new();
    while let Some(ObjectVersion { stored, facts, is_latest }) = listed.try_next().await.unwrap() {
        let (_, value) =
            calls.open(stored.key.clone(), VersionChoice::Id(facts.id), 0..u64::MAX).await.unwrap().unwrap();
        let hash = crc32fast::hash(&value.try_collect::<Vec<Bytes>>().await.unwrap().concat());
        let attributes = Attributes::decode(&stored.attributes).unwrap();
        let etag = (!facts.is_marker).then(|| etag_of(&attributes, stored.revision, stored.written_at));
        let tags = ObjectLabels::of(&attributes).tags;
        let lasting = VersionFacts { id: 0, replaced_at: None, ..facts };
        let rest = (
            stored.key,
            is_latest,
            stored.written_at,
            lasting,
            hash,
            etag,
            tags,
            attributes.with_digests(Bytes::new()),
        );
        all.push((facts.id, format!("{rest:?}")));
    }
    all
}
