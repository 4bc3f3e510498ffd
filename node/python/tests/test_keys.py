"""Keys, batches, uploads, transactions and errors."""

import array
import ctypes
import inspect
import io
import os
import pickle
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from unittest import mock

from harness import MIB, Cluster, NodeTest, free_address

import kvnode


class Keys(NodeTest):
    def test_each_type_of_value_is_stored_as_its_bytes(self) -> None:
        for size in (0, 5, 4 * MIB, 9 * MIB + 4):
            content = os.urandom(size)
            path = self.folder / "value"
            path.write_bytes(content)
            for value in (content, bytearray(content), io.BytesIO(content), path):
                with self.subTest(size=size, type=type(value)):
                    self.kv.delete("value")
                    self.kv.put("value", value)
                    self.assert_value("value", content)
        numbers = array.array("d", range(MIB))
        for view in (memoryview(numbers), memoryview(numbers)[::2], memoryview(numbers)[:0]):
            self.kv.put("value", view)
            self.assert_value("value", view.tobytes())
        self.kv.put("value", "größe")
        self.assert_value("value", "größe".encode())

    def test_wrong_arguments_write_nothing(self) -> None:
        for value in (7, None, [1, 2], io.StringIO("text"), (ctypes.py_object * 2)()):
            with self.assertRaises(TypeError):
                self.kv.put("wrong", value)  # type: ignore[arg-type]
        with self.assertRaises(FileNotFoundError):
            self.kv.put("wrong", self.folder / "missing")
        with self.assertRaisesRegex(TypeError, "ABSENT"):
            self.kv.put("wrong", "v", expect=False)
        with self.assertRaises(ValueError):
            self.kv.put("wrong", "v", ttl=-1)
        with self.assertRaises(kvnode.Invalid):
            self.kv.put("wrong", "v", metadata={"a b": "c"})
        with self.assertRaises(TypeError):
            self.kv.get_many("wrong")
        self.assertFalse(self.kv.exists("wrong"))

    def test_key_that_is_not_utf8_returns_as_text_that_finds_it(self) -> None:
        self.kv.put(b"odd/\xff", "v")
        (item,) = self.kv.scan("odd/")
        self.assertEqual(self.kv.get_many([item.key, "odd/missing"]), [b"v", None])

    def test_options_hold_for_short_and_long_values(self) -> None:
        for value in (b"short", bytes(5 * MIB)):
            key = f"options/{len(value)}"
            revision = self.kv.put(
                key, value, ttl=timedelta(hours=1), expect=kvnode.ABSENT, content_type="a/b", metadata={"Step": "7"}
            )
            info = self.info(key)
            self.assertEqual(
                (info.revision, info.size, info.content_type, info.metadata),
                (revision, len(value), "a/b", {"step": "7"}),
            )
            self.assertAlmostEqual(info.expires_at or 0, time.time() + 3600, delta=60)
            with self.assertRaises(kvnode.Refused) as caught:
                self.kv.put(key, value, expect=kvnode.ABSENT)
            refused = pickle.loads(pickle.dumps(caught.exception))
            self.assertEqual((refused.key, refused.current, refused.retryable), (key, revision, False))
            self.kv.delete(key, expect=revision)
            with self.assertRaises(kvnode.Refused) as caught:
                self.kv.delete(key, expect=revision)
            self.assertIs(caught.exception.current, kvnode.ABSENT)

    def test_lists_stay_within_their_prefix_and_bounds(self) -> None:
        batch = kvnode.Batch().put("list", "").put("list0", "").put("list/sub/a", "")
        keys = [f"list/{number:03}" for number in range(600)]
        for key in keys:
            batch.put(key, key)
        self.kv.commit(batch)
        self.assertEqual([item.value for item in self.kv.scan("list/", end="list/s")], [key.encode() for key in keys])
        last = self.kv.scan("list/", start="a", end="list/100", reverse=True, limit=2, keys_only=True)
        self.assertEqual([(item.key, item.value) for item in last], [("list/099", None), ("list/098", None)])
        self.assertEqual(list(self.kv.scan("list/", start="z")), [])
        entries = list(self.kv.browse("list/", after="list/598"))
        self.assertEqual(entries, [self.info("list/599"), kvnode.Folder("list/sub/")])

    def test_upload_outlasts_a_refusal_and_is_written_once(self) -> None:
        content = os.urandom(5000)
        upload = pickle.loads(pickle.dumps(self.kv.upload("staged", content)))
        self.assertEqual((upload.key, upload.size), ("staged", 5000))
        with self.assertRaises(kvnode.Refused):
            self.kv.commit(kvnode.Batch().check("staged", 1).put_upload(upload))
        self.assert_value("staged", None)
        self.kv.commit(kvnode.Batch().put_upload(upload, content_type="a/b"))
        self.assert_value("staged", content)
        self.assertEqual(self.info("staged").content_type, "a/b")
        with self.assertRaisesRegex(kvnode.UploadEnded, "staged"):
            self.kv.commit(kvnode.Batch().put_upload(upload))
        self.kv.discard(self.kv.upload("discarded", content))
        self.assertEqual(self.cluster.uploads(), 0)

    def test_transactions_of_many_threads_lose_no_update(self) -> None:
        def increment(t: kvnode.Transaction) -> None:
            t.put("count", str(int(t.get("count") or 0) + 1))

        with ThreadPoolExecutor(8) as pool:
            list(pool.map(self.kv.transaction, [increment] * 40))
        self.assertEqual(self.kv.add("count", 2), 42)

    def test_exception_of_a_transaction_counts_only_if_its_reads_hold(self) -> None:
        runs: list[kvnode.Transaction] = []

        def fail(t: kvnode.Transaction) -> None:
            runs.append(t)
            t.put("never", "v")
            t.exists("pair/a")
            if len(runs) == 1:
                self.kv.commit(kvnode.Batch().put("pair/a", "").put("pair/b", ""))
            t.exists("pair/b")
            raise KeyError(len(runs))

        with self.assertRaisesRegex(KeyError, "2"):
            self.kv.transaction(fail)
        self.assert_value("never", None)
        with self.assertRaises(ValueError):
            runs[1].put("never", "v")

    def test_async_function_is_no_transaction_of_the_blocking_client(self) -> None:
        async def function(t: kvnode.Transaction) -> None:
            t.put("never", "v")

        with self.assertRaises(TypeError):
            _ = self.kv.transaction(function)

    def test_clients_have_the_same_calls(self) -> None:
        for name in ("Client", "Transaction", "Bucket", "Feeds"):
            twins = [getattr(kvnode, prefix + name) for prefix in ("", "Async")]
            calls = [[it for it in inspect.getmembers(twin, inspect.isfunction) if it[0][0] != "_"] for twin in twins]
            blocking, awaited = ({call: list(inspect.signature(it).parameters) for call, it in own} for own in calls)
            self.assertEqual(blocking, awaited)


