"""Proxies on 127.0.0.1 in front of the S3 server: one with the faults of a store, and one with its latency."""

import asyncio
import http.client
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

FAULTS = ["down", "slow", "throttled", "wrong bytes"]
# Longer than a client waits for a value.
SLOW_SECONDS = 15


class Proxy(ThreadingHTTPServer):
    """Passes requests on to `target`, unless `fault` is one of FAULTS."""

    request_queue_size = 512

    def __init__(self, target):
        super().__init__(("127.0.0.1", 0), Handler)
        self.target, self.fault = target, None
        self.url = f"http://127.0.0.1:{self.server_port}"
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, request, client_address):
        """Nodes close connections when they stop waiting."""


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def answer(self):
        fault = self.server.fault
        if fault == "down":
            self.close_connection = True
            return
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if fault == "throttled":
            return self.send(503, [], b"<Error><Code>SlowDown</Code></Error>")
        if fault == "slow":
            time.sleep(SLOW_SECONDS)
        store = http.client.HTTPConnection(self.server.target)
        # The header `Host` stays, because it is signed.
        store.request(self.command, self.path, body, dict(self.headers))
        reply = store.getresponse()
        content = bytearray(reply.read())
        store.close()
        if fault == "wrong bytes" and reply.status == 206:
            content[::512] = bytes(byte ^ 1 for byte in content[::512])
        self.send(reply.status, reply.getheaders(), content)

    def send(self, status, headers, content):
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() not in ("content-length", "transfer-encoding"):
                self.send_header(name, value)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    do_GET = do_PUT = do_POST = do_DELETE = answer

    def log_message(self, *_):
        pass


class DistantLink:
    """Passes bytes on to `target`, those of requests after `seconds`. It parses nothing, so it needs little processor time."""

    def __init__(self, target, seconds):
        self.target, self.seconds = target.split(":"), seconds
        self.requests = self.downloaded_bytes = self.waiting = self.waiting_max = 0
        self.loop = asyncio.new_event_loop()
        listening = self.loop.create_server(lambda: NodeSide(self), "127.0.0.1", 0, backlog=512)
        self.url = f"http://127.0.0.1:{self.loop.run_until_complete(listening).sockets[0].getsockname()[1]}"
        threading.Thread(target=self.loop.run_forever, daemon=True).start()


class NodeSide(asyncio.Protocol):
    """Connection of a node to a DistantLink."""

    def __init__(self, link):
        self.link, self.store, self.is_waiting = link, None, False

    def connection_made(self, transport):
        self.transport = transport
        transport.pause_reading()
        self.connecting = self.link.loop.create_task(self.connect())

    async def connect(self):
        self.store, _ = await self.link.loop.create_connection(lambda: StoreSide(self), *self.link.target)
        self.transport.resume_reading()

    def set_waiting(self, is_waiting):
        link, change = self.link, is_waiting - self.is_waiting
        link.requests += change > 0
        link.waiting += change
        link.waiting_max, self.is_waiting = max(link.waiting_max, link.waiting), is_waiting

    def data_received(self, data):
        self.set_waiting(True)
        self.link.loop.call_later(self.link.seconds, self.store.write, data)

    def connection_lost(self, _):
        self.set_waiting(False)
        if self.store:
            self.store.close()


class StoreSide(asyncio.Protocol):
    """Connection of a DistantLink to the store."""

    def __init__(self, node):
        self.node = node

    def data_received(self, data):
        self.node.set_waiting(False)
        self.node.link.downloaded_bytes += len(data)
        self.node.transport.write(data)

    def connection_lost(self, _):
        self.node.transport.close()
