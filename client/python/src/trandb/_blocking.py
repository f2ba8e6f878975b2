"""The blocking client. Each method runs the coroutine of its twin for asyncio, on the caller's thread."""

import atexit
import functools
import inspect
import time
from collections.abc import Callable, Coroutine, Iterator
from contextlib import AbstractContextManager, suppress
from types import GenericAlias, TracebackType
from typing import Any, Concatenate, Final, Generic, ParamSpec, TypeVar, get_args

from ._arguments import Seconds
from ._client import AsyncClient
from ._clock import now
from ._election import AsyncElection
from ._guards import enter_guard
from ._handover import Undo, collecting
from ._io.threads import run
from ._laziness import check_finished
from ._lease import AsyncHolding, Lease
from ._lock import AsyncLock
from ._operations import Check
from ._reader import AsyncReader
from ._resource import Resource
from ._results import Entry
from ._scan import Scan
from ._sender import Sender
from ._session import AsyncSession
from ._settings import Retries
from ._sharing import WeakGroup
from ._signals import is_from_signal
from ._snapshot import AsyncSnapshot
from ._stale import AsyncStaleReader
from ._stream import AsyncStream
from ._transaction import RERUNS, AsyncTransaction, Reruns, TransactionWrites
from ._watch import AsyncWatch, Event
from ._workspace import Workspace
from .errors import ClosedError, Error

P = ParamSpec("P")
T = TypeVar("T")
W = TypeVar("W")
C = TypeVar("C", bound="_Closing")

_EXIT_SECONDS = 3.0
_senders: WeakGroup[Sender] = WeakGroup()


@atexit.register
def _drain_all() -> None:
    """Lets a script acknowledge its outcomes without `close`. Its clients stay open for later handlers."""
    deadline = now() + _EXIT_SECONDS
    for sender in _senders:
        if not sender.is_closed:
            with suppress(Exception):
                run(sender.drain(deadline))


class _Core(AsyncClient):
    _IS_BLOCKING = True


class _Wrapper:
    _inner: Any

    def __init__(self, inner: Any) -> None:
        self._inner = inner

    def __repr__(self) -> str:
        return repr(self._inner)


def _like(twin: Callable[..., object], method: T, result: object) -> T:
    """Gives `method` the name, the parameters and the documentation of `twin`, and the type of its result."""
    functools.update_wrapper(method, twin, assigned=("__name__", "__doc__"), updated=())  # type: ignore[arg-type]
    signature = inspect.signature(twin).replace(return_annotation=result)
    method.__signature__ = signature  # type: ignore[attr-defined]
    del method.__wrapped__  # type: ignore[attr-defined]
    return method


def _blocking(twin: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]]) -> Callable[Concatenate[Any, P], T]:
    def method(self: _Wrapper, /, *arguments: P.args, **options: P.kwargs) -> T:
        return run(twin(self._inner, *arguments, **options))

    return _like(twin, method, _result_type(twin))


def _taking(
    twin: Callable[Concatenate[Any, P], None],
) -> Callable[[Callable[..., None]], Callable[Concatenate[Any, P], None]]:
    """Gives a constructor the parameters of `twin`."""
    return lambda method: _like(twin, method, None)


def _forwarded(twin: Any) -> Any:
    """Returns a property that reads the property `twin`, and has its documentation."""
    return property(lambda self: twin.fget(self._inner), doc=twin.__doc__)


def _result_type(function: Callable[..., object]) -> object:
    return inspect.signature(function).return_annotation


def _wrapping(
    twin: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]], wrap: Callable[[T], W]
) -> Callable[Concatenate[Any, P], W]:
    call = _blocking(twin)

    def method(self: _Wrapper, /, *arguments: P.args, **options: P.kwargs) -> W:
        undos: list[Undo] = []
        try:
            return wrap(collecting(undos).run(call, self, *arguments, **options))
        except BaseException:
            for undo in undos:
                undo()
            raise

    return _like(twin, method, _result_type(wrap) if inspect.isfunction(wrap) else wrap)


def _ending(twin: Callable[[Any], Coroutine[Any, Any, T]]) -> Callable[[Any], T]:
    def method(self: _Wrapper, /) -> T:
        try:
            return run(twin(self._inner))
        except BaseException as error:
            _abandon_if_interrupted(self._inner, error)
            raise

    return _like(twin, method, _result_type(twin))


def _abandon_if_interrupted(resource: Resource, error: BaseException) -> None:
    # The client's own errors leave all in order. The refusal of a second block must not end the first one.
    if not isinstance(error, (Error, RuntimeError)) or is_from_signal(error):
        resource._abandon()


