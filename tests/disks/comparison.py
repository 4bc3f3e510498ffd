"""kvnode, MinIO and Garage, each with three nodes of four disks, lose one disk under reads and writes.

The disk fails with EIO, and is replaced 10 s later. No system limits the rate of its repair.
"""

import time
from collections.abc import Iterator
from pathlib import Path

from disk import drop_from_page_cache
from drives import Drive
from losses import FETCHED_SHARE_MAX, checks_of_copies, fullest
from machines import ALL_FILES_MOVE, KvnodeMachines, Machines
from meter import wait_until_idle
from peers import Garage, Minio
from rebuild import MinioRebuild
from results import POLL_SECONDS, Result, Setup, at_most, none_of
from system import KIB, MIB, program, until
from table import text
from traffic import NetworkMeter, Traffic, Values, p99_ms

VALUE_BYTES = 512 * KIB
USUAL_SECONDS = DEAD_SECONDS = 10
REPAIR_SECONDS_MAX = 60


class Contender(Machines):
    def settle(self) -> None:
        """Waits until the disks have all values."""
        wait_until_idle(self.pids())

    def victim(self) -> int:
        return 0

    def note_contents(self, drive: Drive) -> int:
        """Remembers the files of a disk that is about to die, and returns their bytes."""
        files = {path: size for path, size in drive.files().items() if self.has_values(path)}
        self._missing = list(files.items())
        return sum(files.values())

    def has_values(self, file: Path) -> bool:
        return True

    def repair(self, node: int, drive: Drive, traffic: Traffic) -> None:
        """Replaces the disk as the manual says."""
        raise NotImplementedError

    def is_whole(self, node: int) -> bool:
        """Returns true if the new disk has the files of the old one. It need not have those of later writes."""
        while self._missing and self._missing[-1][0].exists():
            self._missing.pop()
        return not self._missing

    def lacking_bytes(self, node: int) -> int:
        return sum(size for path, size in self._missing if not path.exists())


class KvnodeContender(KvnodeMachines, Contender):
    def settle(self) -> None:
        self.move_all()

    def victim(self) -> int:
        return self.leader()

    def repair(self, node: int, drive: Drive, traffic: Traffic) -> None:
        self.replace(node, drive)

    def is_whole(self, node: int) -> bool:
        """The refill writes new files into the data directory. They are copies before they have moved."""
        refill = self.disk_list(node)["refill"]
        return bool(refill["done_bytes"]) and not refill["missing_bytes"]

    def lacking_bytes(self, node: int) -> int:
        return self.missing_bytes(node)


class MinioContender(Contender, Minio):
    """One erasure set with the default code, 8+4: 1.5 copies."""

    settings = MinioRebuild.settings

    def start(self) -> None:
        super().start()
        # Requests are signed, as with the other systems. A starting node can also miss the policy for anonymous ones.
        self.is_public = False

    def drive_folders(self, port: int) -> list[Path]:
        return [drive.path for drive in self.disks[self.ports.index(port)]]

    def has_values(self, file: Path) -> bool:
        return "/bench/values/" in str(file)

    def repair(self, node: int, drive: Drive, traffic: Traffic) -> None:
        # MinIO looks for empty drives every 10 s.
        drive.insert()


