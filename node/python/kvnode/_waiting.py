"""Awaits native calls in an event loop.

A call is polled only while its task runs. So a task that is cancelled has either got a result, or the call has none.
"""

import asyncio
import itertools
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
