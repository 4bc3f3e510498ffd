"""A proxy on 127.0.0.1 in front of the S3 server, with the faults of a store."""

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