class GarageContender(Contender, Garage):
    """Three copies. The metadata is on the data disk, and survives."""

    def data_dir(self, number: int) -> str:
        return "[" + ", ".join(f'{{ path = "{drive.path}", capacity = "1G" }}' for drive in self.disks[number]) + "]"

    def has_values(self, file: Path) -> bool:
        return file.name != "garage-marker"

    def repair(self, node: int, drive: Drive, traffic: Traffic) -> None:
        # Garage needs a restart. As with a load balancer, the node gets no calls meanwhile.
        traffic.ports = [port for port in self.ports if port != self.ports[node]]
        time.sleep(POLL_SECONDS)
        self.stop(node)
        drive.insert()
        # This file names a marker on each disk, and Garage does not start without one. It makes the same layout again.
        self.path(node, "meta", "data_layout").unlink()
        self.start_again(node)
        # A repair that begins before the node has reached the others fails, and waits for a minute.
        garage = self._garage(node)
        for other in set(range(self.nodes)) - {node}:
            name = self.call(*self._garage(other), "node", "id", "-q").strip()
            until("node connect", self.call, *garage, "node", "connect", name)
        until("the restart", self.first_put, self.ports[node])
        traffic.ports = list(self.ports)
        for setting in (("resync-tranquility", 0), ("resync-worker-count", 8)):
            until("worker set", self.call, *garage, "worker", "set", *setting)
        self.call(*garage, "repair", "--yes", "blocks")
        # Blocks that were needed while the disk was dead would otherwise wait for a minute.
        self.call(*garage, "block", "retry-now", "--all")

    def _garage(self, node: int) -> list[object]:
        return [program("garage", self.folders.peers), "-c", self.path(f"{node}.toml")]


def lose_one_disk(setup: Setup, system: Contender) -> Iterator[Result]:
    with system:
        values = Values("values", VALUE_BYTES, setup.scaled_bytes(512))
        values.store(system)
        system.settle()
        node = system.victim()
        drive = fullest(system.disks[node])
        drop_from_page_cache(system)
        with Traffic(system, values, reads_per_second=20, writes_per_second=2) as traffic:
            network = NetworkMeter(USUAL_SECONDS, traffic)
            lost_bytes = system.note_contents(drive)
            died, at_death = time.monotonic(), network.extra_bytes()
            drive.die()
            time.sleep(DEAD_SECONDS)
            replaced, at_replacement = time.monotonic(), network.extra_bytes()
            system.repair(node, drive, traffic)
            while not (is_whole := system.is_whole(node)) and time.monotonic() - replaced < REPAIR_SECONDS_MAX:
                time.sleep(POLL_SECONDS)
            seconds, at_end = time.monotonic() - replaced, network.extra_bytes()

        lacking = "" if is_whole else f", and {system.lacking_bytes(node) / lost_bytes:.0%} are still missing"
        results = [
            Result("MiB on the disk", text(lost_bytes / MIB)),
            Result("reads; writes", f"{len(traffic.calls('GET'))}; {len(traffic.calls('PUT'))}"),
            none_of("failed calls", traffic.faults()),
            Result("p99 of reads before the loss, ms", text(p99_ms(traffic.calls("GET", before=died)))),
            Result("p99 of reads from then on, ms", text(p99_ms(traffic.calls("GET", since=died)))),
            Result("MiB fetched while the disk is dead", text((at_replacement - at_death) / MIB)),
            Result("MiB fetched after the replacement", text((at_end - at_replacement) / MIB)),
            at_most("both, for each byte of the disk", (at_end - at_death) / lost_bytes, FETCHED_SHARE_MAX),
            Result("all copies are back after, s", text(seconds) + lacking, f"at most {REPAIR_SECONDS_MAX}", is_whole),
            none_of("unreadable values", values.unreadable(system, system.ports[node]) + traffic.lost_writes()),
        ]
        if isinstance(system, KvnodeMachines):
            yield from results
            yield from checks_of_copies(system, node)
        else:
            # The goals are not those of the peers.
            yield from (Result(result.figure, result.value) for result in results)


def kvnode(setup: Setup) -> Iterator[Result]:
    config = ALL_FILES_MOVE | {"raft.snapshot_bytes_per_second_max": 0}
    return lose_one_disk(setup, KvnodeContender(setup, 3, config))


def minio(setup: Setup) -> Iterator[Result]:
    return lose_one_disk(setup, MinioContender(setup, 3))


def garage(setup: Setup) -> Iterator[Result]:
    return lose_one_disk(setup, GarageContender(setup, 3))
