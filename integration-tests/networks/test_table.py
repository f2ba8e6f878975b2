"""The table of cases for networks and errors. Each case runs with all callers at once."""

import json
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from itertools import takewhile
from typing import Any

import pytest

import proxy
from callers import ATTEMPT_SECONDS, NAMES, WATCH, Call, Result
from lab import Site, Trial
from proxy import cut, cut_without_length, healthy, in_order, shard_unavailable, silent, slow, stalled, without_length

SMALL = "the whole value"
# On the slow link it takes longer than an attempt may stand still.
LARGE = "0123456789" * ((ATTEMPT_SECONDS + 1) * proxy.SLOW_BYTES_PER_SECOND // 10)
# It fits into the buffers of a caller, and then travels unseen for longer than `ATTEMPT_SECONDS`.
MEDIUM = "0123456789" * ((ATTEMPT_SECONDS + 1) * proxy.CRAWLING_BYTES_PER_SECOND // 10)

Endpoint = Callable[[Trial], str]


def via(*faults: proxy.Fault, host: str = "127.0.0.1", has_tls: bool = False) -> Endpoint:
    return lambda trial: trial.proxy(*faults, has_tls=has_tls).url.replace("127.0.0.1", host)


def refusing(trial: Trial) -> str:
    return f"http://127.0.0.1:{proxy.open_refusing_port(trial.stack)}"


def other_database(trial: Trial) -> str:
    return trial.site.other_server.url


def dead(trial: Trial) -> str:
    return f"http://127.0.0.1:{proxy.open_dead_port(trial.stack)}"


def without_handshake(trial: Trial) -> str:
    return f"https://127.0.0.1:{proxy.open_deaf_port(trial.stack)}"


def hung_lookup(trial: Trial) -> str:
    return f"http://hung.invalid:{proxy.open_refusing_port(trial.stack)}"


def dead_first_address(trial: Trial) -> str:
    return f"http://two.invalid:{proxy.open_dead_port(trial.stack, '127.0.0.2', trial.proxy().port)}"


def balancer_before_a_cut_off_node(trial: Trial) -> str:
    """The first connection stays with the node that is cut off. New connections reach a healthy node."""
    cut_off = proxy.keeping(shard_unavailable)
    return trial.proxy(cut_off, proxy.by_connection(new=healthy, reused=cut_off)).url


def unready_slow_and_dead_address(trial: Trial) -> str:
    port = trial.proxy().port
    trial.proxy(proxy.keeping(shard_unavailable), address=("127.0.0.4", port))
    trial.proxy(silent, address=("127.0.0.3", port))
    return f"http://four.invalid:{proxy.open_dead_port(trial.stack, '127.0.0.2', port)}"


def late(exchange: proxy.Exchange) -> None:
    """Responds after a hedge has had time to fail."""
    time.sleep(2)
    healthy(exchange)


def forward_to_other_database(trial: Trial) -> proxy.Fault:
    """The request takes effect, and gets no response."""

    def forward(exchange: proxy.Exchange) -> None:
        exchange.forward(upstream=trial.site.other_server.url.removeprefix("http://"))
        silent(exchange)

    return forward


def late_stranger(trial: Trial) -> str:
    return trial.proxy(forward_to_other_database(trial)).url


def balancer_before_two_databases(trial: Trial) -> str:
    return trial.proxy(forward_to_other_database(trial), healthy).url


def renewing_token(trial: Trial, old: str = "expired") -> str:
    """The token file is renewed while the first request is under way."""

    def renew(exchange: proxy.Exchange) -> None:
        trial.token_file.write_text(trial.site.token)
        healthy(exchange)

    trial.token_file.write_text(old)
    return trial.proxy(renew, healthy).url


def widening_token(trial: Trial) -> str:
    return renewing_token(trial, old=trial.site.narrow_token)


@dataclass(frozen=True)
class Case:
    """One call. Without `error`, it must read or write the whole value."""

    call: str
    endpoints: list[Endpoint]
    value: str = SMALL
    error: str | None = None
    says: str = ""
    """A part of the error's message."""
    options: dict[str, Any] = field(default_factory=dict)


TLS = via(has_tls=True)
FOREIGN_ERRORS = [via(proxy.foreign(status)) for status in (302, 403, 404, 500, 501, 522)]
BRIEF = {"timeout": 1}
ONCE: dict[str, Any] = {"retries": 0}
LEARNING: dict[str, Any] = {"knows_database": False}
# The command waits for 40 % of this timeout.
ONE_STANDSTILL: dict[str, Any] = {"timeout": 15}
# The default of Python, JavaScript and the command for this timeout.
PATIENT: dict[str, Any] = ONCE | {"timeout": 30, "attempt_timeout": 12}
# Only a failing test waits this long.
WAIT_SECONDS = 20

CASES = {
    # Names and addresses.
    "refusing_endpoints_first": Case("put", [refusing, refusing, refusing, via()], options=ONCE),
    "dead_endpoint_first": Case("put", [dead, via()]),
    "dead_address_first": Case("put", [dead_first_address], options=ONCE),
    "hung_lookup_first": Case("put", [hung_lookup, via()]),
    "foreign_errors_before_a_read": Case("get", [*FOREIGN_ERRORS, via()], options=ONCE),
    "foreign_errors_before_a_write": Case("put", [*FOREIGN_ERRORS, via()], options=ONCE),
    "foreign_success_before_a_read": Case("get", [via(proxy.foreign(200)), via()], options=ONCE),
    "foreign_success_before_a_write": Case("put", [via(proxy.foreign(200)), via()], options=ONCE),
    "final_dot": Case("get", [via(host="db.invalid.")]),
    "final_dot_in_allowed_hosts": Case("get", [via(host="dotted.invalid")]),
    "final_dot_with_tls": Case("get", [via(host="db.invalid.", has_tls=True)]),
    "intermediate_authority": Case("get", [TLS], options={"ca": "intermediate"}),
    "own_certificate_as_authority": Case("get", [TLS], options={"ca": "server"}),
    "wrong_name_first": Case("put", [via(host="other.invalid", has_tls=True), TLS]),
    # A client leaves a bad node. A second attempt after silence uses up no retry.
    "balancer_before_a_read": Case("get", [balancer_before_a_cut_off_node]),
    "balancer_before_a_write": Case("put", [balancer_before_a_cut_off_node]),
    "bad_addresses_before_a_read": Case("get", [unready_slow_and_dead_address]),
    "bad_addresses_before_a_write": Case("put", [unready_slow_and_dead_address]),
    "silent_connection_once": Case("put", [via(silent, shard_unavailable, healthy)]),
    "silent_connection_without_retries": Case("get", [via(silent, healthy)], error="failed", options=ONCE),
    # An attempt ends when it stands still, and a cut body is no value.
    "slow_download": Case("get", [via(slow)], LARGE, options=ONCE),
    "slow_upload": Case("put", [via(slow, shard_unavailable)], LARGE, options=ONCE),
    "crawling_upload": Case("put", [via(proxy.crawling_upload, shard_unavailable)], MEDIUM, options=PATIENT),
    "slow_download_beyond_the_timeout": Case("get", [via(slow)], LARGE, error="failed", options=BRIEF),
    "stalled_body_once": Case("get", [via(stalled, healthy)], options=ONE_STANDSTILL),
    "cut_body_once": Case("get", [via(cut, healthy)]),
    "cut_body_without_length_once": Case("get", [via(cut_without_length, healthy)]),
    "whole_body_without_length": Case("get", [via(without_length)]),
    "whole_body_without_length_in_tls": Case("get", [via(in_order(without_length), has_tls=True)]),
    # A client stays with its database.
    "other_database_before_a_read": Case("get", [other_database, via()], options=ONCE),
    "other_database_before_a_write": Case("put", [other_database, via()], options=ONCE),
    "other_database_alone": Case("put", [other_database], error="refused", says="database", options=ONCE),
    "other_database_in_an_outage": Case("put", [refusing, other_database], error="failed", options=ONCE),
    "other_database_after_a_cut": Case("put", [via(proxy.response_lost), other_database], error="unknown"),
    "other_database_between_retries": Case("put", [via(proxy.response_lost, healthy), other_database]),
    "other_database_after_silence": Case("put", [via(late), other_database], options=PATIENT),
    # A client learns its database before it first writes.
    "first_write_after_silence": Case("put", [via(silent), via()], options=PATIENT | LEARNING),
    "first_write_after_foreign_errors": Case("put", [*FOREIGN_ERRORS, via()], options=ONCE | LEARNING),
    "first_write_after_a_cut": Case(
        "put", [via(healthy, proxy.response_lost), other_database], error="unknown", options=LEARNING
    ),
    "first_write_without_a_response": Case("put", [via(proxy.response_lost)], error="failed", options=LEARNING),
    "first_write_beside_a_late_stranger": Case("put", [late_stranger, via()], options=PATIENT | LEARNING),
    "first_write_through_a_mixed_balancer": Case("put", [balancer_before_two_databases], options=LEARNING),
    # An error is true.
    "unsent_to_refusing_endpoint": Case("put", [refusing], error="failed"),
    "unsent_to_dead_endpoint": Case("put", [dead], error="failed", options=BRIEF),
    "unsent_without_handshake": Case("put", [without_handshake], error="failed", options=BRIEF),
    "unsent_without_address": Case("put", [hung_lookup], error="failed", options=BRIEF),
    "sent_without_response": Case("put", [via(proxy.response_lost), refusing], error="unknown"),
    "telling_answer_to_read": Case("get", [via(shard_unavailable), refusing], error="failed", says="has no leader"),
    "telling_answer_to_write": Case("put", [via(shard_unavailable), refusing], error="failed", says="has no leader"),
    "renewed_token_file": Case("put", [renewing_token], options=ONCE),
    "widened_token_file": Case("put", [widening_token], options=ONCE),
}
for fault in (cut, cut_without_length):
    CASES[fault.__name__] = Case("get", [via(fault)], error="failed")
    CASES[f"{fault.__name__}_in_tls"] = Case("get", [via(fault, has_tls=True)], error="failed")
    CASES[f"{fault.__name__}_behind_tls"] = Case("get", [via(in_order(fault), has_tls=True)], error="failed")


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with ExitStack() as stack:
        yield Site(stack, tmp_path_factory.mktemp("networks"))


Runner = Callable[[Callable[[Trial], None]], None]


@pytest.fixture
def with_each_caller(site: Site, subtests: pytest.Subtests, request: pytest.FixtureRequest) -> Runner:
    def run(check: Callable[[Trial], None]) -> None:
        with ExitStack() as stack, ThreadPoolExecutor(len(NAMES)) as threads:
            checks = {name: threads.submit(check, Trial(stack, site, name, request.node.name)) for name in NAMES}
        for name, done in checks.items():
            with subtests.test(name):
                done.result()

    return run


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_case(with_each_caller: Runner, case: Case) -> None:
    def check(trial: Trial) -> None:
        db, is_read = trial.site.db, case.call == "get"
        if is_read:
            db.put(trial.key, case.value)
        endpoints = [endpoint(trial) for endpoint in case.endpoints]
        [result] = trial.run(endpoints, [(trial.key, None if is_read else case.value)], **case.options)
        assert result.error == case.error and case.says in result.message, result.message
        assert trial.site.other_db.get(trial.key) is None
        if case.error is None:
            # pytest would take minutes to explain a difference of two large values.
            is_whole = result.value == case.value if is_read else db.get_value(trial.key) == case.value.encode()
            assert is_whole

    with_each_caller(check)


@pytest.mark.parametrize("bad", [dead, via(silent)], ids=["dead", "silent"])
def test_bad_endpoints_leave_time_for_the_last(with_each_caller: Runner, bad: Endpoint) -> None:
    """Three whole attempts would use up the call's time. A slow machine may still fail the read."""

    def check(trial: Trial) -> None:
        last = trial.proxy()
        trial.run([bad(trial), bad(trial), bad(trial), last.url], [(trial.key, None)], timeout=4)
        assert last.connections > 0

    with_each_caller(check)


@pytest.mark.parametrize("fault", [silent, proxy.foreign(404)], ids=["silent", "foreign"])
def test_a_bad_endpoint_is_passed_and_remembered(with_each_caller: Runner, fault: proxy.Fault) -> None:
    def check(trial: Trial) -> None:
        trial.site.db.put(trial.key, SMALL)
        first, count = trial.proxy(fault), 1 if trial.caller == "command" else 3
        results = trial.run([first.url, trial.proxy().url], count * [(trial.key, None)], **ONE_STANDSTILL)
        assert results == count * [Result(SMALL)]
        assert first.connections == 1

    with_each_caller(check)


def count_reads(trial: Trial, count: int) -> int:
    """Returns how many reads the call `{"reads": count}` makes. The command makes one."""
    return 1 if trial.caller == "command" else count


def test_a_pool_of_dead_connections_is_left(with_each_caller: Runner) -> None:
    """A firewall forgets the idle connections. New connections work."""

    def check(trial: Trial) -> None:
        def fill_pool(exchange: proxy.Exchange) -> None:
            all_connected.wait(WAIT_SECONDS)
            healthy(exchange)

        count = count_reads(trial, 4)
        all_connected = threading.Barrier(count)
        firewall = trial.proxy(*count * [proxy.keeping(fill_pool)], proxy.by_connection(new=healthy, reused=silent))
        results = trial.run([firewall.url], [(trial.key, {"reads": count}), (trial.key, SMALL)])
        assert results[1] == Result() and trial.site.db.get_value(trial.key) == SMALL.encode()

    with_each_caller(check)


def test_a_paused_leader_is_passed_and_forgotten(with_each_caller: Runner) -> None:
    """The next node gets the write while the attempt at the leader is still open."""

    def check(trial: Trial) -> None:
        held: list[proxy.Exchange] = []
        overlaps = []

        def serve(exchange: proxy.Exchange, node: int) -> None:
            if exchange.path != "/cluster":
                return healthy(exchange)
            role = {"role": "leader" if node == 1 else "follower", "leader": 1, "voters": [1, 2], "ready": True}
            group = {"shard": 0, "epoch": 0, "term": 1, "changing": False, "lag": 0, "lagging": {"2": 0}, **role}
            cluster = {"clustered": True, "cluster": 32 * "a", "node": node, "groups": [group]}
            exchange.respond(200, "application/json", json.dumps(json.loads(exchange.forward()[1]) | cluster))

        def lead(exchange: proxy.Exchange) -> None:
            if exchange.is_write():
                held.append(exchange)
            if held:
                silent(exchange)
            else:
                serve(exchange, node=1)

        def follow(exchange: proxy.Exchange) -> None:
            if exchange.is_write() and held:
                overlaps.append(not held[0].has_client_left())
            serve(exchange, node=2)

        def calls() -> Iterator[Call]:
            """Writes until the client has found the leader, and three times more."""
            yield from takewhile(lambda _: not held, 1000 * [(trial.key, SMALL)])
            yield from 3 * [(trial.key, SMALL)] if is_library else []

        # The command looks up no leaders, so it begins at the leader.
        is_library, follower, leader = trial.caller != "command", trial.proxy(follow).url, trial.proxy(lead).url
        results = trial.run([follower, leader] if is_library else [leader, follower], calls(), **PATIENT)
        assert set(results) == {Result()}
        assert len(held) == 1 and overlaps[0]

    with_each_caller(check)


@pytest.mark.parametrize("value", [None, SMALL, 60_000 * "x"], ids=["read", "write", "write_of_60_kb"])
def test_the_late_answer_of_a_silent_attempt_counts(with_each_caller: Runner, value: str | None) -> None:
    def check(trial: Trial) -> None:
        def answer_late(exchange: proxy.Exchange) -> None:
            has_second_attempt.wait(WAIT_SECONDS)
            healthy(exchange)

        def hold(exchange: proxy.Exchange) -> None:
            has_second_attempt.set()
            silent(exchange)

        has_second_attempt = threading.Event()
        trial.site.db.put(trial.key, SMALL)
        endpoints = [trial.proxy(answer_late, shard_unavailable).url, trial.proxy(hold, shard_unavailable).url]
        assert trial.run(endpoints, [(trial.key, value)], **PATIENT) == [Result(None if value else SMALL)]
        assert has_second_attempt.is_set()

    with_each_caller(check)


def test_a_write_with_two_open_attempts_happens_once(with_each_caller: Runner) -> None:
    def check(trial: Trial) -> None:
        held: list[proxy.Exchange] = []
        written = []
        overlaps: list[bool] = []

        def commit_and_hold(exchange: proxy.Exchange) -> None:
            held.append(exchange)
            exchange.forward()
            written.append(trial.site.db.get(trial.key))
            has_committed.set()
            silent(exchange)

        def repeat(exchange: proxy.Exchange) -> None:
            has_committed.wait(WAIT_SECONDS)
            overlaps.append(not held[0].has_client_left())
            healthy(exchange)

        has_committed = threading.Event()
        endpoints = [trial.proxy(commit_and_hold).url, trial.proxy(repeat).url]
        assert trial.run(endpoints, [(trial.key, SMALL)], **PATIENT) == [Result()]
        assert written == [trial.site.db.get(trial.key)] and overlaps[0]

    with_each_caller(check)


def test_second_attempts_keep_their_budget_when_all_is_slow(with_each_caller: Runner) -> None:
    """A new client may make 10 second attempts, and one more for every 10 calls."""

    def check(trial: Trial) -> None:
        def answer_late(exchange: proxy.Exchange) -> None:
            if overloaded.connections >= least:
                has_least.set()
            has_least.wait(WAIT_SECONDS)
            # Attempts beyond the budget would arrive in this time.
            time.sleep(1)
            healthy(exchange)

        count = count_reads(trial, 30)
        least, has_least, overloaded = count + min(count, 10), threading.Event(), trial.proxy(answer_late)
        trial.site.db.put(trial.key, SMALL)
        options: dict[str, Any] = PATIENT | {"retries": 1}
        assert trial.run([overloaded.url], [(trial.key, {"reads": count})], **options) == [Result(SMALL)]
        assert least <= overloaded.connections <= least + count // 10

    with_each_caller(check)


def test_a_hedge_spares_the_busy_connections(with_each_caller: Runner) -> None:
    """The first reads are answered only after ten hedges have arrived. Their connections then serve the next reads."""

    def check(trial: Trial) -> None:
        def answer(exchange: proxy.Exchange) -> None:
            if is_second_round.is_set():
                reuses.append(exchange.is_reused)
                if len(reuses) >= count:
                    has_all.set()
                has_all.wait(WAIT_SECONDS)
            else:
                if slow_node.connections >= least:
                    has_hedges.set()
                has_hedges.wait(WAIT_SECONDS)
                # The other reads fall silent in this time, and none closes a connection that has become idle.
                time.sleep(2)
            healthy(exchange)

        def calls() -> Iterator[Call]:
            yield trial.key, {"reads": count}
            is_second_round.set()
            yield trial.key, {"reads": count}

        count, least = 30, 40
        reuses: list[bool] = []
        has_hedges, is_second_round, has_all = threading.Event(), threading.Event(), threading.Event()
        slow_node = trial.proxy(proxy.keeping(answer))
        trial.site.db.put(trial.key, SMALL)
        options: dict[str, Any] = PATIENT | {"retries": 1}
        assert trial.run([slow_node.url], calls(), **options) == 2 * [Result(SMALL)]
        # Each of at most 13 hedges costs a connection.
        assert sum(reuses) >= count - 13

    # Each process of the command has its own connections.
    with_each_caller(lambda trial: None if trial.caller == "command" else check(trial))


def test_a_watch_leaves_a_silent_node(with_each_caller: Runner) -> None:
    """The node names an interval for its heartbeats, and sends none. A client that waits on gets a final error."""

    def check(trial: Trial) -> None:
        def fall_silent(exchange: proxy.Exchange) -> None:
            proxy.begin_watch(exchange, heartbeat_ms=100)
            trial.site.db.put(trial.key, SMALL)
            # This is shorter than the three heartbeats of a server that names no interval.
            exchange.connection.settimeout(12)
            with suppress(TimeoutError):
                exchange.wait_for_close()
            problem = {
                "type": "about:blank",
                "status": 410,
                "title": "Gone",
                "code": "cursor_expired",
                "detail": "late",
            }
            data = json.dumps(problem | {"outcome": "not_committed", "retryable": False})
            exchange.wfile.write(f"event: lost\ndata: {data}\n\n".encode())

        first = trial.proxy(fall_silent)
        assert trial.run([first.url, trial.proxy(proxy.streaming).url], [(trial.key, WATCH)]) == [Result(SMALL)]
        assert first.connections == 1

    with_each_caller(check)


@pytest.mark.parametrize(
    "problem",
    [
        {"status": 409, "code": "upstream_error"},
        {"status": 422, "code": "upstream_error"},
        {"status": 409, "code": "conflict", "outcome": "failure"},
    ],
    ids=["409", "422", "other_outcome"],
)
def test_a_foreign_problem_neither_denies_nor_doubles_a_write(
    with_each_caller: Runner, problem: dict[str, Any]
) -> None:
    """A gateway forwards the write, and then responds with an error that resembles one of TranDB."""

    def check(trial: Trial) -> None:
        written = []

        def replace_response(exchange: proxy.Exchange) -> None:
            exchange.forward()
            written.append(trial.site.db.get(trial.key))
            texts = {"type": "about:blank", "title": "Gateway", "detail": "no upstream", "retryable": False}
            exchange.respond(problem["status"], "application/problem+json", json.dumps(texts | problem))

        [result] = trial.run([trial.proxy(replace_response, healthy).url], [(trial.key, SMALL)])
        assert result.error in (None, "unknown"), result.message
        first, last = written[0], trial.site.db.get(trial.key)
        assert first and last and first.version == last.version

    with_each_caller(check)


def test_a_refused_certificate_is_not_retried(with_each_caller: Runner) -> None:
    def check(trial: Trial) -> None:
        proxies = [trial.proxy(has_tls=True) for _ in range(2)]
        [result] = trial.run([each.url for each in proxies], [(trial.key, SMALL)], retries=3, ca="stranger")
        assert result.error == "refused" and "certificate" in result.message, result.message
        assert [each.connections for each in proxies] == [1, 1]

    with_each_caller(check)


def test_a_refusal_names_its_key(with_each_caller: Runner) -> None:
    def check(trial: Trial) -> None:
        for result in trial.run([trial.proxy().url], [("foreign-key", None), ("foreign-key", SMALL)]):
            assert result.error == "refused" and "foreign-key" in result.message, result.message

    with_each_caller(check)
