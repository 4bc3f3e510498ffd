//! Deprecated names of release 0.1.0. They exist so that programs that use them still compile.
//!
//! Old names of enums are re-exports, because programs cannot import variants through a type alias.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_manifest::TableMeta;
use kv_vfs::Vfs;
use kv_vlog::LogTime;

use crate::compaction::{
    KeyRange, LevelTargets, PickOptions, PickerInput, Reservation, TableState, VersionDecision, VersionFilter,
};
use crate::gc::{DiskUsage, GcOptions};
use crate::key::{InternalValue, ReadPoint, Seq, ValuePointer};
use crate::table::{ExpiryHistogram, TableError, TableReader};
use crate::{
    AsKey, Batch, Db, DiskSpace, Expect, GcJob, GcStats, IntoValue, LogClock, PinnedFile, PointerRewriter,
    StateImport, Store, StoreError, WriteBatch, WriteOutcome,
};

/// Old names in [`crate::compaction`].
#[expect(missing_docs, reason = "each names the type that it stands for")]
pub mod compaction {
    pub use crate::compaction::{
        CompactionKind as Work, CompactionReason as Why, VersionDecision as Verdict,
    };

    #[deprecated(note = "use `SubcompactionSpec`")]
    pub type Job = crate::compaction::SubcompactionSpec;
    #[deprecated(note = "use `Subcompaction`")]
    pub type Merge = crate::compaction::Subcompaction;
    #[deprecated(note = "use `PickerInput`")]
    pub type Situation<'a> = crate::compaction::PickerInput<'a>;
    #[deprecated(note = "use `ManualCompaction`")]
    pub type Wanted = crate::compaction::ManualCompaction;
    #[deprecated(note = "use `Reservation`")]
    pub type Claim = crate::compaction::Reservation;
    #[deprecated(note = "use `VersionFilter`")]
    pub type Retain<F> = crate::compaction::VersionFilter<F>;
    #[deprecated(note = "use `OutputTables`")]
    pub type Made = crate::compaction::OutputTables;
    #[deprecated(note = "use `LevelTargets`")]
    pub type Shape = crate::compaction::LevelTargets;
    #[deprecated(note = "use `CompactionBacklog`")]
    pub type Load = crate::compaction::CompactionBacklog;
    #[deprecated(note = "use `StallLimits`")]
    pub type Limits = crate::compaction::StallLimits;
    #[deprecated(note = "use `NextTableIdentity`")]
    pub type Numbers = crate::compaction::NextTableIdentity;
    #[deprecated(note = "use `RewritePointer`")]
    pub type Resolve = crate::compaction::RewritePointer;

    /// A [`CompactionPlan`](crate::compaction::CompactionPlan) with the old names of its fields.
    #[deprecated(note = "use `CompactionPlan`")]
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Choice {
        pub claim: crate::compaction::Reservation,
        pub work: crate::compaction::CompactionKind,
        pub why: crate::compaction::CompactionReason,
        pub cursor: Vec<u8>,
    }

    #[expect(deprecated, reason = "creates the deprecated type")]
    #[deprecated(note = "use `plan_compaction`")]
    #[must_use]
    pub fn pick(
        input: &crate::compaction::PickerInput<'_>,
        options: &crate::compaction::PickOptions,
    ) -> Option<Choice> {
        let plan = crate::compaction::plan_compaction(input, options)?;
        let crate::compaction::CompactionPlan { reservation, kind, reason, cursor } = plan;
        Some(Choice { claim: reservation, work: kind, why: reason, cursor })
    }

    #[deprecated(note = "use `write_delay`")]
    pub fn pause(pressure: f64, bytes: u64) -> std::time::Duration {
        crate::compaction::write_delay(pressure, bytes)
    }
    #[deprecated(note = "use `write_delay_for_gc`")]
    pub fn space_pause(pressure: f64, bytes: u64) -> std::time::Duration {
        crate::compaction::write_delay_for_gc(pressure, bytes)
    }
    #[deprecated(note = "use `bytes_with_values`")]
    pub fn weight(table: &kv_manifest::TableMeta) -> u64 {
        crate::compaction::bytes_with_values(table)
    }
}

