"""Properties of the rendered chart."""

import pytest
from kubernetes_validate import validate

from .chart import ALL_OPTIONS, VERSIONS, HelmError, helm, pod_template, render


@pytest.fixture(scope="module")
def objects():
    return render(**ALL_OPTIONS, serviceMonitor={"enabled": True})


@pytest.fixture
def nodes(objects):
    return objects["StatefulSet/trandb"]["spec"]


def selected_workloads(objects, labels):
    workloads = ["StatefulSet/trandb", "Job/trandb-shrink", "CronJob/trandb-backup"]
    return [name for name in workloads if labels.items() <= pod_template(objects[name])["metadata"]["labels"].items()]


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
    assert len(selected_workloads(objects, sources[8080][0]["podSelector"]["matchLabels"])) == 3


def test_monitor_scrapes_each_node_once(objects):
    labels = objects["ServiceMonitor/trandb"]["spec"]["selector"]["matchLabels"].items()
    assert labels <= objects["Service/trandb-nodes"]["metadata"]["labels"].items()
    assert not labels <= objects["Service/trandb"]["metadata"]["labels"].items()


def test_scaling_restarts_no_pod():
    three, five = (pod_template(render(nodes=count)["StatefulSet/trandb"]) for count in (3, 5))
    assert three == five


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"image": ""}, "image is missing"),
        ({"nodes": 2}, "nodes"),
        ({"replicas": 5}, "replicas"),
        ({"replicasPerShard": 5}, "each replica needs a node"),
        ({"resources": {"limits": {"memory": None}}}, "memory"),
        ({"tls": {"clientSecret": "client"}}, "set tls.serverSecret"),
        ({"backup": {"enabled": True}}, "backup.upload.image is missing"),
    ],
)
def test_invalid_values_are_refused(values, message):
    with pytest.raises(HelmError, match=message):
        render(**values)
