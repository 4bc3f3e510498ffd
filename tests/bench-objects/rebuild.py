#!/usr/bin/env python3
"""Measures how fast kvnode, MinIO and Garage fill the emptied disk of one node of three. See README.md."""

import argparse
import contextlib
import json
import os
import shutil
import signal
import statistics
import sys
import time
from pathlib import Path
from typing import ClassVar, NamedTuple

from kvnode import Kvnode
from meter import wait_until_idle
from objects import DIST, some_of
from peers import Garage, Minio
from rounds import run_folders
from system import HOST, KIB, MIB, Failure, Requests, System, program, sync_file_system, until
from table import print_table, text

SIZES = {"64k": 64 * KIB, "4m": 4 * MIB}
LOAD_BYTES = 64 * MIB
POLL_SECONDS = 0.25
REBUILD_SECONDS_MAX = 600


def file_bytes(folder: Path) -> int:
    total = 0
    for parent, _, names in os.walk(folder):
        # kvnode allocates this file at its start, before it gets any value.
        for name in set(names) - {"RESERVE"}:
            with contextlib.suppress(FileNotFoundError):
                total += Path(parent, name).stat().st_size
    return total


class Rebuilding(System):
    """A system of three nodes that can replace the disk of one."""

    def replace(self) -> Path:
        """Empties one node, starts it again, and gives the commands of the manual. Returns the folder of its values."""
        raise NotImplementedError

    def is_whole(self, held_bytes: int, stored_bytes: int) -> bool:
        """Returns true if the rebuild has ended. The node holds so many bytes, and the others `stored_bytes` each."""
        return held_bytes >= 0.99 * stored_bytes

    def other_folder(self) -> Path:
        """Returns the folder with the values of a node that stays."""
        raise NotImplementedError


class KvnodeRebuild(Kvnode, Rebuilding):
    # With a short log, the values come by a transfer, as those of a large store do.
    settings: ClassVar[dict[str, str]] = {
        "KVNODE_RAFT_SNAPSHOT_BYTES_PER_SECOND_MAX": "0",
        "KVNODE_RAFT_RETAINED_LOG_BYTES": "1MiB",
    }

    def node_id(self, port: int) -> int:
        return sorted(self.ports).index(port) + 1

    def other_folder(self) -> Path:
        return self.path(self.node_id(self.ports[-1]))

    def replace(self) -> Path:
        number = self.node_id(self.ports[0])
        self.kill(number - 1)
        shutil.rmtree(self.path(number))
        self.call(*self.kvadmin("cluster", "replace-node", number, number, f"{HOST}:{self.ports[0]}"))
        self.processes[number - 1] = self.launch(number - 1)
        return self.path(number)

    def is_whole(self, held_bytes: int, stored_bytes: int) -> bool:
        # Files of the log have unused space, so the sizes say little.
        with contextlib.suppress(Failure):
            return (
                held_bytes > stored_bytes / 2
                and not json.loads(self.call(*self.kvadmin("cluster", "health")))["problems"]
            )
        return False


class MinioRebuild(Minio, Rebuilding):
    # Healing does not wait for other requests.
    settings: ClassVar[dict[str, str]] = {"MINIO_HEAL_MAX_SLEEP": "1ms", "MINIO_HEAL_MAX_IO": "1000"}

    def other_folder(self) -> Path:
        return self.path(self.ports[0], "bench")

    def replace(self) -> Path:
        self.kill(2)
        shutil.rmtree(self.path(self.ports[2]))
        self.processes[2] = self.launch(2)
        return self.path(self.ports[2], "bench")


