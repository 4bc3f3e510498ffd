"""kvnode, over HTTP, over S3, and with its own client."""

import contextlib
import http.client
import json
import os
import re
import time
from collections.abc import Callable

from disk import write_random_file
from system import HOST, START_SECONDS, Failure, Requests, Row, System, program, until, unwatched


class Kvnode(System):
    notes = {1: "HTTP; default settings", 3: "HTTP; three copies, of which two are synced before the answer"}
    prefix = "/"
    marker: str | None = '"key":'
    writes_direct = True

    def start(self) -> None:
        self.ports = [self.port() for _ in range(self.nodes)]
        self.metrics_ports = [self.port() for _ in range(self.nodes)]
        members = ",".join(f"{number}={HOST}:{port}" for number, port in enumerate(self.ports, 1))
        settings = {name: value for name, value in os.environ.items() if name.startswith("KVNODE_")}
        kvnode = program("kvnode", self.folders.programs)
        for number, port in enumerate(self.ports, 1):
            node = ("--node-id", number, "--data-dir", self.path(number), "--initial-cluster", members)
            addresses = ("--listen", f"{HOST}:{port}", "--http", f"{HOST}:{self.metrics_ports[number - 1]}")
            self.spawn(kvnode, *node, *addresses, *self.node_flags(number), **settings)
        until("election", self.call, *self.kvadmin("--timeout", 2, "put", "ready", "yes"))
        status = json.loads(until("status", self.call, *self.kvadmin("cluster", "status")))
        # The leader comes last.
        self.ports.append(self.ports.pop(int(status["leader_id"]) - 1))

    def node_flags(self, number: int) -> list[object]:
        """Returns further flags for the node with this id."""
        return []

    def kvadmin(self, *arguments: object, output: str = "json") -> list[object]:
        """Returns a command line of kvadmin."""
        endpoints = ",".join(f"{HOST}:{port}" for port in reversed(self.ports))
        return [program("kvadmin", self.folders.programs), "--endpoints", endpoints, "-o", output, *arguments]

    def page(self, port: int, path: str) -> str:
        with contextlib.closing(http.client.HTTPConnection(HOST, port, timeout=START_SECONDS)) as connection:
            connection.request("GET", path)
            answer = connection.getresponse()
            if answer.status != 200:
                raise Failure(f"{path}: {answer.status}")
            return answer.read().decode()

    def metric(self, name: str, node: int = 0) -> int:
        page = self.page(self.metrics_ports[node], "/metrics")
        if not (found := re.search(rf"^{name}\b\S* (\S+)", page, re.M)):
            raise Failure(f"/metrics has no {name}")
        return int(float(found[1]))

    def gc_written_bytes(self) -> int:
        """Returns the bytes that GC has written since the start of the only node. /metrics would be up to 5 s late."""
        return int(json.loads(self.call(*self.kvadmin("stats")))["gc"]["written_bytes"])

    def list_request(self, name: str) -> tuple[str, str]:
        return f"/{name}/", "list"


class KvnodeS3(Kvnode):
    notes = dict.fromkeys((1, 3), "as kvnode, but S3 with SigV4; MD5 for the ETag")
    prefix, marker = System.prefix, System.marker
    list_request = System.list_request
    takes_sdk_loads = True

    def start(self) -> None:
        super().start()
        until("bucket", self.call, *self.kvadmin("put", "bench/", ""))
        self.key = ("anonymous", "anonymous", "us-east-1")


class KvnodeNative(Kvnode):
    notes = dict.fromkeys(
        (1, 3),
        "kvadmin bench, put --file and get. This client copies all bytes, combines short calls, and talks to the "
        "leader. Each load has a new cluster. No list",
    )
    marker = None
    is_used = False
    # A fill writes its keys in shuffled order. So those that exist are spread over this many times as many numbers.
    spread = 1.0

    def first_put(self, port: int) -> None:
        """The start has written a key already."""

    def prepare(self, name: str, size: int) -> None:
        # All runs of `bench` use the same keys. Overwrites or deletions would start garbage collection.
        if self.is_used:
            self.close()
            self.open()
        self.is_used = True
        if name == "stream":
            write_random_file(self.path(name), size)

    def generate(self, requests: Requests, watch: Callable[[], None] = unwatched) -> Row:
        before = os.times()
        result = self.stream(requests, watch) if requests.name == "stream" else self.bench(requests, watch)
        after = os.times()
        used = after.children_user + after.children_system - before.children_user - before.children_system
        return result | {"client_cpu_s": round(used, 2)}

    def stream(self, requests: Requests, watch: Callable[[], None]) -> Row:
        name, start = requests.name, time.monotonic()
        arguments = ("put", name, "--file", self.path(name)) if requests.op == "put" else ("get", name)
        self.call(*self.kvadmin(*arguments, output="table"), watch=watch, keeps_output=False)
        took = time.monotonic() - start
        return {"ops": 1, "seconds": round(took, 4), "p50_ms": round(took * 1e3), "p99_ms": round(took * 1e3)}

    def bench(self, requests: Requests, watch: Callable[[], None]) -> Row:
        is_put, ops_max = requests.op == "put", requests.ops_max
        keys = round(requests.keys * self.spread)
        workload = ("fill", "--value-size", requests.size) if is_put else ("read", "--keys", keys)
        # `bench` takes only one of --ops and --seconds. After SIGINT, it ends its calls, and reports.
        length = ("--ops", ops_max) if ops_max else ("--seconds", f"{round(requests.seconds * 1000)}ms")
        command = self.kvadmin("bench", "--workload", *workload, "--clients", requests.clients, *length)
        report = json.loads(self.call(*command, watch=watch, interrupt_after=requests.seconds if ops_max else None))
        if report["errors"] or not report["ops"]:
            raise Failure(f"kvadmin bench: {report}")
        if is_put and ops_max:
            self.spread = ops_max / report["ops"]
        latencies = {f"{name}_ms": report["latency_us"][name] / 1e3 for name in ("p50", "p99")}
        return {"ops": report["ops"], "seconds": round(report["seconds"], 4), **latencies}

    def warm(self, name: str, size: int, keys: int) -> None:
        self.generate(Requests("get", name, size, 16, ops_max=3 * keys, keys=keys))
