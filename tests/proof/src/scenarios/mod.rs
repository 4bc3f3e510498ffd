//! Scenarios that broke other systems. The name of each function describes the bug of the other system.
//!
//! Each scenario lists the intentional bugs ([`crate::planted`]) that it must find. The numbers are those in
//! `docs/testing.md`; 21 to 25 and 27 are not used.

mod cold;
mod collect;
mod log;
mod manifest;
mod memory;
mod run;
mod state;

pub use cold::*;
pub use collect::*;
pub use log::*;
pub use manifest::*;
pub use memory::memory_grows_with_the_unpurged_log;
pub use state::*;

/// Scenario, and the bugs that it must find.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// Number in `docs/testing.md`.
    pub number: u32,
    /// Name of the function, which describes the bug of the other system.
    pub name: &'static str,
    /// Intentional bugs. With any of them, the scenario must fail.
    pub bugs: &'static [&'static str],
    /// Runs the scenario, and panics if it fails.
    pub run: fn(),
}

macro_rules! scenarios {
    ($($number:literal $name:ident [$($bug:literal),+ $(,)?])+) => {
        /// All scenarios.
        pub const ALL: &[Scenario] = &[
            $(Scenario { number: $number, name: stringify!($name), bugs: &[$($bug),+], run: $name }),+
        ];
    };
}

scenarios! {
    1 a_deleted_key_is_written_back_by_a_collection ["moved values written back"]
    2 a_collected_file_is_removed_under_its_readers ["collected files removed under their readers"]
    3 a_collected_file_is_removed_before_its_replacement_is_durable [
        "collected files removed too early",
        "moved values not synced",
        "name of a file of moved values not synced",
    ]
    4 a_table_points_to_values_that_are_not_durable ["flush ahead of the log"]
    5 a_collection_races_an_overwrite_and_wins ["moved values written back"]
    6 a_roll_without_a_sync_of_the_directory
        ["name of a segment not synced", "segment header not synced"]
    7 current_names_a_manifest_that_is_not_durable [
        "manifest not synced before CURRENT names it",
        "name of a manifest not synced before CURRENT",
        "CURRENT renamed before its content is synced",
        "name of CURRENT not synced",
    ]
    8 a_log_cut_at_a_bad_checksum_in_its_middle ["log cut at any bad checksum"]
    9 no_room_in_the_middle_of_a_change_set_and_a_retry ["change-set after a half-written one"]
    10 a_failed_sync_is_retried ["failed sync retried", "failed write acknowledged"]
    11 a_restart_after_a_failed_sync_reads_what_never_reached_the_disk
        ["old manifest continued after a torn end", "recovered end of the log read from the page cache"]
    12 a_vote_is_answered_before_it_is_durable
        ["vote acknowledged before it is durable", "callbacks before the sync", "group not synced"]
    13 an_append_is_acknowledged_before_its_sync ["callbacks before the sync", "group not synced"]
    14 a_vote_is_durable_but_the_truncation_after_it_is_not
        ["truncation not replayed", "truncation in a header not replayed"]
    15 replay_brings_back_entries_that_a_snapshot_covers ["floor of a snapshot not recorded"]
    16 a_purge_removes_files_that_are_still_named
        ["segment files removed before the manifest drops them"]
    17 a_crash_between_a_vote_and_a_snapshot ["vote not carried into the next segment"]
    18 a_snapshot_is_installed_by_half ["snapshot installed in two change-sets"]
    19 a_snapshot_leaves_the_old_membership ["membership of a snapshot not installed"]
    20 the_applied_position_is_ahead_of_what_is_applied
        ["position of a flush ahead of its table"]
    26 a_compressed_value_is_moved_without_its_codec ["codec of a moved value lost"]
    28 a_collection_fills_the_disk_that_it_is_to_free ["collections take the last room"]
    29 reported_disk_usage_lacks_obsolete_files ["files that are still read are not reported"]
    30 memory_grows_with_the_unpurged_log ["offsets of sealed segments kept"]
    31 a_local_file_is_removed_before_its_object_is_verified ["local file removed before its object is verified"]
    32 a_stub_is_not_durable_when_its_file_is_removed ["stub not synced"]
    33 an_object_is_deleted_under_a_reader ["object deleted under a reader"]
    34 a_hold_is_ignored ["hold ignored"]
    35 a_copy_deletes_the_objects_of_its_original ["copy deletes objects of its original"]
    36 the_manifest_is_read_before_the_listing ["manifest read before the listing"]
    37 the_gc_thread_waits_for_the_object_store ["GC thread waits for the store"]
}
