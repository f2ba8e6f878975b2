"""The table of cases for networks and errors. Each case runs with all callers at once."""

import json
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass, field
from typing import Any

import pytest

import proxy
from callers import ATTEMPT_SECONDS, NAMES, Result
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


def dead(trial: Trial) -> str:
    return f"http://127.0.0.1:{proxy.open_dead_port(trial.stack)}"


def without_handshake(trial: Trial) -> str:
    return f"https://127.0.0.1:{proxy.open_deaf_port(trial.stack)}"


def hung_lookup(trial: Trial) -> str:
    return f"http://hung.invalid:{proxy.open_refusing_port(trial.stack)}"


def dead_first_address(trial: Trial) -> str:
    return f"http://two.invalid:{proxy.open_dead_port(trial.stack, '127.0.0.2', trial.proxy().port)}"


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
ONCE = {"retries": 0}
# The command waits for 40 % of this timeout.
ONE_STANDSTILL: dict[str, Any] = {"timeout": 15}
# The default of Python, JavaScript and the command for this timeout.
PATIENT = ONCE | {"timeout": 30, "attempt_timeout": 12}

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
        [result] = trial.run(endpoints, (trial.key, None if is_read else case.value), **case.options)
        assert result.error == case.error and case.says in result.message, result.message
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
        trial.run([bad(trial), bad(trial), bad(trial), last.url], (trial.key, None), timeout=4)
        assert last.connections > 0

    with_each_caller(check)


@pytest.mark.parametrize("fault", [silent, proxy.foreign(404)], ids=["silent", "foreign"])
def test_a_bad_endpoint_is_passed_and_remembered(with_each_caller: Runner, fault: proxy.Fault) -> None:
    def check(trial: Trial) -> None:
        trial.site.db.put(trial.key, SMALL)
        first, count = trial.proxy(fault), 1 if trial.caller == "command" else 3
        results = trial.run([first.url, trial.proxy().url], *count * [(trial.key, None)], **ONE_STANDSTILL)
        assert results == count * [Result(SMALL)]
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

        [result] = trial.run([trial.proxy(replace_response, healthy).url], (trial.key, SMALL))
        assert result.error in (None, "unknown"), result.message
        first, last = written[0], trial.site.db.get(trial.key)
        assert first and last and first.version == last.version

    with_each_caller(check)


def test_a_refused_certificate_is_not_retried(with_each_caller: Runner) -> None:
    def check(trial: Trial) -> None:
        proxies = [trial.proxy(has_tls=True) for _ in range(2)]
        [result] = trial.run([each.url for each in proxies], (trial.key, SMALL), retries=3, ca="stranger")
        assert result.error == "refused" and "certificate" in result.message, result.message
        assert [each.connections for each in proxies] == [1, 1]

    with_each_caller(check)


def test_a_refusal_names_its_key(with_each_caller: Runner) -> None:
    def check(trial: Trial) -> None:
        for result in trial.run([trial.proxy().url], ("foreign-key", None), ("foreign-key", SMALL)):
            assert result.error == "refused" and "foreign-key" in result.message, result.message

    with_each_caller(check)
