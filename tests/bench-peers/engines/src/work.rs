//! Work that each engine does, and its measurement.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::str::FromStr;
use std::time::{Duration, Instant};
use std::{fmt, fs};

use anyhow::Context as _;
use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng};
use serde::{Deserialize, Serialize};

use crate::engine::{Engine, Kind};

/// Number of random bytes. All values are parts of them, so they do not compress.
const NOISE_BYTES: usize = 4 << 20;
/// Number of overwrites for each key, on average.
const OVERWRITES: u64 = 3;
/// Number of items in a scan.
const SCANNED: usize = 100;

/// Operation that is repeated until the time is over. Returns the number of its items.
pub type Repeated<'a> = Box<dyn FnMut() -> anyhow::Result<usize> + 'a>;

/// Figures of one run. A number at the end of a name is the number of threads.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Outcome {
    /// First writes of all keys per second, measured until all of them were durable.
    pub fill: f64,
    /// Speed of the fill in MB/s, without the keys.
    pub fill_mb: f64,
    /// Overwrites per second, measured until all of them were durable.
    pub overwrite: f64,
    /// Writes per second, each of them synced.
    pub durable_1: f64,
    pub durable_16: f64,
    /// Reads of single keys per second.
    pub get_1: f64,
    pub get_4: f64,
    /// Items per second.
    pub scan: f64,
    /// Median latency of the durable writes of one thread, in microseconds.
    pub durable_p50_us: f64,
    /// Longest write during the fill, in milliseconds.
    pub fill_longest_ms: f64,
    /// Processor time of all threads for each operation of the fill, in microseconds. Includes the background
    /// work until the database was closed.
    pub fill_cpu_us: f64,
    /// Like `fill_cpu_us`, for the overwrites.
    pub overwrite_cpu_us: f64,
    /// Processor time for each get of a single thread, in microseconds.
    pub get_cpu_us: f64,
    /// Bytes written to the disk by the end of the fill, for each byte of keys and values.
    pub fill_written: f64,
    /// Like `fill_written`, by the end of the overwrites, for each byte of the fill and the overwrites.
    pub overwrite_written: f64,
    /// Disk usage for each byte of live keys and values, some time after the overwrites.
    pub space: f64,
    /// Peak of the resident memory until the end of the overwrites, in MiB.
    pub peak_mib: f64,
}

/// Durations of the parts of a run.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Times {
    /// Duration of each measurement of reads and of synced writes, in seconds.
    #[arg(long, default_value_t = 2.0)]
    pub seconds: f64,
    /// Time between the last overwrite and the measurement of the disk usage, in seconds.
    #[arg(long, default_value_t = 10.0)]
    pub settle_seconds: f64,
}

/// Amount of data.
#[derive(Clone, Copy, Debug)]
pub struct Work {
    pub value_bytes: usize,
    pub keys: u64,
}

impl FromStr for Work {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let refused = || format!("{text} is not VALUE_BYTES:KEYS");
        let (value_bytes, keys) = text.split_once(':').ok_or_else(refused)?;
        let number = |text: &str| text.parse::<u64>().ok().filter(|number| *number > 0).ok_or_else(refused);
        let value_bytes = number(value_bytes)? as usize;
        if value_bytes > NOISE_BYTES / 2 {
            return Err(format!("values of more than {} bytes", NOISE_BYTES / 2));
        }
        Ok(Self { value_bytes, keys: number(keys)? })
    }
}

impl fmt::Display for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.value_bytes, self.keys)
    }
}

/// Source of new values. Each thread has its own.
pub struct Source<'a> {
    noise: &'a [u8],
    value_bytes: usize,
    pub random: SmallRng,
}

impl<'a> Source<'a> {
    pub fn value(&mut self) -> &'a [u8] {
        let from = self.random.random_range(0..=self.noise.len() - self.value_bytes);
        &self.noise[from..from + self.value_bytes]
    }
}

/// Returns the bytes of which all values are parts.
pub fn noise() -> Vec<u8> {
    let mut noise = vec![0; NOISE_BYTES];
    SmallRng::seed_from_u64(1).fill_bytes(&mut noise);
    noise
}

/// Returns a key of 16 bytes. Each number has a different key, and the keys are in random order (splitmix64).
pub fn key(number: u64) -> [u8; 16] {
    let mut mixed = number;
    for (shift, factor) in [(30, 0xbf58_476d_1ce4_e5b9), (27, 0x94d0_49bb_1331_11eb), (31, 1)] {
        mixed = (mixed ^ (mixed >> shift)).wrapping_mul(factor);
    }
    let mut key = [0; 16];
    for (at, digit) in key.iter_mut().enumerate() {
        *digit = b"0123456789abcdef"[(mixed >> (60 - 4 * at)) as usize & 15];
    }
    key
}

