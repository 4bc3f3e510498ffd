"""Runs trials of value disks, and prints each result beside its goal. Exits with 0 if all goals hold."""

import argparse
import signal
import socket
import sys
import time
import traceback
from collections.abc import Callable, Iterator
from pathlib import Path

import capacity
import comparison
import losses
import speed
from objects import DIST, some_of
from results import Result, Setup
from rounds import run_folders
from table import print_table

TRIALS: dict[str, Callable[[Setup], Iterator[Result]]] = {
    "vanish": losses.disk_of_leader_vanishes,
    "hang": losses.disk_of_leader_hangs,
    "unmounted": losses.start_with_empty_mount_points,
    "lose-one": losses.one_disk_is_lost,
    "lose-three": losses.each_node_loses_a_disk,
    "lose-all-copies": losses.some_values_lose_all_copies,
    "kill-refill": losses.kills_during_refill,
    "kill-retire": losses.kills_during_retirement,
    "puts": speed.puts_on_slow_disks,
    "reads": speed.reads_from_slow_disks,
    "cached": speed.cached_gets,
    "sizes": capacity.disks_of_different_sizes,
    "fill-again": capacity.fill_delete_and_fill_again,
    "compare-kvnode": comparison.kvnode,
    "compare-minio": comparison.minio,
    "compare-garage": comparison.garage,
}
OF_PEERS = ("compare-minio", "compare-garage")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/disks/run", description=__doc__)
    add = parser.add_argument
    add("--programs", type=Path, default=DIST, help="folder with kvnode and kvadmin; default: target/dist")
    add("--peers", type=Path, help="folder with minio and garage; without it, their trials are no default")
    add("--trials", type=some_of(TRIALS), help=f"of {', '.join(TRIALS)}; default: all")
    add("--scale", type=float, default=1, help="factor for times and data; below 1, some goals are out of reach")
    add("--out", type=Path, help="folder for the logs of the servers")
    options = parser.parse_args()
    if [name for _, name in socket.if_nameindex() if name.startswith(("en", "eth", "wl"))]:
        parser.error("start the trials with tests/disks/run, which gives them a network of their own")
    options.trials = options.trials or [name for name in TRIALS if options.peers or name not in OF_PEERS]
    return options


def results_of(name: str, setup: Setup) -> Iterator[Result]:
    """A trial that cannot go on has a failed result, and the run continues."""
    try:
        yield from TRIALS[name](setup)
    except Exception as error:
        traceback.print_exc()
        yield Result("end of the trial", repr(error)[:100], "is reached", holds=False)


def exit_once(number: int, _frame: object) -> None:
    """Exits, which stops the servers and unmounts their disks. No second signal interrupts that."""
    for ignored in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(ignored, signal.SIG_IGN)
    sys.exit(128 + number)


def main() -> int:
    options = parse_options()
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, exit_once)
    results: dict[str, list[Result]] = {name: [] for name in options.trials}
    with run_folders(options) as folders:
        for name in options.trials:
            began = time.monotonic()
            for result in results_of(name, Setup(folders, options.scale, options.out and options.out / name)):
                results[name].append(result)
                print(name, *filter(None, result.cells()), sep=" | ", file=sys.stderr)
            print(f"{name} took {time.monotonic() - began:.0f} s", file=sys.stderr)
    lines = [[name, *result.cells()] for name, own in results.items() for result in own]
    print_table(f"Results at scale {options.scale:g}:", [["trial", "figure", "result", "goal", "verdict"], *lines])
    return int(not all(result.holds for own in results.values() for result in own))


if __name__ == "__main__":
    sys.exit(main())
