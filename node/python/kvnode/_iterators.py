"""Iterators over lists and changes. Each repeats its first error, and can be closed from another thread."""

from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Generic, Protocol, Self, TypeVar

from . import _native
from ._errors import Error, Refused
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
        self._error: Error | None = None

    def close(self) -> None:
        """Ends the iteration, also if another thread or task waits for it."""
        self._stream.close()
        self._received.clear()

    @contextmanager
    def _receiving(self) -> Iterator[None]:
        """Repeats an error, because the end of the stream after it is not the end of the records."""
        if self._error is not None:
            raise self._error
        try:
            with _explaining_refusals():
                yield
        except Error as error:
            self._error = error
            raise


@contextmanager
def _explaining_refusals() -> Iterator[None]:
    try:
        yield
    except Refused as refusal:
        refusal.args = (f"the feed {refusal.key} has another consumer, or was skipped or removed",)
        raise


class Items(_Records[T]):
    """An iterator whose records arrive page by page. As a context manager, it closes itself."""

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> T:
        if not self._received:
            with self._receiving():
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
            with self._receiving():
                self._received.extend(await awaited(self._stream.next()))
        try:
            return self._received.popleft()
        except IndexError:
            raise StopAsyncIteration from None

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()


class _Watching(_Records[Change]):
    _stream: _native.Watch

    def position(self) -> str:
        """Returns the point after the last returned change, for the argument `after` of a later watch. Never waits."""
        return self._stream.position()


class Watch(Items[Change], _Watching):
    """The changes of a prefix: see `Client.watch`."""


class AsyncWatch(AsyncItems[Change], _Watching):
    """`Watch` for asyncio."""


class _Consuming(_Records[FeedChange]):
    _stream: _native.Feed

    def has_next(self) -> bool:
        """Returns true if the next change has already arrived, so that a commit can wait for it."""
        return self._stream.has_next()


class Feed(Items[FeedChange], _Consuming):
    """The changes of a feed: see `Client.feed`."""

    def commit(self) -> None:
        """Confirms all changes that were returned. That costs a write."""
        with _explaining_refusals():
            self._stream.commit().wait()


class AsyncFeed(AsyncItems[FeedChange], _Consuming):
    """`Feed` for asyncio."""

    async def commit(self) -> None:
        with _explaining_refusals():
            await awaited(self._stream.commit())
