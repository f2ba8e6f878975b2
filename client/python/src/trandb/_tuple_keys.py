"""Keys that are tuples of text and integers. `client/cases/README.md` has the format, which all clients share."""

from contextlib import suppress
from urllib.parse import unquote
from uuid import UUID

from ._arguments import check_integer, check_prefix
from .errors import InvalidArgumentError

_ESCAPES = {point: f"%{point:02X}" for point in range(ord("%") + 1)}
_COMPLEMENTS = str.maketrans("0123456789", "9876543210")


def key(*parts: str | int | UUID) -> str:
    """Returns the key of a tuple. Keys sort as their tuples do, and a tuple is exactly the prefix of its extensions.

    A UUID stands for its text, which is also what `parse_key` returns.
    """
    return check_prefix("".join(f"{_encode(part)}#" for part in parts), "a key")


def parse_key(text: str) -> tuple[str | int, ...]:
    """Reverses `key`. Raises `InvalidArgumentError` for any other key."""
    with suppress(ValueError):
        parts = tuple(_decode(part) for part in check_prefix(text, "a key").split("#")[:-1])
        if key(*parts) == text:
            return parts
    raise InvalidArgumentError(f"{text!r} is not the key of a tuple")


def _encode(part: str | int | UUID) -> str:
    if isinstance(part, UUID):
        return str(part)
    if isinstance(part, str):
        return check_prefix(part, "a key").translate(_ESCAPES)
    if isinstance(part, bool) or not isinstance(part, int):
        raise TypeError(f"a part of a key must be str, int or UUID, not {type(part).__name__}")
    digits = str(abs(check_integer(part)))
    if part >= 0:
        return f"!{chr(ord('a') + len(digits) - 1)}{digits}"
    return f"!{chr(ord('Z') - len(digits) + 1)}{digits.translate(_COMPLEMENTS)}"


def _decode(part: str) -> str | int:
    if not part.startswith("!"):
        return unquote(part)
    return int(part[2:]) if part[1:2].islower() else -int(part[2:].translate(_COMPLEMENTS))
