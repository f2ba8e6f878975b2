"""The names, defaults and values of the chart on which docs/operating/kubernetes.md relies."""

import re
from typing import Any

import pytest

from .chart import CHART, ROLLBACK_HOOK, SECURE, VERSIONS, HelmError, helm, pod_template, render

MANUAL = (CHART.parents[2] / "docs/operating/kubernetes.md").read_text()
SHRINK_HOOK = "Job/trandb-shrink"


@pytest.fixture(scope="module")
def default() -> dict[str, Any]:
    return render()


def variables(objects: dict[str, Any]) -> dict[str, Any]:
    (server,) = pod_template(objects["StatefulSet/trandb"])["spec"]["containers"]
    return {entry["name"]: entry.get("value") or entry["valueFrom"] for entry in server["env"]}


def claim(objects: dict[str, Any]) -> dict[str, Any]:
    (template,) = objects["StatefulSet/trandb"]["spec"]["volumeClaimTemplates"]
    return template


def test_older_kubernetes_is_refused() -> None:
    with pytest.raises(HelmError, match="kubeVersion"):
        helm("template", "trandb", "--kube-version", "1.31")


def test_clients_connect_to_port_8080(default: dict[str, Any]) -> None:
    (port,) = default["Service/trandb"]["spec"]["ports"]
    (server,) = pod_template(default["StatefulSet/trandb"])["spec"]["containers"]
    assert port["port"] == 8080
    assert {"name": port["targetPort"], "containerPort": 8080} in server["ports"]


def test_backups_are_off_by_default(default: dict[str, Any]) -> None:
    assert "CronJob/trandb-backup" not in default


@pytest.mark.parametrize(("variable", "value"), [("TRANDB_REPLICAS", "3"), ("TRANDB_FSYNC", "always")])
def test_defaults_keep_acknowledged_writes(default: dict[str, Any], variable: str, value: str) -> None:
    assert variables(default)[variable] == value


def test_data_is_on_the_claim(default: dict[str, Any]) -> None:
    (server,) = pod_template(default["StatefulSet/trandb"])["spec"]["containers"]
    assert claim(default)["metadata"]["name"] == "data"
    assert {"name": "data", "mountPath": variables(default)["TRANDB_DATA_DIR"]} in server["volumeMounts"]


def test_claims_have_the_label_of_their_release(default: dict[str, Any]) -> None:
    # Kubernetes copies the labels of the selector to the claims.
    assert default["StatefulSet/trandb"]["spec"]["selector"]["matchLabels"]["app.kubernetes.io/instance"] == "trandb"


def test_claims_have_the_named_class() -> None:
    assert claim(render(storage={"className": "encrypted"}))["spec"]["storageClassName"] == "encrypted"


def test_claims_have_the_named_size() -> None:
    assert claim(render(storage={"size": "50Gi"}))["spec"]["resources"]["requests"] == {"storage": "50Gi"}


def test_pods_learn_their_zone(default: dict[str, Any]) -> None:
    label = {"fieldPath": "metadata.labels['topology.kubernetes.io/zone']"}
    assert variables(default)["TRANDB_ZONE"] == {"fieldRef": label}


def test_rollback_moves_data_too(default: dict[str, Any]) -> None:
    assert "pre-rollback" in default[SHRINK_HOOK]["metadata"]["annotations"]["helm.sh/hook"].split(",")


def test_shrink_ends_within_the_documented_timeout(default: dict[str, Any]) -> None:
    assert default[SHRINK_HOOK]["spec"]["activeDeadlineSeconds"] < 35 * 60


def test_documented_upgrades_update_the_pods_before_the_splits() -> None:
    rolling = [command for command in re.findall(r"helm upgrade [^`\n]*", MANUAL) if "OnDelete" not in command]
    assert rolling
    assert [command for command in rolling if "--wait" not in command] == []


def test_chart_accepts_the_documented_values() -> None:
    commands = re.findall(r"^ +helm (?:install|upgrade) trandb (\S+) (.*)", MANUAL, re.MULTILINE)
    assert commands
    for chart, flags in commands:
        assert CHART.parents[2] / chart == CHART
        values = ",".join(re.findall(r"--set (\S+)", flags))
        helm("template", "trandb", "--kube-version", VERSIONS[0], "--set", values, credentialsSecret="credentials")


@pytest.mark.parametrize("hook", [SHRINK_HOOK, ROLLBACK_HOOK])
def test_hooks_can_be_switched_off(hook: str) -> None:
    assert hook not in render(shrinkHook={"enabled": False})


def test_nodes_with_own_tokens_hold_no_client_credentials() -> None:
    (volume,) = pod_template(render(**SECURE)["StatefulSet/trandb"])["spec"]["volumes"]
    secrets = [source["secret"] for source in volume["projected"]["sources"]]
    assert {f"{secret['name']}/{item['key']}" for secret in secrets for item in secret["items"]} == {
        "server/tls.crt",
        "server/tls.key",
        "client/ca.crt",
        "peer/tls.crt",
        "peer/tls.key",
        "peer/ca.crt",
        "tokens/tokens",
    }


def test_renewed_secrets_reach_running_pods() -> None:
    # The kubelet never updates a mount with `subPath`.
    (server,) = pod_template(render(**SECURE)["StatefulSet/trandb"])["spec"]["containers"]
    assert {"name": "secrets", "mountPath": "/secrets", "readOnly": True} in server["volumeMounts"]
