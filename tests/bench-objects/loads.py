"""The loads, and how one of them runs."""

from argparse import Namespace
from collections.abc import Iterator
from typing import NamedTuple

from meter import measure
from system import GIB, KIB, LIST_KEYS, MIB, Requests, Row, System

READ_KEYS_MAX = 4096
READ_BYTES_MAX = 256 * MIB


class Load(NamedTuple):
    size: int
    clients: int
    # The most that the PUT writes to three nodes; one node takes twice as much. So a run needs at most 10 GiB.
    bytes_max: int


LOADS = {
    "list": Load(256, 1, 0),
    "4k": Load(4 * KIB, 16, 128 * MIB),
    "64k": Load(64 * KIB, 16, 448 * MIB),
    "64k-1": Load(64 * KIB, 1, 128 * MIB),
    "1m": Load(MIB, 16, 512 * MIB),
    "16m": Load(16 * MIB, 16, 768 * MIB),
    "stream": Load(GIB, 1, 0),
}


def run_load(system: System, name: str, options: Namespace) -> Iterator[Row]:
    """Yields the results of one load."""
    size, clients, bytes_max = LOADS[name]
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
    ops_max = max(clients, int(bytes_max * options.scale * (2 if system.nodes == 1 else 1)) // size)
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
