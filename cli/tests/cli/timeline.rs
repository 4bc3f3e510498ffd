//! Tests of the questions to the manifest's history: `manifest at`, `diff` and `history`, and `report --history`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use kv_lsm::{Db, Options, ScanRange};
use kv_manifest::{
    Edit, Identity, LogPosition, Manifest, ManifestState, SealedInfo, SegmentRef, TableMeta, names,
};
use kv_vfs::{Clock as _, ManualClock, RealVfs};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::run::{Run, finish, without_node};

const MIB: u64 = 1 << 20;
/// 2025-11-04T21:00:00Z, in seconds since 1970.
const EVENING: u64 = 1_762_290_000;
/// Distance of the frames in a manifest.
const FRAME: u64 = 4096;

/// A directory with only a manifest, which records a night: each hour overwrites most values, and GC stops at midnight.
struct Night {
    dir: TempDir,
    clock: Arc<ManualClock>,
    manifest: Manifest,
    /// Time of each change-set after the first, and the state after it.
    states: Vec<(u64, ManifestState)>,
    /// Names and contents of the manifests that a rewrite has replaced.
    replaced: Vec<(String, Vec<u8>)>,
}

impl Night {
    /// `rewrites`: replaces the manifest after each hour, and keeps the old one as a history file.
    fn new(rewrites: bool) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let clock = Arc::new(ManualClock::default());
        clock.advance(Duration::from_secs(EVENING));
        let manifest =
            Manifest::create(Arc::new(RealVfs), clock.clone(), dir.path(), Identity::default()).unwrap();
        let mut night = Self { dir, clock, manifest, states: Vec::new(), replaced: Vec::new() };
        let open = night.open(1);
        night.append("open", vec![Edit::Epoch(1), open]);
        for hour in 1..=6 {
            night.work(hour);
            if rewrites {
                night.rewrite();
            }
            night.clock.advance(Duration::from_millis(3_600_000 - night.clock.unix_ms() % 3_600_000));
        }
        for (name, contents) in &night.replaced {
            fs::write(night.dir.path().join(name), contents).unwrap();
        }
        night
    }

    fn append(&mut self, cause: &str, edits: Vec<Edit>) {
        self.clock.advance(Duration::from_secs(300));
        self.manifest.append(cause, edits).unwrap();
        self.states.push((self.clock.unix_ms(), self.manifest.state().clone()));
    }

    fn rewrite(&mut self) {
        let name = self.manifest.file_name().replace("MANIFEST", "HISTORY");
        self.replaced.push((name, fs::read(self.file()).unwrap()));
        self.clock.advance(Duration::from_secs(60));
        self.manifest.rewrite().unwrap();
    }

    fn open(&self, segment: u64) -> Edit {
        Edit::OpenSegment { segment, file: self.manifest.file_numbers().allocate(), generation: 0, epoch: 1 }
    }

    fn table(&self, level: u8, mib: u64, smallest: &str, refs: Vec<SegmentRef>) -> Edit {
        let id = self.manifest.file_numbers().allocate();
        let smallest = smallest.into();
        let largest = b"shop/9".to_vec();
        Edit::AddTable(TableMeta {
            id,
            level,
            bytes: mib * MIB,
            smallest,
            largest,
            refs,
            ..TableMeta::default()
        })
    }

    /// Fills the segment with the number of the hour. A tenth of its values outlives the next hour.
    fn work(&mut self, hour: u64) {
        let index = Some(hour);
        let info =
            SealedInfo { end: 1000 * MIB, first_index: index, last_index: index, ..SealedInfo::default() };
        self.append("roll", vec![Edit::SealSegment { segment: hour, info }, self.open(hour + 1)]);
        let refs =
            |segment| SegmentRef { segment, count: 1, bytes: if segment == hour { 1000 } else { 100 } * MIB };
        let position = LogPosition { term: 1, index: hour };
        let flushed = Edit::Flushed { position, membership: Vec::new() };
        let table = self.table(0, 20, &format!("shop/{hour}"), vec![refs(hour)]);
        self.append("flush", vec![table, flushed, Edit::ReplayFrom { segment: hour + 1 }]);
        let mut edits =
            Vec::from_iter(self.manifest.state().tables.keys().map(|id| Edit::RemoveTable { id: *id }));
        edits.push(self.table(6, 30, &format!("shop/{hour}"), (1..=hour).map(refs).collect()));
        self.append("compact L0->L6 (count)", edits);
        self.append("purge", vec![Edit::PurgeFloor(position)]);
        if (2..=3).contains(&hour) {
            let file = self.manifest.file_numbers().allocate();
            let end = 100 * MIB;
            let segment = 100 + hour;
            let new = Edit::AddValueSegment {
                segment,
                file,
                generation: 0,
                epoch: 1,
                end,
                values: 1,
                value_bytes: end,
            };
            self.append("gc", vec![new, Edit::RemapSegment { segment: hour - 1, file }]);
        }
    }

    fn path(&self) -> &Path {
        self.dir.path()
    }

    fn file(&self) -> PathBuf {
        self.path().join(self.manifest.file_name())
    }

    fn last(&self) -> u64 {
        self.manifest.state().number
    }
}

