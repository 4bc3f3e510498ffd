"""The client for asyncio."""

import asyncio
import contextlib
import gc
import os

from harness import MIB, NodeTest

import kvnode


class Asyncio(NodeTest):
    def setUp(self) -> None:
        super().setUp()
        self.client = kvnode.AsyncClient(self.cluster.endpoints)

    def test_tasks_share_a_client_across_event_loops(self) -> None:
        async def increment(t: kvnode.AsyncTransaction) -> None:
            t.put("count", str(int(await t.get("count") or 0) + 1))

        async def run() -> None:
            await asyncio.gather(*(self.client.add("count") for _ in range(200)))
            await asyncio.gather(*(self.client.transaction(increment) for _ in range(10)))

        asyncio.run(run())
        asyncio.run(run())
        self.assert_value("count", b"420")

    def test_ended_event_loop_leaves_no_descriptor(self) -> None:
        def descriptors_after(loops: int) -> int:
            for _ in range(loops):
                asyncio.run(self.client.get("key"))
            gc.collect()
            return len(os.listdir("/dev/fd"))

        self.assertLess(-descriptors_after(1) + descriptors_after(50), 25)

    def test_files_are_streamed(self) -> None:
        content = os.urandom(9 * MIB)
        (self.folder / "file").write_bytes(content)

        async def run() -> None:
            upload = await self.client.upload("staged", self.folder / "file")
            await self.client.commit(kvnode.Batch().put_upload(upload))
            async with await self.client.open("staged") as reader, await self.client.open("copy", "wb") as writer:
                reader.seek(7)
                while piece := await reader.read(2 * MIB + 1):
                    await writer.write(piece)
            with self.assertRaises(KeyError):
                async with await self.client.open("copy", "wb") as writer:
                    await writer.write(b"half")
                    raise KeyError

        asyncio.run(run())
        self.assert_value("copy", content[7:])

    def test_concurrent_reads_and_writes_of_a_file_take_turns(self) -> None:
        pieces = [os.urandom(5 * MIB) for _ in range(3)]

        async def run() -> list[bytes]:
            async with await self.client.open("turns", "wb") as writer:
                await asyncio.gather(*(writer.write(bytearray(piece)) for piece in pieces))
            async with await self.client.open("turns") as reader:
                return await asyncio.gather(*(reader.read(5 * MIB) for _ in range(4)))

        self.assertTrue(asyncio.run(run()) == [*pieces, b""])

    def test_write_that_was_not_awaited_prevents_the_commit(self) -> None:
        async def write_file() -> None:
            async with await self.client.open("forgotten", "wb") as writer:
                writer.write(b"value").close()

        async def function(t: kvnode.AsyncTransaction) -> None:
            t.put("forgotten", "")
            t.add("sum").close()

        for forgetful in (write_file(), self.client.transaction(function)):
            self.assertRaisesRegex(RuntimeError, "not awaited", asyncio.run, forgetful)
        self.assert_value("forgotten", None)

    def test_cancelled_wait_loses_no_change(self) -> None:
        keys = [f"w/{number:03}" for number in range(100)]

        async def write() -> None:
            for key in keys:
                await self.client.put(key, "")

        async def run() -> list[str]:
            seen: list[str] = []
            async with await self.client.watch("w/") as changes:
                writing = asyncio.create_task(write())
                while seen[-1:] != keys[-1:]:
                    with contextlib.suppress(TimeoutError):
                        async with asyncio.timeout(0.001):
                            seen.append((await anext(changes)).key)
                await writing
            return seen

        self.assertEqual(asyncio.run(run()), keys)
