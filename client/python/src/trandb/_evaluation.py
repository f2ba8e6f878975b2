"""Writes and conditions on a known value, with the results that the server would give."""

import re
from base64 import b64decode
from itertools import pairwise

from ._arguments import INTEGERS, VALUE_BYTES_MAX
from ._operations import Check, Write
from .errors import RefusedError

_INTEGER = re.compile(rb"([+-]?)0*(\d{1,19})")


def to_integer(value: bytes | None) -> int | None:
    """Returns `None` if the value is no integer of 64 bits. No value counts as 0."""
    if value is None:
        return 0
    match = _INTEGER.fullmatch(value.strip(b" \t\n\f\r"))
    return number if match and (number := int(match[1] + match[2])) in INTEGERS else None


def apply(write: Write, old: bytes | None) -> bytes | None:
    """Returns the value after the write, or raises `RefusedError`."""
    operand = write._operand
    if write._op == "delete":
        return None
    if operand is None:
        if old is None:
            raise _refusal(write, 404, "key_not_found", "has no value")
        return old
    if isinstance(operand, bytes):
        new = operand if write._op == "put" else (old or b"") + operand
        if len(new) > VALUE_BYTES_MAX:
            raise _refusal(write, 413, "value_too_large", f"would have more than {VALUE_BYTES_MAX} bytes")
        return new
    if (number := to_integer(old)) is None:
        raise _refusal(write, 422, "not_an_integer", "has no integer")
    if old is not None:
        operand = number + operand if write._op == "add" else max(number, operand)
    if operand not in INTEGERS:
        raise _refusal(write, 422, "integer_overflow", "would exceed 64 bits")
    return str(operand).encode()


def check_kept_sessions(steps: list[Write]) -> None:
    """Refuses a put that is to keep the expiry, but would take its key out of the session of an earlier step."""
    for earlier, step in pairwise(step for step in steps if not step._is_expiry):
        if step._keeps_ttl and earlier._session and not step._session:
            raise _refusal(step, 409, "conflict", "needs its session beside keep_ttl", reason="session_required")


def holds(check: Check, value: bytes | None) -> bool:
    """Tests a condition of equality or of bounds."""
    row = check._row
    if "value" in row:
        return value == b64decode(row["value"])
    number = to_integer(value)
    return number is not None and bool(row.get("at_least", number) <= number <= row.get("at_most", number))


def _refusal(write: Write, status: int, code: str, detail: str, **more: str) -> RefusedError:
    message = f"{status} {code}: {write._target!r} {detail} at that step of the transaction; the write did not happen"
    return RefusedError(message, problem={"status": status, "code": code, **more})