fn run(path: &Path, line: &str) -> Run {
    without_node(line.split_whitespace().chain([path.to_str().unwrap()]))
}

fn json(path: &Path, line: &str, code: i32) -> Value {
    run(path, &format!("-o json {line}")).json(code)
}

fn fields(list: &Value, name: &str) -> Vec<u64> {
    list.as_array().unwrap().iter().map(|item| item[name].as_u64().unwrap()).collect()
}

/// Returns the numbers of the change-sets that `manifest history` lists.
fn listed(path: &Path, flags: &str, code: i32) -> Vec<u64> {
    fields(&json(path, &format!("manifest history {flags}"), code)["changes"], "number")
}

fn date(unix_ms: u64) -> String {
    humantime::format_rfc3339_seconds(std::time::UNIX_EPOCH + Duration::from_millis(unix_ms)).to_string()
}

fn flip(file: &Path, offset: u64) {
    let mut bytes = fs::read(file).unwrap();
    bytes[offset as usize] ^= 1;
    fs::write(file, bytes).unwrap();
}

/// Writes a report, and returns the data in its page, and the length of the page.
fn report(path: &Path, flags: &str, code: i32) -> (Value, usize) {
    let home = tempfile::tempdir().unwrap();
    let out = home.path().join("page.html");
    run(path, &format!("report {flags} --out {}", out.display())).stdout(code);
    let page = fs::read_to_string(out).unwrap();
    assert!(!page.contains("shop/"), "the page has a key");
    let data = page.split_once(r#"id="data">"#).unwrap().1.split_once("</script>").unwrap().0;
    (serde_json::from_str(data).unwrap(), page.len())
}

/// Catches: the state of the next or the previous change-set, above all beside a rewrite.
#[test]
fn time_finds_the_state_that_was_recorded_then() {
    let night = Night::new(true);
    for (unix_ms, state) in &night.states {
        for point in [date(*unix_ms), date(unix_ms + 299_000), state.number.to_string()] {
            let shown = json(night.path(), &format!("manifest at {point}"), 0);
            assert_eq!(shown["number"], state.number, "{point}");
            assert_eq!(fields(&shown["tables"], "id"), Vec::from_iter(state.tables.keys().copied()));
            assert_eq!(
                fields(&shown["segments"], "file"),
                Vec::from_iter(state.segments.values().map(|s| s.file))
            );
        }
    }
    assert_eq!(json(night.path(), "manifest at 1sago", 0)["number"], night.last());
    assert_eq!(json(night.path(), "manifest at 2025-11-04T22:10+01:00", 0)["number"], 3);
    assert!(run(night.path(), "manifest at 2025-11-04").failure(4).contains("is before the history"));
    assert!(run(night.path(), "manifest at 9999-01-01").failure(2).contains("in the future"));
    assert!(run(night.path(), "manifest at 99").failure(4).contains("reaches from change-set 1 of"));
    assert!(run(night.path(), "manifest at yesterday").failure(2).contains("'2h ago'"));
}

/// Catches: a state from before a gap that passes for one in it; sums that hide a gap.
#[test]
fn time_that_the_history_lacks_is_an_error() {
    let night = Night::new(true);
    let path = night.path();
    // A directory has nothing to tell about the time before its creation.
    assert_eq!(listed(path, "--from 2020-01-01", 0), Vec::from_iter(1..=night.last()));
    for hour in [0, 2] {
        fs::remove_file(path.join(&night.replaced[hour].0)).unwrap();
    }
    let in_gap = "2025-11-04T23:15Z";
    for line in ["at", "diff", "diff 7", "history --from", "history --sum hour --to"] {
        for (time, why) in
            [(in_gap, "change-sets 12 to 16 are missing"), ("2025-11-04T21:15Z", "before the history")]
        {
            let ended = run(path, &format!("manifest {line} {time}"));
            assert!(ended.code == 4 && ended.stderr.contains(why), "{line} {time}: {ended:?}");
        }
    }
    run(path, "manifest at 13").failure(4);
    for number in [6, 11, 16] {
        assert_eq!(json(path, &format!("manifest at {number}"), 0)["number"], number);
    }
    assert_eq!(listed(path, "--from 1 --to 17", 0), [6, 7, 8, 9, 10, 11, 16, 17]);
    assert!(
        run(path, "manifest history").stdout(0).contains("\ngap: change-sets 12 to 16 are missing, between")
    );
    assert!(!run(path, "manifest history --to 11").stdout(0).contains("gap"));
    assert!(run(path, "manifest history --sum day").stderr.contains("the sums are incomplete"));
    let states = report(path, "--history", 0).0["history"].take();
    let after_gaps = states.as_array().unwrap().iter().filter(|state| state["follows_gap"] == true);
    assert_eq!(fields(&after_gaps.cloned().collect(), "number"), [16]);
}

#[test]
fn filters_select_change_sets_and_say_if_none_matches() {
    let night = Night::new(true);
    let path = night.path();
    assert_eq!(listed(path, "--cause compaction", 0), [5, 9, 14, 19, 23, 27]);
    assert_eq!(listed(path, "--cause compact --last 2", 0), [23, 27]);
    assert_eq!(listed(path, "--cause gc --last 9", 0), [11, 16]);
    assert_eq!(listed(path, "--last 0", 0), [0; 0]);
    assert_eq!(listed(path, "--from 2025-11-04T22:05Z --to 2025-11-04T22:15Z", 0), [7, 8, 9]);
    let table = night.states[3].1.tables.keys().next().unwrap();
    assert_eq!(listed(path, &format!("--table {table}"), 0), [5, 9]);
    // Change-set 9 only removes a table with such keys.
    assert_eq!(listed(path, "--prefix shop/1", 0), [4, 5, 9]);
    assert_eq!(listed(path, "--from-key shop/1 --to-key shop/2", 0), [4, 5, 9]);
    assert_eq!(listed(path, "--from-key shop/9 --cause flush --last 1", 0), [26]);
    assert_eq!(listed(path, "--from-key shop/90", 0), [0; 0]);
    let ended = run(path, "manifest history --cause merge");
    assert!(
        ended.stderr.contains("no change-set matches") && ended.stderr.contains("compact, create, flush, gc")
    );
    assert_eq!(ended.stdout(0), "");
    assert!(run(path, "manifest history --prefix a --from-key b").failure(2).contains("no key can match"));
}

/// Catches: the files in the snapshot of a rewrite, counted as written once more.
#[test]
fn sums_count_each_byte_once() {
    let night = Night::new(true);
    let hours = json(night.path(), "manifest history --sum hour", 0);
    let written =
        json!({ "log": 1000 * MIB, "flush": 20 * MIB, "compaction": 30 * MIB, "gc": 100 * MIB, "other": 0 });
    let second = &hours["sums"][1];
    assert_eq!(second["written_bytes"], written);
    assert_eq!(second["write_amplification"], 1.15);
    assert_eq!(second["freed_bytes"], 1050 * MIB);
    assert_eq!(
        fields(&hours["sums"], "unix_ms"),
        Vec::from_iter((0..6).map(|hour| (EVENING + hour * 3600) * 1000))
    );
    assert_eq!(fields(&hours["sums"], "garbage_bytes").last().unwrap() / MIB, 2700);
    let days = json(night.path(), "manifest history --sum day", 0);
    assert_eq!(fields(&days["sums"], "change_sets"), [16, 12]);
    assert_eq!(days["total"], hours["total"]);
    assert_eq!(days["total"]["written_bytes"]["log"], 6000 * MIB);
    let one = json(night.path(), "manifest history --sum hour --from 7 --to 11", 0);
    assert_eq!(one["sums"], json!([second]));
    let of_gc = json(night.path(), "manifest history --sum hour --cause gc", 0);
    assert_eq!(of_gc["sums"][0]["written_bytes"]["log"], 0);
    assert_eq!(fields(&of_gc["sums"], "freed_bytes"), [1000 * MIB; 2]);
}

#[test]
fn diff_names_what_has_changed() {
    let night = Night::new(true);
    let diff = json(night.path(), "manifest diff 2025-11-04T22:20Z 11", 0);
    assert_eq!([&diff["before"]["number"], &diff["after"]["number"]], [10, 11]);
    assert_eq!(diff["tables"], json!([]));
    let [moved, new] = &diff["segments"].as_array().unwrap()[..] else { unreachable!("{diff}") };
    assert_eq!([&moved["before"]["remapped"], &moved["after"]["remapped"]], [false, true]);
    assert!(new["before"].is_null() && new["after"]["file"] == moved["after"]["file"]);
    assert_eq!(json(night.path(), "manifest diff 3", 0)["after"]["number"], night.last());
    let text = run(night.path(), "manifest diff 4 5").stdout(0);
    assert!(
        text.contains("\n- table 4: level 0, 20 MiB") && text.contains("\n+ table 5: level 6, 30 MiB"),
        "{text}"
    );
}

/// Catches: a tool that gives up at damage, or that shows an old state as the newest one.
#[test]
fn damage_is_marked_and_all_other_change_sets_are_shown() {
    let night = Night::new(false);
    flip(&night.file(), 5 * FRAME + 20);
    let sent = tempfile::NamedTempFile::new().unwrap();
    fs::copy(night.file(), sent.path()).unwrap();
    for path in [night.path(), sent.path()] {
        assert_eq!(listed(path, "", 6), Vec::from_iter((1..=night.last()).filter(|number| *number != 5)));
        let text = run(path, "manifest history").stdout(6);
        let place = |line| text.find(line).unwrap();
        assert!(
            place("change-set 4 ") < place("\ndamaged: ") && place("\ndamaged: ") < place("change-set 6 ")
        );
        let ended = run(path, "-o json manifest inspect --changes");
        assert!(ended.stderr.contains("The last known state is that of change-set 4"), "{ended:?}");
        let shown = ended.json(6);
        assert_eq!([&shown["number"], &shown["damage"][0]["offset"]], [4, 5 * FRAME]);
        assert_eq!(fields(&shown["changes"], "number").last(), Some(&night.last()));
        for number in [2, 4] {
            assert_eq!(json(path, &format!("manifest at {number}"), 6)["number"], number);
        }
        assert!(run(path, "manifest at 5").failure(6).contains("change-set 5 is missing"));
        assert!(run(path, "manifest at 9").failure(6).contains("is unknown"));
        assert!(run(path, "manifest diff 2 4").stdout(6).contains("damaged: "));
        assert!(run(path, "manifest history --sum hour").stdout(6).contains("damaged: "));
        let page = report(path, "--history", 6).0;
        assert_eq!(fields(&page["history"], "number"), [1, 2, 3, 4]);
        assert_eq!(page["problems"].as_array().unwrap().len(), 1);
    }
    assert!(run(sent.path(), "manifest check").stdout(6).contains("27 intact change-sets, 1 problem"));
    assert_eq!(report(night.path(), "", 6).0["is_checked"], true);
    fs::write(sent.path(), "no manifest").unwrap();
    assert!(run(sent.path(), "manifest inspect").failure(6).contains("no change-set can be read"));
}

#[test]
fn state_is_found_without_current_and_without_the_first_change_set_of_the_manifest() {
    let night = Night::new(true);
    let intact = json(night.path(), "manifest inspect", 0);
    let alone = run(&night.file(), "-o json manifest inspect");
    assert!(alone.stderr.contains("read alone"), "{alone:?}");
    assert_eq!(alone.json(0), intact);
    fs::remove_file(night.path().join(names::CURRENT)).unwrap();
    flip(&night.file(), FRAME + 20);
    let shown = json(night.path(), "manifest inspect", 6);
    for field in ["number", "tables", "segments"] {
        assert_eq!(shown[field], intact[field]);
    }
    assert_eq!(shown["damage"][0]["file"], names::CURRENT);
    assert_eq!(shown["damage"].as_array().unwrap().len(), 2);
}

/// Catches: a page that grows with the history, or that thins out flushes while it shows lesser change-sets.
#[test]
fn report_of_a_long_history_has_a_limit() {
    let mut night = Night::new(false);
    night.manifest.set_rewrite_bytes_min(u64::MAX);
    for round in 0..1_200 {
        let edits = if round % 2 == 0 { vec![night.table(0, 1, "shop/", Vec::new())] } else { Vec::new() };
        night.manifest.append(if edits.is_empty() { "other" } else { "flush" }, edits).unwrap();
    }
    let (page, bytes) = report(night.path(), "--history", 0);
    let numbers = fields(&page["history"], "number");
    assert!(
        (999..=1_000).contains(&numbers.len()) && bytes < 1 << 20,
        "{} states, {bytes} bytes",
        numbers.len()
    );
    assert_eq!(numbers.last(), Some(&night.last()));
    let flushes = page["history"].as_array().unwrap().iter().filter(|state| state["cause"] == "flush");
    assert_eq!(flushes.count(), 606);
}

/// Catches: values that count at their flush, and again when their segment is sealed.
#[test]
fn running_store_shows_its_jobs_its_sums_and_its_picture() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), Options { idle_after: Duration::from_secs(3600), ..Options::default() })
        .unwrap();
    for _ in 0..2 {
        for key in ["shop/a", "shop/b"] {
            db.put(key.as_bytes(), Vec::from_iter((0..50_000).map(|_| rand::random::<u8>()))).unwrap();
        }
        db.store().flush().unwrap();
    }
    db.store().compact_range(&ScanRange::default()).unwrap();
    let log = || {
        json(dir.path(), "manifest history --sum day", 0)["total"]["written_bytes"]["log"].as_u64().unwrap()
    };
    assert!((200_000..201_000).contains(&log()), "{}", log());
    assert_eq!(report(dir.path(), "--history", 0).0["is_checked"], false);
    db.close().unwrap();
    assert_eq!(log(), json(dir.path(), "manifest inspect", 0)["segments"][0]["sealed"]["end"]);

    let job = json(dir.path(), "manifest history --cause compaction", 0)["changes"][0]["job"].take();
    assert_eq!([&job["input"]["versions"], &job["output"]["versions"]], [4, 2], "{job}");
    let text = run(dir.path(), "manifest history --cause compaction").stdout(0);
    assert!(
        text.contains("\n  in: 4 versions, ") && text.contains("; values left to GC: 98 KiB; time: "),
        "{text}"
    );
}

/// Catches: a command or a figure that the manual shows, and the program no longer prints.
#[test]
fn manual_shows_why_the_disk_has_grown() {
    let night = Night::new(true);
    let section = include_str!("../../../docs/space.md").split_once("\n## The disk has grown\n").unwrap().1;
    let session = section.split_once("```console").unwrap().1.split_once("```").unwrap().0;
    let home = tempfile::tempdir().unwrap();
    let steps = Vec::from_iter(session.split("\n$ kvadmin").skip(1));
    assert_eq!(steps.len(), 3);
    for step in steps {
        let (arguments, shown) = step.split_once('\n').unwrap();
        let script = format!("\"$0\"{}", arguments.replace("/var/lib/kvnode/data", "\"$1\""));
        let mut bash = Command::new("bash");
        bash.args(["-c", &script, env!("CARGO_BIN_EXE_kvadmin")]).arg(night.path());
        let printed = finish(bash.current_dir(home.path()).env_remove("COLUMNS"), b"").stdout(0);
        assert_eq!(printed.trim_end(), shown.trim_end(), "\n{printed}");
    }
}
