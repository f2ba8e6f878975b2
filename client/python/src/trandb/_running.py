"""Refuses reads and writes through a client inside the function of one of its transactions."""

from contextvars import ContextVar
from typing import Protocol
from weakref import ref

from .errors import InvalidArgumentError

READ = "a read through the client is not checked at the commit: read through the transaction, as in tx.get(key)"
WRITE = "a write through the client would commit at once: use the transaction, as in tx.put(…) or queue.push(…, tx=tx)"
NESTING = "another transaction would commit by itself: pass the function's transaction on"


class _Run(Protocol):
    """The transaction of one run of a function."""

    _mistake: InvalidArgumentError | None

    def _is_open_on(self, client: object) -> bool: ...


# A task that the function creates inherits this.
_RUNS: ContextVar[tuple["ref[_Run]", ...]] = ContextVar("trandb_runs", default=())
IN_WORKER = ContextVar("trandb_in_worker", default=False)


def note_run(run: _Run) -> None:
    _RUNS.set((ref(run), *(outer for outer in _RUNS.get() if outer())))


def note_worker() -> None:
    _RUNS.set(())
    IN_WORKER.set(True)


def refuse_in_function(client: object, mistake: str) -> None:
    for reference in _RUNS.get():
        if (run := reference()) and run._is_open_on(client):
            run._mistake = InvalidArgumentError(f"in a transaction's function, {mistake}; or use a second client")
            raise run._mistake