class Connections(NodeTest):
    def test_store_that_is_down_is_unavailable(self) -> None:
        with self.assertRaises(kvnode.Unavailable) as caught:
            kvnode.Client(free_address(), timeout=0.2).put("key", "v")
        self.assertEqual((caught.exception.retryable, caught.exception.may_have_happened), (True, False))

    def test_closed_store_takes_the_token_and_ca_from_the_environment(self) -> None:
        certs = self.folder / "certs"
        self.cluster.kvadmin("certs", "create", str(certs), "--node", "1=127.0.0.1")
        tls = {"KVNODE_TLS_CA": "ca.crt", "KVNODE_TLS_CERT": "node1.crt", "KVNODE_TLS_KEY": "node1.key"}
        with mock.patch.dict(os.environ, {name: str(certs / file) for name, file in tls.items()}):
            closed = self.enterContext(Cluster())
        token = closed.kvadmin("--tls-ca", str(certs / "ca.crt"), "user", "add", "app", "--write", "app/").strip()
        # As Windows PowerShell saves it.
        (self.folder / "token").write_text(token + "\r\n", "utf-16")
        variables = {"ENDPOINTS": closed.endpoints, "TOKEN_FILE": self.folder / "token", "TLS_CA": certs / "ca.crt"}
        with mock.patch.dict(os.environ, {f"KVCLIENT_{name}": str(value) for name, value in variables.items()}):
            kv = pickle.loads(pickle.dumps(kvnode.Client.from_env()))
        kv.put("app/key", "v")
        with self.assertRaises(kvnode.Denied):
            kv.put("other", "v")
        with self.assertRaises(kvnode.Denied) as caught:
            kvnode.Client(closed.endpoints, tls_ca=certs / "ca.crt").get("app/key")
        self.assertEqual(caught.exception.cause, "NoToken")
        self.assertNotIn(token, repr(kvnode.Client(closed.endpoints, token=token)))

    def test_failed_scan_does_not_look_complete(self) -> None:
        items = kvnode.Client(free_address(), timeout=0.1).scan()
        for _ in range(2):
            self.assertRaises(kvnode.Unavailable, list, items)
