"""Input and output of a trial."""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from system import MIB, Failure, Folders
from table import text

POLL_SECONDS = 0.2


@dataclass(frozen=True)
class Setup:
    folders: Folders
    scale: float
    # Folder that gets the logs of the servers.
    logs: Path | None

    def scaled_bytes(self, mib: int) -> int:
        return max(1, round(mib * self.scale)) * MIB


@dataclass(frozen=True)
class Result:
    """One figure. Without a goal, it only informs."""

    figure: str
    value: str
    goal: str = ""
    holds: bool = True

    def cells(self) -> list[str]:
        return [self.figure, self.value, self.goal, "FAILS" if not self.holds else "holds" if self.goal else ""]


def at_most(figure: str, value: float, limit: float) -> Result:
    return Result(figure, text(value), f"at most {text(limit)}", value <= limit)


def at_least(figure: str, value: float, limit: float) -> Result:
    return Result(figure, text(value), f"at least {text(limit)}", value >= limit)


def none_of(figure: str, faults: Sequence[object]) -> Result:
    example = f", such as {' '.join(str(faults[0]).split())[:160]}" if faults else ""
    return Result(figure, f"{len(faults)}{example}", "0", not faults)


def wait_for(what: str, is_reached: Callable[[], object], seconds_max: float = 60) -> float:
    """Returns the seconds that it has waited."""
    began = time.monotonic()
    while not is_reached():
        if time.monotonic() - began > seconds_max:
            raise Failure(f"after {seconds_max:.0f} s, still waiting for {what}")
        time.sleep(POLL_SECONDS)
    return time.monotonic() - began
