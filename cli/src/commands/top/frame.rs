//! One screen of `top`.

use kv_api::admin::Problem;
use kv_api::overview::{
    DiskOverview, JobOverview, LoadHistory, MemberOverview, MoveOverview, Overview, part_title, short_size,
};

use crate::commands::disks;
use crate::output::{Align, TextTable, wrap};
use crate::views;

const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
/// Parts with a shade of their own, in the order of the bar. All others share [`OTHER`].
const SHADES: [(&str, char); 6] =
    [("live", '█'), ("versions", '▚'), ("past", '▓'), ("used", '▄'), ("new", '▒'), ("garbage", '░')];
const OTHER: char = '·';
/// Columns of a row of the load, besides its chart.
const BESIDE_CHART: usize = 35;

/// What a screen shows. A low terminal loses these from the end.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Shown {
    Essentials,
    HealthyMembers,
    Disks,
    Latencies,
    Traffic,
    Legend,
}

/// Returns at most `height` lines. Only a single word can be longer than `width`.
pub fn frame(overview: &Overview, width: usize, height: usize) -> Vec<String> {
    let choices = [Shown::Legend, Shown::Traffic, Shown::Latencies, Shown::Disks, Shown::HealthyMembers];
    let fitting =
        choices.into_iter().map(|shown| lines(overview, width, shown)).find(|lines| lines.len() <= height);
    fitting.unwrap_or_else(|| lines(overview, width, Shown::Essentials).into_iter().take(height).collect())
}

fn lines(overview: &Overview, width: usize, shown: Shown) -> Vec<String> {
    let Overview { at_ms, node_id, cluster_id, leader_id, problems, backups, value_disks, .. } = overview;
    let leader = leader_id.map_or("no leader".into(), |id| format!("node {id} leads"));
    let (cluster, time) = (cluster_id.get(..8).unwrap_or(cluster_id), views::seconds(at_ms / 1000));
    let group = overview.group.map(|group| format!(" of group {group}")).unwrap_or_default();
    let mut lines = wrap(&format!("node {node_id}{group}, cluster {cluster}, {leader}, {time}"), width, 2);
    for Problem { message, command, .. } in problems {
        lines.extend(wrap(&format!("! {message}"), width, 2));
        lines.extend(command.iter().flat_map(|command| command_lines(command, width)));
    }
    for backup in backups.iter().filter(|backup| backup.is_late || shown >= Shown::Traffic) {
        let mark = if backup.is_late { "! " } else { "" };
        lines.extend(wrap(&format!("{mark}{}", backup.summary), width, 2));
    }
    let has_problem =
        |member: &&MemberOverview| problems.iter().any(|problem| problem.node == Some(member.id));
    let members =
        overview.members.iter().filter(|member| shown >= Shown::HealthyMembers || has_problem(member));
    let mut storage = overview.disk.as_ref().map(|disk| disk_lines(disk, width, shown)).unwrap_or_default();
    storage.extend(overview.jobs.iter().flat_map(|job| wrap(&job_text(job, *at_ms), width, 2)));
    let (groups, members) = (group_lines(overview, width, shown), member_lines(members, *at_ms, width));
    // Twelve disks do not fit into a low terminal. The problems name those that need attention.
    let value_disks = value_disks.as_ref().filter(|_| shown >= Shown::Disks);
    let value_disks = value_disks.map(|listed| disks::disk_lines(listed, width)).unwrap_or_default();
    for block in [groups, members, load_lines(&overview.load, width, shown), storage, value_disks] {
        lines.extend((!block.is_empty()).then(String::new));
        lines.extend(block);
    }
    lines
}

/// Breaks a command so that a shell still reads it as one.
fn command_lines(command: &str, width: usize) -> Vec<String> {
    let (mut lines, mut line) = (Vec::new(), "  ".to_owned());
    for word in command.split_inclusive([' ', ',']) {
        if line.len() + word.len() >= width && !line.trim().is_empty() {
            // An indentation would end a list of addresses.
            let indent = if line.ends_with(',') { "" } else { "    " };
            lines.push(std::mem::replace(&mut line, indent.into()) + "\\");
        }
        line.push_str(word);
    }
    lines.push(line);
    lines
}

fn group_lines(overview: &Overview, width: usize, shown: Shown) -> Vec<String> {
    let groups =
        overview.groups.iter().filter(|group| shown >= Shown::HealthyMembers || group.state != "healthy");
    let rows: Vec<_> = groups.map(views::group_row).collect();
    let mut lines =
        if rows.is_empty() { Vec::new() } else { TextTable::lines(&views::GROUP_COLUMNS, rows, width) };
    for MoveOverview { source, target, phase, sent_bytes, .. } in &overview.moves {
        let text = format!("move from group {source} to {target}: {phase}, {} sent", short_size(*sent_bytes));
        lines.extend(wrap(&text, width, 2));
    }
    lines
}

