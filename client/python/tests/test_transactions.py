import itertools
import json
from contextvars import ContextVar

import httpx
import pytest
from support import PATIENT, Network, problem

import trandb
from trandb import Check, Range, Read, Write


def disturbed(db, function, disturb):
    """Runs `function`, with `disturb` between its first run and the commit. Returns the number of runs."""
    runs = []

    def run(tx):
        function(tx)
        runs.append(None)
        if len(runs) == 1:
            disturb()

    db.transaction(run)
    return len(runs)


def test_a_conflict_runs_the_function_again(db, rival):
    assert disturbed(db, lambda tx: tx.put("n", str(int(tx.get("n") or 0) + 1)), lambda: rival.add("n", 10)) == 2
    assert db.get("n").text == "11"


def test_reruns_are_bounded(db, rival):
    def lose(tx):
        tx.put("copy", tx.get("n") or "")
        rival.add("n")

    with pytest.raises(trandb.ConflictError) as raised:
        db.transaction(lose, retries=trandb.Retries(count=2, min_delay=0))
    assert db.get("n").text == "3" and [check.key for check in raised.value.failed] == ["n"]


@pytest.mark.parametrize(
    ("options", "new_key", "runs"),
    [({}, "p/9", 2), ({"limit": 1}, "p/9", 1), ({"limit": 1}, "p/0", 2), ({"limit": 1, "reverse": True}, "p/0", 1)],
)
def test_a_range_has_no_phantoms(db, rival, options, new_key, runs):
    db.commit(writes=[Write.put("p/1", ""), Write.put("p/2", "")])
    assert (
        disturbed(db, lambda tx: tx.put("seen", str(tx.get_range("p/", **options))), lambda: rival.put(new_key, ""))
        == runs
    )


def test_reads_show_own_writes(db, rival):
    db.commit(writes=[Write.put(key, "1") for key in ("p/a", "p/b", "p/c", "p/d", "q/a", "q/b")])
    tx = db.begin()
    tx.delete("p/a")
    tx.add("p/b", 2)
    tx.add("p/b", 3)
    tx.append("p/c", "x")
    tx.set_ttl("p/d", 1000)
    tx.set_if_greater("p/e", -4)
    tx.put("q/c", "dropped")
    tx.delete_range("q/")
    tx.put("q/b", "new")
    expected = {"p/b": b"6", "p/c": b"1x", "p/d": b"1", "p/e": b"-4", "q/b": b"new"}
    assert tx.get_many(["p/b", "q/a", "p/b"]) == [b"6", None, b"6"]
    assert tx.get_range("p/", limit=1) == {"p/b": b"6"}
    assert tx.get_range("") == expected
    assert tx.commit().deleted == [2]
    assert {entry.key: entry.value for entry in rival.entries()} == expected
    with pytest.raises(trandb.ClosedError):
        tx.put("late", "")


def test_a_key_is_read_once(db, rival):
    tx = db.begin()
    assert tx.get_range("p/") == {} and tx.get("k") is None
    rival.commit(writes=[Write.put("k", ""), Write.put("p/1", "")])
    assert tx.get_many(["k", "p/1"]) == [None, None] and tx.get_range("p/") == {}
    with pytest.raises(trandb.ConflictError):
        tx.commit()


@pytest.mark.parametrize(
    ("holds", "fails"),
    [
        (Check.exists("n"), Check.exists("x")),
        (Check.absent("x"), Check.absent("n")),
        (Check.equals("n", "5"), Check.equals("n", "6")),
        (Check.at_least("n", 5), Check.at_least("n", 6)),
        (Check.at_most("n", 5), Check.at_most("n", 4)),
        (Check.between("n", 5, 5), Check.between("n", 6, 7)),
        (Check.empty("x"), Check.empty("n")),
        (Check.count_at_most("n", 1), Check.count_at_most("n", 0)),
        (Check.version("x", None), Check.version("n", "e1-1")),
    ],
)
@pytest.mark.parametrize("read", [[], ["other"], ["n", "x"]])
def test_an_unmet_condition_is_final(db, holds, fails, read):
    db.put("n", "5")
    runs = []

    def run(tx, check):
        runs.append(tx.get_many(read))
        tx.require(check)
        tx.add("done")

    db.transaction(lambda tx: run(tx, holds))
    with pytest.raises(trandb.UnmetConditionError):
        db.transaction(lambda tx: run(tx, fails))
    assert len(runs) == 2 and db.get("done").text == "1"


