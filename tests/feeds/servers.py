"""kvnode and MinIO with the bucket `bench`, and a shell for their clients. Nodes are counted from 0."""

import contextlib
import json
import os
import re
import shutil
import signal
from collections.abc import Mapping
from typing import Self

from kvnode import KvnodeS3
from machines import signals_deferred
from peers import Minio, send
from results import Setup
from s3 import Answer, Connection
from system import HOST, LOAD_SECONDS_MAX, Failure, Row, System, until

WEBHOOK = "thumbs"
ARN = f"arn:minio:sqs::{WEBHOOK}:webhook"
RULES = (
    f"<NotificationConfiguration><QueueConfiguration><Queue>{ARN}</Queue><Event>s3:ObjectCreated:*</Event>"
    "<Event>s3:ObjectRemoved:*</Event></QueueConfiguration></NotificationConfiguration>"
)


class Servers(System):
    """`with` starts the processes, and ends them."""

    def __init__(self, setup: Setup, nodes: int) -> None:
        super().__init__(nodes, setup.folders)
        self._logs = setup.logs

    def __enter__(self) -> Self:
        try:
            self.open()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        with signals_deferred():
            if self._logs:
                self._logs.mkdir(parents=True, exist_ok=True)
                for log in self.folder.glob("log*"):
                    shutil.copy(log, self._logs / f"{self.folder.name}-{log.name}")
            super().close()

    def start_again(self, number: int) -> None:
        self.processes[number] = self.launch(number)

    def interrupt(self, number: int) -> None:
        """Ends a process as Ctrl-C does."""
        os.killpg(self.processes[number].pid, signal.SIGINT)
        self.processes[number].wait(LOAD_SECONDS_MAX)

    def output(self, number: int) -> str:
        return self.path(f"log{number}").read_text(errors="replace")

    def address(self, node: int = 0) -> str:
        return f"{HOST}:{self.ports[node]}"

    def request(self, method: str, path: str, body: bytes = b"", **query: str) -> Answer:
        """Sends an S3 request that must succeed."""
        with contextlib.closing(Connection(self.ports[0], self.key)) as connection:
            answer = connection.call(method, path, query, body, {})
        if answer.status not in (200, 204):
            raise Failure(f"{method} {path}: {answer.status} {answer.body[:300]!r}")
        return answer

    def notify(self) -> None:
        """Sends the puts and deletes of the bucket to the webhook."""
        until("the rules", lambda: self.request("PUT", "/bench", RULES.encode(), notification=""))


class Nodes(Servers, KvnodeS3):
    def __init__(self, setup: Setup, nodes: int, webhook: str | None = None) -> None:
        super().__init__(setup, nodes)
        if webhook:
            self.environment["KVNODE_S3_WEBHOOKS"] = f"{WEBHOOK}={webhook}"

    def node_flags(self, number: int) -> list[object]:
        # After the start, the leader's port comes last in `ports`.
        self._node_ports = list(self.ports)
        return []

    def start(self) -> None:
        super().start()
        self.ports = self._node_ports
        self.wait_until_healthy()

    def start_again(self, number: int) -> None:
        super().start_again(number)
        until("the start", self.page, self.metrics_ports[number], "/readyz")
        self.wait_until_healthy()

    def wait_until_healthy(self) -> None:
        until("health", self.admin, "cluster", "health")

    def admin(self, *words: object) -> Row:
        return dict(json.loads(self.call(*self.kvadmin(*words))))

    def leader(self) -> int:
        return int(self.admin("cluster", "status")["leader_id"]) - 1

    def total(self, series: str) -> float:
        """Returns the sum of the series that match this regular expression, over all nodes."""
        pages = "".join(self.page(port, "/metrics") for port in self.metrics_ports)
        return sum(map(float, re.findall(rf"^{series}\S* (\S+)", pages, re.M)))


class MinioNodes(Servers, Minio):
    """Each node keeps its queue of events on disk."""

    def __init__(self, setup: Setup, nodes: int, webhook: str | None = None) -> None:
        super().__init__(setup, nodes)
        self._webhook = webhook

    def spawn(self, *command: object, **environment: str) -> None:
        if self._webhook:
            # MinIO demands the same settings on all nodes. Each one still needs a queue of its own.
            home = self.path(f"home{len(self.processes)}")
            home.mkdir()
            command = ("env", f"--chdir={home}", *command)
            settings = {"ENABLE": "on", "ENDPOINT": self._webhook, "QUEUE_DIR": "/proc/self/cwd/queue"}
            environment |= {f"MINIO_NOTIFY_WEBHOOK_{name}_{WEBHOOK}": value for name, value in settings.items()}
        super().spawn(*command, **environment)

    def configure_bucket(self) -> None:
        self._root_key = self.key

    def start(self) -> None:
        super().start()
        self.key = self._root_key

    def start_again(self, number: int) -> None:
        super().start_again(number)
        until("the start", send, self.ports[number], "GET", "/minio/health/cluster")


class Shell(Servers):
    """Runs commands as a user types them, in an empty home directory. Each key of `words` is replaced by its value."""

    def __init__(self, setup: Setup, nodes: Nodes, words: Mapping[str, str] | None = None) -> None:
        super().__init__(setup, 0)
        self._words = words or {}
        folders = [str(folder.absolute()) for folder in (nodes.folders.programs, nodes.folders.peers) if folder]
        self.environment |= {
            "PATH": os.pathsep.join([*folders, os.environ["PATH"]]),
            "KVADMIN_ENDPOINTS": ",".join(map(nodes.address, range(nodes.nodes))),
            "MC_CONFIG_DIR": str(self.path("mc")),
            "MC_UPDATE": "off",
            "AWS_EC2_METADATA_DISABLED": "true",
        }

    def start(self) -> None:
        """Has no servers."""

    def adapted(self, text: str) -> str:
        for word, replacement in self._words.items():
            text = text.replace(word, replacement)
        return text

    def run(self, script: str) -> str:
        return self.call("bash", "-e", "-o", "pipefail", "-c", self.adapted(script))

    def background(self, command: str) -> int:
        """Starts a command, and returns the number of its process."""
        self.spawn("bash", "-c", f"exec {self.adapted(command)}")
        return len(self.processes) - 1


def credentials(servers: Servers) -> tuple[str, str]:
    assert servers.key, "the servers have started"
    return servers.key[:2]
