"""Folds the steps of a transaction into one request.

The server takes one write for each key, and tests all conditions on the state before the commit. So `add -3` and then
`at_least 3` become `at_least 6` and `add -3`. Where no such form exists, the key is read like any other.
"""

from collections.abc import Iterable
from dataclasses import replace
from typing import Any

from ._arguments import INTEGERS, VALUE_BYTES_MAX
from ._evaluation import apply, check_kept_sessions, holds, to_integer
from ._operations import Check, Write
from ._range import Range, from_fields
from ._workspace import Condition, Workspace
from ._writer import AsyncWriter
from .errors import InvalidArgumentError, UnmetConditionError


class Folding:
    def __init__(self, client: AsyncWriter, workspace: Workspace) -> None:
        self._client, self._workspace = client, workspace
        self.conditions: list[Check] = []
        """The conditions for the server. After an error they are those before it."""
        self.results: dict[str, bytes] = {}
        """The values of updated keys that the client has computed. The server reports none for a put."""

    async def fold(self) -> list[Write]:
        """Fills `conditions`, and returns the writes. Raises the error of a step that is known to fail."""
        workspace = self._workspace
        for condition in workspace.conditions:
            self._require(await self._fold_condition(condition), condition.check)
        writes = [Write.delete_range(keys) for keys in workspace.deleted]
        for key, steps in workspace.steps.items():
            write = _merge(steps) or await self._evaluate_write(key, steps)
            if write._op != "delete" or not workspace.is_deleted(key):
                writes.append(write)
            for step in steps:
                if step._session and step._session != write._session:
                    self._require(alive := Check.session(step._session), alive)
        return writes

    def _require(self, folded: Check | bool, original: Check) -> None:
        if folded is False:
            raise unmet(original)
        if not isinstance(folded, Check) or folded in self.conditions:
            return
        if (most := folded._row.get("count_at_most")) is not None:
            # A request has few ranges, so only the least count of each is sent.
            for at, known in enumerate(self.conditions):
                if known._row | {"count_at_most": most} == folded._row:
                    self.conditions[at] = folded if most < known._row["count_at_most"] else known
                    return
        self.conditions.append(folded)

    async def _fold_condition(self, condition: Condition) -> Check | bool:
        """Returns the equivalent check on the state before the commit, or else the condition's result."""
        row = condition.check._row
        if not (condition.steps or condition.deleted):
            return condition.check
        if row.get("version") is not None:
            # A write gives a new version. But a delete may find nothing, and leave a range as it was.
            if "key" in row or any(map(_leaves_value, condition.steps.values())):
                return False
            raise InvalidArgumentError(f"require the version of the range {row['prefix']!r} before deleting in it")
        if "prefix" in row:
            return await self._fold_count(condition, from_fields(row), row.get("count_at_most", 0))
        key, steps = row["key"], condition.steps[row["key"]]
        if "exists" in row or "version" in row:
            return _leaves_value(steps) == bool(row.get("exists"))
        merged = _merge(steps)
        if merged and merged._op == "add" and "value" not in row:
            bounds = {name: row[name] - merged._operand for name in ("at_least", "at_most") if name in row}
            if all(bound in INTEGERS for bound in bounds.values()):
                return Check(row | bounds)
        return holds(condition.check, await self._evaluate(key, steps))

    async def _fold_count(self, condition: Condition, keys: Range, most: int) -> Check | bool:
        room = most - sum(map(_leaves_value, condition.steps.values()))
        if room < 0 or keys in condition.deleted:
            return room >= 0
        if not condition.deleted:
            old_values = await self._read(condition.steps)
            return Check.count_at_most(keys, room + sum(value is not None for value in old_values))
        page = (await self._client.commit(reads=[keys])).pages[0]
        self._workspace.record_page(page, keys)
        unwritten = [entry.key for entry in page.entries if entry.key not in condition.steps]
        return sum(not any(key in gone for gone in condition.deleted) for key in unwritten) <= room

    async def _read(self, keys: Iterable[str]) -> list[bytes | None]:
        unread = [key for key in keys if not self._workspace.was_read(key)]
        for key, entry in zip(unread, await self._client.get_many(unread), strict=True):
            self._workspace.record_entry(key, entry)
        return [self._workspace.old_value(key) for key in keys]

    async def _evaluate(self, key: str, steps: list[Write]) -> bytes | None:
        value = None if steps[0]._replaces else (await self._read([key]))[0]
        for step in steps:
            value = apply(step, value)
        return value

    async def _evaluate_write(self, key: str, steps: list[Write]) -> Write:
        value = await self._evaluate(key, steps)
        check_kept_sessions(steps)
        if value is None:
            return Write.delete(key)
        if not next(step for step in reversed(steps) if not step._is_expiry)._replaces:
            self.results[key] = value
        put, old = Write("put", key, value, *_lifetime(steps)), self._workspace.old_value(key)
        if any(step._replaces_expiry for step in steps):
            return put
        keeping_put = replace(put, _keeps_ttl=True)
        if any(step._keeps_ttl for step in steps):
            return keeping_put
        # Older servers keep an expiry only in an update.
        return put if old is None else _as_update(put, old, value) or keeping_put


def unmet(check: Check) -> UnmetConditionError:
    subject = {name: check._row[name] for name in ("key", "prefix") if name in check._row}
    message = f"the condition on {next(iter(subject.values()))!r} does not hold; the write did not happen"
    return UnmetConditionError(message, problem={"status": 409, "code": "conflict", "failed": [subject]})


def _leaves_value(steps: list[Write]) -> bool:
    return steps[-1]._op != "delete"


def _merge(steps: list[Write]) -> Write | None:
    """Returns one write for steps of the same kind, whatever the key's value is."""
    last = steps[-1]
    if len(steps) == 1 or all(step._is_expiry for step in steps):
        return last
    if last._replaces or any(step._op != last._op for step in steps):
        return None
    operands: list[Any] = [step._operand for step in steps]
    operand = b"".join(operands) if last._op == "append" else sum(operands) if last._op == "add" else max(operands)
    fits = len(operand) <= VALUE_BYTES_MAX if isinstance(operand, bytes) else operand in INTEGERS
    return Write(last._op, last._target, operand, *_lifetime(steps)) if fits else None


def _lifetime(steps: list[Write]) -> tuple[int | None, str | None]:
    """Returns the time to live and the session that the steps give to a key without an expiry."""
    ttl, session = None, None
    for step in steps:
        ttl = step._ttl if step._replaces_expiry else ttl or step._ttl
        session = session if step._is_expiry else step._session
    return ttl, session


def _as_update(put: Write, old: bytes, new: bytes) -> Write | None:
    if new.startswith(old):
        return replace(put, _op="append", _operand=new[len(old) :])
    before, after = to_integer(old), to_integer(new)
    if before is None or after is None or new != str(after).encode() or after - before not in INTEGERS:
        return None
    return replace(put, _op="add", _operand=after - before)
