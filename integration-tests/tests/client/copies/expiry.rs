//! Times to live in mirrors, archives and restores, also those of the keys of sessions.

use std::{future::pending, time::Duration};

use tokio::time::{sleep, timeout};
use trandb_archive::{Consent, Mirror, Origin as _, Resume, STATE_KEY, compare, promote, restore};
use trandb_client::{Key, Mutation, Ttl};

use super::{
    Seen,
    fixtures::{mirror, seconds, ttl},
    followed::{Followed, read},
    site::{Site, TrueClock},
    standby::{delete, tamper},
};

#[tokio::test(start_paused = true)]
async fn mirrored_key_outlasts_its_time_until_the_promotion() {
    let clock = TrueClock::start();
    let [source, first, second] =
        ["source", "first", "second"].map(|name| Site::start(name, clock));
    source
        .client()
        .put("lock", "v")
        .ttl(seconds(20))
        .await
        .expect("written");
    let mut running = mirror(&source, &first);
    sleep(seconds(5)).await;
    let _chained = mirror(&first, &second);
    sleep(seconds(5)).await;
    for copy in [&first, &second] {
        assert!((10..=12).contains(&ttl(&copy.client(), "lock").await));
    }
    running.shutdown().await;
    sleep(seconds(60)).await;
    assert_eq!(ttl(&second.client(), "lock").await, 1);
    promote(&first.client(), Consent::None)
        .await
        .expect("promoted");
    sleep(seconds(3)).await;
    for copy in [&first, &second] {
        assert_eq!(copy.client().get("lock").await.expect("read"), None);
    }
}

#[tokio::test(start_paused = true)]
async fn lag_of_a_mirror_lengthens_no_time_to_live() {
    let clock = TrueClock::start();
    let (source, target) = (Site::start("source", clock), Site::start("standby", clock));
    let mirror = Mirror::new(source.client(), target.client(), String::new(), None);
    let mut running = Box::pin(mirror.run(&|_| {}, pending()));
    let mut run_for = async |time| assert!(timeout(seconds(time), &mut running).await.is_err());
    let put = async |key| {
        source
            .client()
            .put(key, "v")
            .ttl(seconds(600))
            .await
            .expect("written")
    };
    let assert_is_true = async |key| {
        let (true_ttl, shown) = (
            ttl(&source.client(), key).await,
            ttl(&target.client(), key).await,
        );
        assert!(
            true_ttl.abs_diff(shown) <= 2,
            "{key}: {shown} for {true_ttl}"
        );
    };
    run_for(2).await;

    put("while the mirror was paused").await;
    sleep(seconds(4)).await;
    run_for(1).await;
    assert_is_true("while the mirror was paused").await;

    target.delay("/transactions", seconds(4));
    put("while the target was slow").await;
    run_for(9).await;
    target.delay("/transactions", Duration::ZERO);
    run_for(9).await;
    assert_is_true("while the target was slow").await;
}

