"""Values as files."""

import gc
import io
import os
import zipfile

from harness import MIB, NodeTest, wait_until

import kvnode


class Files(NodeTest):
    def setUp(self) -> None:
        super().setUp()
        self.kv.put("file", "old")

    def test_reader_is_a_file_with_the_version_that_it_has_opened(self) -> None:
        content = b"first line\n" + os.urandom(5 * MIB)
        revision = self.kv.put("file", content)
        with self.kv.open("file") as file:
            self.kv.delete("file")
            self.assertEqual((file.info.revision, file.readline()), (revision, b"first line\n"))
            self.assertEqual(
                (file.seek(-3, os.SEEK_END), file.read(1 << 50), file.read()), (len(content) - 3, content[-3:], b"")
            )
            file.seek(MIB - 1)
            buffer = bytearray(3 * MIB)
            self.assertEqual(file.readinto(buffer), len(buffer))
            self.assertTrue(buffer + file.read() == content[MIB - 1 :])
            with self.assertRaises(OSError):
                file.seek(-1)
        with self.assertRaises(ValueError):
            file.read(1)
        with self.assertRaises(FileNotFoundError):
            self.kv.open("file")

    def test_library_writes_and_reads_an_archive(self) -> None:
        content = os.urandom(9 * MIB)
        with self.kv.open("file", "wb", content_type="application/zip") as file, zipfile.ZipFile(file, "w") as archive:
            archive.writestr("long", content)
            archive.writestr("short", "text")
            self.assert_value("file", b"old")
        self.assertEqual(file.revision, self.info("file").revision)
        with zipfile.ZipFile(self.kv.open("file")) as archive:
            self.assertTrue([archive.read("short"), archive.read("long")] == [b"text", content])

    def test_abandoned_writer_leaves_the_old_value_and_no_parts(self) -> None:
        file = self.kv.open("file", "wb")
        file.write(bytes(13 * MIB))
        wait_until(self.cluster.uploads)
        with self.assertWarnsRegex(RuntimeWarning, "not stored"):
            del file
        with self.assertWarnsRegex(RuntimeWarning, "not stored"):
            self.kv.open("file", "w").write("half")
            gc.collect()
        wait_until(lambda: self.cluster.uploads() == 0)
        self.assert_value("file", b"old")

    def test_exception_leaves_the_old_value_whoever_closes_the_file(self) -> None:
        with self.assertRaises(KeyError), self.kv.open("file", "wb") as file, io.TextIOWrapper(file) as text:
            text.write("half")
            raise KeyError
        with self.assertRaises(KeyError), io.TextIOWrapper(self.kv.open("file", "wb")) as text:
            text.write("half")
            raise KeyError
        with self.assertRaises(KeyError):
            file = self.kv.open("file", "wb")
            try:
                file.write(b"half")
                raise KeyError
            finally:
                file.close()
        with self.assertRaises(kvnode.Invalid), self.kv.open("file", "wb", size=5) as file:
            file.write(b"half")
        self.assert_value("file", b"old")

    def test_file_is_stored_by_a_wrapper_and_by_a_handler_of_an_earlier_exception(self) -> None:
        with io.TextIOWrapper(self.kv.open("file", "wb")) as text:
            text.write("wrapped")
        self.assert_value("file", b"wrapped")
        try:
            raise KeyError
        except KeyError:
            file = self.kv.open("file", "wb")
            file.write(b"report")
            file.close()
        self.assert_value("file", b"report")

    def test_staged_file_needs_a_commit(self) -> None:
        with self.kv.begin_upload("file") as file:
            file.write(b"new" * MIB)
        upload = file.finish()
        self.assert_value("file", b"old")
        self.kv.transaction(lambda t: t.put_upload(upload))
        self.assert_value("file", b"new" * MIB)
        with self.assertRaises(KeyError), self.kv.begin_upload("file") as file:
            raise KeyError
        with self.assertRaises(ValueError):
            file.finish()

    def test_text_is_stored_whole_or_not_at_all(self) -> None:
        with self.assertRaises(KeyError), self.kv.open("file", "w") as text:
            text.write("half")
            raise KeyError
        self.assert_value("file", b"old")
        with self.kv.open("file", "w") as text:
            text.write("größe\r\n")
        self.assert_value("file", "größe\r\n".encode())
        self.assertEqual(list(self.kv.open("file", "r")), ["größe\n"])

        file = self.kv.open("file", "wb")
        io.TextIOWrapper(file).write("dropped wrapper")
        file.close()
        self.assert_value("file", b"dropped wrapper")
