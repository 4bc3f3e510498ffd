"""Values as files."""

import asyncio
import errno
import io
import operator
import os
import sys
import warnings
from collections.abc import Coroutine, Iterator
from contextlib import contextmanager
from typing import Generic, Self, TypeVar

from . import _native
from ._arguments import Buffer, Content, Key, Source
from ._records import KeyInfo
from ._waiting import Unawaited, awaited

T = TypeVar("T")


class _Cursor:
    """A position in one version of a value."""

    def __init__(self, reader: _native.Reader | None, key: Key) -> None:
        if reader is None:
            raise FileNotFoundError(errno.ENOENT, "no such key or version", key)
        self.reader = reader
        self.info = reader.info()
        self.position = 0

    def seek(self, offset: int, whence: int) -> int:
        origins = {os.SEEK_SET: 0, os.SEEK_CUR: self.position, os.SEEK_END: self.info.size}
        if whence not in origins:
            raise ValueError(f"whence must be 0, 1 or 2, not {whence}")
        position = origins[whence] + operator.index(offset)
        if position < 0:
            raise OSError(errno.EINVAL, "cannot seek to a position before the start of the value")
        self.position = position
        return position


def _bytes_to_read(size: int | None, rest: int) -> int:
    return max(0, rest if size is None or size < 0 else min(size, rest))


class _RawReader(io.RawIOBase):
    def __init__(self, cursor: _Cursor) -> None:
        self._cursor = cursor

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET, /) -> int:
        return self._cursor.seek(offset, whence)

    def tell(self) -> int:
        return self._cursor.position

    def readinto(self, buffer: Buffer, /) -> int:
        count = self._cursor.reader.read_into(self._cursor.position, _native.view_of(buffer).cast("B")).wait()
        self._cursor.position += count
        return count

    def close(self) -> None:
        self._cursor.reader.close()
        super().close()


class ValueReader(io.BufferedReader):
    """A binary file with the version that its key had when it was opened. It downloads little more than you read."""

    info: KeyInfo
    """The description of this version."""

    def __init__(self, reader: _native.Reader | None, key: Key) -> None:
        cursor = _Cursor(reader, key)
        super().__init__(_RawReader(cursor))
        self.info = cursor.info

    def read(self, size: int | None = -1, /) -> bytes:
        # With its length, the rest is read straight into the result.
        return super().read(_bytes_to_read(size, self.info.size - self.tell()))

    def __enter__(self) -> Self:
        return super().__enter__()


class AsyncValueReader:
    """`ValueReader` for asyncio. A read that is cancelled leaves the position unchanged."""

    info: KeyInfo

    def __init__(self, reader: _native.Reader | None, key: Key) -> None:
        self._cursor = _Cursor(reader, key)
        self.info = self._cursor.info
        self._reading = asyncio.Lock()

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        return self._cursor.seek(offset, whence)

    def tell(self) -> int:
        return self._cursor.position

    async def readinto(self, buffer: Buffer) -> int:
        """Fills the buffer, unless the value ends before. Returns the number of bytes."""
        view = _native.view_of(buffer).cast("B")
        async with self._reading:
            start = self._cursor.position
            filled = 0
            while count := await awaited(self._cursor.reader.read_into(start + filled, view[filled:])):
                filled += count
            self._cursor.position = start + filled
        return filled

    async def read(self, size: int | None = -1) -> bytes:
        buffer = bytearray(_bytes_to_read(size, self.info.size - self.tell()))
        return bytes(memoryview(buffer)[: await self.readinto(buffer)])

    def close(self) -> None:
        self._cursor.reader.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()


class _Sink(Generic[T]):
    """A native writer that stores nothing after any failure, because a part of its content may be missing."""

    def __init__(self, writer: _native.Writer[T]) -> None:
        self._writer = writer
        self._has_failed = False
        self.size = 0

    @contextmanager
    def _aborting_on_error(self) -> Iterator[None]:
        if self._has_failed:
            raise ValueError("an earlier call has failed, so this file stores nothing: write it again from its start")
        try:
            yield
        except BaseException:
            self._has_failed = True
            self.abort()
            raise

    def write(self, data: Buffer) -> int:
        size = _native.view_of(data).nbytes
        with self._aborting_on_error():
            for piece in Source(data).pieces():
                self._writer.write(piece).wait()
        self.size += size
        return size

    async def write_async(self, data: Buffer) -> int:
        size = _native.view_of(data).nbytes
        with self._aborting_on_error():
            for piece in Source(data).pieces():
                await awaited(self._writer.write(piece))
        self.size += size
        return size

    def finish(self) -> T:
        with self._aborting_on_error():
            return self._writer.finish().wait()

    async def finish_async(self) -> T:
        with self._aborting_on_error():
            return await awaited(self._writer.finish())

    def abort(self) -> None:
        self._writer.close()


def store(writer: _native.Writer[T], source: Source) -> T:
    """Writes a whole value, and finishes the writer."""
    try:
        for piece in source.pieces():
            writer.write(piece).wait()
        return writer.finish().wait()
    finally:
        writer.close()


async def store_async(writer: _native.Writer[T], source: Source) -> T:
    """`store` for asyncio. A file is read by another thread."""
    pieces = source.pieces()

    async def next_piece() -> Content | None:
        return next(pieces, None) if source.memory is not None else await asyncio.to_thread(next, pieces, None)

    try:
        while (piece := await next_piece()) is not None:
            await awaited(writer.write(piece))
        return await awaited(writer.finish())
    finally:
        writer.close()


