"""Does with the rendered chart what Helm, the controllers and the kubelet would do."""

import re
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace

from ..chart import BACKUP, ROLLBACK_HOOK, SECURE, pod_template, render
from ..waiting import wait_until
from .clients import Client
from .containers import Container

# The files of `trandb certs` behind the keys of each Secret.
SECRETS = {
    "server": {"tls.crt": "server.pem", "tls.key": "server.key", "ca.crt": "ca.pem"},
    "client": {"tls.crt": "client.pem", "tls.key": "client.key", "ca.crt": "ca.pem"},
    "peer": {"tls.crt": "peer.pem", "tls.key": "peer.key", "ca.crt": "peer-ca.pem"},
    "tokens": {"tokens": "tokens", "admin-token": "admin-token"},
}
HARDENED = SECURE | {"ipv6": True}


class Kubernetes:
    certificate_names = ("trandb.shop.svc", "*.trandb-nodes.shop.svc.cluster.local")

    def __init__(self, network, directory, credentials):
        self.network, self.directory, self.credentials = network, directory, credentials
        self.nodes = {}
        self.targets = set()

    def deploy(self, count, replicas=3, shards=4):
        self.objects = render(
            nodes=count, replicasPerShard=replicas, shards=shards, **BACKUP, **(HARDENED if self.credentials else {})
        )
        workload = self.objects["StatefulSet/trandb"]["spec"]
        pod = workload["template"]["spec"]
        (self.server,) = pod["containers"]
        self.ports = {port["name"]: port["containerPort"] for port in self.server["ports"]}
        (service_port,) = self.objects["Service/trandb"]["spec"]["ports"]
        self.client = Client(self.ports[service_port["targetPort"]], files=self.credentials)

        before, self.nodes = self.nodes, {}
        for name in (f"trandb-{ordinal}" for ordinal in range(workload["replicas"])):
            host = f"{name}.{workload['serviceName']}.shop.svc.cluster.local"
            container = self._container(name, pod, self.server, workload["volumeClaimTemplates"])
            self.nodes[host] = replace(container, dns_names=[host, "trandb.shop.svc"])
        if before:
            assert self._hook_succeeds("Job/trandb-shrink")
        if surplus := before.keys() - self.nodes.keys():
            self.lose(surplus)
        self.start(self.nodes.keys() - before.keys())
        if before:
            assert self._hook_succeeds("Job/trandb-reshard")

    def start(self, hosts):
        for host in hosts:
            self.network.start(host, self.nodes[host])
        for host in hosts:
            for kind in ("startup", "liveness", "readiness"):
                client, path = self._probe(kind)
                client.wait_for(host, path)
            self.targets.add(host)

    def lose(self, hosts):
        self.network.kill(hosts)
        self.targets -= set(hosts)

    def roll(self):
        client, path = self._probe("readiness")
        for host in reversed(self.nodes):
            # The Service drops a pod only after the signal.
            with ThreadPoolExecutor() as pool:
                stopped = pool.submit(self.network.stop, host)
                wait_until(lambda host=host: client.send(host, path) is None, f"{host} to be unready")
                self.targets.remove(host)
                stopped.result()
            self.start([host])

    def roll_back(self) -> None:
        """Breaks a pod, and asks the hook. It permits a rollback only if Kubernetes would replace that pod first."""
        _, second, highest = self.nodes
        for host in (second, highest):
            self.lose([host])
            assert self._hook_succeeds(ROLLBACK_HOOK) == (host == highest)
            self.start([host])

    def _hook_succeeds(self, name: str) -> bool:
        """Runs the job of a hook as often as Kubernetes would."""
        job = self.objects[name]
        pod = pod_template(job)["spec"]
        for _ in range(1 + job["spec"]["backoffLimit"]):
            with suppress(subprocess.CalledProcessError):
                for spec in pod.get("initContainers", []) + pod["containers"]:
                    self.network.run_job(self._container("job", pod, spec, claims=[]))
                return True
        return False

    def trandb(self, *arguments):
        return self.network.run_job(replace(self._job("CronJob/trandb-backup"), arguments=list(arguments)))

    def back_up(self):
        self.network.run_job(self._job("CronJob/trandb-backup"))

    def restore(self):
        """Restores the file that the upload would store."""
        (upload,) = pod_template(self.objects["CronJob/trandb-backup"])["spec"]["containers"]
        self.trandb("restore", environment("upload", upload)["FILE"])

    def check_monitoring(self):
        (endpoint,) = render(serviceMonitor={"enabled": True})["ServiceMonitor/trandb"]["spec"]["endpoints"]
        client = Client(self.ports[endpoint["port"]], files=self.credentials)
        assert all(b"trandb_group_has_leader" in client.send(host, endpoint["path"]) for host in self.nodes)

    def _probe(self, kind):
        probe = self.server[f"{kind}Probe"]["httpGet"]
        assert probe.get("scheme", "HTTP") == "HTTP"
        return Client(self.ports[probe["port"]]), probe["path"]

    def _job(self, name):
        pod = pod_template(self.objects[name])["spec"]
        return self._container("job", pod, pod.get("initContainers", pod["containers"])[0], claims=[])

    def _container(self, name, pod, spec, claims):
        sources = {volume["name"]: self._volume(name, volume) for volume in pod["volumes"]}
        for claim in (claim["metadata"]["name"] for claim in claims):
            sources[claim] = self.network.volume(f"{claim}-{name}")
        return Container(
            environment=environment(name, spec),
            entrypoint=spec.get("command", []),
            arguments=spec.get("args", []),
            user="{runAsUser}:{runAsGroup}".format(**pod["securityContext"]),
            read_only=spec["securityContext"]["readOnlyRootFilesystem"],
            dropped_capabilities=spec["securityContext"]["capabilities"]["drop"],
            memory=spec["resources"]["limits"]["memory"].removesuffix("i"),
            mounts=[
                f"{sources[mount['name']]}:{mount['mountPath']}:{'ro' if mount.get('readOnly') else 'rw'}"
                for mount in spec["volumeMounts"]
            ],
            stop_seconds=pod.get("terminationGracePeriodSeconds", 30),
            ports=[port["containerPort"] for port in spec.get("ports", [])],
        )

    def _volume(self, pod, volume):
        path = self.directory / f"{pod}-{volume['name']}"
        if not path.exists():
            path.mkdir()
            path.chmod(0o777)
            for secret in (source["secret"] for source in volume.get("projected", {}).get("sources", [])):
                for item in secret["items"]:
                    shutil.copyfile(self.credentials / SECRETS[secret["name"]][item["key"]], path / item["path"])
        return path


def environment(pod, container):
    fields = {"metadata.name": pod, "metadata.labels['topology.kubernetes.io/zone']": ""}
    variables = {}
    for entry in container["env"]:
        value = entry["value"] if "value" in entry else fields[entry["valueFrom"]["fieldRef"]["fieldPath"]]
        variables[entry["name"]] = re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], value)
    return variables
