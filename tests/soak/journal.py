"""The events and faults of a run."""

import contextlib
import math
import threading
import time
import traceback
from collections.abc import Callable, Iterator


class Journal:
    def __init__(self) -> None:
        self.faults = 0
        self._began = time.monotonic()
        self._excused_until = -math.inf

    def minute(self) -> float:
        return (time.monotonic() - self._began) / 60

    def note(self, text: str) -> None:
        print(f"{self.minute():7.2f} {text}\n", end="", flush=True)

    def fault(self, text: str) -> None:
        self.faults += 1
        self.note(f"FAULT: {text}")

    def failed_call(self, sent: float, text: str) -> None:
        """Records a call that has just failed. It is a fault unless it overlaps an outage."""
        if sent < self._excused_until:
            self.note(f"failed in an outage: {text}")
        else:
            self.fault(f"failed outside of an outage: {text}")

    @contextlib.contextmanager
    def outage(self) -> Iterator[None]:
        """Allows calls to fail, such as during an election."""
        self._excused_until = math.inf
        try:
            yield
        finally:
            self._excused_until = time.monotonic()

    def repeat(self, step: Callable[[], None], ended: threading.Event) -> threading.Thread:
        """Starts a thread that repeats the step until the run has ended. An exception is a fault, and ends the run."""

        def run() -> None:
            try:
                while not ended.is_set():
                    step()
            except Exception:
                self.fault(traceback.format_exc())
                ended.set()

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        return thread
