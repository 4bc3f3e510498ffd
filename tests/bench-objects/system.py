"""The server processes of one system, and how to talk to them."""

import contextlib
import ctypes
import hmac
import http.client
import itertools
import json
import os
import re
import shutil
import signal
import socket
import ssl
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any, ClassVar, TypeVar

KIB, MIB, GIB = 1 << 10, 1 << 20, 1 << 30
HOST = "127.0.0.1"
PORT_BASE = int(os.environ.get("PORT_BASE", 26000))
# SeaweedFS also listens this far above each of its ports.
SECOND_PORT_DISTANCE = 10000
PORT_COUNT = 100
LIST_KEYS = 1000
START_SECONDS = 45
LOAD_SECONDS_MAX = 90
DELETING_THREADS = 64
PR_SET_PDEATHSIG = 1
LIBC = ctypes.CDLL(None)
# All systems draw from these, so that several can run side by side.
PORTS = itertools.cycle(range(PORT_BASE, PORT_BASE + PORT_COUNT))
FOLDER_NUMBERS = itertools.count()

# One line of JSON in the results.
Row = dict[str, Any]
T = TypeVar("T")


class Failure(Exception):
    """Ends one load or one system, but not the run."""


@dataclass(frozen=True)
class Folders:
    """Folders of a run. `root` has the load generator and the data. Without `peers`, they come from PATH."""

    root: Path
    programs: Path
    peers: Path | None


@dataclass(frozen=True)
class Requests:
    """Requests for the keys `name`/k00000000 and so on. The fields are the arguments of load.c."""

    op: str
    name: str
    size: int
    clients: int = 1
    seconds: float = LOAD_SECONDS_MAX
    ops_max: int | None = None
    keys: int = 1
    # None: all nodes in turn.
    port: int | None = None
    order: str | None = None
    first: int | None = None
    range: int | None = None
    population: Path | None = None
    reconnects: bool = False
    digests: Path | None = None
    part: int | None = None
    rate: int | None = None


def program(name: str, folder: Path | None = None) -> Path:
    found = shutil.which(name, path=folder)
    if found is None:
        raise Failure(f"{name} is not in {folder or 'PATH'}; see README.md")
    return Path(found).absolute()


def die_with_parent() -> None:
    LIBC.prctl(PR_SET_PDEATHSIG, signal.SIGTERM)


def sync_file_system(folder: Path) -> None:
    fd = os.open(folder, os.O_RDONLY)
    LIBC.syncfs(fd)
    os.close(fd)


def remove_tree(folder: Path) -> None:
    """Deletes a folder in parallel. With the mount option `discard`, each deletion can wait for the disk."""

    def remove(path: Path) -> None:
        with contextlib.suppress(OSError):
            if path.is_dir():
                path.rmdir()
            else:
                path.unlink()

    deepest_first = sorted(folder.rglob("*"), key=lambda path: -len(path.parts))
    with ThreadPoolExecutor(DELETING_THREADS) as pool:
        pool.map(remove, deepest_first)
    # Takes the folders that were not yet empty at their turn.
    shutil.rmtree(folder, ignore_errors=True)


def proc_fields(pid: int, name: str) -> dict[str, int]:
    text = Path(f"/proc/{pid}/{name}").read_text(errors="replace")
    return {key: int(number) for key, number in re.findall(r"^(\w+):\s+(\d+)", text, re.M)}


def until(what: str, attempt: Callable[..., T], *arguments: object) -> T:
    """Repeats a step of a start until it succeeds."""
    end = time.monotonic() + START_SECONDS
    while True:
        try:
            return attempt(*arguments)
        except (Failure, OSError, http.client.HTTPException) as error:
            if time.monotonic() > end:
                raise Failure(f"{what}: {error}") from None
            time.sleep(0.1)


def unwatched() -> None:
    pass


