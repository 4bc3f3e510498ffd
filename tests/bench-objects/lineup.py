"""The systems that take part in a run, and their order."""

from argparse import Namespace
from collections.abc import Iterable
from dataclasses import replace
from typing import NamedTuple

from kvnode import Kvnode, KvnodeNative, KvnodeS3
from peers import Garage, GarageNoSync, Minio, MinioNoMd5, Nginx, Seaweed, SeaweedS3
from system import Failure, Folders, Row, System, T

SYSTEMS: dict[str, type[System]] = {
    "kvnode": Kvnode,
    "kvnode-s3": KvnodeS3,
    "kvnode-native": KvnodeNative,
    "minio": Minio,
    "garage": Garage,
    "seaweedfs": Seaweed,
    "seaweedfs-s3": SeaweedS3,
    "nginx": Nginx,
    "minio-no-md5": MinioNoMd5,
    "garage-no-sync": GarageNoSync,
}
# End of the name of a system that runs the programs of --before.
BEFORE = "-before"
LATE = {"error": "left out: --minutes is over"}


class Contender(NamedTuple):
    name: str
    kind: type[System]
    folders: Folders


def contenders(names: Iterable[str], folders: Folders, options: Namespace) -> list[Contender]:
    """Returns these systems. With --before, each kvnode is followed by its other build."""
    lineup = []
    for name in names:
        lineup.append(Contender(name, SYSTEMS[name], folders))
        if options.before and issubclass(SYSTEMS[name], Kvnode):
            lineup.append(Contender(name + BEFORE, SYSTEMS[name], replace(folders, programs=options.before)))
    return lineup


def stage_systems(names: list[str]) -> list[str]:
    """Returns the systems that run the stages. These use only S3 for kvnode, and nginx is no store."""
    names = [name for name in names if name != "nginx" and SYSTEMS[name].takes_plain_loads]
    stores = ("kvnode-s3" if issubclass(SYSTEMS[name], Kvnode) else name for name in names)
    return list(dict.fromkeys(stores))


def in_turn(systems: list[T], round_number: int) -> list[T]:
    """Reverses the order in every second round."""
    return systems[::-1] if round_number % 2 else systems


def start_early(systems: Iterable[System]) -> None:
    for system in systems:
        try:
            system.start_early()
        except (Failure, OSError):
            # `open` tries again, and reports the failure.
            system.close()


def failure(system: System, error: Exception) -> Row:
    return {"error": repr(error), "logs": system.log_tails()}
