"""Runs the loads on the systems in turn, within a time limit."""

import contextlib
import os
import subprocess
import tempfile
import time
from argparse import Namespace
from collections.abc import Iterator
from pathlib import Path

from kvnode import Kvnode, KvnodeNative, KvnodeS3
from loads import run_load
from peers import Garage, GarageNoSync, Minio, MinioNoMd5, Nginx, Seaweed
from syncs import count_syncs
from system import Folders, Row, System

SYSTEMS: dict[str, type[System]] = {
    "kvnode": Kvnode,
    "kvnode-s3": KvnodeS3,
    "kvnode-native": KvnodeNative,
    "minio": Minio,
    "garage": Garage,
    "seaweedfs": Seaweed,
    "nginx": Nginx,
    "minio-no-md5": MinioNoMd5,
    "garage-no-sync": GarageNoSync,
}
# Time for the last load and for the cleanup.
RESERVE_SECONDS = 20
LATE = {"error": "left out: --minutes is over"}


def run_system(system: System, loads: list[str], options: Namespace, deadline: float) -> Iterator[Row]:
    """Yields the results of one system. A failure is a result, too: the run goes on without attention."""
    if time.monotonic() > deadline:
        yield LATE
        return
    work = count_syncs if options.syncs else run_load
    try:
        system.open()
        yield {"note": system.notes[system.nodes]}
        for load in loads:
            try:
                for row in [LATE] if time.monotonic() > deadline else work(system, load, options):
                    yield {"load": load, **row}
            except Exception as error:
                yield {"load": load, "error": repr(error), "logs": system.log_tails()}
    except Exception as error:
        yield {"error": repr(error), "logs": system.log_tails()}
    finally:
        system.close()


def compile_program(folder: Path, name: str, *modules: str) -> None:
    sources = [Path(__file__).with_name(f"{source}.c") for source in (name, *modules)]
    compiler = os.environ.get("CC", "cc")
    subprocess.run([compiler, "-O2", "-pthread", "-o", folder / name, *sources, "-lssl", "-lcrypto"], check=True)


@contextlib.contextmanager
def run_folders(options: Namespace) -> Iterator[Folders]:
    """Makes the folder of a run, with the load generator."""
    with tempfile.TemporaryDirectory(prefix="objects-") as root:
        compile_program(Path(root), "load", "connection", "population")
        yield Folders(Path(root), options.programs, options.peers)


def run(options: Namespace) -> Iterator[Row]:
    """Yields all results."""
    start, loads = time.monotonic(), list(options.loads)
    deadline = start + options.minutes * 60 - RESERVE_SECONDS
    with run_folders(options) as folders:
        for number in range(options.rounds):
            is_slow = number > 0 and start + (time.monotonic() - start) / number * options.rounds > deadline
            if is_slow and "stream" in loads and len(loads) > 1:
                loads.remove("stream")
                yield {"note": f"no streams from round {number + 1} on, to end within --minutes"}
            for nodes in map(int, options.nodes):
                for name in options.systems[:: -1 if number % 2 else 1]:
                    if nodes in SYSTEMS[name].notes:
                        for row in run_system(SYSTEMS[name](nodes, folders), loads, options, deadline):
                            at_s = round(time.monotonic() - start, 1)
                            yield {"system": name, "nodes": nodes, "round": number, "at_s": at_s, **row}
