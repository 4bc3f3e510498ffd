//! Translates the settings into the options of engine, replica and gateway.

use std::sync::Arc;
use std::time::Duration;

use kv_gateway::{GatewayOptions, Webhook};
use kv_lsm::Options;
use kv_lsm::cold::ColdOptions;
use kv_lsm::gc::GcOptions;
use kv_replica::{FixedLimits, TokenRule};
use kv_vfs::Objects;
use kv_vlog::{Compression, OnFatal};

use crate::config::{ColdSettings, Settings};

pub(super) fn engine_options(settings: &Settings, limits: &FixedLimits, on_fatal: OnFatal) -> Options {
    let engine = &settings.engine;
    let Options { compression, table_compression_level, .. } = Options::default();
    let gc = GcOptions {
        automatic: engine.gc,
        garbage_ratio_min: engine.gc_garbage_percent_min as f64 / 100.0,
        age_min: Duration::from_millis(engine.gc_age_ms),
        bytes_per_second_max: engine.gc_bytes_per_second_max,
        ..limits.gc.clone()
    };
    Options {
        gc,
        on_fatal,
        separate_bytes_min: engine.separate_values_from_bytes,
        compression: Compression { level: compression.level.filter(|_| engine.compression), ..compression },
        memtable_bytes_max: engine.memtable_flush_bytes,
        memtable_entries_max: engine.memtable_flush_entries,
        log_flush_bytes_max: engine.log_flush_bytes,
        segment_bytes: engine.segment_bytes_min..=engine.segment_bytes_max,
        recycled_bytes_max: engine.recycled_bytes_max,
        group_bytes_max: u32::try_from(engine.group_bytes_max).unwrap_or(u32::MAX),
        tail_cache_bytes: usize::try_from(engine.tail_cache_bytes).unwrap_or(usize::MAX),
        table_compression_level: table_compression_level.filter(|_| engine.compression),
        block_cache_bytes: engine.block_cache_bytes,
        value_cache_bytes: engine.value_cache_bytes,
        direct_reads: engine.direct_reads,
        change_list_bytes: engine.change_list_bytes,
        change_log_bytes: engine.change_log_bytes,
        change_log_age: Duration::from_millis(engine.change_log_age_ms),
        open_tables_max: usize::try_from(engine.open_tables_max).unwrap_or(usize::MAX),
        open_segments_max: usize::try_from(engine.open_segments_max).unwrap_or(usize::MAX),
        keep_versions: engine.keep_versions,
        keep_age: (engine.keep_age_ms > 0).then(|| Duration::from_secs(engine.keep_age_ms.div_ceil(1000))),
        manifest_history_age: (engine.manifest_history_days > 0)
            .then(|| Duration::from_secs(engine.manifest_history_days * 86_400)),
        manifest_history_percent: engine.manifest_history_percent,
        compactions_max: usize::try_from(engine.compactions_max).unwrap_or(usize::MAX),
        base_bytes: engine.base_bytes,
        level_multiplier: engine.level_multiplier,
        accept_level_options: engine.accept_level_options,
        ..Options::default()
    }
}

/// Returns the options that only object storage has.
pub(super) fn object_storage_options(
    settings: &ColdSettings,
    objects: Arc<dyn Objects>,
    home: u64,
) -> ColdOptions {
    let defaults = ColdOptions::default();
    let deletion_delay = Duration::from_millis(settings.deletion_delay_ms);
    ColdOptions {
        objects: Some(objects),
        home,
        seed: rand::random(),
        cache_bytes: settings.cache_bytes,
        // Clones of a machine must notice each other within the delay.
        tidy_interval: defaults.tidy_interval.min(deletion_delay / 2),
        ..defaults
    }
}

/// Adds the settings that object storage and value disks have in common to the options of either.
pub(super) fn cold_options(settings: &ColdSettings, of_storage: ColdOptions) -> ColdOptions {
    ColdOptions {
        disk_percent: settings.disk_percent,
        age_min: Duration::from_millis(settings.age_ms),
        value_bytes_min: settings.value_bytes_min,
        bytes_per_second_max: settings.bytes_per_second_max,
        deletion_delay: Duration::from_millis(settings.deletion_delay_ms),
        refill_after: Duration::from_millis(settings.refill_after_ms),
        ..of_storage
    }
}

pub(super) fn token_rule(settings: &Settings) -> TokenRule {
    match settings.require_tokens {
        false => TokenRule::BeginsOpen,
        true if settings.is_closed_by_default => TokenRule::BeginsClosed,
        true => TokenRule::Always,
    }
}

pub(super) fn gateway_options(settings: &Settings) -> GatewayOptions {
    let Settings { web, s3, limits, .. } = settings;
    let hosts = web.hosts.iter().flat_map(|hosts| hosts.0.clone());
    let webhooks = s3.webhooks.0.iter().map(|(name, url)| Webhook {
        name: name.clone(),
        url: url.clone(),
        token: s3.webhook_tokens.0.get(name).cloned(),
        time_limit: std::time::Duration::from_millis(s3.webhook_timeout_ms),
    });
    GatewayOptions {
        has_tls: settings.tls.is_on(),
        hosts: hosts.chain([settings.listen.host().into()]).collect(),
        origins: web.origins.iter().flat_map(|origins| origins.0.clone()).collect(),
        has_data_browser: web.browser,
        has_s3: s3.enabled,
        s3_domains: s3.domains.iter().flat_map(|domains| domains.0.clone()).collect(),
        disks_are_encrypted: s3.disks_are_encrypted,
        allows_public_buckets: s3.public_buckets,
        webhooks: webhooks.collect(),
        lifecycle_day_seconds: s3.lifecycle_day_ms / 1000,
        compresses_values: settings.engine.compression,
        value_bytes_max: limits.wire().value_bytes_max,
        in_flight_bytes_max: limits.in_flight_bytes_max,
        connections_max: limits.connections_max,
    }
}
