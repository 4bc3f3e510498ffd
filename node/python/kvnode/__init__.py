"""The Python client of kvnode, a replicated key-value store for large values.

    kv = kvnode.Client("127.0.0.1:7400")
    kv.put("greeting", "hello")
    assert kv.get("greeting") == b"hello"

`Client` describes all calls, and `AsyncClient` has the same for asyncio.
"""

import os

from . import _native
from ._async_client import AsyncBucket, AsyncClient, AsyncFeeds, AsyncTransaction
from ._client import Bucket, Client, Feeds, Transaction
from ._errors import (
    Corrupt,
    Denied,
    Error,
    Gap,
    Invalid,
    NoSpace,
    OutcomeUnknown,
    Refused,
    Timeout,
    Unavailable,
    UploadEnded,
)
from ._files import (
    AsyncUploadWriter,
    AsyncValueReader,
    AsyncValueWriter,
    TextWriter,
    UploadWriter,
    ValueReader,
    ValueWriter,
)
from ._iterators import AsyncFeed, AsyncItems, AsyncWatch, Feed, Items, Watch
from ._native import Batch, Upload
from ._records import (
    ABSENT,
    Absent,
    BucketInfo,
    Change,
    FeedChange,
    FeedInfo,
    Folder,
    Gone,
    Item,
    KeyInfo,
    UpToDate,
    Version,
)

__all__ = [
    "ABSENT",
    "Absent",
    "AsyncBucket",
    "AsyncClient",
    "AsyncFeed",
    "AsyncFeeds",
    "AsyncItems",
    "AsyncTransaction",
    "AsyncUploadWriter",
    "AsyncValueReader",
    "AsyncValueWriter",
    "AsyncWatch",
    "Batch",
    "Bucket",
    "BucketInfo",
    "Change",
    "Client",
    "Corrupt",
    "Denied",
    "Error",
    "Feed",
    "FeedChange",
    "FeedInfo",
    "Feeds",
    "Folder",
    "Gap",
    "Gone",
    "Invalid",
    "Item",
    "Items",
    "KeyInfo",
    "NoSpace",
    "OutcomeUnknown",
    "Refused",
    "TextWriter",
    "Timeout",
    "Transaction",
    "Unavailable",
    "UpToDate",
    "Upload",
    "UploadEnded",
    "UploadWriter",
    "ValueReader",
    "ValueWriter",
    "Version",
    "Watch",
]

os.register_at_fork(before=_native.before_fork, after_in_parent=_native.after_fork_in_parent)
