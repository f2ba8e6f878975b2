//! The command `doctor`: the nodes that it asks, and its exit codes.

use std::net::TcpListener;

use serde_json::{Value, json};
use tokio::runtime::Runtime;
use wiremock::{
    Mock, MockServer, ResponseTemplate,
    matchers::{header, method, path},
};

use crate::run::{Ran, trandb_at};

/// Three servers that respond to reads with the token.
struct Nodes {
    servers: Vec<MockServer>,
    runtime: Runtime,
}

impl Nodes {
    /// Starts healthy nodes. `change` edits the responses of each one, by their paths.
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
                let mock = Mock::given(method("GET"))
                    .and(path(route))
                    .and(header("authorization", "Bearer secret"))
                    .respond_with(ResponseTemplate::new(200).set_body_json(body));
                runtime.block_on(mock.mount(server));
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
fn stranger_at_the_address_of_a_member_is_a_problem() {
    let nodes = Nodes::start(|node, responses| responses["/cluster"]["node"] = node.min(2).into());
    let ran = nodes.doctor(&[]);
    let summary = summary(&ran);
    assert_eq!(summary[0], json!(["n1", "n2"]));
    assert_eq!(
        summary[1][0],
        json!(["problem", "node_unreachable", ["n3"]])
    );
    ran.fails_with(9);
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
