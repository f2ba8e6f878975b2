"""The table of cases for networks and errors. Each case runs with all callers at once."""

from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass, field
from typing import Any

import pytest

import proxy
from callers import ATTEMPT_SECONDS, NAMES, Result
from lab import Site, Trial
from proxy import cut, cut_without_length, healthy, shard_unavailable, silent, slow, stalled, without_length

SMALL = "the whole value"
# On the slow link it takes longer than an attempt may stand still.
LARGE = "0123456789" * ((ATTEMPT_SECONDS + 1) * proxy.SLOW_BYTES_PER_SECOND // 10)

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


def renewing_token(trial: Trial) -> str:
    """The token file is renewed while the first request is under way."""

    def renew(exchange: proxy.Exchange) -> None:
        trial.token_file.write_text(trial.site.token)
        healthy(exchange)

    trial.token_file.write_text("expired")
    return trial.proxy(renew, healthy).url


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
BRIEF = {"timeout": 1}
ONCE = {"retries": 0}

CASES = {
    # Names and addresses.
    "refusing_endpoints_first": Case("put", [refusing, refusing, refusing, via()], options=ONCE),
    "dead_endpoint_first": Case("put", [dead, via()]),
    "dead_address_first": Case("put", [dead_first_address], options=ONCE),
    "hung_lookup_first": Case("put", [hung_lookup, via()]),
    "final_dot": Case("get", [via(host="db.invalid.")]),
    "final_dot_in_allowed_hosts": Case("get", [via(host="dotted.invalid")]),
    "final_dot_with_tls": Case("get", [via(host="db.invalid.", has_tls=True)]),
    "intermediate_authority": Case("get", [TLS], options={"ca": "intermediate"}),
    "own_certificate_as_authority": Case("get", [TLS], options={"ca": "server"}),
    "wrong_name_first": Case("put", [via(host="other.invalid", has_tls=True), TLS]),
    # An attempt ends when it stands still, and a cut body is no value.
    "slow_download": Case("get", [via(slow)], LARGE, options=ONCE),
    "slow_upload": Case("put", [via(slow, shard_unavailable)], LARGE, options=ONCE),
    "slow_download_beyond_the_timeout": Case("get", [via(slow)], LARGE, error="failed", options=BRIEF),
    "stalled_body_once": Case("get", [via(stalled, healthy)]),
    "cut_body": Case("get", [via(cut)], error="failed"),
    "cut_body_once": Case("get", [via(cut, healthy)]),
    "cut_body_without_length": Case("get", [via(cut_without_length)], error="failed"),
    "cut_body_without_length_once": Case("get", [via(cut_without_length, healthy)]),
    "cut_tls_without_length": Case("get", [via(cut_without_length, has_tls=True)], error="failed"),
    "whole_body_without_length": Case("get", [via(without_length)]),
    # An error is true.
    "unsent_to_refusing_endpoint": Case("put", [refusing], error="failed"),
    "unsent_to_dead_endpoint": Case("put", [dead], error="failed", options=BRIEF),
    "unsent_without_handshake": Case("put", [without_handshake], error="failed", options=BRIEF),
    "unsent_without_address": Case("put", [hung_lookup], error="failed", options=BRIEF),
    "sent_without_response": Case("put", [via(proxy.response_lost), refusing], error="unknown"),
    "telling_answer_to_read": Case("get", [via(shard_unavailable), refusing], error="failed", says="has no leader"),
    "telling_answer_to_write": Case("put", [via(shard_unavailable), refusing], error="failed", says="has no leader"),
    "renewed_token_file": Case("put", [renewing_token], options=ONCE),
}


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


def test_dead_endpoints_leave_time_for_the_last(with_each_caller: Runner) -> None:
    """Two whole timeouts for a connection would use up the call's time. A slow machine may still fail the read."""

    def check(trial: Trial) -> None:
        last = trial.proxy()
        trial.run([dead(trial), dead(trial), last.url], (trial.key, None), timeout=4)
        assert last.connections > 0

    with_each_caller(check)


def test_a_silent_endpoint_is_passed_and_remembered(with_each_caller: Runner) -> None:
    def check(trial: Trial) -> None:
        trial.site.db.put(trial.key, SMALL)
        first, count = trial.proxy(silent), 1 if trial.caller == "command" else 3
        assert trial.run([first.url, trial.proxy().url], *count * [(trial.key, None)]) == count * [Result(SMALL)]
        assert first.connections == 1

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
