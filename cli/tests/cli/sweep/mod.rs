//! Deletes, cuts and flips each file of a directory in turn, and runs all tools for stopped nodes on it.
//!
//! The quick form gives each file one damage, and each damage a share of the tools. With `KV_LONG`, each file gets all
//! damages, and each damage all tools. `KV_SEED` changes the contents, the offsets and the shares.

mod directory;
mod losses;
mod tools;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use bytes::Bytes;
use kv_api::system_keys::USER_PREFIX;
use kv_fixture::rng::TestRng;
use kv_lsm::ScanRange;
use kv_lsm::keeping::{history_of, object_of};
use kv_lsm::key::RESERVED_PREFIX;
use kv_manifest::names::{self, FileName};
use kv_testkit::damage::{linked_copy, listing, replace, truncate};
use kv_testkit::quick_or_long;
use kv_vlog::SegmentScanner;
use kv_vlog::format::OP_HEADER_BYTES;
use serde_json::Value;

use directory::{SECRET, SweptNode, USER};
use tools::{ListedRecord, Tools, is_in_ranges, listed_keys};

/// Commands whose output is only searched for the secret.
const OTHER_TOOLS: &[&str] = &[
    "check DIR",
    "manifest inspect DIR --changes",
    "manifest check DIR",
    "manifest history DIR",
    "manifest history DIR --sum day",
    "manifest at 5 DIR",
    "manifest diff 5 --data-dir DIR",
    "vlog list DIR",
    "vlog verify DIR --cold COLD",
    "vlog gc plan DIR",
    "vlog gc explain 3 DIR",
    r"vlog inspect --key \x00kv/user/alice --data-dir DIR --cold COLD",
    "sst list DIR",
    "find long/1 DIR --cold COLD",
    "find versions/a DIR --dump-value --cold COLD",
    r"find \x00kv/user/alice DIR",
    r"find \x00kv/user/alice DIR --dump-value",
    "report DIR --out checked.html",
    "report DIR --history --out history.html",
    "ls --long --data-dir DIR",
    "ls --values --data-dir DIR --cold COLD",
    "get long/2 --data-dir DIR --cold COLD",
    "du --data-dir DIR",
    "recover collect DIR",
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Damage {
    Delete,
    /// The file ends at this offset.
    Cut(u64),
    /// Offset, and number of the bit.
    Flip(u64, u64),
}

/// An intact directory, and what the tools list of its tables and segments.
struct Sweep {
    node: SweptNode,
    records: BTreeMap<String, BTreeSet<ListedRecord>>,
    is_killed: bool,
}

#[test]
fn all_tools_survive_the_loss_of_any_file_of_a_killed_node() {
    let is_killed = true;
    Sweep::run(is_killed);
}

#[test]
fn all_tools_survive_the_loss_of_any_file_after_a_clean_stop() {
    let is_killed = false;
    Sweep::run(is_killed);
}

impl Sweep {
    fn run(is_killed: bool) {
        let seed = std::env::var("KV_SEED").map_or(1, |seed| seed.parse().unwrap());
        let node = SweptNode::create(seed, is_killed);
        let files: Vec<String> = listing(&node.data())
            .iter()
            .map(|(path, ..)| path.file_name().unwrap().to_str().unwrap().into())
            .collect();
        require_all_kinds(&node, &files, is_killed);

        let tools = Tools::new(&node.data(), node.cold());
        let has_records =
            |file: &&String| [".sst", ".seg", ".cold"].iter().any(|suffix| file.ends_with(suffix));
        let records =
            files.iter().filter(has_records).map(|file| (file.clone(), tools.records(file))).collect();
        let sweep = Self { node, records, is_killed };
        assert!(sweep.records.values().all(|records| !records.is_empty()), "{:?}", sweep.records);
        for line in OTHER_TOOLS.iter().filter(|_| quick_or_long(is_killed, true)) {
            let run = tools.run(line);
            tools.require(run.code == 0, || format!("`{line}` fails without damage: {}", run.stderr));
        }

        let mut failures = tools.failures.take();
        let mut rng = TestRng::new(seed);
        let mut number = seed as usize;
        for file in files.iter().filter(|file| quick_or_long(is_killed || sweep.depends_on_stop(file), true))
        {
            for damage in sweep.damages(file, number, &mut rng) {
                number += 1;
                let found = sweep.try_damage(file, damage, number);
                failures.extend(found.iter().map(|failure| format!("{file}, {damage:?}: {failure}")));
            }
        }
        assert!(failures.is_empty(), "KV_SEED={seed}, {} failures:\n{}", failures.len(), failures.join("\n"));
    }

    fn depends_on_stop(&self, file: &str) -> bool {
        self.node.is_replayed(file)
            || matches!(names::parse(file), Some(FileName::Changes | FileName::Manifest(_)))
    }

    fn damages(&self, file: &str, number: usize, rng: &mut TestRng) -> Vec<Damage> {
        let bytes = fs::read(self.node.data().join(file)).unwrap();
        // Most zeros are padding, which nothing reads.
        let used: Vec<u64> = (0..).zip(&bytes).filter(|(_, byte)| **byte != 0).map(|(at, _)| at).collect();
        if used.is_empty() {
            return vec![Damage::Delete];
        }
        let any_offset = |rng: &mut TestRng| used[rng.below(used.len() as u64) as usize];
        let flip = Damage::Flip(any_offset(rng), rng.below(8));
        let mut damages = vec![Damage::Delete, Damage::Cut(any_offset(rng)), flip];
        if quick_or_long(true, false) {
            damages = vec![damages[number % 3]];
        } else {
            // Values have most bytes, so a random offset seldom meets a header or a footer.
            let in_heads: Vec<_> = used.iter().filter(|at| **at % 4096 < 160).collect();
            let in_head = *in_heads[rng.below(in_heads.len() as u64) as usize];
            let in_footer = used[used.len() - 1 - rng.below(used.len().min(40) as u64) as usize];
            damages.extend([
                Damage::Cut(0),
                Damage::Flip(in_head, rng.below(8)),
                Damage::Flip(in_footer, rng.below(8)),
            ]);
        }
        // With this flip, the record of the secret no longer looks like that of a user.
        let user = [USER_PREFIX, USER.as_bytes()].concat();
        if self.node.is_replayed(file) && offset_of(&bytes, SECRET).is_some() {
            damages.push(Damage::Flip(offset_of(&bytes, &user).unwrap() + 5, 0));
        }
        damages
    }

    /// Returns all that the tools do wrong. `number` chooses the share of the tools.
    fn try_damage(&self, file: &str, damage: Damage, number: usize) -> Vec<String> {
        let copy = linked_copy(&self.node.data());
        let path = copy.path().join(file);
        match damage {
            Damage::Delete => fs::remove_file(&path).unwrap(),
            Damage::Cut(length) => truncate(&path, length),
            Damage::Flip(at, bit) => {
                let mut bytes = fs::read(&path).unwrap();
                bytes[at as usize] ^= 1 << bit;
                replace(&path, &bytes);
            }
        }
        // A tool that locks the directory writes its name into the lock file.
        let files = || {
            Vec::from_iter(listing(copy.path()).into_iter().filter(|(path, ..)| !path.ends_with(names::LOCK)))
        };
        let before = files();
        let tools = Tools::new(copy.path(), self.node.cold());
        let has_turn = |position: usize| (position + number).is_multiple_of(quick_or_long(5, 1));

        let (code, checked) = tools.json("check DIR --cold COLD");
        self.compare_check_with_damage(&tools, file, damage, code, &checked);
        self.compare_check_with_repair(&tools, file, damage, &checked);
        for (position, (other, all)) in self.records.iter().enumerate() {
            if other == file && damage != Damage::Delete {
                self.check_records_of_damaged(&tools, file, damage, &checked);
            } else if other != file && has_turn(position) {
                tools.require(tools.records(other) == *all, || {
                    format!("the intact {other} is listed otherwise")
                });
            }
        }
        self.check_export(&tools, file, damage);
        self.dump_secret(&tools, file);
        for (_, line) in OTHER_TOOLS.iter().enumerate().filter(|(position, _)| has_turn(*position)) {
            tools.run(line);
        }
        for page in ["checked.html", "history.html"] {
            tools.require_no_secret(page, &fs::read(tools.out.path().join(page)).unwrap_or_default());
        }
        tools.require(files() == before, || "the directory was changed".into());
        tools.failures.take()
    }

    /// Returns true if the damage may look like a crash: the last write of the log or of the manifest is unfinished.
    fn may_look_like_crash(&self, file: &str, damage: Damage) -> bool {
        let is_open_segment = self.is_killed && self.node.is_replayed(file);
        is_open_segment && matches!(damage, Damage::Cut(_)) || self.is_in_last_write(file, damage)
    }

    fn is_in_last_write(&self, file: &str, damage: Damage) -> bool {
        let (Damage::Cut(at) | Damage::Flip(at, _)) = damage else { return false };
        let manifest = kv_manifest::dump_manifest(&kv_vfs::RealVfs, &self.node.data()).unwrap();
        if file == manifest.file {
            return !self.is_killed && at >= manifest.change_sets.last().unwrap().offset;
        }
        self.is_killed
            && self.node.is_replayed(file)
            && self.groups(file).last().is_some_and(|last| at >= last.start)
    }

    fn groups(&self, file: &str) -> Vec<std::ops::Range<u64>> {
        let mut scanner = SegmentScanner::open(&kv_vfs::RealVfs, &self.node.data().join(file), None).unwrap();
        let groups = std::iter::from_fn(|| scanner.next_group().unwrap().ok());
        groups.map(|group| group.offset..group.offset + u64::from(group.header.length)).collect()
    }

    fn compare_check_with_damage(
        &self,
        tools: &Tools,
        file: &str,
        damage: Damage,
        code: i32,
        checked: &Value,
    ) {
        let problems = checked["problems"].to_string();
        let is_needed = self.records.contains_key(file)
            || matches!(names::parse(file), Some(FileName::Current | FileName::Manifest(_)));
        if is_needed && !self.may_look_like_crash(file, damage) {
            tools.require(code == 6 && problems.contains(file), || {
                format!("check does not name it: {problems}")
            });
        }
        let lost = listed_keys(&checked["lost_keys"]);
        let in_file = self.node.keys_in(file);
        // If entries or tables are lost, older versions may become the newest ones.
        if !self.node.is_replayed(file) && !file.ends_with(".sst") && !file.starts_with("MANIFEST") {
            let is_right = if damage == Damage::Delete { lost == in_file } else { lost.is_subset(&in_file) };
            tools.require(is_right, || format!("check names {lost:?}, but the file has {in_file:?}"));
        }
        if let Some(FileName::Table(id)) = names::parse(file).filter(|_| damage == Damage::Delete) {
            let table = &self.node.state.tables[&id];
            let ranges = &checked["unreadable_ranges"];
            let ends = ["from", "to"].map(|end| tools::key_in(&ranges[0][end]).unwrap_or_default());
            tools.require(ends == [&table.smallest[..], &table.largest[..]], || {
                format!("check names {ranges}")
            });
        }
    }

    fn compare_check_with_repair(&self, tools: &Tools, file: &str, damage: Damage, checked: &Value) {
        let (_, repaired) = tools.json("repair DIR --into repaired --cold COLD");
        let is_damaged = checked["problems"].as_array().is_some_and(|problems| !problems.is_empty());
        let fields = ["lost_keys", "doubtful_keys", "lost_ranges", "lost_entries"];
        for field in &fields[..if is_damaged { 4 } else { 1 }] {
            let [of_check, of_repair] = [&checked[field], &repaired[field]];
            tools.require(of_check == of_repair, || {
                format!("{field}: check has {of_check}, repair {of_repair}")
            });
        }
        let (environment, _executor) = kv_fixture::stepped();
        let store = match kv_tools::repair::open_copy(&environment, &tools.out.path().join("repaired")) {
            Ok(store) => store,
            Err(error) => return tools.require(false, || format!("repair fails with {repaired}: {error}")),
        };
        let kept: BTreeSet<Bytes> =
            store.scan(ScanRange::default()).unwrap().map(|item| item.unwrap().key).collect();
        store.stop();
        let [lost, doubtful] = ["lost_keys", "doubtful_keys"].map(|field| listed_keys(&checked[field]));
        tools.require(lost.is_disjoint(&kept), || format!("repair has kept some of {lost:?}"));
        let has_lost_entries =
            checked["lost_entries"][0].is_object() || self.may_look_like_crash(file, damage);
        for key in self.node.files_by_key.keys().filter(|key| !kept.contains(*key) && !has_lost_entries) {
            // One key stands for all older versions of an object.
            let history = object_of(key).map(|object| history_of(&object).from);
            let is_named = lost.contains(key)
                || doubtful.contains(key)
                || history.is_some_and(|it| doubtful.contains(&it))
                || is_in_ranges(&checked["lost_ranges"], key);
            tools.require(is_named, || format!("repair loses {key:?}, which check does not name"));
        }
    }

    /// Checks that all records before and behind the damage are listed, and no others.
    fn check_records_of_damaged(&self, tools: &Tools, file: &str, damage: Damage, checked: &Value) {
        let (all, listed) = (&self.records[file], tools.records(file));
        tools.require(listed.is_subset(all), || format!("invented records: {:?}", listed.difference(all)));
        let (Damage::Cut(at) | Damage::Flip(at, _)) = damage else { return };
        let damaged = match damage {
            // Only the stub says where the object is.
            _ if file.ends_with(".cold") => return,
            _ if file.ends_with(".sst") => 0..0,
            // The group with the cut counts as a torn write, which is not listed.
            Damage::Cut(_) if self.may_look_like_crash(file, damage) => {
                self.groups(file)
                    .into_iter()
                    .find(|group| group.contains(&at))
                    .map_or(at, |group| group.start)..u64::MAX
            }
            Damage::Cut(_) => at..u64::MAX,
            // A flip in a value costs only that value, and any other one at most its group.
            _ if all.iter().any(|record| (record.at + 100..record.at + record.bytes).contains(&at)) => {
                at..at + 1
            }
            _ => self.groups(file).into_iter().find(|group| group.contains(&at)).unwrap_or(0..0),
        };
        // Nothing confirms the entry with a cut, so only its values are listed.
        let is_cut = matches!(damage, Damage::Cut(_)) && file.ends_with(".seg");
        let cut_group =
            is_cut.then(|| self.groups(file).into_iter().find(|group| group.contains(&at))).flatten();
        let is_unconfirmed = |record: &ListedRecord| {
            let has_value = record.bytes > u64::from(OP_HEADER_BYTES) + record.key.len() as u64;
            !has_value && cut_group.as_ref().is_some_and(|group| group.contains(&record.at))
        };
        let is_damaged = |record: &&ListedRecord| {
            record.at < damaged.end && damaged.start < record.at + record.bytes
                || is_unconfirmed(record)
                || file.ends_with(".sst") && is_in_ranges(&checked["unreadable_ranges"], &record.key)
        };
        let missing: Vec<_> = all.difference(&listed).filter(|record| !is_damaged(record)).collect();
        tools.require(missing.is_empty(), || format!("intact records are not listed: {missing:?}"));
    }

    /// Checks that an export has each value that does not need the file, and is complete and right unless it fails.
    fn check_export(&self, tools: &Tools, file: &str, damage: Damage) {
        let run = tools.run("export exported --data-dir DIR --cold COLD");
        let is_needed_by = |key: &Bytes| match names::parse(file) {
            Some(FileName::Table(id)) => {
                // The hidden keys of versions come before all others.
                let table = &self.node.state.tables[&id];
                *table.smallest <= **key && **key <= *table.largest
                    || table.smallest.starts_with(RESERVED_PREFIX) && key.starts_with(b"versions/")
            }
            Some(FileName::Segment(number) | FileName::Stub(number)) => {
                self.node.is_replayed(file)
                    || self.node.files_by_key[key].contains(&names::segment_name(number))
            }
            name => matches!(name, Some(FileName::Current | FileName::Manifest(_))),
        };
        let may_lack_keys = run.code != 0 || self.may_look_like_crash(file, damage);
        let exported =
            |key: &[u8]| fs::read(tools.out.path().join("exported").join(OsStr::from_bytes(key))).ok();
        let is_wrong = |(key, value): &(&Bytes, &Bytes)| {
            exported(key).as_deref() != Some(&value[..]) && !(may_lack_keys && is_needed_by(key))
        };
        let wrong: Vec<_> = self.node.values.iter().filter(is_wrong).map(|(key, _)| key).collect();
        tools.require(wrong.is_empty(), || {
            format!("export ends with {}, and lacks {wrong:?}: {}", run.code, run.stderr)
        });
    }

    /// Asks for the bytes of each record of the user in the damaged file.
    fn dump_secret(&self, tools: &Tools, file: &str) {
        let records = self.records.get(file).filter(|_| !file.ends_with(".sst")).into_iter().flatten();
        for record in records.filter(|record| record.key.starts_with(USER_PREFIX)) {
            tools.run(&format!("vlog inspect DIR/{file} --cold COLD --dump-value {}", record.at));
        }
    }
}

fn offset_of(bytes: &[u8], part: &[u8]) -> Option<u64> {
    bytes.windows(part.len()).position(|window| window == part).map(|at| at as u64)
}

/// Checks that the directory has the kinds of files and data that the sweep is about.
fn require_all_kinds(node: &SweptNode, files: &[String], is_killed: bool) {
    let ending = if is_killed { ".seg" } else { names::CHANGES };
    for part in
        [".sst", ".cold", ".free", "MANIFEST-", "HISTORY-", "CHANGES-", names::CURRENT, names::CLOCK, ending]
    {
        assert!(files.iter().any(|file| file.contains(part)), "no {part} in {files:?}");
    }
    let state = &node.state;
    assert!(BTreeSet::from_iter(state.tables.values().map(|table| table.level)).len() > 1, "{state:?}");
    assert!(state.segments.values().any(|segment| segment.remapped), "{state:?}");
    assert!(node.files_by_key.keys().any(|key| key.starts_with(kv_vlog::KEPT_PREFIX)));
    assert!(node.files_by_key.values().any(|files| files.len() > 1), "no long value has several files");
    let has_secret = |path: &Path| offset_of(&fs::read(path).unwrap(), SECRET).is_some();
    assert!(files.iter().any(|file| has_secret(&node.data().join(file))));
}
