"""The server, the certificates and the proxies of the cases."""

import ssl
import subprocess
from collections.abc import Iterable, Sequence
from contextlib import ExitStack, closing
from pathlib import Path

from trandb.testing import TestServer

from callers import ATTEMPT_SECONDS, BINARIES, COMMAND, HERE, Call, Limits, Result, run_calls
from proxy import Fault, Proxy, healthy

# Only a failing test waits this long.
_TIMEOUT_SECONDS = 30
_HOSTS = "db.invalid,two.invalid,four.invalid,dotted.invalid."


def _refuse_final_dot(_socket: object, name: str | None, _context: object) -> int | None:
    """RFC 6066 forbids the dot in the name that a client sends."""
    return ssl.ALERT_DESCRIPTION_UNRECOGNIZED_NAME if name and name.endswith(".") else None


class Site:
    """The parts that all cases share. The token has rights for the keys that begin with `app-`."""

    def __init__(self, stack: ExitStack, folder: Path) -> None:
        self.folder = folder
        self._run("cc", "-shared", "-fPIC", "-o", "resolver.so", HERE / "resolver.c", "-ldl")
        self._issue("stranger")
        self._issue("root")
        self._issue("intermediate", issuer="root")
        names = "subjectAltName=IP:127.0.0.1,DNS:db.invalid"
        self._issue("server", "-addext", "basicConstraints=CA:FALSE", "-addext", names, issuer="intermediate")
        (folder / "chain.pem").write_text(
            (folder / "server.pem").read_text() + (folder / "intermediate.pem").read_text()
        )
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(folder / "chain.pem", folder / "server.key")
        self.tls.sni_callback = _refuse_final_dot
        self.token = self._run(COMMAND, "token", "new", "--read", "app-", "--write", "app-", "--append", "tokens")
        self.narrow_token = self._run(COMMAND, "token", "new", "--read", "other-", "--append", "tokens")
        flags = ["--tokens", str(folder / "tokens"), "--allowed-hosts", _HOSTS]
        self.server = stack.enter_context(TestServer(*flags, program=BINARIES / "trandb-server"))
        self.db = self.server.client(token=self.token, timeout=_TIMEOUT_SECONDS)
        self.database: str = self.db.cluster()["database"]
        self.other_server = stack.enter_context(TestServer(*flags, program=BINARIES / "trandb-server"))
        """The server of an unrelated database."""
        self.other_db = self.other_server.client(token=self.token, timeout=_TIMEOUT_SECONDS)

    def _issue(self, name: str, *options: str, issuer: str | None = None) -> None:
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", f"{name}.key"]
        signer = ["-CA", f"{issuer}.pem", "-CAkey", f"{issuer}.key"] if issuer else []
        self._run("openssl", "req", "-x509", "-subj", f"/CN={name}", "-out", f"{name}.pem", *key, *signer, *options)

    def _run(self, *command: str | Path) -> str:
        return subprocess.run(command, cwd=self.folder, check=True, capture_output=True, text=True).stdout


class Trial:
    """One case with one caller. It has its own key, token file and proxies."""

    def __init__(self, stack: ExitStack, site: Site, caller: str, case: str) -> None:
        self.stack, self.site, self.caller = stack, site, caller
        self.key = f"app-{case}-{caller}"
        self.token_file = site.folder / f"{self.key}.token"
        self.token_file.write_text(site.token)

    def proxy(self, *faults: Fault, has_tls: bool = False, address: tuple[str, int] = ("127.0.0.1", 0)) -> Proxy:
        upstream, tls = self.site.server.url.removeprefix("http://"), self.site.tls if has_tls else None
        return self.stack.enter_context(closing(Proxy(upstream, faults or [healthy], address, tls)))

    def run(
        self,
        endpoints: Sequence[str],
        calls: Iterable[Call],
        *,
        timeout: int = _TIMEOUT_SECONDS,
        attempt_timeout: int = ATTEMPT_SECONDS,
        retries: int = 1,
        ca: str = "root",
        knows_database: bool = True,
    ) -> list[Result]:
        """Makes `calls` with a new client. `ca` names the certificate to trust.

        Without `knows_database`, a read precedes the first write, and meets the first fault of a proxy.
        """
        variables = {
            "TRANDB_ENDPOINT": ",".join(endpoints),
            "TRANDB_TOKEN_FILE": self.token_file.name,
            "LD_PRELOAD": str(self.site.folder / "resolver.so"),
        }
        if knows_database:
            variables["TRANDB_DATABASE"] = self.site.database
        if endpoints[0].startswith("https:"):
            variables["TRANDB_CA_CERT"] = str(self.site.folder / f"{ca}.pem")
        return run_calls(self.caller, calls, self.site.folder, variables, Limits(timeout, attempt_timeout, retries))
