//! Start after a clean stop or a kill, also with damaged files.

use std::path::Path;

use bytes::Bytes;
use kv_tests::{Launch, NO_NODE, Node, files, kvadmin, seed};
use kv_vfs::{BLOCK, RealVfs};
use kv_vlog::{GroupHeader, SegmentScanner};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::model::Model;

/// Catches: a stop that loses acknowledged writes; a stop that seals a segment which the next start cannot
/// read.
#[tokio::test(flavor = "multi_thread")]
async fn a_stop_under_load_exits_with_0_and_keeps_what_was_acknowledged() {
    let mut rng = StdRng::seed_from_u64(seed());
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let node = Node::start(&data);
    let (ack, mut acks) = mpsc::unbounded_channel();
    let mut writers = JoinSet::new();
    let keys = 20;
    for writer in 0..4 {
        let mut model = Model::new(&format!("writer{writer}/"), keys, StdRng::from_rng(&mut rng));
        let (client, ack) = (node.client().with_deadline(std::time::Duration::from_secs(2)), ack.clone());
        writers.spawn(async move {
            while model.write(&client).await.is_ok() {
                let _ = ack.send(());
            }
            model
        });
    }
    // So that the wait ends if all writers have failed.
    drop(ack);
    for _ in 0..100 {
        acks.recv().await.unwrap();
    }
    node.terminate().expect_code(0);
    let models = writers.join_all().await;
    let node = Node::start(&data);
    for mut model in models {
        model.check(&node.client()).await;
    }
    node.terminate().expect_code(0);
}

/// Returns a value that can be found in a segment file.
fn mark(fill: u8) -> Bytes {
    Bytes::from([b"a mark that is nowhere else: ", [fill; 16].as_slice(), &[0x5a; 4_000]].concat())
}

/// Returns the segment file that contains a value, and the value's offset.
fn find(data: &Path, value: &Bytes) -> (std::path::PathBuf, u64) {
    // Works only without compression, because a compressed value begins with other bytes.
    let find_in = |path: &std::path::PathBuf| {
        let offset = files::read(path).windows(40).position(|window| window == &value[..40])?;
        Some((path.clone(), offset as u64))
    };
    files::segments(data).iter().find_map(find_in).unwrap()
}

fn uncompressed(data: &Path) -> Launch {
    Launch::new(data).setting("engine.compression", "false")
}

/// Checks that the node refuses to start and changes nothing. Its message names the damaged file, the damage,
/// and the command to run.
#[track_caller]
fn assert_refused(data: &Path, file: &Path, wrong: &str) {
    let name = file.file_name().unwrap().to_string_lossy().into_owned();
    // Each start writes its process id into the lock file.
    let all_but_lock =
        || files::tree(data).into_iter().filter(|(name, _)| name != Path::new("LOCK")).collect::<Vec<_>>();
    let before = all_but_lock();
    uncompressed(data).run().fails_with_code(
        6,
        &["damaged", &name, wrong, "kvadmin check", "kvadmin repair", "nothing was changed"],
    );
    assert!(before == all_but_lock(), "something was changed");
}

/// Catches: a clean stop that does not record the end of the log. Damage at the end then looks like a torn
/// write, and recovery cuts off an acknowledged write (Badger #434). Also a node that does not start because of one value.
#[tokio::test(flavor = "multi_thread")]
async fn damage_in_the_last_write_of_a_cleanly_stopped_node_fails_only_its_reads() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let node = uncompressed(&data).start();
    node.client().put("first", mark(1)).await.unwrap();
    node.client().put("last", mark(2)).await.unwrap();
    node.terminate().expect_code(0);
    let (file, offset) = find(&data, &mark(2));

    let whole = files::read(&file);
    files::truncate(&file, offset + 100);
    assert_refused(&data, &file, "bytes long instead of");
    files::write(&file, &whole);

    // The value, and the header of its group.
    files::flip_bit(&file, offset + 1_000);
    files::flip_bit(&file, offset / BLOCK as u64 * BLOCK as u64 + 40);
    let node = uncompressed(&data).start();
    assert_eq!(node.client().get("first").await.unwrap().unwrap().bytes, mark(1));
    let name = file.file_name().unwrap().to_str().unwrap();
    node.kvadmin(["get", "last"]).fails_with_code(6, &[name]);
    node.client().put("last", mark(3)).await.unwrap();
    node.kvadmin(["--timeout", "60", "scrub", "run"]).expect_code(0);
    node.terminate().expect_code(0);
    kvadmin(NO_NODE, ["check", data.to_str().unwrap()]).expect_code(0);
}

/// Catches: a recovery that cuts the log at each bad checksum, even if a later group says that the damaged
/// one was durable.
#[tokio::test(flavor = "multi_thread")]
async fn damage_before_the_end_of_the_log_is_refused_after_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let node = uncompressed(&data).start();
    for (key, fill) in [("first", 1), ("second", 2), ("third", 3)] {
        node.client().put(key, mark(fill)).await.unwrap();
    }
    node.kill();
    let (file, offset) = find(&data, &mark(1));
    // Unlike damage in a value, this is refused even if the node has flushed.
    let in_group_header = offset / BLOCK as u64 * BLOCK as u64 + 40;
    files::flip_bit(&file, in_group_header);
    assert_refused(&data, &file, ", offset ");
    files::flip_bit(&file, in_group_header);
    let node = uncompressed(&data).start();
    assert_eq!(node.client().get("first").await.unwrap().unwrap().bytes, mark(1));
}

/// Catches: a recovery that reports a torn write as damage, reads a part of it, or cuts off more than it.
#[tokio::test(flavor = "multi_thread")]
async fn torn_write_after_a_kill_is_cut_off_and_reported() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let node = uncompressed(&data).start();
    node.client().put("first", mark(1)).await.unwrap();
    node.client().put("last", mark(2)).await.unwrap();
    node.kill();
    let file = files::segments(&data).pop().unwrap();
    let offset = write_half_a_group(&file);

    let name = file.file_name().unwrap().to_string_lossy().into_owned();
    for earlier_starts in 0..3 {
        let node = uncompressed(&data).start();
        for (key, fill) in [("first", 1), ("last", 2)] {
            assert_eq!(node.client().get(key).await.unwrap().unwrap().bytes, mark(fill));
        }
        let note = format!("unfinished or damaged: {name}, offset {offset}");
        let stderr = node.kill().stderr;
        // Only the first start reports the torn write, because it records the cut.
        assert_eq!(stderr.contains(&note), earlier_starts == 0, "{note:?}: {stderr}");
    }
}

/// Writes the header of the next group and only a part of its contents, like a write that a kill interrupts.
/// Returns the offset.
fn write_half_a_group(file: &Path) -> u64 {
    let end = None;
    let mut scanner = SegmentScanner::open(&RealVfs, file, end).unwrap();
    let mut last = None;
    // The inner result is an error when no further group is found.
    while let Ok(found) = scanner.next_group().unwrap() {
        last = Some(found);
    }
    let last = last.unwrap();
    let offset = last.offset + u64::from(last.header.length);
    let next = GroupHeader {
        number: last.header.number + 1,
        durable_segment: last.header.segment,
        durable_end: offset,
        previous_crc: last.header.crc,
        length: 4 * BLOCK as u32,
        used: 3 * BLOCK as u32 + 5,
        records: 1,
        ..last.header
    };
    let (mut bytes, _) = next.encode();
    bytes.resize(2 * BLOCK, 0x77);
    files::patch(file, offset, &bytes);
    offset
}
