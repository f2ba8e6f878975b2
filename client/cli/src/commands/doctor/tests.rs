//! Each check against a healthy cluster with one change.

use serde_json::{from_value, json};
use trandb_backup::{Contents, MIRROR_KEY, NO_NEW_STATE, RESTORE_KEY};
use trandb_client::{
    Key, Value,
    claim::{Claim, ClaimPurpose},
    cluster::{ClusterOverview, ClusterStatus, MemberState, NodeProblem, ReplicaRole},
    diagnostics::{Diagnostics, InDoubtTransaction, LogLine},
    slow::{SlowRequest, SlowRequests},
};

use super::{
    bundle, examine,
    metrics::Metrics,
    survey::{Node, Survey},
};
use crate::commands::patterns::Search;

const NOW_MS: u64 = 1_800_000_000_000;

const METRICS: &str = "\
trandb_stored_bytes 0
trandb_stored_max_bytes 750
trandb_in_flight_max_bytes 93
trandb_open_snapshots_max_bytes 100
trandb_disk_free_bytes 500
trandb_disk_size_bytes 1000
trandb_connections_max 100
trandb_connections 1
trandb_group_diverged{group=\"0\"} 0
trandb_shard_transactions_in_doubt{shard=\"0\"} 0
";

fn view(node: u64) -> ClusterStatus {
    let members = [1, 2, 3].map(|n| {
        json!({
            "name": format!("n{n}"), "node": n, "address": "", "peer_address": "",
            "zone": format!("z{n}"), "state": "up", "leads": 0,
        })
    });
    let group = json!({
        "shard": 0, "epoch": 1, "role": "follower", "term": 2, "leader": 1, "voters": [1, 2, 3],
        "changing": false, "lag": 0, "lagging": {}, "ready": true,
    });
    let view = json!({
        "clustered": true, "ready": true, "cluster": "c0ffee", "node": node, "map_version": 1,
        "members": members, "groups": [group],
    });
    from_value(view).expect("a view")
}

fn healthy() -> Survey {
    let diagnostics = json!({
        "version": "1.0.0", "time_ms": NOW_MS, "system_memory_bytes": 1000, "in_doubt": [], "log": [],
        "settings": { "data-dir": "data", "dead-after": "30s" },
    });
    let node = |n| Node {
        name: format!("n{n}"),
        endpoint: format!("http://n{n}").parse().expect("an endpoint"),
        ready: true,
        overview: ClusterOverview::default(),
        cluster: view(n),
        metrics: Metrics(METRICS.to_owned()),
        diagnostics: Ok(from_value(diagnostics.clone()).expect("diagnostics")),
        asked_ms: NOW_MS..=NOW_MS,
        slow: None,
    };
    Survey {
        time_ms: NOW_MS,
        cluster: view(1),
        removed: Vec::new(),
        nodes: (1..=3).map(node).collect(),
        unreached: Vec::new(),
        claims: Ok(Vec::new()),
        marks: Ok(Contents::default()),
        unmatched_patterns: Ok(Vec::new()),
    }
}

/// Asserts the codes of all findings, separated by spaces.
#[track_caller]
fn finds(expected: &str, change: impl FnOnce(&mut Survey)) {
    let mut survey = healthy();
    change(&mut survey);
    let report = examine(&survey);
    let codes: Vec<_> = report
        .findings
        .iter()
        .map(|found| &*found.check.code)
        .collect();
    assert_eq!(codes.join(" "), expected, "{report}");
}

fn first(survey: &mut Survey) -> &mut Diagnostics {
    survey.nodes[0].diagnostics.as_mut().expect("diagnostics")
}

fn set(survey: &mut Survey, flag: &str, value: &str) {
    first(survey).settings.insert(flag.into(), value.into());
}

fn claim(prefix: &str, purpose: ClaimPurpose) -> Claim {
    Claim::new(0xab.into(), prefix, purpose)
}

fn lose_last_node(survey: &mut Survey, state: MemberState) {
    survey.nodes.pop();
    let member = &mut survey.cluster.members[survey.nodes.len()];
    member.state = state;
    survey.unreached.push((member.clone(), "refused".into()));
}

#[test]
fn gauges_are_reported_beyond_their_thresholds() {
    let expiry = |days: u64| {
        let time = NOW_MS / 1000 + days * 86_400;
        format!("tls_certificate_expiry_timestamp_seconds{{listener=\"peer\"}} {time}.0")
    };
    for (sample, expected) in [
        ("stored_bytes 675", ""),
        ("stored_bytes 676", "memory_nearly_full"),
        ("shard_open_snapshots{shard=\"0\"} 921", ""),
        (
            "shard_open_snapshots{shard=\"0\"} 922",
            "snapshots_nearly_full",
        ),
        ("open_snapshots_bytes 90", ""),
        ("open_snapshots_bytes 91", "snapshots_nearly_full"),
        ("stored_max_bytes 807", ""),
        ("stored_max_bytes 808", "memory_limit_too_high"),
        ("disk_free_bytes 100", ""),
        ("disk_free_bytes 99", "disk_nearly_full"),
        ("shard_stored_bytes{shard=\"0\"} 375", ""),
        ("shard_stored_bytes{shard=\"0\"} 376", "too_few_shards"),
        ("disk_full 1", "disk_full"),
        ("disk_stalled 1", "disk_stalled"),
        ("connections 91", "connections_nearly_full"),
        ("group_diverged{group=\"1\"} 1", "replicas_differ"),
        (
            "shard_transactions_in_doubt{shard=\"1\"} 1",
            "transactions_in_doubt",
        ),
        ("reload_failing{setting=\"tls\"} 0", ""),
        ("reload_failing{setting=\"tls\"} 1", "reload_failing"),
        (&expiry(15), ""),
        (&expiry(14), "certificate_expiring"),
        (&expiry(0), "certificate_expired"),
    ] {
        finds(expected, |survey| {
            survey.nodes[0].metrics.0 = format!("trandb_{sample}\n{METRICS}");
        });
    }
}

#[test]
fn problems_that_nodes_see_at_each_other_are_reported_once() {
    for (member, kind, expected) in [
        ("n2", "shards_declined", "shards_declined"),
        ("n2", "transfer_fails", "transfer_fails"),
        ("n9", "removed_voter_down", "removed_voter_down"),
        ("n9", "disk_stalled", "disk_stalled"),
        ("n9", "node_cut_off", "node_cut_off"),
        // Its own metrics decide.
        ("n2", "disk_stalled", ""),
    ] {
        finds(expected, |survey| {
            for node in &mut survey.nodes {
                node.overview.problems = vec![NodeProblem::new(member, kind, String::new(), "")];
            }
        });
    }
}

#[test]
fn faults_of_nodes_are_told_apart() {
    finds("node_down", |s| lose_last_node(s, MemberState::Dead));
    finds("node_unreachable", |s| lose_last_node(s, MemberState::Up));
    finds("node_cut_off", |s| {
        s.nodes[0].cluster.members[1].state = MemberState::Silent;
    });
    finds("not_ready", |s| s.nodes[1].ready = false);
    finds("several_clusters", |s| {
        s.nodes[1].cluster.cluster = Some("beef".into());
    });
    finds("replica_lags", |s| {
        s.nodes[0].cluster.groups[0].lagging = [(2, Some(10_001))].into();
    });
    finds("no_diagnostics", |s| {
        s.nodes[1].diagnostics = Err("forbidden".into());
    });
}

#[test]
fn guessed_leaders_do_not_count() {
    finds("", |s| s.nodes[0].cluster.groups[0].leader = None);
    finds("no_leader", |s| {
        s.nodes[0].cluster.groups[0].role = ReplicaRole::None;
        s.nodes[1].cluster.groups[0].leader = None;
        s.nodes[2].cluster.groups[0].leader = None;
    });
    finds("no_leader node_down", |s| {
        s.nodes[0].cluster.groups[0].role = ReplicaRole::None;
        lose_last_node(s, MemberState::Silent);
        lose_last_node(s, MemberState::Silent);
    });
}

#[test]
fn recovery_is_advised_only_if_a_majority_is_missing() {
    let mut survey = healthy();
    for node in &mut survey.nodes {
        node.cluster.groups[0].leader = None;
    }
    let advises = |survey: &Survey| examine(survey).to_string().contains("recover");
    for _ in 0..2 {
        assert!(!advises(&survey));
        lose_last_node(&mut survey, MemberState::Silent);
    }
    assert!(advises(&survey));
}

/// The responses of n1, which has lost its majority.
fn outage() -> Survey {
    let mut survey = healthy();
    lose_last_node(&mut survey, MemberState::Dead);
    lose_last_node(&mut survey, MemberState::Silent);
    let survivor = &mut survey.nodes[0];
    (survivor.ready, survivor.cluster.groups[0].leader) = (false, None);
    survivor.metrics.0 +=
        "trandb_shard_keys{shard=\"0\"} 1\ntrandb_shard_transactions_in_doubt{shard=\"1\"} 1";
    survey.claims = Err("a shard is down".into());
    survey.marks = Err("a shard is down".into());
    survey
}

#[test]
fn lost_majority_is_one_problem_whose_effects_share_its_remedy() {
    let report = examine(&outage());
    assert_eq!(
        report.to_string(),
        "\
PROBLEM  n2, n3 are down or cut off, so there is no majority for the cluster
         Repair the network, or restart the missing nodes with their data directories. If their data is lost, as it is with --in-memory: `trandb cluster recover NAME...`.

1 node examined: 1 problem, 0 warnings
"
    );
    let checks = || report.findings.iter().map(|found| &found.check);
    assert!(checks().all(|check| !check.remedy.contains("remove")));
    let codes = "no_leader node_down node_down transactions_in_doubt not_ready";
    finds(codes, |survey| *survey = outage());
}

#[test]
fn outage_hides_no_other_cause() {
    let mut survey = outage();
    survey.nodes[0].metrics.0 += "\ntrandb_disk_full 1";
    let mut restarted = healthy().nodes.remove(1);
    restarted.cluster.node = None;
    survey.nodes.push(restarted);
    let text = examine(&survey).to_string();
    assert!(text.contains("n1: the disk is full"), "{text}");
    assert!(text.contains("n2 is running again without data"), "{text}");
}

#[test]
fn cut_link_explains_an_unready_node() {
    let mut survey = healthy();
    survey.nodes[0].ready = false;
    for member in &mut survey.cluster.members[1..] {
        member.state = MemberState::Silent;
    }
    survey.nodes[0].cluster = survey.cluster.clone();
    let text = examine(&survey).to_string();
    assert!(
        text.starts_with("PROBLEM  n1: no contact with n2"),
        "{text}"
    );
    assert!(!text.contains("not ready"), "{text}");
}

#[test]
fn checkpoint_is_one_warning_however_many_nodes_know_it() {
    let mut survey = healthy();
    for node in &mut survey.nodes {
        let checkpoint = json!({ "member": "n2", "path": "data/checkpoints/1" });
        node.overview.checkpoints = vec![from_value(checkpoint).expect("a checkpoint")];
    }
    let text = examine(&survey).to_string();
    let expected = "warning  n2: there is a checkpoint in data/checkpoints/1\n";
    assert!(text.starts_with(expected), "{text}");
    assert!(text.ends_with("0 problems, 1 warning\n"), "{text}");
}

#[test]
fn two_sides_of_a_recovery_are_no_fault_of_the_network() {
    let mut examined = healthy();
    for (node, side) in examined.nodes.iter_mut().zip([1, 1, 2]) {
        node.cluster.cluster = Some(format!("{:016x}{side:016x}", 7));
    }
    examined.cluster = examined.nodes[0].cluster.clone();
    examined.nodes[0].cluster.members[2].state = MemberState::Dead;
    let mut reported = healthy();
    lose_last_node(&mut reported, MemberState::Dead);
    let problem = NodeProblem::new("n1", "other_cluster", "n3 is apart".into(), "Choose.");
    reported.nodes[0].overview.problems.push(problem);
    for survey in [examined, reported] {
        let text = examine(&survey).to_string();
        assert!(text.contains("two clusters"), "{text}");
        assert!(!text.contains("network"), "{text}");
        assert!(text.ends_with("1 problem, 0 warnings\n"), "{text}");
    }
}

#[test]
fn unfinished_recovery_explains_the_outage() {
    let mut survey = outage();
    let problem = NodeProblem::new("n1", "recovery_unfinished", "it is frozen".into(), "");
    survey.nodes[0].overview.problems.push(problem);
    let text = examine(&survey).to_string();
    assert!(text.starts_with("PROBLEM  n1: it is frozen\n"), "{text}");
    assert!(!text.contains("network"), "{text}");
}

#[test]
fn unwise_settings_are_reported() {
    finds("no_data_dir", |s| first(s).settings.clear());
    finds("unprotected", |s| {
        first(s).exposure = Some("no --tls-cert".into());
    });
    for port in ["listen", "peer-listen"] {
        finds("unprotected", |s| {
            set(s, "insecure", "true");
            set(s, port, "0.0.0.0:1");
        });
    }
    finds("fsync_never", |s| set(s, "fsync", "never"));
    finds("version_held", |s| set(s, "hold-version", "true"));
    finds("settings_differ", |s| set(s, "dead-after", "1m"));
    finds("releases_differ", |s| first(s).version = "2.0.0".into());
    finds("releases_differ", |s| {
        first(s).commit = Some("d0e35a8".into());
    });
    finds("few_replicas", |s| s.cluster.groups[0].voters.truncate(2));
    finds("one_zone", |s| s.cluster.members[1].zone = "z1".into());
}

#[test]
fn slow_responses_are_no_clock_skew() {
    finds("clocks_apart", |s| first(s).time_ms += 1001);
    finds("clocks_apart", |s| first(s).time_ms -= 1001);
    finds("", |s| s.nodes[0].asked_ms = NOW_MS - 5000..=NOW_MS);
    finds("", |s| s.nodes[0].asked_ms = NOW_MS..=NOW_MS + 5000);
}

#[test]
fn old_errors_are_not_reported() {
    let error = |minutes: u64| LogLine {
        time_ms: NOW_MS - minutes * 60_000,
        level: "ERROR".into(),
        text: "failed".into(),
    };
    finds("recent_error", |s| first(s).log.push(error(14)));
    finds("", |s| first(s).log.push(error(16)));
}

#[test]
fn transaction_at_two_shards_counts_once() {
    let mut survey = healthy();
    let at = |shard| InDoubtTransaction {
        id: "t1".into(),
        shard,
        home: 0,
    };
    first(&mut survey).in_doubt = vec![at(1), at(2)];
    let text = examine(&survey).to_string();
    let expected =
        "PROBLEM  1 transaction in doubt, with locks at shard 1, 2 and waiting for shard 0: t1\n";
    assert!(text.starts_with(expected), "{text}");
}

#[test]
fn names_of_nodes_stay_text() {
    let mut survey = healthy();
    survey.nodes[0].name = "/../\u{1b}x".into();
    survey.nodes[0].ready = false;
    let report = examine(&survey);
    assert!(!report.to_string().contains('\u{1b}'));
    let bytes = bundle::pack(&survey, &report).expect("a bundle");
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(&bytes[..]));
    let mut entries = archive.entries().expect("an archive").flatten();
    assert!(entries.any(|entry| *entry.path_bytes() == *b"trandb-doctor/1-_____x/metrics.txt"));
}

#[test]
fn each_state_of_a_member_has_its_finding() {
    use MemberState::{Dead, Left, Silent};
    for (state, while_it_runs) in [(Silent, "node_cut_off"), (Dead, "node_cut_off"), (Left, "")] {
        finds("node_down", |s| lose_last_node(s, state));
        finds(while_it_runs, |s| {
            s.nodes[2].cluster.members[1].state = state;
        });
    }
}

#[test]
fn lag_is_reported_beyond_its_threshold() {
    for (lag, expected) in [(10_000, ""), (10_001, "replica_lags")] {
        finds(expected, |s| s.nodes[1].cluster.groups[0].lag = lag);
        finds(expected, |s| {
            s.nodes[2].cluster.groups[0].lagging = [(2, Some(lag))].into();
        });
    }
}

#[test]
fn every_shared_setting_is_compared() {
    for (flag, values) in [
        ("dead-after", ["30s", "1m"]),
        ("recovery", ["manual", "auto"]),
        ("fsync", ["always", "everysec"]),
    ] {
        finds("settings_differ", |s| {
            for value in values {
                set(s, flag, value);
                s.nodes.rotate_left(1);
            }
        });
    }
}

#[test]
fn clocks_are_compared_with_each_other_and_the_doctor() {
    for (offsets, expected) in [
        ([1_000, 0, 0], ""),
        ([600, -401, 0], "clocks_apart"),
        ([1_001; 3], "clocks_apart"),
        ([-1_001; 3], "clocks_apart"),
    ] {
        finds(expected, |s| {
            for offset in offsets {
                first(s).time_ms = NOW_MS.saturating_add_signed(offset);
                s.nodes.rotate_left(1);
            }
        });
    }
}

#[test]
fn one_weak_shard_is_reported() {
    let with_shard = |s: &mut Survey, voters: &[u64]| {
        let (mut member, mut group) = (s.cluster.members[0].clone(), s.cluster.groups[0].clone());
        (member.node, group.voters) = (4, voters.to_vec());
        s.cluster.members.push(member);
        s.cluster.groups.push(group);
    };
    // The nodes 1 and 4 share a zone.
    finds("", |s| with_shard(s, &[2, 3, 4]));
    finds("one_zone", |s| with_shard(s, &[1, 2, 3, 4]));
    finds("few_replicas", |s| with_shard(s, &[2, 3]));
}

#[test]
fn latest_error_counts_among_other_lines() {
    let line = |minutes: u64, level: &str| LogLine {
        time_ms: NOW_MS - minutes * 60_000,
        level: level.into(),
        text: "text".into(),
    };
    finds("", |s| first(s).log = vec![line(1, "WARN")]);
    finds("recent_error", |s| {
        first(s).log = vec![line(60, "ERROR"), line(2, "ERROR"), line(1, "INFO")];
    });
}

#[test]
fn problems_of_the_last_node_are_found_too() {
    let sample = "trandb_tls_certificate_expiry_timestamp_seconds";
    let (soon, late) = (NOW_MS / 1000 + 1, NOW_MS);
    finds("certificate_expiring", |s| {
        s.nodes[2].metrics.0 = format!(
            "{METRICS}{sample}{{listener=\"client\"}} {late}\n{sample}{{listener=\"peer\"}} {soon}\n"
        );
    });
    finds("disk_stalled disk_full", |s| {
        s.nodes[2].metrics.0 = format!("{METRICS}trandb_disk_full 1\ntrandb_disk_stalled 1\n");
    });
    finds("shards_declined", |s| {
        s.nodes[2].overview.problems =
            vec![NodeProblem::new("n1", "shards_declined", String::new(), "")];
    });
}

#[test]
fn bundle_has_each_node_and_no_key() {
    let mut survey = healthy();
    let mut slow = SlowRequests::default();
    for path in ["/keys/private", "/keys/private/private/add"] {
        let mut request = SlowRequest::default();
        request.path = path.into();
        slow.requests.push(request);
    }
    survey.nodes[2].slow = Some(slow);
    survey.claims = Ok(vec![claim("private/", ClaimPurpose::Restore)]);

    let bytes = bundle::pack(&survey, &examine(&survey)).expect("a bundle");
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(&bytes[..]));
    let mut files = Vec::new();
    for entry in archive.entries().expect("an archive").flatten() {
        files.push(entry.path().expect("a path").display().to_string());
        let text = std::io::read_to_string(entry).expect("text");
        assert!(!text.contains("private"), "{text}");
    }
    assert_eq!(files.len(), 2 + 3 * 3 + 1, "{files:?}");
    for file in [
        "cluster.json",
        "metrics.txt",
        "slow.json",
        "diagnostics.json",
    ] {
        assert!(files.contains(&format!("trandb-doctor/3-n3/{file}")));
    }
}

