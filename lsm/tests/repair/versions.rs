//! Objects with versions and locks, after the loss of any block of a table, or of any value.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use kv_api::system_keys::BUCKET_PREFIX;
use kv_fixture::rng::TestRng;
use kv_lsm::keeping::{
    KeepOrder, KeepRule, KeepRules, RetainUntil, RetentionMode, VersionLock, VersionScan, VersionStamp,
    VersionStep, history_of, object_of,
};
use kv_lsm::{Ownership, ScanRange, Store};
use kv_tools::repair::{RepairOptions, RepairReport, repair};
use kv_vfs::{MemVfs, Vfs};
use kv_vlog::{Op, PartList, PartSource};

use super::histories::{DIR, environment, options};
use super::script::*;

const OBJECTS: [&str; 6] = ["v/a", "v/b", "v/c", "v/d", "v/e", "v/f"];
/// Bit of a seed whose store is a group, with revisions above its sequence numbers.
const IS_SHIFTED: u64 = 2;
const COMPLIANCE: VersionLock = VersionLock {
    retention: Some(RetainUntil { mode: RetentionMode::Compliance, until: 1 << 32 }),
    has_legal_hold: false,
};

/// Stamp and value of the versions of each object, the newest first.
type Histories = BTreeMap<Bytes, Vec<(VersionStamp, Bytes)>>;

struct RepairedVersions {
    report: RepairReport,
    histories: Histories,
    rules: Arc<KeepRules>,
}

fn histories(store: &Arc<Store>) -> Histories {
    let mut scan = VersionScan::new(&store.snapshot(), ScanRange::between("v/a".."w"), None).unwrap();
    let mut found = Histories::new();
    let mut budget = u64::MAX;
    while let VersionStep::Version(version) = scan.next_within(&mut budget).unwrap() {
        let value = store.read(&version.item, None).unwrap().value;
        found.entry(version.key).or_default().push((version.stamp, value));
    }
    found
}

fn repaired(disk: &MemVfs) -> RepairedVersions {
    let (environment, _executor) = environment(disk);
    let settings = RepairOptions {
        node_id: Some(1),
        whole_log: Some(true),
        store: options(),
        ..RepairOptions::default()
    };
    let report = repair(&environment, Path::new(DIR), Path::new("/new"), settings, &|_| {}).unwrap();
    let store = Store::open(&environment, Path::new("/new"), options(), None).unwrap();
    let found = RepairedVersions { report, histories: histories(&store), rules: KeepRules::of(&store) };
    store.stop();
    found
}

fn files(disk: &MemVfs, dir: &str, part_of_name: &str) -> Vec<PathBuf> {
    let is_wanted = |path: &PathBuf| path.starts_with(dir) && path.to_string_lossy().contains(part_of_name);
    disk.files().into_iter().filter(is_wanted).collect()
}

fn set_rule(is_suspended: bool) -> Op {
    KeepRules::put(&[("v/".into(), KeepRule { is_suspended, ..KeepRule::default() })].into())
}

/// Returns a value that goes to a segment, and that no other one contains.
fn long(name: &str) -> String {
    format!("<{name}>{}", ".".repeat(1_500))
}

/// Writes many short keys, so that the hidden keys and the keys of objects are in different blocks.
fn put_spacers(script: &mut Script) {
    script.done((0..40).map(|number| put(format!("m{number}"), "between hidden and current keys")));
}

/// Makes one random change. The rule may refuse it.
fn change(script: &mut Script, rng: &mut TestRng, uses_locks: bool) {
    let key = OBJECTS[rng.below(OBJECTS.len() as u64) as usize];
    let name = format!("value {}", script.states.len());
    let value = if rng.below(3) == 0 { name } else { long(&name) };
    let versions = histories(&script.store).remove(key.as_bytes()).unwrap_or_default();
    // Mostly the newest version, because its removal moves another one.
    let edited = versions.get(rng.below(4).saturating_sub(1) as usize);
    let edit = edited.map(|(stamp, _)| Op::EditVersion { key: key.into(), id: stamp.id });
    script.time += 1;
    script.write(match (rng.below(10), edit) {
        (0 | 1, _) => vec![Op::Delete { key: key.into() }],
        (2 | 3, Some(edit)) => vec![edit, KeepOrder::Remove { bypasses_governance: false }.for_op(0)],
        (4, Some(edit)) if uses_locks => {
            let order =
                KeepOrder::SetRetention { retention: COMPLIANCE.retention, bypasses_governance: false };
            vec![edit, order.for_op(0)]
        }
        (5, _) if uses_locks => vec![put(key, &value), KeepOrder::Lock(COMPLIANCE).for_op(0)],
        (5, _) => vec![set_rule(rng.below(2) == 0)],
        _ => vec![put(key, &value)],
    });
}

