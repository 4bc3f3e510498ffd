"""Puts, gets and new connections with TLS. Of the peers, only MinIO takes part: Garage has no TLS of its own."""

import secrets
import shutil
import ssl
from argparse import Namespace
from dataclasses import replace
from pathlib import Path
from typing import ClassVar

from kvnode import KvnodeS3
from meter import measure
from peers import Minio
from stage import Stage, store
from system import HOST, KIB, MIB, Requests, Row, System, program

CLIENTS = 16
KEYS = 128
PUTS_MAX = 512
SHORT_BYTES = 4 * KIB


def create_certificates(system: System) -> Path:
    """Makes the system's clients use TLS. Returns the folder with ca.crt, node1.crt and node1.key."""
    folder = system.path("authority")
    system.call(program("kvadmin", system.folders.programs), "certs", "create", "--node", f"1={HOST}", folder)
    system.tls = ssl.create_default_context(cafile=folder / "ca.crt")
    system.tls.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the default from Python 3.13 on
    return folder


class KvnodeTls(KvnodeS3):
    def start(self) -> None:
        folder = create_certificates(self)
        self.environment |= {
            "KVNODE_TLS_CA": str(folder / "ca.crt"),
            "KVNODE_TLS_CERT": str(folder / "node1.crt"),
            "KVNODE_TLS_KEY": str(folder / "node1.key"),
            "KVADMIN_TLS_CA": str(folder / "ca.crt"),
        }
        super().start()


class MinioTls(Minio):
    def start(self) -> None:
        folder = create_certificates(self)
        self.path("certs").mkdir()
        shutil.copy(folder / "node1.crt", self.path("certs", "public.crt"))
        shutil.copy(folder / "node1.key", self.path("certs", "private.key"))
        super().start()


VARIANTS: dict[type[System], type[System]] = {KvnodeS3: KvnodeTls, Minio: MinioTls}
GETS = {
    "tls-get": Requests("get", "long", MIB, CLIENTS, keys=KEYS),
    "tls-connect": Requests("get", "short", SHORT_BYTES, CLIENTS, keys=KEYS, reconnects=True),
}


class Tls(Stage):
    name = "tls"
    titles = {
        "tls-put": "PUT 1 MiB with TLS",
        "tls-get": "GET 1 MiB with TLS",
        "tls-connect": "GET 4 KiB, each on a new TLS connection",
    }
    # The gets come from memory, like those without TLS.
    settings: ClassVar[dict[str, str]] = {}

    def variant(self, kind: type[System]) -> type[System] | None:
        return VARIANTS.get(kind)

    def fill(self, system: System, options: Namespace) -> None:
        for gets in GETS.values():
            store(system, gets.name, gets.size, gets.keys)

    def measure(self, system: System, load: str, options: Namespace) -> Row:
        if gets := GETS.get(load):
            system.warm(gets.name, gets.size, gets.keys)
            return measure(system, replace(gets, seconds=options.seconds))
        # New keys in each round: overwrites would start GC.
        name, ops_max = secrets.token_hex(4), max(CLIENTS, int(PUTS_MAX * options.scale))
        return measure(system, Requests("put", name, MIB, CLIENTS, options.seconds, ops_max))

    def verify(self, system: System, options: Namespace) -> None:
        """`warm` has compared all bytes before each get."""
