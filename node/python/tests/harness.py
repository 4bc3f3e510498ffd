"""Real nodes on loopback. `KV_PROGRAMS` names the folder with `kvnode` and `kvadmin`."""

import json
import os
import socket
import subprocess
import tempfile
import time
import unittest
from collections.abc import Callable
from pathlib import Path
from typing import ClassVar, Self

import kvnode

ROOT = Path(__file__).resolve().parents[3]
PROGRAMS = Path(os.environ.get("KV_PROGRAMS", ROOT / "target/debug"))
MIB = 1 << 20
PATIENCE_SECONDS = 60


def wait_until(condition: Callable[[], object]) -> None:
    end = time.monotonic() + PATIENCE_SECONDS
    while not condition():
        assert time.monotonic() < end, "the condition has not come true"
        time.sleep(0.02)


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return f"127.0.0.1:{server.getsockname()[1]}"


class Cluster:
    """Nodes with their data in a temporary folder."""

    def __init__(self, count: int = 1, *flags: str) -> None:
        self._folder = tempfile.TemporaryDirectory()
        self._flags = flags
        self._nodes: dict[int, subprocess.Popen[str]] = {}
        self.addresses = {id: free_address() if count > 1 else "127.0.0.1:0" for id in range(1, count + 1)}

    def __enter__(self) -> Self:
        for id in self.addresses:
            self.start(id)
        return self

    def __exit__(self, *_: object) -> None:
        for id in list(self._nodes):
            self.kill(id)
        self._folder.cleanup()

    @property
    def endpoints(self) -> str:
        return ",".join(self.addresses.values())

    def start(self, id: int) -> None:
        command = [str(PROGRAMS / "kvnode"), f"--node-id={id}", f"--data-dir={self._folder.name}/{id}", *self._flags]
        command += [f"--listen={self.addresses[id]}", "--http=127.0.0.1:0"]
        if len(self.addresses) > 1:
            command.append("--initial-cluster=" + ",".join(f"{n}={address}" for n, address in self.addresses.items()))
        node = self._nodes[id] = subprocess.Popen(
            command, stdout=subprocess.PIPE, text=True, env=os.environ | {"KVNODE_LOG_LEVEL": "error"}
        )
        assert node.stdout is not None
        ready = dict(field.split("=") for field in node.stdout.readline().split()[1:])
        self.addresses[id] = ready["listen"]

    def kill(self, id: int) -> None:
        with self._nodes.pop(id) as node:
            node.kill()

    def kvadmin(self, *arguments: str) -> str:
        command = [str(PROGRAMS / "kvadmin"), "--endpoints", self.endpoints, *arguments]
        environment = os.environ | {"KVNODE_DATA_DIR": f"{self._folder.name}/1"}
        return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True, env=environment).stdout

    def leader(self) -> int:
        return int(json.loads(self.kvadmin("-o", "json", "cluster", "status"))["leader_id"])

    def sent_bytes(self) -> int:
        """Returns the bytes that the first node has written to its sockets and files."""
        counters = Path(f"/proc/{self._nodes[1].pid}/io").read_text().split()
        return int(counters[counters.index("wchar:") + 1])

    def uploads(self) -> int:
        return len(json.loads(self.kvadmin("-o", "json", "uploads")))


class NodeTest(unittest.TestCase):
    """The tests of a class share a node."""

    cluster: ClassVar[Cluster]
    kv: ClassVar[kvnode.Client]

    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster = cls.enterClassContext(Cluster())
        cls.kv = kvnode.Client(cls.cluster.endpoints, timeout=PATIENCE_SECONDS)

    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def assert_value(self, key: str, expected: bytes | None) -> None:
        """Does not print long values."""
        self.assertTrue(self.kv.get(key) == expected, key)

    def info(self, key: str) -> kvnode.KeyInfo:
        found = self.kv.info(key)
        assert found is not None
        return found
