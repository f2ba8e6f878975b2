"""The header `Trandb-Database`, by which a client stays with one database."""

import re

from ._http import Failure, Request, Response
from .errors import InvalidArgumentError

_ID = re.compile("[0-9a-f]{16}")
_DETAIL = "This server has another database than the client has used. Correct the endpoints, and create a new client."
_REFUSAL = {"status": 421, "code": "wrong_database", "detail": _DETAIL, "outcome": "not_committed", "retryable": False}


class Database:
    """The database of a client. `id` is `None` until a response names it, and `any` if the client accepts all."""

    def __init__(self, id: str | None) -> None:
        if id not in (None, "any") and not _ID.fullmatch(id or ""):
            raise InvalidArgumentError(f"database must be 'any' or the 16 hex digits of its id, not {id!r}")
        self._known = {"id": id} if id else {}
        self.was_asked = False
        """Whether the read before a first write has succeeded. A proxy may have dropped its header."""

    @property
    def id(self) -> str | None:
        return self._known.get("id")

    @property
    def header(self) -> str | None:
        id = self.id
        return None if id == "any" else id or "?"

    @property
    def must_be_asked(self) -> bool:
        """Whether a read must precede a write. Without the id, two copies of the write could reach two databases."""
        return not (self._known or self.was_asked)

    async def check_response(self, request: Request, response: Response) -> None:
        """Keeps the first id. Refuses a read of another database, since a concurrent call may have learned the id."""
        id = response.headers.get("trandb-database", "")
        # `setdefault` is atomic, so the first id stays even in a race of threads.
        if id and _ID.fullmatch(id) and self._known.setdefault("id", id) not in (id, "any") and not request.may_write:
            if response.stream:
                await response.stream.close()
            raise Failure.of_problem(dict(_REFUSAL))
