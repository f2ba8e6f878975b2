import enum
import inspect
import pickle
from datetime import timedelta

import pytest
from support import PATIENT, Network, eventually, in_parallel

import trandb
from trandb import Check, Range, Write

ODD_KEYS = [
    "a/b",
    "100%",
    "%2F",
    "q?x=1&y",
    "a#b",
    "a+b c",
    "...",
    "a/../b",
    "./",
    "é\u2028😀",
    "\0\n",
    "k/add",
    "é" * 512,
]


def test_keys_stay_as_they_are(db):
    with db.watch() as watch:
        for key in ODD_KEYS:
            version = db.put(key, key)
            assert db.get(key) == trandb.Entry(key=key, value=key.encode(), version=version)
            assert db.stat(key) == trandb.KeyInfo(key=key, size=len(key.encode()), version=version)
            assert [(change.key, change.value) for change in watch.next().changes] == [(key, key.encode())]
    assert [row.key for row in db.keys(page_size=1)] == sorted(ODD_KEYS)
    assert [row.text for row in db.entries(page_size=1, reverse=True)] == sorted(ODD_KEYS, reverse=True)
    assert [db.count(key) for key in ODD_KEYS] == [1] * len(ODD_KEYS)
    with db.snapshot() as snapshot:
        assert [entry.text for entry in snapshot.get_many(ODD_KEYS)] == ODD_KEYS


def test_an_enum_is_its_value(db):
    name = enum.Enum("Key", {"THEME": "settings/theme"}, type=str).THEME
    db.put(name, name)
    assert [(entry.key, entry.text) for entry in db.entries(Range(name, start=name))] == [(name.value, name.value)]
    assert db.get(name) and trandb.key(name) == "settings/theme#"


def test_values_are_bytes(db):
    for value in [b"", bytes(range(256)), bytearray(b"x"), memoryview(b"y"), b"\xff" * 4 * 1024 * 1024]:
        db.put("k", value)
        assert db.get("k").value == db.get_many(["k", "other"])[0].value == db.page("k").entries[0].value == value
    db.delete("k")
    assert db.get("k") is db.stat("k") is None


@pytest.mark.parametrize(
    "call",
    [
        lambda db: db.get(""),
        lambda db: db.get(".."),
        lambda db: db.put("é" * 513, ""),
        lambda db: db.put("\ud800", ""),
        lambda db: db.put("k", bytes(4 * 1024 * 1024 + 1)),
        lambda db: db.put("k", "", ttl=0),
        lambda db: db.put("k", "", if_version=""),
        lambda db: db.put("k", "", if_version="*"),
        lambda db: db.put("k", "", if_version="e1-1", if_absent=True),
        lambda db: db.put("k", "", session=""),
        lambda db: db.put("k", "", id="1"),
        lambda db: db.put("k", "", if_version=None),
        lambda db: db.delete("k", if_version=None),
        lambda db: db.put_json("k", float("nan")),
        lambda db: db.put_many({str(n): "" for n in range(1025)}),
        lambda db: db.put_many(dict.fromkeys("abcd", bytes(4 * 1024 * 1024))),
        lambda db: db.add("k", 2**63),
        lambda db: db.delete_range(""),
        lambda db: db.begin().delete_range(""),
        lambda db: db.snapshot_by_id("../keys/k"),
    ],
)
def test_invalid_arguments_are_refused(db, call):
    with pytest.raises(trandb.InvalidArgumentError):
        call(db)


@pytest.mark.parametrize(
    "call",
    [
        lambda db: db.put("k", 3),
        lambda db: db.get(b"k"),
        lambda db: db.get_many("ab"),
        lambda db: db.commit(reads="abc"),
    ],
)
def test_wrong_types_are_refused(db, call):
    with pytest.raises(TypeError):
        call(db)


