"""Requests, responses, and the meaning of a failed attempt. Nothing here does I/O.

An error is TranDB's if it is a problem with the response's status, a code and an outcome. A success is TranDB's if it
has the form that its request expects. Any other response proves nothing, and counts against its endpoint.
"""

import json
import math
import re
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Protocol, TypeVar
from urllib.parse import quote, unquote, urlencode
from uuid import UUID

from . import errors
from ._arguments import check_key, check_version, to_json
from ._endpoints import Endpoint
from ._results import Json
from ._signals import is_from_signal
from ._version import __version__

T = TypeVar("T")

CLIENT_HEADERS = {"User-Agent": f"trandb-python/{__version__}", "Accept-Encoding": "identity"}
JSON_HEADERS = {"Content-Type": "application/json"}
RESPONSE_BYTES_MAX = 96 * 1024 * 1024
"""The largest body or event: all values of a transaction, fully escaped."""
_RETRY_AFTER_MAX = 5.0
_NAMED_CHECKS_MAX = 3
# The statuses of a proxy whose backend is down or overloaded.
_TRANSIENT_STATUSES = (408, 429, 502, 503, 504)


class Effect(Enum):
    READ = auto()
    """Changes no key."""
    REPEATABLE = auto()
    """A write whose second copy changes nothing."""
    WRITE = auto()
    """A write that could happen twice."""


@dataclass(slots=True)
class Request:
    method: str
    target: str
    body: bytes = b""
    headers: Mapping[str, str] = field(default_factory=dict)
    effect: Effect = Effect.READ
    key: str = ""
    """The key or prefix whose shard's leader should get the request."""
    is_urgent: bool = False
    """Whether it is sent at once, even if the client is closed or all connections are in use."""
    is_auxiliary: bool = False
    """Whether it is an acknowledgement or a probe, which no call has asked for."""
    is_hedged: bool = True
    """It is false if each copy would take resources of its own, as when it opens a session."""
    opens_session: bool = False
    is_stream: bool = False
    is_stale: bool = False
    needs_exact_path: bool = False
    """Whether a proxy that decodes `%2F` would falsify it without an error."""
    attempt_timeout: float = math.inf
    """The time after which an attempt ends, even while bytes arrive."""
    deadline: float = math.inf

    @property
    def may_write(self) -> bool:
        return self.effect is not Effect.READ or self.opens_session


class Body(Protocol):
    """The body of a response that is a stream."""

    async def read(self, deadline: float) -> bytes:
        """Returns no bytes at the end. A `TimeoutError` or a cancellation loses nothing."""

    async def close(self) -> None:
        """Also ends a `read` that is under way."""


@dataclass(slots=True)
class Response:
    status: int
    headers: Mapping[str, str]
    body: bytes
    sent_at: float
    """The last known time before its request was sent."""
    stream: Body | None = None
    is_unframed: bool = False
    """Whether only the end of the connection has ended the body. A cut looks the same, even behind a proxy's TLS."""

    @property
    def may_be_cut(self) -> bool:
        """TranDB sends each body with a type. A body without a type comes from a stub, and counts as whole."""
        return self.is_unframed and "content-type" in self.headers

    def expect(self, *statuses: int) -> None:
        if self.status not in statuses:
            raise self.failure()
        if self.body and self.headers.get("content-encoding", "identity") != "identity":
            raise Failure("a proxy has compressed the response unasked", is_open=True, is_transient=False)

    def json(self) -> Json:
        self.expect(200)
        try:
            return dict(json.loads(self.body))
        except ValueError as error:
            if self.may_be_cut and not is_from_signal(error):
                raise Failure("the response was cut off", is_open=True, is_transient=True) from error
            raise

    def version(self) -> str:
        # A proxy that compresses weakens the tag.
        return check_version(self.headers["etag"].removeprefix("W/").strip('"'))

    def ttl(self) -> int | None:
        return int(self.headers["ttl"]) if "ttl" in self.headers else None

    def has_code(self, code: str) -> bool:
        return self.status >= 400 and (self._problem() or {}).get("code") == code

    def failure(self) -> "Failure":
        header = self.headers.get("retry-after", "")
        retry_after = float(header) if header.isdecimal() else 0.0
        if problem := self._problem():
            if problem["code"] == "route_not_found":
                problem["detail"] = "the server is too old, or a proxy has changed the path, as by decoding %2F"
            return Failure.of_problem(problem, retry_after)
        message = f"the response {self.status} is not from TranDB, but perhaps from a proxy"
        return Failure(message, is_open=True, is_transient=self.status in _TRANSIENT_STATUSES, retry_after=retry_after)

    def _problem(self) -> Json | None:
        if not self.headers.get("content-type", "").lower().startswith("application/problem+json"):
            return None
        try:
            problem = dict(json.loads(self.body))
        except (TypeError, ValueError):
            return None
        is_complete = isinstance(problem.get("code"), str) and problem.get("outcome") in ("not_committed", "unknown")
        return problem if is_complete and problem.get("status") == self.status else None


