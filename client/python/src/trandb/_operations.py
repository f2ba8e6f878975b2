"""The checks, reads and writes of a transaction."""

from base64 import b64encode
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal, NoReturn

from ._arguments import (
    HasId,
    Seconds,
    Value,
    check_flags,
    check_integer,
    check_key,
    check_version,
    is_key,
    to_bytes,
    to_hex_id,
    to_ttl,
)
from ._range import Range, to_fields, to_range
from ._results import Json, Page
from .errors import InvalidArgumentError


@dataclass(frozen=True, slots=True)
class Check:
    """A condition. In `tx.require` it sees the earlier writes of `tx`. In `db.commit` it precedes all writes."""

    _row: Json

    def __bool__(self) -> NoReturn:
        raise TypeError("a Check has no truth value, since the commit tests it: pass it to tx.require or db.commit")

    @staticmethod
    def version(key: str, version: str | None) -> "Check":
        """The key has this version. With `None` it has no value."""
        return Check({"key": check_key(key), "version": None if version is None else check_version(version)})

    @staticmethod
    def exists(key: str) -> "Check":
        """The key has a value."""
        return Check({"key": check_key(key), "exists": True})

    @staticmethod
    def absent(key: str) -> "Check":
        """The key has no value."""
        return Check({"key": check_key(key), "exists": False})

    @staticmethod
    def equals(key: str, value: Value) -> "Check":
        """The key has exactly this value."""
        return Check({"key": check_key(key), "value": b64encode(to_bytes(value)).decode()})

    @staticmethod
    def at_least(key: str, least: int) -> "Check":
        """The key has an integer of at least `least`. A key without a value counts as 0."""
        return Check({"key": check_key(key), "at_least": check_integer(least)})

    @staticmethod
    def at_most(key: str, most: int) -> "Check":
        """The key has an integer of at most `most`. A key without a value counts as 0."""
        return Check({"key": check_key(key), "at_most": check_integer(most)})

    @staticmethod
    def between(key: str, least: int, most: int) -> "Check":
        """Both `at_least` and `at_most` hold."""
        return Check(Check.at_least(key, least)._row | Check.at_most(key, most)._row)

    @staticmethod
    def empty(keys: Range | str) -> "Check":
        """The range has no key."""
        return Check.range_version(keys, None)

    @staticmethod
    def count_at_most(keys: Range | str, most: int) -> "Check":
        """The range has at most `most` keys."""
        return Check({**to_fields(to_range(keys)), "count_at_most": check_integer(most)})

    @staticmethod
    def range_version(keys: Range | str, version: str | None) -> "Check":
        """The range has this version, as a page has shown it."""
        return Check({**to_fields(to_range(keys)), "version": version})

    @staticmethod
    def unchanged(page: Page) -> "Check":
        """No key was created, changed or deleted in the range that the page covers."""
        return Check.range_version(page.range, page.version)

    @staticmethod
    def session(session: HasId | str) -> "Check":
        """The session is alive."""
        return Check({"session": to_hex_id(session)})


@dataclass(frozen=True, slots=True)
class Read:
    """A read of a range in a commit: all of its keys, or one page of `limit` keys."""

    keys: Range | str
    limit: int | None = None
    reverse: bool = False


