"""The record of a call's attempts: when it may send another copy, and what its failure means for a write."""

import math
from dataclasses import dataclass
from uuid import UUID

from ._clock import now
from ._http import Effect, Failure, Response
from .errors import Error, UnknownOutcomeError

# The server keeps an outcome for ten minutes. After that a copy would run again, and an abort would deny a commit.
# These ages count from the first copy of a write.
RETRY_AGE_MAX = 280.0
COPY_AGE_MAX = 300.0
_OUTCOME_AGE_MAX = 540.0
# A proxy waits at least this long for a node before it sends a copy to another one.
_PROXY_TIMEOUT_MIN = 1.0


@dataclass(slots=True)
class Attempts:
    age_max: float = math.inf
    """The age after which no copy is sent."""
    first_sent_at: float = math.inf
    """The beginning of the first attempt that may have reached a server."""
    open: Failure | None = None
    """The latest failure whose copy may have taken effect, or may yet."""
    telling: Failure | None = None
    """The latest transient failure with a cause: a server's answer, or else a refused certificate."""
    count: int = 0
    receipt: str | None = None
    """The receipt of the latest response."""
    was_slow: bool = False
    """Whether a response took so long that a proxy may have left a copy at another node."""
    may_be_repeat: bool = False
    """Whether the id is the caller's, so that an earlier call may have used it."""
    outage: Failure | None = None
    """The latest transient failure."""
    wrong_database: Failure | None = None
    """The latest refusal by another database."""

    @property
    def may_arrive_again(self) -> bool:
        return self.was_slow or self.open is not None

    def note_response(self, response: Response) -> None:
        self.receipt = response.headers.get("trandb-receipt")
        self.was_slow |= now() - response.sent_at >= _PROXY_TIMEOUT_MIN

    def note_failure(self, failure: Failure, sent_at: float) -> None:
        if failure.is_open or failure.problem:
            self.first_sent_at = min(self.first_sent_at, sent_at)
        if failure.is_open:
            self.open = failure
        if failure.is_wrong_database:
            self.wrong_database = failure
        elif failure.is_transient:
            self.outage = failure
        has_cause = failure.problem or (failure.is_untrusted and not (self.telling and self.telling.problem))
        if has_cause and failure.is_transient:
            self.telling = failure

    def explain(self, last: Failure) -> Failure:
        """Returns the failure to report. A dead node at the end must not hide the answer of a live one."""
        if last.is_wrong_database and last.is_transient:
            last = self.outage or last
        if self.telling is None or self.telling is last or not last.is_transient:
            return last
        both = Failure(f"{self.telling}; then {last}", is_open=last.is_open, is_transient=True)
        both.problem, both.__cause__ = self.telling.problem, last.__cause__
        return both

    def limit(self, deadline: float) -> float:
        """Returns the time after which no attempt runs."""
        return min(deadline, self.first_sent_at + self.age_max)

    def check_outcome_kept(self, id: UUID) -> None:
        """Raises `UnknownOutcomeError` if the server may have dropped the outcome."""
        if now() > self.first_sent_at + _OUTCOME_AGE_MAX:
            raise self.unknown(id, "the server may have dropped it by now, so read the key before a retry")

    def unknown(self, id: UUID | None, advice: str) -> Error:
        assert self.open
        message = f"{self.open}{self.describe(self.open)}; the outcome of the write is unknown: {advice}"
        error = UnknownOutcomeError(message, problem=self.open.problem, id=id)
        error.__cause__ = self.open.__cause__
        return error

    def failed(self, last: Failure, effect: Effect, id: UUID | None) -> Error:
        """Returns the error of a call that has changed nothing."""
        if effect is Effect.READ:
            advice = "; the call may be retried" if last.is_transient else ""
        elif self.may_be_repeat and not last.is_conflict:
            advice = "; this call wrote nothing, but an earlier one under its id may have: "
            advice += "retry under the same id" if last.is_transient else "outcome(id) tells"
        else:
            advice = "; the write did not happen" + (" and may be retried" if last.is_transient else "")
        last = self.explain(last)
        return last.to_error(f"{self.describe(last)}{advice}", id)

    def describe(self, reported: Failure) -> str:
        """Returns a remark on the attempts other than `reported`."""
        refusal = None if reported.is_wrong_database else self.wrong_database
        remark = f"; another attempt got {refusal}" if refusal else ""
        return remark + (f" (after {self.count} attempts)" if self.count > 1 else "")
