#!/usr/bin/env python3
"""Lets a lifecycle rule delete many objects at once, and measures puts and memory meanwhile. See README.md."""

import argparse
import contextlib
import os
import signal
import statistics
import sys
import time
from pathlib import Path

from kvnode import KvnodeS3
from meter import memory_kib
from objects import DIST
from rounds import run_folders
from system import KIB, Failure, Requests, Row
from table import print_table, text

FILL_OBJECTS = 100_000
SAMPLE_SECONDS = 2
SAMPLES_BEFORE = 8
SECONDS_MAX = 900
P99_FACTOR_MAX = 2


def sample(node: KvnodeS3) -> Row:
    puts = node.generate(Requests("put", f"kept{time.monotonic_ns()}", 4 * KIB, 4, seconds=SAMPLE_SECONDS))
    return puts | {"mib": memory_kib([node.processes[0].pid], "RssAnon") >> 10}


def p99(samples: list[Row]) -> float:
    return float(statistics.median(row["p99_ms"] for row in samples))


def measure(node: KvnodeS3, objects: int) -> bool:
    """Returns true if the p99 of puts stays within its goal."""
    for first in range(0, objects, FILL_OBJECTS):
        count = min(FILL_OBJECTS, objects - first)
        if node.generate(Requests("put", f"due{first}", 100, 64, ops_max=count))["ops"] != count:
            raise Failure("the objects were not stored in time")
    before = [sample(node) for _ in range(SAMPLES_BEFORE)]
    node.call(*node.kvadmin("bucket", "set", "bench", "--expire", "due*", "--days", 1, "--yes"))
    begun = time.monotonic()
    during = [sample(node)]
    # From the end, so that the scan passes no deleted keys.
    last_key = node.kvadmin("scan", "--prefix", "bench/due", "--keys-only", "--reverse", "--limit", 1, output="table")
    while "bench/due" in node.call(*last_key):
        if time.monotonic() - begun > SECONDS_MAX:
            raise Failure(f"some objects are left after {SECONDS_MAX} s")
        during.append(sample(node))
    lines = [["", "p99 of puts in ms, median", "highest", "peak memory in MiB"]]
    for name, rows in ("before", before), ("during", during):
        lines.append([name, text(p99(rows)), *(text(max(row[field] for row in rows)) for field in ("p99_ms", "mib"))])
    print_table(f"{objects} objects were deleted in {time.monotonic() - begun:.0f} s:", lines)
    return p99(during) <= P99_FACTOR_MAX * p99(before)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--programs", type=Path, default=DIST, help="folder with kvnode and kvadmin")
    parser.add_argument("--objects", type=int, default=1_000_000, help="default: %(default)s")
    options = parser.parse_args(namespace=argparse.Namespace(peers=None))
    # An exit stops the server, and deletes its data.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    os.environ["KVNODE_S3_LIFECYCLE_DAY_MS"] = "1000"
    with run_folders(options) as folders, contextlib.closing(KvnodeS3(1, folders)) as node:
        node.open()
        holds = measure(node, options.objects)
    sys.exit(0 if holds else 1)


if __name__ == "__main__":
    main()
