//! Recovery of groups that have lost their majority for good.

use std::fs;

use serde_json::{Value as Json, json};
use trandb_integration_tests::{
    cluster::ProcessCluster,
    eventually,
    process::run_to_exit,
    raw_http::{Request, send_request},
};
use trandb_processes::Signal;

use super::{
    availability::{cluster_status, get, read, send_until_available, write},
    growth::{assert_all_keys, fill, post},
};

fn groups(status: &Json) -> &Vec<Json> {
    status["groups"].as_array().expect("a list")
}

/// Waits until each shard has three replicas that are up to date.
pub(crate) async fn wait_until_replicated(cluster: &ProcessCluster, nodes: usize) {
    eventually("all replicas are up to date", async || {
        for number in 0..nodes {
            let status = cluster_status(cluster, number).await;
            let lacks = |group: &Json| {
                let lagging = group["lagging"].as_object().expect("by node");
                let voters = group["voters"].as_array().expect("a list");
                lagging.values().any(|lag| *lag != json!(0))
                    || group["leader"].is_null()
                    || group["changing"] == true
                    || !group["shard"].is_null() && voters.len() != 3
            };
            if groups(&status).iter().any(lacks) {
                return false;
            }
        }
        true
    })
    .await;
}

pub(crate) async fn recover(cluster: &ProcessCluster, at: usize, dead: &str) -> Json {
    let response = post(cluster, at, &format!("/cluster/recover?{dead}")).await;
    response.assert_status(200);
    serde_json::from_str(&response.text()).expect("JSON")
}

async fn wait_until_served(cluster: &ProcessCluster, at: usize) {
    for n in 0..40 {
        let key = format!("k{n}");
        eventually("the survivor serves requests", async || {
            get(cluster, at, &key).await == (200, key.clone())
        })
        .await;
    }
}

pub(crate) async fn read_version(cluster: &ProcessCluster, at: usize, key: &str) -> String {
    let request = Request::get(format!("/keys/{key}"));
    let response = send_until_available(cluster, at, &request).await;
    response.header("etag").expect("a version").to_owned()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn single_survivor_recovers_twice() {
    let mut cluster = ProcessCluster::start(3).await;
    fill(&cluster).await;
    let mut version = read_version(&cluster, 0, "k0").await;
    let client = super::moments::client(cluster.address(0));
    client
        .get("k0")
        .await
        .expect("the client learns the database");
    for (epoch, (left, dead)) in (2..).zip([(0, [1, 2]), (2, [0, 1])]) {
        wait_until_replicated(&cluster, 3).await;
        let response = post(&cluster, left, "/cluster/recover").await;
        assert_eq!(response.text(), "[]", "no group needs recovery");
        for number in dead {
            cluster.kill(number);
        }
        eventually("the survivor rejects requests", async || {
            get(&cluster, left, "k1").await.0 == 503
        })
        .await;
        let names = [left, dead[0], dead[1]].map(|number| format!("n{}", number + 1));
        for (query, status, named) in [
            (String::new(), 409, &names[1]),
            (format!("dead={}", names[1]), 409, &names[2]),
            (format!("dead={}", names[0]), 409, &names[0]),
            ("dead=n9".to_owned(), 404, &"no member".to_owned()),
        ] {
            let response = post(&cluster, left, &format!("/cluster/recover?{query}")).await;
            assert_eq!(response.status, status, "{query}: {}", response.text());
            assert!(
                response.text().contains(named),
                "{query}: {}",
                response.text()
            );
        }
        let both = format!("dead={}&dead={}", names[1], names[2]);
        let old = cluster_status(&cluster, left).await;
        let plan = Request::get(format!("/cluster/recover?{both}"));
        let plan = send_request(cluster.address(left), &plan).await;
        let plan: Json = serde_json::from_str(&plan.text()).expect("JSON");
        assert_eq!(plan["admitted"], json!(names[..1]), "{plan}");
        assert_eq!(plan["dead"], json!(names[1..]), "{plan}");
        let recovered = recover(&cluster, left, &both).await;
        let successor = cluster_status(&cluster, left).await;
        assert_ne!(successor["cluster"], old["cluster"]);
        assert_eq!(successor["database"], old["database"]);
        let me = &successor["node"];
        let expected = [None, Some(0), Some(1), Some(2), Some(3)].map(|shard: Option<u16>| {
            json!({"shard": shard, "epoch": epoch, "node": me, "empty": false})
        });
        assert_eq!(recovered, json!(expected));
        wait_until_served(&cluster, left).await;
        // The recovery may have lost writes, so earlier versions no longer match.
        let before = Request::put("/keys/k0", "k0").header("if-match", &version);
        send_until_available(&cluster, left, &before)
            .await
            .assert_status(412);
        write(&cluster, left, "k0", "k0").await;
        version = read_version(&cluster, left, "k0").await;
        cluster.ensure_ready().await;
        client.get("k0").await.expect("still the same database");
        for number in 0..3 {
            assert_all_keys(&cluster, number).await;
            for group in groups(&cluster_status(&cluster, number).await) {
                assert_eq!(group["epoch"], epoch, "{group}");
                assert_eq!(group["voters"].as_array().map(Vec::len), Some(3), "{group}");
            }
        }
    }
}

/// The node was paused during two recoveries. Nobody starts it again: its process executes itself.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn node_that_missed_two_recoveries_joins_empty() {
    let mut cluster = ProcessCluster::start_on_disk(3, &["--shards=1"]).await;
    write(&cluster, 0, "k", "first").await;
    wait_until_replicated(&cluster, 3).await;
    cluster.signal(1, Signal::SIGSTOP);
    // The second recovery need not name the old node of the first.
    for (epoch, (left, dead, named)) in (2..).zip([(0, 2, "dead=n2&dead=n3"), (2, 0, "dead=n1")]) {
        cluster.kill(dead);
        fs::remove_dir_all(cluster.directory(dead)).expect("a directory");
        recover(&cluster, left, named).await;
        let value = format!("epoch {epoch}");
        write(&cluster, left, "k", &value).await;
        cluster.start_node(dead);
        eventually("the survivor has another voter", async || {
            let status = cluster_status(&cluster, left).await;
            let settled = |group: &Json| {
                let voters = group["voters"].as_array().expect("a list");
                voters.len() > 1 && group["changing"] == false && group["epoch"] == epoch
            };
            groups(&status).iter().all(settled) && get(&cluster, dead, "k").await.1 == value
        })
        .await;
    }
    cluster.signal(1, Signal::SIGCONT);
    let path = cluster.directory(1).join("checkpoints/1");
    eventually("the cluster lists the old files", async || {
        cluster_status(&cluster, 2).await["checkpoints"] == json!([{"member": "n2", "path": path}])
    })
    .await;
    assert_eq!(read(&cluster, 1, "k").await, (200, "epoch 3".to_owned()));
    let output = cluster.directory(1).with_file_name("kept");
    let paths = [&path, &output].map(|path| path.to_str().expect("UTF-8"));
    let export = run_to_exit(&["export", "--all", paths[0], paths[1]], &[]).await;
    assert_eq!(export.code, Some(0));
    let lines = fs::read_to_string(output.join("shard-0-epoch-1.jsonl")).expect("an export");
    assert!(lines.contains("\"first\""), "{lines}");
}

