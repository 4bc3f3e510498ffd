"""The client for asyncio. Its twins in `_client` describe the calls."""

from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Literal, TypeVar, overload

from . import _native
from ._arguments import (
    Expect,
    Key,
    Metadata,
    PutOptions,
    Range,
    Seconds,
    Source,
    Value,
    checked,
    is_for_writing,
    key_list,
)
from ._common import BaseClient, BaseTransaction
from ._errors import Timeout, Unavailable
from ._files import AsyncUploadWriter, AsyncValueReader, AsyncValueWriter, store_async
from ._iterators import AsyncFeed, AsyncItems, AsyncWatch
from ._native import Batch, Upload
from ._records import BucketInfo, Change, FeedInfo, Folder, Gone, Item, KeyInfo, UpToDate, Version
from ._waiting import Unawaited, awaited

T = TypeVar("T")


class AsyncTransaction(BaseTransaction):
    """`Transaction` for asyncio. Await its reads and `add`; the other writes do not wait."""

    def __init__(self, run: _native.Transaction, additions: Unawaited) -> None:
        super().__init__(run)
        self._additions = additions

    async def get(self, key: Key) -> bytes | None:
        return await awaited(self._run.get(key))

    async def info(self, key: Key) -> KeyInfo | None:
        return await awaited(self._run.info(key))

    async def exists(self, key: Key) -> bool:
        return await awaited(self._run.info(key)) is not None

    async def scan(
        self,
        prefix: Key = "",
        *,
        start: Key | None = None,
        end: Key | None = None,
        limit: int | None = None,
        reverse: bool = False,
        keys_only: bool = False,
        omit_long_values: bool = False,
    ) -> list[Item]:
        return await awaited(self._run.scan(Range(prefix, start, end, limit, reverse, keys_only, omit_long_values)))

    def add(self, key: Key, amount: int = 1) -> Coroutine[None, None, int]:
        return self._additions.track(lambda: awaited(self._run.add(key, amount)))


class AsyncBucket:
    """`Bucket` for asyncio."""

    def __init__(self, bucket: _native.Bucket) -> None:
        self._bucket = bucket

    async def create(self) -> bool:
        return await awaited(self._bucket.create())

    async def status(self) -> BucketInfo | None:
        return await awaited(self._bucket.status())

    async def set_versioning(self, keeps_versions: bool) -> None:
        await awaited(self._bucket.set_versioning(keeps_versions))

    async def set_quota(self, size: int | None) -> None:
        await awaited(self._bucket.set_quota(size))

    def versions(self, name: Key) -> AsyncItems[Version]:
        return AsyncItems(self._bucket.versions(name))

    def versions_with_prefix(self, prefix: Key = "") -> AsyncItems[Version]:
        return AsyncItems(self._bucket.versions_with_prefix(prefix))

    async def open_version(self, name: Key, id: str) -> AsyncValueReader:
        return AsyncValueReader(await awaited(self._bucket.open_version(name, id)), name)

    async def restore_version(self, name: Key, id: str) -> int:
        return await awaited(self._bucket.restore_version(name, id))

    async def remove_version(self, name: Key, id: str) -> None:
        await awaited(self._bucket.remove_version(name, id))


class AsyncFeeds:
    """`Feeds` for asyncio."""

    def __init__(self, feeds: _native.Feeds) -> None:
        self._feeds = feeds

    async def create(self, name: str, prefix: Key, *, user: str | None = None) -> bool:
        return await awaited(self._feeds.create(name, prefix, user))

    async def list(self) -> Sequence[FeedInfo]:
        return await awaited(self._feeds.list())

    async def remove(self, name: str) -> bool:
        return await awaited(self._feeds.remove(name))


