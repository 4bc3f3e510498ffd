"""Prints results as tables in Markdown. The figures are medians of the rounds."""

import statistics
from collections.abc import Callable

from disk import PLAIN_READERS
from figures import PEERS, READ_PER_BYTE, WRITTEN_PER_BYTE, Results, Work, cost, counts_bytes, median, rate, ratio
from lineup import BEFORE
from loads import LOADS
from report_stages import DISK_LOADS, print_stages
from stages import STAGE_TITLES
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
    read_per_byte = median(runs, READ_PER_BYTE) or 0
    if work.load in DISK_LOADS:
        if read_per_byte < 0.95:
            remarks.append("partly from memory")
    elif work.op == "get" and read_per_byte > 0.05:
        remarks.append("read from disk")
    if first := first_read(runs):
        remarks.append(f"first read {text(first)} MB/s")
    figures = [
        *(statistics.median(row[name] for row in runs) for name in ("p50_ms", "p99_ms")),
        median(runs, cost),
        median(runs, lambda row: cost(row, "client_cpu_s")),
        median(runs, WRITTEN_PER_BYTE) if work.op in ("put", "mixed") else None,
        median(runs, READ_PER_BYTE) if work.op in ("get", "mixed") else None,
        *(statistics.median(row[name] for row in runs) for name in ("rss_mib", "anon_mib", "ops")),
    ]
    return [text(median(runs, rate)), f"{text(rates[0])}-{text(rates[-1])}", *map(text, figures), ", ".join(remarks)]


def print_details(results: Results) -> None:
    for work, systems in results.items():
        cpu = "CPU s/GiB" if counts_bytes(work.op, work.size) else "CPU ms/op"
        head = [
            "system",
            "nodes",
            work.unit(),
            "range",
            "p50 ms",
            "p99 ms",
            cpu,
            "client CPU",
            "written B/B",
            "read B/B",
        ]
        stores = sorted((key, runs) for key, runs in systems.items() if key[1] not in PLAIN_READERS)
        lines = [[name, str(nodes), *details(work, runs)] for (nodes, name), runs in stores]
        print_table(
            work.title() + (", from the disk" if work.load in DISK_LOADS else ""),
            [[*head, "RSS MiB", "anon MiB", "ops", ""], *lines],
        )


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


def print_builds(results: Results) -> None:
    lines = [["load", "system", "nodes", "before", "now", "ratio", "CPU, now / before"]]
    for work, systems in results.items():
        for (nodes, name), runs in sorted(systems.items()):
            if earlier := systems.get((nodes, name + BEFORE)):
                before, now = median(earlier, rate), median(runs, rate)
                figures = (before, now, ratio(now, before), ratio(median(runs, cost), median(earlier, cost)))
                source = " from the disk" if work.load in DISK_LOADS else ""
                lines.append([f"{work.title()}{source}, {work.unit()}", name, str(nodes), *map(text, figures)])
    print_table("The programs of --programs / those of --before:", lines)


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
    for row in sorted(measured, key=lambda row: ([*LOADS, *STAGE_TITLES].index(row["load"]), row["op"] != "put")):
        work = Work(row["load"], row["op"], row["size"], row["clients"])
        results.setdefault(work, {}).setdefault((row["nodes"], row["system"]), []).append(row)
    print_details(results)
    print_notes(rows)
    from_memory = {work: systems for work, systems in results.items() if work.load in LOADS}
    print_ratios(from_memory, "kvnode-s3", "S3")
    plain = {work: systems for work, systems in from_memory.items() if not LOADS[work.load].is_signed}
    print_ratios(plain, "kvnode", "HTTP")
    print_multiples(from_memory, "kvnode-s3", "kvnode")
    print_multiples(from_memory, "kvnode", "kvnode-native")
    print_stages(results)
    print_builds(results)
