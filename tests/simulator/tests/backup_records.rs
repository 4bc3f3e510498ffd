//! The cluster remembers its last backup to each target.

use std::time::Duration;

use kv_api::backups::{BackupEvent, BackupOutcome, CreatedBackup, TARGET_BYTES_MAX, TARGETS_MAX, target_id};
use kv_client::{Admin, Error, Problem, UserRole};
use kv_simulator::simulate;
use kv_tests::wait;
use tokio::time::sleep;

use crate::ranges::Groups;
use crate::users::user;

const TARGET: &str = "s3://vault/kvnode";
const EVERY_20_S: BackupEvent = BackupEvent::Expected { every_seconds: 20 };

fn created() -> BackupEvent {
    BackupEvent::Created(CreatedBackup { name: "name".into(), revision: 7, outcome: BackupOutcome::Copied })
}

/// Waits until the notes about backups have these kinds.
async fn notes(admin: &Admin, kinds: &[&str]) -> Vec<Problem> {
    let read = async || {
        let notices = admin.notices().await.unwrap();
        Vec::from_iter(notices.into_iter().filter(|notice| notice.kind.starts_with("backup")))
    };
    wait().until(read, |notes| notes.iter().map(|note| &note.kind).eq(kinds)).await
}

/// Catches: a record that only the leader has, or that a restart loses; a manual backup that ends the period; a late backup as
/// a problem; the name of a target for a tenant.
#[test]
fn each_node_misses_a_late_backup() {
    simulate(async |world| {
        let mut cluster = world.nodes(3).start().await;
        let admin = cluster.client().admin();
        assert_eq!(admin.record_backup(TARGET, &EVERY_20_S).await, Ok(None));
        admin.record_backup(TARGET, &created()).await.unwrap();
        assert!(notes(&admin, &["backup"]).await[0].message.contains(TARGET));
        cluster.kill_all();
        cluster.launch_all().await;
        sleep(Duration::from_secs(32)).await;
        let label = format!("{{target=\"{}\"}}", target_id(TARGET));
        for id in cluster.ids() {
            notes(&admin.clone().on(cluster.address(id)), &["backup-late"]).await;
            assert!(cluster.metric(id, &format!("kvnode_backup_age_seconds{label}")) > 30.0);
            assert_eq!(cluster.metric(id, &format!("kvnode_backup_period_seconds{label}")), 20.0);
        }
        assert_eq!(admin.cluster_health().await.unwrap().problems, []);

        let token = admin.add_user(&user("tenant", UserRole::Admin, "a/")).await.unwrap().reveal();
        let tenant = world.client().endpoints(cluster.addresses()).token(token).build().unwrap().admin();
        assert!(!notes(&tenant, &["backup-late"]).await[0].message.contains("vault"));
        assert!(matches!(tenant.record_backup(TARGET, &BackupEvent::Forgotten).await, Err(Error::Denied(_))));
        cluster.client().get(format!("\0kv/backup/{TARGET}")).await.unwrap_err();

        admin.record_backup(TARGET, &created()).await.unwrap();
        notes(&admin, &["backup"]).await;
        assert!(admin.record_backup(&target_id(TARGET), &BackupEvent::Forgotten).await.unwrap().is_some());
        notes(&admin, &[]).await;
    });
}

/// Catches: records without a bound; a new target that ends the alert of another one.
#[test]
fn only_a_target_without_a_period_yields_to_a_new_one() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let admin = node.client().admin();
        let longest = "t".repeat(TARGET_BYTES_MAX);
        for invalid in ["", "a\nb", &format!("{longest}t")] {
            assert!(matches!(admin.record_backup(invalid, &created()).await, Err(Error::Invalid(_))));
        }
        admin.record_backup(&longest, &created()).await.unwrap();
        for number in 0..TARGETS_MAX {
            admin.record_backup(&format!("/{number}"), &EVERY_20_S).await.unwrap();
        }
        assert_eq!(admin.record_backup(&longest, &BackupEvent::Forgotten).await, Ok(None));
        let refused = admin.record_backup(TARGET, &created()).await.unwrap_err();
        assert!(refused.to_string().contains("backup forget"), "{refused}");
        admin.record_backup("/0", &created()).await.unwrap();
        notes(&admin, &["backup"; TARGETS_MAX]).await;
    });
}

/// Catches: a restored cluster that shows the backups of its original as its own, or trusts their verification.
#[test]
fn restored_cluster_has_no_records() {
    simulate(async |world| {
        let mut node = world.nodes(1).start().await;
        for target in [TARGET, "/other"] {
            node.client().admin().record_backup(target, &EVERY_20_S).await.unwrap();
        }
        node.terminate(1).await;
        let copy = node.disk(1).backup();
        node.restore_as_new(&copy).await;
        let admin = node.client().admin();
        assert_eq!(admin.record_backup(TARGET, &created()).await, Ok(None));
        assert!(!notes(&admin, &["backup"]).await[0].message.contains("expected"));
    });
}

/// Catches: the backup of one group that counts for another.
#[test]
fn each_group_has_its_own_records() {
    simulate(async |world| {
        let store = Groups::start([world.nodes(1), world.nodes(1)]).await;
        let second = store.client().of_group(2).await.unwrap().admin();
        second.record_backup(TARGET, &created()).await.unwrap();
        notes(&second, &["backup"]).await;
        assert_eq!(store.client().admin().record_backup(TARGET, &created()).await, Ok(None));
    });
}
