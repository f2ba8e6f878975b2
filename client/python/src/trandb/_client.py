"""The client for asyncio. `_blocking` runs the same coroutines with another runtime."""

import asyncio
import ssl
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, TypeVar

from ._arguments import Seconds, check_flags, check_key, check_prefix, to_hex_id, to_limit, to_seconds, to_ttl
from ._clock import Deadline, now
from ._database import Database
from ._election import AsyncElection
from ._endpoints import parse_endpoints
from ._guards import guarding
from ._http import Failure, Request, Response, post_json
from ._io import choose_runtime
from ._laziness import check_finished
from ._lock import AsyncLock, Claim, lock_ttl
from ._resource import STOP_SECONDS, Resource, Stoppable, opening
from ._sender import Sender
from ._session import AnySession, AsyncSession
from ._settings import FilePath, Retries, Settings, load_tls, load_token, read_variables, to_retries, warn_of_unused
from ._sharing import WeakGroup
from ._snapshot import AsyncSnapshot
from ._stale import AsyncStaleReader
from ._transaction import RERUNS, AsyncTransaction, Reruns
from ._watch import AsyncWatch
from ._writer import AsyncWriter

if TYPE_CHECKING:
    import httpx

T = TypeVar("T")

_ENDPOINT = "http://127.0.0.1:8080"


