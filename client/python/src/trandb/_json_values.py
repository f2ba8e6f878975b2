"""Values as JSON. `client/cases/json-values.json` has the cases that all clients share."""

import json
import math
from typing import Any

from ._arguments import to_json
from .errors import InvalidArgumentError


def to_json_value(value: object) -> bytes:
    """Like `to_json`, but refuses a `dict` with keys that JSON would turn into text, such as `1`."""
    # `to_json` refuses cycles.
    data, parts = to_json(value), [value]
    while parts:
        if isinstance(part := parts.pop(), dict):
            if not all(isinstance(name, str) for name in part):
                raise InvalidArgumentError("JSON would turn a key of a dict into text: use only str as keys")
            parts += part.values()
        elif isinstance(part, (list, tuple)):
            parts += part
    return data


def from_json_value(data: bytes) -> Any:
    """Like `json.loads`, but raises `ValueError` for a value that `to_json_value` could not write back."""
    text = data.decode("utf-8-sig")
    value = _DECODER.decode(text)
    if "\\ud" in text or "\\uD" in text:
        try:
            to_json(value)
        except InvalidArgumentError:
            raise ValueError("the JSON has a lone surrogate, which is not valid Unicode") from None
    return value


def _parse_finite(text: str) -> float:
    if math.isfinite(number := float(text)):
        return number
    raise ValueError(f"the JSON has {text}, which is not a finite float")


_DECODER = json.JSONDecoder(parse_float=_parse_finite, parse_constant=_parse_finite)
