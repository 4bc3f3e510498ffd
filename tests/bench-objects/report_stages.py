"""Prints the tables of reads from the disk, of the mixed load, and of TLS."""

import statistics
from collections.abc import Callable, Container
from typing import NamedTuple

from disk import PLAIN_READERS
from disk_reads import DISK_STAGES
from figures import PEERS, READ_PER_BYTE, WRITTEN_PER_BYTE, Figure, Results, median, per_byte, rate, ratio
from mixed import MIXED_STAGES
from system import Row
from table import print_table, text
from tls import Tls

DISK_LOADS = {load for stage in DISK_STAGES for load in stage.titles}
MIXED_LOADS = {load for stage in MIXED_STAGES for load in stage.titles}
PEER_NAMES = {"minio": "MinIO", "garage": "Garage", "seaweedfs": "SeaweedFS"}
RATE_HEAD = ["load", "kvnode", "range", "best peer", "its name", "ratio"]
BYTES_HEAD = ["read per byte", "written per byte"]


class Comparison(NamedTuple):
    """The rounds of one load: those of kvnode, of the best peer, and of the better plain program."""

    ours: list[Row]
    theirs: list[Row]
    plain: list[Row]

    def pair(self, figure: Figure) -> str:
        return " / ".join(f"{overall(runs, figure):.2f}" for runs in (self.ours, self.theirs) if runs)

    def rate_cells(self) -> list[str]:
        rates, ours, theirs = sorted(map(rate, self.ours)), median(self.ours, rate), median(self.theirs, rate)
        peer = (
            [text(theirs), PEER_NAMES[self.theirs[0]["system"]], f"{ratio(ours, theirs):.2f}"] if theirs else [""] * 3
        )
        return [text(ours), f"{text(rates[0])} to {text(rates[-1])}", *peer]

    def byte_cells(self) -> list[str]:
        return [self.pair(READ_PER_BYTE), self.pair(WRITTEN_PER_BYTE)]

    def limit_cells(self) -> list[str]:
        limit = median(self.plain, rate)
        share = ratio(median(self.ours, rate), limit)
        if share is None:
            return ["", ""]
        return [f"{text(limit)} ({PLAIN_READERS[self.plain[0]['system']]})", f"{share * 100:.0f} %"]

    def gc_cells(self) -> list[str]:
        return [f"{overall(self.ours, per_byte('gc_write_bytes', 'puts')):.2f}"]

    def resumption_cells(self) -> list[str]:
        return [self.pair(lambda row: row["resumed"] / row["ops"]) if "resumed" in self.ours[0] else ""]


def overall(runs: list[Row], figure: Figure) -> float:
    """Returns a share for all rounds together. GC works in bursts, which a median would miss."""
    return statistics.fmean(map(figure, runs), [row["ops"] for row in runs])


def fastest(systems: dict[tuple[int, str], list[Row]], names: Container[str]) -> list[Row]:
    candidates = (runs for (_, name), runs in systems.items() if name in names)
    return max(candidates, key=lambda runs: median(runs, rate) or 0, default=[])


def lines_of(results: Results, loads: Container[str], last_cells: Callable[[Comparison], list[str]]) -> list[list[str]]:
    lines = []
    for work, systems in results.items():
        if work.load in loads and (ours := systems.get((1, "kvnode-s3"))):
            row = Comparison(ours, fastest(systems, PEERS), fastest(systems, PLAIN_READERS))
            lines.append([f"{work.title()}, {work.unit()}", *row.rate_cells(), *row.byte_cells(), *last_cells(row)])
    return lines


def print_stages(results: Results) -> None:
    for title, loads, last_head, last_cells in (
        ("Reads from the disk", DISK_LOADS, ["disk limit", "share"], Comparison.limit_cells),
        ("Mixed load with GC", MIXED_LOADS, ["of it by GC"], Comparison.gc_cells),
        ("TLS", Tls.titles, ["share of resumed sessions"], Comparison.resumption_cells),
    ):
        lines = [[*RATE_HEAD, *BYTES_HEAD, *last_head], *lines_of(results, loads, last_cells)]
        print_table(f"{title}, over S3 on one node. Pairs are kvnode / best peer:", lines)
