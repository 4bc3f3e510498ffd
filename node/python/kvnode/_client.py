"""The client whose calls block."""

import inspect
import io
from collections.abc import Callable, Sequence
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
from ._files import TextWriter, UploadWriter, ValueReader, ValueWriter, store
from ._iterators import Feed, Items, Watch
from ._native import Batch, Upload
from ._records import BucketInfo, Change, FeedInfo, Folder, Gone, Item, KeyInfo, UpToDate, Version

T = TypeVar("T")


class Transaction(BaseTransaction):
    """One run of a transaction: see `Client.transaction`. Its reads see its own writes."""

    def get(self, key: Key) -> bytes | None:
        """Returns a value, or None if the key does not exist."""
        return self._run.get(key).wait()

    def info(self, key: Key) -> KeyInfo | None:
        """Returns the description of a value, without reading it."""
        return self._run.info(key).wait()

    def exists(self, key: Key) -> bool:
        """Returns true if the key exists."""
        return self._run.info(key).wait() is not None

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
    ) -> list[Item]:
        """Returns up to 1,000 keys in order: see `Client.scan`."""
        return self._run.scan(Range(prefix, start, end, limit, reverse, keys_only, omit_long_values)).wait()

    def add(self, key: Key, amount: int = 1) -> int:
        """Adds to a counter, and returns its new value."""
        return self._run.add(key, amount).wait()


class Bucket:
    """The handle of a bucket. Its calls take the name of an object, which is its key without `BUCKET/`."""

    def __init__(self, bucket: _native.Bucket) -> None:
        self._bucket = bucket

    def create(self) -> bool:
        """Creates the bucket. Returns false if it has existed."""
        return self._bucket.create().wait()

    def status(self) -> BucketInfo | None:
        """Returns the basic settings, or None if there is no such bucket."""
        return self._bucket.status().wait()

    def set_versioning(self, keeps_versions: bool) -> None:
        """Turns versioning on, or suspends it."""
        self._bucket.set_versioning(keeps_versions).wait()

    def set_quota(self, size: int | None) -> None:
        """Sets or removes the limit for the bytes of all objects, old versions and unfinished uploads."""
        self._bucket.set_quota(size).wait()

    def versions(self, name: Key) -> Items[Version]:
        """Lists the versions and delete markers of one object, the newest first."""
        return Items(self._bucket.versions(name))

    def versions_with_prefix(self, prefix: Key = "") -> Items[Version]:
        """Lists the versions of all objects whose names begin with the prefix."""
        return Items(self._bucket.versions_with_prefix(prefix))

    def open_version(self, name: Key, id: str) -> ValueReader:
        """Opens a version. Raises `FileNotFoundError` if there is none, or if it is a delete marker."""
        return ValueReader(self._bucket.open_version(name, id).wait(), name)

    def restore_version(self, name: Key, id: str) -> int:
        """Makes a copy of a version the current value, and returns the new revision."""
        return self._bucket.restore_version(name, id).wait()

    def remove_version(self, name: Key, id: str) -> None:
        """Removes a version or a delete marker permanently."""
        self._bucket.remove_version(name, id).wait()


class Feeds:
    """The handle for the feeds of a store. Creating and removing one needs the role admin."""

    def __init__(self, feeds: _native.Feeds) -> None:
        self._feeds = feeds

    def create(self, name: str, prefix: Key, *, user: str | None = None) -> bool:
        """Creates a feed with the changes of a prefix from now on, which `user` may consume.

        Returns false if the same feed exists, which keeps its position.
        """
        return self._feeds.create(name, prefix, user).wait()

    def list(self) -> Sequence[FeedInfo]:
        """Returns the feeds whose prefix the user may read."""
        return self._feeds.list().wait()

    def remove(self, name: str) -> bool:
        """Removes a feed. Returns false if there is none."""
        return self._feeds.remove(name).wait()