fn member_lines<'a>(
    members: impl Iterator<Item = &'a MemberOverview>,
    at_ms: u64,
    width: usize,
) -> Vec<String> {
    let row = |member: &MemberOverview| {
        let figures = [
            member.lag_entries.filter(|_| member.role != "leader").map(|lag| lag.to_string()),
            member.disk_bytes.map(short_size),
            member.free_bytes.map(short_size),
            member.version.clone(),
            member.started_ms.map(|started| duration(at_ms.saturating_sub(started) as f64 * 1e3)),
        ];
        let names = [member.id.to_string(), member.addr.clone(), member.role.clone()];
        names.into_iter().chain(figures.map(|figure| figure.unwrap_or("-".into()))).collect()
    };
    let rows: Vec<Vec<String>> = members.map(row).collect();
    let names = ["NODE", "ADDRESS", "ROLE"].map(|name| (name, Align::Left));
    let figures = ["BEHIND", "USED", "FREE", "VERSION", "UP"].map(|name| (name, Align::Right));
    if rows.is_empty() { Vec::new() } else { TextTable::lines(&[&names[..], &figures].concat(), rows, width) }
}

/// Formats microseconds with two or three digits.
fn duration(micros: f64) -> String {
    let units = [(864e8, "d"), (36e8, "h"), (6e7, "min"), (1e6, "s"), (1e3, "ms")];
    let (length, unit) = units.into_iter().find(|(length, _)| micros >= *length).unwrap_or((1.0, "us"));
    format!("{} {unit}", number(micros / length))
}

fn number(value: f64) -> String {
    if value < 9.95 && value.fract() != 0.0 { format!("{value:.1}") } else { format!("{value:.0}") }
}

fn load_lines(load: &LoadHistory, width: usize, shown: Shown) -> Vec<String> {
    let samples = load.reads_per_s.len();
    if samples == 0 {
        return wrap("No load yet: the node has just started.", width, 2);
    }
    let columns = width.saturating_sub(BESIDE_CHART);
    let line = |name: &str, now: &str, chart: &str, highest: &str| match columns {
        0 => format!("{name:<10} {now:>9}"),
        _ => format!("{name:<10} {now:>12}  {chart:<columns$} {highest:>9}"),
    };
    let row = |name, values: Vec<Option<f64>>, text: fn(f64) -> String, height: fn(f64) -> f64| {
        let highest = |values: &[Option<f64>]| values.iter().flatten().copied().reduce(f64::max);
        let top = highest(&values).map_or(1.0, height).max(f64::MIN_POSITIVE);
        let bar = |value: f64| BARS.get((height(value) / top * 7.0).round() as usize).copied().unwrap_or('█');
        // Each column has the highest of its samples. The last one ends now.
        let steps = values.rchunks(samples.div_ceil(columns.max(1))).rev();
        let chart: String = steps.map(|step| highest(step).map_or(' ', bar)).collect();
        let text = |value: Option<f64>| value.map_or("-".into(), text);
        line(name, &text(values.last().copied().flatten()), &chart, &text(highest(&values)))
    };
    let rate =
        |name, values: &[f64], text| row(name, values.iter().copied().map(Some).collect(), text, |rate| rate);
    let latency = |values: &[Option<u64>]| {
        let values = values.iter().map(|micros| micros.map(|micros| micros as f64)).collect();
        (shown >= Shown::Latencies)
            .then(|| row("  99 %", values, duration, |micros| (micros / 100.0).ln_1p()))
    };
    let span = format!("LAST {}", duration((samples as u64 * load.step_ms) as f64 * 1e3).to_uppercase());
    let mut lines = vec![line("LOAD", "NOW", if span.len() <= columns { &span } else { "" }, "HIGHEST")];
    lines.push(rate("reads/s", &load.reads_per_s, number));
    lines.extend(latency(&load.read_p99_us));
    lines.push(rate("writes/s", &load.writes_per_s, number));
    lines.extend(latency(&load.write_p99_us));
    if shown >= Shown::Traffic {
        let size = |bytes: f64| short_size(bytes as u64);
        lines.push(rate("sent/s", &load.sent_bytes_per_s, size));
        lines.push(rate("received/s", &load.received_bytes_per_s, size));
    }
    lines
}

