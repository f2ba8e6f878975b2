"""The header `Trandb-Database`, by which a client stays with one database."""

import re

from ._attempts import Attempts
from ._endpoints import Endpoint
from ._http import Effect, Request, Response
from .errors import InvalidArgumentError

_ID = re.compile("[0-9a-f]{16}")


class Database:
    """The database of a client. `id` is `None` until a response names it, and `any` if the client accepts all."""

    def __init__(self, id: str | None) -> None:
        if id not in (None, "any") and not _ID.fullmatch(id or ""):
            raise InvalidArgumentError(f"database must be 'any' or the 16 hex digits of its id, not {id!r}")
        self._known = {"id": id} if id else {}

    @property
    def id(self) -> str | None:
        return self._known.get("id")

    def begin_attempt(self, endpoint: Endpoint, request: Request, attempts: Attempts) -> str | None:
        """Returns the header of the attempt, and records a write that goes to an unknown database."""
        if (origin := attempts.origin) and str(origin) != str(endpoint):
            return f"at [{origin.name}]:{origin.port}" if ":" in origin.name else f"at {origin.name}:{origin.port}"
        id = self.id
        attempts.unchecked = None if id or request.effect is Effect.READ else endpoint
        return None if id == "any" else id or "?"

    def note_response(self, response: Response, attempts: Attempts) -> None:
        id = response.headers.get("trandb-database")
        # `setdefault` is atomic, so the first id stays even in a race of threads.
        if id and _ID.fullmatch(id) and self._known.setdefault("id", id) == id:
            attempts.origin = attempts.unchecked = None
