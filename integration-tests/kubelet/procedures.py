"""The procedures of docs/operating/kubernetes.md, in the life of one database."""

import base64
import json
import time
from collections.abc import Callable
from typing import Any

from client import Client
from commands import error_of, wait_until
from inputs import IMAGE, PREVIOUS_CHART, PREVIOUS_IMAGE
from kubernetes import Kubernetes, ctr
from load import Load, Tally
from release import BACKUP, SECURE, WAIT, Release


class Procedures:
    def __init__(self, kubernetes: Kubernetes, load: Load) -> None:
        self._kubernetes, self._load = kubernetes, load
        self._release = Release("shop")
        self._backup, self._backed_up_keys = b"", range(0)

    def run(self) -> None:
        perform(self.install_previous_release)
        with self._load.running(lambda: Client(self._release.service_ip())):
            self._perform_under_load(self.upgrade)
            self._perform_under_load(self.roll_back)
            self._perform_under_load(self.upgrade_with_broken_pod)
            # With the cache, each restart of the previous release would have taken 30 s.
            self._kubernetes.start_dns(caches=True)
            restart = self._perform_under_load(self.restart_and_reshard)
            slowest = max(pod.seconds_until_ready() for pod in self._release.pods())
            self._perform_under_load(self.rebuild_node)
            self._perform_under_load(self.grow_to_five_nodes)
            self._perform_under_load(self.shrink_to_three_nodes)
            self._perform_under_load(self.enlarge_volumes)
            self._perform_under_load(self.kill_all_nodes)
            self._perform_under_load(self.back_up)
        self._load.read(Client(self._release.service_ip()), self._load.finished_keys())
        self._kubernetes.start_dns(caches=False)
        perform(self.remove_release)
        perform(self.restore_with_tls)
        perform(self.restore_and_turn_on_peer_tls)
        print("The rolling restart, with DNS answers cached for 30 s:")
        print(f"  longest stall: {restart.longest_stall:.2f} s (goal: 0.5 s)")
        print(f"  slowest pod: ready after {slowest} s (goal: 10 s)")
        assert not restart.failures, f"requests failed in the rolling restart: {restart.failures}"

    def install_previous_release(self) -> None:
        # A drain delay would only cost time: the previous release keeps its clients' connections until it ends.
        self._release.install(f"image={PREVIOUS_IMAGE},{SECURE},ipv6=true,drainDelaySeconds=0", PREVIOUS_CHART)
        wait_until(self._cluster, "the Service")

    def upgrade(self) -> None:
        self._release.upgrade(f"image={IMAGE},env.TRANDB_HOLD_VERSION=true")
        self._release.check_pods(IMAGE)

    def roll_back(self) -> None:
        self._release.helm("rollback", *WAIT)
        self._release.check_pods(PREVIOUS_IMAGE)

    def upgrade_with_broken_pod(self) -> None:
        release = self._release
        release.kubectl("set", "image", "pod/trandb-1", "trandb=localhost/missing")
        wait_until(lambda: not release.pods()[1].is_ready, "a broken pod")
        assert "trandb-1 is not ready" in error_of(lambda: release.upgrade(f"image={IMAGE}"))
        # The hook would try three times.
        assert "lower-pods-ready" in error_of(lambda: release.helm("rollback", "--timeout=2s"))
        hook = "job/trandb-lower-pods-ready"
        wait_until(lambda: release.kubectl("get", hook, "--output=jsonpath={.status.failed}"), "the hook's refusal")
        release.kubectl("delete", hook)

        release.kubectl("delete", "secret", "--selector=owner=helm,name=trandb,status=pending-rollback")
        release.upgrade(f"image={IMAGE},updateStrategy=OnDelete,drainDelaySeconds=5,adminPod=true", waits=False)
        release.replace_pods("trandb-1")
        release.upgrade("updateStrategy=RollingUpdate")
        self._release.check_pods(IMAGE)

    def restart_and_reshard(self) -> None:
        before = {pod.ip for pod in self._release.pods()}
        self._release.upgrade("shards=2,partitions={tenant/*/,jobs/}")
        self._release.check_pods(IMAGE)
        assert before.isdisjoint(pod.ip for pod in self._release.pods())
        self._wait_for_cluster(nodes=3)

    def rebuild_node(self) -> None:
        before = self._node_ids()
        self._release.kubectl("delete", "pvc/data-trandb-1", "pod/trandb-1")
        self._wait_for_cluster(nodes=3)
        assert len(self._node_ids() - before) == 1

    def grow_to_five_nodes(self) -> None:
        # OnDelete saves the rolling restarts that a new number of replicas causes.
        self._release.upgrade("nodes=5,replicasPerShard=5,updateStrategy=OnDelete")
        self._wait_for_cluster(nodes=5)

    def shrink_to_three_nodes(self) -> None:
        self._release.upgrade("nodes=3,replicasPerShard=3,updateStrategy=RollingUpdate")
        self._release.kubectl("delete", "pvc/data-trandb-3", "pvc/data-trandb-4")
        self._wait_for_cluster(nodes=3)

    def enlarge_volumes(self) -> None:
        release = self._release
        before = [pod.container_id for pod in release.pods()]
        request = json.dumps({"spec": {"resources": {"requests": {"storage": "50Gi"}}}})
        release.kubectl("patch", *(f"pvc/data-trandb-{ordinal}" for ordinal in range(3)), "--patch", request)
        release.kubectl("delete", "statefulset/trandb", "--cascade=orphan")
        release.upgrade("storage.size=50Gi")
        assert [pod.container_id for pod in release.pods()] == before

    def kill_all_nodes(self) -> None:
        self._release.check_pods(IMAGE)
        before = self._node_ids()
        for pod in self._release.pods():
            ctr("tasks", "kill", "--signal=SIGKILL", pod.container_id)
        wait_until(lambda: all(pod.restarts for pod in self._release.pods()), "the restarts")
        self._wait_for_cluster(nodes=3)
        assert self._node_ids() == before

    def back_up(self) -> None:
        release = self._release
        release.upgrade(BACKUP)
        self._backed_up_keys = self._load.finished_keys()
        release.kubectl("create", "job", "now", "--from=cronjob/trandb-backup")
        release.kubectl("wait", "job/now", "--for=condition=Complete", "--timeout=2m")
        self._backup = base64.b64decode(release.kubectl("logs", "job/now", "--container=upload"))

    def remove_release(self) -> None:
        self._release.helm("uninstall")
        assert len(self._release.kubectl("get", "pvc", "--output=name").split()) == 3
        self._release.kubectl("delete", "pvc", "--selector=app.kubernetes.io/instance=trandb")

    def restore_with_tls(self) -> None:
        release = self._release
        release.install(f"image={IMAGE},{SECURE},adminPod=true")
        wait_until(self._cluster, "the Service")
        ip = release.service_ip()
        assert Client(ip, has_token=False).call("GET", "/keys")[0] == 401
        assert Client(ip, has_certificate=False).call("GET", "/keys")[0] == 403
        assert all("trandb_group_has_leader" in Client(pod.ip).call("GET", "/metrics")[1] for pod in release.pods())
        assert not release.trandb("export")
        release.trandb("restore", "-", stdin=self._backup)
        self._load.read(Client(ip), self._backed_up_keys)

    def restore_and_turn_on_peer_tls(self) -> None:
        release = Release("plain")
        release.install(f"image={IMAGE},drainDelaySeconds=0,allowPlainPeers=true")
        release.trandb("restore", "-", pod="trandb-0", stdin=self._backup)
        release.upgrade("tls.peerSecret=peer")
        release.upgrade("allowPlainPeers=false")
        assert entries(release.trandb("export", pod="trandb-0")) == entries(self._release.trandb("export"))

    def _perform_under_load(self, procedure: Callable[[], None]) -> Tally:
        return perform_under_load(procedure, self._load)

    def _cluster(self) -> Any:
        status, body = Client(self._release.service_ip()).call("GET", "/cluster")
        return json.loads(body) if status == 200 else {}

    def _node_ids(self) -> set[int]:
        return {member["node"] for member in self._cluster()["members"]}

    def _wait_for_cluster(self, nodes: int) -> None:
        """Waits for a healthy cluster in which each node has a replica of both shards."""

        def has_shape() -> bool:
            cluster = self._cluster()
            voters = [len(group["voters"]) for group in cluster.get("groups", []) if group["shard"] is not None]
            return voters == [nodes, nodes] and len(cluster["members"]) == nodes

        self._release.wait_for_pods(nodes)
        wait_until(has_shape, f"two shards on {nodes} nodes")
        wait_until(lambda: not error_of(lambda: self._release.trandb("cluster", "status")), "a healthy cluster")


def perform(procedure: Callable[[], None], end: str = "\n") -> None:
    print(f"{procedure.__name__.replace('_', ' '):30}", end="")
    began = time.monotonic()
    procedure()
    print(f"{time.monotonic() - began:4.0f} s", end=end)


def perform_under_load(procedure: Callable[[], None], load: Load) -> Tally:
    perform(procedure, end="")
    tally = load.take_tally()
    causes = "".join(f"\n    {count} {cause}" for cause, count in tally.failures.most_common())
    counts = f"{tally.requests:6} requests, {tally.failures.total():4} failed"
    print(f"{counts}, longest stall {tally.longest_stall:5.2f} s{causes}")
    return tally


def entries(export: str) -> dict[str, str]:
    return {entry["key"]: entry["text"] for entry in map(json.loads, export.splitlines())}
