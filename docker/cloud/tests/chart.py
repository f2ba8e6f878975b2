"""Renders the Helm chart."""

import json
import subprocess
from pathlib import Path

import yaml

CHART = Path(__file__).parents[2] / "helm" / "trandb"
VERSIONS = ["1.32", "1.33", "1.34", "1.35", "1.36", "1.37"]

TLS = {"serverSecret": "server", "clientSecret": "client", "peerSecret": "peer"}
SECURE = {"tls": TLS, "tokensSecret": "tokens"}
ROLLBACK_HOOK = "Job/trandb-lower-pods-ready"
WORKLOADS = [
    "StatefulSet/trandb",
    "Job/trandb-shrink",
    "Job/trandb-reshard",
    ROLLBACK_HOOK,
    "CronJob/trandb-backup",
    "Deployment/trandb-admin",
]
BACKUP = {"backup": {"enabled": True, "destination": "s3://bucket/db", "upload": {"image": "uploader:1"}}}
ALL_OPTIONS = (
    SECURE
    | BACKUP
    | {
        "nodes": 5,
        "adminPod": True,
        "ipv6": True,
        "tls": TLS | {"peerName": "peer.trandb.shop.internal"},
        "replicasPerShard": 5,
        "shards": 4,
        "env": {"TRANDB_HOLD_VERSION": True},
        "imagePullSecrets": [{"name": "registry"}],
        "networkPolicy": {"clients": [{"podSelector": {"matchLabels": {"app": "shop"}}}]},
        "nodeSelector": {"pool": "databases"},
        "storage": {"className": "fast"},
        "tolerations": [{"key": "databases", "operator": "Exists"}],
    }
)


class HelmError(Exception):
    pass


def helm(*arguments, **values):
    values = json.dumps({"image": "trandb:test"} | values)
    command = ["helm", *arguments, CHART, "--values", "-"]
    done = subprocess.run(command, input=values, capture_output=True, text=True, timeout=120)
    if done.returncode != 0:
        raise HelmError(done.stdout + done.stderr)
    return done.stdout


def render(release="trandb", **values):
    """Returns the objects of a release in the namespace `shop`, by KIND/NAME."""
    values = {"credentialsSecret": "credentials"} | values
    output = helm("template", release, "--namespace", "shop", "--kube-version", VERSIONS[0], **values)
    return {f"{found['kind']}/{found['metadata']['name']}": found for found in yaml.safe_load_all(output) if found}


def pod_template(workload):
    return workload["spec"].get("jobTemplate", workload)["spec"]["template"]