#[test]
fn node_without_a_replica_calls_for_more_shards() {
    for (is_resharding, expected) in [(false, "too_few_shards"), (true, "")] {
        finds(expected, |survey| {
            let mut fourth = survey.cluster.members[0].clone();
            fourth.zone = "z4".into();
            fourth.node = 4;
            survey.cluster.members.push(fourth);
            survey.nodes[0].overview.target_shards = is_resharding.then_some(2);
        });
    }
}

#[test]
fn resident_memory_far_above_the_limit_is_reported() {
    for (bytes, expected) in [(1_125, ""), (1_126, "resident_memory_high")] {
        let sample = format!("process_resident_memory_bytes {}", bytes + (256 << 20));
        finds(expected, |survey| survey.nodes[0].metrics.0 += &sample);
    }
}

#[test]
fn process_near_its_ceiling_is_reported_with_its_largest_use() {
    let measure = |survey: &mut Survey, used: u64| {
        let samples = "trandb_memory_ceiling_bytes 1000\ntrandb_raft_logs_bytes 700\ntrandb_memory_used_bytes";
        let metrics = &mut survey.nodes[0].metrics.0;
        *metrics = format!("{metrics}{samples} {used}");
    };
    finds("", |survey| measure(survey, 850));
    let mut survey = healthy();
    measure(&mut survey, 851);
    let report = examine(&survey).to_string();
    assert!(
        report.contains("of 1000 B: 700 B for Raft logs"),
        "{report}"
    );
}

