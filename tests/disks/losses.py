"""Trials in which disks of a group of three nodes vanish, hang, die or retire."""

import itertools
import time
from collections.abc import Callable, Iterator

from disk import drop_from_page_cache
from drives import Drive
from machines import ALL_FILES_MOVE, KvnodeMachines
from results import Result, Setup, at_least, at_most, none_of, wait_for
from system import KIB, MIB, Failure, Row, sync_file_system
from table import text
from traffic import WRONG, NetworkMeter, Traffic, Values

VALUE_BYTES = 64 * KIB
STALLED_AFTER_SECONDS = 2
# One read of a value takes minutes.
HUNG_BYTES_PER_SECOND = 256
EARLY_REFILL = {"cold.refill_after_ms": 2000}
FETCHED_SHARE_MAX = 1.05
KILLS = 3
# Share of the bytes of a job that the headers of packets or the journal of a file system add.
OVERHEAD = 0.01


def group(setup: Setup, config: Row | None = None) -> KvnodeMachines:
    return KvnodeMachines(setup, 3, ALL_FILES_MOVE | (config or {}))


def values_of(setup: Setup, mib: int) -> Values:
    return Values("values", VALUE_BYTES, setup.scaled_bytes(mib))


def slow_refill(setup: Setup) -> Row:
    """Returns settings with which the refill of a quarter of 512 MiB takes 8 s."""
    return EARLY_REFILL | {"raft.snapshot_bytes_per_second_max": setup.scaled_bytes(16)}


def fullest(drives: list[Drive]) -> Drive:
    return max(drives, key=Drive.file_bytes)


def lose(drive: Drive) -> None:
    drive.die()
    drive.unmount()


def pass_time_uncached(nodes: KvnodeMachines, seconds: float) -> None:
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        drop_from_page_cache(nodes)
        time.sleep(0.5)


def wait_for_loss(nodes: KvnodeMachines, node: int) -> int:
    """Returns the missing bytes."""
    wait_for(f"node {node + 1} to miss files", lambda: nodes.missing_bytes(node))
    return nodes.missing_bytes(node)


def wait_for_refill(nodes: KvnodeMachines, node: int) -> float:
    return wait_for(f"the refill of node {node + 1}", lambda: not nodes.missing_bytes(node), 120)


def checks_of_copies(nodes: KvnodeMachines, *affected: int) -> Iterator[Result]:
    complaints = [complaint for node in affected for complaint in nodes.complaints(node, "verify", "--cold")]
    yield none_of("failures of `verify --cold`", complaints)
    yield none_of("failures of `cluster compare`", nodes.complaints(0, "cluster", "compare"))


def disk_of_leader_fails(setup: Setup, fail: Callable[[KvnodeMachines, Drive], None]) -> Iterator[Result]:
    with group(setup, {"cold.disk_absent_after_ms": 8000}) as nodes:
        values = nodes.filled(values_of(setup, 256))
        leader = nodes.leader()
        term = nodes.term()
        drive = fullest(nodes.disks[leader])
        with Traffic(nodes, values, reads_per_second=100, writes_per_second=20) as traffic:
            pass_time_uncached(nodes, 3)
            failed = time.monotonic()
            fail(nodes, drive)
            pass_time_uncached(nodes, max(12, 20 * setup.scale))
            state = nodes.state(leader, drive)
            nodes.lift_limits()
        yield Result("state of the disk", state, "absent", state == "absent")
        yield none_of("failed calls", traffic.faults())
        yield at_most("elections", nodes.term() - term, 0)
        yield none_of("nodes that have ended", nodes.ended_nodes())
        yield Result("longest read, ms", text(max(call.seconds for call in traffic.calls("GET", failed)) * 1e3))
        late = traffic.calls("GET", failed + STALLED_AFTER_SECONDS)
        yield at_most("longest read that begins after 2 s, ms", max(call.seconds for call in late) * 1e3, 1000)
        yield at_most("longest write, ms", max(call.seconds for call in traffic.calls("PUT", failed)) * 1e3, 1000)
        yield none_of("unreadable values", values.unreadable(nodes, nodes.ports[leader]) + traffic.lost_writes())
        if drive.path.is_mount():
            yield at_most("return of the disk, s", wait_for_return(nodes, leader, drive), 15)
        else:
            yield none_of("files below the mount point", list(drive.path.rglob("*")))


def wait_for_return(nodes: KvnodeMachines, node: int, drive: Drive) -> float:
    return wait_for("the disk", lambda: nodes.state(node, drive) == "in-use" and not nodes.missing_bytes(node))


def disk_of_leader_vanishes(setup: Setup) -> Iterator[Result]:
    return disk_of_leader_fails(setup, lambda _, drive: lose(drive))


def disk_of_leader_hangs(setup: Setup) -> Iterator[Result]:
    return disk_of_leader_fails(setup, lambda nodes, drive: nodes.limit(drive, HUNG_BYTES_PER_SECOND))


