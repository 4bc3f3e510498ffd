"""Systems whose nodes have disks of their own. Nodes are counted from 0."""

import contextlib
import itertools
import json
import shutil
import signal
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Self

from drives import Drive, Throttle
from kvnode import KvnodeS3
from meter import wait_until_written
from results import Setup, wait_for
from stage import store
from system import GIB, HOST, LOAD_SECONDS_MAX, MIB, Failure, Row, System, program, until
from traffic import Values

FOUR_DISKS = (GIB,) * 4
FILE_BYTES = 8 * MIB
# A group keeps so much log, even if no member needs it.
SPARE_LOG_BYTES = 32 * MIB
# These make a small store behave like a large one: it has many files, and no cache holds its values.
SMALL_FILES = {"engine.segment_bytes_max": FILE_BYTES, "engine.value_cache_bytes": 0}
ALL_FILES_MOVE = SMALL_FILES | {"cold.disk_percent": 0}


class Machines(System):
    """Each node has a data disk, and value disks of these sizes. `with` mounts them, and starts the servers."""

    data_disk_bytes = GIB

    def __init__(self, setup: Setup, nodes: int, sizes: Sequence[int] = FOUR_DISKS) -> None:
        super().__init__(nodes, setup.folders)
        self._logs = setup.logs
        self._data_disks = [Drive(self.data_disk_path(node), self.data_disk_bytes) for node in range(nodes)]
        self.disks = [
            [Drive(self.path(f"node{node}-disk{number}"), size) for number, size in enumerate(sizes)]
            for node in range(nodes)
        ]
        self._throttle: Throttle | None = None

    def data_disk_path(self, node: int) -> Path:
        return self.path(node)

    def _drives(self) -> list[Drive]:
        return [*self._data_disks, *(drive for own in self.disks for drive in own)]

    def __enter__(self) -> Self:
        try:
            for drive in self._drives():
                drive.insert()
            self.open()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def limit(self, drive: Drive, bytes_per_second: int) -> None:
        self._throttle = self._throttle or Throttle()
        for pid in self.pids():
            self._throttle.admit(pid)
        self._throttle.limit(drive, bytes_per_second)

    def lift_limits(self) -> None:
        if self._throttle:
            self._throttle.lift()

    def launch(self, number: int) -> subprocess.Popen[bytes]:
        process = super().launch(number)
        if self._throttle:
            self._throttle.admit(process.pid)
        return process

    def stop(self, node: int) -> None:
        self.processes[node].terminate()
        self.processes[node].wait(LOAD_SECONDS_MAX)

    def start_again(self, node: int) -> None:
        self.processes[node] = self.launch(node)

    def ended_nodes(self) -> list[int]:
        return [node for node, process in enumerate(self.processes) if process.poll() is not None]

    def close(self) -> None:
        with signals_deferred():
            self.lift_limits()
            for node in range(len(self.processes)):
                self.kill(node)
            for drive in self._drives():
                drive.unmount()
            if self._throttle:
                self._throttle.close()
            if self._logs:
                self._logs.mkdir(parents=True, exist_ok=True)
                for log in self.folder.glob("log*"):
                    shutil.copy(log, self._logs / f"{self.folder.name}-{log.name}")
            super().close()


@contextlib.contextmanager
def signals_deferred() -> Iterator[None]:
    received: list[int] = []
    numbers = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
    handlers = {number: signal.signal(number, lambda number, _: received.append(number)) for number in numbers}
    try:
        yield
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)
        if received:
            signal.raise_signal(received[0])