#[test]
fn advice_names_the_doubling_that_uses_all_nodes() {
    for (members, shards) in [(4, 2), (6, 2), (7, 4)] {
        let mut survey = healthy();
        let member = survey.cluster.members[0].clone();
        survey.cluster.members.resize(members, member);
        let report = examine(&survey).to_string();
        assert!(
            report.contains(&format!("and {shards} would use all")),
            "{report}"
        );
    }
}

#[test]
fn shard_far_above_the_others_is_reported() {
    for (mebibytes, expected) in [
        (&[20, 91, 40][..], "uneven_shards"),
        (&[20, 90, 40], ""),
        (&[63, 0], ""),
        (&[900], ""),
    ] {
        finds(expected, |survey| {
            survey.nodes[0].overview.partitions = vec!["t/*/".into()];
            survey.nodes[0].overview.shard_bytes =
                mebibytes.iter().map(|size| Some(size << 20)).collect();
        });
    }
}

fn marks(key: &str, value: &str) -> Contents {
    let (key, value) = (
        Key::new(key).expect("legal"),
        Value::try_from(value).expect("small"),
    );
    let mut marks = Contents::default();
    marks.add(&vec![(key, value, None)]);
    marks
}

#[test]
fn unfinished_restore_is_reported_once_with_its_mark() {
    use ClaimPurpose::{Mirror, Restore};
    for (held, key, mark) in [
        (Some(("a/", Restore)), "other", "the claim 00000000000000ab"),
        (
            Some(("", Restore)),
            RESTORE_KEY,
            "the claim 00000000000000ab",
        ),
        (None, RESTORE_KEY, "the key trandb/restore"),
        (Some(("a/", Mirror)), RESTORE_KEY, "the key trandb/restore"),
    ] {
        finds("restore_unfinished", |survey| {
            let claims = held.map(|(prefix, purpose)| claim(prefix, purpose));
            survey.claims = Ok(claims.into_iter().collect());
            survey.marks = Ok(marks(key, "{}"));
            let text = examine(survey).to_string();
            assert!(text.starts_with(&format!("PROBLEM  {mark}")), "{text}");
        });
    }
}

