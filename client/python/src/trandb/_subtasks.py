"""Finds tasks that were started within a transaction, have used it, and may use it again."""

import asyncio
from contextvars import ContextVar
from weakref import ref

# A task inherits this from its creator. An older task, such as the worker of a pool, may outlast the transaction.
_ENCLOSING: ContextVar[tuple["ref[Subtasks]", ...]] = ContextVar("trandb_transactions", default=())


class Subtasks:
    def __init__(self) -> None:
        self._owner = _current_task()
        self._users: set[asyncio.Task[object]] = set()
        if self._owner:
            _ENCLOSING.set((ref(self), *(outer for outer in _ENCLOSING.get() if outer())))

    def note_use(self) -> None:
        if ref(self) in _ENCLOSING.get() and (task := _current_task()) and task is not self._owner:
            self._users.add(task)

    def are_unfinished(self) -> bool:
        # If another task commits, a user may be waiting for just that, as with `asyncio.shield(tx.commit())`.
        return any(not task.done() for task in self._users) and _current_task() is self._owner


def _current_task() -> "asyncio.Task[object] | None":
    try:
        return asyncio.current_task()
    except RuntimeError:
        return None