def start_with_empty_mount_points(setup: Setup) -> Iterator[Result]:
    """Two disks are not mounted. Below one mount point, the empty directory of `value_dirs` exists."""
    with group(setup) as nodes:
        values = nodes.filled(values_of(setup, 128))
        node = nodes.follower()
        drives = nodes.disks[node][:2]

        def start_seconds() -> float:
            began = time.monotonic()
            nodes.start_again(node)
            return time.monotonic() - began

        def entries() -> set[tuple[str, int]]:
            # The time of a directory also shows a file that was created and deleted.
            paths = [path for drive in drives for path in (drive.path, *drive.path.rglob("*"))]
            return {(str(path), path.stat().st_ctime_ns) for path in paths}

        nodes.stop(node)
        usual_seconds = start_seconds()
        yield Result("usual start, s", text(usual_seconds))
        nodes.stop(node)
        for drive in drives:
            drive.unmount()
        nodes.value_dir(drives[0]).mkdir()
        before = entries()
        yield at_most("start with empty mount points, s", start_seconds(), usual_seconds + 1)
        later = nodes.filled(Values("later", VALUE_BYTES, setup.scaled_bytes(64)))
        port = nodes.ports[node]
        yield none_of("unreadable values", values.unreadable(nodes, port) + later.unreadable(nodes, port))
        states = {nodes.state(node, drive) for drive in drives}
        yield Result("state of the disks", ", ".join(states), "absent", states == {"absent"})
        yield none_of("changes below the mount points", sorted(entries() ^ before))
        for drive in drives:
            drive.mount()
        yield at_most("return of the disks, s", sum(wait_for_return(nodes, node, drive) for drive in drives), 15)
        yield from checks_of_copies(nodes, node)


def one_disk_is_lost(setup: Setup) -> Iterator[Result]:
    """The other follower is down, so that each write needs the node that refills."""
    with group(setup, slow_refill(setup)) as nodes:
        values = nodes.filled(values_of(setup, 512))
        node = nodes.follower()
        (other,) = set(range(nodes.nodes)) - {node, nodes.leader()}
        drive = fullest(nodes.disks[node])
        nodes.stop(other)
        traffic = Traffic(nodes, values, reads_per_second=5, writes_per_second=10)
        traffic.ports.remove(nodes.ports[other])
        with traffic:
            network = NetworkMeter(5, traffic)
            # No value was overwritten or deleted.
            live_bytes = drive.file_bytes()
            before = network.extra_bytes()
            lose(drive)
            wait_for_loss(nodes, node)
            seconds = wait_for_refill(nodes, node)
            fetched_bytes = network.extra_bytes() - before
        yield Result("live MiB of the disk; seconds of the refill", f"{text(live_bytes / MIB)}; {text(seconds)}")
        yield at_most("bytes on the network for each live byte", fetched_bytes / live_bytes, FETCHED_SHARE_MAX)
        counted_bytes = nodes.metric("kvnode_refill_fetched_bytes_total", node)
        yield at_most("fetched bytes in /metrics for each live byte", counted_bytes / live_bytes, FETCHED_SHARE_MAX)
        yield none_of("failed calls", traffic.faults())
        yield at_most("longest write, ms", max(call.seconds for call in traffic.calls("PUT")) * 1e3, 1000)
        nodes.start_again(other)
        yield none_of("unreadable values", values.unreadable(nodes, nodes.ports[node]) + traffic.lost_writes())
        yield from checks_of_copies(nodes, node)


def lose_a_disk_of_each_node(nodes: KvnodeMachines, values: Values, loses_values: bool) -> tuple[set[int], set[int]]:
    """Returns the values that have one copy left, and those that have none."""
    contents = {drive: values.numbers_in(drive.files()) for own in nodes.disks for drive in own}
    if sum(map(len, contents.values())) < 0.95 * nodes.nodes * len(values.numbers):
        raise Failure("the files on the disks do not show which values they have")

    def damage(drives: tuple[Drive, ...]) -> tuple[set[int], set[int]]:
        a, b, c = (contents[drive] for drive in drives)
        return (a & b | a & c | b & c) - (a & b & c), a & b & c

    choices = [drives for drives in itertools.product(*nodes.disks) if bool(damage(drives)[1]) == loses_values]
    worst = max(choices, key=lambda drives: len(damage(drives)[1 if loses_values else 0]))
    for drive in worst:
        lose(drive)
    return damage(worst)


def unreadable_on_any_node(nodes: KvnodeMachines, values: Values, numbers: set[int]) -> list[object]:
    return [fault for port in nodes.ports for fault in values.call_each(nodes, "GET", numbers, port)]


def each_node_loses_a_disk(setup: Setup) -> Iterator[Result]:
    """The disks are chosen so that many values have one copy left, and each has at least one."""
    with group(setup) as nodes:
        values = nodes.filled(values_of(setup, 256))
        with_one_copy, _ = lose_a_disk_of_each_node(nodes, values, loses_values=False)
        yield at_least("values with one copy", len(with_one_copy), 1)
        yield none_of("unreadable values", unreadable_on_any_node(nodes, values, set(values.numbers)))
        replace_lost_disks(nodes)
        yield Result("refills, s", text(sum(wait_for_refill(nodes, node) for node in range(nodes.nodes))))
        yield from checks_of_copies(nodes, *range(nodes.nodes))


