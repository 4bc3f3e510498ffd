"""Figures that the tables derive from results."""

import statistics
from collections.abc import Callable
from typing import NamedTuple

from loads import LOADS
from stages import STAGE_TITLES
from system import GIB, LIST_KEYS, MIB, Row
from table import size_text

PEERS = ("minio", "garage", "seaweedfs")

Figure = Callable[[Row], float]


class Work(NamedTuple):
    """One row of the tables."""

    load: str
    op: str
    size: int
    clients: int

    def title(self) -> str:
        if self.op == "list":
            return f"list of {LIST_KEYS:,} keys, 1 client"
        if self.load in STAGE_TITLES:
            # --stream-mib changes the length of the stream.
            return STAGE_TITLES[self.load].replace(size_text(GIB), size_text(self.size))
        if part := LOADS[self.load].part:
            return f"PUT {size_text(self.size)} in signed parts of {size_text(part)}"
        if LOADS[self.load].is_signed:
            return f"PUT {size_text(self.size)}, signed body"
        return f"{self.op.upper()} {size_text(self.size)}" + (", 1 client" if self.clients == 1 else "")

    def unit(self) -> str:
        return "MB/s" if counts_bytes(self.op, self.size) else "/s"


# The rounds of each work, by number of nodes and system.
Results = dict[Work, dict[tuple[int, str], list[Row]]]


def counts_bytes(op: str, size: int) -> bool:
    """Returns true if rate and cost refer to bytes, not to calls."""
    return size >= MIB and op != "mixed"


def rate(row: Row) -> float:
    return float(row["ops"] / row["seconds"] * (row["size"] / 1e6 if counts_bytes(row["op"], row["size"]) else 1))


def cost(row: Row, name: str = "cpu_s") -> float:
    """Returns seconds for each GiB of long values, or milliseconds for each call."""
    return float(row[name] / row["ops"] * (GIB / row["size"] if counts_bytes(row["op"], row["size"]) else 1e3))


def per_byte(name: str, calls: str = "ops") -> Figure:
    """Returns the counter `name` for each user byte. A mixed load names the calls that count: `gets` or `puts`."""
    return lambda row: row[name] / (row.get(calls) or row["ops"]) / row["size"]


READ_PER_BYTE = per_byte("disk_read_bytes", "gets")
WRITTEN_PER_BYTE = per_byte("disk_write_bytes", "puts")


def median(runs: list[Row], figure: Figure) -> float | None:
    return statistics.median(map(figure, runs)) if runs else None


def ratio(ours: float | None, other: float | None) -> float | None:
    return ours / other if ours is not None and other else None