/// Runs a history in four rounds, the last of which is only in the log. Returns its disk, and the versions at its end.
fn run(seed: u64) -> (MemVfs, Histories) {
    let [uses_locks, is_shifted, is_purged] = [1, IS_SHIFTED, 4].map(|bit| seed & bit > 0);
    let mut rng = TestRng(seed);
    let mut script = Script::new();
    if is_shifted {
        script.done(Ownership::change(None, &[ScanRange::default()], 1 << 40, b""));
    }
    script.done([put("v/a", &long("null of a")), put("v/b", "null of b")]);
    script.done([put([BUCKET_PREFIX, b"v"].concat(), "settings"), set_rule(false)]);
    for round in 0..3 {
        put_spacers(&mut script);
        (0..12).for_each(|_| change(&mut script, &mut rng, uses_locks));
        if is_purged || round == 0 {
            script = script.flush_and_purge();
            script.time += 100 * (round + 1);
        } else {
            script.store.flush().unwrap();
        }
    }
    (0..2).for_each(|_| change(&mut script, &mut rng, uses_locks));
    let expected = histories(&script.store);
    script.stop();
    (script.disk.kill_clone(), expected)
}

/// Returns the first rule that the repaired versions break.
fn broken_rule(found: &RepairedVersions, expected: &Histories) -> Option<String> {
    let RepairedVersions { report, histories, rules } = found;
    let listed = || report.doubtful_keys.listed.iter().chain(&report.lost_keys.listed);
    let reasons = |object: &Bytes| {
        let of_object = listed().filter(|it| object_of(&it.key).as_ref().unwrap_or(&it.key) == object);
        Vec::from_iter(of_object.map(|it| &*it.why)).join("; ")
    };
    if !histories.is_empty()
        && histories.values().flatten().any(|(it, _)| !it.is_null)
        && rules.rule_of(b"v/a").is_none()
    {
        return Some("there are versions without a rule".into());
    }
    let names_bucket =
        report.notes.iter().any(|note| note.ends_with("cannot name: v")) || rules.rule_of(b"v/a").is_none();
    for object in OBJECTS.map(Bytes::from) {
        let [versions, before] = [histories, expected].map(|it| it.get(&object).map_or(&[][..], |it| it));
        let fail = |rule: &str| Some(format!("{object:?}: {rule}: {:#?}", [versions, before].map(stamps)));
        let why = reasons(&object);
        if versions.first().is_some_and(|(it, _)| it.replaced_at.is_some() && !it.is_marker)
            || versions.iter().skip(1).any(|(it, _)| it.replaced_at.is_none())
        {
            return fail("the newest version is neither the current value nor a marker");
        }
        if BTreeSet::from_iter(versions.iter().map(|(it, _)| it.id)).len() < versions.len()
            || versions.iter().filter(|(it, _)| it.is_null).count() > 1
        {
            return fail("two versions have one id");
        }
        let current = |versions: &[(VersionStamp, Bytes)]| {
            versions.first().filter(|(it, _)| !it.is_marker).map(|(_, value)| value.clone())
        };
        let may_be_anything = !why.is_empty() || !report.lost_entries.is_empty();
        if current(versions).is_some_and(|value| Some(value) != current(before)) && !may_be_anything {
            return fail("another value is current without a report");
        }
        for (stamp, value) in before {
            let same =
                versions.iter().find(|(it, other)| other == value && (!stamp.is_marker || it.id == stamp.id));
            match same {
                None if why.is_empty() && !names_bucket => return fail("a version is lost without a report"),
                Some((it, _))
                    if (it.id, it.is_null, it.lock) != (stamp.id, stamp.is_null, stamp.lock)
                        && !why.contains("lock")
                        && report.lost_entries.is_empty()
                        && rules.rule_of(&object).is_some()
                        && (stamp.lock != it.lock || why.is_empty()) =>
                {
                    return fail("an id or a lock has changed without a report");
                }
                _ => {}
            }
        }
    }
    (report.is_complete() && histories != expected).then(|| "a complete repair has other versions".into())
}

