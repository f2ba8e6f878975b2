"""Finds writes on a client from inside the function of one of its transactions."""

from collections.abc import Sequence
from contextvars import ContextVar
from typing import Protocol
from weakref import ref

from ._arguments import warn
from ._operations import Write


class _Run(Protocol):
    """The transaction of one run of a function."""

    def _is_bypassed(self, client: object, writes: Sequence[Write]) -> bool: ...


# A task that the function creates inherits this.
_RUNS: ContextVar[tuple["ref[_Run]", ...]] = ContextVar("trandb_runs", default=())


def note_run(run: _Run) -> None:
    _RUNS.set((ref(run), *(outer for outer in _RUNS.get() if outer())))


def warn_if_in_function(client: object, writes: Sequence[Write]) -> None:
    for reference in _RUNS.get():
        if writes and (run := reference()) and run._is_bypassed(client, writes):
            warn(
                "a write on the client inside its transaction's function commits at once, and again in each run: "
                "write through the transaction"
            )
            return
