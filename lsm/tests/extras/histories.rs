//! Random writes between all jobs that copy versions, in random order. `KV_ATTRIBUTE_SEEDS=N` runs N histories.

use kv_vfs::{MemObjects, Patience};
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use kv_lsm::cold::waiting;

/// A job, and its name.
type NamedJob = (&'static str, fn(&mut AttributeHistory));

const JOBS: [NamedJob; 9] = [
    ("flush", |history| history.replica.store.flush().unwrap()),
    ("compaction", |history| history.replica.compact_and_purge()),
    ("replay", AttributeHistory::replay),
    ("GC", AttributeHistory::collect),
    ("cold files", AttributeHistory::move_to_cold),
    ("snapshot", AttributeHistory::continue_on_other_replica),
    ("healing", AttributeHistory::heal),
    ("repair", AttributeHistory::repair),
    ("backup", AttributeHistory::restore),
];

/// A store, and the contents that it must have.
struct AttributeHistory {
    replica: Replica,
    options: Options,
    expected: Described,
    rng: StdRng,
}

impl AttributeHistory {
    fn new(seed: u64) -> Self {
        let mut options = options();
        options.gc.automatic = false;
        options.cold.objects = Some(Arc::new(MemObjects::new()));
        let (replica, rng) = (Replica::new(options.clone()), StdRng::seed_from_u64(seed));
        Self { replica, options, expected: Described::new(), rng }
    }

    /// Deletes a key, and writes a short, a large and a joined value.
    fn write(&mut self) {
        let mut keys = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];
        keys.shuffle(&mut self.rng);
        let [deleted, short, large, joined, ..] = keys;
        self.replica.write(vec![Op::Delete { key: deleted.into() }]);
        self.expected.remove(deleted.as_bytes());
        for (key, lengths) in [(short, 0..100), (large, 2_000..9_000)] {
            let value = noise(self.rng.random_range(lengths));
            self.write_with_metadata(key, put(key, value.clone()), value, Vec::new());
        }
        let parts = [0..5, 5..1 << 20]
            .map(|numbers| (self.rng.random_range(numbers), self.rng.random_range(20..3_000)));
        let value = parts.iter().flat_map(|(_, length)| noise(*length)).collect();
        let op = join(joined, &self.replica.upload(&parts));
        self.write_with_metadata(joined, op, value, parts.map(|(number, _)| number).into());
    }

    fn write_with_metadata(&mut self, key: &'static str, op: Op, value: Bytes, numbers: Vec<u32>) {
        let length = [0, 1, 100, 100, ATTRIBUTES_BYTES_MAX][self.rng.random_range(0..5)];
        let text: Bytes = (&mut self.rng).random_iter::<u8>().take(length).collect();
        let seconds = self.rng.random_bool(0.8).then(|| self.rng.random());
        self.replica.write([op, attributes(0, text.clone())].into_iter().chain(seconds.map(time)).collect());
        self.expected.insert(key.into(), (value, seconds, text, numbers));
    }

    fn open(&mut self) {
        self.options.cold.seed += 1;
        self.replica.store = open(&self.replica.environment, dir(), self.options.clone());
    }

    /// Replaces the directory of the stopped store.
    fn continue_in(&mut self, copy: &Path) {
        self.options.cold.home += 1;
        self.replica.disk.rename(dir(), Path::new(&format!("/old{}", self.options.cold.home))).unwrap();
        self.replica.disk.rename(copy, dir()).unwrap();
        self.open();
    }

    fn replay(&mut self) {
        self.replica.store.log().make_durable().unwrap();
        self.replica.store.stop();
        self.open();
    }

    /// Completes the files that have values, and returns their numbers.
    fn complete_files(&self) -> Vec<u64> {
        self.replica.compact_and_purge();
        let files = kv_lsm::gc::file_usage(&self.replica.store.state());
        files.iter().filter(|usage| usage.live_values > 0).map(|usage| usage.file).collect()
    }

    fn collect(&mut self) {
        assert!(self.replica.store.collect(&self.complete_files()).unwrap().values > 0);
    }

    fn move_to_cold(&mut self) {
        self.complete_files().into_iter().for_each(|file| self.replica.store.move_to_cold(file).unwrap());
        assert!(self.replica.store.state().cold.files().count() > 0);
    }

    fn continue_on_other_replica(&mut self) {
        self.options.cold.home += 1;
        let other = Replica::new(self.options.clone());
        other.install(&self.replica.store, self.rng.random_range(1..20_000));
        std::mem::replace(&mut self.replica, other).store.stop();
    }

    fn heal(&mut self) {
        self.replica.compact_and_purge();
        let other = Replica::new(options());
        other.install(&self.replica.store, usize::MAX);
        self.replica.store.close().unwrap();
        let table = *self.replica.store.state().tables.keys().next().unwrap();
        let table = dir().join(names::table_name(table));
        let offset = self.rng.random_range(0..self.replica.data_bytes(&table));
        self.replica.disk.corrupt(&table, offset, 1).unwrap();
        self.open();
        let store = &self.replica.store;
        store.verify().unwrap_err();
        let damage = store.lost_versions().unwrap().remove(0);
        let list = |range| other.store.list_versions(&range, usize::MAX).unwrap();
        let lists: Vec<_> = damage.key_ranges().into_iter().map(list).collect();
        let mut repair = store.plan_repair(damage, &lists).unwrap();
        for (key, revision) in repair.without_value() {
            repair.add_value(other.store.export().version(&key, revision).unwrap().unwrap()).unwrap();
        }
        store.repair_table(repair).unwrap();
        other.store.stop();
    }

    fn repair(&mut self) {
        self.replica.store.log().make_durable().unwrap();
        self.replica.store.stop();
        let options = RepairOptions { store: self.options.clone(), ..RepairOptions::default() };
        repair(&self.replica.environment, dir(), Path::new("/repaired"), options, &|_| {}).unwrap();
        self.continue_in(Path::new("/repaired"));
    }

    fn restore(&mut self) {
        self.replica.restore_backup(Path::new("/restored"));
        self.replica.store.stop();
        self.continue_in(Path::new("/restored"));
    }
}

/// Catches: a job that loses the metadata of versions which another job has written.
#[test]
fn extras_survive_all_jobs_in_any_order() {
    for seed in 0..std::env::var("KV_ATTRIBUTE_SEEDS").map_or(20, |seeds| seeds.parse().unwrap()) {
        let (mut history, mut jobs) = (AttributeHistory::new(seed), JOBS.repeat(2));
        jobs.shuffle(&mut history.rng);
        for (name, job) in jobs {
            println!("seed {seed}: {name}");
            history.write();
            waiting(Patience::Background, || {
                job(&mut history);
                assert!(described(&history.replica.store) == history.expected, "seed {seed}, after {name}");
            });
        }
        history.replica.store.stop();
    }
}
