"""The results of calls. `src/records.rs` makes them. Sizes are in bytes, and times in seconds since 1970."""

import enum
from dataclasses import dataclass
from typing import Final, Literal


class Absent(enum.Enum):
    """The type of `ABSENT`."""

    ABSENT = "ABSENT"

    def __repr__(self) -> str:
        return "kvnode.ABSENT"


ABSENT: Final = Absent.ABSENT
"""The condition that a key does not exist."""


@dataclass(slots=True)
class KeyInfo:
    """The description of a value."""

    key: str
    revision: int
    size: int
    written_at: int | None
    expires_at: int | None
    content_type: str | None
    metadata: dict[str, str]


@dataclass(slots=True)
class Folder:
    """The common start of some keys, up to and including the delimiter."""

    key: str


@dataclass(slots=True)
class Item:
    """A key of a scan."""

    key: str
    value: bytes | None
    """None only with `keys_only` or `omit_long_values`."""
    revision: int
    size: int
    expires_at: int | None


@dataclass(slots=True)
class Change:
    """A put or a delete."""

    key: str
    revision: int
    size: int | None
    """None for a delete."""
    value: bytes | None
    """None unless it is within `value_bytes_max`, and has not been replaced since."""
    expires_at: int | None


@dataclass(slots=True)
class Gone:
    """A key of a mirror was deleted, or has expired."""

    key: str


@dataclass(slots=True)
class UpToDate:
    """The events of a mirror so far give the present state of its keys."""


@dataclass(slots=True)
class FeedChange:
    """A change in a feed."""

    key: str
    revision: int
    size: int | None
    """None if the key has no value afterwards."""
    kind: Literal["put", "delete", "delete-marker", "version-removed", "amendment", "other"]
    is_old_version: bool
    """True if only an old version has changed, so that the key has the same value as before."""
    changed_at: int


@dataclass(slots=True)
class FeedInfo:
    """The state of a feed."""

    name: str
    prefix: str
    user: str | None
    behind: float
    """The seconds since its consumer had finished all changes."""
    has_gap: bool
    failure: str | None


@dataclass(slots=True)
class BucketInfo:
    """The basic settings of a bucket."""

    keeps_versions: bool
    quota: int | None
    used: int | None
    """The size that counts for the quota. None without a quota, and before the first count."""


@dataclass(slots=True)
class Version:
    """A version of an object, or a delete marker."""

    name: str
    """The key without `BUCKET/`."""
    id: str
    is_latest: bool
    is_delete_marker: bool
    info: KeyInfo
