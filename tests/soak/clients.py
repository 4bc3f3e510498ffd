"""Clients that check each answer. A writer owns its keys, so it knows what a read may return."""

import collections
import contextlib
import http.client
import json
import math
import random
import time
from typing import NamedTuple

from cluster import Cluster
from journal import Journal
from s3 import HOST, Answer, Connection

KIB, MIB = 1 << 10, 1 << 20
# Shortest and longest value of each class, and its percentage of the puts. The mean is about 350 KiB.
SIZES = {
    (KIB, 16 * KIB): 55,
    (16 * KIB, 256 * KIB): 30,
    (256 * KIB, 2 * MIB): 12,
    (2 * MIB, 8 * MIB): 2.3,
    (8 * MIB, 30 * MIB): 0.7,
}
NOISE = random.Random(0).randbytes(64 * MIB)
PART_BYTES = 5 * MIB
KEYS_MAX = 300
# Age of replaced versions that a prune may remove. Writers read only versions of half this age.
VERSION_SECONDS = 120


class Value(NamedTuple):
    offset: int
    size: int

    def content(self) -> bytes:
        return NOISE[self.offset : self.offset + self.size]


class Writer:
    """Puts, deletes, reads and lists the keys of one folder, through random nodes."""

    def __init__(self, cluster: Cluster, journal: Journal, bucket: str, folder: str, seed: int, rate: float) -> None:
        self.checked_reads = 0
        self._cluster = cluster
        self._journal = journal
        self._bucket = bucket
        self._folder = folder
        self._random = random.Random(f"{seed}/{bucket}/{folder}")
        self._bytes_per_second = rate
        self._next_write = time.monotonic()
        self._connections: dict[tuple[int, int], Connection] = {}
        # The values that each path may have. `None`: it may be absent.
        self._allowed: dict[str, list[Value | None]] = {}
        # Time of the put, path, id and value of the newest versions.
        self._versions: collections.deque[tuple[float, str, str, Value]] = collections.deque(maxlen=100)

    def step(self) -> None:
        if not self._allowed or time.monotonic() >= self._next_write:
            self._write()
            return
        choice = self._random.random()
        if choice < 0.05:
            self._list()
        elif choice < 0.4 and self._versions:
            written, path, version, value = self._random.choice(self._versions)
            if time.monotonic() - written < VERSION_SECONDS / 2:
                self._read(path, [value], {"versionId": version})
        else:
            path = self._random.choice(list(self._allowed))
            self._read(path, self._allowed[path], {}, is_partial=choice > 0.8)
        time.sleep(0.1)

    def check_all(self, cluster: Cluster) -> None:
        """Lists and reads all keys. From now on, the writer uses this cluster."""
        self._cluster = cluster
        self._list()
        for path, allowed in self._allowed.items():
            self._read(path, allowed, {})

    def _call(
        self, method: str, path: str, query: dict[str, str], body: bytes = b"", headers: dict[str, str] | None = None
    ) -> Answer | None:
        """Returns `None` if the call has failed."""
        sent = time.monotonic()
        node = self._random.choice(self._cluster.in_service())
        connection = self._connections.setdefault((node.port, node.starts), Connection(node.port))
        answer = connection.call(method, path, query, body, headers or {})
        is_object_absent = method == "GET" and answer.status == 404 and "list-type" not in query
        if answer.status in (200, 204, 206) or is_object_absent:
            return answer
        text = f"node {node.number}, {method} {path} {query}: {answer.status} {answer.body[-300:]!r}"
        self._journal.failed_call(sent, text)
        time.sleep(0.2)
        return None

    def _write(self) -> None:
        # New names replace deleted ones, so that memory which a node keeps for each name would grow.
        if len(self._allowed) < KEYS_MAX:
            path = f"/{self._bucket}/{self._folder}/{self._random.getrandbits(64):016x}"
            self._allowed[path] = [None]
        else:
            path = self._random.choice(list(self._allowed))
            if self._random.random() < 0.2:
                self._delete(path)
                return
        [(shortest, longest)] = self._random.choices(list(SIZES), list(SIZES.values()))
        size = int(math.exp(self._random.uniform(math.log(shortest), math.log(longest))))
        value = Value(self._random.randrange(len(NOISE) - size), size)
        sent = time.monotonic()
        self._next_write = max(self._next_write, sent - 5) + size / self._bytes_per_second
        self._allowed[path].append(value)
        if answer := self._put(path, value.content()):
            self._allowed[path] = [value]
            if self._bucket == "versioned":
                self._versions.append((sent, path, answer.headers["x-amz-version-id"], value))
        self._read(path, self._allowed[path], {})

    def _delete(self, path: str) -> None:
        self._allowed[path].append(None)
        if self._call("DELETE", path, {}):
            del self._allowed[path]
            self._read(path, [None], {})

    def _put(self, path: str, content: bytes) -> Answer | None:
        if len(content) <= PART_BYTES or self._random.random() < 0.25:
            return self._call("PUT", path, {}, content)
        if not (created := self._call("POST", path, {"uploads": ""})):
            return None
        upload = {"uploadId": created.texts("UploadId")[0]}
        parts = ""
        for number, start in enumerate(range(0, len(content), PART_BYTES), 1):
            part = self._call("PUT", path, upload | {"partNumber": str(number)}, content[start : start + PART_BYTES])
            # Some clients abandon their uploads.
            if not part or self._random.random() < 0.03:
                return None
            parts += f"<Part><PartNumber>{number}</PartNumber><ETag>{part.headers['etag']}</ETag></Part>"
        return self._call("POST", path, upload, f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>".encode())

    def _read(self, path: str, allowed: list[Value | None], query: dict[str, str], is_partial: bool = False) -> None:
        wanted = slice(None)
        headers = {}
        if is_partial:
            start = self._random.randrange(min((value.size for value in allowed if value), default=1))
            wanted = slice(start, start + 1 + self._random.randrange(2 * MIB))
            headers = {"range": f"bytes={start}-{wanted.stop - 1}"}
        if answer := self._call("GET", path, query, headers=headers):
            self.checked_reads += 1
            found = None if answer.status == 404 else answer.body
            if found not in [value.content()[wanted] if value else None for value in allowed]:
                got = f"{answer.status} with {len(answer.body)} bytes"
                self._journal.fault(f"wrong read of {path} {query} {headers}: {got}; allowed: {allowed}")

    def _list(self) -> None:
        query = {"list-type": "2", "prefix": f"{self._folder}/", "max-keys": self._random.choice(["50", "1000"])}
        listed: list[tuple[str, int]] = []
        while True:
            if not (answer := self._call("GET", f"/{self._bucket}", query)):
                return
            paths = [f"/{self._bucket}/{key}" for key in answer.texts("Key")]
            listed += zip(paths, map(int, answer.texts("Size")), strict=True)
            if answer.texts("IsTruncated") != ["true"]:
                break
            query["continuation-token"] = answer.texts("NextContinuationToken")[0]
        sizes = dict(listed)
        if listed != sorted(sizes.items()):
            self._journal.fault(f"the list of {self._folder} is not in order")
        for path in sizes.keys() | self._allowed.keys():
            allowed = self._allowed.get(path, [None])
            if sizes.get(path) not in [value.size if value else None for value in allowed]:
                self._journal.fault(f"wrong list: {path} has the size {sizes.get(path)}; allowed: {allowed}")


class Watcher:
    """Follows the changes of a bucket through random nodes, and checks their order."""

    def __init__(self, cluster: Cluster, journal: Journal, bucket: str) -> None:
        self.changes = 0
        self._cluster = cluster
        self._journal = journal
        self._target = f"/{bucket}/?watch"
        self._after = ""
        self._revision = 0

    def step(self) -> None:
        """Follows one node for some seconds."""
        connection = http.client.HTTPConnection(HOST, random.choice(self._cluster.in_service()).port, timeout=30)
        with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
            connection.request("GET", self._target + self._after)
            reply = connection.getresponse()
            # A node that has restarted may lack these changes.
            if reply.status == 410:
                self._after = ""
            end = time.monotonic() + 10
            fields: dict[str, str] = {}
            while reply.status == 200 and time.monotonic() < end and (line := reply.readline()).endswith(b"\n"):
                if line == b"\n":
                    self._check(fields)
                    fields = {}
                else:
                    name, _, text = line.decode().strip().partition(": ")
                    fields[name] = text
        time.sleep(0.2)

    def _check(self, event: dict[str, str]) -> None:
        if "id" in event:
            self._after = f"&after={event['id']}"
        if revision := int(json.loads(event.get("data", "{}")).get("revision", 0)):
            if revision <= self._revision:
                self._journal.fault(f"the watcher has got {event} after the revision {self._revision}")
            self._revision = revision
            self.changes += 1
