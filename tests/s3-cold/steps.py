"""The steps of ../s3-cold.sh, which starts the S3 server and mounts the disk."""

import hashlib
import os
import random
import shutil
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from statistics import median

from nodes import Node, processor_seconds, started, timed, wait_until
from proxy import FAULTS, DistantLink, Proxy

MIB = 1 << 20
DIR = os.environ["LOGS"] = sys.argv[1]
DISK_BYTES, DATA_BYTES = (int(os.environ[name]) * MIB for name in ("DISK_MIB", "DATA_MIB"))
# Length of the values whose reads are measured.
LENGTH = 64 << 10
# The p99 of a round is its fifth slowest call, and varies much. So the fast moves are repeated.
FAST_PASSES = 3
BENCH = ["bench", "--workload=a", "--keys=100", "--value-size=100", "--clients=4", "--rate=500"]


def say(line):
    print(line, flush=True)


def in_parallel(work, keys, length, threads=4):
    with ThreadPoolExecutor(threads) as pool:
        return list(pool.map(lambda key: work(key, length), keys))


def percentiles(seconds):
    ordered = sorted(seconds)
    p50, p99 = (ordered[int(len(ordered) * share)] * 1000 for share in (0.5, 0.99))
    return f"p50 {p50:.2f} ms, p99 {p99:.2f} ms, max {ordered[-1] * 1000:.0f} ms"


