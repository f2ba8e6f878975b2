"""Installs and upgrades the chart at a real API server. There is no kubelet, so no pod runs."""

import base64
import json
import os
import socket
import subprocess
import uuid
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any
from unittest.mock import patch

import pytest

from .chart import ALL_OPTIONS, SECURE, WORKLOADS, HelmError, helm, pod_template, render
from .waiting import wait_until


def free_ports(count):
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


@pytest.fixture(scope="module", autouse=True)
def api_server(tmp_path_factory):
    home, token = tmp_path_factory.mktemp("kubernetes"), uuid.uuid4().hex
    port, *etcd_ports = free_ports(3)
    store, peers = (f"http://127.0.0.1:{port}" for port in etcd_ports)
    (home / "tokens").write_text(f"{token},admin,admin,system:masters\n")
    subprocess.run(["openssl", "genrsa", "-out", home / "key"], check=True)
    commands = [
        f"etcd --listen-client-urls={store} --advertise-client-urls={store} --listen-peer-urls={peers}",
        f"""kube-apiserver --etcd-servers={store} --bind-address=127.0.0.1 --secure-port={port} --cert-dir=.
            --advertise-address=127.0.0.1 --endpoint-reconciler-type=none --service-cluster-ip-range=192.0.2.0/24
            --token-auth-file=tokens --disable-admission-plugins=ServiceAccount,StorageObjectInUseProtection
            --service-account-issuer=test --service-account-key-file=key --service-account-signing-key-file=key""",
    ]
    server = {"server": f"https://127.0.0.1:{port}", "certificate-authority": str(home / "apiserver.crt")}
    config = {
        "clusters": [{"name": "test", "cluster": server}],
        "users": [{"name": "test", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    }
    (home / "config").write_text(json.dumps(config))
    with ExitStack() as stack:
        stack.enter_context(patch.dict(os.environ, KUBECONFIG=str(home / "config"), KUBECACHEDIR=str(home / "cache")))
        log = stack.enter_context((home / "log").open("w"))
        for command in commands:
            stack.callback(stack.enter_context(subprocess.Popen(command.split(), cwd=home, stderr=log)).kill)
        ready = ["kubectl", "get", "--raw", "/readyz"]
        wait_until(lambda: subprocess.run(ready, capture_output=True).returncode == 0, f"the server of {log.name}")
        yield


class Release:
    """A release in a namespace of its own, under the strictest Pod Security Standard."""

    def __init__(self, **values):
        self.namespace = f"test-{uuid.uuid4()}"
        self.create("Namespace", self.namespace, {}, {"pod-security.kubernetes.io/enforce": "restricted"})
        self.upgrade("--install", **values)

    def kubectl(self, *arguments, input=None):
        return subprocess.check_output(["kubectl", "--namespace", self.namespace, *arguments], input=input, text=True)

    def create(self, kind, name, spec, labels=None):
        found = {"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "labels": labels}, "spec": spec}
        self.kubectl("create", "--filename", "-", input=json.dumps(found))

    def upgrade(self, *flags, **values):
        helm("upgrade", "trandb", "--namespace", self.namespace, *flags, **values)

    def helm(self, command: str, *arguments: str) -> None:
        subprocess.run(["helm", command, "trandb", "--namespace", self.namespace, *arguments], check=True)

    def credentials(self) -> dict[str, bytes]:
        data = json.loads(self.kubectl("get", "secret/trandb-credentials", "--output", "json"))["data"]
        return {key: base64.b64decode(value) for key, value in data.items()}

    def create_pod(self, *without: str) -> None:
        """Creates the highest pod as the controller would, but without some variables."""
        pod = self.spec()["template"]["spec"]
        pod["volumes"].append({"name": "data", "persistentVolumeClaim": {"claimName": "data"}})
        (server,) = pod["containers"]
        server["env"] = [entry for entry in server["env"] if entry["name"] not in without]
        self.create("Pod", "trandb-2", pod)

    def spec(self, name="statefulset/trandb"):
        return json.loads(self.kubectl("get", name, "--output", "json"))["spec"]

    def images(self) -> list[str]:
        """Returns the images of the pods, in their order."""
        return self.kubectl("get", "pods", "--output", "jsonpath={.items[*].spec.containers[0].image}").split()

    def set_ready(self, ordinal: int, is_ready: bool) -> None:
        """Reports a pod's state as the kubelet would."""
        ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": "2020-01-01T00:00:00Z"}
        status = json.dumps({"status": {"phase": "Running", "conditions": [ready]}})
        self.kubectl("patch", f"pod/trandb-{ordinal}", "--subresource", "status", "--patch", status)


@pytest.fixture
def controller() -> Iterator[None]:
    """Runs the controller of StatefulSets."""
    flags = ["--controllers=statefulset", "--leader-elect=false", "--secure-port=0"]
    with subprocess.Popen(["kube-controller-manager", "--kubeconfig", os.environ["KUBECONFIG"], *flags]) as process:
        yield
        process.kill()


def test_pods_meet_restricted_standard():
    release, objects = Release(**ALL_OPTIONS), render(**ALL_OPTIONS)
    for name in WORKLOADS:
        pod = pod_template(objects[name])["spec"]
        pod["volumes"].append({"name": "data", "persistentVolumeClaim": {"claimName": "data"}})
        release.create("Pod", name.split("/")[1], pod)


def test_secrets_are_generated_once() -> None:
    release = Release()
    first = release.credentials()
    values = {*first.values(), *Release().credentials().values()}
    assert [len(value) for value in values] == [43] * 4
    release.upgrade(nodes=4)
    assert release.credentials() == first
    # The third revision does not have the Secret.
    release.upgrade(**SECURE, nodes=4)
    release.helm("rollback", "1", "--no-hooks")
    assert release.credentials() == first
    release.helm("uninstall")
    release.upgrade("--install")
    assert release.credentials() == first


def test_open_pods_adopt_secrets_in_two_upgrades() -> None:
    release = Release(credentialsSecret="none")
    release.create_pod("TRANDB_ADMIN_TOKEN_FILE", "TRANDB_PEER_SECRET_FILE")
    with pytest.raises(HelmError, match="--set allowPlainPeers=true,insecure=true,"):
        release.upgrade()
    release.upgrade(allowPlainPeers=True, insecure=True)
    # The first upgrade has not replaced the pod yet.
    with pytest.raises(HelmError, match="--set allowPlainPeers=true,"):
        release.upgrade()
    release.kubectl("delete", "pod/trandb-2")
    release.create_pod()
    release.upgrade()


def test_pods_with_own_credentials_need_one_upgrade() -> None:
    release = Release(**SECURE)
    release.create_pod()
    release.upgrade(**SECURE, image="new")


@pytest.mark.parametrize(("before", "after"), [({}, SECURE), (SECURE, {"tokensSecret": "tokens"})])
def test_other_peer_credentials_need_plain_peers_first(before: dict[str, Any], after: dict[str, Any]) -> None:
    release = Release(**before)
    release.create_pod()
    with pytest.raises(HelmError, match="delete all pods together"):
        release.upgrade(**after, allowPlainPeers=True)
    release.upgrade(**after, updateStrategy="OnDelete")
    release.upgrade(**before, allowPlainPeers=True)
    release.kubectl("delete", "pod/trandb-2")
    release.create_pod()
    release.upgrade(**after, allowPlainPeers=True)


def test_lost_secret_is_not_replaced_under_running_pods() -> None:
    release = Release()
    release.create_pod()
    release.kubectl("delete", "secret/trandb-credentials")
    with pytest.raises(HelmError, match="trandb-credentials is gone"):
        release.upgrade()


def test_pods_stay_until_hook_succeeds():
    release = Release()
    release.upgrade(nodes=5)
    with pytest.raises(HelmError, match="pre-upgrade"):
        release.upgrade("--timeout=1s", nodes=3)
    assert (
        "trandb-0,trandb-1,trandb-2" in release.spec("job/trandb-shrink")["template"]["spec"]["containers"][0]["args"]
    )
    assert release.spec()["replicas"] == 5


def test_other_number_of_replicas_runs_the_hook():
    release = Release()
    with pytest.raises(HelmError, match="pre-upgrade"):
        release.upgrade("--timeout=1s", nodes=5, replicasPerShard=5)
    (replicas,) = release.spec("job/trandb-shrink")["template"]["spec"]["initContainers"]
    assert replicas["args"][:3] == ["cluster", "replicas", "5"]


def test_removed_node_needs_new_volume():
    release = Release()
    release.create("PersistentVolumeClaim", "data-trandb-4", release.spec()["volumeClaimTemplates"][0]["spec"])
    with pytest.raises(HelmError, match="delete pvc data-trandb-4"):
        release.upgrade(nodes=5)
    release.kubectl("delete", "pvc", "data-trandb-4")
    release.upgrade(nodes=5)


@pytest.mark.parametrize("shards", [2, 6, 12])
def test_shards_can_only_be_doubled(shards):
    with pytest.raises(HelmError, match="shards began at 4"):
        Release(shards=4).upgrade(shards=shards)


@pytest.mark.parametrize(("first", "shards"), [({}, "1"), ({"shards": 4}, "4")])
def test_release_that_names_no_shards_keeps_them(first, shards):
    release = Release(**first)
    release.upgrade("--reset-values", "--timeout=1s")
    installed = json.loads(release.kubectl("get", "statefulset/trandb", "--output", "json"))
    annotations = installed["metadata"]["annotations"]
    assert annotations["trandb/shards"] == annotations["trandb/foundingShards"] == shards
    assert "TRANDB_SHARDS" not in json.dumps(installed["spec"])


def test_nodes_and_hook_get_the_partitions():
    release = Release()
    with pytest.raises(HelmError, match="partitions"):
        release.upgrade(shards=2, partitions=["t/*"])
    with pytest.raises(HelmError, match="post-upgrade"):
        release.upgrade("--timeout=1s", shards=2, partitions=["t/*/", "jobs/"])
    (reshard,) = release.spec("job/trandb-reshard")["template"]["spec"]["containers"]
    assert reshard["args"][-2:] == ["--partition=t/*/", "--partition=jobs/"]
    (node,) = release.spec("statefulset/trandb")["template"]["spec"]["containers"]
    assert {"name": "TRANDB_PARTITION", "value": "t/*/,jobs/"} in node["env"]


def test_hook_doubles_the_shards_until_it_has_succeeded():
    release = Release()
    for _ in range(2):
        with pytest.raises(HelmError, match="post-upgrade"):
            release.upgrade("--timeout=1s", shards=16)
        (reshard,) = release.spec("job/trandb-reshard")["template"]["spec"]["containers"]
        assert reshard["args"] == ["cluster", "reshard", "16", "--detach"]


def test_broken_update_is_undone_without_second_stop(controller: None) -> None:
    def wait_for(*images: str) -> None:
        wait_until(lambda: release.images() == list(images), f"the images {images}")

    release = Release(image="old")
    wait_for("old", "old", "old")
    for ordinal in range(3):
        release.set_ready(ordinal, True)
    release.upgrade(image="new")
    wait_for("old", "old", "new")
    # Only the highest pod is not ready, so an upgrade is still permitted.
    release.upgrade(image="new")
    release.set_ready(2, True)
    wait_for("old", "new", "new")

    # trandb-1 never becomes ready. No job runs here, so the hook only shows that Helm waits for it.
    with pytest.raises(HelmError, match="trandb-1 is not ready, and an update would also stop trandb-2"):
        release.upgrade(image="old")
    rollback = ["helm", "rollback", "trandb", "1", "--namespace", release.namespace, "--timeout=1s"]
    assert "lower-pods-ready" in subprocess.run(rollback, capture_output=True, text=True).stderr
    # Helm leaves the refused rollback pending, which blocks upgrades.
    release.kubectl("delete", "secret", "--selector", "owner=helm,name=trandb,status=pending-rollback")

    release.upgrade(image="old", updateStrategy="OnDelete")
    release.kubectl("delete", "pod/trandb-1", "--wait=false")
    wait_for("old", "old", "new")
    release.set_ready(1, True)
    release.upgrade(image="old")
    wait_for("old", "old", "old")
