"""Rehearses the life of a cluster under load, with the real image and the settings of the AWS stack."""

import base64
import json
import os
import ssl
from contextlib import closing

import pytest

from ..waiting import wait_until
from .aws import Aws
from .clients import Client, Load
from .containers import IMAGE, Network, docker


@pytest.fixture
def network(monkeypatch):
    with closing(Network()) as network:
        monkeypatch.setattr("socket.getaddrinfo", network.resolve)
        monkeypatch.setenv("no_proxy", "*")
        yield network
        for host in network.ids:
            print(f"The log of {host} ends:", *network.log(host).splitlines()[-15:], sep="\n")


def create_credentials(directory, names):
    directory.mkdir()
    options = ["--rm", "--network=none", f"--user={os.getuid()}", f"--volume={directory}:/out", "--entrypoint=/trandb"]
    docker("run", *options, IMAGE, "certs", "/out", "--host", ",".join(names))
    token = docker("run", *options, IMAGE, "token", "new", "--name=admin", "--admin", "--append=/out/tokens")
    (directory / "admin-token").write_text(f"{token}\n")
    return directory


def members(platform):
    """Returns the ids of the members. A node that has lost its data directory gets a new one."""
    for host in platform.nodes:
        platform.client.wait_for(host, "/readyz")
    return {member["node"] for member in json.loads(platform.client.send(max(platform.nodes), "/cluster"))["members"]}


def groups(platform):
    view = json.loads(platform.client.send(min(platform.nodes), "/cluster"))
    return [group for group in view["groups"] if group["shard"] is not None]


def replicas(platform):
    return {len(group["voters"]) for group in groups(platform)}


def check_access_is_enforced(platform, credentials):
    assert Client(platform.client.port, credentials).send(min(platform.nodes), "/cluster") is None
    if credentials:
        without_certificate = Client(platform.client.port, credentials, platform.token)
        without_certificate.context = ssl.create_default_context(cafile=credentials / "ca.pem")
        assert without_certificate.send(min(platform.nodes), "/cluster") is None


def contents(platform):
    lines = map(json.loads, platform.trandb("export").splitlines())
    return {line["key"]: line.get("text") or base64.b64decode(line["value"]).decode() for line in lines}


@pytest.mark.parametrize("access", ["default", "secure"])
def test_acknowledged_writes_survive(access, network, tmp_path, capsys):
    credentials = create_credentials(tmp_path / "credentials", Aws.certificate_names) if access == "secure" else None
    platform = Aws(network, tmp_path, credentials)
    platform.deploy(3)
    founders = members(platform)
    check_access_is_enforced(platform, credentials)
    with Load(platform) as load:
        with load.phase("no change"):
            pass
        with load.phase("rolling update"):
            platform.roll()
        with load.phase("rollback"):
            platform.roll_back()
        with load.phase("all nodes killed"):
            platform.lose(platform.nodes)
            platform.start(platform.nodes)
        assert members(platform) == founders
        with load.phase("from 3 to 5 nodes"):
            platform.deploy(5)
        assert len(members(platform)) == 5
        with load.phase("from 3 to 5 replicas, and from 4 to 8 shards"):
            platform.deploy(5, replicas=5, shards=8)
            wait_until(lambda: len(groups(platform)) == 8, "eight shards")
        wait_until(lambda: replicas(platform) == {5}, "five replicas of each shard")
        # The surplus nodes are killed as soon as the template permits it.
        with load.phase("from 5 to 3 nodes and replicas"):
            platform.deploy(3, shards=8)
        assert members(platform) == founders
        assert json.loads(platform.client.send(min(platform.nodes), "/cluster"))["replicas"] == 3
    assert not load.acknowledged.items() - contents(platform).items()

    platform.back_up()
    platform.check_monitoring()
    platform.lose(platform.nodes)
    network.delete_volumes()
    platform.start(platform.nodes)
    assert len(members(platform)) == 3
    assert not contents(platform)
    platform.restore()
    assert not load.acknowledged.items() - contents(platform).items()

    with capsys.disabled():
        print(f"\n{access}: {len(load.acknowledged)} writes kept and restored", *load.report, sep="\n  ")
