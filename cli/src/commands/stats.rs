//! `stats`: storage statistics of a node: sizes, reads, writes, disk usage.

use kv_api::admin::KeptData;
use kv_api::overview::{DiskOverview, part_title, short_size};
use kv_api::stats::{Level, Stats, Waits};
use serde::Serialize;

use super::node::on_nodes;
use super::reclaim;
use crate::args;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Align, Output, TextTable};

/// Runs the command.
///
/// # Errors
/// No node answers.
pub async fn run(args: &args::Stats, nodes: args::Nodes, context: &mut Context) -> Result<Exit, Failure> {
    on_nodes(nodes, context, async |_, context: &mut Context| show(args, nodes, context).await).await
}

async fn show(args: &args::Stats, nodes: args::Nodes, context: &mut Context) -> Result<Exit, Failure> {
    let (id, node) = context.chosen_node().await?;
    let stats = node.stats().await?;
    let kept = node.kept_data().await?;
    let recount = true;
    let disk_use = node.read_overview(recount).await?.disk;
    if context.out.is_json() {
        context.out.json(&StatsJson { stats: &stats, kept: &kept, disk_use: disk_use.as_ref() })?;
        return Ok(Exit::Ok);
    }
    if nodes.all_nodes {
        context.out.line(&format!("node {id}"))?;
    }
    if let Some(disk) = &disk_use {
        context.out.text(&format!("{}\n", disk.summary))?;
        parts(disk, stats.segments.held_bytes, &mut context.out)?;
        context.out.text("Sizes are after compression; `kvadmin du` counts values before it.")?;
        if let Some(advice) = reclaim::advice(disk) {
            context.out.text(&advice)?;
        }
        context.out.line("")?;
    }
    levels(&stats.levels, &mut context.out)?;
    context.out.line("")?;
    figures(&stats, args.all, &mut context.out)?;
    if !kept.is_empty() {
        context.out.line("")?;
        kept_data(&kept, &mut context.out)?;
    }
    if args.all && !stats.stalls.waits.is_empty() {
        context.out.line("")?;
        waits(&stats.stalls.waits, &mut context.out)?;
    }
    if nodes.all_nodes {
        context.out.line("")?;
    }
    Ok(Exit::Ok)
}

/// The statistics, and what the node keeps for others.
#[derive(Serialize)]
struct StatsJson<'a> {
    #[serde(flatten)]
    stats: &'a Stats,
    kept: &'a [KeptData],
    disk_use: Option<&'a DiskOverview>,
}

/// `held_bytes`: size of the obsolete files that readers keep. They count as recycled files.
fn parts(disk: &DiskOverview, held_bytes: u64, out: &mut Output) -> Result<(), Failure> {
    let mut table =
        TextTable::new(&[("PART", Align::Left), ("SIZE", Align::Right), ("TO FREE IT", Align::Left)]);
    let mut parts: Vec<_> = disk.parts.iter().collect();
    parts.sort_by_key(|(_, bytes)| std::cmp::Reverse(**bytes));
    for (part, bytes) in parts {
        let remedy = match (part.as_str(), &disk.keep) {
            ("live", _) => "delete keys: see kvadmin du, kvadmin uploads".into(),
            ("versions", _) => "kvadmin bucket prune: see kvadmin du".into(),
            ("past", Some(keep)) => format!("lower {keep}"),
            ("recycled", _) if held_bytes > 0 => "end the readers that KEPT FOR lists".into(),
            ("cold cache", _) => "lower cold.cache_bytes".into(),
            ("history", _) => "lower engine.manifest_history_days".into(),
            ("changes", _) => "lower engine.change_log_bytes".into(),
            ("foreign", _) => "move them away: kvadmin manifest check names them".into(),
            ("garbage" | "new" | "followers" | "recycled", _) => "kvadmin reclaim".into(),
            _ => String::new(),
        };
        table.row(out, vec![part_title(part).to_owned(), short_size(*bytes), remedy])?;
    }
    table.row(
        out,
        vec!["(free on the disk)".into(), disk.free_bytes.map_or("-".into(), short_size), String::new()],
    )?;
    table.end(out)
}

