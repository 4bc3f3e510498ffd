"""Figures that the tables derive from results."""

import statistics
from collections.abc import Callable
from typing import NamedTuple

from system import GIB, LIST_KEYS, MIB, Row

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
        shift, unit = next(pair for pair in ((30, "GiB"), (20, "MiB"), (10, "KiB")) if self.size % (1 << pair[0]) == 0)
        return f"{self.op.upper()} {self.size >> shift} {unit}" + (", 1 client" if self.clients == 1 else "")

    def unit(self) -> str:
        return "MB/s" if self.size >= MIB else "/s"


# The rounds of each work, by number of nodes and system.
Results = dict[Work, dict[tuple[int, str], list[Row]]]


def rate(row: Row) -> float:
    return float(row["ops"] / row["seconds"] * (row["size"] / 1e6 if row["size"] >= MIB else 1))


def cost(row: Row, name: str = "cpu_s") -> float:
    """Returns seconds for each GiB of long values, or milliseconds for each call."""
    return float(row[name] / row["ops"] * (GIB / row["size"] if row["size"] >= MIB else 1e3))


def per_byte(name: str) -> Figure:
    return lambda row: row[name] / row["ops"] / row["size"]


def median(runs: list[Row], figure: Figure) -> float | None:
    return statistics.median(map(figure, runs)) if runs else None


def ratio(ours: float | None, other: float | None) -> float | None:
    return ours / other if ours is not None and other else None
