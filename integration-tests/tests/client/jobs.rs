//! Queues, rate limits and periodic jobs, with bad jobs, dead workers, outages and a full database.
//!
//! The wall clock of the client follows tokio's paused time.

use std::{future::pending, sync::Mutex, time::Duration};

use futures_util::{TryStreamExt as _, future::join_all};
use serde_json::Value as Json;
use tokio::time::{Instant, sleep};
use trandb_client::{Client, DeadLetter, Error, JobError, Queue, Transaction};
use trandb_server::TestServer;

use super::{
    full_database::{fill, small_server},
    network::{A, B, Network},
    ranges::contents,
};

const JOBS: &str = "queue/q/jobs/";
const MINUTE: Duration = Duration::from_mins(1);
const LONG: Duration = Duration::from_secs((1 << 31) - 1);

fn after(seconds: u64) -> tokio::time::Sleep {
    sleep(Duration::from_secs(seconds))
}

/// Takes 200 ms. After a write, it panics for the job `worse`, and fails for any other job that is not a number.
async fn count_job(tx: Transaction, job: String) -> Result<(), JobError> {
    tx.add(format!("done/{job}"), 1)?;
    sleep(Duration::from_millis(200)).await;
    assert!(job != "worse", "two\nlines");
    job.parse::<u32>()?;
    Ok(())
}

async fn push_all(client: &Client, jobs: impl IntoIterator<Item: ToString>) {
    let (queue, tx) = (client.queue("q"), client.begin());
    for job in jobs {
        queue.push_in(&tx, &job.to_string()).expect("buffered");
    }
    tx.commit().await.expect("committed");
}

async fn dead_letters(queue: &Queue) -> Vec<DeadLetter> {
    queue.dead_letters().try_collect().await.expect("listed")
}

