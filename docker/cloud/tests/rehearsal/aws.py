"""Does with the template what CloudFormation and ECS would do. The hosts' agent and the steps are the real ones."""

import json
import re
import secrets
import subprocess
import time
from functools import partial
from unittest.mock import patch

import pytest

from runtime import host_agent
from runtime.rollout import steps

from .. import fake_aws
from ..template import IMAGE, SECURE, synthesize, text
from ..waiting import LIMIT_SECONDS
from .clients import Client
from .containers import Container, docker


class Aws:
    certificate_names = ("*.trandb.internal",)

    def __init__(self, network, directory, credentials):
        self.network, self.directory, self.credentials = network, directory, credentials
        self.nodes, self.agents = {}, {}
        self.targets = set()
        self.template = None
        if credentials:
            (directory / SECURE["secret"]).write_text(
                json.dumps({path.name: path.read_text() for path in credentials.iterdir()})
            )
        # A synthesis under load would add to the clients' waits.
        self.templates = {
            size: synthesize(
                nodes=size[0], replicas=size[1], shards=size[2], image=IMAGE, **(SECURE if credentials else {})
            )
            for size in ((3, 3, 4), (5, 3, 4), (5, 5, 8), (3, 3, 8))
        }
        first = self.templates[3, 3, 4]
        for generated in first.ids("Secret"):
            (directory / generated).write_text(secrets.token_hex())
        outputs = first.json["Outputs"]
        token = credentials / "admin-token" if credentials else directory / text(outputs["AdminToken"]["Value"])
        self.token = token.read_text().strip()

    def deploy(self, count, replicas=3, shards=4):
        old, self.template = self.template, self.templates[count, replicas, shards]
        self.client = Client(self.template.one("TargetGroup")["Port"], self.credentials, self.token)
        if old:
            kept = old.resources.keys() & self.template.resources.keys()
            changed = [
                id
                for id in kept
                if old.resources[id].get("Properties") != self.template.resources[id].get("Properties")
            ]
            # Scaling alone restarts no node.
            assert changed == ["Members"] or old.one("Members")["Replicas"] != str(replicas)
            self._step("Update", "Members", OldResourceProperties=old.one("Members"))
        before, self.nodes = self.nodes, {}
        domain = self.template.one("PrivateDnsNamespace")["Name"]
        for service in self.template.all("ECS::Service"):
            record = self.template.one(
                "ServiceDiscovery::Service", text(service["ServiceRegistries"][0]["RegistryArn"])
            )
            host = f"{record['Name']}.{domain}"
            self.nodes[host] = self._prepare(host)
            if host not in before:
                self.start([host])
                self._step("Create", "Ready", node(host))
        if surplus := before.keys() - self.nodes.keys():
            self.lose(surplus)
        if old:
            first = json.dumps(self.templates[3, 3, 4].one("Fixed")["Settings"])
            properties = self.template.one("Shards") | {"Fixed": first}
            self._step("Update", "Shards", ResourceProperties=properties, OldResourceProperties=old.one("Shards"))

    def start(self, hosts):
        group = self.template.one("TargetGroup")
        assert group["HealthCheckProtocol"] == "HTTP"
        for host in hosts:
            self.network.start(host, self.nodes[host])
        for host in hosts:
            Client(group["Port"]).wait_for(host, group["HealthCheckPath"])
            (spec,) = self.template.one("TaskDefinition", node(host))["ContainerDefinitions"]
            form, *check = spec["HealthCheck"]["Command"]
            assert form == "CMD", "the image has no shell"
            docker("exec", self.network.ids[host], *check)
            self.targets.add(host)

    def lose(self, hosts):
        self.network.kill(hosts)
        self.targets -= set(hosts)

    def roll(self):
        for host in self.nodes:
            self._replace(host)

    def roll_back(self) -> None:
        """Undoes an update that has broken n2. CloudFormation may start with n1, which stops the service meanwhile."""
        first, second, _ = self.nodes
        self.lose([second])
        self._replace(first)
        self.start([second])
        self._step("Update", "Ready", node(second))

    def _replace(self, host: str) -> None:
        # ECS takes a task off the load balancer before it stops it: in a deployment, and when a host drains.
        self.targets.remove(host)
        self.network.stop(host)
        self.start([host])
        self._step("Update", "Ready", node(host))

    def trandb(self, *arguments, input=b""):
        return subprocess.check_output(self.agents[min(self.nodes)].trandb(*arguments), input=input).decode()

    def back_up(self):
        self._run_timers("backup")

    def restore(self):
        with pytest.raises(host_agent.HostError, match="the database is empty"):
            host_agent.main(self.agents[min(self.nodes)], ["backup", "--now"])
        (backup,) = self.directory.glob("*.backup")
        self.trandb("restore", "-", input=backup.read_bytes())

    def check_monitoring(self):
        """Checks that the hosts report the metric of each alarm."""
        self._run_timers("report")
        data = [json.loads(line) for line in (self.directory / "metrics").read_text().splitlines()]
        for alarm in self.template.all("Alarm"):
            keys = ("Namespace", "MetricName", "Dimensions")
            assert any(all(datum[key] == alarm[key] for key in keys) for datum in data), alarm

    def _run_timers(self, job):
        for host in self.nodes:
            unit = self.template.host_files(node(host))[f"/etc/systemd/system/trandb-{job}.service"]
            host_agent.main(self.agents[host], re.search(r"ExecStart=\S+ (.*)", unit)[1].split())

    def _step(self, request, kind, prefix="", **more):
        event = {
            "RequestType": request,
            "ResourceType": f"Custom::{kind}",
            "ResourceProperties": self.template.one(kind, prefix),
        }
        with patch.multiple(
            steps, find_instance=lambda step: step["Host"], trandb=self._send_command, POLL_SECONDS=0.2
        ):
            steps.run_step(event | more, time.monotonic() + LIMIT_SECONDS)

    def _send_command(self, host, arguments, _deadline):
        assert re.match(
            self.template.one("Document")["Content"]["parameters"]["arguments"]["allowedPattern"], arguments
        )
        done = subprocess.run(self.agents[host].trandb(*arguments.split()), input="", capture_output=True, text=True)
        if done.returncode != 0:
            raise steps.NotYet(done.stderr)

    def _prepare(self, host):
        """Sets a host up, and returns the container of its task."""
        agent = self.agents[host] = host_agent.Host(**self.template.agent_config(node(host)))
        files = str(self.directory / host / "secrets")
        paths = {agent.data_directory: self.network.volume(agent.volume), agent.secrets_directory: files}
        agent.data_directory, agent.secrets_directory = str(self.directory), files
        agent.aws = partial(fake_aws.command, self.directory)
        # Other rehearsals may use the same Docker.
        agent.container_label += self.network.name
        agent.fetch_secrets()

        task = self.template.one("TaskDefinition", node(host))
        (spec,) = task["ContainerDefinitions"]
        sources = {volume["Name"]: paths[volume["Host"]["SourcePath"]] for volume in task["Volumes"]}
        return Container(
            environment={entry["Name"]: text(entry["Value"]) for entry in spec["Environment"]},
            entrypoint=spec.get("EntryPoint", []),
            arguments=spec.get("Command", []),
            user=spec["User"],
            read_only=spec["ReadonlyRootFilesystem"],
            dropped_capabilities=spec["LinuxParameters"]["Capabilities"]["Drop"],
            memory=f"{spec['Memory']}m",
            mounts=[
                f"{sources[mount['SourceVolume']]}:{mount['ContainerPath']}:{'ro' if mount['ReadOnly'] else 'rw'}"
                for mount in spec["MountPoints"]
            ],
            stop_seconds=spec["StopTimeout"],
            ports=[port["ContainerPort"] for port in spec["PortMappings"]],
            dns_names=[host],
            labels={name: value + self.network.name for name, value in spec["DockerLabels"].items()},
        )


def node(host):
    return host.split(".")[0]