class AsyncClient(BaseClient):
    """`Client` for asyncio, which describes the calls. Cancelling a call ends it, but its write may still happen.

    Await each call, except `scan`, `browse`, `mirror`, `feed`, `begin_upload`, `bucket` and `feeds`. Files are binary.
    """

    async def get(self, key: Key) -> bytes | None:
        return await awaited(self._connection.get(key))

    async def get_many(self, keys: Sequence[Key]) -> list[bytes | None]:
        return await awaited(self._connection.get_many(key_list(keys)))

    async def info(self, key: Key) -> KeyInfo | None:
        return await awaited(self._connection.info(key))

    async def exists(self, key: Key) -> bool:
        return await awaited(self._connection.exists(key))

    async def put(
        self,
        key: Key,
        value: Value,
        *,
        ttl: Seconds | None = None,
        expect: Expect | None = None,
        content_type: str | None = None,
        metadata: Metadata | None = None,
    ) -> int:
        options = PutOptions(ttl, expect, content_type, metadata)
        source = Source(value)
        if (short := source.short()) is not None:
            return await awaited(self._connection.commit(options.batch(key, short)))
        return await store_async(self._connection.begin_put(key, source.size, options), source)

    async def delete(self, key: Key, *, expect: Expect | None = None) -> int:
        return await awaited(self._connection.commit(checked(key, expect).delete(key)))

    async def add(self, key: Key, amount: int = 1) -> int:
        return await awaited(self._connection.add(key, amount))

    def scan(
        self,
        prefix: Key = "",
        *,
        start: Key | None = None,
        end: Key | None = None,
        limit: int | None = None,
        reverse: bool = False,
        keys_only: bool = False,
        omit_long_values: bool = False,
    ) -> AsyncItems[Item]:
        return AsyncItems(self._connection.scan(Range(prefix, start, end, limit, reverse, keys_only, omit_long_values)))

    def browse(
        self, prefix: Key = "", *, delimiter: Key = "/", after: Key | None = None
    ) -> AsyncItems[KeyInfo | Folder]:
        return AsyncItems(self._connection.browse(prefix, delimiter, after))

    async def commit(self, batch: Batch) -> int:
        return await awaited(self._connection.commit(batch))

    async def upload(self, key: Key, value: Value) -> Upload:
        source = Source(value)
        return await store_async(self._connection.begin_upload(key, source.size), source)

    def begin_upload(self, key: Key, *, size: int | None = None) -> AsyncUploadWriter:
        return AsyncUploadWriter(self._connection.begin_upload(key, size))

    async def discard(self, upload: Upload) -> None:
        await awaited(self._connection.discard(upload))

    async def transaction(self, function: Callable[[AsyncTransaction], Awaitable[T]]) -> T:
        conflicts = _native.Conflicts(self._connection)
        while True:
            run = await awaited(conflicts.begin())
            additions = Unawaited()
            try:
                result = await function(AsyncTransaction(run, additions))
                additions.refuse("add")
            except (Timeout, Unavailable):
                raise
            except Exception:
                # Values of different times may have caused it.
                run.discard()
                if await awaited(conflicts.end(run)):
                    raise
            else:
                if await awaited(conflicts.end(run)):
                    return result
            finally:
                run.close()

    @overload
    async def open(self, key: Key, mode: Literal["rb"] = "rb") -> AsyncValueReader: ...

    @overload
    async def open(
        self,
        key: Key,
        mode: Literal["wb"],
        *,
        size: int | None = None,
        ttl: Seconds | None = None,
        expect: Expect | None = None,
        content_type: str | None = None,
        metadata: Metadata | None = None,
    ) -> AsyncValueWriter: ...

    async def open(
        self,
        key: Key,
        mode: str = "rb",
        *,
        size: int | None = None,
        ttl: Seconds | None = None,
        expect: Expect | None = None,
        content_type: str | None = None,
        metadata: Metadata | None = None,
    ) -> AsyncValueReader | AsyncValueWriter:
        options = PutOptions(ttl, expect, content_type, metadata)
        if is_for_writing(mode, ("rb", "wb"), size, options):
            return AsyncValueWriter(self._connection.begin_put(key, size, options))
        return AsyncValueReader(await awaited(self._connection.open_reader(key)), key)

    async def watch(
        self, prefix: Key = "", *, after: str | None = None, value_bytes_max: int | None = None
    ) -> AsyncWatch:
        return AsyncWatch(await awaited(self._connection.watch(prefix, after, value_bytes_max)))

    def mirror(self, prefix: Key = "", *, value_bytes_max: int | None = None) -> AsyncItems[Change | Gone | UpToDate]:
        return AsyncItems(self._connection.mirror(prefix, value_bytes_max))

    def feed(self, name: str) -> AsyncFeed:
        return AsyncFeed(self._connection.feed(name))

    def bucket(self, name: str) -> AsyncBucket:
        return AsyncBucket(_native.Bucket(self._connection, name))

    def feeds(self) -> AsyncFeeds:
        return AsyncFeeds(_native.Feeds(self._connection))
