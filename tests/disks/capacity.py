"""Trials that fill the disks of one node."""

import math
import time
from collections.abc import Iterator

from machines import SMALL_FILES, KvnodeMachines
from results import Result, Setup, at_least, at_most, none_of
from system import MIB, Failure
from table import text
from traffic import Values

STEP_VALUES = 8
DISK_FULL = 507
# A node is full once it has refused puts for so long.
REFUSED_SECONDS = 8
SECOND_FILL_SECONDS_MAX = 300


def fill(
    node: KvnodeMachines,
    values: Values,
    bytes_per_second: float = math.inf,
    count_max: float = math.inf,
    patience_seconds: float = REFUSED_SECONDS,
) -> Iterator[None]:
    """Puts further values until the node stays full, and counts them in `values`. Yields after each refusal."""
    succeeded = time.monotonic()
    while len(values.numbers) < count_max and time.monotonic() - succeeded < patience_seconds:
        began = time.monotonic()
        step = range(len(values.numbers), int(min(count_max, len(values.numbers) + STEP_VALUES)))
        faults = values.call_each(node, "PUT", step)
        if others := [fault for fault in faults if fault.status != DISK_FULL]:
            raise Failure(f"a put has failed, but not for lack of space: {others[0]}")
        if faults:
            yield
            time.sleep(0.5)
        else:
            values.numbers = range(step.stop)
            succeeded = time.monotonic()
            time.sleep(max(0, began + len(step) * values.size / bytes_per_second - succeeded))


def disks_of_different_sizes(setup: Setup) -> Iterator[Result]:
    smallest = max(64 * MIB, setup.scaled_bytes(512))
    with KvnodeMachines(setup, 1, SMALL_FILES, [smallest, 2 * smallest, 4 * smallest]) as node:
        values = Values("values", MIB)
        next(fill(node, values, bytes_per_second=80e6))
        shares = [drive.used_share() for drive in node.disks[0]]
        yield Result("MiB before the first refusal", text(len(values.numbers)))
        for factor, share in zip((1, 2, 4), shares, strict=True):
            yield at_least(f"disk of {factor * smallest // MIB} MiB, percent full", 100 * share, 95)
        yield none_of("unreadable values", values.call_each(node, "GET", values.numbers[::8]))


def fill_delete_and_fill_again(setup: Setup) -> Iterator[Result]:
    """No command helps the node to free space."""
    with KvnodeMachines(setup, 1, SMALL_FILES, [max(64 * MIB, setup.scaled_bytes(256))] * 4) as node:
        first = Values("first", MIB)
        for _ in fill(node, first):
            pass
        yield Result("MiB of the first fill", text(len(first.numbers)))
        yield none_of("failed deletes", first.call_each(node, "DELETE", first.numbers))
        deleted = time.monotonic()
        second = Values("second", MIB)
        # The last files of a fill depend on chance.
        goal = math.ceil(0.98 * len(first.numbers))
        for _ in fill(node, second, count_max=goal, patience_seconds=math.inf):
            if time.monotonic() - deleted > SECOND_FILL_SECONDS_MAX:
                break
        yield at_least("MiB of the second fill, which ends at 98 %", len(second.numbers), goal)
        yield at_most("time from the last delete, s", time.monotonic() - deleted, SECOND_FILL_SECONDS_MAX)
        yield none_of("unreadable values", second.unreadable(node))
