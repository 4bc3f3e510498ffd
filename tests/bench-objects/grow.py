#!/usr/bin/env python3
"""Fills a store over S3, adds two groups, and measures when puts fail. Needs root, for loop mounts. See README.md."""

import argparse
import contextlib
import hashlib
import itertools
import re
import signal
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from kvnode import KvnodeS3
from objects import DIST
from rounds import run_folders
from system import HOST, MIB, Failure, Folders, Requests, program, until

OBJECT_BYTES = 1_000_000
# 10 MB/s, and a new bucket each 50 MB.
STEP_OBJECTS, STEP_SECONDS, BUCKET_STEPS = 5, 0.5, 10
RESUME_SECONDS_MAX = 30
# Share of the store below which no put may fail, and that at which the third group is added.
GOAL, THIRD_GROUP_AT = 0.8, 0.78


class GrowingStore(KvnodeS3):
    """Groups of one node, each on a file system of its own."""

    def __init__(self, folders: Folders, disk_mib: int) -> None:
        super().__init__(1, folders)
        self.disk_mib = disk_mib
        self.mounts: list[Path] = []
        self.monitoring_ports: list[int] = []
        self.written_bytes = 0

    def start(self) -> None:
        self.ports = [self.start_group()]
        self.key = ("anonymous", "anonymous", "us-east-1")
        until("bucket", self.call, *self.kvadmin("put", "bench/", ""))

    def start_group(self) -> int:
        """Returns the port of its node."""
        mount = self.path(f"disk{len(self.mounts)}")
        image = mount.with_suffix(".img")
        mount.mkdir()
        self.call("mkfs.ext4", "-q", "-m", 0, "-O", "^has_journal", image, f"{self.disk_mib}M")
        self.call("mount", "-o", "loop", image, mount)
        self.mounts.append(mount)
        port = self.port()
        self.monitoring_ports.append(self.port())
        addresses = ("--listen", f"{HOST}:{port}", "--http", f"{HOST}:{self.monitoring_ports[-1]}")
        self.spawn(program("kvnode", self.folders.programs), "--data-dir", mount / "data", *addresses)
        until("start", self.page, self.monitoring_ports[-1], "/readyz")
        return port

    def add_group(self) -> None:
        port = self.start_group()
        self.call(*self.kvadmin("group", "add", len(self.mounts), f"{HOST}:{port}", "--spread"))

    def use(self) -> float | None:
        """Returns the share of the usable bytes that has been written; None until each group has reported them."""
        metrics = self.page(self.monitoring_ports[0], "/metrics")
        usable = [int(it) for it in re.findall(r"^kvnode_group_usable_bytes\S+ (\d+)", metrics, re.M)]
        return self.written_bytes / sum(usable) if len(usable) == len(self.mounts) else None

    def steps(self, is_ascending: bool) -> Iterator[bool]:
        """Writes for ever. Yields whether all puts of a step have succeeded."""
        due, buckets = time.monotonic(), set()
        for step in itertools.count():
            number = step // BUCKET_STEPS
            bucket = f"b{number:05}" if is_ascending else "b" + hashlib.sha256(b"%d" % number).hexdigest()[:8]
            self.prefix = f"/{bucket}/"
            try:
                if bucket not in buckets:
                    self.call(*self.kvadmin("put", f"{bucket}/", ""))
                    buckets.add(bucket)
                self.generate(Requests("put", f"s{step:06}", OBJECT_BYTES, STEP_OBJECTS, ops_max=STEP_OBJECTS))
            except Failure:
                yield False
            else:
                self.written_bytes += STEP_OBJECTS * OBJECT_BYTES
                yield True
            due = max(due + STEP_SECONDS, time.monotonic() - STEP_SECONDS)
            time.sleep(max(0, due - time.monotonic()))

    def close(self) -> None:
        for number in range(len(self.processes)):
            self.kill(number)
        while self.mounts:
            self.call("umount", self.mounts.pop())
        super().close()


def measure(store: GrowingStore, is_ascending: bool) -> bool:
    """Returns true if both goals hold."""
    steps = store.steps(is_ascending)
    while next(steps):
        pass
    added, last_failure, use = time.monotonic(), time.monotonic(), 0.0
    store.add_group()
    while time.monotonic() < added + RESUME_SECONDS_MAX:
        if not next(steps):
            last_failure = time.monotonic()
    print(f"the last put has failed {last_failure - added:.1f} s after the second group was added")
    begun, bytes_before = time.monotonic(), store.written_bytes
    while next(steps):
        use = store.use() or use
        if len(store.mounts) == 2 and use > THIRD_GROUP_AT:
            store.add_group()
            use = 0.0
    rate = (store.written_bytes - bytes_before) / 1e6 / (time.monotonic() - begun)
    of_disks = store.written_bytes / (len(store.mounts) * store.disk_mib * MIB)
    print(
        f"the next one fails with {len(store.mounts)} groups, at {use:.0%} of their usable bytes "
        f"({of_disks:.0%} of their disks), after {rate:.1f} MB/s"
    )
    return len(store.mounts) == 3 and use >= GOAL


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--programs", type=Path, default=DIST, help="folder with kvnode and kvadmin; default: target/dist")
    add("--mib", type=int, default=1024, help="size of each disk; default: %(default)s")
    add("--names", choices=("ascending", "random"), default="ascending", help="of the buckets; default: %(default)s")
    options = parser.parse_args(namespace=argparse.Namespace(peers=None))
    # An exit stops the servers, and deletes their data.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with run_folders(options) as folders, contextlib.closing(GrowingStore(folders, options.mib)) as store:
        store.open()
        holds = measure(store, options.names == "ascending")
    sys.exit(0 if holds else 1)


if __name__ == "__main__":
    main()
