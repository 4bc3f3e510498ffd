"""The receiver of a webhook."""

import contextlib
import json
import socket
import socketserver
import threading
import time
from typing import NamedTuple, Self
from urllib.parse import unquote_plus

from system import HOST, PORTS

ANSWER = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"


class Event(NamedTuple):
    key: str
    # None for a delete.
    size: int | None


class Handler(socketserver.StreamRequestHandler):
    server: "Listener"

    def handle(self) -> None:
        self.server.connections.append(self.connection)
        with contextlib.suppress(OSError):
            while self.rfile.readline():
                length = 0
                while line := self.rfile.readline().strip():
                    name, _, value = line.partition(b":")
                    if name.lower() == b"content-length":
                        length = int(value)
                body = self.rfile.read(length)
                if len(body) < length:
                    return
                self.server.receiver.note(body)
                self.wfile.write(ANSWER)


class Listener(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 128

    def __init__(self, port: int, receiver: "Receiver") -> None:
        super().__init__((HOST, port), Handler)
        self.receiver = receiver
        self.connections: list[socket.socket] = []


class Receiver:
    """Answers each request with 200, while its `with` block runs."""

    def __init__(self) -> None:
        self._port = next(PORTS)
        self.url = f"http://{HOST}:{self._port}/events"
        self.requests = 0
        self._first_arrivals: dict[Event, float] = {}
        self._lock = threading.Lock()
        self._listener: Listener | None = None

    def __enter__(self) -> Self:
        self.listen()
        return self

    def __exit__(self, *_: object) -> None:
        self.go_away()

    def listen(self) -> None:
        self._listener = Listener(self._port, self)
        threading.Thread(target=self._listener.serve_forever, args=[0.05], daemon=True).start()

    def go_away(self) -> None:
        """Closes the port and all connections."""
        if listener := self._listener:
            self._listener = None
            listener.shutdown()
            listener.server_close()
            for connection in listener.connections:
                with contextlib.suppress(OSError):
                    connection.shutdown(socket.SHUT_RDWR)

    def note(self, body: bytes) -> None:
        # MinIO tests the address with an empty request.
        for record in json.loads(body)["Records"] if body else []:
            stored = record["s3"]["object"]
            is_put = record["eventName"].startswith("s3:ObjectCreated:")
            event = Event(unquote_plus(stored["key"]), stored.get("size", 0) if is_put else None)
            with self._lock:
                self.requests += 1
                self._first_arrivals.setdefault(event, time.monotonic())

    def first_arrivals(self) -> dict[Event, float]:
        """Returns the time of each event, in the order of these times."""
        with self._lock:
            return dict(self._first_arrivals)

    def missing(self, events: list[Event], patience_seconds: float) -> list[Event]:
        """Waits for the events, until no new one has arrived for so long. Returns those that did not arrive."""
        began = time.monotonic()
        while True:
            arrivals = self.first_arrivals()
            events = [event for event in events if event not in arrivals]
            if not events or time.monotonic() - max([began, *arrivals.values()]) > patience_seconds:
                return events
            time.sleep(0.2)
