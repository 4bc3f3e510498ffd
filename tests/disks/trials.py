"""Runs trials of value disks, and prints each result beside its goal. Exits with 0 if all goals hold."""

import argparse
import sys
from pathlib import Path

import capacity
import comparison
import losses
import speed
from objects import DIST, some_of
from runner import Trial, has_outer_network, run_trials

TRIALS: dict[str, Trial] = {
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
    if has_outer_network():
        parser.error("start the trials with tests/disks/run, which gives them a network of their own")
    options.trials = options.trials or [name for name in TRIALS if options.peers or name not in OF_PEERS]
    return options


if __name__ == "__main__":
    sys.exit(run_trials(TRIALS, parse_options()))
