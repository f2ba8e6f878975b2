"""The snapshot from which a loop reads its later pages."""

import math
import os
from contextlib import suppress

from ._clock import now
from ._http import JSON_HEADERS, Request
from ._sender import Sender
from .errors import Error

HOLD_SECONDS = 30
_RENEWAL_SECONDS = 5.0


class Hold:
    """Renews a snapshot in the background, and closes it there after `end`. A failure of either shows only in reads."""

    def __init__(self, sender: Sender, id: str) -> None:
        self._sender, self.id, self._process = sender, id, os.getpid()
        self._ended = sender.runtime.flag()
        self.failed_at = math.inf
        """The time of the loop's failure. The hold ends a few seconds later, unless the loop goes on."""
        sender.state.holds.add(self)
        sender.runtime.spawn(self._keep, is_cleanup=True)

    def end(self) -> None:
        """Only sets a flag, so a finalizer may call it on any thread."""
        self._ended.set()

    async def _keep(self) -> None:
        while not await self._ended.wait(_RENEWAL_SECONDS) and now() < self.failed_at + _RENEWAL_SECONDS:
            # A greenlet survives a fork.
            if self._process != os.getpid():
                return
            await self._send("POST", "/renew", b'{"ttl":%d}' % HOLD_SECONDS)
        if self._process == os.getpid():
            await self._send("DELETE", "", b"")

    async def _send(self, method: str, action: str, body: bytes) -> None:
        target, deadline = f"/snapshots/{self.id}{action}", now() + _RENEWAL_SECONDS
        request = Request(method, target, body, JSON_HEADERS, is_urgent=True, is_auxiliary=True, deadline=deadline)
        with suppress(Error):
            await self._sender.send(request, lambda response: response.expect(204))
