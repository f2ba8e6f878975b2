"""Properties of the rendered chart."""

import re
from typing import Any

import pytest
from kubernetes_validate import validate

from .chart import (
    ALL_OPTIONS,
    BACKUP,
    CHART,
    ROLLBACK_HOOK,
    SECURE,
    TLS,
    VERSIONS,
    WORKLOADS,
    HelmError,
    helm,
    pod_template,
    render,
)


@pytest.fixture(scope="module")
def objects():
    return render(**ALL_OPTIONS, serviceMonitor={"enabled": True})


@pytest.fixture
def nodes(objects):
    return objects["StatefulSet/trandb"]["spec"]


def selected_workloads(objects, labels):
    return [name for name in WORKLOADS if labels.items() <= pod_template(objects[name])["metadata"]["labels"].items()]


@pytest.mark.parametrize("values", [{}, ALL_OPTIONS])
def test_lint_passes(values):
    helm("lint", "--strict", **values)


@pytest.mark.parametrize("version", VERSIONS)
def test_objects_match_schemas(version):
    for found in render(**ALL_OPTIONS).values():
        assert validate(found, version, strict=True) == version


def test_unready_nodes_start_and_meet(objects, nodes):
    headless = objects[f"Service/{nodes['serviceName']}"]["spec"]
    assert (headless["clusterIP"], headless["publishNotReadyAddresses"]) == ("None", True)
    assert nodes["podManagementPolicy"] == "Parallel"


def test_only_readiness_needs_a_majority(nodes):
    (server,) = nodes["template"]["spec"]["containers"]
    paths = [server[f"{kind}Probe"]["httpGet"]["path"] for kind in ("startup", "liveness", "readiness")]
    assert paths == ["/livez", "/livez", "/readyz"]


def test_volumes_outlive_pods(nodes):
    assert nodes["persistentVolumeClaimRetentionPolicy"] == {"whenDeleted": "Retain", "whenScaled": "Retain"}


