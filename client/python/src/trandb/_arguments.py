"""Checks and conversions of the caller's arguments."""

import inspect
import json
import math
import re
import warnings
from datetime import timedelta
from enum import Enum
from typing import Protocol, TypeAlias
from uuid import UUID

from .errors import InvalidArgumentError

KEY_BYTES_MAX = 1024
VALUE_BYTES_MAX = 4 * 1024 * 1024
RANGE_KEYS_MAX = 10_000
INTEGERS = range(-(2**63), 2**63)
_TTL_SECONDS_MAX = 2**32 - 1
_VERSION = re.compile(r"[\w-]+", re.ASCII)
_JSON = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"))


class Unset(Enum):
    """The default of an option for which `None` would be ambiguous."""

    UNSET = "unset"

    def __repr__(self) -> str:
        return "<unset>"


UNSET = Unset.UNSET


class HasId(Protocol):
    """A session of either client."""

    @property
    def id(self) -> str: ...


Value: TypeAlias = str | bytes | bytearray | memoryview
"""A value to write. Text is stored as UTF-8."""
Seconds: TypeAlias = float | timedelta


def warn(message: str) -> None:
    """Warns at the line that has called into this package."""
    frame, level = inspect.currentframe(), 1
    while frame and frame.f_back and frame.f_globals.get("__name__", "").startswith("trandb."):
        frame, level = frame.f_back, level + 1
    warnings.warn(message, stacklevel=level)


def _encode(text: str, name: str) -> bytes:
    if not isinstance(text, str):
        raise TypeError(f"{name} must be a str, not {type(text).__name__}")
    try:
        return text.encode()
    except UnicodeEncodeError:
        raise InvalidArgumentError(f"{name} must be valid Unicode, without lone surrogates") from None


def check_prefix(prefix: str, name: str = "a prefix") -> str:
    size = len(_encode(prefix, name))
    if size > KEY_BYTES_MAX:
        raise InvalidArgumentError(f"{name} has at most {KEY_BYTES_MAX} bytes, not {size}")
    # A subclass, such as an enum, may print as another text than it holds.
    return str.__str__(prefix)


def is_key(prefix: str) -> bool:
    return prefix not in ("", ".", "..")


def check_key(key: str) -> str:
    if not is_key(key := check_prefix(key, "a key")):
        raise InvalidArgumentError(f"{key!r} is no key: a key is not empty, '.' or '..'")
    return key


def to_bytes(value: Value) -> bytes:
    if not isinstance(value, Value):
        raise TypeError(f"a value must be str or bytes, not {type(value).__name__}")
    data = _encode(value, "a value") if isinstance(value, str) else bytes(value)
    if len(data) > VALUE_BYTES_MAX:
        raise InvalidArgumentError(f"a value has at most {VALUE_BYTES_MAX} bytes, not {len(data)}")
    return data


def to_json(value: object) -> bytes:
    try:
        return _JSON.encode(value).encode()
    except ValueError as error:
        raise InvalidArgumentError(f"the value has no form in JSON: {error}") from None


def check_flags(**flags: object) -> None:
    """Refuses a value such as "false", which would count as true."""
    for name, flag in flags.items():
        if flag not in (True, False, None):
            raise TypeError(f"{name} must be a bool, not {type(flag).__name__}")


def check_integer(number: int) -> int:
    if not isinstance(number, int):
        raise TypeError(f"a number must be an int, not {type(number).__name__}")
    if int(number) not in INTEGERS:
        raise InvalidArgumentError("a number must fit into 64 bits with a sign")
    return int(number)


def to_seconds(time: Seconds) -> float:
    if time is True:
        raise TypeError("a time must be seconds or a timedelta, not True")
    seconds = time.total_seconds() if isinstance(time, timedelta) else time
    if math.isnan(seconds):
        raise InvalidArgumentError("a time must be a number")
    return seconds


def to_limit(time: Seconds | None) -> float:
    """Returns the seconds of a wait. `None` has no limit."""
    return math.inf if time is None else to_seconds(time)


def to_ttl(time: Seconds) -> int:
    """Rounds up to whole seconds, with a warning."""
    seconds = to_seconds(time)
    if not 0 < seconds <= _TTL_SECONDS_MAX:
        raise InvalidArgumentError(f"a time to live is above 0 and at most {_TTL_SECONDS_MAX} seconds, not {seconds}")
    if seconds % 1:
        # The text is constant, so that a line warns once.
        warn("a time to live has whole seconds, so this one is rounded up: pass math.ceil(seconds)")
    return math.ceil(seconds)


def check_version(version: str) -> str:
    if not _VERSION.fullmatch(version):
        raise InvalidArgumentError(f"{version!r} is no version")
    return version


def to_hex_id(owner: HasId | str) -> str:
    """Returns the id of a session or a snapshot."""
    id = owner if isinstance(owner, str) else owner.id
    if not re.fullmatch("[0-9a-f]{32}", id):
        raise InvalidArgumentError(f"{id!r} is no id of a session or a snapshot")
    return id


def to_uuid(id: UUID | str) -> UUID:
    try:
        return UUID(str(id))
    except ValueError:
        raise InvalidArgumentError(f"the id of a write must be a UUID, not {id!r}") from None
