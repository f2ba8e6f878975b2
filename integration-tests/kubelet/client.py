"""Clients that keep their connection alive, and never retry."""

import http.client
import socket
import ssl

from inputs import CREDENTIALS, SERVICE_NAME


class PlainClient(http.client.HTTPConnection):
    def __init__(self, ip: str, token: str = "") -> None:
        super().__init__(SERVICE_NAME, 8080)
        self._ip = ip
        self._headers = {"Authorization": f"Bearer {token}"} if token else {}

    def connect(self) -> None:
        self.sock = socket.create_connection((self._ip, self.port), timeout=10)
        self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)

    def call(self, method: str, path: str, body: str | None = None) -> tuple[int, str]:
        """Returns the status and the body of the response. Without a response, returns 0 and the error."""
        try:
            self.request(method, path, body, self._headers)
            response = self.getresponse()
            return response.status, response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            self.close()
            return 0, repr(error)


class Client(PlainClient):
    """A client of a release with mutual TLS and tokens."""

    def __init__(self, ip: str, *, has_certificate: bool = True, has_token: bool = True) -> None:
        super().__init__(ip, (CREDENTIALS / "admin-token").read_text() if has_token else "")
        self._tls = ssl.create_default_context(cafile=CREDENTIALS / "ca.pem")
        if has_certificate:
            self._tls.load_cert_chain(CREDENTIALS / "client.pem", CREDENTIALS / "client.key")

    def connect(self) -> None:
        super().connect()
        self.sock = self._tls.wrap_socket(self.sock, server_hostname=self.host)
