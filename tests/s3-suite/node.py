"""One node with the three users of the suite, and the settings file that tells the suite about them."""

import configparser
import contextlib
import os
import secrets
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

HOST = "127.0.0.1"
# The network namespace of `run` has no other server.
PORT = 7400
START_SECONDS_MAX = 60


@contextlib.contextmanager
def running_node(programs: Path, folder: Path, has_defaults: bool) -> Iterator[Path]:
    """Yields the path of the suite's settings."""
    environment = {
        "KVNODE_DATA_DIR": str(folder / "data"),
        "KVNODE_LISTEN": f"{HOST}:{PORT}",
        # With an access key, the store is closed.
        "KVNODE_S3_ACCESS_KEY": "unused",
        "KVNODE_S3_SECRET_KEY": secrets.token_hex(),
        "KVADMIN_ENDPOINTS": f"{HOST}:{PORT}",
        "PATH": f"{programs}:{os.environ['PATH']}",
    }
    if not has_defaults:
        environment["KVNODE_S3_DISKS_ARE_ENCRYPTED"] = "true"
    log = folder / "node.log"
    with (
        log.open("w") as output,
        subprocess.Popen([programs / "kvnode"], env=environment, stdout=output, stderr=output) as node,
    ):
        try:
            deadline = time.monotonic() + START_SECONDS_MAX
            while subprocess.run(["kvadmin", "user", "list"], env=environment, capture_output=True).returncode:
                if node.poll() is not None or time.monotonic() > deadline:
                    raise SystemExit(f"the node did not start:\n{log.read_text()[-4000:]}")
                time.sleep(0.1)
            settings = folder / "s3tests.conf"
            with settings.open("w") as file:
                _add_users(environment, folder, has_defaults).write(file)
            yield settings
            if node.poll() is not None:
                raise SystemExit(f"the node has ended during the suite:\n{log.read_text()[-4000:]}")
        finally:
            node.kill()


def _add_users(environment: dict[str, str], folder: Path, has_defaults: bool) -> configparser.RawConfigParser:
    settings = configparser.RawConfigParser({"host": HOST, "port": str(PORT), "is_secure": "False"})
    rights = [] if has_defaults else ["--bypass-governance"]
    for name in ("main", "alt", "tenant"):
        token = folder / f"{name}.token"
        command = ["kvadmin", "user", "add", name, "--role", "write", "--s3", "--out", str(token), *rights]
        subprocess.run(command, env=environment, check=True, capture_output=True)
        # All buckets and objects have one owner, whichever user has written them.
        owner = "kvnode" if name == "main" and not has_defaults else name
        settings[f"s3 {name}"] = _user(name, token.read_text().strip(), owner)
    settings["s3 tenant"]["tenant"] = "tenant"
    # The suite reads these sections, although none of the selected tests uses them.
    for section in ("iam", "iam root", "iam alt root"):
        settings[section] = _user("absent", "absent", "absent")
    return settings


def _user(access_key: str, secret_key: str, owner: str) -> dict[str, str]:
    return {
        "access_key": access_key,
        "secret_key": secret_key,
        "user_id": owner,
        "display_name": owner,
        "email": f"{access_key}@example.com",
    }
