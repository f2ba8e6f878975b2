//! The command `doctor`: the nodes that it asks, and its exit codes.

use std::net::TcpListener;

use serde_json::{Value, json};
use tokio::runtime::Runtime;
use wiremock::{
    Mock, MockServer, ResponseTemplate,
    matchers::{header, method, path, query_param},
};

use crate::{
    fake::server_that_hangs_up,
    run::{Ran, trandb_at},
};

/// Three servers that respond to reads with the token.
struct Nodes {
    servers: Vec<MockServer>,
    runtime: Runtime,
}

impl Nodes {
    /// Starts healthy nodes. `change` edits the responses of each one, by their paths. The path
    /// `/cluster?probe` has the view after a probe.
    fn start(change: impl Fn(u64, &mut Value)) -> Self {
        let runtime = Runtime::new().expect("a runtime");
        let start = |_| runtime.block_on(MockServer::builder().start());
        let servers: Vec<MockServer> = (0..3).map(start).collect();
        let members = (1..).zip(&servers).map(|(node, server)| {
            json!({
                "name": format!("n{node}"), "node": node, "address": server.address().to_string(),
                "peer_address": "", "zone": format!("z{node}"), "state": "up", "leads": 0,
            })
        });
        let members: Vec<Value> = members.collect();
        let group = json!({
            "shard": 0, "epoch": 1, "role": "follower", "term": 2, "leader": 1, "voters": [1, 2, 3],
            "changing": false, "lag": 0, "lagging": {}, "ready": true,
        });
        for (node, server) in (1..).zip(&servers) {
            let mut responses = json!({
                "/cluster": {
                    "clustered": true, "ready": true, "cluster": "c0ffee", "node": node, "map_version": 1,
                    "members": members, "groups": [group],
                },
                "/readyz": "",
                "/metrics": "",
            });
            change(node, &mut responses);
            for (route, body) in responses.as_object().expect("by path") {
                let (mock, priority) = match route.strip_suffix("?probe") {
                    Some(route) => (
                        Mock::given(path(route)).and(query_param("probe", "true")),
                        1,
                    ),
                    None => (Mock::given(path(route)), 2),
                };
                let mock = mock
                    .and(method("GET"))
                    .and(header("authorization", "Bearer secret"))
                    .respond_with(ResponseTemplate::new(200).set_body_json(body));
                runtime.block_on(mock.with_priority(priority).mount(server));
            }
        }
        Self { servers, runtime }
    }

    fn doctor(&self, more: &[&str]) -> Ran {
        let arguments = [&["doctor", "--json", "--token", "secret"], more].concat();
        trandb_at(&self.servers[0].uri(), &arguments)
    }
}

/// The examined nodes, and the code and nodes of each finding.
fn summary(ran: &Ran) -> Value {
    let report: Value = serde_json::from_slice(&ran.stdout).expect("JSON");
    let findings = report["findings"].as_array().expect("a list").iter();
    let findings = findings.map(|found| json!([found["severity"], found["code"], found["nodes"]]));
    json!([report["examined"], findings.collect::<Vec<_>>()])
}

#[test]
fn warnings_fail_only_under_strict() {
    let nodes = Nodes::start(|_, _| {});
    let ran = nodes.doctor(&[]);
    let all = ["n1", "n2", "n3"];
    assert_eq!(
        summary(&ran),
        json!([all, [["warning", "no_diagnostics", all]]])
    );
    ran.ok();
    nodes.doctor(&["--strict"]).fails_with(9);

    for server in &nodes.servers {
        let requests = nodes.runtime.block_on(server.received_requests());
        let requests = requests.expect("recorded");
        assert!(requests.iter().all(|request| request.method == "GET"));
    }
}

#[test]
fn stranger_at_the_address_of_a_member_is_not_examined() {
    let nodes = Nodes::start(|node, responses| responses["/cluster"]["node"] = node.min(2).into());
    let summary = summary(&nodes.doctor(&[]));
    assert_eq!(summary[0], json!(["n1", "n2"]));
    assert_eq!(
        summary[1][0],
        json!(["warning", "node_unreachable", ["n3"]])
    );
}

/// Lets n1 advertise addresses for the other nodes at which nothing responds.
fn behind_a_tunnel(_: u64, responses: &mut Value) {
    let address = server_that_hangs_up().replace("http://", "");
    for index in [1, 2] {
        responses["/cluster"]["members"][index]["address"] = address.as_str().into();
    }
}

#[test]
fn nodes_behind_a_tunnel_are_a_warning() {
    let ran = Nodes::start(behind_a_tunnel).doctor(&["--retries=0"]);
    assert_eq!(
        summary(&ran)[1][0],
        json!(["warning", "node_unreachable", ["n2", "n3"]])
    );
    ran.ok();
}

#[test]
fn nodes_that_have_just_failed_are_a_problem() {
    let nodes = Nodes::start(|node, responses| {
        behind_a_tunnel(node, responses);
        let mut probed = responses["/cluster"].clone();
        probed["members"][2]["state"] = "silent".into();
        responses["/cluster?probe"] = probed;
    });
    let ran = nodes.doctor(&["--retries=0"]);
    assert_eq!(summary(&ran)[1][0], json!(["problem", "node_down", ["n3"]]));
    ran.fails_with(9);
}

#[test]
fn node_without_its_data_counts_once_and_hides_no_member() {
    let nodes = Nodes::start(|node, responses| {
        if node == 1 {
            responses["/cluster"]["node"] = Value::Null;
            responses["/cluster"]["members"] = json!([]);
        }
    });
    let both = format!("{},{}", nodes.servers[0].uri(), nodes.servers[1].uri());
    let ran = trandb_at(&both, &["doctor", "--json", "--token", "secret"]);
    assert_eq!(summary(&ran)[0], json!(["n1", "n2", "n3"]));
}

#[test]
fn logged_error_names_the_address_of_its_node() {
    let nodes = Nodes::start(|_, responses| {
        let line =
            json!({ "time_ms": 1, "level": "ERROR", "text": "http://this-node: no response" });
        responses["/diagnostics"] = json!({
            "version": "1.0.0", "time_ms": 1, "in_doubt": [], "log": [line], "settings": {},
        });
    });
    let report = nodes.doctor(&[]).ok();
    let expected = format!("{}: no response", nodes.servers[1].uri());
    assert!(report.contains(&expected), "{report}");
}

#[test]
fn every_endpoint_is_examined() {
    let ours = Nodes::start(|_, _| {});
    let theirs = Nodes::start(|_, responses| responses["/cluster"]["cluster"] = "beef".into());
    let both = format!("{},{}", ours.servers[0].uri(), theirs.servers[0].uri());
    let ran = trandb_at(&both, &["doctor", "--json", "--token", "secret"]);
    assert_eq!(summary(&ran)[1][0][1], "several_clusters");
    ran.fails_with(9);
}

#[test]
fn silent_endpoint_is_no_finding() {
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", silent.local_addr().expect("bound"));
    trandb_at(&url, &["doctor", "--timeout", "50ms"]).fails_with(5);
}