def _iterating(twin: Callable[Concatenate[Any, P], Scan[T]]) -> Callable[Concatenate[Any, P], "Rows[T]"]:
    def method(self: _Wrapper, /, *arguments: P.args, **options: P.kwargs) -> Rows[T]:
        return Rows(twin(self._inner, *arguments, **options))

    return _like(twin, method, GenericAlias(Rows, get_args(_result_type(twin))))


class _Closing(_Wrapper):
    def __enter__(self: C) -> C:
        try:
            run(self._inner._enter())
        except BaseException as failure:
            _abandon_if_interrupted(self._inner, failure)
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        try:
            run(self._inner._leave(kind is not None))
        except BaseException as failure:
            _abandon_if_interrupted(self._inner, failure)
            raise


class Rows(_Closing, Iterator[T], Generic[T]):
    __doc__ = (Scan.__doc__ or "").replace("async for", "for")
    _inner: Scan[T]

    close = _blocking(Scan.close)

    def __next__(self) -> T:
        if (row := self._inner._take() or run(self._inner._fetch_and_take())) is None:
            raise StopIteration
        return row


class Stream(_Closing, Iterator[T], Generic[T]):
    """Items for `for`, until any thread calls `close`. Only after `UnavailableError` can a stream go on."""

    _inner: AsyncStream[T]

    close = _blocking(AsyncStream.close)

    def next(self, timeout: Seconds | None = None) -> T:
        """Returns the next item. Raises `TimeoutError` after `timeout`, which loses no item."""
        return run(self._inner.next(timeout))

    def __next__(self) -> T:
        with suppress(ClosedError):
            return self.next()
        raise StopIteration


class Watch(Stream[Event]):
    __doc__ = AsyncWatch.__doc__
    _inner: AsyncWatch

    cursor: Final[str | None] = _forwarded(AsyncWatch.cursor)


class _Holding(_Closing):
    _inner: AsyncHolding

    wait_lost = _blocking(AsyncHolding.wait_lost)
    is_held: Final[bool] = _forwarded(AsyncHolding.is_held)

    def ensure_held(self) -> None:
        """Raises `LostError` unless it is held."""
        self._inner.ensure_held()


class Session(_Holding):
    __doc__ = AsyncSession.__doc__
    _inner: AsyncSession

    renew = _blocking(AsyncSession.renew)
    close = _ending(AsyncSession.close)
    id: Final[str] = _forwarded(AsyncSession.id)
    ttl: Final[int] = _forwarded(AsyncSession.ttl)

    @property
    def _lease(self) -> Lease:
        return self._inner._lease


class Lock(_Holding):
    __doc__ = AsyncLock.__doc__
    _inner: AsyncLock

    def __init__(self, inner: AsyncLock) -> None:
        super().__init__(inner)
        # The acquisition has run in a copy of the caller's context.
        enter_guard(inner)

    renew = _blocking(AsyncLock.renew)
    release = _ending(AsyncLock.release)
    close = _ending(AsyncLock.close)
    key: Final[str] = _forwarded(AsyncLock.key)
    version: Final[str] = _forwarded(AsyncLock.version)
    fencing_token: Final[int] = _forwarded(AsyncLock.fencing_token)
    guard: Final[Check] = _forwarded(AsyncLock.guard)


def _optional_lock(inner: AsyncLock | None) -> Lock | None:
    return Lock(inner) if inner else None


class Election(_Wrapper):
    __doc__ = AsyncElection.__doc__

    campaign = _wrapping(AsyncElection.campaign, Lock)
    try_campaign = _wrapping(AsyncElection.try_campaign, _optional_lock)
    leader = _blocking(AsyncElection.leader)
    observe = _wrapping(AsyncElection.observe, Stream[Entry | None])


class Transaction(_Wrapper, TransactionWrites):
    __doc__ = AsyncTransaction.__doc__
    _inner: AsyncTransaction

    get = _blocking(AsyncTransaction.get)
    get_value = _blocking(AsyncTransaction.get_value)
    get_json = _blocking(AsyncTransaction.get_json)
    get_many = _blocking(AsyncTransaction.get_many)
    get_range = _blocking(AsyncTransaction.get_range)
    commit = _blocking(AsyncTransaction.commit)

    def _state(self) -> AbstractContextManager[Workspace]:
        return self._inner._state()

    def rollback(self) -> None:
        """Ends the transaction without a write. Dropping it instead prints an error if it has writes."""
        self._inner.rollback()


class _Reader(_Closing):
    get = _blocking(AsyncReader.get)
    stat = _blocking(AsyncReader.stat)
    get_value = _blocking(AsyncReader.get_value)
    get_json = _blocking(AsyncReader.get_json)
    get_many = _blocking(AsyncReader.get_many)
    keys = _iterating(AsyncReader.keys)
    entries = _iterating(AsyncReader.entries)
    key_page = _blocking(AsyncReader.key_page)
    folder_page = _blocking(AsyncReader.folder_page)
    page = _blocking(AsyncReader.page)
    count = _blocking(AsyncReader.count)