class AsyncClient(AsyncWriter, Resource):
    """A client of one TranDB database, for asyncio. A process needs only one. It connects with its first request.

    Args:
        endpoints: `host:port` or a URL, a list of them, or several separated by commas. A call goes to the leader
            of its key, or else to the endpoint that answered last. The default is `TRANDB_ENDPOINT`, or else
            `127.0.0.1:8080`.
        database: The id of the database, or `any`. The default is `TRANDB_DATABASE`, or else the first database that
            responds. A call that reaches only other databases raises `WrongDatabaseError`.
        token: The access token. The default is `TRANDB_TOKEN_FILE` or `TRANDB_TOKEN`. With a token, `host:port` of
            another machine means `https`.
        token_file: A file with the token. The client reads it again when a server refuses the token.
        ca_cert: A PEM file of the authorities to trust in place of the system's. The default is `TRANDB_CA_CERT`.
        client_cert: A PEM file for a server with `--tls-client-ca`. The default is `TRANDB_CLIENT_CERT`.
        client_key: Its private key, unless that file contains it. The default is `TRANDB_CLIENT_KEY`.
        ssl_context: Settings of TLS in place of those three files.
        timeout: The time of a call with all of its retries. To settle an unknown outcome takes up to 10 s more.
            A write ends five minutes after its first copy at the latest.
        attempt_timeout: The time for which an attempt may send and receive nothing. The default is 40 % of `timeout`.
        connect_timeout: The time to look up a name and establish a connection.
        retries: The retries that follow once each endpoint was tried, or their number.
        max_connections: The most calls that are under way at once. Further ones wait. Watches do not count.
            Stale reads have a separate limit of the same size.
        write_ids: With `False`, writes carry no id. Then a write without a response raises `UnknownOutcomeError`.
        use_environment: With `False`, no `TRANDB_*` variable is read. Variables of proxies are never read.
        transport: An asynchronous transport of httpx for all requests, such as one with a proxy. Its TLS is its own,
            and the client does not close it. A blocking client runs it in an event loop on a thread.
    """

    _IS_BLOCKING = False

    def __init__(
        self,
        endpoints: str | Sequence[str] | None = None,
        *,
        database: str | None = None,
        token: str | None = None,
        token_file: FilePath | None = None,
        ca_cert: FilePath | None = None,
        client_cert: FilePath | None = None,
        client_key: FilePath | None = None,
        ssl_context: ssl.SSLContext | None = None,
        timeout: Seconds = 10,
        attempt_timeout: Seconds | None = None,
        connect_timeout: Seconds = 2,
        retries: Retries | int = Retries(),  # noqa: B008
        max_connections: int = 100,
        write_ids: bool = True,
        use_environment: bool = True,
        transport: "httpx.AsyncBaseTransport | None" = None,
    ) -> None:
        check_flags(write_ids=write_ids, use_environment=use_environment)
        files = {"ca_cert": ca_cert, "client_cert": client_cert, "client_key": client_key}
        variables = read_variables(use_environment)
        ca_cert = ca_cert or variables.get("CA_CERT")
        if client_cert is None:
            client_cert, client_key = variables.get("CLIENT_CERT"), client_key or variables.get("CLIENT_KEY")
        has_tls = bool(ca_cert or client_cert or ssl_context)
        loaded_token = load_token(token, token_file, variables)
        endpoints = variables.get("ENDPOINT", _ENDPOINT) if endpoints is None else endpoints
        urls = parse_endpoints(endpoints, has_tls, has_token=bool(loaded_token.text or loaded_token.file))
        if transport or not any(url.is_tls for url in urls):
            warn_of_unused("beside transport" if transport else "without https", ssl_context=ssl_context, **files)
        elif ssl_context:
            warn_of_unused("beside ssl_context", **files)
        elif not client_cert:
            warn_of_unused("without client_cert", client_key=files["client_key"])
        settings = Settings(
            endpoints=urls,
            database=Database(variables.get("DATABASE") if database is None else database),
            token=loaded_token,
            tls=ssl_context or load_tls(urls, ca_cert, client_cert, client_key),
            timeout=to_seconds(timeout),
            attempt_timeout=0.4 * to_seconds(timeout) if attempt_timeout is None else to_seconds(attempt_timeout),
            connect_timeout=to_seconds(connect_timeout),
            retries=to_retries(retries, Retries()),
            max_connections=max_connections,
            write_ids=write_ids,
            transport=transport,
        )
        super().__init__(Sender(settings, choose_runtime(settings, self._IS_BLOCKING)))
        self._workers: WeakGroup[Stoppable] = WeakGroup()
        self._tls_files = (
            None if ssl_context else {"ca_cert": ca_cert, "client_cert": client_cert, "client_key": client_key}
        )

    def __getstate__(self) -> dict[str, Any]:
        """Returns the arguments for an equal client in another process."""
        settings = self._sender.settings
        if self._tls_files is None or settings.transport:
            raise TypeError("a client with ssl_context or transport cannot be pickled: make a client in each process")
        names = ("timeout", "attempt_timeout", "connect_timeout", "retries", "max_connections", "write_ids")
        options = {name: getattr(settings, name) for name in names}
        options |= {"database": settings.database.id, "token": settings.token.text, "token_file": settings.token.file}
        options |= self._tls_files if any(endpoint.is_tls for endpoint in settings.endpoints) else {}
        return options | {"endpoints": list(map(str, settings.endpoints)), "use_environment": False}

    def __setstate__(self, options: dict[str, Any]) -> None:
        # The file serves only renewals, since the other process may lack it.
        file = options.pop("token_file", None)
        AsyncClient.__init__(self, **options)
        self._sender.settings.token.file = file

    def begin(self) -> AsyncTransaction:
        """Begins a transaction that the caller commits. `transaction` commits by itself, and handles conflicts."""
        return AsyncTransaction(self)

    async def transaction(
        self,
        function: Callable[[AsyncTransaction], Awaitable[T]],
        *,
        retries: Retries | int = RERUNS,
        timeout: Seconds | None = None,
    ) -> T:
        """Calls `function` with a transaction, commits that, and returns the function's result.

        After a conflict the function runs again, so it must have no effects outside of its transaction. No run begins
        after `timeout`, which is the client's by default. An exception of the function writes nothing. It is raised,
        unless the function has made several reads that are no longer current: then the function runs again.

        Inside the function and the tasks that it starts, a read or a write through this client raises
        `InvalidArgumentError`. Use the transaction, or else a second client.
        """
        reruns = Reruns(self, retries, timeout)
        while True:
            transaction = reruns.begin()
            try:
                result = await function(transaction)
                check_finished(result, transaction)
            except Exception as error:
                if (delay := await reruns.after_function(transaction, error)) is None:
                    raise
            else:
                if (delay := await reruns.commit(transaction)) is None:
                    return result
            finally:
                transaction.rollback()
            await asyncio.sleep(delay)

    @opening
    async def snapshot(self, prefix: str = "", *, ttl: Seconds = 60) -> AsyncSnapshot:
        """Opens a snapshot of the keys with `prefix`. That briefly pauses their writers, so it is not for hot paths."""

        def parse(response: Response) -> AsyncSnapshot:
            body = response.json()
            return AsyncSnapshot(self._sender, to_hex_id(body["snapshot"]), prefix, body["watch"])

        request = post_json("/snapshots", {"prefix": check_prefix(prefix), "ttl": to_ttl(ttl)}, is_hedged=False)
        return await self._sender.send(request, parse)

    def snapshot_by_id(self, id: str) -> AsyncSnapshot:
        """Returns a snapshot that another client has opened. It sends nothing."""
        return AsyncSnapshot(self._sender, to_hex_id(id))

    def stale(self, max_age: Seconds | None = None) -> AsyncStaleReader:
        """Returns a read-only view whose reads need no majority, and may miss recent writes. It sends nothing.

        A read raises `UnavailableError` if every reachable replica is older than `max_age`.
        """
        return AsyncStaleReader(self._sender, max_age)

    @opening
    async def watch(self, prefix: str = "", *, after: str | None = None, initial: bool = False) -> AsyncWatch:
        """Watches the keys with `prefix`, and returns once the watch has begun.

        It resumes `after` the cursor of an earlier watch. Without a cursor, `initial` sends the present keys first.
        """
        return await AsyncWatch(self._sender, ("prefix", check_prefix(prefix)), after, initial)._begin()

    @opening
    async def watch_key(self, key: str, *, after: str | None = None, initial: bool = False) -> AsyncWatch:
        """Like `watch`, for one key."""
        return await AsyncWatch(self._sender, ("key", check_key(key)), after, initial)._begin()

    @opening
    async def session(self, ttl: Seconds = 30, *, keep_alive: bool = True, partition: str = "") -> AsyncSession:
        """Opens a session that ends `ttl` after its last renewal. With `keep_alive` the client renews it.

        It lives in the shard of `partition`, which may be any key or prefix in a partition of the database.
        """
        check_flags(keep_alive=keep_alive)
        return await AsyncSession._open(self._sender, to_ttl(ttl), keep_alive, check_prefix(partition, "a partition"))

    @opening
    async def session_by_id(self, id: str, *, keep_alive: bool = False) -> AsyncSession:
        """Returns a session that another client has opened. It counts as held only after a renewal."""
        check_flags(keep_alive=keep_alive)
        session = AsyncSession(self._sender, to_hex_id(id))
        if keep_alive:
            await session._keep_alive()
        return session

    @opening
    @guarding
    async def lock(
        self,
        key: str,
        *,
        ttl: Seconds | None = None,
        session: AnySession | None = None,
        wait: Seconds | None = None,
        guard: bool = True,
    ) -> AsyncLock:
        """Waits until the caller holds the lock `key`. After `wait` it raises `NotAcquiredError`.

        The lock ends `ttl` after its last renewal, 30 s by default, or else with `session`. It is not reentrant, and
        waiters succeed in no particular order.

        Until the release, the caller's writes through this client commit only while the lock is held. Otherwise they
        raise `LostError`. `guard=False` turns that off.
        """
        claim = Claim(self._internal(), check_key(key), b"", lock_ttl(ttl, session), session, guard)
        return await claim.acquire(to_limit(wait))

    @guarding
    async def try_lock(
        self, key: str, *, ttl: Seconds | None = None, session: AnySession | None = None, guard: bool = True
    ) -> AsyncLock | None:
        """Like `lock`, but returns `None` if the lock is held."""
        return await Claim(self._internal(), check_key(key), b"", lock_ttl(ttl, session), session, guard).try_acquire()

    def election(self, key: str) -> AsyncElection:
        """Returns the election that has the key `key`. It sends nothing."""
        return AsyncElection(self, key)

    async def is_ready(self) -> bool:
        """Returns whether the endpoint of the next call is ready to serve. It sends one request.

        After `False` the client leaves that endpoint, so repeated probes reach all endpoints.
        """
        sender, settings = self._sender, self._sender.settings
        sender.check_open()
        endpoint = sender.router.current
        deadline = Deadline(settings.attempt_timeout, now() + settings.timeout, settings.connect_timeout)
        with suppress(Failure):
            if (await sender.read_once(endpoint, Request("GET", "/readyz"), deadline)).status == 200:
                return True
        sender.leave(endpoint, deadline.address)
        return False

    async def limits(self) -> dict[str, Any]:
        """Returns the limits of the server, as `GET /limits` has them."""
        return await self._sender.send(Request("GET", "/limits"), Response.json)

    async def cluster(self) -> dict[str, Any]:
        """Returns the members and problems of the cluster, as `GET /cluster` has them."""
        return await self._sender.send(Request("GET", "/cluster"), Response.json)

    async def close(self) -> None:
        """Stops workers, acknowledges the last outcomes, and ends watches, renewals and connections. Locks expire."""
        deadline = now() + STOP_SECONDS
        try:
            for worker in self._workers:
                worker._begin_stop()
            for worker in self._workers:
                await worker.stop(deadline - now())
        finally:
            await self._sender.close()

    def __repr__(self) -> str:
        return f"<trandb client of {', '.join(map(str, self._sender.settings.endpoints))}>"
