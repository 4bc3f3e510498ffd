"""Prints results as tables in Markdown. All figures are medians of the rounds."""

import statistics
from collections.abc import Callable

from figures import PEERS, Results, Work, cost, median, per_byte, rate, ratio
from loads import LOADS
from system import MIB, Row
from table import print_table, text

NODES = {1: "one node", 3: "three nodes"}
# Share of a core that other programs may use without a warning.
OTHER_CPU_MAX = 0.4


def first_read(runs: list[Row]) -> float | None:
    return median([row for row in runs if "first_read_s" in row], lambda row: row["size"] / 1e6 / row["first_read_s"])


def details(work: Work, runs: list[Row]) -> list[str]:
    rates, remarks = sorted(map(rate, runs)), []
    if (median(runs, lambda row: row["other_cpu_s"] / (row["seconds"] + row["settle_s"])) or 0) > OTHER_CPU_MAX:
        remarks.append("busy machine")
    if work.op == "get" and (median(runs, per_byte("disk_read_bytes")) or 0) > 0.05:
        remarks.append("read from disk")
    if first := first_read(runs):
        remarks.append(f"first read {text(first)} MB/s")
    figures = [
        *(statistics.median(row[name] for row in runs) for name in ("p50_ms", "p99_ms")),
        median(runs, cost),
        median(runs, lambda row: cost(row, "client_cpu_s")),
        median(runs, per_byte("disk_write_bytes")) if work.op == "put" else None,
        *(statistics.median(row[name] for row in runs) for name in ("rss_mib", "anon_mib", "ops")),
    ]
    return [text(median(runs, rate)), f"{text(rates[0])}-{text(rates[-1])}", *map(text, figures), ", ".join(remarks)]


def print_details(results: Results) -> None:
    for work, systems in results.items():
        cpu = "CPU s/GiB" if work.size >= MIB else "CPU ms/op"
        head = ["system", "nodes", work.unit(), "range", "p50 ms", "p99 ms", cpu, "client CPU", "disk B/B"]
        lines = [[name, str(nodes), *details(work, runs)] for (nodes, name), runs in sorted(systems.items())]
        print_table(work.title(), [[*head, "RSS MiB", "anon MiB", "ops", ""], *lines])


def print_ratios(results: Results, system: str, protocol: str) -> None:
    def cells(systems: dict[tuple[int, str], list[Row]], figure: Callable[[list[Row]], float | None]) -> list[str]:
        line = []
        for nodes in NODES:
            ours = figure(systems.get((nodes, system), []))
            best = max(filter(None, (figure(systems.get((nodes, peer), [])) for peer in PEERS)), default=None)
            line += [text(ours), text(best), text(ratio(ours, best))]
        return line

    lines = [["load", *(cell for name in NODES.values() for cell in (name, "best peer", "ratio"))]]
    for work, systems in results.items():
        lines.append([f"{work.title()}, {work.unit()}", *cells(systems, lambda runs: median(runs, rate))])
        if any(first := cells(systems, first_read)):
            lines.append(["the same, first read from the disk", *first])
    print_table(f"kvnode over {protocol} / the best of {', '.join(PEERS)}:", lines)


def print_multiples(results: Results, dear: str, cheap: str) -> None:
    lines = [["load", *(cell for name in NODES.values() for cell in (f"{dear}, {name}", cheap, "multiple"))]]
    for work, systems in results.items():
        line = []
        for nodes in NODES:
            more, less = (median(systems.get((nodes, name), []), cost) for name in (dear, cheap))
            line += [text(more), text(less), text(ratio(more, less))]
        if work.size >= MIB and any(line[2::3]):
            lines.append([work.title(), *line])
    print_table("Processor time of all nodes of kvnode, in seconds for each GiB:", lines)


def print_notes(rows: list[Row]) -> None:
    notes = set()
    for row in rows:
        subject = f"{row['system']}, {NODES[row['nodes']]}" if "system" in row else "all systems"
        if "note" in row:
            notes.add(f"- {subject}: {row['note']}")
        if "error" in row:
            notes.add(f"- {subject}: FAILED {row.get('load', 'start')}: {row['error']}")
        if "calls" in row:
            notes.add(f"- {subject}: syncs for each PUT {row['load']}: {row['by_process']} by process, {row['calls']}")
    print("", *sorted(notes), sep="\n")


def show(rows: list[Row]) -> None:
    results: Results = {}
    measured = [row for row in rows if "ops" in row]
    for row in sorted(measured, key=lambda row: (list(LOADS).index(row["load"]), row["op"] != "put")):
        work = Work(row["load"], row["op"], row["size"], row["clients"])
        results.setdefault(work, {}).setdefault((row["nodes"], row["system"]), []).append(row)
    print_details(results)
    print_notes(rows)
    print_ratios(results, "kvnode-s3", "S3")
    print_ratios(results, "kvnode", "HTTP")
    print_multiples(results, "kvnode-s3", "kvnode")
    print_multiples(results, "kvnode", "kvnode-native")
