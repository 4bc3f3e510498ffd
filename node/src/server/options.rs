//! Translates the settings into the options of engine, replica and gateway.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kv_gateway::{GatewayOptions, Webhook};
use kv_lsm::Options;
use kv_lsm::cold::ColdOptions;
use kv_lsm::gc::GcOptions;
use kv_replica::FixedLimits;
use kv_replica::service::AccessRules;
use kv_vfs::Objects;
use kv_vlog::{Compression, OnFatal};

use super::closure::Closure;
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

/// Returns the callers that a node accepts. `members`: number of the members that the data directory names.
pub(super) fn access_rules(
    settings: &Settings,
    members: usize,
    has_ranges: bool,
    closure: &Closure,
) -> AccessRules {
    let tls = &settings.tls;
    let has_key = settings.s3.access_key.is_some();
    let listed = settings.initial_cluster.as_ref().map_or(0, |cluster| cluster.members().len());
    // A group gets the record of a key from the other groups. Its only node must still start, and answer them.
    let is_group_without_key = has_ranges && !matches!(closure, Closure::TokenFile);
    let is_single = members.max(listed) <= 1 && settings.join.is_none() && !is_group_without_key;
    let is_closed = closure.closes(settings, is_single);
    let is_protected = has_key || is_closed;
    let is_exposed = is_protected && !tls.is_on() && !settings.insecure_peers;
    if is_exposed && !is_single {
        tracing::warn!(
            target: "kvnode::service::access::rules",
            "without TLS, any caller of {} can act as another node, and needs no key: turn on TLS, or accept \
             this with insecure_peers = true",
            settings.listen
        );
    }
    let shown = |file: &Option<PathBuf>| file.clone().unwrap_or_default().display().to_string();
    let certificate_options = tls.is_on().then(|| {
        format!("--tls-ca {} --tls-cert {} --tls-key {}", shown(&tls.ca), shown(&tls.cert), shown(&tls.key))
    });
    AccessRules {
        tokens: closure.token_rule(settings, is_single),
        refuses_peers: is_exposed && is_single,
        has_key,
        is_closed,
        certificate_options,
    }
}

pub(super) fn gateway_options(settings: &Settings) -> GatewayOptions {
    let Settings { web, s3, limits, .. } = settings;
    let hosts = web.hosts.iter().flat_map(|hosts| hosts.0.clone());
    let webhooks = s3.webhooks.0.iter().map(|(name, url)| Webhook {
        name: name.clone(),
        url: url.clone(),
        token: s3.webhook_tokens.0.get(name).cloned(),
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a further group that no longer starts once it has received the users of a closed store.
    #[test]
    fn only_node_of_a_closed_group_accepts_the_other_groups() {
        let refuses = |has_ranges: bool, closure: &Closure| {
            let rules = access_rules(&Settings::default(), 1, has_ranges, closure);
            assert!(rules.is_closed);
            rules.refuses_peers
        };
        assert!(!refuses(true, &Closure::Recorded));
        assert!(refuses(false, &Closure::Recorded));
        assert!(refuses(true, &Closure::TokenFile));
    }
}
