//! The counted figures of a large store, at a fraction of its size. `kv-proof scale` and `kv-proof slow-disk` measure all.

use std::path::Path;

use kv_proof::scale::{ScaleFigure, model, slow_disk, value_disks};
use kv_proof::world::shared;
use kv_vfs::MemVfs;

#[track_caller]
fn assert_goals(figures: &[ScaleFigure]) {
    let table: Vec<String> = figures.iter().map(ToString::to_string).collect();
    let counted = || figures.iter().filter(|figure| figure.is_counted());
    assert!(counted().count() >= 5 && counted().all(ScaleFigure::meets_goal), "\n{}", table.join("\n"));
}

/// Catches: a transfer or GC that reads in the order of the keys; a get that seeks to the header of a file, its
/// footer and the value.
#[test]
fn transfers_gc_and_gets_rarely_seek() {
    let mut figures = Vec::new();
    slow_disk::run(&shared(&MemVfs::new()), Path::new("/"), 2_000, &mut |figure| figures.push(figure))
        .unwrap();
    assert_goals(&figures);
}

/// Catches: a job whose cost depends on what is stored, and not on what has changed; a manifest that grows with the log.
#[test]
#[ignore = "runs the scale model: `.ci/long` runs it"]
fn jobs_cost_what_has_changed() {
    let mut figures = Vec::new();
    model::run(&shared(&MemVfs::new()), Path::new("/"), 1_000, &mut |figure| figures.push(figure)).unwrap();
    assert_goals(&figures);
}

/// Catches: an idle store that writes to its value disks, or collects or moves files again; a disk that gets most files.
#[test]
fn idle_value_disks_stay_idle() {
    let mut figures = Vec::new();
    value_disks::run(&shared(&MemVfs::new()), Path::new("/"), 1_200, &mut |figure| figures.push(figure))
        .unwrap();
    assert_goals(&figures);
}
