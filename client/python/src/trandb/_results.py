"""The results of calls, and their forms in JSON."""

from base64 import b64decode
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal, TypeAlias
from uuid import UUID

from ._json_values import from_json_value
from ._range import Range, from_fields

Json: TypeAlias = dict[str, Any]
Outcome: TypeAlias = Literal["committed", "not_committed", "in_progress"]


def fencing_token(version: str) -> int:
    """Returns the fencing token of a lock whose key has `version`."""
    epoch, sequence = version.removeprefix("e").split("-")
    return int(epoch, 16) << 64 | int(sequence, 16)


@dataclass(frozen=True, slots=True, kw_only=True)
class Entry:
    """A key with its value."""

    key: str
    value: bytes
    version: str
    ttl: int | None = field(default=None, compare=False)
    """The seconds until the key expires. Only `get` and ranges report them."""

    @property
    def text(self) -> str:
        """The value, decoded as UTF-8."""
        return self.value.decode()

    def json(self) -> Any:
        """Returns the value, parsed as JSON. Raises `ValueError` for invalid JSON, such as `NaN`."""
        return from_json_value(self.value)


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyInfo:
    """A key without its value."""

    key: str
    version: str
    size: int
    ttl: int | None = field(default=None, compare=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyPage:
    """Consecutive keys of a range."""

    keys: Sequence[KeyInfo]
    next: str | None
    """The last key of the page, if more may follow."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FolderPage:
    """Consecutive keys and folders below a prefix."""

    keys: Sequence[KeyInfo]
    folders: Sequence[str]
    """The prefixes of the other keys, each up to its first delimiter."""
    next: str | None
    """The `after` of the next page, if more may follow."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Page:
    """Consecutive keys of a range with their values, at one moment."""

    entries: Sequence[Entry]
    next: str | None
    """The last key of the page, if more may follow."""
    range: Range
    """The part of the range that the page covers."""
    version: str | None
    """The version of that part, or `None` if it is empty."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Committed:
    """A committed transaction."""

    id: UUID | None = None
    """`None` if the transaction needed no id."""
    versions: Mapping[str, str] = field(default_factory=dict)
    """The version of each key with a new value."""
    reads: Mapping[str, Entry | None] = field(default_factory=dict)
    """The keys that were read, before the writes."""
    pages: Sequence[Page] = ()
    """The ranges that were read, in their order."""
    results: Mapping[str, bytes] = field(default_factory=dict)
    """The new value of each updated key."""
    deleted: Sequence[int] = ()
    """The number of keys that each deleted range had."""
    results_omitted: bool = False
    """Whether the four fields above are empty because the first response was lost, and the server kept no copy."""


def parse_value(row: Json) -> bytes | None:
    if row.get("text") is not None:
        return str(row["text"]).encode()
    return None if row.get("value") is None else b64decode(row["value"], validate=True)


def parse_entry(row: Json) -> Entry:
    return Entry(key=row["key"], value=parse_value(row) or b"", version=row["version"], ttl=row.get("ttl"))


def parse_optional_entry(row: Json) -> Entry | None:
    return None if row.get("version") is None else parse_entry(row)


def parse_key_page(body: Json) -> KeyPage:
    keys = [
        KeyInfo(key=row["key"], version=row["version"], size=row["size"], ttl=row.get("ttl")) for row in body["keys"]
    ]
    return KeyPage(keys=keys, next=body["next"])


def parse_folder_page(body: Json) -> FolderPage:
    return FolderPage(keys=parse_key_page(body).keys, folders=body.get("folders", []), next=body["next"])


def parse_page(body: Json) -> Page:
    covered = body["range"]
    return Page(
        entries=[parse_entry(row) for row in body["values"]],
        next=body["next"],
        range=from_fields(covered),
        version=covered["version"],
    )


def parse_committed(body: Json, id: UUID | None, read_count: int) -> Committed:
    reads, is_omitted = body.get("reads") or (), body.get("results_omitted", False)
    # An older server drops the reads of a repeated transaction without saying so.
    is_omitted = is_omitted or bool(read_count and body.get("reads") is None)
    if body["outcome"] != "committed" or not (is_omitted or len(reads) == read_count):
        raise ValueError("it belongs to another transaction")
    return Committed(
        id=id,
        versions=body["versions"],
        reads={row["key"]: parse_optional_entry(row) for row in reads if "key" in row},
        pages=[parse_page(row) for row in reads if "key" not in row],
        results={row["key"]: parse_value(row) or b"" for row in body.get("results", ())},
        deleted=body.get("deleted", ()),
        results_omitted=is_omitted,
    )


def parse_outcome(body: Json) -> Outcome:
    outcome: Outcome = body["outcome"]
    if outcome not in ("committed", "not_committed", "in_progress"):
        raise ValueError("it has no outcome")
    return outcome