@pytest.mark.parametrize("check", [Check.exists("gone"), Check.version("n", None), Check.equals("n", "4")])
def test_an_unmet_condition_names_its_key(db, check):
    db.put("n", "5")
    with pytest.raises(trandb.UnmetConditionError, match=f"key '{check._row['key']}'") as raised:
        db.transaction(lambda tx: tx.require(check))
    assert [failed.key for failed in raised.value.failed] == [check._row["key"]]


def test_a_conflict_names_at_most_three_checks(server):
    async def conflict(request, forward):
        return problem(409, "conflict", failed=[{"prefix": ""}, *({"key": key} for key in "aabcd")])

    with server.client(transport=Network(conflict)) as db, pytest.raises(trandb.ConflictError) as raised:
        db.commit(checks=[Check.exists("a")])
    assert "(prefix '', key 'a', key 'b' and 2 more)" in str(raised.value)


def test_a_condition_from_a_stale_read_is_not_final(server, rival):
    async def name_only_the_condition(request, forward):
        """The server may stop at any failed check."""
        response = await forward(request)
        if response.status_code != 409:
            return response
        problem = json.loads(await response.aread())
        problem["failed"] = [{"at": "checks[1]", "key": "money"}]
        return httpx.Response(409, json=problem, headers={"Content-Type": "application/problem+json"})

    def buy(tx):
        cost = int(tx.get("price"))
        tx.require(Check.at_least("money", cost))
        tx.add("money", -cost)

    rival.commit(writes=[Write.put("price", "9"), Write.put("money", "5")])
    with server.client(**PATIENT, transport=Network(name_only_the_condition)) as db:
        assert disturbed(db, buy, lambda: rival.put("price", "2")) == 2
    assert rival.get("money").text == "3"


def test_an_exception_writes_nothing(db):
    def fail(tx):
        tx.put("k", str([tx.get("a"), tx.get("b")]))
        raise LookupError

    with pytest.raises(LookupError):
        db.transaction(fail)
    assert db.get("k") is None


def test_an_exception_from_two_moments_is_not_raised(db, rival):
    def compare(tx):
        first = tx.get("a")
        if first is None:
            rival.commit(writes=[Write.put("a", "1"), Write.put("b", "1")])
        assert tx.get("b") == first
        return first

    assert db.transaction(compare) == b"1"


def test_one_request_reads_before_it_writes(db):
    db.commit(writes=[Write.put("p/1", "a"), Write.put("p/2", "b")])
    done = db.commit(reads=[Read("p/", 1, True), "p/1", "none", Range("p/")], writes=[Write.append("p/1", "!")])
    assert [[entry.text for entry in page.entries] for page in done.pages] == [["b"], ["a", "b"]]
    assert (done.reads["p/1"].text, done.reads["none"], done.results) == ("a", None, {"p/1": b"a!"})
    assert done.versions == {"p/1": db.get("p/1").version}


def test_large_reads_of_a_repeated_commit_are_omitted(server, db):
    db.put("large", bytes(100_000))
    server.inject("cut")
    assert db.commit(reads=["large"], writes=[Write.add("n")]).results_omitted
    assert db.get("n").text == "1"


def test_a_bound_after_an_addition_causes_no_conflict(server):
    with server.client(**PATIENT, transport=(network := Network())) as db:
        db.transaction(lambda tx: (tx.add("n", 3), tx.require(Check.between("n", 3, 5)), tx.add("n")))
    assert json.loads(network.requests[1].content)["checks"] == [{"key": "n", "at_least": 0, "at_most": 2}]


def test_the_read_of_a_commit_is_checked(server, rival):
    async def disturb(request, forward):
        if request.method == "POST":
            network.intercept = None
            rival.put("k", "5")
        return await forward(request)

    with server.client(**PATIENT, transport=(network := Network(disturb))) as db:
        db.transaction(lambda tx: (tx.add("k"), tx.append("k", "x")))
    assert rival.get("k").text == "6x"


def test_a_condition_on_the_copy_of_a_stale_read_is_not_final(db, rival):
    def copy(tx):
        tx.put("copy", tx.get("n") or "0")
        tx.require(Check.at_least("copy", 1))

    assert disturbed(db, copy, lambda: rival.add("n")) == 2


