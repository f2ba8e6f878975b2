//! `trandb restore` and `trandb backup verify` on archives with gaps and wrong clocks.

use std::{fs, path::Path, process::Stdio, time::Duration};

use serde_json::json;
use tokio::time::sleep;
use trandb_archive::Time;
use trandb_integration_tests::process::run_cli;
use trandb_server::TestServer;

use super::{
    HOUR_MS, Seen,
    followed::Followed,
    site::{Loss, Site, TrueClock},
};

/// A database whose clock is wrong by `years`, and its follower.
fn start(years: i64) -> (Site, Followed) {
    let clock = TrueClock::start();
    let source = Site::start("source", clock);
    source.step_clock(years * 365 * 24 * HOUR_MS);
    (source, Followed::new(clock, &Seen::default()))
}

/// Writes the key `k`, and returns a saved time at which it has that value.
async fn save(source: &Site, followed: &mut Followed, value: &str) -> Time {
    source.client().put("k", value).await.expect("written");
    followed.ensure_running(source);
    sleep(Duration::from_secs(4)).await;
    Time(source.wall_clock() - 2_000)
}

/// Runs a command, in which `@` is the archive. Returns all that it has printed.
#[track_caller]
fn run(server: &TestServer, followed: &Followed, command: &str, code: i32) -> String {
    let archive = followed.chains()[0].with_file_name("");
    let command = command.replace('@', archive.to_str().expect("UTF-8"));
    let arguments: Vec<_> = command.split(' ').collect();
    let ran = run_cli(server.address(), &arguments, Stdio::null());
    assert_eq!(ran.code, Some(code), "{command}: {ran:?}");
    ran.stdout + &ran.stderr
}

#[tokio::test(start_paused = true)]
async fn restore_after_a_gap_needs_its_moment_and_resumes_with_it() {
    let ((source, mut followed), server) = (start(-20), TestServer::start());
    let before = save(&source, &mut followed, "old").await;
    source.restart(Loss::Shard, async |_| {}).await;
    let after = save(&source, &mut followed, "new").await;
    followed.stop().await;
    let run = |command: &str, code| run(&server, &followed, command, code);
    assert!(run("backup verify @", 0).contains("\nGAP\n"));
    for options in ["", " --prefix= --replace", " --resume"] {
        assert!(run(&format!("restore @{options}"), 4).contains("--at"));
    }

    let moment = followed.archive().moment(Some(before)).expect("a moment");
    let record = json!({ "time": moment.time(), "moment": moment.place() });
    run(&format!("put trandb/restore {record}"), 0);
    run(&format!("restore @ --resume --at {after}"), 3);
    run("restore @ --resume", 0);
    assert_eq!(run("get --prefix=", 0), "k\told\n");

    fs::write(followed.chains()[0].join("base.backup"), "damaged").expect("written");
    assert!(run("backup verify @", 4).contains("every moment from"));
    run(&format!("restore @ --at {before} --prefix k --replace"), 4);
    run(&format!("restore @ --at {after} --prefix k --replace"), 0);
    assert_eq!(run("get k", 0), "new");
}

#[tokio::test(start_paused = true)]
async fn time_that_a_clock_has_shown_twice_needs_its_occurrence() {
    let ((source, mut followed), server) = (start(200), TestServer::start());
    save(&source, &mut followed, "base").await;
    let time = save(&source, &mut followed, "first").await;
    save(&source, &mut followed, "between").await;
    source.step_clock(-12_000);
    for value in ["between", "second", "last"] {
        save(&source, &mut followed, value).await;
    }
    followed.stop().await;
    let run = |command: &str, code| run(&server, &followed, command, code);
    let periods = run("backup verify @ --json", 0);
    for part in [r#""after":"clock_step""#, r#""in_future":true"#] {
        assert!(periods.contains(part), "{periods}");
    }
    assert!(run(&format!("restore @ --at {time}"), 4).contains("--occurrence"));
    run(&format!("restore @ --at {time} --occurrence 3"), 4);
    for (options, value) in [
        (String::new(), "last"),
        (format!(" --at {time} --occurrence 1"), "first"),
        (format!(" --at {time} --occurrence 2"), "second"),
    ] {
        assert!(run(&format!("restore @{options}"), 0).contains("in the future"));
        assert_eq!(run("get k", 0), value);
        run("delete k", 0);
    }
}

#[tokio::test(start_paused = true)]
async fn advice_for_a_chain_leads_to_its_changes() {
    let ((source, mut followed), server) = (start(-20), TestServer::start());
    save(&source, &mut followed, "base").await;
    save(&source, &mut followed, "changed").await;
    followed.stop().await;
    let run = |arguments: &[&str], code| {
        let ran = run_cli(server.address(), arguments, Stdio::null());
        assert_eq!(ran.code, Some(code), "{arguments:?}: {ran:?}");
        ran.stdout + &ran.stderr
    };
    let restore = |path: &Path, code| run(&["restore", path.to_str().expect("UTF-8")], code);
    let word_after = |text: &str, words| {
        let (_, rest) = text.split_once(words).expect(text);
        rest.split([' ', ',']).next().expect("a word").to_owned()
    };

    // A copy from an object store may have any name.
    let chain = followed.chains().remove(0);
    let renamed = chain.with_file_name("download");
    fs::rename(chain, &renamed).expect("moved");
    let name = word_after(&restore(&renamed, 4), "under the name ");
    let chain = renamed.with_file_name(name);
    fs::rename(renamed, &chain).expect("moved");

    let archive = word_after(&restore(&chain, 4), "name the directory ");
    restore(Path::new(&archive), 0);
    assert_eq!(run(&["get", "k"], 0), "changed");
    run(&["delete", "k"], 0);

    let warning = restore(&chain.join("base.backup"), 0);
    assert_eq!(word_after(&warning, "name the directory "), archive);
    assert_eq!(run(&["get", "k"], 0), "base");
}
