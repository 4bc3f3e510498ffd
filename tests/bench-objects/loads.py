"""The loads, and how one of them runs."""

from argparse import Namespace
from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from digests import digests_of
from meter import measure
from system import GIB, KIB, LIST_KEYS, MIB, Failure, Requests, Row, System

READ_KEYS_MAX = 4096
READ_BYTES_MAX = 256 * MIB


class Load(NamedTuple):
    size: int
    clients: int
    # The most that the PUT writes to three nodes; one node takes twice as much. So a run needs at most 16 GiB.
    bytes_max: int
    # Set for a PUT as the AWS SDKs send it.
    is_signed: bool = False
    # Length of the parts of a multipart upload. The clients then send parts.
    part: int | None = None

    def suits(self, kind: type[System]) -> bool:
        return kind.takes_sdk_loads if self.is_signed else kind.takes_plain_loads

    def ops_max(self, nodes: int, scale: float) -> int:
        ops = int(self.bytes_max * scale * (2 if nodes == 1 else 1)) // self.size
        return max(1 if self.part else self.clients, ops)


LOADS = {
    "list": Load(256, 1, 0),
    "4k": Load(4 * KIB, 16, 128 * MIB),
    "64k": Load(64 * KIB, 16, 448 * MIB),
    "64k-1": Load(64 * KIB, 1, 128 * MIB),
    "1m": Load(MIB, 16, 512 * MIB),
    "16m": Load(16 * MIB, 16, 768 * MIB),
    "stream": Load(GIB, 1, 0),
    "signed-1m": Load(MIB, 16, 512 * MIB, is_signed=True),
    "signed-16m": Load(16 * MIB, 16, 768 * MIB, is_signed=True),
    # The defaults of boto3 and of the AWS CLI.
    "multipart": Load(128 * MIB, 10, 768 * MIB, is_signed=True, part=8 * MIB),
}


def run_signed(system: System, name: str, options: Namespace) -> Row:
    load = LOADS[name]
    ops_max = load.ops_max(system.nodes, options.scale)
    puts = Requests("put", name, load.size, load.clients, options.seconds, ops_max, part=load.part)
    put = measure(system, replace(puts, digests=digests_of(system, puts)))
    if system.generate(Requests("verify", name, load.size, 4, ops_max=put["ops"]))["ops"] != put["ops"]:
        raise Failure("the objects were not read in time; lower --scale")
    return put


def run_load(system: System, name: str, options: Namespace) -> Iterator[Row]:
    """Yields the results of one load."""
    load = LOADS[name]
    size, clients = load.size, load.clients
    if load.is_signed:
        yield run_signed(system, name, options)
        return
    if name == "list":
        if system.marker is not None:
            # This load comes first, so its PUTs also warm up the system.
            system.generate(Requests("put", name, size, 16, ops_max=LIST_KEYS))
            system.generate(Requests("list", name, size, ops_max=len(system.ports), keys=LIST_KEYS))
            yield measure(system, Requests("list", name, size, seconds=options.seconds / 2, keys=LIST_KEYS))
        return
    if name == "stream":
        size = options.stream_mib * MIB
    system.prepare(name, size)
    keys_max = max(1, min(READ_KEYS_MAX, READ_BYTES_MAX // size))
    ops_max = load.ops_max(system.nodes, options.scale)
    if system.measures_puts:
        put = measure(system, Requests("put", name, size, clients, options.seconds, ops_max))
        yield put
    else:
        put = system.generate(Requests("put", name, size, clients, options.seconds, min(ops_max, keys_max)))
    keys = min(put["ops"], keys_max)
    if name == "stream":
        once = Requests("get", name, size, ops_max=1)
        get = measure(system, once)
        if get["disk_read_bytes"] > size / 20:
            # kvnode fills the page cache only with the second read.
            system.generate(once)
            get = measure(system, once) | {"first_read_s": get["seconds"]}
    else:
        system.warm(name, size, keys)
        get = measure(system, Requests("get", name, size, clients, options.seconds, keys=keys))
    yield get | {"keys": keys}
