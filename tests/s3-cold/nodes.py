"""Processes of kvnode, and values that can be verified."""

import http.client
import json
import os
import random
import subprocess
import threading
import time

PROGRAMS = os.environ["KV_PROGRAMS"]
POOL = random.Random(1).randbytes(1 << 20)
started = []


def value(key, length):
    """Returns bytes that depend on the key, and that cannot be compressed."""
    if length > len(POOL):
        return random.Random(key).randbytes(length)
    start = random.Random(key).randrange(len(POOL))
    return (key.encode() + POOL[start:] + POOL[:start])[:length]


def wait_until(what, holds, seconds=600):
    until = time.monotonic() + seconds
    while not holds():
        assert time.monotonic() < until, f"waited in vain until {what}"
        time.sleep(0.1)


def timed(work, *args):
    """Returns the duration of the work in seconds, and its result."""
    began = time.monotonic()
    result = work(*args)
    return time.monotonic() - began, result


def processor_seconds(pid):
    with open(f"/proc/{pid}/stat") as stat:
        return sum(map(int, stat.read().split()[13:15])) / os.sysconf("SC_CLK_TCK")


class Node:
    """A running node. `settings` have names such as `cold_url`."""

    def __init__(self, data, flags=("--listen=127.0.0.1:0",), **settings):
        self.data, self.flags, self.settings = data, flags, settings
        self.start()

    def start(self, **changed):
        self.settings |= changed
        variables = {f"KVNODE_{name.upper()}": str(text) for name, text in self.settings.items()}
        self.log = f"{os.environ['LOGS']}/{os.path.basename(self.data)}.log"
        command = [f"{PROGRAMS}/kvnode", f"--data-dir={self.data}", "--http=127.0.0.1:0", *self.flags]
        with open(self.log, "a") as log:
            self.process = subprocess.Popen(command, env=os.environ | variables, stdout=subprocess.PIPE, stderr=log)
        started.append(self)
        ready = self.process.stdout.readline().decode()
        assert ready.startswith("ready "), "the node has not started"
        self.address = ready.split("listen=")[1].split()[0]
        self.connections = threading.local()

    def stop(self):
        self.process.terminate()
        assert self.process.wait(10) == 0

    def kill(self):
        self.process.kill()
        self.process.wait()

    def request(self, method, key, body=None):
        """Returns status and body of the answer."""
        own = self.connections
        # The node closes idle connections.
        if time.monotonic() - getattr(own, "used", -60) > 2:
            own.connection = http.client.HTTPConnection(self.address, timeout=120)
        own.connection.request(method, f"/{key}", body)
        reply = own.connection.getresponse()
        answer = reply.status, reply.read()
        own.used = time.monotonic()
        return answer

    def put(self, key, length):
        status, body = self.request("PUT", key, value(key, length))
        assert status < 300, f"the put of {key} is refused: {status} {body}"

    def verify(self, key, length):
        """Reads a value. Returns the duration of the request in seconds."""
        seconds, (status, body) = timed(self.request, "GET", key)
        assert status == 200, f"{key}: {status} {body}"
        assert body == value(key, length), f"{key} has wrong bytes"
        return seconds

    def command(self, *args):
        return [f"{PROGRAMS}/kvadmin", f"--endpoints={self.address}", "-o", "json", *map(str, args)]

    def kvadmin(self, *args, codes=(0,)):
        ended = subprocess.run(self.command(*args), capture_output=True)
        assert ended.returncode in codes, f"kvadmin {args}: {ended.returncode} {ended.stderr}"
        return json.loads(ended.stdout)

    def cold(self):
        return self.kvadmin("cold", "status", codes=(0, 3))

    def processor_seconds(self):
        return processor_seconds(self.process.pid)

    def memory_bytes(self):
        """Returns the resident memory of the process, and its peak since the last call."""
        with open(f"/proc/{self.process.pid}/status") as status:
            fields = dict(line.split(":", 1) for line in status)
        with open(f"/proc/{self.process.pid}/clear_refs", "w") as clear:
            clear.write("5")
        return tuple(int(fields[name].split()[0]) << 10 for name in ("VmRSS", "VmHWM"))
