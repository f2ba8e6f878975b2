"""Errors of the network, as failures of an attempt."""

import ssl
from collections.abc import Iterator

from .._endpoints import Endpoint
from .._http import Failure

# In TLS 1.3 these arrive after the client's handshake has ended. The server has read no request.
_CERTIFICATE_ALERTS = ("CERTIFICATE_REQUIRED", "UNKNOWN_CA", "BAD_CERTIFICATE", "CERTIFICATE_EXPIRED")


def broken(endpoint: Endpoint, error: BaseException, *, is_unsent: bool = False) -> Failure:
    causes = list(_causes(error))
    is_unsent = is_unsent or any(
        isinstance(cause, ssl.SSLError) and any(alert in str(cause) for alert in _CERTIFICATE_ALERTS)
        for cause in causes
    )
    detail = next(filter(None, map(str, causes)), type(error).__name__)
    message = f"{endpoint}: {'no connection' if is_unsent else 'the connection broke'} ({detail})"
    return Failure(message, is_open=not is_unsent, is_transient=True)


def _causes(error: BaseException | None) -> Iterator[BaseException]:
    while error is not None:
        yield error
        error = error.__cause__
