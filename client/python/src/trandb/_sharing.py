"""Containers that threads or tasks share."""

import threading
from collections import OrderedDict
from collections.abc import Iterator
from typing import Generic, TypeVar
from weakref import WeakValueDictionary

from ._runtime import Flag, Runtime

T = TypeVar("T")


class Slots:
    """A fair semaphore. A caller names itself by a ticket, and calls `leave` however `take` has ended."""

    def __init__(self, runtime: Runtime, count: int) -> None:
        self._runtime, self._count = runtime, count
        self._holders: set[object] = set()
        self._waiters: OrderedDict[object, Flag] = OrderedDict()
        # A signal handler or a finalizer may use the client in the middle of a call.
        self._mutex = threading.RLock()

    async def take(self, ticket: object, timeout: float) -> bool:
        """Returns whether the ticket has a slot. After a timeout it keeps its place in the queue."""
        with self._mutex:
            if len(self._holders) < self._count or ticket in self._holders:
                self._holders.add(ticket)
                return True
            admitted = self._waiters.setdefault(ticket, self._runtime.flag())
        return await admitted.wait(timeout)

    def leave(self, ticket: object) -> None:
        """Frees the ticket's slot or place. A second call finishes one that was interrupted."""
        with self._mutex:
            self._waiters.pop(ticket, None)
            self._holders.discard(ticket)
            while self._waiters and len(self._holders) < self._count:
                successor, admitted = next(iter(self._waiters.items()))
                admitted.set()
                self._holders.add(successor)
                self._waiters.pop(successor, None)


class WeakGroup(Generic[T]):
    """A weak set that may grow while another thread iterates over it."""

    def __init__(self) -> None:
        self._members: WeakValueDictionary[int, T] = WeakValueDictionary()

    def add(self, member: T) -> None:
        self._members[id(member)] = member

    def __iter__(self) -> Iterator[T]:
        return (member for reference in self._members.valuerefs() if (member := reference()) is not None)