def replace_lost_disks(nodes: KvnodeMachines) -> None:
    for node, own in enumerate(nodes.disks):
        wait_for_loss(nodes, node)
        nodes.replace(node, next(drive for drive in own if not drive.path.is_mount()))


def some_values_lose_all_copies(setup: Setup) -> Iterator[Result]:
    """Only the values that no node has wait, until their keys are written again."""
    with group(setup) as nodes:
        values = nodes.filled(values_of(setup, 256))
        _, lost = lose_a_disk_of_each_node(nodes, values, loses_values=True)
        yield at_least("values without a copy", len(lost), 1)
        others = set(values.numbers) - lost
        yield none_of("other values that are unreadable", unreadable_on_any_node(nodes, values, others))
        # Each of these reads may wait for its deadline.
        sample = sorted(lost)[:6]
        errors = [fault for fault in values.call_each(nodes, "GET", sample) if fault.status not in (WRONG, 404)]
        yield at_least("reads of lost values that report an error", len(errors), len(sample))
        replace_lost_disks(nodes)
        lost_bytes = len(lost) * values.size

        def waiting_bytes() -> int:
            return max(nodes.missing_bytes(node) for node in range(nodes.nodes))

        wait_for("the refill of all other values", lambda: waiting_bytes() < lost_bytes + values.size)
        yield Result("MiB without a copy; MiB that wait", f"{text(lost_bytes / MIB)}; {text(waiting_bytes() / MIB)}")
        yield none_of("lost keys that cannot be written again", values.call_each(nodes, "PUT", lost))
        for node in range(nodes.nodes):
            nodes.admin(node, "scrub", "run")
        yield Result("refills, s", text(sum(wait_for_refill(nodes, node) for node in range(nodes.nodes))))
        yield none_of("unreadable values", values.unreadable(nodes))
        yield from checks_of_copies(nodes, *range(nodes.nodes))


def kill_repeatedly(nodes: KvnodeMachines, node: int, left_bytes: Callable[[], int], total_bytes: int) -> Result:
    """Kills a node after each quarter of a job, and starts it again."""
    kills = 0
    for quarters_left in range(KILLS, 0, -1):
        wait_for("progress", lambda: left_bytes() <= total_bytes * quarters_left / (KILLS + 1))  # noqa: B023
        # Otherwise each kill would directly follow the end of a file.
        time.sleep(0.1 * quarters_left)
        if not left_bytes():
            break
        nodes.kill(node)
        nodes.start_again(node)
        kills += 1
    return at_least("kills before the end", kills, KILLS)


def repeated_files(done_bytes: float, files: list[int]) -> Result:
    return at_most("repeated files", max(0, done_bytes - (1 + OVERHEAD) * sum(files)) / max(files), KILLS)


def kills_during_refill(setup: Setup) -> Iterator[Result]:
    with group(setup, slow_refill(setup)) as nodes:
        values = nodes.filled(values_of(setup, 512))
        node = nodes.follower()
        drive = fullest(nodes.disks[node])
        files = list(drive.files().values())
        network = NetworkMeter(2)
        before = network.extra_bytes()
        lose(drive)

        def left_bytes() -> int:
            # After a start, the node needs a moment to list its disks.
            return wait_for_loss(nodes, node)

        yield kill_repeatedly(nodes, node, left_bytes, left_bytes())
        wait_for_loss(nodes, node)
        wait_for_refill(nodes, node)
        yield repeated_files(network.extra_bytes() - before, files)
        yield none_of("unreadable values", values.unreadable(nodes, nodes.ports[node]))
        yield from checks_of_copies(nodes, node)


def kills_during_retirement(setup: Setup) -> Iterator[Result]:
    with group(setup) as nodes:
        values = nodes.filled(values_of(setup, 512))
        node = nodes.follower()
        drive = fullest(nodes.disks[node])
        files = list(drive.files().values())

        def written_bytes() -> int:
            others = [other for other in nodes.disks[node] if other is not drive]
            for other in others:
                sync_file_system(other.path)
            return sum(other.written_bytes() for other in others)

        before = written_bytes()
        drop_from_page_cache(nodes)
        nodes.limit(drive, setup.scaled_bytes(16))
        nodes.command(node, "disk", "retire", nodes.value_dir(drive))

        def left_bytes() -> int:
            return sum(size for file, size in drive.files().items() if file.name != "LOCK")

        yield kill_repeatedly(nodes, node, left_bytes, sum(files))
        wait_for("the retirement", lambda: nodes.state(node, drive) == "retired")
        yield repeated_files(written_bytes() - before, files)
        yield at_most("bytes left on the disk", left_bytes(), 0)
        nodes.lift_limits()
        lose(drive)
        yield none_of("unreadable values", values.unreadable(nodes, nodes.ports[node]))
        yield at_most("missing bytes", nodes.missing_bytes(node), 0)
        yield from checks_of_copies(nodes, node)
