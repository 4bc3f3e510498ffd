//! The table of losses. Each cell loses something in one kind of store, and then does what kvnode or the manual advises.
//!
//! ```text
//! `Scene::build` -> a function of `causes` -> a function of `cures`, with commands from `advice` -> `Scene::check_end`
//! ```
//!
//! The rows are those of `docs/losses.md`. A new kind of file gets a row in both, and a new tier gets two columns.

mod advice;
mod causes;
mod cures;
mod rights;
mod scene;

use std::collections::BTreeSet;
use std::time::Instant;

use self::Schedule::{Always, Impossible, Long};
use self::advice::Advice;
use self::scene::{Scene, Tier};
use super::machines::Shape;
use super::{failure_of, in_parallel};

/// Selects rows, columns or cells, with commas: `manifest,3-cold,value/1-plain`.
const SELECTION: &str = "KV_LOSSES";

const COLUMNS: [(&str, Shape, Tier); 6] = [
    ("1-plain", Shape::Single, Tier::Plain),
    ("1-disks", Shape::Single, Tier::Disks),
    ("1-cold", Shape::Single, Tier::Cold),
    ("3-plain", Shape::Replicated, Tier::Plain),
    ("3-disks", Shape::Replicated, Tier::Disks),
    ("3-cold", Shape::Replicated, Tier::Cold),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Schedule {
    /// The cell is a part of each run of the tests.
    Always,
    /// Only `.ci/long` runs it.
    Long,
    Impossible(&'static str),
}

const NO_DISKS: Schedule = Impossible("the nodes have no value disks");
const NO_OBJECTS: Schedule = Impossible("no file leaves the data directory");
const ONE_NODE: Schedule = Impossible("with one node, this is the row `value`");

struct Row {
    name: &'static str,
    /// The first cell of this row in the manual.
    loss: &'static str,
    cause: fn(&mut Scene),
    /// The cure for one node, and that for three.
    cures: [fn(&mut Scene); 2],
    cells: [Schedule; COLUMNS.len()],
}

static TABLE: [Row; 12] = [
    Row {
        name: "value",
        loss: "Values in a damaged file",
        cause: causes::values,
        cures: [cures::mend_values, cures::scrub],
        cells: [Always, Long, Long, Long, Long, Long],
    },
    Row {
        name: "table-block",
        loss: "Keys in a damaged table",
        cause: causes::table_blocks,
        cures: [cures::repair_and_restore_keys, cures::scrub],
        cells: [Long, Long, Long, Long, Long, Long],
    },
    Row {
        name: "rights",
        loss: "Users or bucket settings in a damaged table",
        cause: causes::revocations,
        cures: [cures::repair_rights, cures::scrub],
        cells: [Always, Long, Long, Long, Long, Long],
    },
    Row {
        name: "manifest",
        loss: "The manifest or another file, so that the node exits with 6",
        cause: causes::manifest,
        cures: [cures::repair_directory, cures::replace_directory],
        cells: [Always, Long, Long, Long, Long, Long],
    },
    Row {
        name: "last-write",
        loss: "The last write before a crash",
        cause: causes::last_write,
        cures: [cures::give_up_last_write, cures::start_or_replace_directory],
        cells: [Long, Long, Long, Long, Long, Long],
    },
    Row {
        name: "value-disk",
        loss: "A value disk",
        cause: causes::value_disk,
        cures: [cures::give_up_disk, cures::replace_disk],
        cells: [NO_DISKS, Long, NO_DISKS, NO_DISKS, Long, NO_DISKS],
    },
    Row {
        name: "cold-object",
        loss: "A cold file",
        cause: causes::cold_object,
        cures: [cures::mend_values, cures::scrub],
        cells: [NO_OBJECTS, Long, Always, NO_OBJECTS, Long, Long],
    },
    Row {
        name: "data-disk",
        loss: "The disk with the data directory",
        cause: causes::data_disk,
        cures: [cures::restore_store, cures::replace_lost_directory],
        cells: [Long, Long, Long, Long, Long, Long],
    },
    Row {
        name: "node",
        loss: "A machine",
        cause: causes::node,
        cures: [cures::restore_store, cures::replace_machine],
        cells: [Long, Long, Long, Long, Long, Long],
    },
    Row {
        name: "value-everywhere",
        loss: "The same values on all nodes",
        cause: causes::values_everywhere,
        cures: [cures::mend_everywhere; 2],
        cells: [ONE_NODE, ONE_NODE, ONE_NODE, Long, Always, Long],
    },
    Row {
        name: "backup-file",
        loss: "A file of a backup",
        cause: causes::backup_file,
        cures: [cures::renew_backup; 2],
        cells: [Always, Long, Long, Long, Long, Long],
    },
    Row {
        name: "checkpoint-disk",
        loss: "A retired value disk that a checkpoint has used",
        cause: causes::checkpoint_disks,
        cures: [cures::repair_checkpoint; 2],
        cells: [NO_DISKS, Always, NO_DISKS, NO_DISKS, Long, NO_DISKS],
    },
];

/// Catches: a loss whose advice no test follows, or that the manual lacks.
#[test]
fn the_manual_has_the_same_losses() {
    let in_manual = Advice::for_losses();
    let in_manual = BTreeSet::from_iter(in_manual.keys().map(String::as_str));
    assert_eq!(in_manual, TABLE.iter().map(|row| row.loss).collect());
}

/// Catches: advice that fails, or that loses or publishes more than the loss has; exit code 0 while something is still lost.
#[test]
fn advice_cures_some_losses() {
    run_cells(&[Always]);
}

/// Catches: the same for each loss in each kind of store.
#[test]
#[ignore = "starts a store for each cell: `.ci/long` runs it"]
fn advice_cures_all_losses() {
    run_cells(&[Always, Long]);
}

/// Runs the cells that the variable selects, or else those with these schedules. Goes on after a failure.
fn run_cells(schedules: &[Schedule]) {
    let selection = std::env::var(SELECTION).ok();
    let mut cells = Vec::new();
    for row in &TABLE {
        for (schedule, (column, shape, tier)) in row.cells.into_iter().zip(COLUMNS) {
            let name = format!("{}/{column}", row.name);
            let is_named = |word: &str| [row.name, column, &name].contains(&word);
            let is_selected = selection.as_ref().map(|words| words.split(',').any(is_named));
            if let Impossible(why) = schedule {
                println!("{name} is impossible: {why}");
            } else if is_selected.unwrap_or(schedules.contains(&schedule)) {
                cells.push((name, row, shape, tier));
            }
        }
    }
    assert!(!cells.is_empty(), "{SELECTION} names no possible cell");
    let results =
        in_parallel(cells.into_iter(), |(name, row, shape, tier)| run_cell(&name, row, shape, tier));
    let failures = Vec::from_iter(results.into_iter().flatten());
    assert!(failures.is_empty(), "{} cells have failed:\n{}", failures.len(), failures.join("\n"));
}

/// Prints the result of a cell. Returns a summary if it has failed.
fn run_cell(name: &str, row: &Row, shape: Shape, tier: Tier) -> Option<String> {
    let begun = Instant::now();
    let [advice_alone, advice_in_cluster] = Advice::for_losses().remove(row.loss).unwrap();
    let [cure_alone, cure_in_cluster] = row.cures;
    let (advice, cure) = match shape {
        Shape::Replicated => (advice_in_cluster, cure_in_cluster),
        _ => (advice_alone, cure_alone),
    };
    // The scene outlives a panic. Otherwise each node would print its whole log.
    let mut scene = Scene::new(tier, advice);
    let journal = scene.world.journal.clone();
    let failure = failure_of(|| {
        scene.build(shape);
        journal.begin_step("loss");
        (row.cause)(&mut scene);
        journal.begin_step("cure");
        cure(&mut scene);
        journal.begin_step("end");
        scene.check_end();
    });
    let Some(failure) = failure else {
        println!("{name} has passed in {:.1?}", begun.elapsed());
        return None;
    };
    println!(
        "\n{name} has failed after these steps:\n{journal}\n{}\n{failure}\n\nrepeat it with: \
         {SELECTION}={name} cargo test -p kv-tests --test end_to_end product::losses\n",
        scene.world.site.machines.last_warnings(),
    );
    Some(format!("{name}: {failure:.300}"))
}