/// Old names in [`crate::cursor`].
pub mod cursor {
    pub use crate::cursor::BidirectionalCursor as TwoWayCursor;
}

/// Old names in [`crate::gc`].
#[expect(missing_docs, reason = "each names the type that it stands for")]
pub mod gc {
    pub use crate::gc::{Eligibility as Standing, FileDecision as Verdict, IneligibleReason as Obstacle};

    #[deprecated(note = "use `FileUsage`")]
    pub type FileUse = crate::gc::FileUsage;
    #[deprecated(note = "use `SpaceLimits`")]
    pub type Bounds = crate::gc::SpaceLimits;
    #[deprecated(note = "use `DiskUsage`")]
    pub type Footprint = crate::gc::DiskUsage;
    #[deprecated(note = "use `ScannedUsage`")]
    pub type Counted = crate::gc::ScannedUsage;
    #[deprecated(note = "use `UsageMismatch`")]
    pub type Miscount = crate::gc::UsageMismatch;

    #[deprecated(note = "use `file_usage`")]
    pub fn files(state: &kv_manifest::ManifestState) -> Vec<crate::gc::FileUsage> {
        crate::gc::file_usage(state)
    }
    #[deprecated(note = "use `eligibility`")]
    pub fn standing(
        state: &kv_manifest::ManifestState,
        owner: &kv_manifest::SegmentMeta,
    ) -> crate::gc::Eligibility {
        crate::gc::eligibility(state, owner)
    }
    #[deprecated(note = "use `options_for_urgency`")]
    pub fn hurried(options: &crate::gc::GcOptions, haste: f64) -> crate::gc::GcOptions {
        crate::gc::options_for_urgency(options, haste)
    }
    #[deprecated(note = "use `options_when_idle`")]
    pub fn at_rest(options: &crate::gc::GcOptions, footprint: &crate::gc::DiskUsage) -> crate::gc::GcOptions {
        crate::gc::options_when_idle(options, footprint)
    }
}

/// Old names in [`crate::key`].
#[expect(missing_docs, reason = "each names the type that it stands for")]
pub mod key {
    pub use crate::key::{InternalValue as Slot, UnknownValueKind as UnknownKind, ValueKind as Kind};

    #[deprecated(note = "use `ReadPoint`")]
    pub type Moment = crate::key::ReadPoint;
}

/// Old names in [`crate::offline`].
#[expect(missing_docs, reason = "each names the type that it stands for")]
pub mod offline {
    #[deprecated(note = "use `CheckProgress`")]
    pub type Progress = crate::offline::CheckProgress;
}

/// Old names in the root of the crate.
#[expect(missing_docs, reason = "each names the type that it stands for")]
pub mod store {
    pub use crate::{PinOwner as Holder, ScanStep as Progress, WriteOutcome as Applied};

    #[deprecated(note = "use `LogClock`")]
    pub type Stamper = crate::LogClock;
    #[deprecated(note = "use `PinnedFile`")]
    pub type HeldFile = crate::PinnedFile;
    #[deprecated(note = "use `StateImport`")]
    pub type Receiver = crate::StateImport;
    #[deprecated(note = "use `StateExport`")]
    pub type Export = crate::StateExport;
    #[deprecated(note = "use `StoreIdentity`")]
    pub type NewStore = crate::StoreIdentity;
    #[deprecated(note = "use `DiskSpace`")]
    pub type Room = crate::DiskSpace;
    #[deprecated(note = "use `SegmentInfo`")]
    pub type SegmentLine = crate::SegmentInfo;
    #[deprecated(note = "use `GcJob`")]
    pub type Collection = crate::GcJob;
    #[deprecated(note = "use `GcStats`")]
    pub type Collected = crate::GcStats;
    #[deprecated(note = "use `PointerRewriter`")]
    pub type Resolver = crate::PointerRewriter;

