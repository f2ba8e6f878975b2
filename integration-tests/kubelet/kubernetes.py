"""A Kubernetes of one host, inside the sandbox. Its files are in the working directory."""

import json
import os
import secrets
import subprocess
from pathlib import Path
from typing import Any

from commands import error_of, run, wait_until
from inputs import BUSYBOX_IMAGE, IMAGES
from sandbox import BRIDGE, HOST_IP, HOST_NAME, POD_NETWORK, SERVICE_NETWORK

# Each volume serves one claim, and is never reused.
VOLUMES = 16


def ctr(*arguments: str | Path) -> str:
    return run("ctr", "--namespace=k8s.io", *arguments)


def manifest(kind: str, name: str, **fields: Any) -> dict[str, Any]:
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **fields}


def write(name: str, content: str | dict[str, Any]) -> Path:
    path = Path(name).absolute()
    path.parent.mkdir(exist_ok=True)
    path.write_text(content if isinstance(content, str) else json.dumps(content))
    return path


class Kubernetes:
    """Starts all programs of Kubernetes. They end with the sandbox."""

    def __init__(self, cni_plugins: Path, logs: Path) -> None:
        self._logs = logs
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self._start_containerd(cni_plugins)
        self._start_control_plane()
        ctr("images", "import", IMAGES)
        self._start_kubelet()
        # With these zeros, the machine's connection tracking keeps its settings.
        self._start("""kube-proxy --kubeconfig=kubeconfig --oom-score-adj=0 --conntrack-max-per-core=0
            --conntrack-tcp-timeout-close-wait=0 --conntrack-tcp-timeout-established=0""")
        self.start_dns(caches=False)
        self._create_volumes()
        self._wait_for("wait", f"node/{HOST_NAME}", "--for=condition=Ready")

    def start_dns(self, *, caches: bool) -> None:
        """Starts or restarts CoreDNS. The cache keeps answers for 30 s."""
        if running := self._processes.get("coredns"):
            running.kill()
            running.wait()
        corefile = f"""
            . {{
                bind {HOST_IP}
                {"cache 30" if caches else ""}
                kubernetes cluster.local {{
                    kubeconfig kubeconfig test
                    ttl 30
                }}
            }}
        """
        self._start(f"coredns -conf {write('Corefile', corefile)}")

    def _start(self, command: str) -> None:
        words = command.split()
        with (self._logs / f"{words[0]}.log").open("a") as log:
            self._processes[words[0]] = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def _wait_for(self, *arguments: str) -> None:
        def succeeds() -> bool:
            for name, process in self._processes.items():
                assert process.poll() is None, f"{name} has ended"
            return not error_of(lambda: run("kubectl", *arguments))

        wait_until(succeeds, f"kubectl {' '.join(arguments)}")

    def _start_containerd(self, cni_plugins: Path) -> None:
        addresses = {"type": "host-local", "subnet": POD_NETWORK, "routes": [{"dst": SERVICE_NETWORK}]}
        plugin = {"type": "bridge", "bridge": BRIDGE, "ipam": addresses}
        network = write("cni/pods.conflist", {"cniVersion": "1.0.0", "name": "pods", "plugins": [plugin]})
        settings = f"""
            version = 2
            disabled_plugins = ["io.containerd.internal.v1.opt"]
            [plugins."io.containerd.grpc.v1.cri"]
            cni = {{ bin_dir = "{cni_plugins}", conf_dir = "{network.parent}" }}
            sandbox_image = "{BUSYBOX_IMAGE}"
            disable_apparmor = true
            restrict_oom_score_adj = true
        """
        self._start(f"containerd --config {write('containerd.toml', settings)}")

    def _start_control_plane(self) -> None:
        token = secrets.token_hex()
        write("users.csv", f"{token},admin,admin,system:masters\n")
        server = {"server": f"https://{HOST_IP}:6443", "certificate-authority": "apiserver.crt"}
        kubeconfig = {
            "clusters": [{"name": "test", "cluster": server}],
            "users": [{"name": "test", "user": {"token": token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        os.environ["KUBECONFIG"] = str(write("kubeconfig", kubeconfig))
        run("openssl", "genrsa", "-out", "accounts.key")
        # On a tmpfs, the syncs of etcd do not delay those of the nodes.
        self._start("etcd --data-dir=/run/etcd")
        self._start(f"""kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address={HOST_IP} --cert-dir=.
            --token-auth-file=users.csv --service-cluster-ip-range={SERVICE_NETWORK} --service-account-issuer=test
            --service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key
            --kubelet-preferred-address-types=InternalIP""")
        self._wait_for("get", "--raw=/readyz")
        flags = "--kubeconfig=kubeconfig --leader-elect=false --secure-port=0"
        self._start(f"kube-controller-manager {flags} --flex-volume-plugin-dir=/run/volume-plugins")
        self._start(f"kube-scheduler {flags}")

    def _start_kubelet(self) -> None:
        settings = {
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
            "authorization": {"mode": "AlwaysAllow"},
            "clusterDNS": [HOST_IP],
            "clusterDomain": "cluster.local",
            "resolvConf": "",
            # The kubelet must not change the machine.
            "cgroupRoot": f"/{Path.cwd().name}",
            "enforceNodeAllocatable": [],
            "oomScoreAdj": 0,
            "protectKernelDefaults": True,
            "volumePluginDir": "/run/volume-plugins",
            # It must accept a machine with swap, or with a nearly full disk.
            "evictionHard": {"nodefs.available": "0%"},
            "failSwapOn": False,
            "imageGCHighThresholdPercent": 100,
        }
        self._start(f"kubelet --kubeconfig=kubeconfig --node-ip={HOST_IP} --config={write('kubelet.json', settings)}")

    def _create_volumes(self) -> None:
        fields = {"provisioner": "kubernetes.io/no-provisioner", "allowVolumeExpansion": True}
        objects = [manifest("StorageClass", "local", apiVersion="storage.k8s.io/v1", **fields)]
        host = {"key": "kubernetes.io/hostname", "operator": "In", "values": [HOST_NAME]}
        for number in range(VOLUMES):
            folder = Path(f"/var/lib/volume-{number}")
            folder.mkdir()
            spec = {
                "storageClassName": "local",
                "accessModes": ["ReadWriteOnce"],
                "capacity": {"storage": "50Gi"},
                "local": {"path": str(folder)},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}},
            }
            objects.append(manifest("PersistentVolume", folder.name, spec=spec))
        run("kubectl", "create", "--filename=-", stdin="\n".join(map(json.dumps, objects)).encode())
