"""Clients that check each answer, and count failures instead of ending at the first one."""

import contextlib
import itertools
import math
import random
import re
import threading
import time
from collections.abc import Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple, Self

from s3 import Answer, Connection
from system import MIB, Failure, System

NOISE = random.Random(1).randbytes(8 * MIB)
CLIENTS = 8
# So many calls may wait before they delay the next one.
WAITING_CALLS_MAX = 256
# No status of HTTP: the answer was 200, with other bytes than those of the value.
WRONG = 1


class Fault(NamedTuple):
    key: str
    status: int
    body: bytes


class Values:
    """Values of one size. Each begins with its key, and no store can compress or deduplicate the rest."""

    def __init__(self, name: str, size: int, total_bytes: int = 0) -> None:
        self.name = name
        self.size = size
        self.numbers = range(total_bytes // size)

    def _key(self, number: int) -> str:
        return f"{self.name}/{number:08}"

    def _content(self, number: int) -> bytes:
        stamp = f"<<{self._key(number)}>>".encode()
        at = random.Random(stamp).randrange(len(NOISE) - self.size)
        return stamp + NOISE[at : at + self.size - len(stamp)]

    def numbers_in(self, files: Iterable[Path]) -> set[int]:
        """Returns the values that begin in these files of a store."""
        stamp = re.compile(rf"<<{self.name}/(\d+)>>".encode())
        return {int(number) for file in files for number in stamp.findall(file.read_bytes())}

    def call(self, system: System, port: int, method: str, number: int) -> Fault | None:
        body = self._content(number) if method == "PUT" else b""
        with contextlib.closing(Connection(port, system.key)) as connection:
            answer = connection.call(method, system.prefix + self._key(number), {}, body, {})
        if method == "GET" and answer.status == 200 and answer.body != self._content(number):
            answer = Answer(WRONG, b"wrong value")
        message = re.sub(rb"(?s).*<Message>|</Message>.*", b"", answer.body) if answer.status >= 300 else answer.body
        return None if answer.status in (200, 204) else Fault(self._key(number), answer.status, message[:300])

    def call_each(self, system: System, method: str, numbers: Iterable[int], port: int | None = None) -> list[Fault]:
        """Without a port, the calls go to the nodes in turn."""
        ports = [port] if port else system.ports
        pool = ThreadPoolExecutor(CLIENTS)
        try:
            faults = pool.map(lambda number: self.call(system, ports[number % len(ports)], method, number), numbers)
            return [fault for fault in faults if fault]
        finally:
            pool.shutdown(cancel_futures=True)

    def store(self, system: System) -> None:
        if faults := self.call_each(system, "PUT", self.numbers):
            raise Failure(f"{len(faults)} values were not stored: {faults[0]}")

    def unreadable(self, system: System, port: int | None = None) -> list[Fault]:
        return self.call_each(system, "GET", self.numbers, port)


class Call(NamedTuple):
    method: str
    number: int
    # The time at which the call was due, so that its latency includes any wait for a client.
    due: float
    seconds: float
    fault: Fault | None


def p99_ms(calls: list[Call]) -> float:
    return sorted(call.seconds for call in calls)[math.ceil(0.99 * len(calls)) - 1] * 1e3


class Traffic:
    """Reads random values and writes new ones, at fixed rates, while its `with` block runs. No call is repeated."""

    def __init__(self, system: System, values: Values, reads_per_second: int, writes_per_second: int) -> None:
        # The calls go to these in turn.
        self.ports = list(system.ports)
        self._system = system
        self._values = values
        self._written = Values("written", values.size)
        self._rates = {"GET": reads_per_second, "PUT": writes_per_second}
        self._calls: list[Call] = []
        self._futures: list[Future[None]] = []
        self._has_ended = threading.Event()
        self._pool = ThreadPoolExecutor(WAITING_CALLS_MAX)

    def __enter__(self) -> Self:
        self._senders = [self._pool.submit(self._send, method, rate) for method, rate in self._rates.items()]
        return self

    def __exit__(self, error: object, *_: object) -> None:
        self._has_ended.set()
        for sender in self._senders:
            sender.result()
        # After an error, calls may wait for a disk that hangs until the servers end.
        self._pool.shutdown(wait=not error, cancel_futures=bool(error))
        for future in [] if error else self._futures:
            future.result()

    def _send(self, method: str, rate: int) -> None:
        began = time.monotonic()
        choices = random.Random(1)
        for turn in itertools.count():
            due = began + turn / rate
            if self._has_ended.wait(max(0, due - time.monotonic())):
                return
            number = choices.choice(self._values.numbers) if method == "GET" else turn
            ports = self.ports
            self._futures.append(self._pool.submit(self._call, ports[turn % len(ports)], method, number, due))

    def _call(self, port: int, method: str, number: int, due: float) -> None:
        fault = (self._values if method == "GET" else self._written).call(self._system, port, method, number)
        self._calls.append(Call(method, number, due, time.monotonic() - due, fault))

    def calls(self, method: str, since: float = 0, before: float = math.inf) -> list[Call]:
        return [call for call in self._calls if call.method == method and since <= call.due < before]

    def faults(self) -> list[Fault]:
        return [call.fault for call in self._calls if call.fault]

    def value_bytes(self) -> int:
        """Returns the bytes of the values that the clients have sent and received."""
        return self._values.size * sum(call.method == "PUT" or not call.fault for call in self._calls)

    def lost_writes(self) -> list[Fault]:
        """Reads all values whose writes were acknowledged."""
        numbers = [call.number for call in self.calls("PUT") if not call.fault]
        return self._written.call_each(self._system, "GET", numbers)


class NetworkMeter:
    """Counts the bytes that the nodes send each other in addition to their usual ones, in the same way for each system.

    It counts all packets of the loopback device, and subtracts the values of the clients. The usual rate is that of
    its first seconds.
    """

    def __init__(self, seconds: float, traffic: Traffic | None = None) -> None:
        self._traffic = traffic
        self._usual_rate = 0.0
        self._began = time.monotonic()
        before = self.extra_bytes()
        time.sleep(seconds)
        self._usual_rate = (self.extra_bytes() - before) / (time.monotonic() - self._began)

    def extra_bytes(self) -> float:
        """Returns a reading. Only the difference of two has a meaning."""
        (received,) = re.findall(r"\blo: *(\d+)", Path("/proc/net/dev").read_text())
        of_clients = self._traffic.value_bytes() if self._traffic else 0
        return int(received) - of_clients - self._usual_rate * (time.monotonic() - self._began)
