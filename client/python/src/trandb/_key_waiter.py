"""Waiting for changes of one key: by a watch where that is possible, and else by polling."""

import asyncio
import math
import sys
from collections.abc import Container
from contextlib import suppress

from ._resource import wait_for_event
from ._sender import Sender
from ._settings import Retries
from ._watch import AsyncWatch
from .errors import Error

_POLLS = Retries(count=sys.maxsize, min_delay=0.02, max_delay=0.2)
# It bounds the delay that a stalled watch causes.
_WATCH_WAIT_MAX = 5.0
_WATCH_RETRY_DELAY = 10.0


class KeyWaiter:
    """Tells its caller when to read a key again. No change after the caller's last read is missed."""

    def __init__(self, sender: Sender, key: str, awaited_ops: Container[str]) -> None:
        self._sender, self._key, self._awaited_ops = sender, key, awaited_ops
        self._delays = _POLLS.delays()
        self._changed = asyncio.Event()
        self._is_watching = False
        self._follower: asyncio.Task[None] | None = None

    async def wait(self, timeout: float = math.inf) -> None:
        """Returns when the key may have changed."""
        self._sender.check_open()
        self._follower = self._follower or self._sender.spawn(self._follow())
        await wait_for_event(self._changed, min(timeout, _WATCH_WAIT_MAX if self._is_watching else next(self._delays)))
        self._changed.clear()

    def close(self) -> None:
        if self._follower:
            self._follower.cancel()

    async def _follow(self) -> None:
        while True:
            try:
                with suppress(Error):
                    async with await AsyncWatch(self._sender, ("key", self._key), None, False)._begin() as watch:
                        # The watch lacks the changes between the caller's last read and now.
                        self._is_watching = True
                        self._changed.set()
                        async for event in watch:
                            if any(change.op in self._awaited_ops for change in event.changes):
                                self._changed.set()
            finally:
                self._is_watching = False
                self._changed.set()
            await asyncio.sleep(_WATCH_RETRY_DELAY)