class Snapshot(_Reader):
    __doc__ = AsyncSnapshot.__doc__
    _inner: AsyncSnapshot

    watch = _wrapping(AsyncSnapshot.watch, Watch)
    close = _blocking(AsyncSnapshot.close)
    id: Final[str] = _forwarded(AsyncSnapshot.id)
    cursor: Final[str | None] = _forwarded(AsyncSnapshot.cursor)


class StaleReader(_Wrapper):
    __doc__ = AsyncStaleReader.__doc__

    get = _blocking(AsyncStaleReader.get)
    stat = _blocking(AsyncStaleReader.stat)
    get_value = _blocking(AsyncStaleReader.get_value)
    get_json = _blocking(AsyncStaleReader.get_json)
    get_many = _blocking(AsyncStaleReader.get_many)
    keys = _iterating(AsyncStaleReader.keys)
    entries = _iterating(AsyncStaleReader.entries)
    key_page = _blocking(AsyncStaleReader.key_page)
    folder_page = _blocking(AsyncStaleReader.folder_page)
    page = _blocking(AsyncStaleReader.page)
    count = _blocking(AsyncStaleReader.count)


class Client(_Reader):
    __doc__ = (AsyncClient.__doc__ or "").replace("for asyncio", "which threads can share")
    _inner: AsyncClient

    @_taking(AsyncClient.__init__)
    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(_Core(*arguments, **options))
        _senders.add(self._inner._sender)

    def __setstate__(self, attributes: dict[str, Any]) -> None:
        vars(self).update(attributes)
        _senders.add(self._inner._sender)

    put = _blocking(AsyncClient.put)
    put_json = _blocking(AsyncClient.put_json)
    put_many = _blocking(AsyncClient.put_many)
    delete = _blocking(AsyncClient.delete)
    delete_if_exists = _blocking(AsyncClient.delete_if_exists)
    add = _blocking(AsyncClient.add)
    set_if_greater = _blocking(AsyncClient.set_if_greater)
    append = _blocking(AsyncClient.append)
    set_ttl = _blocking(AsyncClient.set_ttl)
    persist = _blocking(AsyncClient.persist)
    delete_range = _blocking(AsyncClient.delete_range)
    commit = _blocking(AsyncClient.commit)
    outcome = _blocking(AsyncClient.outcome)
    abort = _blocking(AsyncClient.abort)
    snapshot = _wrapping(AsyncClient.snapshot, Snapshot)
    watch = _wrapping(AsyncClient.watch, Watch)
    watch_key = _wrapping(AsyncClient.watch_key, Watch)
    session = _wrapping(AsyncClient.session, Session)
    session_by_id = _wrapping(AsyncClient.session_by_id, Session)
    lock = _wrapping(AsyncClient.lock, Lock)
    try_lock = _wrapping(AsyncClient.try_lock, _optional_lock)
    is_ready = _blocking(AsyncClient.is_ready)
    limits = _blocking(AsyncClient.limits)
    cluster = _blocking(AsyncClient.cluster)
    close = _blocking(AsyncClient.close)

    def snapshot_by_id(self, id: str) -> Snapshot:
        """Returns a snapshot that another client has opened. It sends nothing."""
        return Snapshot(self._inner.snapshot_by_id(id))

    def stale(self, max_age: Seconds | None = None) -> StaleReader:
        return StaleReader(self._inner.stale(max_age))

    stale.__doc__ = AsyncClient.stale.__doc__

    def election(self, key: str) -> Election:
        """Returns the election that has the key `key`. It sends nothing."""
        return Election(self._inner.election(key))

    def begin(self) -> Transaction:
        """Begins a transaction that the caller commits. `transaction` commits by itself, and handles conflicts."""
        return Transaction(self._inner.begin())

    def transaction(
        self, function: Callable[[Transaction], T], *, retries: Retries | int = RERUNS, timeout: Seconds | None = None
    ) -> T:
        if inspect.iscoroutinefunction(function):
            raise TypeError("an async function needs an AsyncClient")
        reruns = Reruns(self._inner, retries, timeout)
        while True:
            transaction = Transaction(reruns.begin())
            try:
                result = function(transaction)
                check_finished(result, transaction)
            except Exception as error:
                if (delay := run(reruns.after_function(transaction._inner, error))) is None:
                    raise
            else:
                if (delay := run(reruns.commit(transaction._inner))) is None:
                    return result
            finally:
                transaction.rollback()
            time.sleep(delay)

    transaction.__doc__ = AsyncClient.transaction.__doc__
