"""Faults, and jobs of an operator. Only the last node is killed, because a restart would hide the growth of memory."""

import itertools
import json
import random
import shutil
import time
from pathlib import Path

from clients import KIB, VERSION_SECONDS
from cluster import Cluster, Failure, wait_for
from journal import Journal


class Events:
    def __init__(self, cluster: Cluster, journal: Journal, backups: Path, seed: int, away_seconds: float) -> None:
        self._cluster = cluster
        self._journal = journal
        self._backups = backups
        self._random = random.Random(seed)
        self._away_seconds = away_seconds
        self._victim = cluster.nodes[-1]
        self._plan = itertools.cycle(
            [self.kill_follower, self.back_up, self.kill_leader, self.flip_bit, self.replace_disk, self.back_up]
        )

    def run_next(self) -> None:
        """Runs an event, waits until the cluster has recovered, and removes old versions and uploads."""
        event = next(self._plan)
        self._journal.note(event.__name__.replace("_", " "))
        event()
        self._cluster.wait_until_healthy()
        self._cluster.admin("bucket", "prune", "versioned", "--older-than", f"{VERSION_SECONDS}s", "--yes")
        self._cluster.admin("uploads", "--idle", "120s", "--abort", "--yes")

    def kill_follower(self) -> None:
        self._kill(leader=1)
        self._restart()

    def kill_leader(self) -> None:
        self._kill(leader=self._victim.number)
        self._restart()

    def replace_disk(self) -> None:
        self._kill(leader=1)
        shutil.rmtree(self._victim.directory)
        self._cluster.admin("cluster", "replace-node", self._victim.number, self._victim.number, self._victim.address)
        self._restart()

    def back_up(self) -> None:
        first = [] if self._backups.exists() else ["--init", "--plain"]
        self._cluster.admin("backup", "create", self._backups, *first)
        self._cluster.admin("backup", "prune", self._backups, "--keep", 1)

    def flip_bit(self) -> None:
        """Damages a value on a random node, which a scrub must find."""
        node = self._random.choice(self._cluster.nodes)
        key = "flipped"
        value = self._random.randbytes(8 * KIB).hex()
        self._cluster.admin("put", key, value)
        # Other nodes heal a value only after its flush.
        self._cluster.admin("flush", "--all-nodes")
        found = json.loads(self._cluster.admin("find", key, "--data-dir", node.directory, "-o", "json"))
        with (node.directory / found["file"]).open("r+b") as file:
            offset = found["offset"] + self._random.randrange(KIB, found["stored_bytes"])
            file.seek(offset)
            [byte] = file.read(1)
            file.seek(offset)
            file.write(bytes([byte ^ 1]))
        # A scrub fails until the node has healed the file.
        wait_for(lambda: self._cluster.admin("scrub", "run", "--all-nodes"))
        if self._cluster.admin("get", key).strip() != value:
            raise Failure(f"the key {key} has a wrong value")

    def _kill(self, leader: int) -> None:
        with self._journal.outage():
            if self._cluster.leader() != leader:
                self._cluster.admin("cluster", "transfer-leader", leader)
            self._victim.kill()
            wait_for(lambda: self._cluster.admin("put", "elected", "yes"))
        time.sleep(self._away_seconds)

    def _restart(self) -> None:
        self._victim.start()
        self._victim.enter_service()