#[test]
fn mirror_is_shown_as_text_and_is_no_finding() {
    finds("", |survey| {
        survey.claims = Ok(vec![claim("\u{1b}[2J", ClaimPurpose::Mirror)]);
        let text = examine(survey).to_string();
        let line = r#"claim 00000000000000ab: a mirror holds the keys with the prefix "\u{1b}[2J""#;
        assert_eq!(text.lines().next(), Some(line));
    });
}

#[test]
fn unreadable_claims_are_named_and_hide_no_restore_key() {
    finds("restore_unfinished", |survey| {
        survey.claims = Err("a shard is down".into());
        survey.marks = Ok(marks(RESTORE_KEY, "{}"));
        assert_eq!(examine(survey).unchecked, ["the claims: a shard is down"]);
    });
    finds("", |survey| {
        survey.marks = Err("forbidden".into());
        let text = examine(survey).to_string();
        assert!(text.contains("not checked: the key trandb/restore: forbidden"));
    });
}

/// Gives the last node a backup of the given age in seconds. `metric` is `last_success` or `followed`.
fn add_backup(survey: &mut Survey, metric: &str, age: i64) {
    let time = (NOW_MS / 1000).saturating_add_signed(-age);
    let sample = format!("trandb_backup_{metric}_timestamp_seconds {time}\n");
    survey.nodes[2].metrics.0.insert_str(0, &sample);
}

