"""The guard against proxies that decode `%2F`, as nginx does if `proxy_pass` has a path.

Behind such a proxy most keys with a slash get `route_not_found`. But some turn into another key or another route.
"""

from uuid import UUID

from ._clock import Deadline
from ._endpoints import Endpoint
from ._http import Failure, Request
from ._runtime import Network

# Only a decoded slash leads this request to a route. It needs no right to a key.
_PROBE = Request("GET", f"/transactions%2F{UUID(int=0, version=4)}", is_auxiliary=True)


def could_be_misrouted(key: str) -> bool:
    """Whether the decoded key has another meaning, as `/a`, `b/../a` and `a/ttl` have."""
    parts = key.split("/")
    return len(parts) > 1 and (parts[-1] in ("add", "append", "max", "ttl") or not {"", ".", ".."}.isdisjoint(parts))


class SlashGuard:
    """Probes an endpoint once, before the first request that such a proxy would falsify without an error."""

    def __init__(self) -> None:
        self._safe: set[Endpoint] = set()

    async def check(self, network: Network, endpoint: Endpoint, deadline: Deadline) -> None:
        if endpoint in self._safe:
            return
        try:
            response = await network.exchange(endpoint, _PROBE, deadline, None)
            if response.has_code("route_not_found"):
                self._safe.add(endpoint)
            elif response.has_code("transaction_not_found"):
                message = f"a proxy at {endpoint} decodes %2F in keys: let it pass the path on unchanged"
                raise Failure(message, is_open=False, is_transient=False)
            elif response.status >= 500 or response.failure().is_transient:
                raise response.failure()
        except Failure as failure:
            # The request itself was not sent.
            failure.is_open = False
            raise