def test_conditions(db):
    first = db.put("k", "1", if_absent=True)
    second = db.put("k", "2", if_version=first)
    for call in [
        lambda: db.put("k", "3", if_absent=True),
        lambda: db.put("k", "3", if_version=first),
        lambda: db.delete("k", if_version=first),
        lambda: db.set_ttl("k", 5, if_version=first),
    ]:
        with pytest.raises(trandb.ConflictError, match="did not happen") as raised:
            call()
        assert pickle.loads(pickle.dumps(raised.value)).current_version == second
    db.delete("k", if_version=second)
    assert db.get("k") is None


def test_expiry(db):
    db.put("k", "v", ttl=timedelta(hours=1))
    assert 3000 < db.get("k").ttl <= 3600
    assert db.persist("k") and db.get("k").ttl is None
    with pytest.warns(UserWarning, match="rounded up") as warned:
        assert db.set_ttl("k", 0.1)
    assert warned[0].filename == __file__
    eventually(lambda: db.get("k") is None)
    assert not db.set_ttl("k", 5) and not db.persist("k")


def test_updates(db):
    assert [db.add("n"), db.add("n", -5, ttl=1000), db.set_if_greater("n", -9), db.set_if_greater("n", 7)] == [
        1,
        -4,
        -4,
        7,
    ]
    assert db.stat("n").ttl
    assert db.append("n", "x") == b"7x"
    with pytest.raises(trandb.RefusedError) as raised:
        db.add("n")
    assert (raised.value.code, raised.value.status, raised.value.retryable) == ("not_an_integer", 422, False)


def test_threads_share_a_client(server):
    with server.client(timeout=120, max_connections=3, transport=None) as db:
        sums = in_parallel(lambda _: [db.add("n") for _ in range(10)], range(12))
    assert sorted(number for part in sums for number in part) == list(range(1, 121))


LONG = "b" + "\x7f" * 1023


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize(
    "keys",
    [
        Range("b"),
        Range(start="b", end="c"),
        Range(after="b", last="c"),
        Range(after=LONG),
        Range(last=LONG),
        Range(start="c", end="b"),
    ],
    ids=range(6),
)
def test_bounds_mean_the_same_everywhere(db, keys, reverse):
    present = ["a", "b", "b\0", "b1", LONG, "bé", "c", "d"]
    db.commit(writes=(Write.put(key, "") for key in present))
    expected = sorted((key for key in present if key in keys), reverse=reverse)
    assert [row.key for row in db.keys(keys, reverse=reverse, page_size=2)] == expected
    assert [row.key for row in db.entries(keys, reverse=reverse, page_size=2, limit=3)] == expected[:3]
    assert list(db.begin().get_range(keys, reverse=reverse)) == expected
    assert list(db.begin().get_range(keys, reverse=reverse, limit=2)) == expected[:2]
    db.commit(checks=[Check.unchanged(db.page(keys, reverse=reverse, limit=2))])
    assert db.count(keys, consistent=True) == db.delete_range(keys) == len(expected)
    assert db.count() == len(present) - len(expected)


@pytest.mark.parametrize(("parts", "is_one_moment"), [(2, True), (11, False)])
def test_only_a_large_range_is_deleted_in_parts(server, db, parts, is_one_moment):
    for part in range(parts):
        db.put_many({f"k/{part}/{n}": "" for n in range(910)})
    db.put("other", "")
    with server.client(**PATIENT, transport=(network := Network())) as recorded:
        assert recorded.delete_range("k/") == 910 * parts
    assert (len(set(network.ids())) == 1) == is_one_moment
    assert db.delete_range("", all=True) == 1


