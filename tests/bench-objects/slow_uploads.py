#!/usr/bin/env python3
"""Measures fast uploads beside many slow ones, and the memory of the node. See README.md."""

import argparse
import contextlib
import json
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from figures import rate
from kvnode import KvnodeS3
from lineup import in_turn
from meter import memory_kib, wait_until_idle
from objects import DIST
from rounds import run_folders
from system import GIB, MIB, Failure, Requests, Row, die_with_parent
from table import print_table, text

SLOW_CLIENTS = 200
SLOW_BYTES_PER_SECOND = 100_000
# More than one part of a long value, so that the node must store each upload in several steps.
SLOW_BYTES = 9 * MIB // 2
SLOW_SECONDS = SLOW_BYTES / SLOW_BYTES_PER_SECOND
SLOW = Requests("put", "slow", SLOW_BYTES, SLOW_CLIENTS, ops_max=SLOW_CLIENTS, rate=SLOW_BYTES_PER_SECOND)
FAST_CLIENTS = 16
FAST_BYTES = 16 * MIB

SHARE_MIN = 0.8
LAG_SECONDS_MAX = 10
MEMORY_BYTES_LIMIT = GIB


class SlowUploads:
    """The process that sends the slow uploads."""

    def __init__(self, node: KvnodeS3) -> None:
        command = node.load_command(SLOW)
        self._process = subprocess.Popen(command, stdout=subprocess.PIPE, preexec_fn=die_with_parent)

    def check_running(self) -> None:
        if self._process.poll() is not None:
            self.result()
            raise Failure("the slow uploads have ended before the last round; lower --rounds or --mib")

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """Leaves the processors to the other node. The uploads catch up afterwards."""
        self._process.send_signal(signal.SIGSTOP)
        yield
        self._process.send_signal(signal.SIGCONT)

    def result(self) -> Row:
        output, _ = self._process.communicate()
        if self._process.returncode:
            raise Failure("a slow upload has failed")
        return dict(json.loads(output))

    def close(self) -> None:
        self._process.kill()
        self._process.wait()


def fast_rate(node: KvnodeS3, name: str, puts: int) -> float:
    row = node.generate(Requests("put", name, FAST_BYTES, FAST_CLIENTS, ops_max=puts))
    return rate(row | {"op": "put", "size": FAST_BYTES})


def run_rounds(alone: KvnodeS3, beside: KvnodeS3, slow: SlowUploads, rounds: int, puts: int) -> list[list[float]]:
    """Returns the rates of the fast uploads on both nodes, for each round."""
    begun, results = time.monotonic(), []
    for number in range(rounds):
        # The rounds are spread over the slow uploads, because these need more memory the further they are.
        time.sleep(max(0, begun + (number + 0.5) / (rounds + 0.5) * SLOW_SECONDS - time.monotonic()))
        rates = {}
        for node in in_turn([alone, beside], number):
            with slow.paused() if node is alone else contextlib.nullcontext():
                rates[node] = fast_rate(node, f"fast{number}", puts)
            slow.check_running()
            # Also lets the slow uploads catch up after their pause.
            time.sleep(0.5)
            wait_until_idle(alone.pids())
        results.append([rates[alone], rates[beside]])
    return results


def measure(alone: KvnodeS3, beside: KvnodeS3, rounds: int, puts: int) -> bool:
    """Returns true if all goals hold."""
    for node in alone, beside:
        fast_rate(node, "warm", FAST_CLIENTS)
    with contextlib.closing(SlowUploads(beside)) as slow:
        rates = run_rounds(alone, beside, slow, rounds, puts)
        result = slow.result()
    peak_alone, peak = (memory_kib(node.pids(), "VmHWM") << 10 for node in (alone, beside))
    beside.generate(replace(SLOW, op="verify", clients=4, rate=None))
    shares = [with_slow / without for without, with_slow in rates]
    share, lag = statistics.median(shares), result["lag_s"]
    lines = [[str(number + 1), *map(text, [*rates[number], shares[number]])] for number in range(rounds)]
    print_table("Fast uploads, in MB/s:", [["round", "alone", "beside the slow ones", "share"], *lines])
    goals = [
        ("share of the rate, median", share, f"at least {SHARE_MIN}", share >= SHARE_MIN),
        ("slow uploads stored", result["ops"], str(SLOW_CLIENTS), result["ops"] == SLOW_CLIENTS),
        ("their longest lag, s", lag, f"at most {LAG_SECONDS_MAX}", lag <= LAG_SECONDS_MAX),
        ("peak resident MiB", peak / MIB, f"below {MEMORY_BYTES_LIMIT // MIB}", peak < MEMORY_BYTES_LIMIT),
    ]
    lines = [[name, text(figure), goal, "yes" if holds else "NO"] for name, figure, goal, holds in goals]
    lines.append(["the same without slow uploads", text(peak_alone / MIB), "", ""])
    print_table("Goals:", [["", "figure", "goal", "holds"], *lines])
    return all(holds for *_, holds in goals)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--programs", type=Path, default=DIST, help="folder with kvnode and kvadmin")
    parser.add_argument("--rounds", type=int, default=6, help="default: %(default)s")
    parser.add_argument("--mib", type=int, default=512, help="fast uploads of a round and node; default: %(default)s")
    options = parser.parse_args(namespace=argparse.Namespace(peers=None))
    puts = options.mib * MIB // FAST_BYTES
    if options.rounds < 1 or puts < FAST_CLIENTS:
        parser.error(f"a run needs one round of {FAST_CLIENTS * FAST_BYTES // MIB} MiB or more")
    # An exit stops the servers, and deletes their data.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with (
        run_folders(options) as folders,
        contextlib.closing(KvnodeS3(1, folders)) as alone,
        contextlib.closing(KvnodeS3(1, folders)) as beside,
    ):
        alone.open()
        beside.open()
        holds = measure(alone, beside, options.rounds, puts)
    sys.exit(0 if holds else 1)


if __name__ == "__main__":
    main()