class GarageRebuild(Garage, Rebuilding):
    def other_folder(self) -> Path:
        return self.path(0, "data")

    def replace(self) -> Path:
        garage = (program("garage", self.folders.peers), "-c", self.path("2.toml"))
        self.kill(2)
        # The names of the blocks stay, which saves Garage some work.
        shutil.rmtree(self.path(2, "data"))
        self.path(2, "meta", "data_layout").unlink(missing_ok=True)
        self.processes[2] = self.launch(2)
        for setting in (("resync-tranquility", 0), ("resync-worker-count", 8)):
            until("worker set", self.call, *garage, "worker", "set", *setting)
        until("repair", self.call, *garage, "repair", "--yes", "blocks")
        return self.path(2, "data")


SYSTEMS: dict[str, type[Rebuilding]] = {"kvnode": KvnodeRebuild, "minio": MinioRebuild, "garage": GarageRebuild}


class Rebuild(NamedTuple):
    # Time from the start of the emptied node until it has its first MiB, and from then until the end.
    delay_seconds: float
    copy_seconds: float


def measure(system: Rebuilding, size: int, user_bytes: int) -> Rebuild:
    # In several calls, because each has a time limit.
    for start in range(0, user_bytes, LOAD_BYTES):
        keys = max(1, min(LOAD_BYTES, user_bytes - start) // size)
        if system.generate(Requests("put", f"values{start}", size, 16, ops_max=keys))["ops"] != keys:
            raise Failure("the values were not stored in time")
    wait_until_idle(system.pids())
    sync_file_system(system.folders.root)
    stored_bytes = file_bytes(system.other_folder())
    folder = system.replace()
    started = first_values = woken = time.monotonic()
    while not system.is_whole(held_bytes := file_bytes(folder), stored_bytes):
        counted = time.monotonic()
        if counted - started > REBUILD_SECONDS_MAX:
            raise Failure(f"the node has {held_bytes} of {stored_bytes} bytes after {REBUILD_SECONDS_MAX} s")
        if held_bytes < MIB:
            first_values = counted
        # Counting many files must not take the processor from the rebuild.
        time.sleep(max(POLL_SECONDS, 9 * (counted - woken)))
        woken = time.monotonic()
    return Rebuild(first_values - started, time.monotonic() - first_values)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--programs", type=Path, default=DIST, help="folder with kvnode and kvadmin; default: target/dist")
    add("--peers", type=Path, help="folder with minio and garage; default: PATH")
    add("--systems", type=some_of(SYSTEMS), default=",".join(SYSTEMS), help="default: %(default)s")
    add("--sizes", type=some_of(SIZES), default=",".join(SIZES), help="of the values; default: %(default)s")
    add("--mib", type=int, default=512, help="length of all values; default: %(default)s")
    add("--rounds", type=int, default=2, help="default: %(default)s")
    return parser.parse_args()


def main() -> None:
    options = parse_options()
    # An exit stops the servers, and deletes their data.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    results: dict[tuple[str, str], list[Rebuild]] = {}
    with run_folders(options) as folders:
        for number in range(options.rounds):
            for size in options.sizes:
                for name in options.systems[:: -1 if number % 2 else 1]:
                    with contextlib.closing(SYSTEMS[name](3, folders)) as system:
                        system.open()
                        rebuild = measure(system, SIZES[size], options.mib * MIB)
                    print(size, name, rebuild, file=sys.stderr)
                    results.setdefault((size, name), []).append(rebuild)
    lines = [["values", "system", "MB/s", "range", "seconds before the first value", "MB/s with these"]]
    for (size, name), rebuilds in results.items():
        rates = sorted(options.mib * MIB / 1e6 / rebuild.copy_seconds for rebuild in rebuilds)
        delay = statistics.median(rebuild.delay_seconds for rebuild in rebuilds)
        seconds = statistics.median(rebuild.delay_seconds + rebuild.copy_seconds for rebuild in rebuilds)
        spread = f"{text(rates[0])}-{text(rates[-1])}"
        overall = options.mib * MIB / 1e6 / seconds
        lines.append([size, name, text(statistics.median(rates)), spread, text(delay), text(overall)])
    print_table("User data that has its redundancy again:", lines)


if __name__ == "__main__":
    main()
