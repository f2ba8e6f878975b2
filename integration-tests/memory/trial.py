"""The state that all threads of one seed share: the first failure, and the figures of the report."""

import threading
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from random import Random

from containers import Node
from plan import Plan


class Failure(Exception):
    """The server has broken a promise."""


class Trial:
    def __init__(self, plan: Plan, nodes: list[Node]) -> None:
        self.plan, self.nodes = plan, nodes
        self.ended = threading.Event()
        self.failure: str | None = None
        self.running: set[str] = set()
        """The names of the phases that run now."""
        self.running_at_end: list[str] = []
        self.responses: Counter[tuple[str, str]] = Counter()
        """The number of responses by phase and kind. The kind of a success is `ok`."""
        self.loads: dict[str, str] = {}
        """The description of each load, by the name of its phase."""
        self.durations: dict[str, float] = {}
        self.crowded_until = 0.0
        """Until this time, a new connection may be beyond the server's limit."""
        self.highest_memory = 0
        self.highest_stored = 0.0
        self.refilled: float | None = None
        self._lock = threading.Lock()

    def count(self, phase: str, kind: str, number: int = 1) -> None:
        with self._lock:
            self.responses[phase, kind] += number

    def end(self, failure: str | None = None) -> None:
        """Ends the trial. Only the first call counts."""
        with self._lock:
            if not self.ended.is_set():
                self.failure, self.running_at_end = failure, sorted(self.running)
                self.ended.set()

    def spawn(self, work: Callable[[], object]) -> threading.Thread:
        """Starts a thread whose exception fails the trial."""

        def run() -> None:
            try:
                work()
            except Failure as failure:
                self.end(str(failure))
            except Exception:
                self.end(f"the test itself has failed:\n{traceback.format_exc()}")

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        return thread

    def run_together(self, *works: Callable[[], object]) -> None:
        for thread in [self.spawn(work) for work in works]:
            thread.join()
        self.sleep(0)

    def sleep(self, seconds: float) -> None:
        """Sleeps, and unwinds the thread if the trial has ended."""
        if self.ended.wait(max(seconds, 0)):
            raise Failure("the trial has ended")

    def wait_until(self, condition: Callable[[], object], seconds: float, failure: str) -> None:
        deadline = time.monotonic() + seconds
        while not condition():
            if time.monotonic() > deadline:
                raise Failure(f"{failure} within {seconds:.0f} s")
            self.sleep(0.1)


@dataclass
class Phase:
    """One kind of load, with its own random numbers and its deadline."""

    trial: Trial
    name: str
    seconds: float

    def __post_init__(self) -> None:
        self.random = Random(f"{self.trial.plan.seed} {self.name}")
        self.began = time.monotonic()
        self.deadline = self.began + self.seconds

    def __enter__(self) -> "Phase":
        self.trial.running.add(self.name)
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        self.trial.durations[self.name] = time.monotonic() - self.began
        # A phase that has failed stays in the report.
        if kind is None:
            self.trial.running.discard(self.name)

    def remaining(self) -> float:
        return self.deadline - time.monotonic()

    def steps(self, count: int) -> Iterator[int]:
        """Counts up to `count`, or until the deadline."""
        for step in range(count):
            self.trial.sleep(0)
            if self.remaining() <= 0:
                return
            yield step