@dataclass(frozen=True, slots=True)
class Write:
    """A write of a transaction. Each has the meaning of the client's method of the same name."""

    _op: Literal["put", "delete", "ttl", "persist", "add", "append", "max"]
    _target: str | Range
    _operand: bytes | int | None = None
    _ttl: int | None = None
    _session: str | None = None
    _keeps_ttl: bool = False

    @property
    def _replaces(self) -> bool:
        return self._op in ("put", "delete")

    @property
    def _is_expiry(self) -> bool:
        return self._op in ("ttl", "persist")

    @property
    def _replaces_expiry(self) -> bool:
        return self._is_expiry or (self._replaces and not self._keeps_ttl)

    @staticmethod
    def put(
        key: str,
        value: Value,
        *,
        ttl: Seconds | None = None,
        session: HasId | str | None = None,
        keep_ttl: bool = False,
    ) -> "Write":
        if not isinstance(keep_ttl, bool):
            raise TypeError(f"keep_ttl must be a bool, not {type(keep_ttl).__name__}")
        return Write("put", check_key(key), to_bytes(value), *_lifetime(ttl, session), keep_ttl)

    @staticmethod
    def delete(key: str) -> "Write":
        return Write("delete", check_key(key))

    @staticmethod
    def delete_range(keys: Range | str) -> "Write":
        """Deletes up to 10,000 keys at one moment. The range needs a prefix that is not empty, or a bound."""
        if to_range(keys) == Range():
            raise InvalidArgumentError("the deletion of a range needs a prefix that is not empty, or a bound")
        return Write("delete", to_range(keys))

    @staticmethod
    def add(key: str, amount: int = 1, *, ttl: Seconds | None = None, session: HasId | str | None = None) -> "Write":
        return Write("add", check_key(key), check_integer(amount), *_lifetime(ttl, session))

    @staticmethod
    def set_if_greater(
        key: str, number: int, *, ttl: Seconds | None = None, session: HasId | str | None = None
    ) -> "Write":
        return Write("max", check_key(key), check_integer(number), *_lifetime(ttl, session))

    @staticmethod
    def append(key: str, suffix: Value, *, ttl: Seconds | None = None, session: HasId | str | None = None) -> "Write":
        return Write("append", check_key(key), to_bytes(suffix), *_lifetime(ttl, session))

    @staticmethod
    def set_ttl(key: str, ttl: Seconds) -> "Write":
        """The commit fails with the code `key_not_found` if the key has no value."""
        return Write("ttl", check_key(key), None, to_ttl(ttl))

    @staticmethod
    def persist(key: str) -> "Write":
        """The commit fails with the code `key_not_found` if the key has no value."""
        return Write("persist", check_key(key))


def _lifetime(ttl: Seconds | None, session: HasId | str | None) -> tuple[int | None, str | None]:
    return None if ttl is None else to_ttl(ttl), None if session is None else to_hex_id(session)


def _write_row(write: Write) -> Json:
    target, operand = write._target, write._operand
    row: Json = {"op": write._op, "ttl": write._ttl, "session": write._session, "keep_ttl": write._keeps_ttl or None}
    row |= {"key": target} if isinstance(target, str) else to_fields(target)
    row |= {"value": b64encode(operand).decode()} if isinstance(operand, bytes) else {"number": operand}
    return {name: value for name, value in row.items() if value is not None}


def _read_row(read: str | Range | Read) -> Json:
    if isinstance(read, str):
        return {"key": check_key(read)}
    read = read if isinstance(read, Read) else Read(read)
    check_flags(reverse=read.reverse)
    options: Json = {} if read.limit is None else {"limit": read.limit}
    return to_fields(to_range(read.keys)) | options | ({"reverse": True} if read.reverse else {})


def refuse_zero_bounds(checks: Sequence[Check], writes: Sequence[Write]) -> None:
    """Refuses "at least 0" beside a subtraction, which is meant for the result but tests the old value."""
    rows = [check._row for check in checks]
    bounded = {row["key"] for row in rows if row.get("at_least") == 0}
    # A stricter check of the same key shows that the caller has the old value in mind.
    bounded -= {row.get("key") for row in rows if row.get("at_least", 0) > 0 or "version" in row or "value" in row}
    for write in writes if bounded else ():
        if write._op == "add" and write._target in bounded and isinstance(write._operand, int) and write._operand < 0:
            raise InvalidArgumentError(
                "the checks of commit see the data before its writes, so a bound of 0 lets the subtraction go below 0: "
                f"write Check.at_least({write._target!r}, {-write._operand}), or use tx.require in a transaction"
            )


def to_body(checks: Sequence[Check], reads: Sequence[str | Range | Read], writes: Sequence[Write]) -> Json:
    return {
        "checks": [check._row for check in checks],
        "reads": [_read_row(read) for read in reads],
        "writes": [_write_row(write) for write in writes],
    }


def home_key(body: Json) -> str:
    """Returns the key whose shard keeps the outcome of a transaction."""
    for row in (*body["writes"], *body["checks"], *body["reads"]):
        if "key" in row:
            return str(row["key"])
        if "session" in row:
            return f"\0session/{row['session']}"
    prefix = (*body["checks"], *body["reads"], *body["writes"])[0]["prefix"]
    return prefix if is_key(prefix) else "*"
