//! A store with 1,000 buckets that keep versions, through ten times its data in overwrites. A lifecycle removes the old versions.
//!
//! Each file of overwrites also has one new object that never changes. So each segment that was ever written has a live value,
//! and leaves the manifest only if a compaction rewrites the pointer to it.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use kv_fixture::rng::TestRng;
use kv_lsm::gc::{Eligibility, GcOptions, file_usage};
use kv_lsm::keeping::{KeepOrder, KeepRule, KeepRules};
use kv_lsm::{Options, ScanRange, StoreError};
use kv_manifest::names::{self, FileName};
use kv_vlog::{Op, UploadId, seq_of};

use super::model::{STRIDES, ScaleModel, scaled_options, timed};
use super::{Goal, random_key};
use crate::leader::{SoleVoter, join};
use crate::node::{FIRST_TIME, put};

pub(super) const BUCKETS: u64 = 1_000;
/// Overwritten bytes for each byte of data.
const TURNOVER: u64 = 10;
/// Number of runs of a short job, of which the median counts.
const SAMPLES: u64 = 21;

fn bucket(number: u64) -> Bytes {
    format!("bucket-{number:03}/").into()
}

fn object(number: u64) -> Bytes {
    [bucket(number % BUCKETS), random_key(number)].concat().into()
}

/// Returns the operation that makes so many buckets keep versions.
pub(super) fn keep_rules(buckets: u64) -> Op {
    KeepRules::put(&(0..buckets).map(|number| (bucket(number), KeepRule::default())).collect())
}

/// The manifest and the costs of a store under overwrites.
struct Churn {
    /// Maximum numbers of segments and of files during the last turnover.
    segments: usize,
    files: usize,
    /// Processor time of each turnover, in seconds.
    seconds: Vec<f64>,
}

/// Processor times in seconds, and the length of a change-set in bytes.
struct JobCosts {
    overwrite: f64,
    flush: f64,
    compaction: f64,
    gc: f64,
    idle: f64,
    flush_bytes: f64,
}

