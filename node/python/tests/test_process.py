"""Forks, signals and the GIL. `KV_FORKS` sets the number of forks."""

import os
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from harness import MIB, PATIENCE_SECONDS, NodeTest

import kvnode

FORKS = int(os.environ.get("KV_FORKS", 40))


def fork(work: Callable[[], object]) -> int:
    if child := os.fork():
        return child
    try:
        signal.alarm(PATIENCE_SECONDS)
        work()
        os._exit(0)
    finally:
        sys.excepthook(*sys.exc_info())
        os._exit(1)


class Process(NodeTest):
    def assert_succeeds(self, child: int) -> None:
        self.assertEqual(os.waitpid(child, 0)[1], 0)

    def test_forks_under_load_neither_hang_nor_lose_a_write(self) -> None:
        # With a host name, a child also inherits the state of name lookups.
        kv = kvnode.Client(self.cluster.endpoints.replace("127.0.0.1", "localhost"), timeout=PATIENCE_SECONDS)
        content = os.urandom(MIB)
        kv.put("long", content)
        ended = threading.Event()

        def add_and_read() -> None:
            kv.add("count")
            assert kv.get("long") == content

        def load() -> int:
            rounds = 0
            while not ended.is_set():
                add_and_read()
                rounds += 1
            return rounds

        with ThreadPoolExecutor(3) as pool:
            loads = [pool.submit(load) for _ in range(3)]
            try:
                for _ in range(FORKS // 4):
                    for child in [fork(add_and_read) for _ in range(4)]:
                        self.assert_succeeds(child)
            finally:
                ended.set()
        self.assertEqual(kv.add("count", 0), FORKS + sum(load.result() for load in loads))

    def test_children_do_not_take_over_each_others_uploads(self) -> None:
        def stage() -> None:
            upload = self.kv.upload("shard", str(os.getpid()) * 5000)
            (self.folder / str(os.getpid())).write_bytes(upload.to_bytes())

        children = [fork(stage) for _ in range(2)]
        for child in children:
            self.assert_succeeds(child)
        for child in children:
            upload = kvnode.Upload.from_bytes((self.folder / str(child)).read_bytes())
            self.kv.commit(kvnode.Batch().put_upload(upload))
            self.assert_value("shard", str(child).encode() * 5000)

    def test_child_cannot_use_or_disturb_the_open_objects_of_its_parent(self) -> None:
        changes = self.kv.watch("inherited/")
        file = self.kv.open("inherited/file", "wb")
        file.write(bytes(5 * MIB))

        def use_and_close() -> None:
            self.assertRaises(RuntimeError, next, changes)
            self.assertRaises(RuntimeError, file.close)
            changes.close()
            self.kv.put("inherited/child", "")

        self.assert_succeeds(fork(use_and_close))
        file.close()
        self.assertEqual([next(changes).size, next(changes).size], [0, 5 * MIB])

    def test_ctrl_c_ends_a_call_while_other_threads_run(self) -> None:
        sent: list[float] = []
        # A shell lets its background jobs ignore this signal.
        self.addCleanup(signal.signal, signal.SIGINT, signal.signal(signal.SIGINT, signal.default_int_handler))
        with socket.create_server(("127.0.0.1", 0)) as silent:

            def interrupt() -> None:
                # This runs only if the call has released the GIL.
                with silent.accept()[0] as connection:
                    sent.append(time.monotonic())
                    signal.raise_signal(signal.SIGINT)
                    connection.recv(1)

            kv = kvnode.Client(f"127.0.0.1:{silent.getsockname()[1]}", timeout=PATIENCE_SECONDS)
            threading.Thread(target=interrupt, daemon=True).start()
            with self.assertRaises(KeyboardInterrupt):
                kv.get("key")
        # The call checks for signals every 0.1 s. The rest is for a busy machine.
        self.assertLess(time.monotonic() - sent[0], 5)