fn kept_data(kept: &[KeptData], out: &mut Output) -> Result<(), Failure> {
    let mut table =
        TextTable::new(&[("KEPT FOR", Align::Left), ("NUMBER", Align::Right), ("SIZE", Align::Right)]);
    for KeptData { kept_for, count, bytes, .. } in kept {
        let size = bytes.map_or_else(|| "-".into(), short_size);
        table.row(out, vec![kept_for.clone(), count.to_string(), size])?;
    }
    table.end(out)
}

fn levels(levels: &[Level], out: &mut Output) -> Result<(), Failure> {
    let columns = ["LEVEL", "TABLES", "SIZE", "VERSIONS", "TOMBSTONES", "VALUES", "VALUE SIZE"];
    let mut table = TextTable::new(&columns.map(|name| (name, Align::Right)));
    for level in levels {
        let Level { level, tables, bytes, entries, tombstones, values, value_bytes, .. } = level;
        let size = |bytes: &u64| short_size(*bytes);
        let cells = vec![
            level.to_string(),
            tables.to_string(),
            size(bytes),
            entries.to_string(),
            tombstones.to_string(),
            values.to_string(),
            size(value_bytes),
        ];
        table.row(out, cells)?;
    }
    table.end(out)
}

fn figures(stats: &Stats, all: bool, out: &mut Output) -> Result<(), Failure> {
    let mut table = TextTable::new(&[("FIGURE", Align::Left), ("VALUE", Align::Right)]);
    for (_, name, value) in rows(stats).into_iter().filter(|(detail, ..)| all || *detail == Detail::Main) {
        table.row(out, vec![name.to_owned(), value])?;
    }
    table.end(out)
}

fn waits(waits: &[Waits], out: &mut Output) -> Result<(), Failure> {
    let columns = ["WAIT BELOW, MICROSECONDS", "WRITES"].map(|name| (name, Align::Right));
    let mut table = TextTable::new(&columns);
    for Waits { below_micros, count, .. } in waits {
        table.row(out, vec![below_micros.to_string(), count.to_string()])?;
    }
    table.end(out)
}

/// Detail of a figure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Detail {
    /// Shown always.
    Main,
    /// Shown with `--all`.
    Further,
}

