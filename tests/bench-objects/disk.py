"""The disk without a store: its own limit, and the page cache. Both are in disk.c."""

import json
import os
import subprocess
from pathlib import Path

from system import MIB, Failure, Folders, Row, System, die_with_parent

# The plain program's names in the results, and its modes.
PLAIN_READERS = {"disk-buffered": "buffered", "disk-direct": "direct"}


def call_disk(folders: Folders, **options: object) -> str:
    command = [str(folders.root / "disk"), *(f"{name}={value}" for name, value in options.items())]
    ended = subprocess.run(command, capture_output=True, text=True, preexec_fn=die_with_parent)
    if ended.returncode:
        raise Failure(f"disk: {ended.stderr.strip()}")
    return ended.stdout


def drop_from_page_cache(system: System) -> None:
    """Drops the files of one system. Dirty and mapped pages stay."""
    call_disk(system.folders, drop=system.folder)


def write_random_file(path: Path, size: int) -> None:
    block = os.urandom(32 * MIB)
    with path.open("wb") as file:
        for at in range(0, size, len(block)):
            file.write(block[: size - at])


def read_plainly(folders: Folders, file: Path, **options: object) -> Row:
    """Returns the figures of the plain program. The options are those of disk.c."""
    return dict(json.loads(call_disk(folders, read=file, **options)))
