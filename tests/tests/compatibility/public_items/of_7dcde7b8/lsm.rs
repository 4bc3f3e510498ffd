//! Traits and fields of public items of `kv-lsm` in commit 7dcde7b8 that the earlier modules do not use.

has_traits!(kv_lsm::Bookmark: Clone + std::fmt::Debug + PartialEq + Eq);
has_traits!(kv_lsm::Durability: Clone + Copy + std::fmt::Debug + Default + PartialEq + Eq);
has_traits!(kv_lsm::Entries: std::iter::FusedIterator);
has_traits!(kv_lsm::Environment: Clone + std::fmt::Debug);
has_traits!(kv_lsm::Found: Clone + std::fmt::Debug + PartialEq + Eq);
has_traits!(kv_lsm::GcReport: Clone + std::fmt::Debug);
has_traits!(kv_lsm::GcRun: Clone + std::fmt::Debug + PartialEq + Eq);
has_traits!(kv_lsm::IterOptions: Clone + std::fmt::Debug + PartialEq + Eq + Default);
fn iter_options_fields(this: kv_lsm::IterOptions) { let _: kv_lsm::ScanRange = this.range; let _: usize = this.read_ahead; let _: u64 = this.read_ahead_bytes; let _: bool = this.fill_cache; }
has_traits!(kv_lsm::LevelStats: Clone + Copy + std::fmt::Debug + Default + PartialEq + Eq);
has_traits!(kv_lsm::Options: Clone + std::fmt::Debug);
has_traits!(kv_lsm::RangeSize: Clone + Copy + std::fmt::Debug + Default + PartialEq + Eq);
has_traits!(kv_lsm::ReadStats: Clone + Copy + std::fmt::Debug + Default + PartialEq + Eq);
has_traits!(kv_lsm::ScanItem: Clone + std::fmt::Debug + PartialEq + Eq);
has_traits!(kv_lsm::Snapshot: std::fmt::Debug);
has_traits!(kv_lsm::StallStats: Clone + Copy + std::fmt::Debug + Default + PartialEq + Eq);
has_traits!(kv_lsm::Stats: Clone + std::fmt::Debug + Default + PartialEq + Eq);
has_traits!(kv_lsm::TableError: std::fmt::Debug + std::error::Error + std::fmt::Display + From<std::io::Error>);
has_traits!(kv_lsm::ValueCacheStats: Clone + Copy + std::fmt::Debug + Default + PartialEq + Eq);
has_traits!(kv_lsm::Verification: Clone + Copy + std::fmt::Debug + Default + PartialEq + Eq);
has_traits!(kv_lsm::WriteStats: Clone + Copy + std::fmt::Debug + Default + PartialEq + Eq);
use kv_lsm::Seq as _;
