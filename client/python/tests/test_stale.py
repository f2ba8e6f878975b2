"""Stale reads, against mocks and real servers."""

import asyncio
import math
from datetime import timedelta

import httpx
import pytest
from support import PATIENT, TIMEOUT, Network, eventually, problem, refuse

import trandb
from trandb import Stale

NODES = ["a.invalid:1", "b.invalid:1", "c.invalid:1"]
VALUES = {"d/a": "1", "d/b": "2", "d/e/f": "3"}
READS = [
    *((name, key) for name in ("get", "get_value", "get_json", "stat") for key in ("d/a", "/missing")),
    *((name, prefix) for name in ("key_page", "page", "count") for prefix in ("", "d/e/")),
    ("get_many", ["d/b", "missing", "d/a", "d/b"]),
    ("folder_page", "d/", "/"),
]


def missing(age):
    return problem(404, "key_not_found", {"Trandb-Stale": age} if age else {})


def mock(respond):
    async def intercept(request, forward):
        return respond(request) or await refuse(request, forward)

    return Network(intercept)


def read_all(reader):
    results = [getattr(reader, name)(*arguments) for name, *arguments in READS]
    return [*results, *reader.keys(page_size=2), *reader.entries("d/", reverse=True, limit=2, page_size=1)]


@pytest.mark.parametrize(("header", "age"), [("0", 0), ("1500", 1.5), ("unknown", None), (None, None)])
def test_a_missing_key_has_an_age(header, age):
    with trandb.Client(NODES, transport=mock(lambda _: missing(header))) as db:
        assert db.stale().get("k") == db.stale().stat("k") == Stale(value=None, age=age)


@pytest.mark.parametrize(("max_age", "sent"), [(0, 0), (0.0019, 1), (timedelta(seconds=2), 2000), (1e308, 2**53 - 1)])
def test_the_maximum_age_is_rounded_down(max_age, sent):
    network = mock(lambda _: missing("0"))
    with trandb.Client(NODES, transport=network) as db:
        db.stale(max_age).get("k?")
        db.get("k")
    assert [request.url.query.decode() for request in network.requests] == [f"stale=true&max_age_ms={sent}", ""]


@pytest.mark.parametrize("max_age", [-0.0001, math.nan, math.inf, "1", True])
def test_an_invalid_maximum_age_is_refused(max_age):
    with trandb.Client(NODES, transport=Network(refuse)) as db, pytest.raises((trandb.InvalidArgumentError, TypeError)):
        db.stale(max_age)


def test_the_view_has_only_the_reads_of_a_snapshot():
    names = {name for name in set(dir(trandb.Snapshot)) ^ set(dir(trandb.StaleReader)) if name[0] != "_"}
    assert names == {"close", "cursor", "id", "watch"}


@pytest.mark.parametrize(("middle", "age"), [("9000", 9), ("unknown", None)])
def test_several_requests_report_the_largest_age(middle, age):
    ages = ["1", middle, "2"]

    def respond(request):
        rows = [{"key": key} for key in request.url.params.get_list("key")]
        return httpx.Response(200, headers={"Trandb-Stale": ages.pop()}, json={"values": rows})

    with trandb.Client(NODES, transport=mock(respond)) as db:
        assert db.stale().get_many(f"{number:01000}" for number in range(20)) == Stale(value=[None] * 20, age=age)
    assert not ages


@pytest.mark.parametrize("reason", ["too_stale", "no_replica"])
@pytest.mark.parametrize("name", ["get", "stat"])
def test_a_read_moves_on_without_a_delay(name, reason):
    responses = {"a.invalid": problem(503, "shard_unavailable", reason=reason), "c.invalid": missing("7")}
    with trandb.Client(NODES, retries=0, transport=mock(lambda request: responses.get(request.url.host))) as db:
        assert getattr(db.stale(1), name)("k").age == 0.007


def test_reads_stay_with_the_first_node_that_answers():
    network = mock(lambda request: request.url.host != "a.invalid" and missing("0"))
    with trandb.Client(NODES, transport=network) as db:
        for _ in range(3):
            db.stale().get("k")
    assert "".join(request.url.host[0] for request in network.requests) == "abbb"


@pytest.mark.anyio
async def test_a_read_does_not_queue_behind_ordinary_calls():
    is_waiting, has_majority = asyncio.Event(), asyncio.Event()

    async def hold(request, forward):
        if "stale" not in request.url.params:
            is_waiting.set()
            await has_majority.wait()
        return missing("0")

    async with trandb.AsyncClient(NODES, timeout=10 * TIMEOUT, max_connections=1, transport=Network(hold)) as db:
        ordinary = asyncio.create_task(db.get("k"))
        await is_waiting.wait()
        await asyncio.wait_for(db.stale().get("k"), TIMEOUT)
        has_majority.set()
        await ordinary
    with pytest.raises(trandb.ClosedError):
        await db.stale().get("k")


def test_a_single_server_is_current(db):
    db.put_many(VALUES)
    assert read_all(db.stale(0)) == read_all(db.stale(1e308)) == [Stale(value=value, age=0) for value in read_all(db)]


def test_the_last_node_of_a_cluster_serves_reads(cluster):
    async def read_with_asyncio():
        async with trandb.AsyncClient(cluster.endpoints, **PATIENT) as db:
            return {row.value.key: row.value.text async for row in db.stale().entries(page_size=2)}

    with trandb.Client(cluster.endpoints, **PATIENT) as db:
        db.put_many(VALUES)
        expected = read_all(db)
    with trandb.Client(cluster.endpoints[2], timeout=TIMEOUT, retries=0) as survivor:
        eventually(lambda: [result.value for result in read_all(survivor.stale())] == expected)
        for process in cluster.processes[:2]:
            process.kill()
        eventually(lambda: not survivor.is_ready() and survivor.stale().get("d/a").age > 2)
        with pytest.raises(trandb.UnavailableError) as raised:
            survivor.stale(0.001).get("d/a")
        assert raised.value.reason == "too_stale"
    with trandb.Client(cluster.endpoints, timeout=TIMEOUT, retries=0) as db:
        results = read_all(db.stale(timedelta(hours=1)))
    assert [result.value for result in results] == expected and all(result.age > 0 for result in results)
    assert asyncio.run(read_with_asyncio()) == VALUES