def test_a_folded_update_has_its_result_and_its_session(db):
    with db.session(1000) as session:
        tx = db.begin()
        tx.put("n", "1")
        tx.add("n", session=session)
        tx.persist("n")
        assert tx.commit().results == {"n": b"2"}
    with pytest.raises(trandb.SessionEndedError):
        db.transaction(lambda tx: (tx.add("n", session=session), tx.add("n")))
    assert db.get("n") is None


def test_a_version_cannot_follow_a_write(db):
    version = db.put("k", "")
    with pytest.raises(trandb.UnmetConditionError):
        db.transaction(lambda tx: (tx.put("k", "new"), tx.require(Check.version("k", version))))


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_a_function_that_returns_its_work_is_refused(db):
    def generator(tx):
        yield tx.put("k", "")

    async def coroutine(tx):
        tx.put("k", "")

    for lazy in (generator, coroutine, lambda tx: (tx.put(key, "") for key in "k")):
        with pytest.raises(TypeError, match="nothing was written"):
            db.transaction(lambda tx, lazy=lazy: tx.put("half", "") or lazy(tx))
    assert list(db.transaction(lambda tx: (value for value in tx.get_many(["half"])))) == [None]


CURRENT = ContextVar("transaction")


class Accounts:
    def __init__(self, tx=None):
        self.tx = tx

    def credit(self, key):
        (self.tx or CURRENT.get()).add(key)

    def credit_all(self, keys):
        return (self.credit(key) for key in keys)


@pytest.mark.parametrize(
    "lazy",
    [
        lambda tx: Accounts(tx).credit_all("bc"),
        lambda tx: CURRENT.set(tx) and Accounts().credit_all("bc"),
        lambda tx: map(tx.add, "bc"),
        lambda tx: enumerate(filter(lambda key: tx.add(key), "bc")),
        lambda tx: (1, {"credits": itertools.starmap(tx.add, [("b", 2)])}),
    ],
)
def test_an_iterator_that_can_reach_the_transaction_is_refused(db, lazy):
    with pytest.raises(TypeError, match="nothing was written"):
        db.transaction(lambda tx: tx.add("a", -2) or lazy(tx))
    assert list(db.transaction(lambda tx: map(json.dumps, tx.get_many(["a"])))) == ["null"]
    assert list(db.transaction(lambda tx: db.keys())) == []


def test_a_function_that_ends_its_transaction_writes_nothing(db):
    with pytest.raises(trandb.InvalidArgumentError, match="begin"):
        db.transaction(lambda tx: tx.add("n") or tx.commit())
    with pytest.raises(trandb.ClosedError, match="rollback"):
        db.transaction(lambda tx: tx.add("n") or tx.rollback())
    assert db.count() == 0


def test_a_second_commit_has_the_result_of_the_first(db):
    tx = db.begin()
    tx.add("n")
    assert tx.commit() == tx.commit() and db.get("n").text == "1"


@pytest.mark.parametrize("reverse", [False, True])
def test_a_loop_over_one_range_counts_once(db, reverse):
    def move(tx, most):
        for _ in range(20):
            (key,) = tx.get_range("q/", limit=1, reverse=reverse)
            tx.delete(key)
            tx.put(f"done/{key}", "")
            tx.require(Check.count_at_most("done/", most))

    db.put_many({f"q/{number}": "" for number in range(30)} | {"done/old": ""})
    with pytest.raises(trandb.UnmetConditionError):
        db.transaction(lambda tx: move(tx, 20))
    db.transaction(lambda tx: move(tx, 21))
    assert db.count("q/") == 10
    with pytest.raises(trandb.RefusedError, match="one larger range"):
        db.transaction(lambda tx: [tx.get_range(f"{number}/") for number in range(17)])


def test_a_wider_read_does_not_hide_a_stale_one(db, rival):
    tx = db.begin()
    tx.get_range("p/a")
    rival.put("p/a", "")
    assert tx.get_range("p/") == {}
    with pytest.raises(trandb.ConflictError):
        tx.commit()


def test_an_update_does_not_free_a_key_of_a_session_for_a_keeping_put(db):
    with db.session() as session:
        db.put("k", "1", session=session)
        with pytest.raises(trandb.Error) as raised:
            db.transaction(lambda tx: (tx.add("k"), tx.put("k", "5", keep_ttl=True)))
        assert raised.value.reason == "session_required" and db.get_value("k") == b"1"