class System:
    """A store with a number of nodes. A subclass starts its servers."""

    # What the system stores and syncs, for each number of nodes with which it runs.
    notes: ClassVar[dict[int, str]]
    prefix = "/bench/"
    put_query = ""
    # Text that each item of a list has once. None: the system has no lists.
    marker: str | None = "<Key>"
    measures_puts = True
    # Loads in which it takes part: those that any HTTP server can answer, and those of the AWS SDKs.
    takes_plain_loads = True
    takes_sdk_loads = False
    writes_direct = False
    # Further environment variables of its servers.
    settings: ClassVar[dict[str, str]] = {}

    def __init__(self, nodes: int, folders: Folders) -> None:
        self.nodes, self.folders, self.folder = nodes, folders, folders.root / f"data{next(FOLDER_NUMBERS)}"
        self.processes: list[subprocess.Popen[bytes]] = []
        # Command line and environment of each process.
        self.commands: list[tuple[list[str], dict[str, str]]] = []
        self.ports: list[int] = []
        # Access key, secret and region, if requests are signed.
        self.key: tuple[str, str, str] | None = None
        # If set, only requests with `digests` are signed.
        self.is_public = False
        # Set if the servers speak TLS.
        self.tls: ssl.SSLContext | None = None
        # No proxy and no credentials of the caller reach a server.
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(self.folder), "TMPDIR": str(self.folder)}

    def start(self) -> None:
        raise NotImplementedError

    def start_early(self) -> None:
        """Starts servers that only wait at first, so that other systems can use that time. `open` does the rest."""

    def port(self) -> int:
        """Returns a port that no other program listens on, so that no request reaches a stranger."""
        for port in itertools.islice(PORTS, PORT_COUNT):
            try:
                for number in (port, port + SECOND_PORT_DISTANCE):
                    socket.create_server((HOST, number)).close()
                return port
            except OSError:
                pass
        raise Failure("no free port; set PORT_BASE")

    def path(self, *names: object) -> Path:
        return self.folder.joinpath(*map(str, names))

    def spawn(self, *command: object, **environment: str) -> None:
        self.commands.append((list(map(str, command)), self.environment | self.settings | environment))
        self.processes.append(self.launch(len(self.processes)))

    def launch(self, number: int) -> subprocess.Popen[bytes]:
        command, environment = self.commands[number]
        with self.path(f"log{number}").open("a") as log:
            return subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=self.folder,
                env=environment,
                start_new_session=True,
                preexec_fn=die_with_parent,
            )

    def kill(self, number: int) -> None:
        process = self.processes[number]
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)  # its own group, which holds the workers of nginx
        process.wait()

    def call(
        self,
        *command: object,
        watch: Callable[[], None] = unwatched,
        keeps_output: bool = True,
        interrupt_after: float | None = None,
    ) -> str:
        """Runs a short program, and returns its output. Calls `watch` ten times a second."""
        name = Path(str(command[0])).name
        process = subprocess.Popen(
            list(map(str, command)),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE if keeps_output else subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            text=True,
            cwd=self.folder,
            env=self.environment,
            preexec_fn=die_with_parent,
        )
        try:
            for tenths in range(LOAD_SECONDS_MAX * 10):
                if interrupt_after and tenths == max(1, round(interrupt_after * 10)):
                    process.send_signal(signal.SIGINT)
                try:
                    output, errors = process.communicate(timeout=0.1)
                except subprocess.TimeoutExpired:
                    watch()
                    continue
                if process.returncode and not (interrupt_after and process.returncode == 128 + signal.SIGINT):
                    raise Failure(f"{name}: {errors.strip()[-400:]}")
                return output or ""
            raise Failure(f"{name}: no end after {LOAD_SECONDS_MAX} s")
        finally:
            process.kill()
            process.wait()

    def pids(self) -> list[int]:
        return [process.pid for process in self.processes]

    def open(self) -> None:
        self.folder.mkdir(exist_ok=True)
        self.start()
        for port in self.ports:
            until("first PUT", self.first_put, port)

    def first_put(self, port: int) -> None:
        self.generate(Requests("put", f"ready{port}", 4 * KIB, ops_max=1, port=port))

    def close(self) -> None:
        for number in range(len(self.processes)):
            self.kill(number)
        self.processes, self.commands = [], []
        remove_tree(self.folder)
        sync_file_system(self.folders.root)

    def log_tails(self) -> list[str]:
        return [self.path(f"log{number}").read_text(errors="replace")[-400:] for number in range(len(self.processes))]

    def signing(self) -> dict[str, str]:
        """Returns the arguments of load.c for SigV4; none if requests are not signed."""
        if self.key is None:
            return {}
        access, secret, region = self.key
        date, key = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), f"AWS4{secret}".encode()
        for part in (date[:8], region, "s3", "aws4_request"):
            key = hmac.digest(key, part.encode(), "sha256")
        return {"access": access, "signing_key": key.hex(), "date": date, "region": region}

    def list_request(self, name: str) -> tuple[str, str]:
        """Returns path and query."""
        return "/bench", f"list-type=2&max-keys={LIST_KEYS}&prefix={name}%2F"

    def load_command(self, requests: Requests) -> list[str]:
        """Returns the command line of load.c."""
        path, query = f"{self.prefix}{requests.name}/", self.put_query if requests.op in ("put", "mixed") else ""
        if requests.op == "list":
            path, query = self.list_request(requests.name)
        ports = ",".join(map(str, [requests.port] if requests.port else self.ports))
        options = {name: value for name, value in vars(requests).items() if name not in ("name", "port")}
        options |= {"reconnects": int(requests.reconnects), "tls": int(self.tls is not None)}
        options |= {"path": path, "query": query, "ports": ports, "marker": self.marker}
        if requests.digests or not self.is_public:
            options |= self.signing()
        arguments = [f"{name}={value}" for name, value in options.items() if value is not None]
        return [str(self.folders.root / "load"), *arguments]

    def generate(self, requests: Requests, watch: Callable[[], None] = unwatched) -> Row:
        """Sends the requests, and returns the figures of the client."""
        return dict(json.loads(self.call(*self.load_command(requests), watch=watch)))

    def prepare(self, name: str, size: int) -> None:
        """Runs before each load."""

    def warm(self, name: str, size: int, keys: int) -> None:
        """Compares all bytes, and so brings them into the page cache."""
        # After direct writes, no node has the values in its page cache. kvnode fills it only with the second read.
        for port in 2 * self.ports if self.writes_direct else [None]:
            self.generate(Requests("verify", name, size, min(16, keys), ops_max=keys, port=port))
