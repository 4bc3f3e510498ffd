"""Resources that the servers of a system use for some requests."""

import os
import time
from collections.abc import Callable
from pathlib import Path

from system import MIB, Requests, Row, System, proc_fields, sync_file_system, unwatched

SECTOR_BYTES = 512


def cpu_seconds(pids: list[int]) -> float:
    # Linux derives the number of a process's CPU clock from its pid in this way.
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def memory_kib(pids: list[int], field: str) -> int:
    return sum(proc_fields(pid, "status").get(field, 0) for pid in pids)


def counters(pids: list[int], folder: Path) -> dict[str, float]:
    io, device = [proc_fields(pid, "io") for pid in pids], folder.stat().st_dev
    user, nice, system, _idle, _waiting, irq, softirq = map(int, Path("/proc/stat").read_text().split()[1:8])
    charged = sum(fields["write_bytes"] - fields["cancelled_write_bytes"] for fields in io)
    disk = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    return {
        "cpu_s": cpu_seconds(pids),
        "other_cpu_s": (user + nice + system + irq + softirq) / os.sysconf("SC_CLK_TCK"),
        "process_write_bytes": charged,
        "disk_read_bytes": sum(fields["read_bytes"] for fields in io),
        "disk_write_bytes": int(disk.read_text().split()[6]) * SECTOR_BYTES if disk.exists() else charged,
    }


def wait_until_idle(pids: list[int]) -> None:
    for _ in range(30):
        before = cpu_seconds(pids)
        time.sleep(0.05)
        if cpu_seconds(pids) - before < 0.005:
            return


def wait_until_written(pids: list[int]) -> None:
    """Waits for the end of GC, which is throttled, and so looks idle to `wait_until_idle`."""

    def written_bytes() -> int:
        return sum(proc_fields(pid, "io")["write_bytes"] for pid in pids)

    for _ in range(50):
        before = written_bytes()
        time.sleep(0.3)
        if written_bytes() - before < MIB:
            return


def measure(system: System, requests: Requests, meanwhile: Callable[[], None] = unwatched) -> Row:
    """Sends the requests, and returns the figures of client and servers. Calls `meanwhile` ten times a second.

    `other_cpu_s` is the processor time of all else, with kernel threads. `rss_mib` includes mapped files, `anon_mib`
    does not.
    """
    pids, root, anon_kib = system.pids(), system.folders.root, [0]

    def watch() -> None:
        anon_kib.append(memory_kib(pids, "RssAnon"))
        meanwhile()

    sync_file_system(root)
    for pid in pids:
        Path(f"/proc/{pid}/clear_refs").write_text("5")  # resets the peak of the resident memory
    before = counters(pids, root)
    result = system.generate(requests, watch)
    anon_kib.append(memory_kib(pids, "RssAnon"))
    start = time.monotonic()
    if requests.op == "mixed":
        wait_until_written(pids)
    if requests.op in ("put", "mixed"):
        wait_until_idle(pids)
        sync_file_system(root)
    used = {name: round(value - before[name], 4) for name, value in counters(pids, root).items()}
    used["other_cpu_s"] = round(used["other_cpu_s"] - used["cpu_s"] - result["client_cpu_s"], 2)
    used["settle_s"] = round(time.monotonic() - start, 2)
    memory = {"anon_mib": max(anon_kib) >> 10, "rss_mib": memory_kib(pids, "VmHWM") >> 10}
    return {"op": requests.op, "size": requests.size, "clients": requests.clients, **result, **used, **memory}