impl Work {
    /// Does the work with this engine in an empty directory.
    pub fn run(&self, kind: Kind, dir: &Path, times: Times) -> anyhow::Result<Outcome> {
        let time = Duration::try_from_secs_f64(times.seconds)?;
        let settle = Duration::try_from_secs_f64(times.settle_seconds)?;
        let noise = noise();
        let source = |seed| self.source(&noise, seed);
        let (data_dir, durable_dir) = (dir.join("data"), dir.join("durable"));
        for dir in [&data_dir, &durable_dir] {
            fs::create_dir(dir)?;
        }

        let db = kind.open(&data_dir)?;
        let cpu_before = cpu_us()?;
        let (fill, fill_longest_ms) = self.fill(&*db, &mut source(2))?;
        db.close()?;
        let fill_cpu_us = (cpu_us()? - cpu_before) / self.keys as f64;
        let fill_written = written()? / self.user_bytes(1);

        // After a restart, no data is in a memtable, and each engine had the same chance to compact.
        let db = kind.open(&data_dir)?;
        self.warm(&*db)?;
        let cpu_before = cpu_us()?;
        let get_1 = repeat(1, time, |thread| self.get(&*db, thread))?;
        let get_cpu_us = (cpu_us()? - cpu_before) / (get_1 * time.as_secs_f64());
        let get_4 = repeat(4, time, |thread| self.get(&*db, thread))?;
        let scan = repeat(1, time, |thread| self.scan(&*db, thread))?;
        let cpu_before = cpu_us()?;
        let overwrite = self.overwrite(&*db, &mut source(3))?;
        std::thread::sleep(settle);
        let space = disk_bytes(&data_dir)? / self.user_bytes(1);
        db.close()?;
        let overwrite_cpu_us = (cpu_us()? - cpu_before) / (OVERWRITES * self.keys) as f64;
        let overwrite_written = written()? / self.user_bytes(1 + OVERWRITES);
        let peak_mib = number("/proc/self/status", "VmHWM:")? / 1024.0;
        fs::remove_dir_all(&data_dir)?;

        let db = kind.open(&durable_dir)?;
        // Thread number 16, so that the keys differ from those of the threads 0 to 15 below.
        let (durable_1, durable_p50_us) = latencies(time, self.durable(&*db, 16, source(16)))?;
        let durable_16 = repeat(16, time, |thread| self.durable(&*db, thread, source(32 + thread)))?;
        db.close()?;
        Ok(Outcome {
            fill,
            fill_mb: fill * self.value_bytes as f64 / 1e6,
            overwrite,
            durable_1,
            durable_16,
            get_1,
            get_4,
            scan,
            durable_p50_us,
            fill_longest_ms,
            fill_cpu_us,
            overwrite_cpu_us,
            get_cpu_us,
            fill_written,
            overwrite_written,
            space,
            peak_mib,
        })
    }

    pub fn source<'a>(&self, noise: &'a [u8], seed: u64) -> Source<'a> {
        Source { noise, value_bytes: self.value_bytes, random: SmallRng::seed_from_u64(seed) }
    }

    /// Returns the size of all keys, of 16 bytes each, and values, written this many times.
    pub fn user_bytes(&self, times: u64) -> f64 {
        (times * self.keys * (16 + self.value_bytes as u64)) as f64
    }

    pub fn fill(&self, db: &dyn Engine, source: &mut Source<'_>) -> anyhow::Result<(f64, f64)> {
        let (mut longest, began) = (0.0_f64, Instant::now());
        let mut before = began;
        let durable = false;
        for number in 0..self.keys {
            db.put(&key(number), source.value(), durable)?;
            let now = Instant::now();
            longest = longest.max((now - before).as_secs_f64());
            before = now;
        }
        db.sync()?;
        Ok((self.keys as f64 / began.elapsed().as_secs_f64(), longest * 1000.0))
    }

    fn overwrite(&self, db: &dyn Engine, source: &mut Source<'_>) -> anyhow::Result<f64> {
        let (writes, began) = (OVERWRITES * self.keys, Instant::now());
        let durable = false;
        for _ in 0..writes {
            let number = source.random.random_range(0..self.keys);
            db.put(&key(number), source.value(), durable)?;
        }
        db.sync()?;
        Ok(writes as f64 / began.elapsed().as_secs_f64())
    }

    /// Reads each key once, to fill the caches.
    pub fn warm(&self, db: &dyn Engine) -> anyhow::Result<()> {
        for number in 0..self.keys {
            let found = db.get(&key(number))?.with_context(|| format!("key {number} is not there"))?;
            anyhow::ensure!(found == self.value_bytes, "a value of {found} bytes");
        }
        Ok(())
    }

    pub fn get<'a>(&self, db: &'a dyn Engine, thread: u64) -> Repeated<'a> {
        let (keys, mut random) = (self.keys, SmallRng::seed_from_u64(thread));
        Box::new(move || {
            let number = random.random_range(0..keys);
            db.get(&key(number))?.with_context(|| format!("key {number} is not there"))?;
            Ok(1)
        })
    }

    pub fn scan<'a>(&self, db: &'a dyn Engine, thread: u64) -> Repeated<'a> {
        let (keys, mut random) = (self.keys, SmallRng::seed_from_u64(thread));
        Box::new(move || db.scan(&key(random.random_range(0..keys)), SCANNED))
    }

    pub fn durable<'a>(&self, db: &'a dyn Engine, thread: u64, mut source: Source<'a>) -> Repeated<'a> {
        let mut number = thread << 32;
        Box::new(move || {
            number += 1;
            let durable = true;
            db.put(&key(number), source.value(), durable)?;
            Ok(1)
        })
    }
}

