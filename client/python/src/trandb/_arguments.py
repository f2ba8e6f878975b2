"""Checks and conversions of the caller's arguments."""

import math
import re
from datetime import timedelta
from typing import Protocol, TypeAlias
from uuid import UUID

from .errors import InvalidArgumentError

KEY_BYTES_MAX = 1024
VALUE_BYTES_MAX = 4 * 1024 * 1024
INTEGERS = range(-(2**63), 2**63)
_TTL_SECONDS_MAX = 2**32 - 1


class HasId(Protocol):
    """A session of either client."""

    @property
    def id(self) -> str: ...


Value: TypeAlias = str | bytes | bytearray | memoryview
"""A value to write. Text is stored as UTF-8."""
Seconds: TypeAlias = float | timedelta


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
    return prefix


def is_key(prefix: str) -> bool:
    return prefix not in ("", ".", "..")


def check_key(key: str) -> str:
    if not is_key(check_prefix(key, "a key")):
        raise InvalidArgumentError(f"{key!r} is no key: a key is not empty, '.' or '..'")
    return key


def to_bytes(value: Value) -> bytes:
    if not isinstance(value, Value):
        raise TypeError(f"a value must be str or bytes, not {type(value).__name__}")
    data = _encode(value, "a value") if isinstance(value, str) else bytes(value)
    if len(data) > VALUE_BYTES_MAX:
        raise InvalidArgumentError(f"a value has at most {VALUE_BYTES_MAX} bytes, not {len(data)}")
    return data


def check_integer(number: int) -> int:
    if not isinstance(number, int):
        raise TypeError(f"a number must be an int, not {type(number).__name__}")
    if int(number) not in INTEGERS:
        raise InvalidArgumentError("a number must fit into 64 bits with a sign")
    return int(number)


def to_seconds(time: Seconds) -> float:
    seconds = time.total_seconds() if isinstance(time, timedelta) else time
    if math.isnan(seconds):
        raise InvalidArgumentError("a time must be a number")
    return seconds


def to_limit(time: Seconds | None) -> float:
    """Returns the seconds of a wait. `None` has no limit."""
    return math.inf if time is None else to_seconds(time)


def to_ttl(time: Seconds) -> int:
    """Rounds up to whole seconds."""
    seconds = to_seconds(time)
    if not 0 < seconds <= _TTL_SECONDS_MAX:
        raise InvalidArgumentError(f"a time to live is above 0 and at most {_TTL_SECONDS_MAX} seconds, not {seconds}")
    return math.ceil(seconds)


def check_version(version: str) -> str:
    if not re.fullmatch(r"[\w-]+", version, re.ASCII):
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
