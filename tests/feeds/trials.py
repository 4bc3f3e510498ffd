"""Runs trials of feeds and webhooks, and prints each result beside its goal. Exits with 0 if all goals hold."""

import argparse
import sys
from functools import partial
from pathlib import Path

import alert
import applications
import costs
import sites
import webhooks
from objects import DIST, some_of
from runner import Trial, has_outer_network, run_trials

TRIALS: dict[str, Trial] = {
    "kills": webhooks.kvnode_under_kills,
    "kills-minio": webhooks.minio_under_kills,
    "latency": webhooks.latency_of_events,
    "rate": webhooks.rate_of_events,
    "dead-webhook": costs.puts_with_dead_webhook,
    "bytes": costs.bytes_written,
    "files": costs.changes_from_files,
    "waking": costs.feeds_wake_no_watcher,
    "mc": applications.mc,
    "boto3": applications.with_boto3,
    "minio-sdk": applications.with_minio_sdk,
    "learner": sites.learner_takes_over,
    "rclone": sites.rclone_follows_a_feed,
    "live-move": sites.live_move_from_minio,
    "alert": alert.dead_consumer_raises_the_alert,
}
NEED_PEERS = ("kills-minio", "mc", "boto3", "minio-sdk", "rclone", "live-move", "alert")
NEEDS_BASELINE = "baseline"


def main() -> int:
    names = [*TRIALS, NEEDS_BASELINE]
    parser = argparse.ArgumentParser(prog="tests/feeds/run", description=__doc__)
    add = parser.add_argument
    add("--programs", type=Path, default=DIST, help="folder with kvnode and kvadmin; default: target/dist")
    add("--baseline", type=Path, help="folder with such programs without feeds, for the trial of this name")
    add("--peers", type=Path, help=f"folder with minio, mc, rclone and prometheus, for {', '.join(NEED_PEERS)}")
    add("--trials", type=some_of(names), help=f"of {', '.join(names)}; default: all that have their folders")
    add("--scale", type=float, default=1, help="factor for times and data; below 1, some goals are out of reach")
    add("--out", type=Path, help="folder for the logs of the servers")
    options = parser.parse_args()
    if has_outer_network():
        parser.error("start the trials with tests/feeds/run, which gives them a network of their own")
    trials = TRIALS | ({NEEDS_BASELINE: partial(costs.puts_against, options.baseline)} if options.baseline else {})
    options.trials = options.trials or [name for name in trials if options.peers or name not in NEED_PEERS]
    if not trials.keys() >= set(options.trials):
        parser.error(f"the trial {NEEDS_BASELINE} needs --baseline")
    return run_trials(trials, options)


if __name__ == "__main__":
    sys.exit(main())
