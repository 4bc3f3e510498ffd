"""Compares the package with boto3 and obstore, which use S3, on one node. Prints a table in Markdown.

pip install boto3 obstore ./node/python
cargo build --profile dist
KV_PROGRAMS=target/dist python3 node/python/tests/bench.py
"""

import os
import statistics
import tempfile
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Protocol

import boto3
import botocore.config
import obstore.store
from harness import MIB, Cluster

import kvnode

ROUNDS = 3
SECONDS = 3
THREADS = 16
KEYS = 64
FILE_BYTES = 1024 * MIB
# The access key and secret key of an open store.
ANONYMOUS = "anonymous"


class Library(Protocol):
    def get(self, name: str) -> object: ...
    def put(self, name: str, value: bytes) -> object: ...
    def put_file(self, name: str, path: Path) -> object: ...
    def read_into(self, name: str, buffer: bytearray) -> None: ...


class Kvnode:
    def __init__(self, address: str) -> None:
        self._kv = kvnode.Client(address)

    def get(self, name: str) -> object:
        return self._kv.get(f"bench/{name}")

    def put(self, name: str, value: bytes) -> object:
        return self._kv.put(f"bench/{name}", value)

    def put_file(self, name: str, path: Path) -> object:
        return self._kv.put(f"bench/{name}", path)

    def read_into(self, name: str, buffer: bytearray) -> None:
        with self._kv.open(f"bench/{name}") as file:
            file.readinto(buffer)


class Boto3:
    def __init__(self, address: str) -> None:
        session = boto3.Session(ANONYMOUS, ANONYMOUS, region_name="us-east-1")
        config = botocore.config.Config(max_pool_connections=THREADS)
        self._s3 = session.client("s3", endpoint_url=f"http://{address}", config=config)

    def get(self, name: str) -> object:
        return self._s3.get_object(Bucket="bench", Key=name)["Body"].read()

    def put(self, name: str, value: bytes) -> object:
        return self._s3.put_object(Bucket="bench", Key=name, Body=value)

    def put_file(self, name: str, path: Path) -> object:
        return self._s3.upload_file(str(path), "bench", name)

    def read_into(self, name: str, buffer: bytearray) -> None:
        fill(buffer, self._s3.get_object(Bucket="bench", Key=name)["Body"].iter_chunks(MIB))


class Obstore:
    def __init__(self, address: str) -> None:
        self._store = obstore.store.S3Store(
            "bench",
            endpoint=f"http://{address}",
            access_key_id=ANONYMOUS,
            secret_access_key=ANONYMOUS,
            region="us-east-1",
            client_options={"allow_http": True},
        )

    def get(self, name: str) -> object:
        return self._store.get(name).bytes()

    def put(self, name: str, value: bytes) -> object:
        return self._store.put(name, value)

    def put_file(self, name: str, path: Path) -> object:
        return self._store.put(name, path)

    def read_into(self, name: str, buffer: bytearray) -> None:
        fill(buffer, self._store.get(name).stream(MIB))


def fill(buffer: bytearray, pieces: Iterable[bytes]) -> None:
    rest = memoryview(buffer)
    for piece in pieces:
        rest[: len(piece)] = piece
        rest = rest[len(piece) :]


def calls_per_second(call: Callable[[int], object], threads: int) -> float:
    def repeat(thread: int) -> int:
        count = 0
        while time.monotonic() < start + SECONDS:
            call((thread + count) % KEYS)
            count += 1
        return count

    start = time.monotonic()
    with ThreadPoolExecutor(threads) as pool:
        return sum(pool.map(repeat, range(threads))) / (time.monotonic() - start)


def megabytes_per_second(call: Callable[[], object]) -> float:
    start = time.monotonic()
    call()
    return FILE_BYTES / 1e6 / (time.monotonic() - start)


def measure(library: Library, file: Path) -> dict[str, float]:
    """Runs each load once. The reads come from the page cache."""
    short = os.urandom(4096)
    long = os.urandom(MIB)
    for number in range(KEYS):
        library.put(f"short/{number}", short)
        library.put(f"long/{number}", long)
    rates = {
        "4 KiB get, one thread (1/s)": calls_per_second(lambda number: library.get(f"short/{number}"), 1),
        "1 MiB get, 16 threads (1/s)": calls_per_second(lambda number: library.get(f"long/{number}"), THREADS),
        "4 KiB put, 16 threads (1/s)": calls_per_second(lambda number: library.put(f"new/{number}", short), THREADS),
        "1 GiB file, put (MB/s)": megabytes_per_second(lambda: library.put_file("file", file)),
    }
    buffer = bytearray(FILE_BYTES)
    # The node fills the page cache only with the second read.
    for _ in range(3):
        rates["1 GiB, `readinto` (MB/s)"] = megabytes_per_second(lambda: library.read_into("file", buffer))
    assert buffer == file.read_bytes()
    return rates


def main() -> None:
    libraries: list[Callable[[str], Library]] = [Kvnode, Boto3, Obstore]
    rounds: dict[Callable[[str], Library], list[dict[str, float]]] = {library: [] for library in libraries}
    with tempfile.NamedTemporaryFile() as file:
        file.writelines(os.urandom(MIB) for _ in range(FILE_BYTES // MIB))
        file.flush()
        os.fsync(file.fileno())
        for number in range(ROUNDS):
            for library in libraries[number:] + libraries[:number]:
                with Cluster() as node:
                    node.kvadmin("bucket", "create", "bench")
                    rounds[library].append(measure(library(node.endpoints), Path(file.name)))
    print("| load | kvnode | boto3 | obstore | times boto3 | times obstore |\n|---|---:|---:|---:|---:|---:|")
    for load in rounds[Kvnode][0]:
        own, *others = (statistics.median(rates[load] for rates in rounds[library]) for library in libraries)
        cells = [f"{rate:,.0f}" for rate in (own, *others)] + [f"{own / other:.2f}" for other in others]
        print(f"| {load} | {' | '.join(cells)} |")


if __name__ == "__main__":
    main()