def costs(node):
    """Returns the processor seconds of the node, and busy seconds, MiB read and MiB written of its disk."""
    device = os.stat(node.data).st_dev
    with open(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat") as stat:
        fields = [int(field) for field in stat.read().split()]
    return node.processor_seconds(), fields[9] / 1000, fields[2] / 2048, fields[6] / 2048


def other_calls(node):
    """Makes 500 short gets and puts a second, for 2 s. Returns their p99 in ms by kind, and the costs."""
    before = costs(node)
    report = node.kvadmin(*BENCH, "--warm-up=0.2", "--seconds=2")
    assert report["errors"] == 0, report
    p99 = {kind: found["latency_us"]["p99"] / 1000 for kind, found in report["calls"].items()}
    return p99, [after - first for first, after in zip(before, costs(node))]


def rounds_of_moves(node, end_bytes):
    """Rounds with and without moves alternate, because the speed of a machine changes. Returns rounds, GiB, seconds."""
    store, rounds, seconds = int(os.environ["STORE_PID"]), [], 0
    begin_bytes = node.cold()["bytes"]
    while (status := node.cold())["bytes"] < end_bytes:
        assert not status["problems"], status
        duration, moving = timed(other_calls, node)
        seconds += duration
        # The moves wait for a stopped store.
        os.kill(store, signal.SIGSTOP)
        try:
            rounds.append((moving, other_calls(node)))
        finally:
            os.kill(store, signal.SIGCONT)
    # The costs include those of the file that is still moving.
    return rounds, (status["bytes"] - begin_bytes) / (1 << 30), seconds


def report_moves(passes):
    """Prints the costs of the moves in all passes. The median round counts."""
    rounds = [pair for pairs, _, _ in passes for pair in pairs]
    gib, seconds = (sum(one[at] for one in passes) for at in (1, 2))
    processor, busy, read, written = (sum(on[1][at] - off[1][at] for on, off in rounds) / gib for at in range(4))
    say(f"{len(rounds)} rounds with moves at {gib * 1024 / seconds:.0f} MiB/s, and as many without")
    say(f"a GiB moved: processor {processor:.1f} s, disk {busy:.1f} s, {read:.0f} MiB read, {written:.0f} MiB written")
    for kind in ("read", "update"):
        moving, quiet = (median(pair[side][0][kind] for pair in rounds) for side in (0, 1))
        say(f"p99 of a short {kind}: {quiet:.2f} ms, during moves {moving:.2f} ms ({moving / quiet:.2f} x)")


def measure():
    """Files move beside other calls: from a disk that is only just full enough, and as from one that is nearly full."""
    # Not on the loop device: it reads ahead into the page cache, and keeps a core for milliseconds meanwhile.
    node = Node(f"{DIR}/measure", engine_value_cache_bytes=0)
    keys = [f"value/{number:07}" for number in range(2 * DISK_BYTES // LENGTH)]
    in_parallel(node.put, keys, LENGTH)
    node.kvadmin("flush")
    sample = random.Random(1).sample(keys[: len(keys) // 2], min(1000, len(keys) // 8))
    say(f"local read of 64 KiB: {percentiles([node.verify(key, LENGTH) for key in sample])}")
    node.stop()
    disk, stored = shutil.disk_usage(DIR), len(keys) * LENGTH
    percent = max(0, (disk.total - disk.free - stored // 3) * 100 // disk.total)
    node.start(cold_url="s3://bucket/measure", cold_age_ms=0, cold_disk_percent=percent)
    report_moves([rounds_of_moves(node, stored * 0.25)])
    # A quarter of this limit is the rate that the default reaches on a nearly full disk.
    percent, passes = max(0, (disk.total - disk.free - stored) * 100 // disk.total), []
    for _ in range(FAST_PASSES):
        node.kvadmin("cold", "recall", "--all")
        node.stop()
        os.sync()
        node.start(cold_disk_percent=percent, cold_bytes_per_second_max="256MiB")
        passes.append(rounds_of_moves(node, stored * 0.9))
    report_moves(passes)
    # Without further moves, no read waits for the only core of the store.
    node.stop()
    node.start(cold_disk_percent=100)
    before = node.cold()["reads"]
    say(f"cold read of 64 KiB: {percentiles([node.verify(key, LENGTH) for key in sample])}")
    say(f"  {node.cold()['reads'] - before} requests to the store for {len(sample)} reads")
    say(f"read from the cold cache: {percentiles([node.verify(key, LENGTH) for key in sample[-100:]])}")
    node.kvadmin("cold", "recall", "--all")
    assert node.cold()["files"] == 0
    node.stop()
    node.start(cold_url="")
    in_parallel(node.verify, keys, LENGTH)
    say("recall --all: all values are on the disk again")
    node.stop()
    shutil.rmtree(node.data)


def fill():
    """The node stores much more than its disk holds. No put is refused, and all values are right."""
    length = int(os.environ["VALUE_KIB"]) << 10
    node = Node(f"{DIR}/disk/fill", cold_url="s3://bucket/fill", cold_age_ms=0)
    keys = [f"value/{number:07}" for number in range(DATA_BYTES // length)]
    seconds, puts = timed(in_parallel, lambda key, length: timed(node.put, key, length)[0], keys, length)
    status = node.cold()
    say(f"stored {DATA_BYTES // MIB} MiB on a disk of {DISK_BYTES // MIB} MiB: {DATA_BYTES / MIB / seconds:.0f} MiB/s")
    say(f"  puts: {percentiles(puts)}; {status['bytes'] // MIB} MiB in {status['files']} objects")
    node.kill()
    say(f"start after SIGKILL: {timed(node.start)[0]:.1f} s")
    seconds, _ = timed(in_parallel, node.verify, keys, length)
    say(f"read and verified all {len(keys)} values: {DATA_BYTES / MIB / seconds:.0f} MiB/s")
    node.stop()
    shutil.rmtree(node.data)


def join():
    """A node joins although the data is larger than its disk, and then keeps up with further puts."""
    length, settings = MIB, dict(cold_url="s3://bucket/join", cold_age_ms=0)
    first = Node(f"{DIR}/first", cold_disk_percent=100, **settings)
    keys = [f"value/{number:07}" for number in range(2 * DISK_BYTES // length)]
    before = len(keys) * 5 // 8
    in_parallel(first.put, keys[:before], length)
    first.kvadmin("flush")
    began = time.monotonic()
    second = Node(f"{DIR}/disk/second", ["--listen=127.0.0.1:0", "--node-id=2", f"--join={first.address}"], **settings)
    wait_until("the node has its vote", lambda: not first.kvadmin("cluster", "health", codes=(0, 3))["problems"], 3600)
    say(f"joined with {before} MiB in {time.monotonic() - began:.0f} s; {second.cold()['bytes'] // MIB} MiB are cold")
    puts = in_parallel(lambda key, length: timed(first.put, key, length)[0], keys[before:], length)
    say(f"  further puts: {percentiles(puts)}")
    assert not first.kvadmin("cluster", "compare")["differing"]
    for node in (first, second):
        node.stop()
        shutil.rmtree(node.data)


def faults():
    """Three nodes work on while their store fails."""
    proxy = Proxy(os.environ["AWS_ENDPOINT"].removeprefix("http://"))
    port = int(proxy.target.split(":")[1])
    os.environ["AWS_ENDPOINT"] = proxy.url
    members = ",".join(f"{id}=127.0.0.1:{port + id}" for id in (1, 2, 3))
    settings = dict(cold_url="s3://bucket/faults", cold_age_ms=0, cold_disk_percent=0, engine_value_cache_bytes=0)
    settings |= dict(engine_segment_bytes_min="2MiB", engine_segment_bytes_max="2MiB", raft_retained_log_bytes="2MiB")

    def member(id):
        flags = [f"--node-id={id}", f"--listen=127.0.0.1:{port + id}", f"--initial-cluster={members}"]
        return Node(f"{DIR}/node{id}", flags, **settings)

    nodes = {id: member(id) for id in (1, 2, 3)}
    keys = [f"value/{number:07}" for number in range(1024)]
    in_parallel(nodes[1].put, keys, LENGTH, threads=1)
    nodes[1].kvadmin("flush", "--all-nodes")
    wait_until("the files have moved", lambda: all(node.cold()["bytes"] > 48 * MIB for node in nodes.values()))
    for number, fault in enumerate(FAULTS):
        proxy.fault = fault
        leader = nodes[nodes[1].kvadmin("cluster", "status")["leader_id"]]
        leader.put("local", LENGTH)
        # Each fault meets other keys, because a late answer fills the cache.
        cold = keys[number * 160 : number * 160 + 160 : 2]
        with ThreadPoolExecutor(len(cold)) as pool:
            waiting = [pool.submit(timed, leader.request, "GET", key) for key in cold]
            local, puts = [], []
            while not local or not all(read.done() for read in waiting):
                local.append(leader.verify("local", LENGTH))
                puts.append(timed(leader.put, "short", 100)[0])
                time.sleep(0.02)
        answers = [read.result() for read in waiting]
        assert all(status >= 500 for _, (status, _) in answers), "a value came from a store that fails"
        seconds, (_, text) = max(answers)
        say(f"store {fault}: {len(cold)} cold reads fail after at most {seconds:.1f} s: {text.decode().strip()[:400]}")
        say(f"  meanwhile, local reads: {percentiles(local)}; puts: {percentiles(puts)}")
        assert seconds < 11 and max(local + puts) < 2
        leader.kill()
        other = next(node for node in nodes.values() if node is not leader)
        election, start = timed(other.put, "short", 100)[0], timed(leader.start)[0]
        for _ in range(128):
            other.put("garbage", LENGTH)
        other.kvadmin("compact")
        collection, _ = timed(other.kvadmin, "vlog", "gc", "run")
        say(f"  first put after the loss of the leader: {election:.1f} s; start: {start:.1f} s; GC: {collection:.1f} s")
        proxy.fault = None
    for node in nodes.values():
        in_parallel(node.verify, keys, LENGTH)
    say("the store is back: all values are right on all nodes")
    proxy.fault = "slow"
    say(f"stops with a slow store: {max(timed(node.stop)[0] for node in nodes.values()):.1f} s")


def bulk():
    """Cold values under hashed keys go to a new member, are compared, and are scanned, at 30 ms for each request."""
    total, settings = int(os.environ["BULK_MIB"]) * MIB, dict(cold_url="s3://bucket/bulk", cold_age_ms=0)
    first = Node(f"{DIR}/first", cold_disk_percent=0, cold_bytes_per_second_max=0, **settings)
    keys = [hashlib.sha256(str(number).encode()).hexdigest()[:32] for number in range(total // LENGTH)]
    in_parallel(first.put, keys, LENGTH)

    def are_all_cold():
        # The open file never moves, so further writes fill it.
        in_parallel(first.put, ["~filler"] * 8, MIB)
        first.kvadmin("flush")
        return first.cold()["bytes"] >= total

    wait_until("the files have moved", are_all_cold, 3600)
    first.request("DELETE", "~filler")
    first.stop()
    link = DistantLink(os.environ["AWS_ENDPOINT"].removeprefix("http://"), 0.03)
    os.environ["AWS_ENDPOINT"] = link.url
    # The cache is too small to hide a second download.
    first.start(cold_disk_percent=100, cold_cache_bytes=total // 16)

    def measured(name, needed, work):
        """Returns MiB/s, downloaded bytes for each needed one, and the further memory of the first node in MiB."""
        link.requests = link.downloaded_bytes = link.waiting_max = 0
        memory, _ = first.memory_bytes()
        processes = {"node": first.process.pid, "store": os.environ["STORE_PID"], "proxy and client": "self"}
        before = {part: processor_seconds(pid) for part, pid in processes.items()}
        seconds, _ = timed(work)
        rate, ratio, more = needed / MIB / seconds, link.downloaded_bytes / needed, (first.memory_bytes()[1] - memory) / MIB
        say(f"{name}: {needed // MIB} MiB at {rate:.1f} MiB/s; {ratio:.2f} bytes downloaded for each; {more:.0f} MiB more memory")
        used = ", ".join(f"{part} {processor_seconds(pid) - before[part]:.1f} s" for part, pid in processes.items())
        say(f"  {link.requests} requests, at most {link.waiting_max} at once; processor time: {used}")
        return rate, ratio, more

    def add_member():
        flags = ["--listen=127.0.0.1:0", "--node-id=2", f"--join={first.address}"]
        Node(f"{DIR}/second", flags, cold_disk_percent=100, **settings)
        has_vote = lambda: time.sleep(0.4) or not first.kvadmin("cluster", "health", codes=(0, 3))["problems"]
        wait_until("the node has its vote", has_vote, 3600)

    def compare():
        report = first.kvadmin("cluster", "compare")
        assert report["nodes"] == [1, 2] and report["keys"] >= len(keys) and not report["differing"], report

    def scan():
        subprocess.run(first.command("scan"), stdout=subprocess.DEVNULL, check=True)

    rate, *joined = measured("new member", total, add_member)
    say(f"  peak memory of the member: {started[-1].memory_bytes()[1] // MIB} MiB")
    sample = random.Random(1).sample(keys, len(keys) // 8)
    costs = [joined, measured("cluster compare", total, compare)[1:], measured("scan", total, scan)[1:]]
    costs.append(measured("16 shuffled gets at once", total // 8, lambda: in_parallel(first.verify, sample, LENGTH, 16))[1:])
    assert all(0.8 <= ratio <= 1.2 and more <= 256 for ratio, more in costs), "too many bytes, or too much memory"
    assert rate >= float(os.environ["BULK_MIB_PER_SECOND_MIN"]), "the member has joined too slowly"
    for node in set(started):
        node.stop()
        shutil.rmtree(node.data)


signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
try:
    {step.__name__: step for step in (measure, fill, join, faults, bulk)}[sys.argv[2]]()
except BaseException:
    for log in {node.log for node in started}:
        subprocess.run(["tail", "-v", "-n", "20", log])
    raise
finally:
    for node in started:
        node.kill()