fn disk_lines(disk: &DiskOverview, width: usize, shown: Shown) -> Vec<String> {
    let (mut bar, mut legend, mut bytes) = (String::new(), Vec::new(), 0);
    let shaded = SHADES.map(|(part, shade)| (part, shade, disk.parts.get(part).copied().unwrap_or_default()));
    for (part, shade, part_bytes) in shaded.into_iter().chain([("other", OTHER, disk.bytes)]) {
        bytes = disk.bytes.min(bytes + part_bytes);
        let end = (bytes as f64 / disk.bytes.max(1) as f64 * width as f64).round() as usize;
        let columns = end.saturating_sub(bar.chars().count());
        bar.extend(std::iter::repeat_n(shade, columns));
        legend.extend((columns > 0).then(|| format!("{shade} {}", part_title(part))));
    }
    let mut lines = wrap(&disk.summary, width, 2);
    lines.push(bar);
    if shown >= Shown::Legend {
        lines.extend(wrap(&legend.join("  "), width, 0));
    }
    lines
}

fn job_text(JobOverview { kind, started_ms, done_bytes, total_bytes }: &JobOverview, at_ms: u64) -> String {
    let (done, total) = (*done_bytes as f64, (*total_bytes).max(1) as f64);
    let per_second = done * 1e3 / at_ms.saturating_sub(*started_ms).max(1) as f64;
    let left = (done > 0.0 && done < total).then(|| {
        format!(", {}/s, {} left", short_size(per_second as u64), duration((total - done) / per_second * 1e6))
    });
    let (percent, done, total) = (100.0 * done / total, short_size(*done_bytes), short_size(*total_bytes));
    format!("{kind}  {percent:.0} %  {done} of {total}{}", left.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a cluster whose last member is lost.
    fn overview(members: u64) -> Overview {
        let member = |id| MemberOverview {
            id,
            addr: format!("kvnode-{id}.kvnode.default.svc.cluster.local:7400"),
            role: "follower".into(),
            lag_entries: Some(123_456),
            disk_bytes: Some(999 << 30),
            version: Some("0.1.0".into()),
            started_ms: Some(0),
            ..MemberOverview::default()
        };
        let (rates, micros): (Vec<_>, Vec<_>) =
            (0..180).map(|n| (f64::from(n * n), (n % 9 > 0).then_some(n as u64 * 500))).unzip();
        let command = Some(
            "kvadmin cluster replace-node 3 3 127.0.0.1:28103 --endpoints 127.0.0.1:28101,127.0.0.1:28102"
                .into(),
        );
        let parts =
            ["live", "past", "used", "new", "garbage", "tables"].map(|part| (part.to_owned(), 1 << 30));
        Overview {
            at_ms: 1_700_000_000_000,
            problems: vec![
                Problem::new(Some(members), "replaced", "is refused".into()).with_command(command),
            ],
            members: (1..=members).map(member).collect(),
            load: LoadHistory {
                step_ms: 5000,
                reads_per_s: rates.clone(),
                sent_bytes_per_s: rates,
                read_p99_us: micros,
                ..LoadHistory::default()
            },
            disk: Some(DiskOverview::new(parts.into(), None)),
            jobs: vec![JobOverview { kind: "backup".into(), started_ms: 0, done_bytes: 5, total_bytes: 9 }],
            ..Overview::default()
        }
    }

    #[test]
    fn frame_fits_into_any_terminal() {
        for (members, width, height) in
            (1..=9).flat_map(|members| (53..130).map(move |width| (members, width, width / 3)))
        {
            let lines = frame(&overview(members), width, height);
            assert!(
                lines.len() <= height && lines.iter().all(|line| line.chars().count() <= width),
                "{width}: {lines:#?}"
            );
        }
        for size in 0..53 {
            assert!(
                frame(&overview(3), size, size).len() <= size
                    && frame(&Overview::default(), size, size).len() <= size
            );
        }
    }

    #[test]
    fn low_terminal_loses_details_first_and_problems_last() {
        let lost_at = |text: &str| {
            (0..60).rev().find(|height| !frame(&overview(3), 80, *height).concat().contains(text))
        };
        let heights = ["█ live", "sent/s", "99 %", "kvnode-1.", "kvnode-3.", "replace-node"].map(lost_at);
        assert!(heights.windows(2).all(|pair| pair[0] > pair[1]), "{heights:?}");
    }

    #[test]
    fn wrapped_command_can_be_pasted_into_a_shell() {
        let command = overview(1).problems.remove(0).command.unwrap();
        for width in 20..100 {
            let typed = command_lines(&command, width).join("\n").replace("\\\n", "");
            assert!(typed.split_whitespace().eq(command.split(' ')), "{typed}");
        }
    }
}
