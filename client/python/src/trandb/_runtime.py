"""The interface between the core and I/O.

The core is all of this package outside of `_io`. It consists of coroutines that await only a `Runtime`. The runtime of
`AsyncClient` suspends them in asyncio. The runtime of `Client` blocks instead, so a coroutine ends in its first step
and needs no event loop.

So the core has two rules. Its shared state is safe for threads. Its background work ends by itself, since a thread
cannot be cancelled.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine
from typing import Any, Protocol, TypeAlias

from ._clock import Deadline
from ._endpoints import Endpoint
from ._http import Request, Response

Work: TypeAlias = Callable[[], Coroutine[Any, Any, object]]


class Flag(Protocol):
    """An event that any thread may set. It stays set."""

    def set(self) -> None: ...

    def is_set(self) -> bool: ...

    async def wait(self, timeout: float) -> bool:
        """Returns whether the flag was set within `timeout`, which may be negative or infinite."""


class Timer(Protocol):
    def cancel(self) -> None: ...


class Network(ABC):
    """A network without a pool of its own has nothing to leave or to close."""

    @abstractmethod
    async def exchange(
        self, endpoint: Endpoint, request: Request, deadline: Deadline, database: str | None
    ) -> Response:
        """Sends one copy of the request, and none after `deadline`. Raises a `Failure` without a whole response.

        It extends the deadline while bytes flow, and tells the deadline of silence. `database` is the value of the
        header `Trandb-Database`.
        """

    def leave(self, endpoint: Endpoint, address: object) -> None:  # noqa: B027
        """Closes the idle connections to `endpoint`, and tries `address` last for a while."""

    def close(self) -> None:  # noqa: B027
        """Closes idle connections. A later request closes its own."""


class Runtime(Protocol):
    """The I/O of one client in one process, and with asyncio in one event loop."""

    network: Network

    def is_current(self) -> bool:
        """Returns `False` if another event loop has succeeded that of this runtime."""

    def flag(self) -> Flag: ...

    async def sleep(self, seconds: float) -> None: ...

    async def let_tasks_begin(self) -> None:
        """Lets the tasks that the caller has created take their first steps."""

    def spawn(self, work: Work, *, is_cleanup: bool = False) -> bool:
        """Runs `work` in the background. Returns `False` if no thread can start, as at the end of the interpreter."""

    def call_later(self, delay: float, callback: Callable[[], None]) -> Timer | None:
        """Returns `None` if no thread can start."""

    async def wait_for_cleanups(self, deadline: float) -> None: ...

    async def close(self) -> None:
        """Closes the network, and cancels background work where that is possible."""