#[tokio::test(start_paused = true)]
async fn restore_misses_a_key_only_if_that_has_expired() {
    let clock = TrueClock::start();
    let (source, mut followed) = (
        Site::start("source", clock),
        Followed::new(clock, &Seen::default()),
    );
    for (key, time) in [("short", 4), ("long", 600)] {
        source
            .client()
            .put(key, "v")
            .ttl(seconds(time))
            .await
            .expect("written");
    }
    followed.ensure_running(&source);
    sleep(seconds(2)).await;
    followed.kill().await;
    for (deleted, is_restored) in [("another", true), ("long", false)] {
        let (target, mut moment) = (
            Site::start("target", clock),
            followed.archive().moment(None).expect("a moment"),
        );
        let client = target.client();
        // The restore tries a page before it writes. It reads its keys back after the short one has expired.
        target.delay("/values", seconds(4));
        let (restored, ()) =
            tokio::join!(restore(&client, &mut moment, Resume::No, || {}), async {
                sleep(seconds(5)).await;
                tamper(&client, delete(deleted)).await;
            });
        assert_eq!(restored.is_ok(), is_restored, "{restored:?}");
        if is_restored {
            target.delay("/values", seconds(0));
            // A client renews a key with its old value.
            client
                .put("long", "v")
                .ttl(seconds(9_000))
                .await
                .expect("written");
            moment.rewind().expect("readable");
            restore(&client, &mut moment, Resume::IfAbsent, || {})
                .await
                .expect("restored");
            assert!(ttl(&client, "long").await > 600);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn sweep_reaches_the_keys_behind_a_backlog() {
    let clock = TrueClock::start();
    let (source, target) = (Site::start("source", clock), Site::start("standby", clock));
    source
        .client()
        .put("lock", "v")
        .ttl(seconds(600))
        .await
        .expect("written");
    let mut running = mirror(&source, &target);
    sleep(seconds(2)).await;
    running.shutdown().await;
    let shift = async |time| {
        let (key, ttl) = (
            Key::new("lock").expect("legal"),
            Some(Ttl::rounded_up(seconds(time))),
        );
        tamper(&target.client(), Mutation::SetTtl { key, ttl }).await;
    };
    shift(500).await;
    for number in 0..2_100 {
        source
            .client()
            .put(format!("a{number}"), "v")
            .await
            .expect("written");
    }
    let mut running = mirror(&source, &target);
    sleep(seconds(5)).await;
    assert!(ttl(&target.client(), "lock").await > 590);

    // The next sweep needs no occasion.
    shift(900).await;
    sleep(seconds(20)).await;
    assert!(ttl(&target.client(), "lock").await < 600);

    // The corrected key is held again.
    running.shutdown().await;
    sleep(seconds(700)).await;
    assert_eq!(ttl(&target.client(), "lock").await, 1);
}

#[tokio::test(start_paused = true)]
async fn sweep_gives_no_value_the_time_of_another() {
    let clock = TrueClock::start();
    let (source, target) = (Site::start("source", clock), Site::start("standby", clock));
    let (client, mut running) = (source.client(), mirror(&source, &target));
    let put = async |value, time| client.put("lock", value).ttl(seconds(time)).await;
    put("first", 900).await.expect("written");
    sleep(seconds(2)).await;
    running.shutdown().await;
    for number in 0..1_100 {
        let key = format!("m{number}");
        client.put(key, "v").await.expect("written");
    }
    put("second", 60).await.expect("written");
    target.delay("/transactions", Duration::from_millis(100));
    let (_running, mut seen) = (mirror(&source, &target), Vec::new());
    for _ in 0..100 {
        let page = target.client().list("lock").values().await.expect("a page");
        let entry = &page.values[0];
        let value = String::from_utf8(entry.value().to_vec()).expect("text");
        if value == "second" {
            put("third", 300).await.expect("written");
        }
        let minutes = entry.ttl.expect("a time to live").seconds().div_ceil(60);
        seen.push(format!("{value} for {minutes}"));
        sleep(Duration::from_millis(50)).await;
    }
    seen.dedup();
    assert_eq!(seen, ["first for 15", "second for 1", "third for 5"]);
}

#[tokio::test(start_paused = true)]
async fn copy_of_a_mirror_is_restored_while_its_keys_expire() {
    let clock = TrueClock::start();
    let [source, standby, target] =
        ["source", "standby", "target"].map(|name| Site::start(name, clock));
    for time in 1..=300 {
        source
            .client()
            .put(format!("k{time}"), "v")
            .ttl(seconds(time))
            .await
            .expect("written");
    }
    let (_running, mut followed) = (
        mirror(&source, &standby),
        Followed::new(clock, &Seen::default()),
    );
    sleep(seconds(1)).await;
    followed.ensure_running(&standby);
    sleep(seconds(2)).await;
    let mut moment = followed.archive().moment(None).expect("a moment");
    target.delay("/transactions", seconds(1));
    restore(&target.client(), &mut moment, Resume::No, || {})
        .await
        .expect("restored");
    assert!(ttl(&target.client(), "k300").await > 280);
    assert_eq!(target.client().get(STATE_KEY).await.expect("read"), None);
}

#[tokio::test(start_paused = true)]
async fn key_of_a_live_session_has_the_time_of_its_session_in_every_copy() {
    let clock = TrueClock::start();
    let (source, target) = (Site::start("source", clock), Site::start("standby", clock));
    let (client, mut followed) = (source.client(), Followed::new(clock, &Seen::default()));
    let session = client.open_session(seconds(9)).await.expect("a session");
    client
        .put("in the base", "v")
        .session(session.id())
        .await
        .expect("written");
    let _running = mirror(&source, &target);
    followed.ensure_running(&source);
    sleep(seconds(1)).await;
    client
        .put("in the changes", "v")
        .session(session.id())
        .await
        .expect("written");
    let put = client.put("in the long run", "v").session(session.id());
    put.ttl(seconds(900)).await.expect("written");
    client
        .put("left", "v")
        .session(session.id())
        .await
        .expect("written");
    client.put("left", "for good").await.expect("written");
    for _ in 0..15 {
        // Each step makes the mirror sweep its keys.
        source.step_clock(2_000);
        sleep(seconds(1)).await;
        let archived = read(&mut followed.archive().moment(None).expect("a moment"), 0);
        let listed = client
            .list("in the")
            .session_ttl()
            .page()
            .await
            .expect("a page")
            .keys;
        for listed in listed {
            let key = listed.key.as_str();
            assert_eq!(listed.ttl.map(Ttl::seconds), Some(9));
            assert!((5..=9).contains(&ttl(&target.client(), key).await), "{key}");
            assert!(
                (Some(5_000)..=Some(9_000)).contains(&archived[key].1),
                "{archived:?}"
            );
        }
        assert_eq!(archived["left"].1, None);
    }
}

#[tokio::test(start_paused = true)]
async fn comparison_finds_a_time_to_live_that_the_mirror_lacks() {
    let clock = TrueClock::start();
    let (source, target) = (Site::start("source", clock), Site::start("standby", clock));
    let (client, mut running) = (source.client(), mirror(&source, &target));
    let session = client.open_session(seconds(300)).await.expect("a session");
    client
        .put("of a session", "v")
        .session(session.id())
        .await
        .expect("written");
    client
        .put("extended", "v")
        .ttl(seconds(60))
        .await
        .expect("written");
    sleep(seconds(3)).await;
    running.shutdown().await;
    sleep(seconds(20)).await;
    client
        .set_ttl("extended", seconds(600))
        .await
        .expect("written");
    let found = compare(&client, &target.client(), pending())
        .await
        .expect("compared")
        .expect("no stop");
    assert_eq!((found.equal, found.lagging, found.different), (1, 1, 0));
}
