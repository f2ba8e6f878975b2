//! `trandb cluster recover`.

use serde_json::{Value, json};
use trandb_common::{
    ErrorCode,
    wire::cluster::{
        ClusterStatus,
        MemberState::{Dead, Silent, Up},
    },
};
use wiremock::ResponseTemplate;

use crate::{
    cluster::cluster_of,
    fake::{Fake, no_server, refusal},
    run::{Ran, json_of, trandb_at},
};

const PLAN: &str = "GET /cluster/recover";
const RECOVER: &str = "POST /cluster/recover";

fn ok(body: &Value) -> ResponseTemplate {
    ResponseTemplate::new(200).set_body_json(body)
}

/// A plan with 256 shards.
fn plan() -> Value {
    let group = |shard: Option<u16>| {
        let survivor = if shard == Some(7) { "n4" } else { "n1" };
        let age = (shard != Some(7)).then(|| 12_000 + shard.unwrap_or(0));
        json!({ "shard": shard, "survivor": survivor, "age_ms": age, "empty": shard == Some(3) })
    };
    let groups = (0..256).map(Some).chain([None]).map(group);
    json!({
        "groups": groups.collect::<Vec<_>>(), "admitted": ["n1", "n4"], "dead": ["n2", "n3"],
        "undone_shards": [256, 257], "ends_rollback": true,
    })
}

fn recovered() -> Value {
    json!([
        {"shard": null, "epoch": 2, "node": 1, "empty": false},
        {"shard": 3, "epoch": 2, "node": 4, "empty": true},
    ])
}

/// A node of a cluster whose members n2 and n3 are down.
fn node(id: Option<u64>, change: impl FnOnce(&mut ClusterStatus)) -> Fake {
    let (fake, mut status) = (Fake::start(), cluster_of(&[Up, Silent, Dead, Up]));
    status.node = id;
    change(&mut status);
    fake.set_cluster(status);
    fake.answer_path(PLAN, ok(&plan()));
    fake.answer_path(RECOVER, ok(&recovered()));
    fake
}

fn recover(nodes: &[&Fake], words: &str) -> Ran {
    let urls = nodes.iter().map(|node| node.url()).chain([no_server()]);
    let line = format!("cluster recover --retries 0 {words}");
    let words = line.split_whitespace().collect::<Vec<_>>();
    trandb_at(&urls.collect::<Vec<_>>().join(","), &words)
}

fn recoveries(node: &Fake) -> Vec<String> {
    let mut requests = node.requests();
    requests.retain(|it| it.starts_with(RECOVER));
    requests
}

#[test]
fn plan_is_printed_and_changes_nothing() {
    let n1 = node(Some(1), |_| {});
    let ran = recover(&[&n1], "n2 n3 --allow-empty 3,0");
    assert_eq!(
        String::from_utf8_lossy(&ran.stdout),
        "\
survivor  replica                   groups
n1        EMPTY: ALL KEYS ARE LOST  shard 3
n1        at most 12 seconds old    members, shards 0-2, 4-6, 8-255
n4        of unknown age            shard 7

Writes that the survivors lack are lost, even if they were acknowledged.
These nodes can only return empty, with their data in a checkpoint: n2 n3
A resharding is undone, with all writes to the new shards 256-257
The protocol version rises: the cluster cannot go back to the previous release.

"
    );
    assert!(ran.fails_with(4).contains("--yes"));
    let asked = format!("{PLAN} dead=n2&dead=n3&allow_empty=3&allow_empty=0");
    assert_eq!(n1.requests().last(), Some(&asked));
    let ran = recover(&[&n1], "n2 n3 --json");
    assert_eq!(json_of(&String::from_utf8_lossy(&ran.stdout)), plan());
    assert_eq!((ran.code, recoveries(&n1)), (Some(4), vec![]));
}

