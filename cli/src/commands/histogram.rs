//! `du --histogram`: numbers of values and keys by their length. Lists all keys, and reads no value.

use std::collections::BTreeMap;

use futures::TryStreamExt as _;
use kv_api::overview::short_size;
use kv_client::{Client, Scan};
use serde::Serialize;

use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Align, Output, TextTable};
use crate::progress::message;
use crate::{args, keys};

/// Length of the bar of the largest row, in characters.
const BAR_WIDTH: u64 = 24;

/// Lengths from one power of 2 to the next one. The threshold of separation divides its row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
struct SizeRow {
    from_bytes: u64,
    /// Exclusive.
    to_bytes: u64,
    count: u64,
    bytes: u64,
}

#[derive(Default)]
struct SizeHistogram {
    threshold: Option<u64>,
    rows: BTreeMap<u64, SizeRow>,
}

impl SizeHistogram {
    fn add(&mut self, bytes: u64) {
        let mut from_bytes = bytes.checked_ilog2().map_or(0, |exponent| 1 << exponent);
        let mut to_bytes = u64::saturating_mul(from_bytes, 2).max(1);
        match self.threshold {
            Some(threshold) if threshold <= bytes => from_bytes = from_bytes.max(threshold),
            Some(threshold) => to_bytes = to_bytes.min(threshold),
            None => {}
        }
        let row =
            self.rows.entry(from_bytes).or_insert(SizeRow { from_bytes, to_bytes, ..SizeRow::default() });
        row.count += 1;
        row.bytes += bytes;
    }

    fn print(&self, title: &'static str, out: &mut Output) -> Result<(), Failure> {
        let columns = [title, "COUNT", "SHARE", "SUM"].map(|name| (name, Align::Right));
        let mut table = TextTable::new(&[&columns[..], &[("", Align::Left)]].concat());
        let all: u64 = self.rows.values().map(|row| row.count).sum();
        let largest = self.rows.values().map(|row| row.count).max().unwrap_or(1);
        let line = |threshold| {
            let note = "threshold: from here on in the value log".into();
            vec![format!("--- {}", bound(threshold)), "---".into(), "---".into(), "---".into(), note]
        };
        let mut threshold = self.threshold;
        for SizeRow { from_bytes, to_bytes, count, bytes } in self.rows.values().copied() {
            if let Some(threshold) = threshold.take_if(|threshold| *threshold <= from_bytes) {
                table.row(out, line(threshold))?;
            }
            let cells = vec![
                format!("{} to < {}", bound(from_bytes), bound(to_bytes)),
                count.to_string(),
                format!("{:.1} %", 100.0 * count as f64 / all as f64),
                short_size(bytes),
                "#".repeat((count * BAR_WIDTH).div_ceil(largest) as usize),
            ];
            table.row(out, cells)?;
        }
        if let Some(threshold) = threshold {
            table.row(out, line(threshold))?;
        }
        table.end(out)
    }
}

/// Returns an exact size.
fn bound(bytes: u64) -> String {
    let units = [(30, "GiB"), (20, "MiB"), (10, "KiB")];
    let unit = units.into_iter().find(|(bits, _)| bytes > 0 && bytes.trailing_zeros() >= *bits);
    let (bits, name) = unit.unwrap_or((0, "B"));
    format!("{} {name}", bytes >> bits)
}

/// Runs the command.
///
/// # Errors
/// No node answers, or the user lacks the right.
pub async fn run(args: &args::Du, context: &mut Context) -> Result<Exit, Failure> {
    let prefix = args.prefix.as_ref().map_or(&[][..], |prefix| &prefix.0);
    let client = context.client()?;
    let threshold = match &context.stopped {
        Some(store) => {
            message(
                "note: a directory does not record its threshold; this one is an estimate from the newest tables",
            );
            Some(store.estimate_separation())
        }
        None => threshold_of_node(&client).await?,
    };
    let mut value_sizes = SizeHistogram { threshold, ..SizeHistogram::default() };
    let mut key_sizes = SizeHistogram::default();
    let mut items = std::pin::pin!(client.list(Scan::prefix(prefix.to_vec()).keys_only()));
    while let Some(item) = items.try_next().await? {
        value_sizes.add(item.value_bytes);
        key_sizes.add(item.key.len() as u64);
    }
    if key_sizes.rows.is_empty() {
        keys::refuse_wildcard(prefix)?;
    }
    let out = &mut context.out;
    if out.is_json() {
        out.json(&serde_json::json!({
            "separate_values_from_bytes": threshold,
            "values": Vec::from_iter(value_sizes.rows.values()),
            "keys": Vec::from_iter(key_sizes.rows.values()),
        }))?;
    } else if key_sizes.rows.is_empty() {
        message("no keys found");
    } else {
        value_sizes.print("VALUE SIZE", out)?;
        out.line("")?;
        key_sizes.print("KEY SIZE", out)?;
    }
    Ok(Exit::Ok)
}

async fn threshold_of_node(client: &Client) -> Result<Option<u64>, Failure> {
    let recount = false;
    Ok(client.admin().read_overview(recount).await?.separate_values_from_bytes)
}
