"""Iterators over lists and changes. Each ends after its first error, and can be closed from another thread."""

from collections import deque
from typing import Generic, Protocol, Self, TypeVar

from . import _native
from ._records import Change, FeedChange
from ._waiting import awaited

T = TypeVar("T")


class _Stream(Protocol[T]):
    def next(self) -> _native.Call[list[T]]: ...
    def close(self) -> None: ...


class _Records(Generic[T]):
    def __init__(self, stream: _Stream[T]) -> None:
        self._stream = stream
        self._received: deque[T] = deque()

    def close(self) -> None:
        """Ends the iteration, also if another thread or task waits for it."""
        self._stream.close()
        self._received.clear()


class Items(_Records[T]):
    """An iterator whose records arrive page by page. As a context manager, it closes itself."""

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> T:
        if not self._received:
            self._received.extend(self._stream.next().wait())
        try:
            return self._received.popleft()
        except IndexError:
            raise StopIteration from None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class AsyncItems(_Records[T]):
    """`Items` for asyncio. A wait for the next record can be cancelled without losing it."""

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        if not self._received:
            self._received.extend(await awaited(self._stream.next()))
        try:
            return self._received.popleft()
        except IndexError:
            raise StopAsyncIteration from None

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()


class Watch(Items[Change]):
    """The changes of a prefix: see `Client.watch`."""

    _stream: _native.Watch

    def position(self) -> str:
        """Returns the point after the last returned change, for the argument `after` of a later watch."""
        return self._stream.position().wait()


class AsyncWatch(AsyncItems[Change]):
    """`Watch` for asyncio."""

    _stream: _native.Watch

    async def position(self) -> str:
        return await awaited(self._stream.position())


class Feed(Items[FeedChange]):
    """The changes of a feed: see `Client.feed`."""

    _stream: _native.Feed

    def commit(self) -> None:
        """Confirms all changes that were returned. That costs a write."""
        self._stream.commit().wait()

    def has_next(self) -> bool:
        """Returns true if the next change has already arrived, so that a commit can wait for it."""
        return self._stream.has_next().wait()


class AsyncFeed(AsyncItems[FeedChange]):
    """`Feed` for asyncio."""

    _stream: _native.Feed

    async def commit(self) -> None:
        await awaited(self._stream.commit())

    async def has_next(self) -> bool:
        return await awaited(self._stream.has_next())
