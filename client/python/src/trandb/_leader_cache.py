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
# Longer than the interval, so that the lookups of a busy client leave no gap.
_ANSWER_AGE_MAX = 6.0
_SILENCE_MAX = 0.5


class LeaderCache:
    """A race of threads only repeats a lookup, or loses an entry until the next lookup."""

    def __init__(self) -> None:
        self._sharding = Sharding(1, ())
        self._by_shard: dict[int, Endpoint] = {}
        self._answered_at: dict[Endpoint, float] = {}
        self._silent_since: dict[Endpoint, float] = {}
        """The start of the first call that was routed to a leader since its last answer to a call."""
        self._calls_since_lookup = 0
        self._looked_up_at = -math.inf

    def route(self, key: str) -> Endpoint | None:
        """Returns the leader of the key's shard, if it is responsive. That leader then owes an answer."""
        shard, time = self._sharding.shard_of(key), now()
        leader = None if shard is None else self._by_shard.get(shard)
        if leader is None or time >= self._answered_at[leader] + _ANSWER_AGE_MAX:
            return None
        return leader if time < self._silent_since.setdefault(leader, time) + _SILENCE_MAX else None

    def note_answer(self, endpoint: Endpoint) -> None:
        """Notes the answer to a call with a key. A leader that is cut off still answers lookups and stale reads."""
        self._answered_at[endpoint] = now()
        self._silent_since.pop(endpoint, None)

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
        self._answered_at[endpoint] = now()
        self._by_shard.update(led)
