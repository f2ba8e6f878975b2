"""The cases of `client/cases`, which all clients share."""

import json
import uuid
from contextlib import suppress

import pytest
from support import ROOT

import trandb
from trandb import Check

CALLS, TUPLES = (json.loads((ROOT / f"client/cases/{name}.json").read_bytes()) for name in ("calls", "tuple-keys"))
JSON_VALUES = json.loads((ROOT / "client/cases/json-values.json").read_bytes())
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


def test_a_uuid_is_a_part_by_its_text():
    id = uuid.UUID(int=2**127 + 10)
    assert trandb.key("user", id) == trandb.key("user", str(id))


def json_cases(kind, flag="name"):
    cases = [case for case in JSON_VALUES[kind] if flag in case]
    values = [bytes.fromhex(case["hex"]) if "hex" in case else case["text"].encode() for case in cases]
    return pytest.mark.parametrize("stored", values, ids=[case["name"] for case in cases])


def write_back(db, stored):
    db.put("k", stored)
    db.put_json("k", db.get_json("k"))
    assert db.get("k").json() == json.loads(db.get_value("k")) == json.loads(stored)


@json_cases("kept")
def test_json_is_kept(db, stored):
    write_back(db, stored)


@json_cases("kept_or_refused", "is_large_integer")
def test_a_large_integer_is_kept(db, stored):
    write_back(db, stored)


@json_cases("kept_or_refused")
def test_json_is_kept_or_refused(db, stored):
    with suppress(ValueError):
        write_back(db, stored)


@json_cases("refused")
def test_json_is_refused(db, stored):
    db.put("k", stored)
    for reader in (db, db.begin(), db.stale()):
        with pytest.raises(ValueError):
            reader.get_json("k")
