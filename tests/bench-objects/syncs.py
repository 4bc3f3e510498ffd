"""Counts the syncs of each PUT with strace."""

import os
import re
import subprocess
import time
from argparse import Namespace
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from loads import LOADS
from system import Failure, Requests, Row, System, program

PUTS = 12
CALLS = "fsync,fdatasync,msync,sync,syncfs,sync_file_range,openat,write,pwrite64,writev,pwritev,pwritev2"


def has_sync_flag(pid: int, fd: str) -> bool:
    flags = Path(f"/proc/{pid}/fdinfo/{fd}").read_text().split("flags:")[1].split()[0]
    return bool(int(flags, 8) & os.O_DSYNC)


def sync_in(pid: int, line: str) -> str | None:
    """Returns the call and the kind of file, if this line of strace shows a sync."""
    if not (found := re.match(r'\d+ +(\w+)\((?:(\d+)<([^>]*)>|[^"]*"([^"]*)")?', line)):
        return None
    call, fd, file = found[1], found[2], found[3] or found[4] or ""
    if "write" in call:
        if not ("RWF_DSYNC" in line or (file.endswith(".mdb") and has_sync_flag(pid, fd))):
            return None
        call += " O_DSYNC"
    elif call == "openat":
        if not re.search("O_D?SYNC", line):
            return None
        call += " O_DSYNC"
    kind = "folder" if os.path.isdir(file) else re.sub(r"[0-9a-f]{6,}|\d+", "N", os.path.basename(file))
    return f"{call} {kind}"


def count_syncs(system: System, name: str, _options: Namespace) -> Iterator[Row]:
    """Yields the syncs for each PUT of one client, by process, and by call and kind of file."""
    size, pids = LOADS[name].size, system.pids()
    tracers: list[subprocess.Popen[str]] = []
    system.generate(Requests("put", f"before-{name}", size, ops_max=PUTS))
    try:
        for pid in pids:
            options = ["-f", "-y", "-s0", "-e", f"trace={CALLS}", "-o", str(system.path(f"trace{pid}")), "-p", str(pid)]
            tracer = subprocess.Popen([program("strace"), *options], stderr=subprocess.PIPE, text=True)
            tracers.append(tracer)
            if tracer.stderr and "attached" not in (line := tracer.stderr.readline()):
                raise Failure(line)
        system.generate(Requests("put", f"traced-{name}", size, ops_max=PUTS))
        time.sleep(0.5)  # for syncs after the answer
    finally:
        for tracer in tracers:
            tracer.terminate()
            tracer.communicate()
    counts: Counter[str] = Counter()
    by_process = []
    for pid in pids:
        syncs = [sync for line in system.path(f"trace{pid}").read_text().splitlines() if (sync := sync_in(pid, line))]
        counts.update(syncs)
        by_process.append(round(len(syncs) / PUTS, 2))
    calls = {call: round(count / PUTS, 2) for call, count in counts.most_common()}
    yield {"op": "syncs", "by_process": by_process, "calls": calls}
