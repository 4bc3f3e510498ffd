"""Trials of the rates and the processor time of one node."""

import json
import time
from collections.abc import Callable, Iterator
from statistics import median

from disk import drop_from_page_cache
from machines import ALL_FILES_MOVE, KvnodeMachines
from meter import cpu_seconds
from results import Result, Setup, at_least, at_most
from stage import store
from system import GIB, KIB, MIB, Failure, Requests
from table import text

DISK_BYTES_PER_SECOND = 50_000_000
STEP_SECONDS = 5
CACHED_ROUNDS = 7


class MachinesForPuts(KvnodeMachines):
    # On a smaller disk, the reserves and the unflushed log leave too few files that may move.
    data_disk_bytes = 3 * GIB


def limit_all(node: KvnodeMachines) -> None:
    for drive in node.disks[0]:
        node.limit(drive, DISK_BYTES_PER_SECOND)


def puts_on_slow_disks(setup: Setup) -> Iterator[Result]:
    """The node has default settings. The measurement begins when the data disk can take no more."""
    steps = max(1, round(5 * setup.scale))
    disk_bytes = GIB + steps * STEP_SECONDS * DISK_BYTES_PER_SECOND
    with MachinesForPuts(setup, 1, {}, [disk_bytes] * 4) as node:
        # Without S3, whose MD5 would be the limit on a small machine.
        node.key = None
        limit_all(node)
        store(node, "first", MIB, node.data_disk_bytes // MIB)

        def moved_bytes() -> int:
            return sum(drive.written_bytes() for drive in node.disks[0])

        before = moved_bytes()
        began = time.monotonic()
        rows = [node.generate(Requests("put", f"step{step}", MIB, 16, STEP_SECONDS)) for step in range(steps)]
        seconds = time.monotonic() - began
        moved_rate = (moved_bytes() - before) / 1e6 / seconds
        yield at_least(
            f"puts of 1 MiB for {seconds:.0f} s, MB/s", sum(row["ops"] for row in rows) * MIB / 1e6 / seconds, 160
        )
        yield at_least("writes of the value disks, MB/s", moved_rate, 160)
        yield Result(
            "puts in the slowest 5 s, MB/s", text(min(row["ops"] * MIB / 1e6 / row["seconds"] for row in rows))
        )
        yield Result("highest p99 of puts in 5 s, ms", text(max(row["p99_ms"] for row in rows)))
        node.generate(Requests("verify", "first", MIB, 8, ops_max=128))


def read_rate(setup: Setup, disks: int) -> tuple[float, float]:
    """Reads half of the values once each, in random order. Returns the MB/s of the clients, and those of the disks."""
    size = 512 * KIB
    keys = disks * setup.scaled_bytes(640) // size
    with KvnodeMachines(setup, 1, ALL_FILES_MOVE, [GIB + setup.scaled_bytes(1024)] * disks) as node:
        node.key = None
        store(node, "values", size, keys)
        node.move_all()
        limit_all(node)
        drop_from_page_cache(node)
        before = sum(drive.read_bytes() for drive in node.disks[0])
        row = node.generate(Requests("get", "values", size, 64, ops_max=keys // 2, keys=keys, order="shuffled"))
        read_bytes = sum(drive.read_bytes() for drive in node.disks[0]) - before
        return row["ops"] * size / 1e6 / row["seconds"], read_bytes / 1e6 / row["seconds"]


def reads_from_slow_disks(setup: Setup) -> Iterator[Result]:
    one, of_one_disk = read_rate(setup, 1)
    # A higher rate would show that a cache has served the reads.
    yield at_most("reads of 512 KiB from one disk, MB/s", one, 1.1 * DISK_BYTES_PER_SECOND / 1e6)
    four, of_four_disks = read_rate(setup, 4)
    yield Result("from four disks, MB/s", text(four))
    yield Result("MB/s that one disk has read; four disks", f"{text(of_one_disk)}; {text(of_four_disks)}")
    yield at_least("factor", four / one, 3.5)


def cached_gets(setup: Setup) -> Iterator[Result]:
    """A node with value disks and one without them take turns."""
    size = 64 * KIB
    keys = setup.scaled_bytes(128) // size

    def bench(node: KvnodeMachines, workload: str, *arguments: object) -> int:
        report = json.loads(node.call(*node.kvadmin("bench", "--workload", workload, "--clients", 16, *arguments)))
        if report["errors"]:
            raise Failure(f"kvadmin bench: {report}")
        return int(report["ops"])

    clients: dict[str, Callable[[KvnodeMachines], int]] = {
        "HTTP": lambda node: node.generate(Requests("get", "values", size, 16, setup.scale, keys=keys))["ops"],
        "Rust client": lambda node: bench(node, "read", "--keys", keys, "--seconds", f"{setup.scale * 1000:.0f}ms"),
    }
    with KvnodeMachines(setup, 1, ALL_FILES_MOVE, []) as local, KvnodeMachines(setup, 1, ALL_FILES_MOVE) as moved:
        for node in local, moved:
            node.key = None
            store(node, "values", size, keys)
            bench(node, "fill", "--value-size", size, "--ops", keys)
            node.move_all()
            for file in node.folder.glob("*/**/*"):
                if file.is_file():
                    file.read_bytes()
        for name, get in clients.items():
            times: dict[KvnodeMachines, list[float]] = {local: [], moved: []}
            for number in range(CACHED_ROUNDS):
                for node in (local, moved)[:: -1 if number % 2 else 1]:
                    before = cpu_seconds(node.pids())
                    gets = get(node)
                    times[node].append((cpu_seconds(node.pids()) - before) * 1e6 / gets)
            for place, node in ("data directory", local), ("value disk", moved):
                spread = f"{text(min(times[node]))} to {text(max(times[node]))}"
                yield Result(f"{name}, {place}, µs for each get", f"{text(median(times[node]))} ({spread})")
            yield at_most(f"{name}, factor", median(times[moved]) / median(times[local]), 1.3)
