"""The runtime of the blocking client. Its coroutines block, and never suspend."""

import signal
import sys
import threading
import time
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, TypeVar

from .._clock import now
from .._runtime import Flag, Network, Timer, Work
from .._signals import is_from_signal

T = TypeVar("T")

# A fault is signalled to the thread that has caused it, and `faulthandler` must see it.
_FAULTS = ("SIGSEGV", "SIGBUS", "SIGFPE", "SIGILL")
_BLOCKED_SIGNALS = {number for number in signal.valid_signals() if getattr(number, "name", "") not in _FAULTS}


def run(call: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine of the core on the caller's thread."""
    try:
        call.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise AssertionError("the core has awaited something other than its runtime")


class ThreadFlag:
    """Unlike `threading.Event`, it has no mutex that the exception of a signal handler could leave locked."""

    def __init__(self) -> None:
        self._is_set = False
        self._gates: set[threading.Lock] = set()

    def set(self) -> None:
        self._is_set = True
        for gate in self._gates.copy():
            # An earlier call may have opened it.
            with suppress(RuntimeError):
                gate.release()

    def is_set(self) -> bool:
        return self._is_set

    async def wait(self, timeout: float) -> bool:
        gate = threading.Lock()
        gate.acquire()
        try:
            self._gates.add(gate)
            if not self._is_set and timeout > 0:
                gate.acquire(timeout=timeout if timeout < threading.TIMEOUT_MAX else -1)
        finally:
            self._gates.discard(gate)
        return self._is_set


class _Timer(ThreadFlag):
    def cancel(self) -> None:
        self.set()


class ThreadRuntime:
    def __init__(self, network: Network) -> None:
        self.network = network
        self._cleanups: set[Flag] = set()

    def is_current(self) -> bool:
        return True

    def flag(self) -> Flag:
        return ThreadFlag()

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251

    async def let_tasks_begin(self) -> None:
        """A blocking caller has no tasks."""

    def spawn(self, work: Work, *, is_cleanup: bool = False) -> bool:
        done = ThreadFlag()

        def main() -> None:
            try:
                run(work())
            finally:
                self._cleanups.discard(done)
                done.set()

        has_started = False
        try:
            if is_cleanup:
                self._cleanups.add(done)
            has_started = start_thread(main) is not None
        finally:
            if not has_started:
                self._cleanups.discard(done)
        return has_started

    def call_later(self, delay: float, callback: Callable[[], None]) -> Timer | None:
        cancelled = _Timer()

        def main() -> None:
            if not run(cancelled.wait(delay)):
                callback()

        return cancelled if start_thread(main) else None

    async def wait_for_cleanups(self, deadline: float) -> None:
        if not sys.is_finalizing():
            for done in self._cleanups.copy():
                await done.wait(deadline - now())

    async def close(self) -> None:
        self.network.close()


def start_thread(target: Callable[[], None], name: str = "trandb") -> threading.Thread | None:
    """Starts a daemon thread that blocks signals. Returns `None` if no thread can start.

    The thread would otherwise take a signal that the program blocks later, such as one for `sigwait`.
    """
    # No other thread runs while the interpreter is finalized. Before Python 3.12, `start` would wait for ever.
    if sys.is_finalizing():
        return None
    starter = threading.get_native_id()

    def main() -> None:
        # A thread of gevent shares the mask of its starter.
        if hasattr(signal, "pthread_sigmask") and threading.get_native_id() != starter:
            signal.pthread_sigmask(signal.SIG_BLOCK, _BLOCKED_SIGNALS)
        target()

    thread = threading.Thread(target=main, name=name, daemon=True)
    try:
        thread.start()
    except RuntimeError as error:
        if is_from_signal(error):
            raise
        return None
    return thread
