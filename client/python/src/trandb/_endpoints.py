"""The endpoints of a client, and the choice among them."""

import ipaddress
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

from .errors import InvalidArgumentError

_SYNTAX = re.compile(
    r"(?:(https?)://)?((?:[\w-]{1,63}\.)*[\w-]{1,63}\.?|\[[0-9a-f:.]+(?:%[\w.-]+)?\])"
    r"(?::(\d{1,5}))?((?:/[\w~-][\w.~-]*)*)/?",
    re.ASCII | re.IGNORECASE,
)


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


def parse_endpoints(endpoints: str | Sequence[str], has_tls: bool, has_token: bool) -> list[Endpoint]:
    """`host:port` means `https` with settings of TLS, and with a token unless the host is this machine."""
    # A template often writes a comma after each item.
    texts = endpoints.rstrip().removesuffix(",").split(",") if isinstance(endpoints, str) else endpoints
    if not texts:
        raise InvalidArgumentError("a client needs at least one endpoint")
    return [_parse_endpoint(text.strip(), has_tls, has_token) for text in texts]


def _parse_endpoint(text: str, has_tls: bool, has_token: bool) -> Endpoint:
    if "@" in text:
        raise InvalidArgumentError("an endpoint must not contain a user or a password: pass a token")
    if match := _SYNTAX.fullmatch(text):
        scheme, host, port, path = match.groups()
        if path and not text.endswith("/"):
            raise InvalidArgumentError(f"{text!r} is no endpoint: the path of a gateway ends with a slash")
        is_address = _is_address(host.strip("[]"))
        if (is_address or not host.startswith("[")) and (0 < int(port) < 65_536 if port else scheme):
            suffix, plain = f":{port}" if port else "", re.sub(r"%[^]]+|\.$", "", host)
            name = plain.strip("[]")
            is_tls = scheme.lower() == "https" if scheme else has_tls or (has_token and not _is_loopback(name))
            return Endpoint(
                is_tls=is_tls,
                # A URL escapes the sign before a zone.
                host=re.sub("%25(?=.)", "%", host.strip("[]")),
                port=int(port or (443 if is_tls else 80)),
                authority=host + suffix,
                path=path,
                is_address=is_address,
                name=name,
                host_header=plain + suffix,
            )
    raise InvalidArgumentError(f"{text!r} is no endpoint: write host:port, http://host:port or https://host:port")


def _is_loopback(name: str) -> bool:
    with suppress(ValueError):
        return ipaddress.ip_address(name).is_loopback
    return name.lower().split(".")[-1] == "localhost"


def _is_address(host: str) -> bool:
    with suppress(ValueError):
        ipaddress.ip_address(host)
        return True
    return False
