//! Table of all planted bugs.

use super::Finder::{self, LongProof, Lsm, Node, Proof, Scenario, Simulated, Simulation};

const NODE_CRASHES: &str = "sweeps::crash::no_crash_of_a_node_loses_an_acknowledged_write";
const EMBEDDED_CRASHES: &str = "sweeps::crash::no_crash_of_an_embedded_database_loses_an_acknowledged_write";
const CORRUPTION: &str = "sweeps::corruption::damaged_files_cause_errors_and_never_wrong_values";
const DAMAGE: &str = "sweeps::damage::damage_never_becomes_a_wrong_answer";
const ERRORS: &str = "sweeps::errors::failing_file_operations_lose_no_acknowledged_write";
const FILL_CRASHES: &str = "transfer::staged::a_power_loss_during_the_fill_keeps_all_complete_batches";
const KEPT_POINTER: &str = "transfer::taken_pointers::pointer_in_the_memtable_survives_a_compaction_and_gc";
const DISK_CRASHES: &str = "disks::crash::no_crash_loses_an_object_or_a_hold";
const DISK_ERRORS: &str = "disks::faults::failed_write_or_sync_fails_only_its_disk";
const ADMISSIONS: &str = "identity::tests::decisions_match_the_recorded_ones_in_admit_txt";
const PARTS_LIVE: &str = "engine::long_values::parts_live_exactly_as_long_as_their_value";