/// Repeats an operation on several threads until the time is over. `make` creates the operation of each
/// thread. Returns the items per second of all threads together.
pub fn repeat<'a>(
    threads: u64,
    time: Duration,
    make: impl Fn(u64) -> Repeated<'a> + Sync,
) -> anyhow::Result<f64> {
    let began = Instant::now();
    let work = |thread| {
        let (mut once, mut items) = (make(thread), 0);
        while began.elapsed() < time {
            items += once()?;
        }
        anyhow::Ok(items)
    };
    let items: usize = std::thread::scope(|scope| {
        let work = &work;
        let all: Vec<_> = (0..threads).map(|thread| scope.spawn(move || work(thread))).collect();
        let ended = all.into_iter().map(|one| one.join());
        ended
            .map(|items| items.unwrap_or_else(|_| Err(anyhow::anyhow!("a thread panicked"))))
            .sum::<Result<_, _>>()
    })?;
    Ok(items as f64 / began.elapsed().as_secs_f64())
}

/// Repeats an operation on this thread until the time is over. Returns the operations per second, and the
/// median latency in microseconds.
pub fn latencies(time: Duration, mut once: Repeated<'_>) -> anyhow::Result<(f64, f64)> {
    let (began, mut latencies_us) = (Instant::now(), Vec::new());
    while began.elapsed() < time {
        let before = Instant::now();
        once()?;
        latencies_us.push(before.elapsed().as_secs_f64() * 1e6);
    }
    let rate = latencies_us.len() as f64 / began.elapsed().as_secs_f64();
    latencies_us.sort_by(f64::total_cmp);
    let median = latencies_us.get(latencies_us.len() / 2).context("no time for a single operation")?;
    Ok((rate, *median))
}

/// Returns the disk usage of all files in a directory, in bytes.
fn disk_bytes(dir: &Path) -> anyhow::Result<f64> {
    let mut bytes = 0.0;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        // An engine may delete a file at any time.
        let Ok(metadata) = entry.metadata() else { continue };
        bytes +=
            if metadata.is_dir() { disk_bytes(&entry.path())? } else { metadata.blocks() as f64 * 512.0 };
    }
    Ok(bytes)
}

/// Number of bytes that this process has written to the disk.
pub fn written() -> anyhow::Result<f64> {
    number("/proc/self/io", "write_bytes:")
}

/// Processor time of this process so far, in microseconds, with a resolution of 10 ms.
fn cpu_us() -> anyhow::Result<f64> {
    let stat = fs::read_to_string("/proc/self/stat")?;
    // The 12th and 13th field after the program name, in ticks of 10 ms. The name ends with the last `)`.
    let (_, fields) = stat.rsplit_once(')').context("name")?;
    let ticks = fields.split_whitespace().skip(11).take(2).map(str::parse::<f64>);
    Ok(ticks.sum::<Result<f64, _>>()? * 10_000.0)
}

fn number(file: &str, field: &str) -> anyhow::Result<f64> {
    let text = fs::read_to_string(file)?;
    let line = text.lines().find_map(|line| line.strip_prefix(field)).context("field")?;
    Ok(line.split_whitespace().next().context("number")?.parse()?)
}
