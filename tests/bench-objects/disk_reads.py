"""Reads from the disk: whole values, values in key order, and ranges."""

import statistics
import time
from argparse import Namespace
from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from disk import PLAIN_READERS, drop_from_page_cache, read_plainly, write_random_file
from meter import measure, wait_until_idle
from stage import FILL_CLIENTS, Stage, store
from system import GIB, KIB, MIB, Folders, Requests, Row, System, sync_file_system
from table import size_text

RANGE_BYTES = 64 * KIB
# Twice kvnode's cache of the newest log entries.
PADDING_MIB = 64
# A load ends after this multiple of its length, even if the drops have taken most of the time.
ELAPSED_FACTOR_MAX = 1.25
# Length of each run of the plain program, as a multiple of --seconds.
PLAIN_FACTOR = 0.3
SUMMED = ("ops", "seconds", "settle_s", "cpu_s", "client_cpu_s", "other_cpu_s")
SUMMED_BYTES = ("process_write_bytes", "disk_read_bytes", "disk_write_bytes")


class Reads(NamedTuple):
    """One load. It drops the store from the page cache, reads a batch, and repeats that."""

    clients: int
    # Bytes of the data set for each byte of a batch. In a large store, the neighbours of a random read are of no use.
    # A sparse batch keeps them useless here.
    sparseness: int
    order: str = "shuffled"
    range: int | None = None

    def title(self, size: int) -> str:
        subject = f"range of {size_text(self.range)} in {size_text(size)}" if self.range else size_text(size)
        order = " in key order" if self.order == "keys" else ""
        return f"GET {subject}{order}, {self.clients} client{'s' if self.clients > 1 else ''}"


class DiskReads(Stage):
    def __init__(self, name: str, size: int, keys: int, loads: dict[str, Reads]) -> None:
        self.name, self.size, self.keys, self.loads = name, size, keys, loads
        self.titles = {load: reads.title(size) for load, reads in loads.items()}

    def data_set(self, options: Namespace) -> Requests:
        """Returns the requests that verify the whole data set."""
        size = options.stream_mib * MIB if self.size == GIB else self.size
        keys = 1 if self.keys == 1 else max(1, int(self.keys * options.scale))
        return Requests("verify", self.name, size, min(FILL_CLIENTS, keys), ops_max=keys, keys=keys)

    def batch(self, load: str, options: Namespace) -> Requests:
        data, reads = self.data_set(options), self.loads[load]
        count = max(1, data.keys * data.size // reads.sparseness // (reads.range or data.size))
        return replace(data, op="get", clients=reads.clients, ops_max=count, order=reads.order, range=reads.range)

    def fill(self, system: System, options: Namespace) -> None:
        data = self.data_set(options)
        store(system, self.name, data.size, data.keys)
        # Pushes the data set out of the caches in which a server keeps its newest writes.
        store(system, "padding", MIB, PADDING_MIB)
        wait_until_idle(system.pids())
        sync_file_system(system.folders.root)

    def measure(self, system: System, load: str, options: Namespace) -> Row:
        batch = self.batch(load, options)
        end = time.monotonic() + ELAPSED_FACTOR_MAX * options.seconds
        batches: list[Row] = []
        left, position = options.seconds, 0
        # A much shorter batch would mostly measure the start of its clients.
        while not batches or (left > options.seconds / 10 and time.monotonic() < end):
            drop_from_page_cache(system)
            batches.append(measure(system, replace(batch, seconds=left, first=position)))
            left -= batches[-1]["seconds"]
            position += batches[-1]["ops"]
        return combined(batches) | {"size": batch.range or batch.size}

    def verify(self, system: System, options: Namespace) -> None:
        drop_from_page_cache(system)
        for load, reads in self.loads.items():
            if reads.range and load in options.loads:
                system.generate(replace(self.batch(load, options), op="verify"))
        system.generate(self.data_set(options))

    def limits(self, folders: Folders, load: str, options: Namespace) -> Iterator[Row]:
        batch, file = self.batch(load, options), self.plain_file(folders)
        if not file.exists():
            write_random_file(file, batch.keys * batch.size)
            sync_file_system(folders.root)
        work = {"size": batch.range or batch.size, "clients": batch.clients}
        for name, mode in PLAIN_READERS.items():
            length = {"batch": batch.ops_max, "seconds": options.seconds * PLAIN_FACTOR}
            figures = read_plainly(folders, file, mode=mode, order=batch.order, **work, **length)
            yield {"system": name, "op": "get", **work, **figures}


def combined(batches: list[Row]) -> Row:
    """Returns one result for all batches. Its latencies are medians of theirs."""
    sums = {name: round(sum(row[name] for row in batches), 4) for name in (*SUMMED, *SUMMED_BYTES)}
    medians = {name: round(statistics.median(row[name] for row in batches), 4) for name in ("p50_ms", "p99_ms")}
    peaks = {name: max(row[name] for row in batches) for name in ("anon_mib", "rss_mib")}
    return batches[0] | sums | medians | peaks | {"batches": len(batches)}


def shuffled(name: str, sparseness: int) -> dict[str, Reads]:
    return {f"{name}-{clients}": Reads(clients, sparseness) for clients in (1, 16, 64)}


def in_key_order(name: str) -> dict[str, Reads]:
    return {f"{name}-ordered-{clients}": Reads(clients, 1, "keys") for clients in (1, 16)}


RANGES = {f"disk-range-{clients}": Reads(clients, 64, range=RANGE_BYTES) for clients in (1, 16)}
DISK_STAGES = [
    DiskReads("disk-4k", 4 * KIB, 8000, shuffled("disk-4k", 8) | in_key_order("disk-4k")),
    DiskReads("disk-64k", 64 * KIB, 4000, shuffled("disk-64k", 8) | in_key_order("disk-64k")),
    DiskReads("disk-1m", MIB, 1024, shuffled("disk-1m", 4)),
    DiskReads("disk-16m", 16 * MIB, 64, shuffled("disk-16m", 1) | RANGES),
    DiskReads("disk-stream", GIB, 1, {"disk-stream": Reads(1, 1)}),
]
