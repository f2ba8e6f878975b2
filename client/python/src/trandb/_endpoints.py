"""The endpoints of a client, and the choice among them."""

import ipaddress
import re
from collections.abc import Container, Sequence
from contextlib import suppress
from dataclasses import dataclass

from ._clock import now
from .errors import InvalidArgumentError

_DEFAULT = "http://127.0.0.1:8080"
_SYNTAX = re.compile(
    r"(?:(https?)://)?((?:[\w-]{1,63}\.)*[\w-]{1,63}\.?|\[[0-9a-f:.]+(?:%[\w.-]+)?\])"
    r"(?::(\d{1,5}))?((?:/[\w~-][\w.~-]*)*)/?",
    re.ASCII | re.IGNORECASE,
)
_AVOID_SECONDS_MIN, _AVOID_SECONDS_MAX = 10.0, 60.0


@dataclass(frozen=True, slots=True, eq=False)
class Endpoint:
    is_tls: bool
    host: str
    """The name to look up, or an address with its zone."""
    port: int
    authority: str
    path: str
    """The prefix under which a gateway serves the database, without a last slash."""

    is_address: bool
    name: str
    """The host as a certificate names it: without a final dot or a zone."""
    host_header: str

    def __str__(self) -> str:
        return f"{'https' if self.is_tls else 'http'}://{self.authority}{self.path}"


def parse_endpoints(endpoints: str | Sequence[str] | None, has_tls: bool) -> list[Endpoint]:
    """With settings of TLS, `host:port` means `https`."""
    endpoints = _DEFAULT if endpoints is None else endpoints
    texts = endpoints.split(",") if isinstance(endpoints, str) else endpoints
    if not texts:
        raise InvalidArgumentError("a client needs at least one endpoint")
    return [_parse_endpoint(text.strip(), has_tls) for text in texts]


def _parse_endpoint(text: str, has_tls: bool) -> Endpoint:
    if "@" in text:
        raise InvalidArgumentError("an endpoint must not contain a user or a password: pass a token")
    if match := _SYNTAX.fullmatch(text):
        scheme, host, port, path = match.groups()
        if path and not text.endswith("/"):
            raise InvalidArgumentError(f"{text!r} is no endpoint: the path of a gateway ends with a slash")
        is_tls = scheme.lower() == "https" if scheme else has_tls
        is_address = _is_address(host.strip("[]"))
        if (is_address or not host.startswith("[")) and (0 < int(port) < 65_536 if port else scheme):
            suffix, plain = f":{port}" if port else "", re.sub(r"%[^]]+|\.$", "", host)
            return Endpoint(
                is_tls=is_tls,
                # A URL escapes the sign before a zone.
                host=re.sub("%25(?=.)", "%", host.strip("[]")),
                port=int(port or (443 if is_tls else 80)),
                authority=host + suffix,
                path=path,
                is_address=is_address,
                name=plain.strip("[]"),
                host_header=plain + suffix,
            )
    raise InvalidArgumentError(f"{text!r} is no endpoint: write host:port, http://host:port or https://host:port")


def _is_address(host: str) -> bool:
    with suppress(ValueError):
        ipaddress.ip_address(host)
        return True
    return False


@dataclass(slots=True)
class _Outage:
    seconds: float
    ends_at: float


class Balancer:
    """Takes the endpoints in turn, and avoids a failed one for a growing time. A race of threads only skews turns."""

    def __init__(self, endpoints: Sequence[Endpoint], *, rotates: bool = True) -> None:
        """Without `rotates`, calls stay with one endpoint until it fails."""
        self._endpoints = list(endpoints)
        self._step = int(rotates)
        self._turn = 0
        self._outages: dict[Endpoint, _Outage] = {}

    def peek(self, tried: Container[Endpoint] = ()) -> Endpoint:
        """Returns the next endpoint. It prefers one that the call has not tried, and then one that is not avoided."""
        turn = self._turn
        if not (self._outages or tried):
            return self._endpoints[turn]
        order = self._endpoints[turn:] + self._endpoints[:turn]
        return min(order, key=lambda endpoint: (endpoint in tried, self._time_to_avoid(endpoint)))

    def pick(self, tried: Container[Endpoint], leader: Endpoint | None = None) -> Endpoint:
        """Prefers `leader`. After a failure, a leader must first serve a call in its regular turn."""
        if leader and leader not in self._outages:
            return leader
        endpoint = self.peek(tried)
        self._turn = (self._endpoints.index(endpoint) + self._step) % len(self._endpoints)
        # Only one request finds out whether the endpoint is back.
        if outage := self._outages.get(endpoint):
            outage.seconds = min(2 * outage.seconds, _AVOID_SECONDS_MAX)
            outage.ends_at = now() + outage.seconds
        return endpoint

    def note_failure(self, endpoint: Endpoint) -> None:
        outage = self._outages.setdefault(endpoint, _Outage(_AVOID_SECONDS_MIN, 0))
        outage.ends_at = now() + outage.seconds

    def note_response(self, endpoint: Endpoint) -> None:
        self._outages.pop(endpoint, None)

    def _time_to_avoid(self, endpoint: Endpoint) -> float:
        outage = self._outages.get(endpoint)
        return max(0, outage.ends_at - now()) if outage else 0