class Failure(Exception):
    """A failed attempt."""

    def __init__(
        self,
        message: str,
        *,
        is_open: bool,
        is_transient: bool,
        is_untrusted: bool = False,
        retry_after: float = 0,
        problem: Json | None = None,
    ) -> None:
        super().__init__(message if message.isprintable() else repr(message)[1:-1])
        self.is_open = is_open
        """Whether the request may have taken effect, or may yet."""
        self.is_transient = is_transient
        self.is_untrusted = is_untrusted
        """Whether TLS has refused a certificate."""
        self.problem = problem or {}
        self.is_wrong_database = self.problem.get("code") == "wrong_database"
        self.is_unfit = is_untrusted or self.is_wrong_database or not (problem or is_transient)
        """Whether only another endpoint may do better, as after a response that is not TranDB's."""
        self.retry_after = min(retry_after, _RETRY_AFTER_MAX)

    @staticmethod
    def of_problem(problem: Json, retry_after: float = 0) -> "Failure":
        return Failure(
            f"{problem['status']} {problem['code']}: {problem.get('detail', '')}".rstrip(".")
            + _name_failed_checks(problem),
            is_open=problem["outcome"] != "not_committed",
            is_transient=bool(problem.get("retryable")),
            retry_after=problem.get("retry_after_ms", 1000 * retry_after) / 1000,
            problem=problem,
        )

    @property
    def is_conflict(self) -> bool:
        return self.problem.get("code") in ("conflict", "precondition_failed")

    @property
    def is_final(self) -> bool:
        """Whether it is an answer of TranDB that no further attempt would change."""
        return bool(self.problem) and not (self.is_transient or self.is_unfit)

    @property
    def blames_endpoint(self) -> bool:
        """Whether the client drops its connections to the endpoint. A new one may reach another node."""
        return self.problem.get("code") in (None, "not_ready", "shard_unavailable", "outcome_unknown", "wrong_database")

    @property
    def fails_over(self) -> bool:
        """Whether the next endpoint is tried at once. New handshakes would only add to the load of a busy node."""
        return self.blames_endpoint or self.problem.get("code") == "overloaded"

    def name_subject(self, request: Request) -> None:
        """Adds the key or the prefix that the server's refusal concerns. The server names at most its place."""
        if self.problem and not self.problem.get("failed") and (subject := _find_subject(request, self.problem)):
            self.args = (f"{self} ({subject})",)

    def to_error(self, remark: str = "", id: UUID | None = None) -> errors.Error:
        """Returns the error of a call that has changed nothing."""
        error = self._error_type()(f"{self}{remark}", problem=self.problem, id=id)
        error.__cause__ = self.__cause__
        return error

    def _error_type(self) -> type[errors.Error]:
        status, reason = self.problem.get("status"), self.problem.get("reason")
        if self.is_transient:
            return errors.UnavailableError
        if self.is_untrusted:
            return errors.CertificateError
        if self.is_wrong_database:
            return errors.WrongDatabaseError
        if self.problem.get("code") == "lock_lost":
            return errors.LostError
        if self.is_conflict and reason != "session_required":
            return errors.SessionEndedError if reason == "session_ended" else errors.ConflictError
        if status == 410:
            is_snapshot = reason in ("snapshot_ended", "snapshot_lost")
            return errors.SnapshotGoneError if is_snapshot else errors.CursorExpiredError
        if status in (401, 403):
            return errors.AccessError
        return errors.RefusedError if status else errors.InvalidResponseError


def _name_failed_checks(problem: Json) -> str:
    """Returns a remark with the keys and prefixes of the failed checks, or no text if the problem has none."""
    rows = problem.get("failed") or ()
    subjects = (f"{kind} {row[kind]!r}" for row in rows for kind in ("key", "prefix") if row.get(kind) is not None)
    names = list(dict.fromkeys(subjects))
    more = f" and {len(names) - _NAMED_CHECKS_MAX} more" if len(names) > _NAMED_CHECKS_MAX else ""
    return f" ({', '.join(names[:_NAMED_CHECKS_MAX])}{more})" if names else ""


def _find_subject(request: Request, problem: Json) -> str | None:
    if path := re.match("/keys/([^/?]+)", request.target):
        return f"key {unquote(path[1])!r}"
    if query := re.search("[?&](key|prefix)=([^&]+)", request.target):
        return f"{query[1]} {unquote(query[2])!r}"
    if place := re.match(r"(checks|reads|writes)\[(\d+)]", str(problem.get("at"))):
        with suppress(LookupError, ValueError):
            row = json.loads(request.body)[place[1]][int(place[2])]
            return next((f"{kind} {row[kind]!r}" for kind in ("key", "prefix") if kind in row), None)
    return None


def timed_out(endpoint: Endpoint, seconds: float, received: int = 0) -> Failure:
    what = f"only {received} bytes of the response" if received else "no response"
    return Failure(f"{endpoint}: {what} within {seconds:.3g} s", is_open=True, is_transient=True)


def too_large() -> Failure:
    return Failure("the response is larger than any of TranDB", is_open=True, is_transient=False)


def is_event_stream(request: Request, status: int, headers: Mapping[str, str]) -> bool:
    return request.is_stream and status == 200 and headers.get("content-type", "").startswith("text/event-stream")


def interpret(parse: Callable[[], T]) -> T:
    """Runs `parse`, and turns its errors into the failure of an attempt."""
    try:
        return parse()
    except (AttributeError, LookupError, TypeError, ValueError) as error:
        if is_from_signal(error):
            raise
        message = f"the response is not valid for this request ({type(error).__name__}: {error})"
        raise Failure(message, is_open=True, is_transient=False) from error


def key_path(key: str) -> str:
    return "/keys/" + quote(check_key(key), safe="")


def with_query(path: str, parameters: Iterable[tuple[str, object]]) -> str:
    """Appends the parameters that are neither `None` nor `False`."""
    given = [(name, "true" if value is True else value) for name, value in parameters if value is not None]
    query = urlencode([(name, value) for name, value in given if value is not False], quote_via=quote)
    return f"{path}?{query}" if query else path


def post_json(target: str, body: Json, key: str = "", *, is_hedged: bool = True) -> Request:
    return Request("POST", target, to_json(body), JSON_HEADERS, key=key, is_hedged=is_hedged)
