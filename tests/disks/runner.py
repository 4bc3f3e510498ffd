"""Runs trials, and prints each result beside its goal."""

import signal
import socket
import sys
import time
import traceback
from argparse import Namespace
from collections.abc import Callable, Iterator, Mapping

from results import Result, Setup
from rounds import run_folders
from table import print_table

Trial = Callable[[Setup], Iterator[Result]]


def has_outer_network() -> bool:
    return any(name.startswith(("en", "eth", "wl")) for _, name in socket.if_nameindex())


def results_of(trial: Trial, setup: Setup) -> Iterator[Result]:
    """A trial that cannot go on has a failed result, and the run continues."""
    try:
        yield from trial(setup)
    except Exception as error:
        traceback.print_exc()
        yield Result("end of the trial", repr(error)[:100], "is reached", holds=False)


def exit_once(number: int, _frame: object) -> None:
    """Exits, which stops the servers and unmounts their disks. No second signal interrupts that."""
    for ignored in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(ignored, signal.SIG_IGN)
    sys.exit(128 + number)


def run_trials(trials: Mapping[str, Trial], options: Namespace) -> int:
    """Runs the trials that `options.trials` names, and returns the exit code."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, exit_once)
    results: dict[str, list[Result]] = {name: [] for name in options.trials}
    with run_folders(options) as folders:
        for name in options.trials:
            began = time.monotonic()
            setup = Setup(folders, options.scale, options.out and options.out / name)
            for result in results_of(trials[name], setup):
                results[name].append(result)
                print(name, *filter(None, result.cells()), sep=" | ", file=sys.stderr)
            print(f"{name} took {time.monotonic() - began:.0f} s", file=sys.stderr)
    lines = [[name, *result.cells()] for name, own in results.items() for result in own]
    print_table(f"Results at scale {options.scale:g}:", [["trial", "figure", "result", "goal", "verdict"], *lines])
    return int(not all(result.holds for own in results.values() for result in own))
