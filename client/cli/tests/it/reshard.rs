//! The preview of `cluster reshard --partition`.

use std::{fs::File, io::Write as _, process::Stdio};

use nix::pty::openpty;
use serde_json::json;
use wiremock::ResponseTemplate;

use crate::{
    cluster::cluster,
    fake::Fake,
    run::{command_at, json_of, trandb_at},
};

const TUPLE_KEYS: [&str; 4] = ["t#a#1#", "t#a#2#", "t#a#3#", "u"];
const RESHARD: [&str; 4] = ["cluster", "reshard", "2", "--detach"];

/// Starts a cluster with one shard.
fn cluster_with(keys: &[&str]) -> Fake {
    let fake = Fake::with(keys.iter().map(|key| (*key, &b"1"[..])));
    fake.set_cluster(cluster(true));
    fake.answer_path("/cluster/reshard", ResponseTemplate::new(202));
    fake
}

fn was_resharded(fake: &Fake) -> bool {
    let requests = fake.requests();
    requests.iter().any(|it| it.contains("/cluster/reshard"))
}

#[test]
fn dry_run_counts_the_keys_of_patterns_and_shards() {
    let fake = cluster_with(&TUPLE_KEYS);
    let flags = ["--partition=t#*#,t/*/", "--dry-run", "--json"];
    let shown = json_of(&trandb_at(&fake.url(), &[&RESHARD[..], &flags].concat()).ok());
    let patterns = json!([{ "pattern": "t#*#", "keys": 3 }, { "pattern": "t/*/", "keys": 0 }]);
    assert_eq!(shown["patterns"], patterns);
    assert_eq!(
        (&shown["unmatched_keys"], &shown["sample"]),
        (&1.into(), &false.into())
    );
    let keys = [0, 1].map(|shard| shown["shards"][shard]["keys"].as_u64().expect("a number"));
    assert!(matches!(keys, [3, 1] | [1, 3] | [4, 0] | [0, 4]), "{shown}");
    for (count, is_warned) in [("3", true), ("4", false)] {
        let ran = trandb_at(&fake.url(), &["cluster", "reshard", count, "--dry-run"]);
        assert_eq!(ran.stderr.contains("only be doubled"), is_warned, "{count}");
    }
    assert!(!was_resharded(&fake));
}

#[test]
fn large_database_is_sampled_at_the_prefixes_of_the_patterns() {
    let fake = cluster_with(&TUPLE_KEYS);
    let count = ResponseTemplate::new(200).set_body_json(json!({ "count": 100_001 }));
    fake.answer_path("/count", count);
    let flags = ["--partition=t#*#", "--dry-run"];
    let shown = trandb_at(&fake.url(), &[&RESHARD[..], &flags].concat()).ok();
    assert!(
        shown.starts_with("a sample of 3 of the 100,001 keys"),
        "{shown}"
    );
}

#[test]
fn script_is_warned_of_a_pattern_that_misses_all_keys() {
    let warning = "warning: the pattern `t/*/` matches no key, but `t#*#` would match";
    for (keys, is_warned) in [(&TUPLE_KEYS[..], true), (&["t/a/1"], false), (&[], false)] {
        let fake = cluster_with(keys);
        let ran = trandb_at(&fake.url(), &[&RESHARD[..], &["--partition=t/*/"]].concat());
        let warnings: Vec<_> = ran
            .stderr
            .lines()
            .filter(|it| it.starts_with("warning"))
            .collect();
        assert_eq!(warnings, Vec::from_iter(is_warned.then_some(warning)));
        ran.ok();
        assert!(was_resharded(&fake));
    }
}

#[test]
fn terminal_is_asked_about_a_pattern_that_misses_all_keys() {
    for (flags, answer, is_resharded) in [
        (&["--partition=t/*/"][..], "\n", false),
        (&["--partition=t/*/"], "y\n", true),
        (&["--partition=t/*/", "--yes"], "n\n", true),
        (&["--partition=t#*#"], "n\n", true),
    ] {
        let (fake, pty) = (
            cluster_with(&TUPLE_KEYS),
            openpty(None, None).expect("a terminal"),
        );
        let mut keyboard = File::from(pty.master);
        keyboard.write_all(answer.as_bytes()).expect("typed");
        let mut command = command_at(&fake.url(), &[&RESHARD[..], flags].concat());
        command.stdin(Stdio::from(pty.slave.try_clone().expect("a handle")));
        let ran = command.stderr(pty.slave).output().expect("it runs");
        let expected = (Some(if is_resharded { 0 } else { 4 }), is_resharded);
        assert_eq!(
            (ran.status.code(), was_resharded(&fake)),
            expected,
            "{flags:?} {answer:?}"
        );
    }
}
