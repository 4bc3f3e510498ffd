"""Trials of the commands in docs/second-site.md, and of the live move in docs/minio.md."""

import re
import time
from collections.abc import Iterator
from pathlib import Path

from receiver import Event
from results import Result, Setup, at_least, none_of, wait_for
from s3 import ANONYMOUS, Connection
from servers import MinioNodes, Nodes, Shell, credentials
from system import HOST, Failure, until
from webhooks import crash
from writers import Writers

DOCS = Path(__file__).parents[2] / "docs"
# Only the contents tell these two puts of a key apart.
EQUAL_SIZES = (2000, 2000)


def blocks(page: str, heading: str) -> list[str]:
    """Returns the blocks of code between a heading and the next one."""
    section = re.split(r"\n##+ ", (DOCS / page).read_text().split(f"# {heading}\n")[1])[0]
    return re.findall(r"^```\w+\n(.*?)^```", section, re.M | re.S)


def lost_writes(port: int, writers: Writers, before: float) -> list[Event]:
    """Returns the writes that were acknowledged before this time, and of which the node has an earlier state."""
    connection = Connection(port, ANONYMOUS)
    deleted = {event.key for event in writers.events() if event.size is None} | writers.failed_keys
    lost = []
    for event in [event for event, answered in writers.acknowledged if answered < before]:
        answer = connection.call("GET", f"/bench/{event.key}", {}, b"", {})
        if answer.status == 404:
            is_there = event.key in deleted
        else:
            is_there = answer.status == 200 and event.size is not None and len(answer.body) >= event.size
        if not is_there:
            lost.append(event)
    connection.close()
    return lost


def learner_takes_over(setup: Setup) -> Iterator[Result]:
    """All voters die under writes. The learner becomes a cluster."""
    [settings] = blocks("second-site.md", "A learner far away")
    [recovery] = blocks("second-site.md", "Fail over to the learner")
    with Nodes(setup, 3) as nodes:
        words = {"10.0.0.1:7400": nodes.address(), "/var/lib/kvnode/": "", "sudo -u kvnode ": ""}
        with Shell(setup, nodes, words) as far:
            port = far.port()
            addresses = f"--listen {HOST}:{port} --http {HOST}:0"
            far.path("kvnode.toml").write_text(far.adapted(settings))
            nodes.admin("access", "set", "--anonymous", "write")
            token = nodes.path(1, "node-admin.token")
            nodes.admin("user", "add", "app", "--role", "write", "--token-file", token)
            with Writers(nodes) as writers:
                learner = far.background(f"kvnode --config kvnode.toml --data-dir data {addresses}")
                until("the learner", far.run, f"kvadmin --endpoints {HOST}:{port} get ready")
                writers.wait_for(len(writers.acknowledged) + 2000 * setup.scale)
                for node in range(nodes.nodes):
                    nodes.kill(node)
                disaster = time.monotonic()
            far.interrupt(learner)
            far.run(f"{recovery.strip()} || [ $? = 6 ]")
            far.background(f"kvnode --node-id 4 --data-dir recovered {addresses}")
            far.environment["KVADMIN_ENDPOINTS"] = f"{HOST}:{port}"
            until("the new cluster", far.run, "kvadmin put after yes && kvadmin cluster health")
            users = far.run("kvadmin user list --token-file recovered/node-admin.token")
            yield none_of("lost users", [] if "app" in users else ["app"])
            yield none_of("lost writes that were 1 s old", lost_writes(port, writers, disaster - 1))
            lost = lost_writes(port, writers, time.monotonic())
            yield Result("lost writes; acknowledged ones", f"{len(lost)}; {len(writers.acknowledged)}")


def differences(shell: Shell, check: str) -> list[str]:
    """Runs `rclone check`, and returns the lines of the objects that differ."""
    try:
        shell.run(f"{check.strip()} --combined compared")
    except Failure as failure:
        return [line for line in shell.path("compared").read_text().splitlines() if line[0] != "="] or [str(failure)]
    return []


def rclone_follows_a_feed(setup: Setup) -> Iterator[Result]:
    """Under writes, each node is killed, then the target, and then the consumer."""
    remotes, first_copy, consumer, check = blocks("second-site.md", "A bucket on any S3 service")
    with Nodes(setup, 3) as nodes, MinioNodes(setup, 1) as far:
        words = {"https://10.0.0.1:7400": f"http://{nodes.address()}", "https://s3.example": f"http://{far.address()}"}
        words |= dict(zip(("FAR_ACCESS_KEY", "FAR_SECRET_KEY"), credentials(far), strict=True))
        with Shell(setup, nodes, words) as shell:
            nodes.request("PUT", "/shop")
            nodes.request("PUT", "/shop/before", b"Only the first copy brings this object.")
            shell.run(remotes + first_copy)
            running = shell.background(consumer)
            with Writers(nodes, "shop", EQUAL_SIZES) as writers:
                for servers, number in (nodes, 0), (nodes, 1), (nodes, 2), (far, 0), (shell, running):
                    writers.wait_for(len(writers.acknowledged) + 1000 * setup.scale)
                    if shell.processes[running].poll() is not None:
                        raise Failure(f"the consumer has ended: {shell.output(running)[-400:]}")
                    crash(servers, number)
                writers.wait_for(len(writers.acknowledged) + 1000 * setup.scale)
            for name in "folder/", "a b+ü#.jpg", "last":
                shell.run(f"kvadmin put 'shop/{name}' '{'' if name.endswith('/') else name}'")
            seconds = wait_for("the last object", lambda: "last" in shell.run("rclone lsf far:shop"), 300)
            # rclone copies the objects of a batch in parallel, so only a later batch shows that it has ended.
            nodes.request("PUT", "/shop/end", b"1")
            wait_for("the end of the batch", lambda: "end" in shell.run("rclone lsf far:shop"))
            yield none_of("differences", differences(shell, check))
            yield at_least("equal objects", len(shell.path("compared").read_text().splitlines()), 1000 * setup.scale)
            yield Result("seconds from the last write to its copy", f"{seconds:.1f}")


def live_move_from_minio(setup: Setup) -> Iterator[Result]:
    first_pass, last_pass, _ = blocks("minio.md", "Move the data")
    [follow] = blocks("minio.md", "Keep the pause short")
    with MinioNodes(setup, 1) as old, Nodes(setup, 1) as new:
        words = {
            f"127.0.0.1:{port} app change-this-password": " ".join([servers.address(), *credentials(servers)])
            for port, servers in ((9000, old), (7400, new))
        }
        with Shell(setup, new, words) as shell:
            old.request("PUT", "/shop")
            old.request("PUT", "/shop/before", b"1")
            shell.run(first_pass)
            with Writers(old, "shop") as writers:
                mirror = shell.background(follow)
                writers.wait_for(5000 * setup.scale)
            began = time.monotonic()
            shell.interrupt(mirror)
            copied = len(shell.run("mc find new/shop").splitlines())
            # The page says to repeat both commands while `mc diff` prints lines with `!`.
            wait_for("an empty diff", lambda: not re.search(r"^[!<>] ", shell.run(last_pass), re.M))
            yield Result("seconds of the pause", f"{time.monotonic() - began:.1f}")
            keys = shell.run("mc find old/shop").replace("old/", "/").split()
            yield at_least("share of the objects that were copied before it", copied / len(keys), 0.9)
            changed = [key for key in keys if old.request("GET", key).body != new.request("GET", key).body]
            yield none_of("objects with other contents", changed)