impl ScaleModel<'_> {
    /// Compares a store with versions and long values to one without. They have a 32nd of the files, because of the overwrites.
    pub(super) fn measure_versions(&mut self) -> Result<(), StoreError> {
        let files = (self.files / 32).max(24);
        let [plain, kept] = [false, true].map(|keeps_versions| self.churn(files, keeps_versions));
        let (plain, kept) = (plain?, kept?);
        self.note("overwrites: files of data", files as f64, Goal::None);
        self.note("overwrites: segments in the manifest without versions", plain.segments as f64, Goal::None);
        let segments = kept.segments as f64;
        self.note(
            "versions: segments for each one without them",
            segments / plain.segments as f64,
            Goal::AtMost(2.0),
        );
        self.note("versions: segments for each file", segments / kept.files as f64, Goal::AtMost(2.0));
        let slowdown = kept.seconds[TURNOVER as usize - 1] / kept.seconds[2];
        self.note("versions: time of the tenth turnover, for the third", slowdown, Goal::MachineAtMost(1.5));
        Ok(())
    }

    fn churn(&self, files: u64, keeps_versions: bool) -> Result<Churn, StoreError> {
        let scaled = scaled_options();
        // Time passes only a little, so that no deadline merges all tables again and again.
        let gc = GcOptions { age_min: Duration::ZERO, bytes_per_second_max: 0, ..scaled.gc };
        let voter = self.open("churn", Options { gc, ..scaled })?;
        voter.write(vec![keep_rules(if keeps_versions { BUCKETS } else { 0 })])?;
        let objects = files * STRIDES;
        let mut ids = vec![0; objects as usize];
        let mut replaced = VecDeque::new();
        let mut write = |numbers: Vec<u64>| {
            voter.write(numbers.iter().map(|number| put(object(*number), self.value.clone())).collect())?;
            let index = voter.store.applied().map_or(0, |at| at.index);
            for (op, number) in (0..).zip(numbers) {
                let id = std::mem::replace(&mut ids[number as usize], seq_of(index, op));
                replaced.extend((keeps_versions && id > 0).then_some((number, id)));
            }
            // The old versions are a tenth of the data.
            let due = replaced.len().saturating_sub((objects / 10) as usize);
            if due > 0 { voter.write(expiries(replaced.drain(..due))) } else { Ok(()) }
        };
        (0..files).try_for_each(|file| write((file * STRIDES..(file + 1) * STRIDES).collect()))?;
        let rng = &mut TestRng(1);
        let mut churn = Churn { segments: 0, files: 0, seconds: vec![0.0; TURNOVER as usize] };
        for file in 0..TURNOVER * files {
            let (written, seconds) = timed(|| {
                write((0..STRIDES - 3).map(|_| rng.below(objects)).collect())?;
                self.add_object(&voter, objects + file, keeps_versions && file % 2 == 1)?;
                voter.store.flushed().map_or(Ok(()), |at| voter.store.purge(at))?;
                voter.process.advance(Duration::from_secs(1) / (files / 32).clamp(1, 20) as u32);
                Ok::<_, StoreError>(())
            });
            written?;
            churn.seconds[(file / files) as usize] += seconds;
            if file / files == TURNOVER - 1 && file % (files / 8) == 0 {
                let state = voter.store.state();
                churn.segments = churn.segments.max(state.segments.len());
                churn.files = churn.files.max(state.segments.values().filter(|it| !it.remapped).count());
            }
        }
        assert_eq!(voter.store.gc_audit()?, []);
        for number in objects..objects + TURNOVER * files {
            assert!(voter.store.get(&object(number), None)?.is_some(), "object {number} is missing");
        }
        drop(voter);
        self.remove("churn")?;
        Ok(churn)
    }

    fn add_object(&self, voter: &SoleVoter, number: u64, has_parts: bool) -> Result<(), StoreError> {
        if !has_parts {
            return voter.write(vec![put(object(number), self.value.clone())]);
        }
        let mut upload = UploadId([0; _]);
        upload.0[..8].copy_from_slice(&random_key(number));
        let list = voter.upload(upload, &[self.value.clone(), self.value.clone()])?;
        voter.write(vec![join(object(number), &list)])
    }

    /// Compares the jobs of a small store with one bucket to those with all buckets. Only the first bucket has objects.
    pub(super) fn measure_buckets(&mut self) -> Result<(), StoreError> {
        let (one, all) = (self.job_costs(1)?, self.job_costs(BUCKETS)?);
        for (name, ratio) in [
            ("1,000 buckets, for one: time of an overwrite", all.overwrite / one.overwrite),
            ("1,000 buckets, for one: time of a flush", all.flush / one.flush),
            ("1,000 buckets, for one: time of a compaction", all.compaction / one.compaction),
            ("1,000 buckets, for one: time of a GC job", all.gc / one.gc),
            ("1,000 buckets, for one: time at rest", all.idle / one.idle),
        ] {
            self.note(name, ratio, Goal::MachineAtMost(2.0));
        }
        // The change-set of a flush has the rules together with the sessions.
        let added = (all.flush_bytes - one.flush_bytes) / BUCKETS as f64;
        self.note("flush: bytes of manifest for each bucket", added, Goal::AtMost(16.0));
        Ok(())
    }

    fn job_costs(&self, buckets: u64) -> Result<JobCosts, StoreError> {
        let gc = GcOptions { automatic: false, ..GcOptions::default() };
        let segment_bytes = scaled_options().segment_bytes;
        let options = Options { gc, segment_bytes, separate_bytes_min: 1, ..Options::default() };
        let voter = self.open("buckets", options)?;
        let store = &voter.store;
        voter.write(vec![keep_rules(buckets)])?;
        voter.settle()?;
        let mut samples = Vec::new();
        let session = Bytes::from([&FIRST_TIME.to_le_bytes()[..], &[1; 10]].concat());
        for number in 0..SAMPLES {
            let puts = (0..100).map(|number| put(object(number * BUCKETS), self.value.clone()));
            let ops = puts.chain([Op::Session { id: session.clone(), number, is_repeated: false }]).collect();
            let overwrite = seconds_of(|| voter.write(ops))?;
            let bytes_before = self.manifest_bytes("buckets")?;
            let flush = seconds_of(|| store.flush())?;
            let flush_bytes = self.manifest_bytes("buckets")?.saturating_sub(bytes_before) as f64;
            let compaction = seconds_of(|| store.compact_range(&ScanRange::default()))?;
            store.log().end_segment()?;
            voter.write(vec![put("other".into(), self.value.clone())])?;
            voter.purge()?;
            let complete = file_usage(&store.state())
                .into_iter()
                .rfind(|file| file.standing == Eligibility::Complete && file.live_bytes > 0);
            let gc = seconds_of(|| store.collect(&Vec::from_iter(complete.map(|file| file.file))).map(drop))?;
            voter.settle()?;
            let ((), idle) = timed(|| voter.process.advance(Duration::from_secs(20)));
            samples.push(JobCosts { overwrite, flush, compaction, gc, idle, flush_bytes });
        }
        drop(voter);
        self.remove("buckets")?;
        let median = |cost: fn(&JobCosts) -> f64| {
            let mut costs = Vec::from_iter(samples.iter().map(cost));
            costs.sort_by(f64::total_cmp);
            costs[costs.len() / 2]
        };
        Ok(JobCosts {
            overwrite: median(|costs| costs.overwrite),
            flush: median(|costs| costs.flush),
            compaction: median(|costs| costs.compaction),
            gc: median(|costs| costs.gc),
            idle: median(|costs| costs.idle),
            flush_bytes: median(|costs| costs.flush_bytes),
        })
    }

    fn manifest_bytes(&self, name: &str) -> Result<u64, StoreError> {
        let files = self.vfs.list(&self.dir.join(name))?.into_iter();
        let manifests = files.filter(|file| matches!(names::parse(&file.name), Some(FileName::Manifest(_))));
        Ok(manifests.map(|file| file.len).sum())
    }
}

/// Returns the entry with which a lifecycle removes versions, each given by the number of its object and its id.
fn expiries(versions: impl ExactSizeIterator<Item = (u64, u64)>) -> Vec<Op> {
    let orders = (0..versions.len() as u16).map(|op| KeepOrder::Expire.for_op(op));
    versions.map(|(number, id)| Op::EditVersion { key: object(number), id }).chain(orders).collect()
}

fn seconds_of(work: impl FnOnce() -> Result<(), StoreError>) -> Result<f64, StoreError> {
    let (done, seconds) = timed(work);
    done.map(|()| seconds)
}
