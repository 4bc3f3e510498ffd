"""The interface of loads that share one data set."""

from abc import ABC, abstractmethod
from argparse import Namespace
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import ClassVar

from system import Failure, Folders, Requests, Row, System

FILL_CLIENTS = 16


class Stage(ABC):
    """A data set on one node, and its loads. Each system stores it once, and keeps it for all rounds."""

    name: str
    # Titles of the loads, by name.
    titles: Mapping[str, str]
    # Environment variables that make a small data set behave like a large one. The caller's own ones win.
    settings: ClassVar[dict[str, str]] = {
        # This cache would hold much of a small data set, and next to nothing of a large store.
        "KVNODE_ENGINE_VALUE_CACHE_BYTES": "0",
        # The scanner would bring files back into the page cache.
        "MINIO_SCANNER_SPEED": "slowest",
    }

    def variant(self, kind: type[System]) -> type[System] | None:
        """Returns the class that runs a system in this stage; None if it takes no part."""
        return kind

    @abstractmethod
    def fill(self, system: System, options: Namespace) -> None:
        """Stores the data set."""

    @abstractmethod
    def measure(self, system: System, load: str, options: Namespace) -> Row:
        """Returns the result of one round of a load."""

    @abstractmethod
    def verify(self, system: System, options: Namespace) -> None:
        """Compares all bytes. It runs last, so that it warms no cache."""

    def limits(self, folders: Folders, load: str, options: Namespace) -> Iterator[Row]:
        """Yields the results of a plain program for the same work, each with its `system`."""
        yield from ()

    def clean_up(self, folders: Folders) -> None:
        """Deletes the file of the plain program."""
        self.plain_file(folders).unlink(missing_ok=True)

    def plain_file(self, folders: Folders) -> Path:
        return folders.root / f"{self.name}.plain"


def store(system: System, name: str, size: int, keys: int) -> None:
    if system.generate(Requests("put", name, size, min(FILL_CLIENTS, keys), ops_max=keys))["ops"] != keys:
        raise Failure("the data set was not stored in time; lower --scale")
