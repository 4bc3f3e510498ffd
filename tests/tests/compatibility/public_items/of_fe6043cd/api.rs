//! Uses of the public items that `kv-api` had in commit fe6043cd, but not yet in 7dcde7b8.

fn cause_quota_reached_variant() { let _ = kv_api::Cause::QuotaReached; }
fn cause_group_detached_variant() { let _ = kv_api::Cause::GroupDetached; }
fn cause_keys_lost_variant() { let _ = kv_api::Cause::KeysLost; }
fn overview_group_overview_fields(this: kv_api::overview::GroupOverview) { let _: Option<u64> = this.keys; let _: Option<String> = this.page; }
fn overview_overview_fields(this: kv_api::overview::Overview) { let _: Option<u64> = this.keys; let _: bool = this.has_browser; }
