"""Clients that put and delete objects, and remember which writes were acknowledged."""

import contextlib
import itertools
import random
import threading
from concurrent.futures import ThreadPoolExecutor
from time import monotonic
from typing import Self

from receiver import Event
from results import wait_for
from s3 import Connection
from servers import Servers

CLIENTS = 8
WRITES_PER_SECOND = 100
# A client deletes a key after it has written so many others. So a kill or a move can come between its writes.
DELETE_DISTANCE = 20


class Writers:
    """Puts each key with the first size, then with the second, and deletes every other key, while its block runs.

    So key and size identify a write. After a failure, a key gets no further write, which could overtake the failed one.
    """

    def __init__(self, servers: Servers, bucket: str = "bench", sizes: tuple[int, int] = (1000, 2000)) -> None:
        self._servers = servers
        self._bucket = bucket
        self._sizes = sizes
        # Each acknowledged write, with the time of its answer.
        self.acknowledged: list[tuple[Event, float]] = []
        self.failed_keys: set[str] = set()
        self._has_ended = threading.Event()
        self._pool = ThreadPoolExecutor(CLIENTS)

    def __enter__(self) -> Self:
        self._clients = [self._pool.submit(self._write, client) for client in range(CLIENTS)]
        return self

    def __exit__(self, *_: object) -> None:
        self._has_ended.set()
        self._pool.shutdown()
        for client in self._clients:
            client.result()

    def wait_for(self, count: float) -> None:
        seconds_max = 120 + 5 * count / WRITES_PER_SECOND
        wait_for(f"{count:.0f} writes", lambda: len(self.acknowledged) >= count, seconds_max)

    def events(self) -> list[Event]:
        return [event for event, _ in self.acknowledged]

    def _steps(self, client: int, turn: int) -> list[Event]:
        steps = [Event(f"w{client}/{turn}", self._sizes[0]), Event(f"w{client}/{turn}", self._sizes[1])]
        if turn >= DELETE_DISTANCE and turn % 2:
            steps.append(Event(f"w{client}/{turn - DELETE_DISTANCE}", None))
        return steps

    def _write(self, client: int) -> None:
        noise = random.Random(client)
        ports = self._servers.ports
        pause = CLIENTS / WRITES_PER_SECOND
        due = monotonic() + client / WRITES_PER_SECOND
        with contextlib.ExitStack() as stack:
            connections = itertools.cycle(
                [stack.enter_context(contextlib.closing(Connection(port, self._servers.key))) for port in ports]
            )
            for event in (step for turn in itertools.count() for step in self._steps(client, turn)):
                if event.key in self.failed_keys:
                    continue
                if self._has_ended.wait(max(0, due - monotonic())):
                    return
                due = monotonic() + pause
                method = "DELETE" if event.size is None else "PUT"
                body = noise.randbytes(event.size or 0)
                if next(connections).call(method, f"/{self._bucket}/{event.key}", {}, body, {}).status in (200, 204):
                    self.acknowledged.append((event, monotonic()))
                else:
                    self.failed_keys.add(event.key)
