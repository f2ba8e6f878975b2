"""The client of TranDB: `Client` blocks, and `AsyncClient` is for asyncio."""

from ._blocking import Client, Election, Lock, Session, Snapshot, StaleReader, Stream, Transaction, Watch
from ._client import AsyncClient
from ._election import AsyncElection
from ._job_layout import DeadLetter
from ._lock import AsyncLock
from ._operations import Check, Read, Write
from ._periodic import every
from ._queue import AsyncQueue, Queue
from ._range import Range
from ._rate_limit import Admission, AsyncRateLimit, RateLimit
from ._results import Committed, Entry, FolderPage, KeyInfo, KeyPage, Outcome, Page, fencing_token
from ._session import AsyncSession
from ._settings import Retries
from ._snapshot import AsyncSnapshot
from ._stale import AsyncStaleReader, Stale
from ._stream import AsyncStream
from ._transaction import AsyncTransaction
from ._tuple_keys import key, parse_key
from ._version import __version__
from ._watch import AsyncWatch, Change, Event
from ._worker import AsyncWorker, Worker
from .errors import (
    AccessError,
    CertificateError,
    ClosedError,
    ConflictError,
    CursorExpiredError,
    Error,
    FailedCheck,
    InvalidArgumentError,
    InvalidResponseError,
    LostError,
    NotAcquiredError,
    RefusedError,
    SessionEndedError,
    SnapshotGoneError,
    UnavailableError,
    UnknownOutcomeError,
    UnmetConditionError,
    ValueOmittedError,
    WrongDatabaseError,
)

__all__ = [
    "AccessError",
    "Admission",
    "AsyncClient",
    "AsyncElection",
    "AsyncLock",
    "AsyncQueue",
    "AsyncRateLimit",
    "AsyncSession",
    "AsyncSnapshot",
    "AsyncStaleReader",
    "AsyncStream",
    "AsyncTransaction",
    "AsyncWatch",
    "AsyncWorker",
    "CertificateError",
    "Change",
    "Check",
    "Client",
    "ClosedError",
    "Committed",
    "ConflictError",
    "CursorExpiredError",
    "DeadLetter",
    "Election",
    "Entry",
    "Error",
    "Event",
    "FailedCheck",
    "FolderPage",
    "InvalidArgumentError",
    "InvalidResponseError",
    "KeyInfo",
    "KeyPage",
    "Lock",
    "LostError",
    "NotAcquiredError",
    "Outcome",
    "Page",
    "Queue",
    "Range",
    "RateLimit",
    "Read",
    "RefusedError",
    "Retries",
    "Session",
    "SessionEndedError",
    "Snapshot",
    "SnapshotGoneError",
    "Stale",
    "StaleReader",
    "Stream",
    "Transaction",
    "UnavailableError",
    "UnknownOutcomeError",
    "UnmetConditionError",
    "ValueOmittedError",
    "Watch",
    "Worker",
    "Write",
    "WrongDatabaseError",
    "__version__",
    "every",
    "fencing_token",
    "key",
    "parse_key",
]