/// Each bug, with the tests that must find it.
#[rustfmt::skip]
pub const BUGS: &[(&str, &[Finder])] = &[
    // The log.
    ("group not synced", &[Scenario(12), Scenario(13), LongProof(NODE_CRASHES)]),
    ("callbacks before the sync", &[Scenario(12), Scenario(13), LongProof(NODE_CRASHES)]),
    ("acknowledgement out of order", &[Proof(NODE_CRASHES)]),
    ("vote acknowledged before it is durable", &[Scenario(12), LongProof(NODE_CRASHES)]),
    ("vote not carried into the next segment", &[Scenario(17), LongProof(NODE_CRASHES)]),
    ("failed write acknowledged", &[Scenario(10)]),
    ("failed sync retried", &[Scenario(10), LongProof(ERRORS)]),
    ("segment header not synced", &[Scenario(6), LongProof(NODE_CRASHES)]),
    ("name of a segment not synced", &[Scenario(6), LongProof(NODE_CRASHES)]),
    ("name of the data directory not synced", &[Proof(NODE_CRASHES)]),
    ("recovered end of the log not synced", &[Proof(NODE_CRASHES)]),
    ("recovered end of the log read from the page cache", &[Scenario(11)]),
    ("log cut at any bad checksum", &[Scenario(8), LongProof(CORRUPTION)]),
    ("truncation not replayed", &[Scenario(14), LongProof(NODE_CRASHES)]),
    ("truncation in a header not replayed", &[Scenario(14), LongProof(NODE_CRASHES)]),
    ("offsets of sealed segments kept", &[Scenario(30)]),

    // The manifest.
    ("change-set not synced", &[Proof(NODE_CRASHES)]),
    ("change-set after a half-written one", &[Scenario(9)]),
    ("old manifest continued after a torn end", &[Scenario(11)]),
    ("manifest not synced before CURRENT names it", &[Scenario(7), LongProof(NODE_CRASHES)]),
    ("name of a manifest not synced before CURRENT", &[Scenario(7), LongProof(NODE_CRASHES)]),
    ("file renamed before its content is synced", &[Scenario(7), LongProof(NODE_CRASHES)]),
    ("name of a replaced file not synced", &[Scenario(7), LongProof(NODE_CRASHES)]),

    // Flushes, compactions, purges and snapshots.
    ("flush ahead of the log", &[Scenario(4), LongProof(NODE_CRASHES)]),
    ("position of a flush ahead of its table", &[Scenario(20), LongProof(NODE_CRASHES)]),
    ("flush ahead of its changes", &[Proof("changes::crashes::no_crash_loses_a_change")]),
    ("table not synced", &[Proof(NODE_CRASHES)]),
    ("name of a flushed table not synced", &[Proof(NODE_CRASHES)]),
    ("name of a compacted table not synced", &[Proof(NODE_CRASHES)]),
    ("inputs of a compaction removed too early", &[Proof(NODE_CRASHES)]),
    ("purge not recorded", &[Proof(NODE_CRASHES)]),
    ("segment files removed before the manifest drops them", &[Scenario(16), LongProof(NODE_CRASHES)]),
    ("file cut before its name is durable",
        &[Lsm("gc::sweep::a_file_with_the_name_of_a_segment_is_complete_after_a_power_loss")]),
    ("floor of a snapshot not recorded", &[Scenario(15), LongProof(NODE_CRASHES)]),
    ("membership of a snapshot not installed", &[Scenario(19), LongProof(NODE_CRASHES)]),
    ("snapshot installed in two change-sets", &[Scenario(18), LongProof(NODE_CRASHES)]),

    // GC, and the parts of long values.
    ("moved values not synced", &[Scenario(3), LongProof(EMBEDDED_CRASHES)]),
    ("name of a file of moved values not synced", &[Scenario(3), LongProof(EMBEDDED_CRASHES)]),
    ("collected files removed too early", &[Scenario(3), LongProof(EMBEDDED_CRASHES)]),
    ("collected files removed under their readers", &[Scenario(2)]),
    ("moved values written back", &[Scenario(1), Scenario(5)]),
    ("codec of a moved value lost", &[Scenario(26), LongProof(EMBEDDED_CRASHES)]),
    ("collections take the last room", &[Scenario(28)]),
    ("files that are still read are not reported", &[Scenario(29)]),
    ("taken pointer not listed", &[Proof(KEPT_POINTER)]),
    ("pointer taken from a replaced table", &[Proof("transfer::taken_pointers::lookup_is_repeated_if_a_compaction_overtakes_it")]),
    ("pointer of a shared part rewritten", &[Proof("transfer::taken_pointers::shared_part_keeps_its_pointer_while_it_is_shared")]),
    ("reference to a part left out", &[Lsm(PARTS_LIVE)]),
    ("keys of joined parts not deleted", &[Lsm(PARTS_LIVE)]),

    ("held file recycled", &[Lsm("gc::holds::a_backup_keeps_only_its_own_files")]),
    ("copy of another revision accepted", &[Lsm("compaction::healing::refill::another_revision_or_a_damaged_record_is_refused")]),
    ("cache of references misses a new table", &[Lsm("gc::worker::cached_references_include_those_of_new_tables")]),

    // Transfers.
    ("read sees a staged run", &[Proof("transfer::staged::reads_see_no_staged_value")]),
    ("GC ignores staged runs", &[Proof("transfer::staged::gc_moves_the_staged_values_that_the_sender_still_has")]),
    ("repair uses a staged run", &[Proof("transfer::staged::a_repair_ignores_the_runs")]),
    ("compaction during the pass of a transfer", &[Proof("transfer::staged::compactions_wait_for_the_last_pass")]),
    ("names of received files not synced", &[Proof(FILL_CRASHES)]),
    ("batch of a transfer in two change-sets", &[Proof(FILL_CRASHES)]),
    ("distrust not recorded", &[Proof("transfer::adoption::a_distrusted_store_adopts_only_what_it_has_received_since")]),
    ("adoption by the client revision", &[Proof("transfer::adoption::a_value_that_a_move_has_written_again_is_sent")]),
    ("adoption ignores the write time", &[Proof("transfer::adoption::a_value_with_another_write_time_is_sent")]),
    ("parts sent again after a touch", &[Proof("transfer::adoption::parts_are_reused_after_a_join_and_after_a_touch")]),
    ("hold on the log ends with the install", &[Node("raft::log_holds::tests::hold_follows_its_member_until_it_has_caught_up")]),
    ("member below the floor keeps the log", &[Node("raft::retention::tests::member_below_the_floor_keeps_no_log")]),

    // Cold files.
    ("local file removed before its object is verified", &[Scenario(31)]),
    ("stub not synced", &[Scenario(32)]),
    ("object deleted under a reader", &[Scenario(33)]),
    ("hold ignored", &[Scenario(34)]),
    ("copy deletes objects of its original", &[Scenario(35)]),
    ("manifest read before the listing", &[Scenario(36)]),
    ("GC thread waits for the store", &[Scenario(37)]),

    // The set of value disks.
    ("home created below an empty mount point", &[Lsm("disks::states::nothing_is_written_below_an_empty_mount_point")]),
    ("object renamed before its sync", &[Lsm(DISK_CRASHES)]),
    ("retirement deletes before it syncs", &[Lsm(DISK_CRASHES)]),
    ("hold on one disk only", &[Lsm("disks::holds::hold_outlives_all_disks_but_one")]),
    ("failed sync of an object retried", &[Lsm(DISK_ERRORS)]),
    ("failed sync of an object ends the process", &[Lsm(DISK_ERRORS)]),
    ("stalled disk blocks reads of another", &[Lsm("disks::stalls::hanging_disk_stalls_alone_and_returns")]),

    // Healing, restore and repair.
    ("healing does not flush first", &[Proof(DAMAGE)]),
    ("healing does not read cold files", &[Proof(DAMAGE)]),
    ("repair decides entries after a hole anew", &[Proof(DAMAGE)]),
    ("restore drops entries that it cannot decide", &[Proof(DAMAGE)]),

    // Raft, and log time.
    ("votes and truncations answered before they are durable",
        &[Simulation(1..=1, &["--bootstrap-twice"], "forgot its votes")]),
    ("lease outlives its leader", &[Simulation(1..=1, &["--cut-off-leader"], "outdated value")]),
    ("node 2 stores deletes instead of puts", &[Simulation(1..=1, &[], "different checksums")]),
    ("followers do not compare committed entries", &[Simulation(1..=6, &["--restore-copies"], "simulate: failed")]),
    ("log time follows the wall clock", &[Simulation(1..=1, &["--hold-lock"], "the lock of 60s is free")]),

    // Members and their data directories.
    ("bootstrap not confirmed before the first write",
        &[Simulation(1..=1, &["--first-member-misses-bootstrap"], "not all are recorded voters")]),
    ("any data directory counts", &[Node(ADMISSIONS)]),
    ("leader without the bootstrap is followed", &[Node(ADMISSIONS)]),
    ("clients learn a bootstrap before the first write",
        &[Simulation(2..=2, &["--bootstrap-twice"], "belongs to another cluster")]),
    ("snapshots count only from the own bootstrap",
        &[Simulation(1..=1, &["--lose-first-bootstrap"], "not all are recorded voters")]),
    ("node that ran alone grows without a bootstrap", &[Simulation(1..=1, &[], "nothing can be written")]),
    ("welcome without the bootstrap", &[Simulation(1..=1, &["--two-sites"], "another cluster than the named one")]),

    // Sessions.
    ("repeated write applied again",
        &[Simulation(1..=1, &["--lose-answers"], "NewLeader: the write took effect twice")]),
    ("sessions not flushed",
        &[Simulation(1..=1, &["--lose-answers"], "FlushAndBlackout: the write took effect twice")]),
    ("snapshot without sessions", &[Simulation(1..=4, &["--lose-answers"], "different sessions")]),
    ("expired session opened again",
        &[Simulation(1..=1, &["--lose-answers"], "TwoHours: the write took effect twice")]),

    // Ranges.
    ("ownership not flushed", &[Proof(NODE_CRASHES)]),
    ("accept before the release", &[Simulation(1..=1, &["--ranges"], "two owners")]),

    // Access.
    ("a repair sets no hold", &[Lsm("repair::hold::repair_keeps_all_rights_or_puts_the_store_on_hold")]),
    ("users shared only after the attach", &[Simulated("ranges::recovery::restored_group_never_accepts_a_removed_token")]),
    ("an anonymous write passes an unapplied closing",
        &[Simulated("access::no_write_without_a_token_follows_the_closing_in_the_log")]),

    // Watches.
    ("refused write reported as a change", &[Simulation(4..=4, &["--watch"], "changes that nobody made")]),
    ("changes kept over a snapshot", &[Simulation(2..=4, &["--watch"], "a watcher lacks")]),
    ("page claims too much", &[Simulation(4..=4, &["--watch"], "a watcher lacks")]),
    ("watch without a barrier", &[Simulation(1..=1, &["--watch"], "begins before a write")]),
];
