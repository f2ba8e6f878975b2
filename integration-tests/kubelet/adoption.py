"""The upgrade of a release without credentials, by the steps of CHANGELOG.md."""

import base64
from pathlib import Path

from client import PlainClient
from commands import error_of, wait_until
from inputs import CHART, IMAGE, PREVIOUS_CHART, PREVIOUS_IMAGE
from load import Load
from procedures import perform, perform_under_load
from release import WAIT, Release


class Adoption:
    def __init__(self, load: Load) -> None:
        self._load = load
        self._release = Release("open")
        self._ip = ""

    def run(self) -> None:
        load = self._load
        perform(self.install_without_credentials)
        with load.running(lambda: PlainClient(self._ip)):
            tallies = [perform_under_load(self.offer_secrets, load)]
            token = self._token()
            tallies += [perform_under_load(step, load) for step in (self.withdraw_secrets, self.offer_secrets)]
        with load.running(lambda: PlainClient(self._ip, token)):
            tallies.append(perform_under_load(self.require_secrets, load))
        perform(self.reinstall)
        assert PlainClient(self._ip).call("GET", "/keys")[0] == 401
        load.read(PlainClient(self._ip, token), load.finished_keys())
        self._release.helm("uninstall")
        assert not any(tally.failures for tally in tallies), "requests failed in the upgrade"

    def install_without_credentials(self) -> None:
        self._install(PREVIOUS_IMAGE, PREVIOUS_CHART)
        refusal = error_of(lambda: self._release.upgrade(f"image={IMAGE}"))
        assert "--set allowPlainPeers=true,insecure=true" in refusal, refusal

    def offer_secrets(self) -> None:
        self._release.upgrade(f"image={IMAGE},allowPlainPeers=true,insecure=true,env.TRANDB_HOLD_VERSION=true")
        self._release.check_pods(IMAGE)

    def withdraw_secrets(self) -> None:
        self._release.helm("rollback", *WAIT)
        self._release.check_pods(PREVIOUS_IMAGE)

    def require_secrets(self) -> None:
        self._release.upgrade("allowPlainPeers=false,insecure=false,env.TRANDB_HOLD_VERSION=false")
        self._release.check_pods(IMAGE)

    def reinstall(self) -> None:
        self._release.helm("uninstall", "--cascade=foreground", *WAIT)
        self._install(IMAGE, CHART)

    def _install(self, image: str, chart: Path) -> None:
        self._release.install(f"image={image}", chart)
        self._ip = self._release.service_ip()
        wait_until(lambda: PlainClient(self._ip).call("GET", "/readyz")[0] == 200, "the Service")

    def _token(self) -> str:
        encoded = self._release.kubectl("get", "secret/trandb-credentials", "--output=jsonpath={.data.admin-token}")
        return base64.b64decode(encoded).decode()
