"""The reads, writes and conditions of a transaction before its commit."""

from contextlib import suppress
from dataclasses import dataclass, field

from ._arguments import RANGE_KEYS_MAX
from ._evaluation import apply
from ._operations import Check, Write
from ._range import Range, covers, from_fields, overlap
from ._results import Entry, Page
from .errors import RefusedError


@dataclass(frozen=True, slots=True)
class Condition:
    """A check, with the earlier writes to its keys."""

    check: Check
    steps: dict[str, list[Write]]
    deleted: list[Range]


@dataclass(slots=True)
class Workspace:
    reads: dict[str, Entry | None] = field(default_factory=dict)
    pages: list[tuple[Page, dict[str, bytes]]] = field(default_factory=list)
    conditions: list[Condition] = field(default_factory=list)
    deleted: list[Range] = field(default_factory=list)
    steps: dict[str, list[Write]] = field(default_factory=dict)
    """The writes of each key in their order. The deletion of a range is a delete among them."""

    def write(self, write: Write) -> None:
        target = write._target
        if isinstance(target, str):
            self.steps.setdefault(target, self._steps_of(target)).append(write)
            return
        self.deleted.append(target)
        for key, steps in self.steps.items():
            if key in target:
                steps.append(Write.delete(key))

    def require(self, check: Check) -> None:
        keys, deleted = [check._row["key"]] if "key" in check._row else [], []
        if "prefix" in check._row:
            covered = from_fields(check._row)
            keys = [key for key in self.steps if key in covered]
            deleted = [gone for gone in self.deleted if overlap(gone, covered)]
        # No condition depends on an expiry.
        steps = {key: [step for step in self._steps_of(key) if not step._is_expiry] for key in keys}
        self.conditions.append(Condition(check, {key: steps[key] for key in keys if steps[key]}, deleted))

    def _steps_of(self, key: str) -> list[Write]:
        return self.steps.get(key) or ([Write.delete(key)] if self.is_deleted(key) else [])

    def was_read(self, key: str) -> bool:
        return key in self.reads or any(key in page.range for page, _ in self.pages)

    def is_deleted(self, key: str) -> bool:
        return any(key in keys for keys in self.deleted)

    def is_known(self, key: str) -> bool:
        return self.was_read(key) or any(step._replaces for step in self._steps_of(key))

    def old_value(self, key: str) -> bytes | None:
        """Returns the first read of a key."""
        if key in self.reads:
            return entry.value if (entry := self.reads[key]) else None
        return next((values.get(key) for page, values in self.pages if key in page.range), None)

    def value(self, key: str) -> bytes | None:
        """Returns the value of a known key after the transaction's writes."""
        value = self.old_value(key)
        for step in self._steps_of(key):
            # The commit reports it.
            with suppress(RefusedError):
                value = apply(step, value)
        return value

    def record_entry(self, key: str, entry: Entry | None) -> None:
        """Of two reads the first one counts."""
        if not self.was_read(key):
            self.reads.setdefault(key, entry)

    def record_page(self, page: Page, requested: Range) -> list[tuple[str, bytes]]:
        """Returns the keys that the page covers as the transaction sees them, in byte order."""
        if not any(_implies(known, page) for known, _ in self.pages):
            self.pages = [(known, values) for known, values in self.pages if not _implies(page, known)]
            self.pages.append((page, {entry.key: entry.value for entry in page.entries}))
        known_keys = {*self.reads, *self.steps}.union(*(values for _, values in self.pages))
        keys = sorted(key for key in known_keys if key in page.range and key in requested)
        return [(key, value) for key in keys if (value := self.value(key)) is not None]

    def page_limit(self, keys: Range, count: int) -> int:
        """Returns the size of a page that has `count` keys which the transaction has not deleted."""
        if any(overlap(gone, keys) for gone in self.deleted):
            return RANGE_KEYS_MAX
        hidden = sum(steps[-1]._op == "delete" and key in keys for key, steps in self.steps.items())
        return min(count + hidden, RANGE_KEYS_MAX)

    def read_checks(self) -> list[Check]:
        versions = [Check.version(key, entry.version if entry else None) for key, entry in self.reads.items()]
        return versions + [Check.unchanged(page) for page, _ in self.pages]


def _implies(outer: Page, inner: Page) -> bool:
    """Whether `inner` is current if `outer` is, so that it needs no check of its own."""
    if not covers(outer.range, inner.range):
        return False
    shared = {entry.key: entry.version for entry in outer.entries if entry.key in inner.range}
    return shared == {entry.key: entry.version for entry in inner.entries}
