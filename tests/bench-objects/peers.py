"""MinIO, Garage, SeaweedFS and nginx, without update checks and telemetry."""

import contextlib
import hashlib
import hmac
import http.client
import json
import os
import secrets
import socket
import ssl
from functools import partial
from pathlib import Path

from system import (
    HOST,
    KIB,
    LIST_KEYS,
    SECOND_PORT_DISTANCE,
    START_SECONDS,
    Failure,
    Requests,
    System,
    proc_fields,
    program,
    until,
)


def send(
    port: int,
    method: str,
    target: str,
    body: str = "",
    headers: dict[str, str] | None = None,
    tls: ssl.SSLContext | None = None,
) -> None:
    """Sends a request of a start. A conflict counts as success: an earlier attempt has taken effect."""
    connection = (
        http.client.HTTPSConnection(HOST, port, timeout=START_SECONDS, context=tls)
        if tls
        else http.client.HTTPConnection(HOST, port, timeout=START_SECONDS)
    )
    with contextlib.closing(connection):
        connection.request(method, target, body or None, headers or {})
        answer = connection.getresponse()
        if answer.status not in (200, 204, 409):
            raise Failure(f"status {answer.status}: {answer.read(300)!r}")


def sha256(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


class Peer(System):
    """A store of another project."""

    def put_bucket(self, query: str, body: str, port: int | None = None) -> None:
        sign, port = self.signing(), port or self.ports[0]
        headers = {"host": f"{HOST}:{port}", "x-amz-content-sha256": sha256(body), "x-amz-date": sign["date"]}
        names, scope = ";".join(headers), f"{sign['date'][:8]}/{sign['region']}/s3/aws4_request"
        lines = [f"{name}:{value}" for name, value in headers.items()]
        canonical = "\n".join(["PUT", "/bench", query, *lines, "", names, sha256(body)])
        text = "\n".join(["AWS4-HMAC-SHA256", sign["date"], scope, sha256(canonical)])
        signature = hmac.digest(bytes.fromhex(sign["signing_key"]), text.encode(), "sha256").hex()
        credential = f"Credential={sign['access']}/{scope}"
        headers["authorization"] = f"AWS4-HMAC-SHA256 {credential}, SignedHeaders={names}, Signature={signature}"
        send(port, "PUT", f"/bench?{query}" if query else "/bench", body, headers, self.tls)


class Minio(Peer):
    notes = {
        1: "S3, anonymous unless the body is signed; one drive; MD5 for the ETag; syncs the files, but not the folder "
        "after their rename",
        3: "as with one node; one drive for each node, erasure code 2+1: 1.5 copies, survives the loss of one node",
    }
    flags: tuple[str, ...] = ()
    writes_direct = True
    takes_sdk_loads = True

    def start(self) -> None:
        self.ports, password = [self.port() for _ in range(self.nodes)], secrets.token_hex(16)
        drives = [
            (f"http://{HOST}:{port}" if self.nodes > 1 else "") + str(folder)
            for port in self.ports
            for folder in self.drive_folders(port)
        ]
        server = (program("minio", self.folders.peers), *self.flags, "server", "--quiet")
        for port in self.ports:
            self.spawn(
                *server,
                "--address",
                f"{HOST}:{port}",
                "--certs-dir",
                self.path("certs"),
                *drives,
                MINIO_ROOT_USER="bench",
                MINIO_ROOT_PASSWORD=password,
                MINIO_UPDATE="off",
                MINIO_BROWSER="off",
                MINIO_CALLHOME_ENABLE="off",
                # These let the nodes use the root file system, and loopback addresses in a container.
                MINIO_ROOTDRIVE_THRESHOLD_SIZE="1",
                _MINIO_SERVER_LOCAL=f"{HOST}:{port}",
            )
        for port in self.ports:
            until("health", partial(send, tls=self.tls), port, "GET", "/minio/health/cluster")
        statement = {
            "Effect": "Allow",
            "Principal": "*",
            "Action": ["s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:ListBucket"],
            "Resource": ["arn:aws:s3:::bench", "arn:aws:s3:::bench/*"],
        }
        self.key = ("bench", password, "us-east-1")
        until("bucket", self.put_bucket, "", "")
        policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
        # A node that is still starting can miss the policy that another one announces, and would refuse all PUTs.
        for port in self.ports:
            until("policy", self.put_bucket, "policy=", policy, port)
        self.configure_bucket()
        self.is_public = True

    def drive_folders(self, port: int) -> list[Path]:
        """Returns the drives of the node with this port."""
        return [self.path(port)]

    def configure_bucket(self) -> None:
        """Runs once the bucket exists."""

    def first_put(self, port: int) -> None:
        # A node reports health before it has found all drives. It would write fewer shards, and miss those of others.
        name = f"ready-{secrets.token_hex(4)}"
        self.generate(Requests("put", name, 4 * KIB, ops_max=1, port=port))
        if not all((drive / "bench" / name).exists() for node in self.ports for drive in self.drive_folders(node)):
            raise Failure("a drive is offline")


class MinioNoMd5(Minio):
    notes = dict.fromkeys((1, 3), "as minio, but with --no-compat: no MD5")
    flags = ("--no-compat",)


class Garage(Peer):
    notes = {
        1: "S3, SigV4; LMDB; no compression; metadata_fsync and data_fsync, which are off by default",
        3: "as with one node; replication_factor 3, consistent mode: the answer waits for two copies",
    }
    syncs = "true"
    takes_sdk_loads = True

    def start(self) -> None:
        garage, secret = program("garage", self.folders.peers), secrets.token_hex(32)
        self.ports = [self.port() for _ in range(self.nodes)]
        for number, port in enumerate(self.ports):
            rpc = f"{HOST}:{self.port()}"
            self.path(f"{number}.toml").write_text(f"""
                metadata_dir = "{self.path(number, "meta")}"
                data_dir = {self.data_dir(number)}
                db_engine = "lmdb"
                metadata_fsync = {self.syncs}
                data_fsync = {self.syncs}
                compression_level = "none"
                replication_factor = {self.nodes}
                rpc_bind_addr = "{rpc}"
                rpc_public_addr = "{rpc}"
                rpc_secret = "{secret}"
                [s3_api]
                s3_region = "garage"
                api_bind_addr = "{HOST}:{port}"
            """)
            # The default level writes a line for each request.
            self.spawn(garage, "-c", self.path(f"{number}.toml"), "server", RUST_LOG="warn")

        def admin(*arguments: str, node: int = 0) -> str:
            return until(arguments[0], self.call, garage, "-c", self.path(f"{node}.toml"), *arguments).strip()

        names = [admin("node", "id", "-q", node=number) for number in range(self.nodes)]
        for number, name in enumerate(names):
            for other in range(number):
                admin("node", "connect", name, node=other)
            admin("layout", "assign", "-z", f"zone{number}", "-c", "100G", name.split("@")[0])
        admin("layout", "apply", "--version", "1")
        self.key = ("GK" + secrets.token_hex(12), secrets.token_hex(32), "garage")
        admin("bucket", "create", "bench")
        admin("key", "import", "--yes", *self.key[:2])
        admin("bucket", "allow", "--read", "--write", "bench", "--key", self.key[0])

    def data_dir(self, number: int) -> str:
        """Returns this setting of a node in TOML."""
        return f'"{self.path(number, "data")}"'


class GarageNoSync(Garage):
    notes = dict.fromkeys((1, 3), "as garage, but without syncs, which is its default")
    syncs = "false"


class Seaweed(Peer):
    notes = {
        1: "HTTP of the filer with fsync=true, which syncs the value, but neither index nor name",
        3: "one master, one filer, three volume servers, replication 002. Only the first copy is synced; "
        "the names have one copy, without a sync",
    }
    # In version 4.18, the S3 gateway never asks for a sync. The filer does, and is also one step shorter.
    put_query = "fsync=true"
    marker: str | None = '"FullPath"'
    # Of the volumes that hold the values.
    collection = ""

    def start_early(self) -> None:
        # A new master delays PUTs for 15 s.
        weed, master, filer = (program("weed", self.folders.peers), "-logtostderr"), self.port(), self.port()
        self.ports, common = [filer], (f"-ip={HOST}", f"-ip.bind={HOST}", "-rack=one", "-dataCenter=one")
        for number in range(self.nodes):
            self.path(number).mkdir(parents=True)
        self.spawn(
            *weed,
            "server",
            *common,
            f"-dir={self.path(0)}",
            f"-master.port={master}",
            "-master.peers=none",
            "-master.telemetry=false",
            f"-master.defaultReplication=00{self.nodes - 1}",
            f"-volume.port={self.port()}",
            "-volume.max=16",
            "-filer",
            f"-filer.port={filer}",
            "-filer.localSocket=filer.sock",
            *self.configure_gateway(),
        )
        until("master", socket.create_connection, (HOST, master + SECOND_PORT_DISTANCE)).close()
        for number in range(1, self.nodes):
            volume = (f"-dir={self.path(number)}", f"-port={self.port()}", "-max=16", f"-master={HOST}:{master}")
            self.spawn(*weed, "volume", *common, *volume)
        self.master_port = master

    def configure_gateway(self) -> list[str]:
        """Returns further flags of `weed server`."""
        return []

    def start(self) -> None:
        if not self.processes:
            self.start_early()
        # As many volumes as the master creates on its own.
        count = 7 if self.nodes == 1 else 3
        until("volumes", send, self.master_port, "GET", f"/vol/grow?count={count}&collection={self.collection}")

    def close(self) -> None:
        # `weed server` also listens on Unix sockets outside its folder, and leaves them behind.
        own = set()
        for pid in self.pids():
            with contextlib.suppress(OSError):
                for entry in Path(f"/proc/{pid}/fd").iterdir():
                    with contextlib.suppress(OSError):
                        own.add(os.readlink(entry))
        # The last two columns are inode and path.
        sockets = [line.split() for line in Path("/proc/net/unix").read_text().splitlines()]
        names = {cells[7] for cells in sockets if len(cells) == 8 and f"socket:[{cells[6]}]" in own}
        super().close()
        for name in filter(os.path.isabs, names):
            Path(name).unlink(missing_ok=True)

    def list_request(self, name: str) -> tuple[str, str]:
        return f"/bench/{name}/", f"limit={LIST_KEYS}"


class SeaweedS3(Seaweed):
    notes = dict.fromkeys((1, 3), "as seaweedfs, but through its S3 gateway, with SigV4. It syncs nothing")
    put_query = System.put_query
    collection = "bench"
    takes_plain_loads = False
    takes_sdk_loads = True

    def configure_gateway(self) -> list[str]:
        self.ports, self.key = [self.port()], ("bench", secrets.token_hex(16), "us-east-1")
        credentials = [{"accessKey": self.key[0], "secretKey": self.key[1]}]
        identity = {"name": "bench", "credentials": credentials, "actions": ["Admin"]}
        self.path("s3.json").write_text(json.dumps({"identities": [identity]}))
        return [
            "-s3",
            f"-s3.port={self.ports[0]}",
            "-s3.port.iceberg=0",
            "-s3.config=s3.json",
            "-s3.localSocket=s3.sock",
        ]

    def start(self) -> None:
        super().start()
        until("bucket", self.put_bucket, "", "")


class Nginx(System):
    notes = {1: "static files with sendfile, no checksums: the limit for reads"}
    marker = None
    measures_puts = False

    def start(self) -> None:
        self.ports = [self.port()]
        folders = " ".join(f"{kind}_temp_path temp;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        self.path("nginx.conf").write_text(f"""
            {"user root;" if os.getuid() == 0 else ""}
            daemon off; pid nginx.pid; worker_processes {len(os.sched_getaffinity(0))};
            events {{}}
            http {{
                {folders}
                access_log off; sendfile on; tcp_nopush on; keepalive_requests 100000000;
                open_file_cache max=400; client_max_body_size 0; client_body_buffer_size 1m;
                server {{
                    listen {HOST}:{self.ports[0]} reuseport; root files; dav_methods PUT; create_full_put_path on;
                }}
            }}
        """)
        self.path("files").mkdir()
        self.spawn(program("nginx"), "-p", self.folder, "-c", "nginx.conf", "-e", "stderr")

    def pids(self) -> list[int]:
        pids = super().pids()
        for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
            with contextlib.suppress(OSError):
                if proc_fields(pid, "status")["PPid"] == pids[0]:
                    pids.append(pid)
        return pids