class _Writer(io.BufferedIOBase, Generic[T]):
    def __init__(self, writer: _native.Writer[T], key: Key) -> None:
        self._sink = _Sink(writer)
        self.name = key

    def writable(self) -> bool:
        return True

    def write(self, data: Buffer, /) -> int:
        if self.closed:
            raise ValueError("write to closed file")
        return self._sink.write(data)

    def tell(self) -> int:
        return self._sink.size

    def abort(self) -> None:
        """Closes the file, and deletes what was written. The key keeps its value."""
        self._sink.abort()
        io.BufferedIOBase.close(self)

    def __del__(self) -> None:
        # The inherited method would call `close`.
        self.abort()


class ValueWriter(_Writer[int]):
    """A binary file that replaces the value of its key when it is closed, or at the end of its `with` block.

    After an exception, and if the file is never closed, the key keeps its value.
    """

    revision: int | None = None
    """The new revision of the key, once the value is stored."""

    def __init__(self, writer: _native.Writer[int], key: Key) -> None:
        super().__init__(writer, key)
        self._is_in_block = False
        self._is_aborted = False
        self._skips_close = False
        self._earlier_exception = sys.exception()

    def abort(self) -> None:
        self._is_aborted = True
        super().abort()

    def close(self) -> None:
        """Stores the value. Within a `with` block, only its end does, so that wrappers may close the file.

        While an exception from after the opening is handled, this stores nothing, and raises that exception again.
        """
        if self.closed or self._skips_close:
            self._skips_close = False
            return
        super().close()
        if self._is_in_block:
            return
        exception = sys.exception()
        # The caller is a `finally` clause, or a wrapper such as `io.TextIOWrapper`, after an incomplete write.
        if exception is not None and exception is not self._earlier_exception:
            self.abort()
            exception.add_note("kvnode has not stored the file that was closed while this exception was handled")
            raise exception
        self.revision = self._sink.finish()

    def __enter__(self) -> Self:
        self._is_in_block = True
        return super().__enter__()

    def __exit__(self, kind: object, *_: object) -> None:
        if kind is None and not self._is_aborted and self.revision is None:
            super().close()
            self.revision = self._sink.finish()
        else:
            self.abort()

    def _dealloc_warn(self, _wrapper: object) -> None:
        """The wrappers of `io` call this before they close the file, if they were abandoned."""
        self._skips_close = True

    def __del__(self) -> None:
        if not self.closed:
            warnings.warn(f"{self.name!r} was not stored, because its file was never closed", RuntimeWarning, 2)
        super().__del__()


class TextWriter(io.TextIOWrapper):
    """A `ValueWriter` for text, which is stored as UTF-8."""

    buffer: ValueWriter

    def __init__(self, writer: ValueWriter) -> None:
        super().__init__(writer, "utf-8", newline="")

    def __enter__(self) -> Self:
        self.buffer.__enter__()
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        try:
            if kind is None and not self.closed:
                self.flush()
        except BaseException:
            self.buffer.abort()
            raise
        self.buffer.__exit__(kind)


class UploadWriter(_Writer[_native.Upload]):
    """A binary file whose content is staged: see `Client.begin_upload`. Without `finish`, its content is deleted."""

    def finish(self) -> _native.Upload:
        """Closes the file, waits until all of it is stored, and returns its handle."""
        self.close()
        return self._sink.finish()

    def __exit__(self, kind: object, *_: object) -> None:
        if kind is None:
            self.close()
        else:
            self.abort()


class _AsyncWriter(Generic[T]):
    def __init__(self, writer: _native.Writer[T]) -> None:
        self._sink = _Sink(writer)
        self._is_aborted = False
        self._unawaited = Unawaited()
        self._writing = asyncio.Lock()

    def write(self, data: Buffer) -> Coroutine[None, None, int]:
        """Await it. So libraries that expect a blocking file, such as `pickle`, cannot write to this one."""

        async def in_turn() -> int:
            async with self._writing:
                return await self._sink.write_async(data)

        return self._unawaited.track(in_turn)

    async def finish(self) -> T:
        """Waits until all content is stored. Returns the new revision of the key, or the upload."""
        self._unawaited.refuse("write")
        return await self._sink.finish_async()

    def tell(self) -> int:
        return self._sink.size

    def abort(self) -> None:
        """Deletes what was written. The key keeps its value."""
        self._is_aborted = True
        self._sink.abort()

    async def __aenter__(self) -> Self:
        return self


class AsyncValueWriter(_AsyncWriter[int]):
    """`ValueWriter` for asyncio. It stores the value at the end of its `async with` block, or at `finish`."""

    revision: int | None = None

    async def finish(self) -> int:
        self.revision = await super().finish()
        return self.revision

    async def __aexit__(self, kind: object, *_: object) -> None:
        if kind is None and not self._is_aborted and self.revision is None:
            await self.finish()
        else:
            self.abort()


class AsyncUploadWriter(_AsyncWriter[_native.Upload]):
    """`UploadWriter` for asyncio."""

    async def __aexit__(self, kind: object, *_: object) -> None:
        if kind is not None:
            self.abort()