def test_a_snapshot_shows_one_moment(db):
    keys = [f"s/{n:0200}" for n in range(100)]
    db.commit(writes=[Write.put(key, "old") for key in keys])
    with db.snapshot("s/") as snapshot:
        db.put(keys[0], "new")
        db.delete(keys[1])
        other = db.snapshot_by_id(snapshot.id)
        assert [entry.text for entry in other.get_many(keys)] == ["old"] * 100
        assert [entry.text for entry in snapshot.entries(page_size=30)] == ["old"] * 100
        assert snapshot.count() == len(list(snapshot.keys())) == 100
        assert snapshot.get(keys[0]).text == "old" and snapshot.stat(keys[1]).size == 3
        with snapshot.watch() as watch:
            assert [watch.next().changes[0].op for _ in range(2)] == ["put", "delete"]
    for read in (other.get, other.stat):
        with pytest.raises(trandb.SnapshotGoneError):
            read(keys[0])


def test_the_server_describes_itself(db):
    assert db.is_ready() and db.limits()["key_bytes_max"] == 1024 and db.cluster()["clustered"] is False


@pytest.mark.parametrize(
    "name", ["Client", "Election", "Lock", "Session", "Snapshot", "StaleReader", "Stream", "Transaction", "Watch"]
)
def test_both_clients_have_the_same_calls(name):
    def calls(kind):
        members = {name: getattr(kind, name) for name in dir(kind) if name[0] != "_" and name != "hold"}
        return {
            name: callable(member) and list(inspect.signature(member).parameters) for name, member in members.items()
        }

    assert calls(getattr(trandb, name)) == calls(getattr(trandb, f"Async{name}"))


def test_both_clients_have_the_same_settings():
    assert inspect.signature(trandb.Client) == inspect.signature(trandb.AsyncClient)


def test_help_shows_the_results():
    assert str(inspect.signature(trandb.Client.put)).endswith("-> str")
    assert str(inspect.signature(trandb.Client.entries)).endswith("Rows[trandb._results.Entry]")
    assert inspect.signature(trandb.Client.try_lock).return_annotation == trandb.Lock | None


def test_a_put_that_keeps_the_expiry_needs_the_session_of_its_key(db):
    with db.session() as session:
        db.put("k", "1", session=session)
        for write in (
            lambda: db.put("k", "2", keep_ttl=True),
            lambda: db.transaction(lambda tx: tx.put("k", "2", keep_ttl=True)),
            lambda: db.transaction(lambda tx: (tx.put("j", "1", session=session), tx.put("j", "2", keep_ttl=True))),
        ):
            with pytest.raises(trandb.RefusedError) as raised:
                write()
            assert raised.value.reason == "session_required"
        db.put("k", "3", keep_ttl=True, session=session)
    assert db.count() == 0


@pytest.mark.parametrize(
    "call",
    [
        lambda db: db.put_json("k", [{"in": ({1: "a"},)}]),
        lambda db: db.begin().put_json("k", {None: "a"}),
        lambda db: db.delete_range("", all="false"),
        lambda db: db.put("k", "", if_absent="false"),
        lambda db: db.keys(reverse="false"),
        lambda db: db.session(keep_alive="false"),
        lambda db: db.put("k", "", ttl=True),
        lambda db: db.lock("k", wait=True),
    ],
)
def test_an_argument_that_would_change_its_meaning_is_refused(db, call):
    with pytest.raises((TypeError, trandb.InvalidArgumentError), match=r"must be|only str"):
        call(db)


def test_an_iteration_continues_after_a_key(db):
    db.put_many(dict.fromkeys(["p/1", "p/2", "p/3", "q"], ""))
    for scan in (db.keys, db.entries):
        assert [row.key for row in scan("p/", after="p/1", page_size=1)] == ["p/2", "p/3"]
        assert [row.key for row in scan("p/", after="p/3", reverse=True)] == ["p/2", "p/1"]
        assert len(list(scan("p/", after="", reverse=True))) == 3
    assert [row.value.key for row in db.stale().entries(after="p/3")] == ["q"]


def test_an_empty_lower_bound_is_no_bound(db):
    assert Range("p/", start="", after="") == Range("p/")
    for call in (lambda: db.delete_range(Range(start="")), lambda: Range(end=""), lambda: Range(last="")):
        with pytest.raises(trandb.InvalidArgumentError):
            call()
