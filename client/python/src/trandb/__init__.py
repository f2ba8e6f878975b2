"""The client of TranDB: `Client` blocks, and `AsyncClient` is for asyncio."""

from ._blocking import Client, Election, Lock, Session, Snapshot, StaleReader, Stream, Transaction, Watch
from ._client import AsyncClient
from ._election import AsyncElection
from ._lock import AsyncLock
from ._operations import Check, Read, Write
from ._range import Range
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
)

__all__ = [
    "AccessError",
    "AsyncClient",
    "AsyncElection",
    "AsyncLock",
    "AsyncSession",
    "AsyncSnapshot",
    "AsyncStaleReader",
    "AsyncStream",
    "AsyncTransaction",
    "AsyncWatch",
    "CertificateError",
    "Change",
    "Check",
    "Client",
    "ClosedError",
    "Committed",
    "ConflictError",
    "CursorExpiredError",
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
    "Range",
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
    "Watch",
    "Write",
    "__version__",
    "fencing_token",
    "key",
    "parse_key",
]
