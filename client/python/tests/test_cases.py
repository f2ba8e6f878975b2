"""The cases of `client/cases`, which all clients share."""

import json

import pytest
from support import ROOT

import trandb
from trandb import Check

CALLS, TUPLES = (json.loads((ROOT / f"client/cases/{name}.json").read_bytes()) for name in ("calls", "tuple-keys"))
KINDS = {
    trandb.InvalidArgumentError: "invalid_argument",
    trandb.UnmetConditionError: "unmet_condition",
    trandb.ConflictError: "conflict",
    trandb.LostError: "lost",
}


def call(target, step, lock):
    name, arguments = step["call"], step.get("args", [])
    options = {option: step[option] for option in ("ttl", "keep_ttl", "id", "after", "limit") if option in step}
    match name:
        case "transaction":
            return target.transaction(lambda tx: run(tx, step["steps"], lock))
        case "with_lock":
            with target.lock(*arguments, **options) as held:
                return run(target, step["steps"], held)
        case "try_lock":
            return bool(target.try_lock(*arguments, **options))
        case "put_if_absent":
            return target.put(*arguments, if_absent=True, **options)
        case "folder_page":
            page = target.folder_page(*arguments, **options)
            return {"keys": [row.key for row in page.keys], "folders": page.folders, "next": page.next}
        case "require_lock":
            return target.require(lock)
    if name.startswith("require_"):
        return target.require(getattr(Check, name.removeprefix("require_"))(*arguments))
    result = getattr(target, "set_if_greater" if name == "max" else name)(*arguments, **options)
    return result.decode() if isinstance(result, bytes) else result


def run(target, steps, lock=None):
    for step in steps:
        if "fails" in step:
            with pytest.raises(trandb.Error) as raised:
                call(target, step, lock)
            assert KINDS.get(raised.type, raised.value.code) == step["fails"]
        else:
            result = call(target, step, lock)
            assert result == step.get("returns", result)


def rows(values):
    return {key: (row, None) if isinstance(row, str) else (row["text"], row["ttl"]) for key, row in values.items()}


@pytest.mark.parametrize("case", CALLS, ids=lambda case: case["name"])
def test_calls(db, case):
    for key, (text, ttl) in rows(case["before"]).items():
        db.put(key, text, ttl=ttl)
    run(db, case["steps"])
    found = {entry.key: entry for entry in db.entries()}
    assert found.keys() == case["after"].keys()
    for key, (text, ttl) in rows(case["after"]).items():
        assert found[key].text == text
        assert ttl / 2 < found[key].ttl <= ttl if ttl else found[key].ttl is None


def test_tuple_keys():
    def part(row):
        return int(row["integer"]) if isinstance(row, dict) else row

    for row in TUPLES["ordered"]:
        parts = tuple(map(part, row["parts"]))
        assert (trandb.key(*parts), trandb.parse_key(row["key"])) == (row["key"], parts)
    for row in TUPLES["invalid_parts"]:
        with pytest.raises((TypeError, trandb.InvalidArgumentError)):
            trandb.key(part(row))
    for key in TUPLES["invalid_keys"]:
        with pytest.raises(trandb.InvalidArgumentError):
            trandb.parse_key(key)
