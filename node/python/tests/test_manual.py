"""The programs of docs/python.md. `KV_MODEL` names the folder of a real model, in place of made-up bytes."""

import json
import os
import re
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

from harness import MIB, PATIENCE_SECONDS, ROOT, Cluster, NodeTest, wait_until

import kvnode


def programs_of(page: str) -> list[str]:
    return re.findall(r"```python\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)


PROGRAMS = programs_of("docs/python.md")
PUBLISH = next(program for program in PROGRAMS if "multiprocessing" in program)
LOAD_TENSOR = next(program for program in PROGRAMS if "data_offsets" in program)
PREFIX = "models/bert/7/"


class Manual(NodeTest):
    def setUp(self) -> None:
        super().setUp()
        (self.folder / "cat.jpg").write_bytes(os.urandom(1000))
        self.model = self.folder / "model"
        if real := os.environ.get("KV_MODEL"):
            shutil.copytree(real, self.model)
            return
        (self.model / "tokenizer").mkdir(parents=True)
        for name, size in {"config.json": 600, "tokenizer/vocab.txt": 200_000, "README.md": 10_000}.items():
            (self.model / name).write_bytes(os.urandom(size))
        header = json.dumps({"pooler.dense.weight": {"data_offsets": [9 * MIB, 9 * MIB + 589_824]}}).encode()
        (self.model / "model.safetensors").write_bytes(
            len(header).to_bytes(8, "little") + header + os.urandom(24 * MIB)
        )

    def run_program(self, program: str, cluster: Cluster) -> str:
        (self.folder / "program.py").write_text(program)
        environment = os.environ | {"KVCLIENT_ENDPOINTS": cluster.endpoints}
        command = [sys.executable, "program.py"]
        return subprocess.check_output(
            command, cwd=self.folder, env=environment, text=True, timeout=5 * PATIENCE_SECONDS
        )

    def test_all_programs_run_in_their_order(self) -> None:
        printed = "".join(self.run_program(program, self.cluster) for program in PROGRAMS)
        for line in ("photos/cat.jpg 1000", "shop/notes.txt", "put", "jobs/0 b'waiting'", "b'wait'"):
            self.assertIn(line, printed.splitlines())
        self.assert_value("models/bert/latest", b"new weights")

        before = self.cluster.sent_bytes()
        self.assertRegex(self.run_program(LOAD_TENSOR, self.cluster), "^589824 of ")
        self.assertIn(self.cluster.sent_bytes() - before, range(589_824, 2 * MIB))

    def test_program_of_the_readme_runs(self) -> None:
        (program,) = programs_of("README.md")
        shutil.move(self.model / "model.safetensors", self.folder)
        self.run_program(
            "import kvnode, pathlib\n" + program.replace("127.0.0.1:7400", self.cluster.endpoints), self.cluster
        )
        self.assertEqual(self.info("models/bert/weights").size, (self.folder / "model.safetensors").stat().st_size)

    def test_readers_see_all_of_a_model_or_nothing_while_the_leader_dies(self) -> None:
        files = {PREFIX + str(path.relative_to(self.model)): path for path in self.model.rglob("*") if path.is_file()}
        with Cluster(3) as cluster, ThreadPoolExecutor(1) as pool:
            kv = kvnode.Client(cluster.endpoints, timeout=PATIENCE_SECONDS)
            kv.put("started", "")
            leader = cluster.leader()
            publishing = pool.submit(self.run_program, PUBLISH.replace("from_env()", "from_env(timeout=60)"), cluster)
            wait_until(lambda: cluster.uploads() or publishing.done())
            cluster.kill(leader)
            seen: set[str] = set()
            while not seen:
                has_ended = publishing.done()
                seen = {item.key for item in kv.scan(PREFIX, keys_only=True)}
                self.assertTrue(seen or not has_ended, publishing)
            self.assertEqual(seen, {*files, PREFIX + "manifest"})
            publishing.result()
            for key, path in files.items():
                self.assertTrue(kv.get(key) == path.read_bytes(), key)