fn stamps(versions: &[(VersionStamp, Bytes)]) -> Vec<String> {
    versions
        .iter()
        .map(|(stamp, value)| format!("{stamp:?} {:?}", value.slice(..value.len().min(12))))
        .collect()
}

/// Catches: an old version that is the newest one; a deleted value that returns beside its marker; a version that is both
/// current and hidden; a lock that ends without a report; versions whose rule is lost with the manifest.
#[test]
fn versions_fit_together_after_any_loss() {
    let seeds = std::env::var("KV_LOSS_SEEDS")
        .map_or(vec![3, 4], |seeds| Vec::from_iter(0..8 * seeds.parse::<u64>().unwrap()));
    let mut reasons = String::new();
    let mut failures = Vec::new();
    for seed in seeds {
        let (disk, expected) = run(seed);
        let mut check = |what: String, damage: &dyn Fn(&MemVfs)| {
            let disk = disk.kill_clone();
            damage(&disk);
            let found = repaired(&disk);
            if let Some(rule) = broken_rule(&found, &expected) {
                failures.push(format!("seed {seed}, {what}: {rule}"));
            }
            reasons.extend(found.report.doubtful_keys.listed.iter().map(|it| &*it.why));
        };
        let manifests = files(&disk, DIR, "MANIFEST");
        for table in files(&disk, DIR, ".sst") {
            check(format!("without {table:?}"), &|disk| disk.remove(&table).unwrap());
            // A block has about 256 bytes.
            for at in (20..disk.read_file(&table).unwrap().len()).step_by(200) {
                check(format!("{table:?} at {at}"), &|disk| flip_at(disk, &table, at));
                // Without the manifest, this block may have the only record of the shift. Ids of replayed writes are then too low.
                if at < 400 && seed & IS_SHIFTED == 0 {
                    check(format!("{table:?} at {at}, and no manifest"), &|disk| {
                        flip_at(disk, &table, at);
                        manifests.iter().for_each(|manifest| disk.remove(manifest).unwrap());
                    });
                }
            }
        }
        for (_, value) in expected.values().flatten().filter(|(_, value)| value.len() > 1_000) {
            check(format!("{:?}", value.slice(..12)), &|disk| flip_in(disk, DIR, ".seg", &value[..12]));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    for reason in ["delete marker was added", "is outdated, so it is left out", "id and any lock are lost"] {
        assert!(reasons.contains(reason), "no case has: {reason}");
    }
}

/// Catches: a marker behind which a restore would put the lost version, or that hides the older one from the past.
#[test]
fn marker_for_a_lost_value_has_its_write_time_and_a_lower_id() {
    let mut script = Script::new();
    script.done([set_rule(false)]);
    let old = script.done([put("v/a", &long("old"))]);
    script.done([
        put("v/a", &long("new")),
        KeepOrder::Lock(COMPLIANCE).for_op(0),
        Op::WriteTime { seconds: 2_000 },
    ]);
    script.store.flush().unwrap();
    script.stop();
    flip_in(&script.disk, DIR, ".seg", b"<new>");
    let RepairedVersions { report, histories, .. } = repaired(&script.disk);
    let [(marker, _), (kept, _)] = histories[&b"v/a"[..]][..] else { panic!("{histories:?}") };
    assert!(marker.is_marker && marker.id == kept.id + 1 && kept.id >> 16 == old >> 16, "{marker:?}");
    assert!(report.lost_keys.listed[0].why.ends_with("it had a lock"), "{report:?}");
    let (environment, _executor) = environment(&script.disk);
    let store = Store::open(&environment, Path::new("/new"), options(), None).unwrap();
    assert_eq!(store.scan(history_of(b"v/a")).unwrap().next().unwrap().unwrap().written_at(), Some(2_000));
    store.stop();
}

/// Catches: a locked version that returns from a segment as a null version which anyone can remove, also if a later write has
/// replaced it; a hold in a bucket without object lock, where it cannot be lifted.
#[test]
fn value_without_its_stamp_gets_its_id_and_a_hold() {
    for (uses_locks, is_replaced) in [(true, false), (true, true), (false, false)] {
        let mut script = Script::new();
        script.done([set_rule(false)]);
        let mut script = script.flush_and_purge();
        let lock = uses_locks.then(|| KeepOrder::Lock(COMPLIANCE).for_op(0));
        script.done([put("v/a", &long("ledger"))].into_iter().chain(lock));
        script.done([put("v/b", "in the block")]);
        let (before, _) = histories(&script.store)[&b"v/a"[..]][0];
        script.store.flush().unwrap();
        if is_replaced {
            script.done([put("v/a", "new")]);
        }
        script.stop();
        flip_in(&script.disk, DIR, ".sst", b"in the block");
        let RepairedVersions { report, histories, .. } = repaired(&script.disk);
        let (stamp, value) = histories[&b"v/a"[..]].last().unwrap();
        assert_eq!(
            (stamp.id, stamp.lock.has_legal_hold, value),
            (before.id, uses_locks, &long("ledger").into())
        );
        assert_eq!(stamp.is_null, is_replaced);
        assert!(report.doubtful_keys.listed.iter().any(|it| it.why.contains("id and any lock are lost")));
    }
}

/// Catches: lost settings that the report shows only as a range of reserved keys; a bucket that is named without a reason.
#[test]
fn buckets_whose_settings_are_lost_are_listed() {
    let [of_q, of_v] = [b"q", b"v"].map(|name| Bytes::from([BUCKET_PREFIX, name].concat()));
    let mut script = Script::new();
    script.done([put(&of_q, "a quota"), put(&of_v, "versioning"), set_rule(false)]);
    put_spacers(&mut script);
    script.done(["plain/", "q/", "v/"].map(|key| put(key, "")));
    let script = script.flush_and_purge();
    script.stop();
    flip_in(&script.disk, DIR, ".sst", b"a quota");
    let RepairedVersions { report, rules, .. } = repaired(&script.disk);
    let [lost, doubtful] = [&report.lost_keys, &report.doubtful_keys].map(|keys| {
        Vec::from_iter(
            keys.listed.iter().map(|it| it.key.clone()).filter(|key| key.starts_with(BUCKET_PREFIX)),
        )
    });
    assert_eq!((lost, doubtful), (vec![of_v], vec![of_q]));
    assert!(rules.rule_of(b"v/a").is_some());
}

/// Catches: a repaired directory that has the parts of a value once for each of its versions.
#[test]
fn parts_that_versions_share_are_stored_once() {
    let mut script = Script::new();
    script.done([set_rule(false)]);
    let list = script.upload(1, &long("the only part"));
    let mut seq = script.done([join("v/a", &list)]);
    for _ in 0..3 {
        seq = script.done([join("v/a", &PartList { source: PartSource::Version(seq), ..list.clone() })]);
    }
    let expected = histories(&script.store);
    script.stop();
    let found = repaired(&script.disk);
    assert!(found.report.is_complete() && found.histories == expected && expected[&b"v/a"[..]].len() == 4);
    let copies = |path: &PathBuf| {
        script.disk.read_file(path).unwrap().windows(15).filter(|bytes| bytes == b"<the only part>").count()
    };
    assert_eq!(files(&script.disk, "/new", ".seg").iter().map(copies).sum::<usize>(), 1);
    let vfs: Arc<dyn Vfs> = Arc::new(script.disk.clone());
    let checked = kv_tools::offline::check(&vfs, Path::new("/new"), &|_| {}).unwrap();
    assert_eq!((checked.problems, checked.content_hash), (Vec::new(), Some(found.report.content_hash)));
}
