"""The exceptions. The type of an exception says what became of the write."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, ClassVar, Literal
from uuid import UUID


class Error(Exception):
    """The base of all exceptions of this package. Only after `UnknownOutcomeError` may the write have happened."""

    outcome: ClassVar[Literal["not_committed", "unknown"]] = "not_committed"
    retryable: ClassVar[bool] = False
    """Whether the same call is safe to repeat, and may succeed later."""

    def __init__(self, message: str, *, problem: Mapping[str, Any] | None = None, id: UUID | None = None) -> None:
        super().__init__(message)
        self.problem: Mapping[str, Any] = problem or {}
        """The server's description of the error. It is empty without one."""
        self.id = id
        """The id of the write, if it had one."""

    @property
    def code(self) -> str | None:
        """The server's stable error code, such as `memory_full`."""
        return self.problem.get("code")

    @property
    def reason(self) -> str | None:
        """The finer cause of a code that has several, such as `session_full`."""
        return self.problem.get("reason")

    @property
    def status(self) -> int | None:
        """The HTTP status of the server's error."""
        return self.problem.get("status")


class UnknownOutcomeError(Error):
    """The write may have happened, or may happen yet. `Client.abort(error.id)` settles that within nine minutes."""

    outcome = "unknown"


class UnavailableError(Error):
    """No server could serve the call in time. Nothing has happened, and the call may be repeated."""

    retryable = True


class CertificateError(UnavailableError):
    """At every endpoint TLS has refused the server's certificate, or the client's. Correct the certificates."""

    retryable = False


class NotAcquiredError(Error):
    """The caller has not got the lock or the leadership within its wait."""

    retryable = True


@dataclass(frozen=True, slots=True, kw_only=True)
class FailedCheck:
    """A check that did not hold."""

    at: str | None = None
    """Its place, such as `checks[1]`. A transaction that checks only versions has none."""
    key: str | None = None
    prefix: str | None = None
    expected: str | None = None
    actual: str | None = None
    count: int | None = None
    session: str | None = None


class ConflictError(Error):
    """A check has failed, so nothing was written. Read again, and decide again."""

    @property
    def failed(self) -> list[FailedCheck]:
        """The failed checks of a transaction. The server may stop at the first, and a repeated response has none."""
        rows = self.problem.get("failed") or ()
        return [FailedCheck(**{name: row.get(name) for name in FailedCheck.__dataclass_fields__}) for row in rows]

    @property
    def current_version(self) -> str | None:
        """The version that a write of one key has found, if the server names one."""
        return self.problem.get("current_version")


class UnmetConditionError(ConflictError):
    """A transaction has failed by its conditions while its reads were current. It is not run again."""


class SessionEndedError(UnmetConditionError):
    """The session has ended. Open a new one, and write its keys again."""


class LostError(Error):
    """A lock, a leadership or a session may have ended while it was in use. A write that raises it did not happen."""


class RefusedError(Error):
    """The server has refused the request. `code` says why."""


class AccessError(RefusedError):
    """The token or the certificate is missing, invalid, or lacks the right."""


class WrongDatabaseError(RefusedError):
    """No endpoint has the client's database: its data was lost, or the endpoints belong to another database."""


class CursorExpiredError(RefusedError):
    """The server has dropped changes that the watch needs. Begin a new watch with `initial=True`."""


class SnapshotGoneError(RefusedError):
    """A snapshot, or that of a loop, has ended or lost its old values. Read again from the start."""


class ValueOmittedError(Error):
    """A watch has left out a value of more than 64 KiB. Read the key instead."""


class InvalidResponseError(Error):
    """The response is not one of TranDB. Check the endpoint, and any proxy before it."""


class InvalidArgumentError(Error, ValueError):
    """An argument, a setting or the place of a call is invalid. Nothing was sent."""


class ClosedError(Error):
    """The client, the watch, the transaction, the lock or the session has already ended."""
