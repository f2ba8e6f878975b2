"""A cache of the shards' leaders, which saves a hop between nodes.

In a *lookup*, each endpoint reports the shards that it leads itself. So a leader in the cache has responded to this
client, whatever address it advertises. An outdated entry is harmless, because any node serves any key.
"""

import math

from ._clock import now
from ._endpoints import Endpoint
from ._results import Json
from ._sharding import Sharding

# A client with fewer calls would gain less than a lookup costs.
_LOOKUP_CALLS_MIN = 8
_LOOKUP_INTERVAL = 5.0
LOOKUP_TIMEOUT = 2.0
"""Shorter than the interval, so that lookups do not overlap."""


class LeaderCache:
    """A race of threads only repeats a lookup, or loses an entry until the next lookup."""

    def __init__(self) -> None:
        self._sharding = Sharding(1, ())
        self._by_shard: dict[int, Endpoint] = {}
        self._calls_since_lookup = 0
        self._looked_up_at = -math.inf

    def leader_of(self, key: str) -> Endpoint | None:
        shard = self._sharding.shard_of(key)
        return None if shard is None else self._by_shard.get(shard)

    def claim_lookup(self) -> bool:
        """Counts a call, and returns whether its caller must start a lookup."""
        self._calls_since_lookup += 1
        if self._calls_since_lookup < _LOOKUP_CALLS_MIN or now() < self._looked_up_at + _LOOKUP_INTERVAL:
            return False
        self._calls_since_lookup, self._looked_up_at = 0, now()
        return True

    def forget(self, endpoint: Endpoint) -> None:
        for shard, leader in self._by_shard.copy().items():
            if leader is endpoint:
                self._by_shard.pop(shard, None)

    def update(self, endpoint: Endpoint, report: Json) -> None:
        """Replaces the earlier report of `endpoint`, which is its response to `GET /cluster`."""
        node, groups = report["node"], [group for group in report["groups"] if group["shard"] is not None]
        led = {group["shard"]: endpoint for group in groups if node is not None and group["leader"] == node}
        # A node that is cut off or still joining may have an outdated number of shards.
        if led:
            self._sharding = Sharding(len(groups), report.get("partitions", ()))
        self.forget(endpoint)
        self._by_shard.update(led)
