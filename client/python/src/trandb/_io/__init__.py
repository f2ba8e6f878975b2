"""The implementations of `_runtime`: all sockets, threads and tasks. Nothing here knows of ids, retries or keys."""

from collections.abc import Callable

from .._runtime import Runtime
from .._settings import Settings


def choose_runtime(settings: Settings, is_blocking: bool) -> Callable[[], Runtime]:
    """Imports only the libraries that the client needs: httpx alone takes longer to load than this package."""
    from .tasks import TaskFlag, TaskRuntime
    from .threads import ThreadFlag, ThreadRuntime

    if settings.transport:
        from .portal import PortalNetwork
        from .transport import TransportNetwork

        network = TransportNetwork(settings.transport, settings)
        return lambda: ThreadRuntime(PortalNetwork(network)) if is_blocking else TaskRuntime(network)

    from .http1 import Pool
    from .sockets import AsyncSocket, BlockingSocket

    if is_blocking:
        return lambda: ThreadRuntime(Pool(BlockingSocket.connect, ThreadFlag, settings))
    return lambda: TaskRuntime(Pool(AsyncSocket.connect, TaskFlag, settings))