#[tokio::test(start_paused = true)]
async fn shared_cases() -> Result<(), JobError> {
    let cases: Json = serde_json::from_str(include_str!("../../../client/cases/jobs.json"))?;
    let text = |value: &Json| value.as_str().expect("text").to_owned();
    let (client, name) = (Network::start(&[]).client(), text(&cases["name"]));
    let (queue, prefix) = (client.queue(&name), text(&cases["queue"]));
    let jobs = format!("{prefix}jobs/");
    queue.push(&cases["pushed"]["job"]).await?;
    let pushed = client.list(&jobs).values().await?.values.remove(0);
    assert_eq!(pushed.value(), text(&cases["pushed"]["value"]));
    assert_eq!(pushed.key.as_str().len(), jobs.len() + 46);
    client.delete(&pushed.key).await?;

    let stored = cases["stored"].as_array().expect("a list");
    let having = |field: &'static str| stored.iter().filter(move |case| case.get(field).is_some());
    for case in stored {
        let key = format!("{jobs}{}", text(&case["name"]));
        client.put(key, text(&case["value"])).await?;
    }
    let ran = &Mutex::new(Vec::new());
    let worker = queue.work(|_, job: Json| async move {
        ran.lock().expect("no panic").push(job);
        Ok(())
    });
    assert!(worker.attempts(2).run_until(after(5), MINUTE).await);
    let runs: Vec<_> = having("runs").map(|case| case["runs"].clone()).collect();
    assert_eq!(*ran.lock().expect("no panic"), runs);
    let row = |case: &Json| format!("{jobs}{}={}", text(&case["name"]), text(&case["value"]));
    let waiting: Vec<_> = having("waits").map(row).collect();
    assert_eq!(contents(&client, &jobs).await, waiting);
    let letters = dead_letters(&queue).await;
    assert_eq!(letters.len(), having("dead").count());
    for (letter, case) in letters.iter().zip(having("dead")) {
        let error = case["dead"]["error"].as_str().unwrap_or(&letter.error);
        let (id, value) = (text(&case["name"]), text(&case["dead"]["value"]));
        assert!(
            letter.id == id && letter.error == error && letter.value == value,
            "{letter:?}"
        );
        let key = format!("{prefix}dead/{id}");
        assert_eq!(
            contents(&client, &key).await,
            [format!("{key}={error}\n{value}")]
        );
    }

    assert_eq!(cases["period"], LONG.as_secs());
    let limit = client.rate_limit(&name, 1, LONG)?;
    assert!(limit.take(&text(&cases["rate"]["subject"])).await?.allowed);
    let rate = format!("{}=1", text(&cases["rate"]["key"]));
    assert_eq!(contents(&client, "rate/").await, [rate]);
    let job = client.every(&name, LONG, |_| async { Ok(()) })?;
    assert!(job.run_until(after(1), MINUTE).await);
    let last = format!(
        "{}={}",
        text(&cases["every"]["key"]),
        text(&cases["every"]["value"])
    );
    let recent = last.replace("/last", "/recent");
    assert_eq!(contents(&client, "every/").await, [last, recent]);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn good_jobs_commit_once_behind_bad_jobs() {
    let network = Network::start(&["--shards=2"]).with_latency();
    let client = network.direct_client();
    push_all(&client, ["bad", "worse"]).await;
    push_all(&client, 10..50).await;
    let workers = (0..4).map(|seed| network.seeded_client(seed).queue("q").work(count_job));
    let workers = workers.map(|worker| worker.concurrency(2).attempts(2));
    join_all(workers.map(|worker| worker.run_until(after(20), MINUTE))).await;
    let done: Vec<_> = (10..50).map(|job| format!("done/{job}=1")).collect();
    assert_eq!(contents(&client, "done/").await, done);
    let letters = dead_letters(&client.queue("q")).await;
    let mut errors: Vec<_> = letters.iter().map(|letter| &*letter.error).collect();
    errors.sort_unstable();
    assert_eq!(
        errors,
        ["invalid digit found in string", "panic: two lines"]
    );
}

#[tokio::test]
async fn jobs_run_oldest_first() {
    let client = Network::start(&[]).client();
    let (ran, all_ran) = (&Mutex::new(Vec::new()), &tokio::sync::Notify::new());
    push_all(&client, 0..100).await;
    let worker = client.queue("q").work(|_, job: String| async move {
        let mut ran = ran.lock().expect("no panic");
        ran.push(job.parse::<u32>()?);
        if ran.len() == 100 {
            all_ran.notify_one();
        }
        Ok(())
    });
    assert!(worker.run_until(all_ran.notified(), MINUTE).await);
    assert_eq!(*ran.lock().expect("no panic"), (0..100).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn delayed_bad_job_pauses_longer_and_becomes_a_dead_letter() -> Result<(), Error> {
    let client = Network::start(&[]).client();
    let (queue, start) = (client.queue("q"), Instant::now());
    let runs = &Mutex::new(Vec::new());
    let fail = |_, _: u8| async move {
        let seconds = (start.elapsed() + Duration::from_millis(100)).as_secs();
        runs.lock().expect("no panic").push(seconds);
        Err("it fails".into())
    };
    queue.with_delay(MINUTE).push(&7).await?;
    queue
        .work(fail)
        .attempts(4)
        .run_until(after(90), MINUTE)
        .await;
    assert_eq!(*runs.lock().expect("no panic"), [60, 61, 63, 67]);
    let id = dead_letters(&queue).await.remove(0).id;
    assert!(queue.retry_dead_letter(&id).await? && !queue.retry_dead_letter(&id).await?);
    assert!(contents(&client, JOBS).await[0].ends_with("=0000000000000 000 7"));
    queue
        .work(fail)
        .attempts(1)
        .run_until(after(1), MINUTE)
        .await;
    let id = dead_letters(&queue).await.remove(0).id;
    assert!(queue.delete_dead_letter(&id).await? && !queue.delete_dead_letter(&id).await?);
    assert!(queue.push(&"x".repeat(1 << 20)).await.is_err());
    assert!(queue.with_delay(Duration::MAX).push(&7).await.is_err());
    assert_eq!(contents(&client, "").await, [""; 0]);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn job_that_outlasts_the_stop_uses_an_attempt() {
    let client = Network::start(&[]).client();
    let queue = client.queue("q");
    push_all(&client, [1]).await;
    let hanging = queue.work(|_, _: String| pending());
    assert!(!hanging.run_until(after(1), MINUTE).await);
    queue
        .work(count_job)
        .attempts(1)
        .run_until(after(20), MINUTE)
        .await;
    assert!(dead_letters(&queue).await[0].error.contains("no result"));
    assert_eq!(contents(&client, "").await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn orderly_stop_finishes_a_long_job_and_takes_no_other() {
    let client = Network::start(&[]).client();
    let queue = client.queue("q");
    push_all(&client, [1, 2]).await;
    let slow = queue.work(|tx, job| async move {
        after(40).await;
        count_job(tx, job).await
    });
    let rival = async {
        after(20).await;
        let rival = queue.work(|tx, job: String| async move { Ok(tx.put("rival", job)?) });
        rival.run_until(after(30), MINUTE).await
    };
    assert_eq!(
        tokio::join!(slow.run_until(after(1), MINUTE), rival),
        (true, true)
    );
    let rows = contents(&client, "").await;
    assert!(
        rows == ["done/1=1", "rival=2"] || rows == ["done/2=1", "rival=1"],
        "{rows:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn worker_that_has_lost_its_job_in_an_outage_writes_nothing() {
    for job in ["1", "bad"] {
        let network = &Network::start(&[]);
        let direct = &network.direct_client();
        push_all(direct, [job]).await;
        let worker = network.client().queue("q").work(|tx, job| async move {
            network.set_down(&[A, B]);
            let rival = direct.queue("q");
            let rival =
                rival.work(|tx, job: String| async move { Ok(tx.add(format!("done/{job}"), 1)?) });
            rival.run_until(after(20), MINUTE).await;
            network.set_down(&[]);
            count_job(tx, job).await
        });
        assert!(worker.run_until(after(1), MINUTE).await);
        assert_eq!(contents(direct, "").await, [format!("done/{job}=1")]);
    }
}

#[tokio::test(start_paused = true)]
async fn idle_worker_outlasts_an_outage_and_waits_on_its_watch() {
    let network = Network::start(&[]);
    let (queue, direct) = (network.client().queue("q"), network.direct_client());
    network.set_down(&[A, B]);
    let story = async {
        after(40).await;
        network.set_down(&[]);
        after(20).await;
        let listings = network.count("GET /values");
        after(11).await;
        assert!(network.count("GET /values") - listings <= 3);
        for job in 1..=3 {
            push_all(&direct, [job]).await;
            sleep(Duration::from_millis(300)).await;
            assert_eq!(contents(&direct, "done/").await.len(), job);
        }
    };
    assert!(queue.work(count_job).run_until(story, MINUTE).await);
}

#[tokio::test(start_paused = true)]
async fn worker_drains_a_full_database() -> Result<(), Error> {
    let (server, client) = small_server();
    let queue = client.queue("q");
    push_all(&client, 0..20).await;
    fill(&server).await;
    let worker = queue.work(|_, _: String| async { Ok(()) });
    worker.run_until(after(1), MINUTE).await;
    assert_eq!(
        (queue.count().await?, dead_letters(&queue).await),
        (0, vec![])
    );
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn full_database_costs_no_attempt() -> Result<(), Error> {
    let (server, client) = small_server();
    let queue = client.queue("q");
    push_all(&client, [50_000, 0]).await;
    fill(&server).await;
    let worker = || {
        let store = |tx: Transaction, size: String| async move {
            match size.parse::<usize>()? {
                0 => Ok(()),
                size => Ok(tx.put("stored", vec![b'x'; size])?),
            }
        };
        queue.work(store).attempts(1)
    };
    worker().run_until(after(25), MINUTE).await;
    let jobs = contents(&client, JOBS).await;
    assert!(
        jobs.len() == 1 && jobs[0].ends_with(r#" 000 "50000""#),
        "{jobs:?}"
    );
    client.list("old-").delete_all().await?;
    worker().run_until(after(15), MINUTE).await;
    assert_eq!(contents(&client, "queue/").await, [""; 0]);
    assert!(client.get_value("stored").await?.is_some());
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn worker_passes_over_its_own_jobs_whose_leases_differ() -> Result<(), Error> {
    let client = &Network::start(&[]).client();
    push_all(client, 0..8).await;
    let runs = &Mutex::new(0);
    let worker = client.queue("q").work(|_, _: String| {
        *runs.lock().expect("no panic") += 1;
        pending()
    });
    let end_leases = async {
        after(1).await;
        let mut ends = Vec::new();
        for entry in client.list(JOBS).values().await.expect("listed").values {
            let value = String::from_utf8_lossy(&entry.value()).into_owned();
            ends.push(value[..13].parse::<u64>().expect("a time"));
            let ended = format!("{:013}{}", 0, &value[13..]);
            client.put(&entry.key, ended).await.expect("written");
        }
        assert!(
            ends.iter().any(|end| end.abs_diff(ends[0]) > 500),
            "{ends:?}"
        );
        after(1).await;
    };
    worker
        .concurrency(16)
        .run_until(end_leases, Duration::ZERO)
        .await;
    assert_eq!(*runs.lock().expect("no panic"), 8);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn rate_limit_admits_its_limit_under_retries() -> Result<(), Error> {
    let server = TestServer::start_without_port().await;
    let limit = server.client().rate_limit("api", 25, LONG)?;
    server.set_faults("unknown=5%,cut=5%,seed=7");
    let mut allowed = 0;
    for _ in 0..40 {
        allowed += u32::from(limit.take("ada").await?.allowed);
    }
    assert_eq!((allowed, server.injected().is_empty()), (25, false));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn rate_limit_names_its_next_window_and_its_keys_expire() -> Result<(), Error> {
    let client = Network::start(&[]).client();
    let margin = Duration::from_millis(100);
    assert!(client.rate_limit("api", 1, margin).is_err());
    let closed = client.rate_limit("closed", 0, MINUTE)?;
    sleep(closed.take("ada").await?.retry_after + margin).await;
    let limit = client.rate_limit("api", 1, MINUTE)?;
    assert!(limit.take("ada").await?.allowed && limit.take("bob").await?.allowed);
    let refusal = limit.take("ada").await?;
    assert!(!refusal.allowed && refusal.retry_after > 10 * margin);
    sleep(refusal.retry_after.saturating_sub(margin)).await;
    assert!(!limit.take("ada").await?.allowed);
    sleep(2 * margin).await;
    assert!(limit.take("ada").await?.allowed);
    after(121).await;
    assert_eq!(contents(&client, "").await, [""; 0]);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn periodic_job_runs_at_once_then_once_in_a_period_and_makes_up_none() -> Result<(), Error> {
    let client = &Network::start(&[]).client();
    let closed = client.rate_limit("closed", 0, MINUTE)?;
    sleep(closed.take("").await?.retry_after + Duration::from_secs(1)).await;
    let run_for = async |seconds| {
        let job = || {
            client.every(
                "report",
                MINUTE,
                |tx| async move { Ok(tx.add("rounds", 1)?) },
            )
        };
        join_all((0..3).map(|_| job().expect("a period").run_until(after(seconds), MINUTE))).await;
        contents(client, "rounds").await
    };
    let failing = client.every("report", MINUTE, |tx| count_job(tx, "bad".to_owned()))?;
    failing.run_until(after(2), MINUTE).await;
    assert_eq!(run_for(1).await, ["rounds=1"]);
    assert_eq!(run_for(150).await, ["rounds=3"]);
    after(600).await;
    assert_eq!(run_for(5).await, ["rounds=4"]);
    assert_eq!(contents(client, "done/").await, [""; 0]);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn periodic_job_commits_without_its_lock() -> Result<(), Error> {
    let network = Network::start(&[]);
    let (client, other) = (&network.client(), &network.client());
    let job = client.every("report", LONG, |tx| async move {
        other.delete("every/report/lock").await?;
        after(15).await;
        Ok(tx.add("rounds", 1)?)
    })?;
    job.run_until(after(5), MINUTE).await;
    assert_eq!(contents(client, "rounds").await, ["rounds=1"]);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn periodic_job_that_a_rival_has_overtaken_writes_nothing() -> Result<(), Error> {
    let network = Network::start(&[]);
    let (client, other) = (&network.client(), &network.client());
    let job = client.every("report", LONG, |tx| async move {
        other.delete("every/report/lock").await?;
        let rival = other.every("report", LONG, |tx| async move { Ok(tx.add("rounds", 1)?) })?;
        rival.run_until(after(1), MINUTE).await;
        Ok(tx.add("rounds", 1)?)
    })?;
    job.run_until(after(5), MINUTE).await;
    assert_eq!(contents(client, "rounds").await, ["rounds=1"]);
    Ok(())
}
