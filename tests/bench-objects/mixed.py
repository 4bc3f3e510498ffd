"""The mixed load: 45 % GET, 30 % HEAD, 15 % PUT and 10 % DELETE, with GC, and with reads from the disk."""

import itertools
from argparse import Namespace
from dataclasses import replace
from typing import ClassVar

from disk import drop_from_page_cache
from kvnode import Kvnode
from meter import measure, wait_until_written
from stage import Stage, store
from system import GIB, KIB, MIB, Requests, Row, System
from table import size_text

CLIENTS = 20
KEYS_MIN = 5 * CLIENTS
PUT_SHARE = 0.15
# The most that one round puts. The peers free space only after minutes.
PUT_BYTES_MAX = GIB * 3 // 4
# Multiple of --seconds. GC needs some time to show.
LENGTH_FACTOR = 3
TENTHS_BETWEEN_DROPS = 5


class Mixed(Stage):
    # In a large store, nearly each file is old enough for GC. Here, GC would start only during another system's turn.
    settings: ClassVar[dict[str, str]] = Stage.settings | {"KVNODE_ENGINE_GC_AGE_MS": "0"}

    def __init__(self, name: str, size: int, keys: int) -> None:
        self.name, self.size, self.keys = name, size, keys
        self.titles = {name: f"mixed {size_text(size)}, {CLIENTS} clients"}

    def requests(self, system: System, options: Namespace) -> Requests:
        keys = max(KEYS_MIN, int(self.keys * options.scale))
        ops_max = max(keys, int(PUT_BYTES_MAX * options.scale / PUT_SHARE / self.size))
        seconds, population = LENGTH_FACTOR * options.seconds, system.path("population")
        return Requests("mixed", self.name, self.size, CLIENTS, seconds, ops_max, keys, population=population)

    def fill(self, system: System, options: Namespace) -> None:
        requests = self.requests(system, options)
        store(system, self.name, self.size, requests.keys)
        # Makes garbage, so that GC works from the start of the first round.
        system.generate(replace(requests, ops_max=3 * requests.keys))
        wait_until_written(system.pids())

    def measure(self, system: System, load: str, options: Namespace) -> Row:
        tenths = itertools.count(1)

        def evict() -> None:
            """Does what newer data does in a large store."""
            if next(tenths) % TENTHS_BETWEEN_DROPS == 0:
                drop_from_page_cache(system)

        drop_from_page_cache(system)
        if not isinstance(system, Kvnode):
            return measure(system, self.requests(system, options), evict)
        before = system.gc_written_bytes()
        row = measure(system, self.requests(system, options), evict)
        return row | {"gc_write_bytes": system.gc_written_bytes() - before}

    def verify(self, system: System, options: Namespace) -> None:
        data = self.requests(system, options)
        system.generate(Requests("verify", self.name, self.size, CLIENTS, keys=data.keys, population=data.population))


MIXED_STAGES = [Mixed("mixed-1m", MIB, 1000), Mixed("mixed-64k", 64 * KIB, 4000)]
