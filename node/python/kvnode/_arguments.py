"""The types of arguments, and the forms in which the native module takes them."""

import os
import stat
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from typing import NamedTuple, Protocol, TypeAlias

from . import _native
from ._records import Absent


class _Buffer(Protocol):
    """`collections.abc.Buffer`, which Python 3.11 lacks."""

    def __buffer__(self, flags: int, /) -> memoryview: ...


class _Array(Protocol):
    """An array of NumPy, whose types declare no buffer before Python 3.12."""

    @property
    def __array_interface__(self) -> object: ...


class BinaryFile(Protocol):
    def read(self, size: int, /) -> bytes: ...


Buffer: TypeAlias = _Buffer | _Array
Key: TypeAlias = str | bytes
Content: TypeAlias = str | Buffer
Value: TypeAlias = Content | BinaryFile | os.PathLike[str]
Path: TypeAlias = str | os.PathLike[str]
Seconds: TypeAlias = float | timedelta
Expect: TypeAlias = int | Absent
Metadata: TypeAlias = Mapping[str, str]


@dataclass(frozen=True)
class Settings:
    endpoints: str
    token: str | None = field(repr=False)
    token_file: Path | None
    tls_ca: Path | None
    tls_cert: Path | None
    tls_key: Path | None
    timeout: Seconds | None


class Range(NamedTuple):
    prefix: Key
    start: Key | None
    end: Key | None
    limit: int | None
    reverse: bool
    keys_only: bool
    omit_long_values: bool


class PutOptions(NamedTuple):
    ttl: Seconds | None
    expect: Expect | None
    content_type: str | None
    metadata: Metadata | None

    def batch(self, key: Key, value: Content) -> _native.Batch:
        batch = checked(key, self.expect)
        return batch.put(key, value, ttl=self.ttl, content_type=self.content_type, metadata=self.metadata)


def checked(key: Key, expect: Expect | None) -> _native.Batch:
    """Returns a batch with this condition, if there is one."""
    return _native.Batch() if expect is None else _native.Batch().check(key, expect)


def is_for_writing(mode: str, modes: Sequence[str], size: int | None, options: PutOptions) -> bool:
    """Checks the arguments of `open`."""
    if mode not in modes:
        raise ValueError(f"the mode must be one of {modes}, not {mode!r}")
    if "r" in mode and any(option is not None for option in (size, *options)):
        raise TypeError("only a file for writing takes options")
    return "w" in mode


def key_list(keys: Sequence[Key]) -> list[Key]:
    if isinstance(keys, str | bytes):
        raise TypeError("expected several keys, not one")
    return list(keys)


class Source:
    """A value of any type, as pieces of at most one part."""

    size: int | None = None
    """The length of the value, if it is known."""
    memory: memoryview | None = None
    """The value, unless it is a file."""

    def __init__(self, value: Value) -> None:
        self._value = value.encode() if isinstance(value, str) else value
        if isinstance(value, os.PathLike):
            status = os.stat(value)
            # Pipes, and the files in /proc, do not tell their size.
            self.size = status.st_size or None if stat.S_ISREG(status.st_mode) else None
            return
        try:
            view = _native.view_of(self._value)
        except TypeError as error:
            if not hasattr(value, "read"):
                expected = "a value as str, bytes, another buffer, a binary file or a path"
                raise TypeError(f"expected {expected}, not {type(value).__name__}") from error
        else:
            # Only bytes that are not contiguous are copied.
            self.memory = view.cast("B") if view.c_contiguous and view.nbytes else memoryview(view.tobytes())
            self.size = view.nbytes

    def short(self) -> Content | None:
        """Returns the value if it is in memory, and shorter than a part."""
        if self.memory is None or len(self.memory) >= _native.PART_BYTES:
            return None
        return self._value if isinstance(self._value, bytes) else self.memory

    def pieces(self) -> Iterator[Content]:
        if isinstance(self._value, bytes):
            yield self._value
        elif self.memory is not None:
            for start in range(0, len(self.memory), _native.PART_BYTES):
                yield self.memory[start : start + _native.PART_BYTES]
        elif isinstance(self._value, os.PathLike):
            with open(self._value, "rb", buffering=0) as file:
                yield from _read_to_end(file)
        else:
            yield from _read_to_end(self._value)  # type: ignore[arg-type]


def _read_to_end(file: BinaryFile) -> Iterator[bytes]:
    while True:
        piece = file.read(_native.PART_BYTES)
        if not isinstance(piece, bytes | bytearray | memoryview):
            raise TypeError(f"expected a blocking file with the mode 'rb', but `read` returns {type(piece).__name__}")
        if not piece:
            return
        yield piece
