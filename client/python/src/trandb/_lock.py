"""Locks: a key that its holder has created, with a time to live or under a session."""

import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from uuid import UUID

from ._arguments import Seconds, check_flags, to_ttl, warn
from ._attempts import RETRY_AGE_MAX
from ._clock import now
from ._guards import Calls, enter_guard, leave_guard, leaving
from ._handover import undo_on_failure
from ._http import Request, Response
from ._ids import new_id
from ._key_waiter import KeyWaiter
from ._lease import AsyncHolding, Lease
from ._operations import Check, Write
from ._resource import log
from ._results import fencing_token
from ._sender import Sender
from ._session import AnySession, AsyncSession
from ._sharing import Slots
from ._writer import AsyncWriter, key_request, parse_has_value, parse_put
from .errors import ConflictError, Error, NotAcquiredError, SessionEndedError, UnavailableError, UnknownOutcomeError

_DEFAULT_TTL = 30
_CLEANUP_DELAY = 1.0
# A queued waiter looks at its session this often.
_QUEUE_WAIT_MAX = 1.0


def lock_ttl(ttl: Seconds | None, session: AnySession | None) -> int:
    if session is not None and not hasattr(session, "_lease"):
        raise TypeError(f"session must be a result of session() or session_by_id(), not {type(session).__name__}")
    seconds = _DEFAULT_TTL if ttl is None else to_ttl(ttl)
    if session and ttl is not None and seconds != session._lease.ttl:
        warn("a lock under a session lasts as long as that session: leave out ttl")
    return seconds


@dataclass(frozen=True, slots=True)
class Claim:
    """A key that a client wants to hold."""

    client: AsyncWriter
    key: str
    value: bytes
    ttl: int
    session: AnySession | None
    guard: bool

    def __post_init__(self) -> None:
        check_flags(guard=self.guard)

    async def acquire(self, wait: float) -> "AsyncLock":
        lock = await (self._queue_up(now() + wait) if wait > 0 else self.try_acquire())
        if lock is None:
            raise NotAcquiredError(f"{self.key!r} was not acquired within the wait of {wait:g} s")
        return lock

    async def _queue_up(self, deadline: float) -> "AsyncLock | None":
        """Of the client's waiters for a key, only the first one tries."""
        state, ticket = self.client._sender.state, object()
        queue = state.lock_queues.setdefault(self.key, Slots(state.runtime, 1))
        undo_on_failure(lambda: queue.leave(ticket))
        try:
            if await queue.take(ticket, 0):
                return await self._try_after_pause(deadline) or await self._contend(deadline)
            # A wrong endpoint must not look like a held lock.
            await self.client.stat(self.key)
            while now() < deadline:
                self._check_session()
                if await queue.take(ticket, min(deadline - now(), _QUEUE_WAIT_MAX)):
                    return await self._contend(deadline)
            return None
        finally:
            queue.leave(ticket)

    async def _contend(self, deadline: float) -> "AsyncLock | None":
        waiter, lock = KeyWaiter(self.client._sender, self.key), None
        try:
            while lock is None and now() < deadline:
                await waiter.wait_until_free(deadline)
                # The first attempt has reached the database, so this is an outage to wait out.
                with suppress(UnavailableError, UnknownOutcomeError):
                    lock = await self._try_after_pause(deadline)
            await waiter.close()
        except BaseException:
            if lock:
                await close_in_background(lock, self.client._sender)
            await waiter.close()
            raise
        return lock

    async def _try_after_pause(self, deadline: float) -> "AsyncLock | None":
        state = self.client._sender.state
        await state.lock_pauses.wait(self.key, state.runtime, deadline)
        return await self.try_acquire()

    def _check_session(self) -> None:
        if self.session and (self.session._lease.is_lost or self.session._lease.is_inherited):
            raise SessionEndedError(f"the session {self.session.id} may have ended")

    async def renew_session(self, session: AnySession) -> None:
        twin = AsyncSession(self.client._sender, session.id)
        twin._lease = session._lease
        await twin.renew()

    async def try_acquire(self) -> "AsyncLock | None":
        self._check_session()
        # Only a renewal tells how long a session lasts that this client does not keep alive.
        if self.session and not self.session._lease.is_kept and self.session._lease.time_to_renewal <= 0:
            await self.renew_session(self.session)
            self._check_session()
        # Unlike a failed write, a read leaves no outcome at the server.
        if await self.client.stat(self.key):
            return None
        sender, id, sent_at = self.client._sender, new_id(), now()
        try:
            version = await sender.write_as(self._put(), parse_put, id, self.key)
            lock = AsyncLock(self, version, sent_at)
            undo_on_failure(lock._abandon)
        except ConflictError as error:
            # A conflict with a reason concerns the session.
            if error.reason:
                raise
            return None
        except BaseException as error:
            if not isinstance(error, Error) or error.outcome == "unknown":
                self.clean_up(lambda: self._undo(id), RETRY_AGE_MAX)
            raise
        return await self._confirm(lock)

    async def _confirm(self, lock: "AsyncLock") -> "AsyncLock | None":
        """Starts the renewals. A lock whose response came late is renewed first."""
        try:
            if lock._lease.time_to_renewal <= 0 and not await lock.renew():
                return None
            lock._lease.keep(lock._name, lock._renew_in_background)
        except BaseException:
            lock._abandon()
            raise
        return lock

    def _put(self) -> Request:
        write = Write.put(self.key, self.value, ttl=None if self.session else self.ttl, session=self.session)
        return key_request(write, if_absent=True)

    async def _undo(self, id: UUID) -> None:
        """Frees the key if the put under `id` has created it. One more copy of the put tells its version."""
        with suppress(ConflictError):
            put = replace(self._put(), is_urgent=True)
            await self.free(await self.client._sender.write_as(put, parse_put, id, None))

    async def free(self, version: str) -> bool:
        request = replace(key_request(Write.delete(self.key), version), is_urgent=True)
        try:
            await self.client._sender.write_as(request, lambda response: response.expect(204), new_id(), self.key)
        except ConflictError:
            return False
        return True

    def clean_up(self, step: Callable[[], Awaitable[object]], seconds: float = math.inf) -> None:
        """Repeats `step` in the background while the key may last, for at most `seconds`.

        A session would keep the key for ever, so it is given up after that time.
        """
        sender, session = self.client._sender, self.session
        deadline = now() + (seconds if session else min(self.ttl, seconds))

        async def repeat() -> None:
            while True:
                with suppress(Error):
                    await step()
                    return
                if session and now() > deadline:
                    log.warning("the session %s is given up, since it may hold the lock %r", session.id, self.key)
                    session._lease.end("it was given up to free a lock")
                if sender.is_closed or now() > deadline or (session and session._lease.time_left <= 0):
                    return
                await sender.runtime.sleep(_CLEANUP_DELAY)

        sender.runtime.spawn(repeat, is_cleanup=True)