/// The facts are ages in seconds: of a backup, of the node's start, and of a failure in its log.
#[test]
fn keys_without_a_recent_backup_are_reported() {
    const OVERDUE: &str = "backup_overdue";
    for (keys, interval, facts, expected) in [
        (0, 0, &[][..], ""),
        (1, 0, &[("start", 7801)], "no_backup"),
        (1, 3600, &[("start", 7800)], "no_backup"),
        (1, 3600, &[("start", 7801)], OVERDUE),
        (1, 3600, &[("start", 2), ("failure", 1)], OVERDUE),
        (1, 3600, &[("last_success", 7800)], ""),
        (1, 3600, &[("last_success", 7801)], OVERDUE),
        (0, 3600, &[("last_success", 7801)], ""),
        (1, 3600, &[("last_success", 3600), ("failure", 1)], ""),
        (1, 3600, &[("last_success", 3601), ("failure", 1)], OVERDUE),
        (1, 3600, &[("last_success", 3601), ("failure", 3602)], ""),
        (1, 3600, &[("last_success", 7801), ("followed", 1)], OVERDUE),
        (1, 3600, &[("followed", -60)], ""),
        (1, 3600, &[("followed", -61)], "no_backup"),
    ] {
        finds(expected, |survey| {
            // The last node has the --backup-dir, and the first has the keys.
            survey.nodes[0].metrics.0 = format!(
                "{METRICS}trandb_shard_keys{{shard=\"0\"}} {keys}\ntrandb_backup_interval_seconds 0\n\
                 trandb_backup_last_success_timestamp_seconds 0\n"
            );
            survey.nodes[2].metrics.0 =
                format!("{METRICS}trandb_backup_interval_seconds {interval}\n");
            for (fact, age) in facts {
                let time = (NOW_MS / 1000).saturating_add_signed(-age);
                let line = json!({ "time_ms": time * 1000, "level": "WARN", "text": format!("{NO_NEW_STATE}: why") });
                let start = format!("process_start_time_seconds {time}.5\n");
                match *fact {
                    "start" => survey.nodes[2].metrics.0.push_str(&start),
                    "failure" => first(survey).log.push(from_value(line).expect("a line")),
                    metric => add_backup(survey, metric, *age),
                }
            }
            let has_cause = expected == OVERDUE && facts.contains(&("failure", 1));
            let text = examine(survey).to_string();
            assert_eq!(text.starts_with("PROBLEM"), expected == OVERDUE, "{text}");
            assert_eq!(text.contains(": why"), has_cause, "{text}");
        });
    }
}

