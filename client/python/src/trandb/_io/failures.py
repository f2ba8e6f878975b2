"""Errors of the network, as failures of an attempt."""

import ssl
from collections.abc import Iterator

from .._endpoints import Endpoint
from .._http import Failure

# In TLS 1.3 these arrive after the client's handshake has ended. The server has read no request.
_CERTIFICATE_ALERTS = ("CERTIFICATE_REQUIRED", "UNKNOWN_CA", "BAD_CERTIFICATE", "CERTIFICATE_EXPIRED")
# The reasons with which the releases of OpenSSL refuse a response in plain HTTP.
_NO_TLS_REASONS = ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE")


def broken(endpoint: Endpoint, error: BaseException, *, is_unsent: bool = False) -> Failure:
    causes = list(_causes(error))
    is_untrusted = any(map(_refuses_certificate, causes))
    is_unsent = is_unsent or is_untrusted
    detail = next(filter(None, map(str, causes)), type(error).__name__)
    message = f"{endpoint}: {'no connection' if is_unsent else 'the connection broke'} ({detail})"
    if is_unsent and any(getattr(cause, "reason", None) in _NO_TLS_REASONS for cause in causes):
        message += f"; if the server has no TLS, write http://{endpoint.authority}, which sends a token unencrypted"
    return Failure(message, is_open=not is_unsent, is_transient=True, is_untrusted=is_untrusted)


def check_close_notify(tls: ssl.SSLObject) -> None:
    """Raises unless the peer has ended TLS by its closing alert. asyncio and httpx report a cut as a normal end."""
    try:
        if tls.read(1) == b"":
            return
    except ssl.SSLZeroReturnError:
        return
    except ssl.SSLError:
        pass
    raise ConnectionError("it was cut without the closing alert of TLS")


def _refuses_certificate(error: BaseException) -> bool:
    return isinstance(error, ssl.SSLCertVerificationError) or (
        isinstance(error, ssl.SSLError) and any(alert in str(error) for alert in _CERTIFICATE_ALERTS)
    )


def _causes(error: BaseException | None) -> Iterator[BaseException]:
    while error is not None:
        yield error
        # httpcore drops the cause, but keeps it as an argument.
        error = error.__cause__ or next((part for part in error.args if isinstance(part, BaseException)), None)
