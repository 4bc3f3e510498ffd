//! Options and calls for cold values, as programs write them.

use std::time::Duration;

use kv_client::{Admin, Error, VerifyReport};
use kv_lsm::cold::ColdOptions;
use kv_lsm::{Options, StoreError};

fn options(n: u64, time: Duration) -> Options {
    let cold = ColdOptions {
        objects: None,
        home: n,
        seed: n,
        disk_percent: n,
        age_min: time,
        value_bytes_min: n,
        cache_bytes: n,
        bytes_per_second_max: n,
        tidy_interval: time,
        deletion_delay: time,
        ..ColdOptions::default()
    };
    Options { cold, ..Options::default() }
}

fn errors(error: &StoreError) -> (bool, Option<String>) {
    (error.needs_object_store(), error.object_error().map(ToString::to_string))
}

async fn calls(admin: &Admin) -> Result<(String, u64, VerifyReport), Error> {
    Ok((admin.cold_status(true).await?, admin.recall(Some(&[1])).await?.files, admin.verify_cold().await?))
}
