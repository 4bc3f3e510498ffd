#!/usr/bin/env python3
"""Runs three real nodes under a steady load over S3, with faults. Checks their answers, health and memory.

Needs 6 GiB in TMPDIR. Exits with 0 if there was no fault. README.md describes the run.
"""

import argparse
import contextlib
import shutil
import signal
import sys
import tempfile
import threading
from pathlib import Path

from clients import Watcher, Writer
from cluster import Cluster
from events import Events
from journal import Journal
from memory import MemoryHistory

BYTES_PER_SECOND = 2.2e6
FOLDERS = [("plain", "a"), ("plain", "b"), ("plain", "c"), ("versioned", "a")]
SAMPLE_SECONDS = 5
EVENT_SECONDS_MAX = 300


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--minutes", type=float, default=120, help="length of the load")
    parser.add_argument("--programs", type=Path, default="target/release", help="folder with kvnode and kvadmin")
    parser.add_argument("--out", type=Path, default="target/soak", help="folder for the logs and memory.tsv")
    parser.add_argument("--first-port", type=int, default=21600, help="first of 8 ports on 127.0.0.1")
    parser.add_argument("--seed", type=int, default=1, help="decides the calls, but not their timing")
    return parser.parse_args()


def run_load(arguments: argparse.Namespace, cluster: Cluster, journal: Journal, backups: Path) -> list[Writer]:
    """Runs clients and events, and ends with a backup. Returns the writers, which know the contents."""
    rate = BYTES_PER_SECOND / len(FOLDERS)
    writers = [Writer(cluster, journal, bucket, folder, arguments.seed, rate) for bucket, folder in FOLDERS]
    watcher = Watcher(cluster, journal, "plain")
    # Even a short run has time for each kind of event.
    pause = min(EVENT_SECONDS_MAX, arguments.minutes * 60 / 12)
    events = Events(cluster, journal, backups, arguments.seed, away_seconds=pause / 3)
    table = arguments.out / "memory.tsv"
    table.unlink(missing_ok=True)
    histories = [MemoryHistory(node, journal, table) for node in cluster.nodes[:-1]]
    ended = threading.Event()

    def run_event() -> None:
        if not ended.wait(pause):
            cluster.admin("cluster", "health")
            events.run_next()

    def sample() -> None:
        for history in histories:
            history.sample()
        ended.wait(SAMPLE_SECONDS)

    steps = [sample, run_event, watcher.step, *(writer.step for writer in writers)]
    threads = [journal.repeat(step, ended) for step in steps]
    try:
        is_aborted = ended.wait(arguments.minutes * 60)
    finally:
        ended.set()
        # Otherwise an event could start a node after all have been killed.
        for thread in threads:
            thread.join()
    if is_aborted:
        sys.exit("the run has ended early")
    for history in histories:
        history.judge(arguments.minutes)
    if not watcher.changes:
        journal.fault("the watcher has got no change")
    events.back_up()
    return writers


def main() -> None:
    arguments = parse_arguments()
    arguments.out.mkdir(parents=True, exist_ok=True)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    with contextlib.ExitStack() as cleanup:
        data = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="kvnode-soak-")))
        cluster = Cluster(arguments.programs, 3, arguments.first_port, data / "node", arguments.out)
        restored = Cluster(arguments.programs, 1, arguments.first_port + 6, data / "restored", arguments.out)
        cleanup.callback(cluster.close)
        cleanup.callback(restored.close)
        cluster.start()
        cluster.wait_until_healthy()
        for bucket in ("plain", "versioned"):
            cluster.admin("put", f"{bucket}/", "")
        cluster.admin("bucket", "set", "plain", "--quota", "100GiB")
        cluster.admin("bucket", "set", "versioned", "--keep-versions", "30d")

        journal = Journal()
        writers = run_load(arguments, cluster, journal, data / "backups")
        journal.note("checking the cluster")
        cluster.admin("cluster", "health")
        cluster.admin("cluster", "compare")
        for writer in writers:
            writer.check_all(cluster)
        cluster.close()
        shutil.rmtree(data / "node")

        journal.note("checking a restored backup")
        restored.admin("restore", data / "backups", "--data-dir", restored.nodes[0].directory, "--node-id", 1)
        restored.start()
        for writer in writers:
            writer.check_all(restored)
    journal.note(f"{sum(writer.checked_reads for writer in writers)} reads checked, {journal.faults} faults")
    sys.exit(1 if journal.faults else 0)


if __name__ == "__main__":
    main()