#[test]
fn recovery_prints_its_effects_and_the_next_steps() {
    let n1 = node(Some(1), |_| {});
    let text = recover(&[&n1], "n2 n&3 --allow-empty 3 --yes").ok();
    for part in [
        "\nRecovered: members, shard 3\n",
        "previous release",
        "`trandb cluster remove NAME`",
    ] {
        assert!(text.contains(part), "{text}");
    }
    let sent = format!("{RECOVER} dead=n2&dead=n%263&allow_empty=3");
    assert_eq!(recoveries(&n1), [sent]);
    let text = recover(&[&n1], "n2 --yes --json").ok();
    assert_eq!(json_of(&text), recovered());
}

#[test]
fn needless_recovery_says_so() {
    let (n1, mut plan) = (node(Some(1), |_| {}), plan());
    plan["groups"] = json!([]);
    n1.answer_path(PLAN, ok(&plan));
    n1.answer_path(RECOVER, ok(&json!([])));
    let (asked, confirmed) = (recover(&[&n1], "n2"), recover(&[&n1], "n2 --yes"));
    for text in [asked.fails_with(4), confirmed.ok()] {
        assert!(text.contains("No group needs recovery"), "{text}");
    }
}

#[test]
fn dead_node_that_answers_as_a_member_stops_the_command() {
    let (n1, n2) = (node(Some(1), |_| {}), node(Some(2), |_| {}));
    for (nodes, words) in [
        (&[&n1, &n2][..], "n2 n3 --yes"),
        (&[&n2, &n1], "2 --yes"),
        (&[&n2], "n2 --yes"),
    ] {
        let stderr = recover(nodes, words).fails_with(4);
        assert!(stderr.contains("n2 is not dead"), "{stderr}");
    }
    assert!(recoveries(&n1).is_empty() && recoveries(&n2).is_empty());
}

#[test]
fn command_goes_to_the_survivor_with_the_newest_map() {
    let empty = node(None, |it| (it.cluster, it.map_version) = (None, 9));
    let foreign = node(Some(2), |it| {
        (it.cluster, it.map_version) = (Some("beef".into()), 9);
    });
    let n1 = node(Some(1), |_| {});
    let n4 = node(Some(4), |it| it.map_version = 2);
    let nodes = [&empty, &foreign, &n4, &n1];
    recover(&nodes, "n2 n3 --yes").ok();
    let stderr = recover(&nodes, "n3 --yes").fails_with(4);
    assert!(stderr.contains("different clusters"), "{stderr}");
    assert_eq!(nodes.map(|it| recoveries(it).len()), [0, 0, 1, 0]);
}

#[test]
fn copy_does_not_ask_the_addresses_of_its_original() {
    let original = node(Some(2), |_| {});
    let address = original.url().replace("http://", "");
    let copy = node(Some(1), |it| it.members[1].address = address);
    recover(&[&copy], "n2 n3 --yes").ok();
    assert_eq!(original.requests(), [""; 0]);
}

#[test]
fn refusal_without_names_suggests_them() {
    let n1 = node(Some(1), |_| {});
    n1.answer_path(PLAN, refusal(ErrorCode::ClusterConflict, ""));
    let stderr = recover(&[&n1], "").fails_with(4);
    assert!(
        stderr.contains("`trandb cluster recover n2 n3`"),
        "{stderr}"
    );
    let stderr = recover(&[&n1], "n2 --yes").fails_with(3);
    assert!(!stderr.contains("hint"), "{stderr}");
}

#[test]
fn earlier_release_is_recovered_without_a_plan() {
    let n1 = node(Some(1), |_| {});
    n1.answer_path(PLAN, refusal(ErrorCode::MethodNotAllowed, ""));
    assert!(recover(&[&n1], "n2 n3").fails_with(4).contains("--yes"));
    assert!(recoveries(&n1).is_empty());
    let text = recover(&[&n1], "n2 n3 --yes --json").ok();
    assert_eq!(json_of(&text), recovered());
}
