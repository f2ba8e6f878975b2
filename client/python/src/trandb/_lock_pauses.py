"""The pause after a release, in which the waiters of other clients can take the lock."""

from ._clock import now
from ._runtime import Runtime

_SHARE_OF_HOLD = 0.1
_PAUSE_MAX = 0.1


class LockPauses:
    def __init__(self) -> None:
        self._ends: dict[str, float] = {}

    def begin(self, key: str, held: float) -> None:
        time = now()
        for other, end in self._ends.copy().items():
            if end <= time:
                self._ends.pop(other, None)
        self._ends[key] = time + min(_SHARE_OF_HOLD * held, _PAUSE_MAX)

    async def wait(self, key: str, runtime: Runtime, deadline: float) -> None:
        while (left := min(self._ends.pop(key, 0), deadline) - now()) > 0:
            await runtime.sleep(left)
