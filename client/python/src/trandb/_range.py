"""Ranges of keys. Python compares text by code point, which is the byte order of UTF-8."""

import sys
from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass, replace

from ._arguments import KEY_BYTES_MAX, check_key, check_prefix

_BOUNDS = ("start", "after", "end", "last")
_SURROGATES = range(0xD800, 0xE000)


@dataclass(frozen=True, slots=True)
class Range:
    """The keys that start with `prefix` and lie within all bounds. Any call that takes a range also takes a prefix."""

    prefix: str = ""
    _: KW_ONLY
    start: str | None = None
    """The inclusive lower bound."""
    after: str | None = None
    """The exclusive lower bound."""
    end: str | None = None
    """The exclusive upper bound."""
    last: str | None = None
    """The inclusive upper bound."""

    def __post_init__(self) -> None:
        object.__setattr__(self, "prefix", check_prefix(self.prefix))
        for name in _BOUNDS:
            if (bound := getattr(self, name)) is not None:
                # Every key follows the empty text.
                is_open = bound == "" and name in ("start", "after")
                object.__setattr__(self, name, None if is_open else check_key(bound))

    def __contains__(self, key: str) -> bool:
        return (
            key.startswith(self.prefix)
            and (self.start is None or key >= self.start)
            and (self.after is None or key > self.after)
            and (self.end is None or key < self.end)
            and (self.last is None or key <= self.last)
        )

    def following(self, key: str, *, reverse: bool = False) -> "Range":
        """Returns the part that follows `key` in the given order, such as the rest after a page."""
        if reverse:
            return replace(self, end=min(key, self.end or key))
        return replace(self, after=max(key, self.after or key))


def to_range(keys: Range | str) -> Range:
    return keys if isinstance(keys, Range) else Range(keys)


def to_fields(keys: Range) -> dict[str, str]:
    """Returns the range as `prefix`, `start` and `end`. Only those mean the same in every request and order."""
    starts, ends = [keys.start], [keys.end, keys.last and _successor(keys.last)]
    if keys.after is not None:
        first = _successor(keys.after)
        starts.append(first or keys.after)
        ends.append(None if first else keys.after)
    bounds = {"start": max(filter(None, starts), default=None), "end": min(filter(None, ends), default=None)}
    return {"prefix": keys.prefix} | {name: key for name, key in bounds.items() if key}


def from_fields(fields: Mapping[str, str]) -> Range:
    return Range(fields.get("prefix", ""), **{name: fields.get(name) for name in _BOUNDS})


def overlap(one: Range, other: Range) -> bool:
    """Whether a key can lie in both ranges."""
    least = max(to_fields(keys).get(name, "") for keys in (one, other) for name in ("prefix", "start"))
    return least in one and least in other


def covers(outer: Range, inner: Range) -> bool:
    """Whether the prefix and each bound of `inner` are at least as narrow as those of `outer`."""
    wide, narrow = to_fields(outer), to_fields(inner)
    return (
        inner.prefix.startswith(outer.prefix)
        and wide.get("start", "") <= narrow.get("start", "")
        and ("end" not in wide or ("end" in narrow and narrow["end"] <= wide["end"]))
    )


def _successor(key: str) -> str | None:
    """Returns the least key that is greater than `key`, if there is one."""
    if len(key.encode()) < KEY_BYTES_MAX:
        return key + "\0"
    for at in reversed(range(len(key))):
        point = ord(key[at]) + 1
        point = _SURROGATES.stop if point in _SURROGATES else point
        if point <= sys.maxunicode and len((greater := key[:at] + chr(point)).encode()) <= KEY_BYTES_MAX:
            return greater
    return None
