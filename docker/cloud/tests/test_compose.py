"""Properties of the Compose files."""

from pathlib import Path
from typing import Any

import pytest
import yaml

DOCKER = Path(__file__).parents[2]


@pytest.mark.parametrize("file", ["compose.yaml", "alone.yaml"])
def test_image_is_built_once_and_never_pulled(file: str) -> None:
    services = yaml.safe_load((DOCKER / file).read_text())["services"].values()
    nodes = [service for service in services if service["image"] == "trandb"]
    # Compose 1.29 builds in the order of the file.
    assert [node for node in nodes if "build" in node] == nodes[:1]
    assert {node.get("pull_policy") for node in nodes} == {"never"}


@pytest.mark.parametrize(
    ("file", "secrets"), [("compose.yaml", ["ADMIN_TOKEN", "PEER_SECRET"]), ("alone.yaml", ["ADMIN_TOKEN"])]
)
def test_secrets_have_no_default(file: str, secrets: list[str]) -> None:
    for service in yaml.safe_load((DOCKER / file).read_text())["services"].values():
        for name in secrets if service["image"] == "trandb" else []:
            assert service["environment"][f"TRANDB_{name}"].startswith(f"${{TRANDB_{name}:?")


@pytest.fixture
def services() -> dict[str, Any]:
    return yaml.safe_load((DOCKER / "compose.yaml").read_text())["services"]


@pytest.mark.parametrize(("name", "port"), [("grafana", 3000), ("prometheus", 9090)])
def test_observers_listen_on_loopback(services: dict[str, Any], name: str, port: int) -> None:
    assert services[name]["ports"] == [f"127.0.0.1:{port}:{port}"]


def test_observers_need_their_profile(services: dict[str, Any]) -> None:
    profiles = {name: service["profiles"] for name, service in services.items() if "profiles" in service}
    assert profiles == {"prometheus": ["observe"], "grafana": ["observe"]}


def test_grafana_has_no_login(services: dict[str, Any]) -> None:
    expected = {"GF_AUTH_ANONYMOUS_ENABLED": "true", "GF_AUTH_DISABLE_LOGIN_FORM": "true"}
    assert expected.items() <= services["grafana"]["environment"].items()


def test_prometheus_scrapes_all_nodes(services: dict[str, Any]) -> None:
    (job,) = prometheus_config()["scrape_configs"]
    nodes = [f"{name}:8080" for name, service in services.items() if service["image"] == "trandb"]
    assert job["static_configs"] == [{"targets": nodes}]


def test_prometheus_gets_the_token(services: dict[str, Any]) -> None:
    (job,) = prometheus_config()["scrape_configs"]
    prometheus = services["prometheus"]
    assert prometheus["environment"]["TOKEN"] == services["n1"]["environment"]["TRANDB_ADMIN_TOKEN"]
    assert f'"$$TOKEN" > {job["basic_auth"]["password_file"]} ' in prometheus["entrypoint"][2]


def test_alerts_find_the_job() -> None:
    (job,) = prometheus_config()["scrape_configs"]
    assert job["job_name"].startswith("trandb")


def test_prometheus_loads_the_alerts() -> None:
    assert prometheus_config()["rule_files"] == ["alerts.yaml"]


def prometheus_config() -> dict[str, Any]:
    return yaml.safe_load((DOCKER / "observe" / "prometheus.yaml").read_text())
