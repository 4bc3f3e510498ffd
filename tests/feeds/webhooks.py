"""Trials of the delivery to a webhook."""

import math
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial

from receiver import Event, Receiver
from results import Result, Setup, at_least, at_most, none_of, wait_for
from servers import MinioNodes, Nodes, Servers
from system import KIB, Requests, until
from table import text
from writers import WRITES_PER_SECOND, Writers

WRITES = 10_000
ABSENCE_SECONDS = 60
DOWN_SECONDS = 3
# Longer than the longest pause of a sender.
PATIENCE_SECONDS = 75


def crash(servers: Servers, node: int) -> None:
    servers.kill(node)
    time.sleep(DOWN_SECONDS)
    servers.start_again(node)


def write_under(faults: Sequence[Callable[[], object]], servers: Servers, receiver: Receiver, scale: float) -> Writers:
    """Spreads the faults over the writes. The receiver goes away after the first one."""
    servers.notify()
    back = threading.Timer(ABSENCE_SECONDS * scale, receiver.listen)
    try:
        with Writers(servers) as writers:
            for number, fault in enumerate(faults):
                writers.wait_for(max(WRITES * scale * (number + 0.5) / len(faults), len(writers.acknowledged) + 50))
                if number == 1:
                    receiver.go_away()
                    back.start()
                fault()
            writers.wait_for(WRITES * scale)
        back.join()
    finally:
        back.cancel()
    return writers


def overtaken(receiver: Receiver) -> list[Event]:
    """Returns the events that first arrived after a later one of their key."""
    latest: dict[str, float] = {}
    late = []
    for event in receiver.first_arrivals():
        # The writes of a key grow in size, and its delete is last.
        rank = math.inf if event.size is None else event.size
        if rank < latest.setdefault(event.key, rank):
            late.append(event)
        latest[event.key] = max(rank, latest[event.key])
    return late


def counts(writers: Writers, receiver: Receiver) -> Iterator[Result]:
    yield Result("acknowledged writes; failed ones", f"{len(writers.acknowledged)}; {len(writers.failed_keys)}")
    yield Result("repeated events", str(receiver.requests - len(receiver.first_arrivals())))


def kvnode_under_kills(setup: Setup) -> Iterator[Result]:
    """Each of three nodes is killed as the leader. Some keys move to a second group, whose node is killed, too."""
    with Receiver() as receiver, Nodes(setup, 3, receiver.url) as nodes, Nodes(setup, 1, receiver.url) as second:
        second.admin("delete", "--prefix", "bench/", "--yes")
        second.admin("delete", "ready")
        until("the second group", nodes.admin, "group", "add", 2, second.address(), "--spread", "--yes")

        def crash_as_leader(node: int) -> None:
            if nodes.leader() != node:
                until("the hand-over", nodes.admin, "cluster", "transfer-leader", node + 1)
            crash(nodes, node)

        faults: list[Callable[[], object]] = [
            partial(crash_as_leader, 0),
            partial(crash_as_leader, 1),
            partial(nodes.admin, "range", "move", "--from", "bench/w4", "--until", "bench/x", "--to", 2),
            partial(crash, second, 0),
            partial(crash_as_leader, 2),
        ]
        writers = write_under(faults, nodes, receiver, setup.scale)
        yield none_of("writes without an event", receiver.missing(writers.events(), PATIENCE_SECONDS))
        yield none_of("events out of order", overtaken(receiver))
        yield from counts(writers, receiver)


def minio_under_kills(setup: Setup) -> Iterator[Result]:
    with Receiver() as receiver, MinioNodes(setup, 3, receiver.url) as nodes:
        writers = write_under([partial(crash, nodes, node) for node in range(3)], nodes, receiver, setup.scale)
        yield Result("writes without an event", str(len(receiver.missing(writers.events(), PATIENCE_SECONDS))))
        queued = [file for file in nodes.folder.glob("home*/queue/**/*") if file.is_file()]
        yield Result("events that still wait in its queues", str(len(queued)))
        yield Result("events out of order", str(len(overtaken(receiver))))
        yield from counts(writers, receiver)


def wait_for_sender(nodes: Nodes, receiver: Receiver) -> None:
    nodes.notify()
    nodes.request("PUT", "/bench/first", b"1")
    wait_for("the first event", lambda: Event("first", 1) in receiver.first_arrivals())


def latency_of_events(setup: Setup) -> Iterator[Result]:
    with Receiver() as receiver, Nodes(setup, 3, receiver.url) as nodes:
        wait_for_sender(nodes, receiver)
        with Writers(nodes) as writers:
            writers.wait_for(30 * WRITES_PER_SECOND * setup.scale)
        yield none_of("writes without an event", receiver.missing(writers.events(), PATIENCE_SECONDS))
        arrivals = receiver.first_arrivals()
        delays = sorted((arrivals[event] - answered) * 1e3 for event, answered in writers.acknowledged)
        yield Result("ms from the answer to the event, median", text(delays[len(delays) // 2]))
        yield at_most("the same, p99", delays[math.ceil(0.99 * len(delays)) - 1], 100)


def rate_of_events(setup: Setup) -> Iterator[Result]:
    """The sender shares the processors with the puts, and cannot be faster than they are."""
    count = round(30_000 * setup.scale)
    with Receiver() as receiver, Nodes(setup, 3, receiver.url) as nodes:
        wait_for_sender(nodes, receiver)
        began = time.monotonic()
        puts = nodes.generate(Requests("put", "many", 4 * KIB, 16, ops_max=count))
        events = [Event(f"many/k{number:08}", 4 * KIB) for number in range(puts["ops"])]
        yield none_of("writes without an event", receiver.missing(events, PATIENCE_SECONDS))
        yield Result("puts a second", text(puts["ops"] / puts["seconds"]))
        yield at_least("events a second", len(events) / (max(receiver.first_arrivals().values()) - began), 1000)
