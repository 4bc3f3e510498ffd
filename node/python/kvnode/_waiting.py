"""Awaits native calls in an event loop.

A call is polled only while its task runs. So a task that is cancelled has either got a result, or the call has none.
"""

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Coroutine
from typing import TypeVar
from weakref import WeakKeyDictionary

from . import _native

T = TypeVar("T")


class _Waiters:
    """The tasks of one event loop that wait for their calls."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._wakeups = _native.Wakeups()
        self._numbers = itertools.count()
        self._waiting: dict[int, asyncio.Future[None]] = {}
        loop.add_reader(self._wakeups.fileno(), self._wake)

    def _wake(self) -> None:
        for number in self._wakeups.take():
            waiter = self._waiting.get(number)
            if waiter is not None and not waiter.done():
                waiter.set_result(None)

    async def result_of(self, call: _native.Call[T], loop: asyncio.AbstractEventLoop) -> T:
        number = next(self._numbers)
        try:
            while (result := call.poll(self._wakeups, number)) is None:
                self._waiting[number] = waiter = loop.create_future()
                await waiter
            return result[0]
        finally:
            self._waiting.pop(number, None)
            call.cancel()


_of_loop: WeakKeyDictionary[asyncio.AbstractEventLoop, _Waiters] = WeakKeyDictionary()


async def awaited(call: _native.Call[T]) -> T:
    """Returns the result of a call."""
    loop = asyncio.get_running_loop()
    if loop not in _of_loop:
        _of_loop[loop] = _Waiters(loop)
    return await _of_loop[loop].result_of(call, loop)


class Unawaited:
    """Counts the calls that were not awaited. Python only warns of them, and a commit would go on without them."""

    def __init__(self) -> None:
        self._count = 0

    def track(self, call: Callable[[], Awaitable[T]]) -> Coroutine[None, None, T]:
        self._count += 1

        async def run() -> T:
            try:
                return await call()
            finally:
                self._count -= 1

        return run()

    def refuse(self, name: str) -> None:
        if self._count:
            raise RuntimeError(f"nothing was written, because a call of `{name}` was not awaited")