/// Returns all figures, grouped by part of the store.
fn rows(stats: &Stats) -> Vec<(Detail, &'static str, String)> {
    use Detail::{Further, Main};
    let Stats { node_id, memory, segments, disk, written, reads, stalls, .. } = stats;
    let Stats { block_cache: blocks, value_cache: values, flushes, compactions, gc, .. } = stats;
    let number = |detail, name, number: u64| (detail, name, number.to_string());
    let size = |detail, name, bytes: u64| (detail, name, short_size(bytes));
    // The log is preallocated, so an almost empty store has a high ratio, which says nothing.
    let space = disk.amplification.filter(|ratio| *ratio < 10.0 || disk.needed_bytes >= 1 << 20);
    vec![
        number(Main, "node", *node_id),
        size(Further, "memtables", memory.memtable_bytes),
        number(Further, "memtables that wait for a flush", memory.memtables_waiting),
        size(Further, "log not in tables yet", memory.unflushed_bytes),
        size(Further, "log not synced yet", memory.waiting_bytes),
        number(Further, "open snapshots", memory.snapshots),
        number(Further, "number of segments", segments.count),
        size(Further, "segments", segments.bytes),
        size(Further, "segments, in use by tables", segments.live_bytes),
        size(Further, "segments, not in use by tables", segments.garbage_bytes),
        number(Further, "number of recycled segment files", segments.recycled_files),
        size(Further, "recycled segment files", segments.recycled_bytes),
        size(Further, "obsolete files still read", segments.held_bytes),
        size(Further, "disk usage", disk.bytes),
        size(Further, "disk usage before a compaction, at least", disk.needed_bytes),
        (Main, "space amplification, at least", ratio(space)),
        size(Further, "written by users", written.user_bytes),
        size(Further, "written to segments", written.segment_bytes),
        size(Further, "... of these by value GC", written.gc_bytes),
        size(Further, "written to tables", written.table_bytes),
        size(Further, "written to other files", written.other_bytes),
        (Main, "write amplification", ratio(written.amplification)),
        number(Further, "keys read by gets", reads.gets),
        number(Further, "blocks read for gets", reads.blocks),
        number(Further, "values read for gets", reads.values),
        (Main, "read amplification", ratio(reads.amplification)),
        number(Main, "block cache, hits", blocks.hits),
        number(Main, "block cache, misses", blocks.misses),
        size(Further, "block cache", blocks.bytes),
        size(Further, "block cache, limit", blocks.bytes_max),
        number(Further, "table blocks read (gets, scans, compactions)", blocks.blocks_read),
        size(Further, "read for blocks", blocks.bytes_read),
        number(Further, "open tables", blocks.open_files),
        number(Further, "tables opened", blocks.files_opened),
        number(Further, "value cache, hits", values.hits),
        number(Further, "value cache, misses", values.misses),
        number(Further, "value cache, values", values.values),
        size(Further, "value cache", values.bytes),
        size(Further, "value cache, limit", values.bytes_max),
        number(Main, "writes throttled", stalls.slowed),
        number(Further, "... of these for value GC", stalls.slowed_for_space),
        number(Main, "writes stopped", stalls.stopped),
        number(Further, "write stalls, us", stalls.micros_sum),
        number(Further, "... of these for value GC, us", stalls.space_micros_sum),
        number(Further, "longest write stall, us", stalls.micros_max),
        number(Further, "flushes", flushes.done),
        number(Further, "flushes running", flushes.running.into()),
        number(Further, "compactions running", compactions.running),
        number(Further, "compactions running, highest so far", compactions.running_max),
        number(Further, "merges", compactions.merges),
        number(Further, "tables moved to another level", compactions.moves),
        size(Further, "merges, read", compactions.read_bytes),
        size(Further, "merges, written", compactions.written_bytes),
        number(Further, "value GC, jobs", gc.runs),
        number(Further, "value GC, files made obsolete", gc.files),
        number(Further, "value GC, values copied", gc.values),
        size(Further, "value GC, read", gc.read_bytes),
        // Less the new files, as `vlog gc` counts it.
        size(Main, "value GC, freed", gc.freed_bytes.saturating_sub(gc.written_bytes)),
    ]
}

fn ratio(ratio: Option<f64>) -> String {
    ratio.map_or_else(|| "-".into(), |ratio| format!("{ratio:.2}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a figure that only the text or only the JSON has.
    #[test]
    fn the_text_has_every_number_of_the_json() {
        let json = serde_json::to_value(Stats::default()).expect("JSON");
        let fields = json.as_object().expect("an object").iter();
        let groups = fields.filter(|(name, _)| *name != "levels").map(|(_, group)| match group.as_object() {
            Some(group) => group.iter().filter(|(name, _)| *name != "waits").count(),
            None => 1,
        });
        // The JSON has the bytes written by value GC in two groups, the text has them once.
        assert_eq!(rows(&Stats::default()).len(), groups.sum::<usize>() - 1);
        let levels = serde_json::to_value(Level::default()).expect("JSON");
        assert_eq!(levels.as_object().expect("an object").len(), 7, "as many as columns");
    }

    #[test]
    fn a_ratio_of_nothing_is_a_dash() {
        assert_eq!([ratio(None), ratio(Some(1.0)), ratio(Some(2.345))], ["-", "1.00", "2.35"]);
    }
}