class KvnodeMachines(Machines, KvnodeS3):
    def __init__(self, setup: Setup, nodes: int, config: Row, sizes: Sequence[int] = FOUR_DISKS) -> None:
        super().__init__(setup, nodes, sizes)
        self._config = config
        self._node_ports: list[int] = []
        self._paddings = itertools.count()

    def data_disk_path(self, node: int) -> Path:
        return self.path(node + 1)

    @staticmethod
    def value_dir(drive: Drive) -> Path:
        return drive.path / "kvnode"

    def node_flags(self, number: int) -> list[object]:
        # After the start, the leader's port comes last in `ports`.
        self._node_ports = list(self.ports)
        folders = [self.value_dir(drive) for drive in self.disks[number - 1]]
        for folder in folders:
            folder.mkdir()
        config = self._config | ({"value_dirs": list(map(str, folders))} if folders else {})
        file = self.path(f"{number}.toml")
        file.write_text("".join(f"{name} = {json.dumps(value)}\n" for name, value in config.items()))
        return ["--config", file]

    def start(self) -> None:
        super().start()
        self.ports = self._node_ports
        self.wait_until_healthy()

    def start_again(self, node: int) -> None:
        super().start_again(node)
        until("the start", self.page, self.metrics_ports[node], "/readyz")

    def wait_until_healthy(self) -> None:
        until("health", self.call, *self.kvadmin("cluster", "health"))

    def admin(self, node: int, *words: object) -> subprocess.CompletedProcess[str]:
        """Runs kvadmin with one node as its endpoint."""
        kvadmin = program("kvadmin", self.folders.programs)
        command = [kvadmin, "--endpoints", f"{HOST}:{self.ports[node]}", "--timeout", "60s", "-o", "json", *words]
        return subprocess.run(
            list(map(str, command)),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            env=self.environment,
            timeout=LOAD_SECONDS_MAX,
        )

    def complaints(self, node: int, *words: object) -> list[str]:
        """Returns the output of a command if it fails."""
        done = self.admin(node, *words)
        return [f"{' '.join(map(str, words))}: {done.stderr} {done.stdout}"] if done.returncode else []

    def command(self, node: int, *words: object) -> None:
        if complaints := self.complaints(node, *words):
            raise Failure(complaints[0])

    def disk_list(self, node: int) -> Row:
        done = self.admin(node, "disk", "list")
        if not done.stdout:
            raise Failure(f"disk list: {done.stderr}")
        return dict(json.loads(done.stdout)["nodes"][0])

    def state(self, node: int, drive: Drive) -> str:
        states = {disk["path"]: disk["state"] for disk in self.disk_list(node)["disks"]}
        return str(states[str(self.value_dir(drive))])

    def missing_bytes(self, node: int) -> int:
        return int(self.disk_list(node)["refill"]["missing_bytes"])

    def leader(self) -> int:
        return self.metric("kvnode_raft_leader_id") - 1

    def follower(self) -> int:
        return (self.leader() + 1) % self.nodes

    def term(self) -> int:
        return max(self.metric("kvnode_raft_term", node) for node in range(self.nodes))

    def replace(self, node: int, drive: Drive) -> None:
        """Mounts a new disk, and gives the command of the manual."""
        drive.insert()
        self.value_dir(drive).mkdir()
        self.command(node, "disk", "add", self.value_dir(drive))

    def move_all(self) -> None:
        """Waits until the value disks have all values that were put so far."""
        files = [self._local_files(node) for node in range(self.nodes)]
        # The end of the log never moves, so other values must fill it.
        padding_bytes = 2 * FILE_BYTES + (SPARE_LOG_BYTES + FILE_BYTES if self.nodes > 1 else 0)
        store(self, f"padding{next(self._paddings)}", MIB, padding_bytes // MIB)
        for node in range(self.nodes):
            self.command(node, "flush")
        if self.disks[0]:
            wait_for("the moves", lambda: not any(own & self._local_files(node) for node, own in enumerate(files)))
            # Some of the padding moves, too.
            wait_until_written(self.pids())

    def _local_files(self, node: int) -> set[int]:
        files = json.loads(self.admin(node, "cold", "status", "--files").stdout)["segment_files"]
        return {file["file"] for file in files if file["object"] is None}

    def filled(self, values: Values) -> Values:
        values.store(self)
        self.move_all()
        return values
