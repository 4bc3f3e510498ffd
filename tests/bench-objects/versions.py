#!/usr/bin/env python3
"""Measures what versions cost on one node: overwrites beside MinIO, and reads of keys with a long history."""

import argparse
import contextlib
import signal
import statistics
import sys
from collections import defaultdict
from pathlib import Path

from kvnode import KvnodeS3
from meter import measure
from objects import DIST
from peers import Minio
from report import print_table, text
from rounds import run_folders
from system import KIB, MIB, Folders, Requests, Row, System

# Length of the values, and number of keys.
OVERWRITES = {"4k": (4 * KIB, 12000), "64k": (64 * KIB, 5000), "1m": (MIB, 256), "16m": (16 * MIB, 32)}
HISTORY_KEYS = 200
HISTORY_VERSIONS = 1000


class KvnodeVersions(KvnodeS3):
    def start(self) -> None:
        super().start()
        self.call(*self.kvadmin("bucket", "set", "bench", "--keep-versions", "30d"))


class MinioVersions(Minio):
    def configure_bucket(self) -> None:
        self.put_bucket("versioning=", "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")


SYSTEMS: dict[str, type[System]] = {
    "kvnode": KvnodeS3,
    "kvnode with versions": KvnodeVersions,
    "minio with versions": MinioVersions,
}


def rate_cells(rows: list[Row]) -> list[str]:
    rates = sorted(row["ops"] / row["seconds"] for row in rows)
    return [text(statistics.median(rates)), f"{text(rates[0])}-{text(rates[-1])}"]


def show_overwrites(folders: Folders, rounds: int) -> None:
    results: dict[tuple[str, str], list[Row]] = {(load, name): [] for load in OVERWRITES for name in SYSTEMS}
    for number in range(rounds):
        for name in list(SYSTEMS)[:: -1 if number % 2 else 1]:
            with contextlib.closing(SYSTEMS[name](1, folders)) as system:
                system.open()
                for load, (size, keys) in OVERWRITES.items():
                    puts = Requests("put", load, size, 16, ops_max=keys)
                    system.generate(puts)
                    results[load, name].append(measure(system, puts))
    lines = [["values", "system", "puts/s", "range", "bytes written per byte"]]
    for (load, name), rows in results.items():
        written = statistics.median(row["disk_write_bytes"] / row["ops"] / row["size"] for row in rows)
        lines.append([load, name, *rate_cells(rows), f"{written:.3f}"])
    print_table("Overwrites over S3, 16 clients:", lines)


def show_reads(folders: Folders, rounds: int) -> None:
    results: dict[tuple[str, int], list[Row]] = defaultdict(list)
    with contextlib.closing(KvnodeVersions(1, folders)) as system:
        system.open()
        for versions in (1, HISTORY_VERSIONS):
            for _ in range(versions):
                system.generate(Requests("put", str(versions), 2 * KIB, 16, ops_max=HISTORY_KEYS))
        for _ in range(rounds):
            for op in ("get", "list"):
                for versions in (1, HISTORY_VERSIONS):
                    reads = Requests(op, str(versions), 2 * KIB, seconds=1, keys=HISTORY_KEYS)
                    results[op, versions].append(measure(system, reads))
    lines = [[op, str(versions), *rate_cells(rows)] for (op, versions), rows in results.items()]
    head = ["request", "versions of each key", "requests/s", "range"]
    print_table(f"Reads of {HISTORY_KEYS} current objects right after the writes, one client:", [head, *lines])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--programs", type=Path, default=DIST, help="folder with kvnode and kvadmin")
    parser.add_argument("--peers", type=Path, help="folder with minio; default: PATH")
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    options = parser.parse_args()
    # An exit stops the servers, and deletes their data.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with run_folders(options) as folders:
        show_overwrites(folders, options.rounds)
        show_reads(folders, options.rounds)


if __name__ == "__main__":
    main()
