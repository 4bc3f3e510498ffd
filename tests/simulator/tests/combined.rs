//! Features and faults together.

use std::time::Duration;

use kv_client::UserRole;
use kv_simulator::{Fault, SimulatedCluster, simulate};
use kv_tests::s3::S3Client;
use kv_tests::{IDS, noise, wait};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::users::user;

fn content(number: u64) -> Vec<u8> {
    noise(number, [10, 3_000, 100_000][number as usize % 3])
}

/// Stores objects through all nodes in turn. Returns the numbers of those that were acknowledged.
async fn put_until(nodes: Vec<S3Client>, stop: CancellationToken) -> Vec<u64> {
    let mut acknowledged = Vec::new();
    for (number, s3) in (0..).zip(nodes.iter().cycle()).take_while(|_| !stop.is_cancelled()) {
        if let Ok(answer) = s3.try_send(&format!("PUT /shop/{number}"), &[], content(number)).await {
            assert!(answer.status == 200 || answer.status >= 500, "{answer:?}");
            acknowledged.extend((answer.status == 200).then_some(number));
        }
        sleep(Duration::from_millis(100)).await;
    }
    acknowledged
}

fn clients_of(cluster: &SimulatedCluster, secret: &str) -> Vec<S3Client> {
    IDS.map(|id| cluster.s3(id).as_user("ann", secret).with_deadline(Duration::from_secs(15))).collect()
}

/// Catches: an object or an access key that overlapping faults or a restore lose; a gateway that refuses a known user while
/// its node is cut off, or that remembers one whom a restore has taken back.
#[test]
fn objects_and_users_outlast_faults_and_a_restore() {
    simulate(async |world| {
        let mut cluster = world.nodes(3).setting("limits.value_bytes_max", "32KiB");
        cluster.set(&[2], "engine.separate_values_from_bytes", "64KiB");
        cluster.set(&[3], "engine.memtable_flush_bytes", "16KiB");
        let mut cluster = cluster.start().await;
        let admin = cluster.client().admin();
        let secret = admin.add_s3_user(&user("ann", UserRole::Write, "shop/")).await.unwrap().reveal();
        let nodes = clients_of(&cluster, &secret);
        nodes[0].ask("PUT /shop").await.ok();
        let stop = CancellationToken::new();
        let writing = tokio::spawn(put_until(nodes.clone(), stop.clone()));
        let leader = true;
        cluster
            .strike(&[Fault::SlowDisk { leader }, Fault::Resets { leader }, Fault::Power { leader }])
            .await;
        cluster.strike(&[Fault::Mute { leader }, Fault::FullDisk { leader: false }]).await;
        cluster.strike(&[Fault::Empty { leader }, Fault::SlowNet]).await;
        stop.cancel();
        let acknowledged = writing.await.unwrap();
        assert!(acknowledged.len() > 10, "{acknowledged:?}");

        let copies: Vec<_> = IDS.map(|id| cluster.disk(id).backup()).collect();
        let later = admin.add_s3_user(&user("bob", UserRole::Write, "shop/")).await.unwrap().reveal();
        nodes[0].as_user("bob", &later).ask("HEAD /shop").await.ok();
        cluster.restore(&copies).await;
        for (number, s3) in acknowledged.into_iter().zip(nodes.iter().cycle()) {
            let get = async || s3.ask(&format!("GET /shop/{number}")).await;
            let found = wait().until(get, |answer| answer.status < 500).await;
            assert!(found.ok().body == content(number), "{number}");
        }
        nodes[0].as_user("bob", &later).ask("GET /shop").await.fails(403, "InvalidAccessKeyId");
        cluster.stop().await;
    });
}
