"""Runs the loads on the systems in turn, within a time limit."""

import contextlib
import os
import subprocess
import tempfile
import time
from argparse import Namespace
from collections.abc import Iterator
from pathlib import Path

from lineup import LATE, Contender, contenders, failure, in_turn, stage_systems, start_early
from loads import LOADS, run_load
from stages import STAGES, StageRun
from syncs import count_syncs
from system import Folders, Row, System

# Time for the last load and for the cleanup.
RESERVE_SECONDS = 20


def run_system(system: System, loads: list[str], options: Namespace, deadline: float) -> Iterator[Row]:
    """Yields the results of one system. A failure is a result, too: the run goes on without attention."""
    if time.monotonic() > deadline:
        yield LATE
        return
    work = count_syncs if options.syncs else run_load
    try:
        system.open()
        yield {"note": system.notes[system.nodes]}
        for load in (load for load in loads if LOADS[load].suits(type(system))):
            try:
                for row in [LATE] if time.monotonic() > deadline else work(system, load, options):
                    yield {"load": load, **row}
            except Exception as error:
                yield {"load": load, **failure(system, error)}
    except Exception as error:
        yield failure(system, error)
    finally:
        system.close()


def compile_program(folder: Path, name: str, *modules: str) -> None:
    sources = [Path(__file__).with_name(f"{source}.c") for source in (name, *modules)]
    compiler = os.environ.get("CC", "cc")
    subprocess.run([compiler, "-O2", "-pthread", "-o", folder / name, *sources, "-lssl", "-lcrypto"], check=True)


@contextlib.contextmanager
def run_folders(options: Namespace) -> Iterator[Folders]:
    """Makes the folder of a run, with the programs in C."""
    with tempfile.TemporaryDirectory(prefix="objects-") as root:
        compile_program(Path(root), "load", "connection", "population", "signature", "upload")
        compile_program(Path(root), "disk")
        yield Folders(Path(root), options.programs, options.peers)


def run_round(
    lineup: list[Contender], nodes: int, loads: list[str], options: Namespace, deadline: float
) -> Iterator[Row]:
    """Yields the results of one round of the loads from memory. Each system starts empty."""
    systems = {
        name: kind(nodes, folders)
        for name, kind, folders in lineup
        if nodes in kind.notes and any(LOADS[load].suits(kind) for load in loads)
    }
    try:
        start_early(systems.values())
        for name, system in systems.items():
            for row in run_system(system, loads, options, deadline):
                yield {"system": name, "nodes": nodes, **row}
    finally:
        for system in systems.values():
            system.close()


def run_from_memory(folders: Folders, options: Namespace, deadline: float) -> Iterator[Row]:
    start, loads = time.monotonic(), [load for load in options.loads if load in LOADS]
    lineup = contenders(options.systems, folders, options)
    for number in range(options.rounds):
        is_slow = number > 0 and start + (time.monotonic() - start) / number * options.rounds > deadline
        if is_slow and "stream" in loads and len(loads) > 1:
            loads.remove("stream")
            yield {"note": f"no streams from round {number + 1} on, to end within --minutes"}
        for nodes in map(int, options.nodes):
            for row in run_round(in_turn(lineup, number), nodes, loads, options, deadline):
                yield {"round": number, **row}


def timed(part: str, rows: Iterator[Row]) -> Iterator[Row]:
    start = time.monotonic()
    yield from rows
    yield {"note": f"{part} took {time.monotonic() - start:.0f} s"}


def run_parts(folders: Folders, options: Namespace, deadline: float) -> Iterator[Row]:
    lineup = contenders(stage_systems(options.systems), folders, options)
    for stage in STAGES:
        if "1" in options.nodes and not stage.titles.keys().isdisjoint(options.loads):
            rows = StageRun(stage, lineup, folders, options).run(deadline)
            yield from timed(stage.name, ({"nodes": 1, **row} for row in rows))
    # These come last, because they can leave out their streams if the time is short.
    if not LOADS.keys().isdisjoint(options.loads):
        yield from timed("memory", run_from_memory(folders, options, deadline))


def run(options: Namespace) -> Iterator[Row]:
    """Yields all results."""
    start = time.monotonic()
    with run_folders(options) as folders:
        for row in run_parts(folders, options, start + options.minutes * 60 - RESERVE_SECONDS):
            yield row | {"at_s": round(time.monotonic() - start, 1)}
