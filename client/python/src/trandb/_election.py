"""Leader election: a lock under a session, whose value names the leader."""

from contextlib import suppress
from dataclasses import replace

from ._arguments import Seconds, Value, check_key, to_bytes, to_limit
from ._clock import now
from ._guards import guarding
from ._key_waiter import KeyWaiter
from ._lock import AsyncLock, Claim, close_in_background, lock_ttl
from ._resource import opening
from ._results import Entry
from ._session import AnySession, AsyncSession
from ._stream import AsyncStream
from ._writer import AsyncWriter
from .errors import NotAcquiredError, SessionEndedError, UnavailableError, UnknownOutcomeError

_RETRY_DELAY = 0.1


class AsyncElection:
    """One key, which has at most one leader at a time. Candidates win in no particular order."""

    def __init__(self, client: AsyncWriter, key: str) -> None:
        self._client, self._key = client, check_key(key)

    @opening
    @guarding
    async def campaign(
        self,
        value: Value,
        *,
        ttl: Seconds | None = None,
        session: AnySession | None = None,
        wait: Seconds | None = None,
        guard: bool = True,
    ) -> AsyncLock:
        """Waits until the caller is the leader, and publishes `value`. The leadership is a lock, and ends like one.

        It lasts as long as `session`, or else has a session of its own with `ttl`, 30 s by default. After `wait`
        the call raises `NotAcquiredError`. It guards the leader's writes as a lock does, unless `guard` is false.
        """
        data, seconds, deadline = to_bytes(value), lock_ttl(ttl, session), now() + to_limit(wait)
        claim = Claim(self._client._internal(), self._key, data, seconds, session, guard)
        if session:
            return await claim.acquire(to_limit(wait))
        own = await AsyncSession._open(self._client._sender, seconds, keep_alive=True)
        awaited: tuple[type[Exception], ...] = (SessionEndedError,)
        while True:
            try:
                lock = await replace(claim, session=own).acquire(max(0, deadline - now()))
            except BaseException as error:
                await close_in_background(own, self._client._sender)
                if not isinstance(error, awaited):
                    raise
                # The outage may go on after the new session has begun.
                awaited = (SessionEndedError, UnavailableError, UnknownOutcomeError)
                own = await self._reopen(seconds, deadline)
            else:
                lock._own_session = own
                return lock

    async def _reopen(self, ttl: int, deadline: float) -> AsyncSession:
        """Replaces the session of a candidate, which an outage has ended."""
        while now() < deadline:
            await self._client._sender.runtime.sleep(_RETRY_DELAY)
            with suppress(SessionEndedError, UnavailableError):
                return await AsyncSession._open(self._client._sender, ttl, keep_alive=True)
        raise NotAcquiredError(f"{self._key!r} was not acquired within the wait")

    @guarding
    async def try_campaign(
        self, value: Value, *, ttl: Seconds | None = None, session: AnySession | None = None, guard: bool = True
    ) -> AsyncLock | None:
        """Like `campaign`, but returns `None` if there is a leader."""
        try:
            return await self.campaign(value, ttl=ttl, session=session, wait=0, guard=guard)
        except NotAcquiredError:
            return None

    async def leader(self) -> Entry | None:
        """Returns the leader's value, or `None` without a leader. Each leadership has another version."""
        return await self._client.get(self._key)

    @opening
    async def observe(self) -> AsyncStream[Entry | None]:
        """Yields the leader, and then each different one. It may skip a short leadership, but never goes back."""
        return _Observer(self._client._internal(), self._key)


class _Observer(AsyncStream[Entry | None]):
    def __init__(self, client: AsyncWriter, key: str) -> None:
        super().__init__(client._sender)
        self._client, self._key = client, key
        self._waiter = KeyWaiter(client._sender, key)
        self._leader: Entry | None = None
        self._last: list[Entry | None] = []
        self._is_stale = True

    async def _produce(self, deadline: float) -> Entry | None:
        while True:
            self._check_open()
            if not self._is_stale:
                await self._waiter.next_change(deadline)
                self._is_stale = True
                continue
            await self._complete(self._read, deadline)
            self._is_stale = False
            if self._last != [self._leader]:
                self._last = [self._leader]
                return self._leader

    async def _read(self) -> None:
        try:
            self._leader = await self._client.get(self._key)
        except UnavailableError:
            # The reader may try again at once.
            await self._sender.runtime.sleep(_RETRY_DELAY)
            raise

    async def _release(self) -> None:
        await self._waiter.close()