    #[deprecated(note = "use `list_segments`")]
    pub fn segment_lines(
        vfs: &std::sync::Arc<dyn kv_vfs::Vfs>,
        dir: &std::path::Path,
        state: &kv_manifest::ManifestState,
    ) -> Result<Vec<crate::SegmentInfo>, crate::StoreError> {
        crate::list_segments(vfs, dir, state)
    }
}

/// Old names in [`crate::table`].
#[expect(missing_docs, reason = "each names the type that it stands for")]
pub mod table {
    #[deprecated(note = "use `ExpiryHistogram`")]
    pub type Expiries = crate::table::ExpiryHistogram;
}

#[expect(missing_docs, reason = "each names the function that it calls")]
impl Store {
    #[deprecated(note = "use `begin_import`")]
    pub fn receive(&self) -> Result<StateImport, StoreError> {
        self.begin_import()
    }

    #[deprecated(note = "use `disk_space`")]
    pub fn room(&self) -> Result<DiskSpace, StoreError> {
        self.disk_space()
    }

    #[deprecated(note = "use `log_time`")]
    pub fn time(&self) -> LogTime {
        self.log_time()
    }

    #[deprecated(note = "use `data_dir`")]
    pub fn place(&self) -> (&Arc<dyn Vfs>, &Path) {
        self.data_dir()
    }

    #[deprecated(note = "use `oldest_revision`")]
    pub fn oldest_state(&self) -> Option<Seq> {
        self.oldest_revision()
    }

    #[deprecated(note = "use `has_expiring_values`")]
    pub fn may_expire(&self) -> bool {
        self.has_expiring_values()
    }

    #[deprecated(note = "use `begin_gc_job`")]
    pub fn begin_collection(&self, files: &[u64]) -> Result<GcJob, StoreError> {
        self.begin_gc_job(files)
    }

    #[deprecated(note = "use `pointer_rewriter`")]
    pub fn resolver(&self) -> PointerRewriter {
        self.pointer_rewriter()
    }

    #[deprecated(note = "use `gc_stats`")]
    pub fn collected(&self) -> GcStats {
        self.gc_stats()
    }
}

#[expect(missing_docs, reason = "each names the function that it calls")]
impl Db {
    #[deprecated(note = "use `compare_and_set`, whose refusal is an error, and cannot be overlooked")]
    pub fn put_if<K, V>(
        &self,
        key: impl AsKey<K>,
        value: impl IntoValue<V>,
        expect: Expect,
    ) -> Result<WriteOutcome, StoreError> {
        self.write(self.batch_that_keeps_ttl(key.as_key(), expect, value.into_value())?)
    }

    #[deprecated(note = "use `compare_and_delete`, whose refusal is an error, and cannot be overlooked")]
    pub fn delete_if<K>(&self, key: impl AsKey<K>, expect: Expect) -> Result<WriteOutcome, StoreError> {
        self.write(Batch::new().check(key.as_key(), expect).delete(key).into())
    }

    #[deprecated(note = "use `put_with_ttl`")]
    pub fn put_for(&self, key: &[u8], value: impl Into<Bytes>, time: Duration) -> Result<u64, StoreError> {
        self.put_with_ttl(key, value, time)
    }
}

#[expect(missing_docs, reason = "each names the function that it calls")]
impl WriteBatch {
    #[deprecated(note = "use `put_with_ttl`")]
    pub fn put_for(&mut self, key: &[u8], value: impl Into<Bytes>, time: Duration) -> &mut Self {
        self.put_with_ttl(key, value, time)
    }
}

#[expect(missing_docs, reason = "each names the function that it calls")]
impl crate::table::TableWriter {
    #[deprecated(note = "use `add_with_extras`")]
    pub fn add_with_parts(
        &mut self,
        key: &[u8],
        seq: crate::key::Seq,
        value: &crate::key::InternalValue,
        parts: Option<&crate::parts::PartPointers>,
    ) -> Result<(), crate::error::TableError> {
        let extras = crate::extras::VersionExtras { parts: parts.cloned(), ..Default::default() };
        self.add_with_extras(key, seq, value, &extras)
    }
}

#[expect(missing_docs, reason = "each names the function that it calls")]
impl LogClock {
    #[deprecated(note = "use `now`")]
    pub fn stamp(&mut self, unix_ms: u64, monotonic: Duration) -> LogTime {
        self.now(unix_ms, monotonic)
    }
}