#[tokio::test(flavor = "multi_thread")]
async fn shard_starts_empty_only_after_its_own_confirmation() {
    let mut cluster = ProcessCluster::start_with(3, &["--replicas=1", "--shards=3"]).await;
    eventually("each node holds one shard", async || {
        let status = cluster_status(&cluster, 0).await;
        let members = status["members"].as_array().expect("a list");
        members.iter().all(|member| member["holds"] == 1) && status["ready"] == true
    })
    .await;
    // Each shard began on all nodes. A recovery would use a former replica that is not deleted yet.
    for number in 0..3 {
        eventually("the node has deleted its former replicas", async || {
            let status = cluster_status(&cluster, number).await;
            let is_held = |group: &&Json| !group["shard"].is_null() && group["role"] != "none";
            groups(&status).iter().filter(is_held).count() == 1
        })
        .await;
    }
    let status = cluster_status(&cluster, 0).await;
    let lost = groups(&status)
        .iter()
        .find(|group| group["voters"] == json!([3]));
    let lost = &lost.expect("a shard of n3")["shard"];
    cluster.kill(2);
    eventually("a node without the shard is not ready", async || {
        let status = cluster_status(&cluster, 0).await;
        let only_one_is_lost = groups(&status)
            .iter()
            .all(|group| group["ready"] == (group["shard"] != *lost));
        only_one_is_lost && status["ready"] == false
    })
    .await;
    let other = (lost.as_u64().expect("a number") + 1) % 3;
    for query in ["dead=n3".to_owned(), format!("dead=n3&allow_empty={other}")] {
        let refusal = post(&cluster, 0, &format!("/cluster/recover?{query}")).await;
        refusal.assert_status(409);
        let detail = refusal.problem().detail;
        assert!(
            detail.contains(&format!("--allow-empty {lost}`")),
            "{detail}"
        );
    }
    let recovered = recover(&cluster, 0, &format!("dead=n3&allow_empty={lost}")).await;
    let restarted = recovered.as_array().expect("a list").iter();
    let restarted: Vec<_> = restarted.map(|it| [&it["shard"], &it["empty"]]).collect();
    assert_eq!(json!(restarted), json!([[null, false], [lost, true]]));
    eventually("the node is ready", async || {
        cluster_status(&cluster, 0).await["ready"] == true
    })
    .await;
}

/// The missing members have been replaced, which proves that they have ended.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just suite process-clusters"]
async fn shard_recovers_automatically_when_allowed() {
    let flags = ["--shards=4", "--replicas", "3", "--recovery", "auto"];
    let mut cluster = ProcessCluster::start_with(5, &flags).await;
    fill(&cluster).await;
    wait_until_replicated(&cluster, 5).await;
    let status = cluster_status(&cluster, 0).await;
    let voters = groups(&status)[1]["voters"].as_array().expect("a list");
    let place = |node: &Json| {
        let members = status["members"].as_array().expect("a list");
        let member = members.iter().position(|member| member["node"] == *node);
        member.expect("a member")
    };
    let (left, dead) = (place(&voters[0]), [place(&voters[1]), place(&voters[2])]);
    for number in dead {
        cluster.kill(number);
    }
    for number in dead {
        cluster.start_node(number);
    }
    eventually("the shard has recovered", async || {
        groups(&cluster_status(&cluster, left).await)[1]["epoch"] == 2
    })
    .await;
    cluster.ensure_ready().await;
    for number in 0..5 {
        wait_until_served(&cluster, number).await;
    }
    let log = cluster.log();
    assert!(log.contains("has lost its majority"), "{log}");
}
