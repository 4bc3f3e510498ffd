"""Growth of the memory of a node in the second half of a run."""

import re
import statistics
from pathlib import Path

from cluster import Node
from journal import Journal

RESIDENT = "process_resident_memory_bytes"
METRICS = rf"^((?:{RESIDENT}|kvnode_(?:heap|cache|buffer|memtable|change_list)_bytes)(?:{{.*}})?) (\d+)$"
GROWTH_MAX = 0.05
# In the second half of a shorter run, the caches still fill.
JUDGED_MINUTES_MIN = 60
# Share of the run whose median counts as its middle, or as its end. Single samples vary with the running requests.
WINDOW = 1 / 8


class MemoryHistory:
    def __init__(self, node: Node, journal: Journal, table: Path) -> None:
        self._node = node
        self._journal = journal
        self._table = table
        self._samples: list[dict[str, int]] = []

    def sample(self) -> None:
        """Call it at even intervals."""
        sample = {name: int(number) for name, number in re.findall(METRICS, self._node.page("/metrics"), re.M)}
        self._samples.append(sample)
        with self._table.open("a") as table:
            for name, number in sample.items():
                print(f"{self._journal.minute():.2f}", self._node.number, name, number, sep="\t", file=table)

    def judge(self, minutes: float) -> None:
        """Prints the growth of each metric. Too much growth of the resident memory is a fault."""
        width = max(1, round(len(self._samples) * WINDOW))
        middle = medians(self._samples[: max(1, len(self._samples) // 2)][-width:])
        end = medians(self._samples[-width:])
        self._journal.note(f"memory of node {self._node.number} in MiB, in the middle and at the end:")
        for name in sorted(middle.keys() & end.keys()):
            self._journal.note(f"  {name:45} {middle[name] / 2**20:7.1f} {end[name] / 2**20:7.1f}")
        growth = end[RESIDENT] / middle[RESIDENT] - 1
        text = f"the resident memory of node {self._node.number} has changed by {growth:+.1%}"
        if minutes < JUDGED_MINUTES_MIN:
            self._journal.note(f"{text}; not judged in a run of less than {JUDGED_MINUTES_MIN} minutes")
        elif growth > GROWTH_MAX:
            self._journal.fault(f"{text}; the limit is {GROWTH_MAX:.0%}")
        else:
            self._journal.note(text)


def medians(samples: list[dict[str, int]]) -> dict[str, float]:
    names = {name for sample in samples for name in sample}
    return {name: statistics.median(sample[name] for sample in samples if name in sample) for name in names}
