"""Sessions: keys that last as long as their client."""

from contextlib import suppress
from dataclasses import replace
from typing import Protocol

from ._clock import now
from ._guards import leaving
from ._handover import undo_on_failure
from ._http import JSON_HEADERS, Effect, Request, Response, post_json
from ._lease import AsyncHolding, Lease
from ._resource import log
from ._sender import Sender
from .errors import Error, SessionEndedError


class AsyncSession(AsyncHolding):
    """A time to live that the client renews. One transaction deletes the session's keys when it ends.

    The end of a `with` block closes the session, and raises `LostError` if it was kept alive and may have ended before.
    """

    _USAGE = "`with db.session() as session:`"

    def __init__(self, sender: Sender, id: str) -> None:
        # The last 32 bits of an id are its time to live.
        super().__init__(Lease(sender, int(id[-8:], 16)), f"the session {id}")
        self._sender, self._id = sender, id

    @staticmethod
    async def _open(sender: Sender, ttl: int, keep_alive: bool, partition: str = "") -> "AsyncSession":
        def parse(response: Response) -> AsyncSession:
            session = AsyncSession(sender, response.json()["session"])
            session._lease.extend(response.sent_at)
            return session

        options = {"ttl": ttl, "partition": partition} if partition else {"ttl": ttl}
        # It is retried like a read: a session whose response was lost has no keys, and expires.
        request = replace(post_json("/sessions", options, is_hedged=False), opens_session=True)
        session = await sender.send(request, parse)
        if keep_alive:
            await session._keep_alive()
        return session

    async def _keep_alive(self) -> None:
        if self._lease.time_to_renewal <= 0 and not await self.renew():
            raise SessionEndedError(f"{self._name} has ended")
        undo_on_failure(self._abandon)
        self._lease.keep(self._name, self.renew)

    @property
    def id(self) -> str:
        """The id, for `session_by_id` in another process."""
        return self._id

    @property
    def ttl(self) -> int:
        """The seconds after its last renewal at which the session ends."""
        return self._lease.ttl

    async def renew(self) -> bool:
        """Begins the time to live again. Returns `False` if the session has ended."""

        def parse(response: Response) -> None:
            response.json()
            self._lease.extend(response.sent_at)

        self._sender.check_open()
        request = Request("POST", f"/sessions/{self.id}/renew", headers=JSON_HEADERS, key=f"\0session/{self.id}")
        try:
            await self._sender.send(self._lease.renewal(request), parse)
        except SessionEndedError:
            self._lease.end()
            return False
        return self.is_held or not self._lease.is_kept

    @leaving
    async def close(self) -> None:
        """Ends the session, and returns once its keys are deleted. After an error it ends with its time to live."""
        if self._lease.is_inherited:
            return
        self._is_given_up = True
        try:
            await self._end_guards()
        finally:
            await self._lease.close()
        request = Request("DELETE", f"/sessions/{self.id}", effect=Effect.REPEATABLE)
        await self._sender.send(replace(request, is_urgent=True), lambda response: response.expect(204))

    async def _end_guards(self) -> None:
        """Ends the guards of the locks that are certainly held, and waits for the writes that still carry them."""
        locks = [lock for lock in self._lease.locks if lock._is_guarding and lock.is_held]
        if not locks:
            return
        # Another client may have closed the session.
        with suppress(Error):
            await self.renew()
        for lock in locks:
            lock._has_guard &= not lock.is_held
        deadline = now() + self._sender.settings.timeout
        for lock in locks:
            if lock.is_held:
                await lock._writes.wait(deadline)

    def _abandon(self) -> None:
        self._leave_guards()
        super()._abandon()

    async def _leave(self, has_failed: bool) -> None:
        self._leave_guards()
        if self._is_given_up or self._lease.is_inherited:
            return
        was_lost = self._lease.is_kept and not self.is_held
        try:
            if self._lease.is_kept and not (was_lost or has_failed):
                # The response to a close does not tell whether another client has closed the session before.
                with suppress(Error):
                    was_lost = not await self.renew()
        finally:
            try:
                await self.close()
            except Error as error:
                log.warning("%s was not closed, and will expire: %s", self._name, error)
        if was_lost and not has_failed:
            raise self._lost()


class AnySession(Protocol):
    """A session of either client."""

    @property
    def id(self) -> str: ...

    @property
    def _lease(self) -> Lease: ...
