"""Processes of kvnode with default settings, and commands of kvadmin."""

import contextlib
import http.client
import json
import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from s3 import HOST

# Variables such as KVNODE_LISTEN would change the nodes.
ENVIRONMENT = {name: text for name, text in os.environ.items() if name in ("PATH", "TMPDIR")}
WAIT_SECONDS_MAX = 300


class Failure(Exception):
    """A command has failed, or a state was not reached in time."""


def wait_for(check: Callable[[], object]) -> None:
    """Repeats the check until it raises no error."""
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while True:
        try:
            check()
            return
        except (Failure, OSError, http.client.HTTPException):
            if time.monotonic() > deadline:
                raise
        time.sleep(0.5)


class Node:
    def __init__(self, number: int, port: int, directory: Path, command: list[str], log: Path) -> None:
        self.number = number
        self.port = port
        self.address = f"{HOST}:{port}"
        self.directory = directory
        self.starts = 0
        # Clients call only nodes that are in service.
        self.is_in_service = False
        self._log = log
        self._command = [*command, f"--node-id={number}", f"--data-dir={directory}"]
        self._command += [f"--listen={self.address}", f"--http={HOST}:{port + 1}"]
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        with self._log.open("ab") as log:
            self._process = subprocess.Popen(self._command, env=ENVIRONMENT, stdout=log, stderr=log)
        self.starts += 1

    def enter_service(self) -> None:
        wait_for(lambda: self.page("/readyz"))
        self.is_in_service = True

    def kill(self) -> None:
        self.is_in_service = False
        if self._process:
            self._process.kill()
            self._process.wait()

    def page(self, path: str) -> str:
        """Returns a page of the monitoring port."""
        if self._process and (code := self._process.poll()) is not None:
            raise RuntimeError(f"node {self.number} has exited with {code}: see {self._log}")
        with contextlib.closing(http.client.HTTPConnection(HOST, self.port + 1, timeout=60)) as connection:
            connection.request("GET", path)
            reply = connection.getresponse()
            text = reply.read().decode()
        if reply.status != 200:
            raise Failure(f"node {self.number} answers {path} with {reply.status}: {text}")
        return text


class Cluster:
    """Each node uses two ports."""

    def __init__(self, programs: Path, size: int, first_port: int, data: Path, logs: Path) -> None:
        self._programs = programs
        ports = {number: first_port + 2 * (number - 1) for number in range(1, size + 1)}
        members = ",".join(f"{number}={HOST}:{port}" for number, port in ports.items())
        command = [str(programs / "kvnode"), *([f"--initial-cluster={members}"] if size > 1 else [])]
        self.nodes = [
            Node(number, port, data / str(number), command, logs / f"{data.name}{number}.log")
            for number, port in ports.items()
        ]

    def start(self) -> None:
        for node in self.nodes:
            node.start()
        for node in self.nodes:
            node.enter_service()

    def close(self) -> None:
        for node in self.nodes:
            node.kill()

    def in_service(self) -> list[Node]:
        return [node for node in self.nodes if node.is_in_service]

    def leader(self) -> int | None:
        leader: int | None = json.loads(self.nodes[0].page("/status.json"))["leader_id"]
        return leader

    def wait_until_healthy(self) -> None:
        wait_for(lambda: self.admin("cluster", "health"))

    def admin(self, *words: object) -> str:
        """Runs kvadmin, and returns its output."""
        endpoints = ",".join(node.address for node in self.in_service() or self.nodes)
        command = [str(self._programs / "kvadmin"), "--endpoints", endpoints, *map(str, words)]
        done = subprocess.run(
            command, env=ENVIRONMENT, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=900
        )
        if done.returncode:
            raise Failure(f"{' '.join(command)}: exit code {done.returncode}: {(done.stdout + done.stderr)[-2000:]}")
        return done.stdout
