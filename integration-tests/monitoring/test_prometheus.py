"""The alert rules and the dashboard of `docker/observe`, with a real Prometheus."""

import json
import math
import re
import subprocess
import urllib.parse

from servers import ROOT, eventually, http

OBSERVE = ROOT / "docker" / "observe"
RULES = (OBSERVE / "alerts.yaml").read_text()


def test_every_alert_passes_its_test():
    subprocess.run(["promtool", "check", "config", "prometheus.yaml"], cwd=OBSERVE, check=True)
    subprocess.run(["promtool", "test", "rules", "alerts.test.yaml"], cwd=OBSERVE, check=True)
    tested = re.findall(r"- alertname: (\w+)", (OBSERVE / "alerts.test.yaml").read_text())
    assert list(dict.fromkeys(tested)) == re.findall(r"- alert: (\w+)", RULES)


def test_every_alert_has_a_severity_and_a_remedy():
    for rule in RULES.split("- alert: ")[1:]:
        assert re.search(r"severity: (warning|critical)}", rule) and re.search(r'description: "\w', rule), rule


def test_dashboard_shows_only_the_chosen_database():
    dashboard = json.loads((OBSERVE / "grafana" / "dashboard.json").read_text())
    for panel in dashboard["panels"]:
        for target in panel.get("targets", []):
            assert panel["datasource"]["uid"] == "${datasource}", panel["title"]
            series = re.findall(r"\b(?:up|trandb_\w+|process_\w+)\b(\{.*?\})?", target["expr"])
            assert series and all('job="$job"' in labels for labels in series), target["expr"]


def test_every_query_returns_real_data(servers, peer_tls):
    nodes = servers.cluster(*peer_tls, "--backup-dir", servers.folder / "backups", "--backup-follow", "1h", on_disk=True)
    config = servers.folder / "prometheus.yaml"
    job = {"job_name": "trandb", "scrape_interval": "1s", "static_configs": [{"targets": [node.address for node in nodes]}]}
    config.write_text(json.dumps({"scrape_configs": [job]}))
    address = servers.address()
    servers.spawn("prometheus", "--config.file", config, "--web.listen-address", address, "--storage.tsdb.path", servers.folder / "tsdb")
    eventually(lambda: http("GET", f"http://{address}/-/ready")[0] == 200)

    def has_data(query):
        query = query.replace("$job", "trandb").replace("$__rate_interval", "1m")
        status, body = http("GET", f"http://{address}/api/v1/query?{urllib.parse.urlencode({'query': query})}")
        assert status == 200, (query, body)
        return any(math.isfinite(float(series["value"][1])) for series in json.loads(body)["data"]["result"])

    def has_scraped_traffic():
        nodes[0].get("missing")
        return has_data('rate(trandb_requests_total{status="404"}[1m]) > 0')

    eventually(has_scraped_traffic)
    dashboard = json.loads((OBSERVE / "grafana" / "dashboard.json").read_text())
    queries = [target["expr"] for panel in dashboard["panels"] for target in panel.get("targets", [])]
    assert len(queries) > 20
    queries += re.findall(r"label_values\((.*), job\)", dashboard["templating"]["list"][1]["query"])
    # The tests of the rules invent their series, and would miss a wrong name.
    queries += re.findall(r"\b(?:trandb|process)_\w+", RULES)
    assert [query for query in queries if not has_data(query)] == []
