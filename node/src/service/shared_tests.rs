//! Tests of the limits of scans and backups, and of the list of users.

use kv_api::transport::ByteBudget;

use super::*;

/// Catches: a snapshot that keeps garbage for a minute after its client was killed; one that ends although the
/// client may reconnect.
#[test]
fn a_client_without_a_connection_has_less_time() {
    let account = ByteBudget::new(1).account();
    let limits = IdleLimits { idle_max: Duration::from_secs(60), lost_max: Duration::from_secs(10) };
    let mut connected = LastUse { connection: account.watch(), ..LastUse::now() };
    let mut lost = LastUse { connection: account.watch(), time: connected.time, lost: None };
    let begun = connected.time;
    let after = |seconds| begun + Duration::from_secs(seconds);
    assert_eq!([40, 59, 60].map(|seconds| connected.is_over(after(seconds), limits)), [false, false, true]);
    assert!(!lost.is_over(after(40), limits));
    drop(account);
    assert_eq!([41, 50, 51].map(|seconds| lost.is_over(after(seconds), limits)), [false, false, true]);
}

/// Catches: closing the snapshot after each page. The client could then not ask again if the reply was
/// lost.
#[test]
fn page_can_be_read_again_until_the_scan_is_closed() {
    let dir = tempfile::tempdir().unwrap();
    let db = kv_lsm::Db::open(dir.path(), kv_lsm::Options::default()).unwrap();
    let scans = OpenScans::default();
    let written = 0;
    let number = scans.open(Arc::new(db.snapshot()), written);
    assert!(scans.get(number).is_ok() && scans.get(number).is_ok());
    scans.close(number);
    assert_eq!(scans.get(number).unwrap_err(), KvError::SnapshotExpired);

    // One scan more than the maximum ends the oldest one.
    let oldest = scans.open(Arc::new(db.snapshot()), written);
    let newest = (0..SCANS_MAX).map(|_| scans.open(Arc::new(db.snapshot()), written)).last().unwrap();
    assert!(scans.get(oldest).is_err() && scans.get(newest).is_ok());
}

/// Catches: interrupted backups that keep disk space for ever, or that prevent the next backup.
#[test]
fn a_further_backup_replaces_the_one_that_was_idle_longest() {
    let dir = tempfile::tempdir().unwrap();
    let db = kv_lsm::Db::open(dir.path(), kv_lsm::Options::default()).unwrap();
    let files = Arc::new(db.store().export_files().unwrap());
    let backups = OpenBackups::default();
    let open: Vec<u64> = (0..BACKUPS_MAX).map(|_| backups.begin(files.clone(), LastUse::now())).collect();
    // This call uses the first backup, so the second one has now been idle for longest.
    assert!(backups.get(open[0]).is_ok());
    let further = backups.begin(files, LastUse::now());
    assert!(backups.get(open[1]).unwrap_err().to_string().contains("run the command again"));
    assert!(backups.get(open[0]).is_ok() && backups.get(further).is_ok());
    backups.end(further);
    assert!(backups.get(further).is_err());
}

/// Catches: a backup to a slow target that keeps the disk of the node full.
#[test]
fn a_nearly_full_disk_ends_backups_that_keep_obsolete_files() {
    let dir = tempfile::tempdir().unwrap();
    let db = kv_lsm::Db::open(dir.path(), kv_lsm::Options::default()).unwrap();
    let write = |value: &'static str| {
        db.put(b"key", value).unwrap();
        db.compact_range(&kv_lsm::ScanRange::default()).unwrap();
    };
    write("old");
    let backups = OpenBackups::default();
    let open = backups.begin(Arc::new(db.store().export_files().unwrap()), LastUse::now());
    let (low, not_low) = (true, false);
    backups.prune(db.store(), low);
    assert!(backups.get(open).is_ok(), "it keeps no disk space");
    write("new");
    backups.prune(db.store(), not_low);
    assert!(backups.get(open).is_ok());
    backups.prune(db.store(), low);
    assert!(backups.get(open).unwrap_err().to_string().contains("nearly full"));
}

fn user(name: &str, role: UserRole, prefixes: Vec<Bytes>) -> User {
    User { name: name.into(), role, prefixes }
}

/// Catches: another layout, after which no user can connect.
#[test]
fn record_has_the_documented_bytes() {
    let token = kv_api::users::Token::new([0; 32]).hash();
    let record = UserRecord::V1 { token, role: UserRole::Write, prefixes: vec!["a/".into()] };
    let bytes = postcard::to_stdvec(&record).unwrap();
    // Variant 0, and the start of the 32 bytes of the token hash.
    assert_eq!(bytes[..3], [0, 0x66, 0x68]);
    // Role, number of prefixes, length of the first prefix, and the prefix.
    assert_eq!(bytes[33..], [1, 1, 2, b'a', b'/']);
}

#[test]
fn token_leads_to_its_user_only() {
    let token = |number| kv_api::users::Token::new([number; 32]).hash();
    let ann = Arc::new(user("ann", UserRole::Read, vec![]));
    let ben = Arc::new(user("ben", UserRole::Admin, vec!["a/".into()]));
    let users = Users { users: vec![(token(1), ann.clone()), (token(2), ben.clone())], changes: 0 };
    assert_eq!([1, 2, 3].map(|number| users.with_token(&token(number))), [Some(ann), Some(ben), None]);
}