#[test]
fn latest_backup_of_either_kind_is_shown() {
    let mut survey = healthy();
    let shown = |survey: &Survey| examine(survey).to_string();
    assert!(!shown(&survey).contains("backup"));
    add_backup(&mut survey, "last_success", 300);
    let line = "last backup: 2027-01-15T07:55:00Z, 5 minutes ago (regular, at n3)";
    assert_eq!(shown(&survey).lines().next(), Some(line));
    add_backup(&mut survey, "followed", 2);
    assert_eq!(
        json!(examine(&survey))["last_backup"],
        json!({ "time": "2027-01-15T07:59:58.000Z", "age_seconds": 2, "kind": "continuous", "node": "n3" })
    );
    let mirror = json!({ "key_prefix": "", "cursor": "any", "time": NOW_MS - 9_000 });
    survey.marks = Ok(marks(MIRROR_KEY, &mirror.to_string()));
    assert_eq!(json!(examine(&survey))["last_backup"]["age_seconds"], 9);
}

#[test]
fn pattern_is_reported_only_if_it_certainly_matches_no_key() {
    for (search, expected) in [
        (Search::Absent, "unmatched_pattern"),
        (Search::Unfinished, ""),
    ] {
        finds(expected, |survey| {
            survey.unmatched_patterns = Ok(vec![("t/*/".to_owned(), search)]);
        });
    }
}
