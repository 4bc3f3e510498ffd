//! Uses of the items for cold values.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kv_api::admin::{RecallReport, VerifyReport};
use kv_api::cold::{ColdFileStatus, ColdStatus};
use kv_lsm::cold::{self, ColdHold, ColdHome, ColdOptions, ColdRecall, ColdStats, ColdVerdict, Stub};
use kv_lsm::restore::ColdRestore;
use kv_lsm::{Environment, ManifestState, Options, Store, StoreError, offline};
use kv_vfs::{MemObjects, ObjectEntry, ObjectError, ObjectErrorKind, ObjectUpload, Objects, Patience, Vfs};

type Result<T> = std::result::Result<T, StoreError>;

/// An implementation of another program.
#[derive(Debug)]
struct Own(MemObjects);

#[rustfmt::skip]
impl Objects for Own {
    fn url(&self) -> String { self.0.url() }
    fn get(&self, name: &str, range: Range<u64>, patience: Patience) -> Answer<Vec<u8>> { self.0.get(name, range, patience) }
    fn put(&self, name: &str, bytes: &[u8]) -> Answer<()> { self.0.put(name, bytes) }
    fn upload(&self, name: &str) -> Answer<Box<dyn ObjectUpload>> { self.0.upload(name) }
    fn size(&self, name: &str) -> Answer<u64> { self.0.size(name) }
    fn list(&self, name: &str) -> Answer<Vec<ObjectEntry>> { Ok(vec![ObjectEntry { name: name.into(), bytes: None }]) }
    fn copy(&self, from: &str, to: &str) -> Answer<()> { self.0.copy(from, to) }
    fn delete(&self, name: &str) -> Answer<()> { Err(ObjectError { kind: ObjectErrorKind::Denied, request: name.into(), cause: name.into() }) }
    fn interrupt(&self) {}
}

type Answer<T> = std::result::Result<T, ObjectError>;

fn options(objects: Option<Arc<dyn Objects>>, n: u64, time: Duration) -> Options {
    let cold =
        ColdOptions { objects, home: n, seed: n, disk_percent: n, age_min: time, ..ColdOptions::default() };
    let cold = ColdOptions { value_bytes_min: n, cache_bytes: n, bytes_per_second_max: n, ..cold };
    Options { cold: ColdOptions { tidy_interval: time, deletion_delay: time, ..cold }, ..Options::default() }
}

fn running(store: &Store) -> Result<(ColdStats, Vec<ColdVerdict>, [ColdRecall; 2], bool)> {
    cold::waiting(Patience::Client, || store.move_to_cold(1))?;
    store.tidy_cold()?;
    let recalled = [store.recall(&[1])?, store.recall_all()?];
    Ok((store.cold_status(), store.cold_report()?, recalled, store.cold_frees_disk_space()))
}

fn short_reads(vfs: &dyn Vfs, segment: &kv_vlog::SegmentDescriptor) -> Result<kv_vlog::Verified> {
    Ok(kv_vlog::walk_segment_in_short_reads(vfs, segment, &mut |_| {})?)
}

fn errors(error: &StoreError) -> (bool, Option<&ObjectError>) {
    (error.needs_object_store(), error.object_error())
}

fn homes(objects: &dyn Objects, home: u64) -> Result<(Vec<ColdHome>, Vec<ColdHold>, u64)> {
    cold::release_hold(objects, home, &cold::home_name(home))?;
    cold::release_claim(objects, home, 1)?;
    Ok((cold::homes(objects)?, cold::holds(objects, home)?, cold::delete_home(objects, home)?))
}

fn stopped(
    environment: &Environment,
    dir: &Path,
    state: &ManifestState,
) -> Result<(Arc<dyn Vfs>, String, bool)> {
    let vfs = &environment.vfs;
    offline::check_with_objects(vfs, dir, None, &|_| {})?;
    offline::cold_report(vfs, dir, state, &Options::default())?;
    let _: Option<u128> = state.cold.object_of(1);
    let has_moved = ColdRestore::open(environment, dir, ColdOptions::default())?.add("name")?;
    Ok((cold::readable(vfs, dir, None)?, Stub::read(&**vfs, dir, 1)?.object_name(), has_moved))
}

async fn calls(
    admin: &kv_client::Admin,
) -> std::result::Result<(String, RecallReport, VerifyReport), kv_client::Error> {
    Ok((admin.cold_status(true).await?, admin.recall(Some(&[1])).await?, admin.verify_cold().await?))
}

fn status(status: ColdStatus) -> (Option<String>, u64, u64, Vec<ColdFileStatus>) {
    (status.url, status.files, status.bytes, status.segment_files)
}