class Client(BaseClient):
    """A client of a store. Threads can share it, it works after a fork, and it needs no closing.

    A key is `str` or `bytes`. The client retries each call until its timeout, and no write takes effect twice.
    A call that fails raises a `kvnode.Error`. Ctrl-C ends a call, but its write may still happen.
    """

    def get(self, key: Key) -> bytes | None:
        """Returns a value of up to 511 MiB, or None if the key does not exist. `open` reads any value."""
        return self._connection.get(key).wait()

    def get_many(self, keys: Sequence[Key]) -> list[bytes | None]:
        """Returns several values, in the order of their keys. They do not come from one snapshot."""
        return self._connection.get_many(key_list(keys)).wait()

    def info(self, key: Key) -> KeyInfo | None:
        """Returns the description of a value without reading it, or None if the key does not exist."""
        return self._connection.info(key).wait()

    def exists(self, key: Key) -> bool:
        """Returns true if the key exists."""
        return self._connection.exists(key).wait()

    def put(
        self,
        key: Key,
        value: Value,
        *,
        ttl: Seconds | None = None,
        expect: Expect | None = None,
        content_type: str | None = None,
        metadata: Metadata | None = None,
    ) -> int:
        """Sets a key, and returns its new revision. The write is durable then.

        The value is text, any buffer, the `pathlib.Path` of a file, or a binary file from its present position on.
        It may have any length. With `ttl`, the key expires after that time. With `expect`, the call raises `Refused`
        unless the key has this revision, or is `ABSENT`. The names in `metadata` are stored in lower case.
        """
        options = PutOptions(ttl, expect, content_type, metadata)
        source = Source(value)
        if (short := source.short()) is not None:
            return self._connection.commit(options.batch(key, short)).wait()
        return store(self._connection.begin_put(key, source.size, options), source)

    def delete(self, key: Key, *, expect: Expect | None = None) -> int:
        """Deletes a key, and returns the revision of the delete. A missing key is no error."""
        return self._connection.commit(checked(key, expect).delete(key)).wait()

    def add(self, key: Key, amount: int = 1) -> int:
        """Adds to a counter of 64 bits, and returns its new value. A missing key counts as 0."""
        return self._connection.add(key, amount).wait()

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
    ) -> Items[Item]:
        """Lists keys with their values, in order, from one snapshot.

        The keys begin with `prefix`. The list begins at the key `start`, and stops before the key `end`; both include
        the prefix. A value above 64 MiB raises `Invalid`, unless you set `keys_only` or `omit_long_values`.
        """
        return Items(self._connection.scan(Range(prefix, start, end, limit, reverse, keys_only, omit_long_values)))

    def browse(self, prefix: Key = "", *, delimiter: Key = "/", after: Key | None = None) -> Items[KeyInfo | Folder]:
        """Lists the keys and folders directly below a prefix, but no values. An empty delimiter lists all keys."""
        return Items(self._connection.browse(prefix, delimiter, after))

    def commit(self, batch: Batch) -> int:
        """Writes all changes of a batch, and returns the revision of the first. A failed check raises `Refused`."""
        return self._connection.commit(batch).wait()

    def upload(self, key: Key, value: Value) -> Upload:
        """Stages a value: stores it, but leaves the key unchanged until a batch or a transaction puts the result."""
        source = Source(value)
        return store(self._connection.begin_upload(key, source.size), source)

    def begin_upload(self, key: Key, *, size: int | None = None) -> UploadWriter:
        """Returns a binary file whose content is staged. With `size`, content of another length is an error."""
        return UploadWriter(self._connection.begin_upload(key, size), key)

    def discard(self, upload: Upload) -> None:
        """Deletes staged content, which would otherwise stay for 7 days. Does nothing if it was written."""
        self._connection.discard(upload).wait()

    def transaction(self, function: Callable[[Transaction], T]) -> T:
        """Calls the function, makes its writes if nothing that it has read has changed, and returns its result.

        Otherwise it calls the function again, which therefore must have no other effects. If the function raises an
        exception, nothing is written.
        """
        conflicts = _native.Conflicts(self._connection)
        while True:
            run = conflicts.begin().wait()
            try:
                result = function(Transaction(run))
            except (Timeout, Unavailable):
                raise
            except Exception:
                # Values of different times may have caused it.
                run.discard()
                if conflicts.end(run).wait():
                    raise
            else:
                if inspect.iscoroutine(result) or inspect.isgenerator(result):
                    result.close()
                    raise TypeError("the function must not be a generator, and may be async only for `AsyncClient`")
                if conflicts.end(run).wait():
                    return result
            finally:
                run.close()

    @overload
    def open(self, key: Key, mode: Literal["rb"] = "rb") -> ValueReader: ...

    @overload
    def open(
        self,
        key: Key,
        mode: Literal["wb"],
        *,
        size: int | None = None,
        ttl: Seconds | None = None,
        expect: Expect | None = None,
        content_type: str | None = None,
        metadata: Metadata | None = None,
    ) -> ValueWriter: ...

    @overload
    def open(self, key: Key, mode: Literal["r"]) -> io.TextIOWrapper: ...

    @overload
    def open(
        self,
        key: Key,
        mode: Literal["w"],
        *,
        size: int | None = None,
        ttl: Seconds | None = None,
        expect: Expect | None = None,
        content_type: str | None = None,
        metadata: Metadata | None = None,
    ) -> TextWriter: ...

    def open(
        self,
        key: Key,
        mode: str = "rb",
        *,
        size: int | None = None,
        ttl: Seconds | None = None,
        expect: Expect | None = None,
        content_type: str | None = None,
        metadata: Metadata | None = None,
    ) -> ValueReader | ValueWriter | io.TextIOWrapper:
        """Opens a value as a file.

        With "rb", the file can seek, and a missing key raises `FileNotFoundError`. With "wb", it replaces the value
        when it is closed, with the options of `put`. With `size`, content of another length is an error.
        "r" and "w" do the same for text in UTF-8.
        """
        options = PutOptions(ttl, expect, content_type, metadata)
        if is_for_writing(mode, ("rb", "wb", "r", "w"), size, options):
            writer = ValueWriter(self._connection.begin_put(key, size, options), key)
            return writer if mode == "wb" else TextWriter(writer)
        reader = ValueReader(self._connection.open_reader(key).wait(), key)
        return reader if mode == "rb" else io.TextIOWrapper(reader, "utf-8")

    def watch(self, prefix: Key = "", *, after: str | None = None, value_bytes_max: int | None = None) -> Watch:
        """Returns each put and delete of a prefix, from now on, or after an earlier `Watch.position`.

        Changes have the values of up to `value_bytes_max`, which may be 1 MiB. An expiry is no change.
        """
        return Watch(self._connection.watch(prefix, after, value_bytes_max).wait())

    def mirror(self, prefix: Key = "", *, value_bytes_max: int | None = None) -> Items[Change | Gone | UpToDate]:
        """Returns the keys of a prefix, then `UpToDate`, and then each change and expiry. It waits through outages."""
        return Items(self._connection.mirror(prefix, value_bytes_max))

    def feed(self, name: str) -> Feed:
        """Returns the changes of a feed from its last commit on, and takes it over from any other consumer."""
        return Feed(self._connection.feed(name))

    def bucket(self, name: str) -> Bucket:
        """Returns the handle of a bucket, whose objects are the keys that begin with `NAME/`."""
        return Bucket(_native.Bucket(self._connection, name))

    def feeds(self) -> Feeds:
        """Returns the handle that creates, lists and removes feeds."""
        return Feeds(_native.Feeds(self._connection))