class AsyncLock(AsyncHolding):
    """A lock or a leadership, which the client renews in the background until its release.

    A process can pause for longer than any time to live, and then work on beside the next holder. So the lock guards
    its holder's writes: after a loss they raise `LostError`, and write nothing. Other systems compare `fencing_token`.

    The guard covers the writes through the lock's client, in the thread or task that has acquired the lock or entered
    its block, and in the tasks that it starts. A release ends the guard for all of them. After a loss it ends the guard
    only for its caller. A new value of the lock's key is a loss, even if the holder writes it.

    The end of a `with` block releases the lock, and raises `LostError` if it may have ended before.
    """

    _USAGE = "`with db.lock(key):` or `with election.campaign(value):`"

    def __init__(self, claim: Claim, version: str, sent_at: float) -> None:
        parent = claim.session._lease if claim.session else None
        lease = Lease(claim.client._sender, parent.ttl if parent else claim.ttl, parent)
        super().__init__(lease, f"the lock {claim.key!r}")
        self._lease.extend(sent_at)
        self._claim, self._version = claim, version
        self._acquired_at = now()
        self._own_session: AsyncSession | None = None
        self._has_guard = claim.guard
        self._writes, self._releases = Calls(claim.client._sender), Calls(claim.client._sender)
        if parent:
            parent.locks.add(self)

    @property
    def _is_guarding(self) -> bool:
        return self._has_guard and not (self._lease.is_inherited or self._claim.client._sender.is_closed)

    def _replaces(self, other: "AsyncLock") -> bool:
        """Whether `other` is an earlier, and so lost, lock of the same key. A block keeps its guard until its end."""
        is_same = other.key == self.key and other._claim.client._sender is self._claim.client._sender
        return is_same and other.fencing_token < self.fencing_token and not other._entry.locked()

    def _leave_guards(self) -> None:
        leave_guard(self)

    @property
    def key(self) -> str:
        return self._claim.key

    @property
    def version(self) -> str:
        """The version of the lock's key."""
        return self._version

    @property
    def fencing_token(self) -> int:
        """A number that is greater than that of every earlier holder."""
        return fencing_token(self._version)

    @property
    def guard(self) -> Check:
        """The check that holds while the lock does."""
        return Check.version(self.key, self._version)

    async def renew(self) -> bool:
        """Renews the lock or its session now. Returns `False` if the lock has ended."""
        sender, session = self._claim.client._sender, self._claim.session
        sender.check_open()
        if not self.is_held and self._lease.is_kept:
            return False
        if session:
            await self._claim.renew_session(session)
        return await self._renew_in_background() and self.is_held

    async def _renew_in_background(self) -> bool:
        claim, sent_at = self._claim, now()
        if claim.session:
            # Another client may have deleted the key while the session lives.
            found = await claim.client.stat(self.key)
            is_held = found is not None and found.version == self._version
        else:
            renewed_at = await self._set_ttl()
            is_held, sent_at = renewed_at is not None, renewed_at or sent_at
        if is_held:
            self._lease.extend(sent_at)
        else:
            self._lease.end()
        return is_held

    async def _set_ttl(self) -> float | None:
        # It needs no id: a late copy finds another version, or extends a lock that is still this one.
        def parse(response: Response) -> float | None:
            return response.sent_at if parse_has_value(response) else None

        request = self._lease.renewal(key_request(Write.set_ttl(self.key, self._claim.ttl), self._version))
        with suppress(ConflictError):
            return await self._claim.client._sender.send(request, parse)
        return None

    @leaving
    async def release(self) -> bool:
        """Frees the lock and leaves its guard. Returns `False` if it had ended. A later holder keeps its lock.

        It first waits for the guarded writes that other threads and tasks have begun.
        """
        if self._lease.is_inherited:
            return False
        self._is_given_up = True
        with self._releases.running():
            try:
                if self.is_held:
                    await self._writes.wait(now() + self._claim.client._sender.settings.timeout)
            except BaseException:
                self._abandon()
                raise
            return await self._free()

    async def _free(self) -> bool:
        was_held = self.is_held
        pauses, held = self._claim.client._sender.state.lock_pauses, now() - self._acquired_at
        # A waiter of this client may see the release before its response arrives.
        pauses.begin(self.key, held)
        await self._lease.close()
        try:
            was_held = await self._claim.free(self._version)
            return was_held
        except BaseException:
            self._claim.clean_up(lambda: self._claim.free(self._version))
            raise
        finally:
            # After a loss, the holder's other tasks must not write beside the next holder.
            self._has_guard &= not was_held
            pauses.begin(self.key, held)
            if self._own_session:
                await close_in_background(self._own_session, self._claim.client._sender)

    @leaving
    async def close(self) -> None:
        """Like `release`, but raises `LostError` if the lock had ended."""
        was_in_use = not (self._is_given_up or self._lease.is_inherited)
        if not await self.release() and was_in_use:
            raise self._lost()

    def _abandon(self) -> None:
        if self._lease.is_inherited:
            return
        self._has_guard &= not self.is_held
        leave_guard(self)
        super()._abandon()
        if self._own_session:
            self._own_session._abandon()
        self._claim.clean_up(lambda: self._claim.free(self._version))

    async def _enter(self) -> None:
        await super()._enter()
        enter_guard(self)

    async def _leave(self, has_failed: bool) -> None:
        leave_guard(self)
        if self._is_given_up or self._lease.is_inherited:
            return
        was_held = self.is_held
        try:
            was_held = await self.release()
        except Error as error:
            log.warning("%s was not released, and will expire: %s", self._name, error)
        if not was_held and not has_failed:
            raise self._lost()


async def close_in_background(holding: AsyncHolding, sender: Sender) -> None:
    await holding._lease.close()
    sender.runtime.spawn(lambda: holding._leave(has_failed=True), is_cleanup=True)
