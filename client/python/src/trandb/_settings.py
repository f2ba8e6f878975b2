"""The settings of a client, from its arguments and the environment."""

import os
import random
import ssl
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, TypeAlias

from ._arguments import warn
from ._database import Database
from ._endpoints import Endpoint
from .errors import InvalidArgumentError

if TYPE_CHECKING:
    import httpx

FilePath: TypeAlias = str | os.PathLike[str]

# Forked processes would share the state of a seeded generator.
JITTER = random.SystemRandom()


@dataclass(frozen=True, slots=True, kw_only=True)
class Retries:
    """The number and the delays of retries. A delay doubles up to `max_delay`, and gets up to 100 % of jitter."""

    count: int = 5
    min_delay: float = 0.05
    max_delay: float = 2.0

    def __post_init__(self) -> None:
        if not isinstance(self.count, int):
            raise TypeError(f"retries must be an int or Retries, not {type(self.count).__name__}")
        if not (self.count >= 0 and self.min_delay >= 0 and self.max_delay >= 0):
            raise InvalidArgumentError("the count and the delays of retries must not be negative")

    def delays(self) -> Iterator[float]:
        """Yields the delay before each retry, in seconds."""
        delay = min(self.min_delay, self.max_delay)
        for _ in range(self.count):
            yield delay * (1 + JITTER.random())
            delay = min(2 * delay, self.max_delay)


def to_retries(retries: Retries | int, default: Retries) -> Retries:
    return retries if isinstance(retries, Retries) else replace(default, count=retries)


class Token:
    """The client's token, and the file in which it may be renewed."""

    def __init__(self, text: str | None, file: Path | None = None) -> None:
        self.text, self.file = text, file

    def renew(self, refused: str | None) -> bool:
        """Reads the file again. Returns whether the token now differs from the one that a server has refused."""
        # The file may be missing or empty while it is replaced.
        with suppress(InvalidArgumentError):
            if self.file and (text := _read_token(self.file)):
                self.text = text
        return self.text != refused


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    endpoints: Sequence[Endpoint]
    database: Database
    token: Token
    tls: ssl.SSLContext
    timeout: float
    attempt_timeout: float
    connect_timeout: float
    retries: Retries
    max_connections: int
    write_ids: bool
    transport: "httpx.AsyncBaseTransport | None"

    def __post_init__(self) -> None:
        if not all(0 < time <= 86_400 for time in (self.timeout, self.attempt_timeout, self.connect_timeout)):
            raise InvalidArgumentError("a timeout must be above 0 and at most a day")
        if self.max_connections < 1:
            raise InvalidArgumentError("max_connections must be at least 1")


def warn_of_unused(cause: str, **options: object) -> None:
    if names := [name for name, value in options.items() if value]:
        warn(f"the client cannot use {' and '.join(names)} {cause}")


def read_variables(is_wanted: bool) -> Mapping[str, str]:
    """Returns the variables of the command `trandb`, without their prefix. An empty one counts as not set."""
    names = ("ENDPOINT", "DATABASE", "TOKEN", "TOKEN_FILE", "CA_CERT", "CLIENT_CERT", "CLIENT_KEY") if is_wanted else ()
    return {name: value for name in names if (value := os.environ.get(f"TRANDB_{name}"))}


def load_token(token: str | None, file: FilePath | None, variables: Mapping[str, str]) -> Token:
    """An argument comes before a variable, and the variable of the file before that of the token."""
    if token is not None:
        warn_of_unused("beside token", token_file=file)
    file = file or variables.get("TOKEN_FILE")
    if token is None and file:
        # The program may change its directory. A pipe can be read only once.
        path = Path(file).absolute()
        return Token(_read_token(path), path if os.path.isfile(path) else None)
    return Token(_check_token(variables.get("TOKEN", "") if token is None else token))


def _read_token(file: Path) -> str | None:
    try:
        data = file.read_bytes()
        token = data.decode("utf-16" if data[:2] in (b"\xff\xfe", b"\xfe\xff") else "utf-8-sig")
    except (OSError, UnicodeError) as error:
        raise InvalidArgumentError(f"the token's file {file} cannot be read: {error}") from None
    if '"hash"' in token:
        raise InvalidArgumentError(f"{file} must hold the token itself, not the server's hashes")
    return _check_token(token)


def _check_token(token: str) -> str | None:
    token = token.strip()
    if not (token.isascii() and token.isprintable()):
        raise InvalidArgumentError("the token contains a line break or a character outside of ASCII")
    return token or None


def load_tls(
    endpoints: Sequence[Endpoint], ca_cert: FilePath | None, client_cert: FilePath | None, client_key: FilePath | None
) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # A server's own certificate may stand in for its authority.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    # Some releases of Python set this option, which makes a cut connection look like a complete one.
    context.options &= ~getattr(ssl, "OP_IGNORE_UNEXPECTED_EOF", 0)
    try:
        if ca_cert:
            context.load_verify_locations(ca_cert)
        elif any(endpoint.is_tls for endpoint in endpoints):
            context.load_default_certs()
    except OSError as error:
        raise InvalidArgumentError(f"the authorities in {ca_cert} cannot be loaded: {error}") from None
    try:
        if client_cert:
            # Without a password OpenSSL would ask for one at the terminal.
            context.load_cert_chain(client_cert, client_key, password="")
    except OSError as error:
        raise InvalidArgumentError(f"the certificate {client_cert} or its key cannot be loaded: {error}") from None
    return context