#[expect(missing_docs, reason = "each names the function that it calls")]
impl PinnedFile {
    #[deprecated(note = "use `pinned_by`")]
    pub fn why(&self) -> String {
        self.pinned_by()
    }
}

#[expect(missing_docs, reason = "each names the function that it calls")]
impl PointerRewriter {
    #[deprecated(note = "use `rewrite`")]
    pub fn resolve(&self, from: &ValuePointer) -> ValuePointer {
        self.rewrite(from)
    }
}

#[expect(missing_docs, reason = "each names the function that it calls")]
impl ReadPoint {
    #[deprecated(note = "use `is_live`")]
    pub fn sees(&self, value: &InternalValue) -> bool {
        self.is_live(value)
    }
}

#[expect(missing_docs, reason = "each names the function that it calls")]
impl InternalValue {
    #[deprecated(note = "use `is_deleted_or_expired`")]
    pub fn is_gone(&self, time: LogTime) -> bool {
        self.is_deleted_or_expired(time)
    }
}

#[expect(missing_docs, reason = "each names the function that it calls")]
impl DiskUsage {
    #[deprecated(note = "use `urgency`")]
    pub fn haste(&self, options: &GcOptions) -> f64 {
        self.urgency(options)
    }

    #[deprecated(note = "use `idle_headroom_bytes`")]
    pub fn room_at_rest(&self, options: &GcOptions) -> u64 {
        self.idle_headroom_bytes(options)
    }
}

#[expect(missing_docs, reason = "each names the function that it calls")]
impl Reservation {
    #[deprecated(note = "use `conflicts_with`")]
    pub fn excludes(&self, other: &Self) -> bool {
        self.conflicts_with(other)
    }
}

#[expect(missing_docs, reason = "each names the function that it calls")]
impl KeyRange {
    #[deprecated(note = "use `overlaps`")]
    pub fn touches(&self, other: &Self) -> bool {
        self.overlaps(other)
    }
    #[deprecated(note = "use `overlaps_table`")]
    pub fn touches_table(&self, table: &TableMeta) -> bool {
        self.overlaps_table(table)
    }
}

#[expect(missing_docs, reason = "each names the function that it calls")]
impl<'a> PickerInput<'a> {
    #[deprecated(note = "use `overlapping`")]
    pub fn touching<'s>(
        &'s self,
        level: usize,
        range: &'s KeyRange,
    ) -> impl Iterator<Item = &'s TableState<'a>> {
        self.overlapping(level, range)
    }

    #[deprecated(note = "use `targets`")]
    #[must_use]
    pub fn shape(&self, options: &PickOptions) -> LevelTargets {
        self.targets(options)
    }
}

#[expect(missing_docs, reason = "each names the function that it calls")]
impl<F: Fn(&[u8]) -> bool> VersionFilter<F> {
    #[deprecated(note = "use `decide`")]
    pub fn judge(&mut self, key: &[u8], seq: Seq, value: &InternalValue) -> VersionDecision {
        self.decide(key, seq, value)
    }
}

#[expect(missing_docs, reason = "each names the function that it calls")]
impl TableReader {
    #[deprecated(note = "use `data_offset_range`")]
    pub fn bytes_of(&self, from: &[u8], to: Option<&[u8]>) -> Result<Range<u64>, TableError> {
        self.data_offset_range(from, to)
    }

    #[deprecated(note = "use `mark_obsolete`")]
    pub fn retire(&self) {
        self.mark_obsolete()
    }

    #[deprecated(note = "use `open_without_manifest`")]
    pub fn open_any(vfs: &Arc<dyn Vfs>, path: &Path) -> Result<Arc<Self>, TableError> {
        Self::open_without_manifest(vfs, path)
    }
}

#[expect(missing_docs, reason = "each names the function that it calls")]
impl ExpiryHistogram {
    #[deprecated(note = "use `expired_by`")]
    pub fn past(&self, time: LogTime) -> u64 {
        self.expired_by(time)
    }
}
