"""Trials of what the list of changes, feeds and webhooks cost a node."""

import contextlib
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from dataclasses import replace
from functools import partial
from pathlib import Path
from statistics import median

from meter import measure
from receiver import Receiver
from results import Result, Setup, at_least, at_most, wait_for
from servers import Nodes, Shell
from system import KIB, MIB, Failure, Requests
from table import text
from writers import Writers

ROUNDS = 9
PUTS = 100_000
RATE_SHARE_MIN = 0.97
FEEDS = 10

NewNode = Callable[[], AbstractContextManager[Nodes]]


def s3_rate(count: int, node: Nodes) -> float:
    row = node.generate(Requests("put", "values", 4 * KIB, 16, ops_max=count))
    return float(row["ops"] / row["seconds"])


def native_rate(count: int, node: Nodes, size: int = 4 * KIB) -> float:
    row = node.admin("bench", "--workload", "fill", "--value-size", size, "--clients", 64, "--ops", count)
    if row["errors"]:
        raise Failure(f"kvadmin bench: {row}")
    return float(row["ops"] / row["seconds"])


def compare(name: str, usual: NewNode, changed: NewNode, rate: Callable[[Nodes], float]) -> Iterator[Result]:
    """Both take turns to be first, with a new node in each round. The goal is for the median of the rounds' shares."""
    rates: dict[NewNode, list[float]] = {usual: [], changed: []}
    for number in range(ROUNDS):
        for new_node in (usual, changed)[:: -1 if number % 2 else 1]:
            with new_node() as node:
                rates[new_node].append(rate(node))
    shares = [after / before for before, after in zip(rates[usual], rates[changed], strict=True)]
    yield Result(f"{name}, puts of 4 KiB a second", " and ".join(text(median(own)) for own in rates.values()))
    yield Result(f"{name}, shares of the rounds", f"{text(min(shares))} to {text(max(shares))}")
    yield at_least(f"{name}, share", median(shares), RATE_SHARE_MIN)


def puts_against(baseline: Path, setup: Setup) -> Iterator[Result]:
    old = replace(setup, folders=replace(setup.folders, programs=baseline))
    for name, rate in ("S3", s3_rate), ("Rust client", native_rate):
        load = partial(rate, round(PUTS * setup.scale))
        yield from compare(f"old and new, {name}", partial(Nodes, old, 1), partial(Nodes, setup, 1), load)
    yield Result("old, bytes written for each byte", f"{bytes_for_each_byte(old):.4f}")


def puts_with_dead_webhook(setup: Setup) -> Iterator[Result]:
    @contextlib.contextmanager
    def with_webhook() -> Iterator[Nodes]:
        # This receiver never listens.
        with Nodes(setup, 1, Receiver().url) as node:
            node.notify()
            yield node
            wait_for("the failure of the webhook", lambda: "failing" in node.call(*node.kvadmin("feed", "list")))

    load = partial(s3_rate, round(PUTS * setup.scale))
    yield from compare("without and with it", partial(Nodes, setup, 1), with_webhook, load)


def bytes_for_each_byte(setup: Setup) -> float:
    with Nodes(setup, 1) as node:
        row = measure(node, Requests("put", "values", MIB, 16, ops_max=setup.scaled_bytes(768) // MIB))
    if row["process_write_bytes"] < row["ops"] * MIB:
        raise Failure("the kernel has not counted the writes: put TMPDIR on a disk")
    return float(row["process_write_bytes"] / (row["ops"] * MIB))


def bytes_written(setup: Setup) -> Iterator[Result]:
    factor = bytes_for_each_byte(setup)
    yield Result("puts of 1 MiB, bytes written for each byte", f"{factor:.4f}", "1.01", round(factor, 2) <= 1.01)


def changes_from_files(setup: Setup) -> Iterator[Result]:
    """After a flush and a kill, only the files have the changes. The times include the start of kvadmin."""
    count = round(2_000_000 * setup.scale)
    with Nodes(setup, 1) as node, Shell(setup, node) as shell:
        node.admin("feed", "add", "all", "--prefix", "bench/")
        revision = node.admin("put", "before", "yes")["revision"]
        native_rate(count, node, size=16)
        node.admin("flush")
        node.kill(0)
        node.start_again(0)

        began = time.monotonic()
        lines = int(shell.run(f"kvadmin watch bench/ --after {revision} --limit {count} | wc -l"))
        yield at_least("kvadmin watch, changes a second", lines / (time.monotonic() - began), 200_000)

        batches = shell.path("batches")
        batches.touch()
        began = time.monotonic()
        shell.background("kvadmin feed run all -- sh -c 'wc -l >>batches'")
        wait_for("the feed's changes", lambda: sum(map(int, batches.read_text().split())) >= count, 300)
        yield Result("kvadmin feed run, changes a second", text(count / (time.monotonic() - began)))


def feeds_wake_no_watcher(setup: Setup) -> Iterator[Result]:
    """A watcher of a quiet prefix calls again only at the end of each wait, unless something wakes it."""
    seconds = max(10, 30 * setup.scale)
    with Nodes(setup, 1) as node, Shell(setup, node) as shell, Writers(node):

        def calls(method: str) -> float:
            return node.total(rf'kvnode_request_seconds_count{{[^}}]*method="{method}"')

        def calls_meanwhile(*methods: str) -> list[float]:
            before = list(map(calls, methods))
            time.sleep(seconds)
            return [calls(method) - count for method, count in zip(methods, before, strict=True)]

        watcher = shell.background("kvadmin watch quiet/")
        wait_for("the watcher", lambda: "watching" in shell.output(watcher))
        [alone] = calls_meanwhile("watch")
        for number in range(FEEDS):
            node.admin("feed", "add", f"feed{number}", "--prefix", "bench/")
            shell.background(f"kvadmin feed run feed{number} -- sh -c 'cat >>changes{number}'")
        wait_for("the consumers", lambda: len(list(shell.folder.glob("changes*"))) == FEEDS)
        beside_feeds, commits = calls_meanwhile("watch", "advance_feed")
        yield at_least(f"commits of {FEEDS} feeds in {seconds:.0f} s", commits, FEEDS * (seconds // 10))
        yield Result("calls of the watcher without them", text(alone))
        yield at_most("calls of the watcher beside them", beside_feeds, alone + 1)
