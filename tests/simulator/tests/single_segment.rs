//! GC collects one segment on request.

use kv_client::Error;
use kv_simulator::simulate;
use kv_tests::{noise, wait};

/// Catches: a file that stays because it has no garbage; other files that are collected with it; success, or another reason
/// than that of `vlog gc explain`, for a file that GC cannot take.
#[test]
fn segment_is_collected_whatever_its_garbage_is_or_the_reason_is_named() {
    simulate(async |world| {
        let nodes = world.nodes(1).setting("engine.segment_bytes_min", "256KiB");
        let mut node = nodes.setting("engine.segment_bytes_max", "256KiB").start().await;
        let client = node.client();
        let admin = client.admin();
        admin.gc_pause(true).await.unwrap();
        for number in 0..20 {
            client.put(number.to_string(), noise(number, 100_000)).await.unwrap();
        }
        admin.flush().await.unwrap();
        let files = async || admin.gc_status(false).await.unwrap().files;
        let is_kept = |why: &str| why.starts_with("below ratio") || why.starts_with("nothing gained");
        let before = wait().until(files, |files| files.iter().any(|file| is_kept(&file.why))).await;
        let full = before.iter().find(|file| is_kept(&file.why)).unwrap();
        let refusal = async |segment| admin.collect_segment(segment).await.unwrap_err().to_string();

        let active = before.iter().find(|file| file.why.starts_with("active")).unwrap();
        assert!(refusal(active.owner).await.ends_with(&active.why));
        assert!(matches!(admin.collect_segment(9_999).await, Err(Error::Invalid(_))));
        let backup = admin.begin_backup().await.unwrap().backup;
        assert!(refusal(full.owner).await.contains("a backup or transfer holds it"));
        admin.end_backup(backup).await.unwrap();

        let run = admin.collect_segment(full.owner).await.unwrap();
        assert_eq!((&run.plan.files[..], run.done.values), (&[full.file][..], full.live_values));
        // The new file has no garbage at all.
        let again = admin.collect_segment(full.owner).await.unwrap();
        assert!(again.plan.files != run.plan.files && again.done.values == full.live_values, "{again:?}");
        for number in 0..20 {
            assert!(client.get(number.to_string()).await.unwrap().unwrap().bytes == noise(number, 100_000));
        }
        node.disk(1).fill(1 << 20);
        assert!(refusal(full.owner).await.contains("no room"));
    });
}
