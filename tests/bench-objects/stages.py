"""All stages, and how one of them runs: its systems side by side, and in turn for each load."""

import itertools
import time
from argparse import Namespace
from collections.abc import Iterator

from disk_reads import DISK_STAGES
from lineup import LATE, Contender, failure, in_turn, start_early
from mixed import MIXED_STAGES
from stage import Stage
from system import Failure, Folders, Row, System
from tls import Tls

STAGES: list[Stage] = [*DISK_STAGES, *MIXED_STAGES, Tls()]
STAGE_TITLES = {load: title for stage in STAGES for load, title in stage.titles.items()}


class StageRun:
    """The systems of one stage. Each step yields its results. A failure is a result, too."""

    def __init__(self, stage: Stage, contenders: list[Contender], folders: Folders, options: Namespace) -> None:
        self.stage, self.folders, self.options = stage, folders, options
        self.systems: dict[str, System] = {}
        for contender in contenders:
            if variant := stage.variant(contender.kind):
                self.systems[contender.name] = variant(1, contender.folders)
                self.systems[contender.name].environment |= stage.settings

    def run(self, deadline: float) -> Iterator[Row]:
        if time.monotonic() > deadline:
            yield {"load": self.stage.name, **LATE}
            return
        loads = [load for load in self.options.loads if load in self.stage.titles]
        try:
            yield from self.fill()
            for number, load in itertools.product(range(self.options.rounds), loads if self.systems else []):
                for row in [LATE] if time.monotonic() > deadline else self.measure(load, number):
                    yield {"round": number, "load": load, **row}
            yield from self.verify()
        finally:
            for system in self.systems.values():
                system.close()
            self.stage.clean_up(self.folders)

    def fill(self) -> Iterator[Row]:
        start_early(self.systems.values())
        for name, system in list(self.systems.items()):
            try:
                system.open()
                self.stage.fill(system, self.options)
            except Exception as error:
                yield {"system": name, "load": self.stage.name, **failure(system, error)}
                self.systems.pop(name).close()

    def measure(self, load: str, number: int) -> Iterator[Row]:
        for name, system in in_turn(list(self.systems.items()), number):
            try:
                yield {"system": name, **self.stage.measure(system, load, self.options)}
            except Exception as error:
                yield {"system": name, **failure(system, error)}
        try:
            yield from self.stage.limits(self.folders, load, self.options)
        except Failure as error:
            yield {"system": "disk", "error": repr(error)}

    def verify(self) -> Iterator[Row]:
        for name, system in self.systems.items():
            try:
                self.stage.verify(system, self.options)
            except Exception as error:
                yield {"system": name, "load": self.stage.name, **failure(system, error)}
