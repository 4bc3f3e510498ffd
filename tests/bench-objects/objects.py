#!/usr/bin/env python3
"""Measures kvnode beside MinIO, Garage, SeaweedFS and nginx, on 127.0.0.1. See README.md."""

import argparse
import json
import os
import signal
import sys
from collections.abc import Callable, Iterable
from pathlib import Path

from lineup import SYSTEMS
from loads import LOADS
from report import show
from rounds import run
from stages import STAGE_TITLES

DIST = Path(__file__).resolve().parents[2] / "target" / "dist"
ALL_LOADS = [*LOADS, *STAGE_TITLES]


def some_of(names: Iterable[str]) -> Callable[[str], list[str]]:
    """Returns a parser for a list with commas. The result has the order of `names`."""

    def parse(text: str) -> list[str]:
        if unknown := set(text.split(",")) - set(names):
            raise argparse.ArgumentTypeError(f"unknown: {','.join(sorted(unknown))}; choose from {','.join(names)}")
        return [name for name in names if name in text.split(",")]

    return parse


def loads_named(word: str) -> list[str]:
    """Returns the load with this name, or the loads of a group: `memory`, or the start of names, such as `disk-1m`."""
    if word == "memory":
        return list(LOADS)
    if word in ALL_LOADS:
        return [word]
    return [load for load in ALL_LOADS if load.startswith(f"{word}-")] or [word]


def parse_loads(text: str) -> list[str]:
    return some_of(ALL_LOADS)(",".join(load for word in text.split(",") for load in loads_named(word)))


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--programs", type=Path, default=DIST, help="folder with kvnode and kvadmin; default: target/dist")
    add("--before", type=Path, help="folder with another build of both, which runs beside the first")
    add("--peers", type=Path, help="folder with minio, garage and weed; default: PATH")
    add("--systems", type=some_of(SYSTEMS), help=f"of {','.join(SYSTEMS)}; default: all but the last two")
    add("--nodes", type=some_of(("1", "3")), default="1,3", help="default: %(default)s")
    groups = "a group is `memory`, or the start of names: signed, disk, disk-1m, mixed, tls"
    add("--loads", type=parse_loads, help=f"of {', '.join(ALL_LOADS)}; {groups}; default: all. 64k-1 has one client")
    add("--rounds", type=int, help="default: 2")
    add("--seconds", type=float, default=1, help="length of each load; default: %(default)s")
    add("--scale", type=float, default=1, help="factor for data sets, and for the most that a PUT load writes")
    add("--stream-mib", type=int, default=1024, help="length of the stream; default: %(default)s")
    add("--minutes", type=float, default=30, help="time after which other loads are left out; default: %(default)s")
    add("--syncs", action="store_true", help="counts the syncs of each PUT instead")
    add("--out", type=Path, default=os.devnull, help="file to which the results are appended as lines of JSON")
    add("--show", type=Path, help="prints the tables of such a file, and measures nothing")
    options = parser.parse_args()
    options.rounds = options.rounds or (1 if options.syncs else 2)
    options.loads = options.loads or (["64k", "1m"] if options.syncs else ALL_LOADS)
    traced = ["kvnode", "minio", "garage", "seaweedfs"]
    options.systems = options.systems or (traced if options.syncs else list(SYSTEMS)[:-2])
    if options.syncs and any(load not in LOADS or LOADS[load].is_signed for load in options.loads):
        parser.error("--syncs takes only loads of the group `memory` whose bodies are not signed")
    if "1" not in options.nodes and LOADS.keys().isdisjoint(options.loads):
        parser.error("these loads run only on one node")
    return options


def main() -> int:
    options, rows = parse_options(), []
    if options.show:
        rows = [json.loads(line) for line in options.show.read_text().splitlines()]
    else:
        # An exit stops the servers, and deletes their data.
        for number in (signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, lambda *_: sys.exit(1))
        with options.out.open("a") as out:
            for row in run(options):
                rows.append(row)
                line = json.dumps(row)
                print(line, file=out, flush=True)
                print(line[: 600 if "error" in row else 170], file=sys.stderr)
    show(rows)
    return int(any("error" in row for row in rows))


if __name__ == "__main__":
    sys.exit(main())
