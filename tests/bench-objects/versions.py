#!/usr/bin/env python3
"""Measures what versions cost on one node: overwrites beside MinIO, and reads of keys with a long history."""

import argparse
import contextlib
import signal
import statistics
import sys
from collections import defaultdict
from pathlib import Path
from typing import NamedTuple

from kvnode import KvnodeS3
from meter import measure, wait_until_idle
from objects import DIST
from peers import Minio
from rounds import run_folders
from system import KIB, MIB, Folders, Requests, Row, System
from table import print_table, text

# Length of the values, and number of keys.
OVERWRITES = {"4k": (4 * KIB, 12000), "64k": (64 * KIB, 5000), "1m": (MIB, 256), "16m": (16 * MIB, 32)}
HISTORY_KEYS = 200
HISTORY_VERSIONS = 1000
READS_PER_ROUND = 5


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


class History(NamedTuple):
    """Keys that were all written equally often. The names have one length, so the answers have one, too."""

    bucket: str
    folder: str
    writes: int
    versions: int


# An overwritten key is in the memtable and in a table until the next compaction, also without versions.
HISTORIES = (
    History("bench", "once", writes=1, versions=1),
    History("plain", "many", writes=HISTORY_VERSIONS, versions=1),
    History("bench", "many", writes=HISTORY_VERSIONS, versions=HISTORY_VERSIONS),
)


class KvnodeHistories(KvnodeVersions):
    """One node with the keys of all histories."""

    def write_histories(self) -> None:
        self.call(*self.kvadmin("put", "plain/", ""))
        # All histories end together, so that their newest versions are in the same memtable.
        for left in range(HISTORY_VERSIONS, 0, -1):
            for history in HISTORIES:
                if history.writes >= left:
                    self.prefix = f"/{history.bucket}/"
                    self.generate(Requests("put", history.folder, 2 * KIB, 16, ops_max=HISTORY_KEYS))

    def read(self, op: str, history: History) -> Row:
        self.prefix = f"/{history.bucket}/"
        return self.generate(Requests(op, history.folder, 2 * KIB, seconds=0.2, keys=HISTORY_KEYS))

    def list_request(self, name: str) -> tuple[str, str]:
        _, query = super().list_request(name)
        return self.prefix.rstrip("/"), query


def read_lines(system: KvnodeHistories, rounds: int) -> list[list[str]]:
    results: dict[tuple[str, History], list[Row]] = defaultdict(list)
    for op in ("list", "get"):
        for _ in range(READS_PER_ROUND * rounds):
            for history in HISTORIES:
                results[op, history].append(system.read(op, history))
    lines = [[op, str(of.writes), str(of.versions), *rate_cells(rows)] for (op, of), rows in results.items()]
    return [["request", "writes of each key", "versions", "requests/s", "range"], *lines]


def show_reads(folders: Folders, rounds: int) -> None:
    with contextlib.closing(KvnodeHistories(1, folders)) as system:
        system.open()
        system.write_histories()
        title = f"Reads of {HISTORY_KEYS} current objects by one client"
        print_table(f"{title}, right after the writes:", read_lines(system, rounds))
        system.call(*system.kvadmin("flush"))
        system.call(*system.kvadmin("compact"))
        wait_until_idle(system.pids())
        print_table(f"{title}, after a compaction:", read_lines(system, rounds))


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