def test_one_disruption_takes_one_node(objects, nodes):
    assert objects["PodDisruptionBudget/trandb"]["spec"] == {"maxUnavailable": 1, "selector": nodes["selector"]}
    pod = nodes["template"]["spec"]
    (zones,) = pod["topologySpreadConstraints"]
    (hosts,) = pod["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
    assert (zones["topologyKey"], hosts["topologyKey"]) == ("topology.kubernetes.io/zone", "kubernetes.io/hostname")
    assert zones["labelSelector"] == hosts["labelSelector"] == nodes["selector"]


def test_services_select_no_jobs(objects):
    for name in ("Service/trandb", "Service/trandb-nodes"):
        assert selected_workloads(objects, objects[name]["spec"]["selector"]) == ["StatefulSet/trandb"]


def test_only_nodes_reach_peer_port(objects):
    sources = {rule["ports"][0]["port"]: rule["from"] for rule in objects["NetworkPolicy/trandb"]["spec"]["ingress"]}
    (peers,) = sources[8081]
    assert selected_workloads(objects, peers["podSelector"]["matchLabels"]) == ["StatefulSet/trandb"]
    assert selected_workloads(objects, sources[8080][0]["podSelector"]["matchLabels"]) == WORKLOADS


def test_monitor_scrapes_each_node_once(objects):
    labels = objects["ServiceMonitor/trandb"]["spec"]["selector"]["matchLabels"].items()
    assert labels <= objects["Service/trandb-nodes"]["metadata"]["labels"].items()
    assert not labels <= objects["Service/trandb"]["metadata"]["labels"].items()


@pytest.mark.parametrize(
    ("release", "value", "job"),
    [("trandb", "", "trandb-nodes"), ("shop", "", "trandb-shop-trandb-nodes"), ("shop", "trandb-eu", "trandb-eu")],
)
def test_alerts_and_dashboard_find_the_job(release: str, value: str, job: str) -> None:
    objects = render(release, serviceMonitor={"enabled": True, "job": value})
    (monitor,) = (found for found in objects.values() if found["kind"] == "ServiceMonitor")
    assert monitor["spec"]["endpoints"][0]["relabelings"] == [
        {"action": "replace", "targetLabel": "job", "replacement": job}
    ]
    for file in ("alerts.yaml", "grafana/dashboard.json"):
        (pattern,) = set(re.findall(r'job=~\\?"([^"\\]+)', (CHART.parents[1] / "observe" / file).read_text()))
        assert re.fullmatch(pattern, job)


def variables(**values: Any) -> list[tuple[str, str | None]]:
    (server,) = pod_template(render(**values)["StatefulSet/trandb"])["spec"]["containers"]
    return [(entry["name"], entry.get("value")) for entry in server["env"]]


@pytest.mark.parametrize(
    ("values", "addresses"),
    [
        ({}, ["0.0.0.0:8080", "0.0.0.0:8081"]),
        ({"ipv6": True}, ["[::]:8080", "[::]:8081"]),
        ({"env": {"TRANDB_LISTEN": "[::]:8080"}}, ["0.0.0.0:8081", "[::]:8080"]),
    ],
)
def test_each_port_has_one_address(values: dict[str, Any], addresses: list[str]) -> None:
    assert [value for name, value in variables(**values) if name.endswith("_LISTEN")] == addresses


@pytest.mark.parametrize(("value", "text"), [(1_500_000_000, "1500000000"), (0.5, "0.5"), (True, "true"), ("a", "a")])
def test_variables_keep_their_text(value: Any, text: str) -> None:
    assert dict(variables(env={"TRANDB_ANY": value}))["TRANDB_ANY"] == text


def test_names_of_peers_are_checked_on_request() -> None:
    assert "TRANDB_PEER_TLS_NAME" not in dict(variables(**SECURE))
    assert dict(variables(**ALL_OPTIONS))["TRANDB_PEER_TLS_NAME"] == "peer.trandb.shop.internal"


def secret_files(workload: dict[str, Any]) -> dict[str, str]:
    """Returns the source of each variable's file, as SECRET/KEY."""
    pod = pod_template(workload)["spec"]
    (volume,) = (volume for volume in pod["volumes"] if volume["name"] == "secrets")
    secrets = [source["secret"] for source in volume["projected"]["sources"]]
    paths = {f"/secrets/{item['path']}": f"{it['name']}/{item['key']}" for it in secrets for item in it["items"]}
    entries = (pod.get("initContainers") or pod["containers"])[0]["env"]
    return {entry["name"]: paths[entry["value"]] for entry in entries if entry.get("value") in paths}


def test_both_ports_need_a_secret_by_default() -> None:
    assert secret_files(render()["StatefulSet/trandb"]) == {
        "TRANDB_ADMIN_TOKEN_FILE": "credentials/admin-token",
        "TRANDB_PEER_SECRET_FILE": "credentials/peer-secret",
    }
    assert not {"TRANDB_INSECURE", "TRANDB_ALLOW_PLAIN_PEERS"} & dict(variables()).keys()


@pytest.mark.parametrize("insecure", [False, True])
def test_jobs_and_monitor_have_the_admin_token(*, insecure: bool) -> None:
    objects = render(**BACKUP, shards=2, adminPod=True, serviceMonitor={"enabled": True}, insecure=insecure)
    for name in WORKLOADS[1:]:
        assert secret_files(objects[name]) == {"TRANDB_TOKEN_FILE": "credentials/admin-token"}
    (endpoint,) = objects["ServiceMonitor/trandb"]["spec"]["endpoints"]
    assert endpoint["authorization"] == {"credentials": {"name": "credentials", "key": "admin-token"}}


def test_clients_with_certificates_need_no_token() -> None:
    assert "TRANDB_ADMIN_TOKEN_FILE" not in dict(variables(tls=TLS))


def test_insecure_nodes_keep_the_peer_secret() -> None:
    found = variables(insecure=True, env={"TRANDB_ALLOWED_HOSTS": "db.example"})
    assert [value for name, value in found if name == "TRANDB_ALLOWED_HOSTS"] == ["db.example"]
    assert {"TRANDB_INSECURE", "TRANDB_PEER_SECRET_FILE"} <= dict(found).keys()
    assert "TRANDB_ADMIN_TOKEN_FILE" not in dict(found)


def test_own_credentials_need_no_generated_secret() -> None:
    assert "Secret/trandb-credentials" not in render(**SECURE, credentialsSecret="")


def test_values_of_first_chart_suffice() -> None:
    """`helm upgrade --reuse-values` renders without the values that were added since."""
    added = dict.fromkeys(["startupMinutes", "updateStrategy", "ipv6", "adminPod", "insecure", "allowPlainPeers"])
    added |= {"tls": {"peerName": None}}
    assert render(**added, serviceMonitor={"enabled": True, "job": None}) == render(serviceMonitor={"enabled": True})


def test_startup_time_is_a_value() -> None:
    (server,) = pod_template(render(startupMinutes=90)["StatefulSet/trandb"])["spec"]["containers"]
    assert server["startupProbe"]["periodSeconds"] * server["startupProbe"]["failureThreshold"] == 90 * 60


def test_rollback_asks_all_pods_but_the_highest(objects: dict[str, Any]) -> None:
    assert objects[ROLLBACK_HOOK]["metadata"]["annotations"]["helm.sh/hook"] == "pre-rollback"
    pod = pod_template(objects[ROLLBACK_HOOK])["spec"]
    asked = [container["args"][-1] for container in pod["containers"] + pod["initContainers"]]
    assert asked == [f"https://trandb-{ordinal}.trandb-nodes.shop.svc.cluster.local:8080" for ordinal in range(4)]


def test_upload_runs_as_the_owner_of_the_backup(objects: dict[str, Any]) -> None:
    pod = pod_template(objects["CronJob/trandb-backup"])["spec"]
    assert pod["securityContext"]["runAsUser"] == 65532
    assert not any("runAsUser" in spec["securityContext"] for spec in pod["initContainers"] + pod["containers"])


def test_scaling_restarts_no_pod():
    three, five = (pod_template(render(nodes=count)["StatefulSet/trandb"]) for count in (3, 5))
    assert three == five


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"image": ""}, "image is missing"),
        ({"credentialsSecret": ""}, "name it in credentialsSecret"),
        ({"nodes": 2}, "nodes"),
        ({"replicas": 5}, "replicas"),
        ({"replicasPerShard": 5}, "each replica needs a node"),
        ({"resources": {"limits": {"memory": None}}}, "memory"),
        ({"tls": {"clientSecret": "client"}}, "set tls.serverSecret"),
        ({"tls": {"peerName": "peer"}}, "set tls.peerSecret"),
        ({"serviceMonitor": {"job": "shop"}}, "job"),
        ({"backup": {"enabled": True}}, "backup.upload.image is missing"),
    ],
)
def test_invalid_values_are_refused(values, message):
    with pytest.raises(HelmError, match=message):
        render(**values)
