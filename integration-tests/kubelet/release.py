"""The Helm release `trandb` of a namespace."""

import json
from datetime import datetime
from pathlib import Path
from typing import Any

from commands import run, wait_until
from inputs import BUSYBOX_IMAGE, CHART, CREDENTIALS

# The files of `trandb certs` and `trandb token` behind the keys of each Secret.
SECRETS = {
    "server": {"tls.crt": "server.pem", "tls.key": "server.key", "ca.crt": "ca.pem"},
    "client": {"tls.crt": "client.pem", "tls.key": "client.key", "ca.crt": "ca.pem"},
    "peer": {"tls.crt": "peer.pem", "tls.key": "peer.key", "ca.crt": "peer-ca.pem"},
    "tokens": {"tokens": "tokens", "admin-token": "admin-token"},
}
SECURE = "tls.serverSecret=server,tls.clientSecret=client,tls.peerSecret=peer,tokensSecret=tokens"

ONE_SMALL_HOST = (
    "imagePullPolicy=Never,spread.onePodPerHost=false,storage.className=local,"
    "resources.requests.cpu=200m,resources.limits.memory=512Mi"
)
# The upload writes the backup to its log.
BACKUP = (
    f"backup.enabled=true,backup.destination=log,backup.upload.image={BUSYBOX_IMAGE},"
    "backup.upload.command={/busybox,base64,$(FILE)}"
)
NODES = "--selector=app.kubernetes.io/component=node"
WAIT = ("--wait", "--timeout=4m")


class Release:
    """Creates the namespace with its Secrets. `values` are in the form of Helm's `--set`."""

    def __init__(self, namespace: str) -> None:
        self._namespace = f"--namespace={namespace}"
        self.kubectl("create", "namespace", namespace)
        for name, files in SECRETS.items():
            sources = (f"--from-file={key}={CREDENTIALS / file}" for key, file in files.items())
            self.kubectl("create", "secret", "generic", name, *sources)

    def kubectl(self, *arguments: str, stdin: bytes = b"") -> str:
        return run("kubectl", self._namespace, *arguments, stdin=stdin)

    def helm(self, command: str, *arguments: str | Path) -> None:
        run("helm", self._namespace, command, "trandb", *arguments)

    def install(self, values: str, chart: Path = CHART) -> None:
        self.helm("install", chart, *WAIT, "--set", ONE_SMALL_HOST, "--set", values)

    def upgrade(self, values: str, *, waits: bool = True) -> None:
        self.helm("upgrade", CHART, "--reset-then-reuse-values", *(WAIT if waits else ()), "--set", values)

    def trandb(self, *arguments: str, pod: str = "deploy/trandb-admin", stdin: bytes = b"") -> str:
        return self.kubectl("exec", "-i", pod, "--", "/trandb", *arguments, stdin=stdin)

    def service_ip(self) -> str:
        return self.kubectl("get", "service/trandb", "--output=jsonpath={.spec.clusterIP}")

    def pods(self) -> list["Pod"]:
        """Returns the pods of the nodes, in their order."""
        return [Pod(item) for item in json.loads(self.kubectl("get", "pods", NODES, "--output=json"))["items"]]

    def check_pods(self, image: str) -> None:
        states = [(pod.image, pod.is_ready, pod.restarts) for pod in self.pods()]
        assert states == [(image, True, 0)] * 3, states
        assert "unknown setting" not in self.kubectl("logs", "trandb-0")

    def replace_pods(self, selector: str) -> None:
        """Deletes pods, and waits for their successors. kubectl's own wait can hang when a pod's name exists again."""
        count = len(self.pods())
        self.kubectl("delete", "pods", selector, "--wait=false")
        self.wait_for_pods(count)

    def wait_for_pods(self, count: int) -> None:
        wait_until(lambda: [pod.is_ready for pod in self.pods()] == [True] * count, f"{count} ready pods")


class Pod:
    """The state of a node's pod at one moment."""

    def __init__(self, item: dict[str, Any]) -> None:
        self._metadata, status = item["metadata"], item["status"]
        self._ready: dict[str, str] = next((it for it in status.get("conditions", []) if it["type"] == "Ready"), {})
        (container,) = status.get("containerStatuses", [{}])
        self.is_ready = self._ready.get("status") == "True" and "deletionTimestamp" not in self._metadata
        self.image: str = item["spec"]["containers"][0]["image"]
        self.ip: str = status.get("podIP", "")
        self.container_id: str = container.get("containerID", "").removeprefix("containerd://")
        self.restarts: int = container.get("restartCount", 0)

    def seconds_until_ready(self) -> int:
        created = datetime.fromisoformat(self._metadata["creationTimestamp"])
        return (datetime.fromisoformat(self._ready["lastTransitionTime"]) - created).seconds
