//! Full watches, followers and mirrors against the server, in real time. `copies` has their failures.

use std::{
    assert_matches,
    collections::BTreeMap,
    fs::File,
    future::pending,
    iter,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::TryStreamExt as _;
use tempfile::TempDir;
use tokio::task::JoinSet;
use trandb_archive::{
    Archive, Consent, Error, Follower, Mirror, MirrorError, MirrorProgress, MirrorState,
    Origin as _, Place, Progress, STATE_KEY, StartOver, Time, promote,
};
use trandb_client::{Client, FullChangeOp, KeyRange, Ttl};
use trandb_common::limits::FULL_WATCHES_MAX;
use trandb_integration_tests::{cluster::ProcessCluster, eventually};

use super::network::Network;

const HOUR: Duration = Duration::from_hours(1);
const ACCOUNTS: u64 = 8;

/// A change log of this server holds 512 KiB.
const SMALL_LOG: [&str; 2] = ["--shards=1", "--memory-limit=16MiB"];

/// Values, and whether they expire.
type Keys = BTreeMap<String, (Vec<u8>, bool)>;

async fn keys_of(client: &Client) -> Keys {
    let entries: Vec<_> = client
        .list("")
        .stream_values()
        .try_collect()
        .await
        .expect("all keys");
    let entries = entries
        .iter()
        .filter(|entry| entry.key.as_str() != STATE_KEY);
    entries
        .map(|entry| {
            (
                entry.key.to_string(),
                (entry.value().to_vec(), entry.ttl.is_some()),
            )
        })
        .collect()
}

fn keys_at(folder: &TempDir, at: Time) -> Result<Keys, Error> {
    let mut moment = Archive::new(folder.path()).moment(Some(at))?;
    let blocks = iter::from_fn(|| moment.next_block().transpose());
    let blocks: Vec<_> = blocks.collect::<Result<_, _>>()?;
    let entries = blocks.into_iter().flatten();
    Ok(entries
        .map(|(key, value, ttl)| (key.to_string(), (value.as_bytes().to_vec(), ttl.is_some())))
        .collect())
}

/// A follower or a mirror in the background, with what it has reported.
#[derive(Default)]
struct Background {
    task: JoinSet<Error>,
    reached: Arc<Mutex<Time>>,
    lines: Arc<Mutex<Vec<String>>>,
    /// The file that a follower locks.
    lock: Option<File>,
}

impl Background {
    fn follower(client: &Client, folder: &TempDir, keep: Duration) -> Self {
        let archive = Archive::create(folder.path()).expect("a directory");
        let follower = Follower::new(client.clone(), Place::ServerInMemory, archive, keep);
        let mut this = Self {
            lock: File::open(folder.path().join(".trandb-follow.lock")).ok(),
            ..Self::default()
        };
        let (reached, lines) = (Arc::clone(&this.reached), Arc::clone(&this.lines));
        let report = move |progress: Progress<'_>| match progress {
            Progress::Saved(time) => *reached.lock().expect("not poisoned") = time,
            other => {
                eprintln!("{other}");
                lines.lock().expect("not poisoned").push(other.to_string());
            }
        };
        this.task.spawn(async move {
            let error = follower.run(&report, pending()).await.expect_err("no stop");
            // A test that waits for the follower would only show its timeout.
            eprintln!("the follower has ended: {error}");
            error
        });
        this
    }

    fn mirror(source: &Client, target: &Client) -> Self {
        Self::mirror_with(source, target, None)
    }

    fn mirror_with(source: &Client, target: &Client, start_over: Option<StartOver>) -> Self {
        let mirror = Mirror::new(source.clone(), target.clone(), String::new(), start_over);
        let mut this = Self::default();
        let reached = Arc::clone(&this.reached);
        let report = move |progress| {
            if let MirrorProgress::Reached(time) = progress {
                *reached.lock().expect("not poisoned") = time;
            }
        };
        this.task
            .spawn(async move { mirror.run(&report, pending()).await.expect_err("no stop") });
        this
    }

    /// Waits until it has all earlier writes. Returns a time after them, which it has passed.
    async fn catch_up(&self) -> Time {
        // The server converts its times with an error of a millisecond.
        let now = Time(Time::now().0 + 5);
        eventually("it catches up", async || {
            self.reached.lock().expect("not poisoned").0 > now.0 + 5
        })
        .await;
        now
    }

    fn count(&self, start: &str) -> usize {
        let lines = self.lines.lock().expect("not poisoned");
        lines.iter().filter(|line| line.starts_with(start)).count()
    }

    async fn kill(mut self) {
        self.task.shutdown().await;
        // A write that it has begun still ends.
        if let Some(file) = self.lock {
            eventually("the lock is free", async || file.try_lock().is_ok()).await;
            file.unlock().expect("unlocked");
        }
    }

    async fn failure(mut self) -> String {
        self.task
            .join_next()
            .await
            .expect("a task")
            .expect("no panic")
            .to_string()
    }
}

/// Transaction `number` of a series: it writes its number, and adds 1 to two accounts.
async fn transfer(client: &Client, number: u64) {
    let transaction = client.begin();
    transaction
        .put("number", number.to_string())
        .expect("legal");
    for account in [number, number + 3] {
        transaction
            .add(format!("account/{}", account % ACCOUNTS), 1)
            .expect("legal");
    }
    transaction.commit().await.expect("committed");
}

/// Fails unless `keys` are those after a whole number of transfers, which it returns.
fn transfers_in(keys: &Keys) -> u64 {
    let number = |key: &str| {
        keys.get(key).map_or(0, |(text, _)| {
            str::from_utf8(text)
                .expect("text")
                .parse()
                .expect("a number")
        })
    };
    let count: u64 = number("number");
    for account in 0..ACCOUNTS {
        let additions = (1..=count)
            .flat_map(|it| [it, it + 3])
            .filter(|it| it % ACCOUNTS == account);
        assert_eq!(
            number(&format!("account/{account}")),
            additions.count() as u64,
            "after {count}: {keys:?}"
        );
    }
    count
}

/// Makes every kind of change.
async fn change_everything(client: &Client) {
    client
        .put("large", vec![0; 300_000])
        .await
        .expect("written");
    client
        .append("large", vec![1; 300_000])
        .await
        .expect("written");
    client
        .put("expiring", "v")
        .ttl(HOUR)
        .await
        .expect("written");
    client.add("counter", 1).ttl(HOUR).await.expect("written");
    client.add("counter", 1).await.expect("written");
    client
        .set_ttl("old/gets a ttl", HOUR)
        .await
        .expect("written");
    client.persist("old/loses its ttl").await.expect("written");
    let transaction = client.begin();
    transaction
        .delete_range(KeyRange::prefix("old/range/"))
        .expect("legal");
    transaction.commit().await.expect("committed");
    client
        .put("short", "v")
        .ttl(Duration::from_secs(1))
        .await
        .expect("written");
    eventually("the key expires", async || {
        client.get("short").await.expect("read").is_none()
    })
    .await;
}

/// The keys that [`change_everything`] needs. The range exceeds the writes of a transaction.
async fn write_old_keys(client: &Client) {
    client.put("old/gets a ttl", "v").await.expect("written");
    client
        .put("old/loses its ttl", "v")
        .ttl(HOUR)
        .await
        .expect("written");
    for part in 0..3 {
        let transaction = client.begin();
        for number in 0..500 {
            transaction
                .put(format!("old/range/{part}/{number}"), "v")
                .expect("legal");
        }
        transaction.commit().await.expect("committed");
    }
}

#[tokio::test(start_paused = true)]
async fn full_watch_refuses_a_cursor_from_before_the_logs_were_full() {
    let client = Network::start(&[]).client();
    client.put("k", "v").await.expect("written");
    let snapshot = client.snapshot("", HOUR).await.expect("a snapshot");
    client.set_ttl("k", HOUR).await.expect("written");
    let refused = client
        .watch_full("", snapshot.cursor())
        .await
        .expect_err("it would miss the expiry");
    assert_eq!(refused.code(), Some("cursor_expired"));
}

#[tokio::test(start_paused = true)]
async fn full_watch_changes_nothing_for_other_watchers() {
    let client = Network::start(&[]).client();
    let mut full = client.watch_full("", None).await.expect("a watch");
    let mut plain = client.watch("").await.expect("a watch");
    client
        .put("k", vec![0; 70_000])
        .ttl(HOUR)
        .await
        .expect("written");
    client.persist("k").await.expect("written");
    let session = client
        .open_session(Duration::from_secs(30))
        .await
        .expect("a session");
    client
        .put("s", "v")
        .session(session.id())
        .await
        .expect("written");

    let mut changes = Vec::new();
    while changes.len() < 3 {
        let transactions = full
            .next()
            .await
            .expect("an event")
            .transactions
            .into_iter();
        changes.extend(transactions.flat_map(|transaction| transaction.changes));
    }
    let changes = changes
        .iter()
        .map(|it| (it.op, it.value().map(|value| value.len()), it.ttl_ms));
    let expected = [
        (FullChangeOp::Put, Some(70_000), Some(3_600_000)),
        (FullChangeOp::Ttl, None, None),
        (FullChangeOp::Put, Some(1), Some(30_000)),
    ];
    assert_eq!(changes.collect::<Vec<_>>(), expected);
    for (key, has_value) in [("k", false), ("s", true)] {
        let event = plain.try_next().await.expect("an event").expect("no end");
        let changes: Vec<_> = event
            .changes
            .iter()
            .map(|it| (it.key.as_str(), it.value().is_ok()))
            .collect();
        assert_eq!(changes, [(key, has_value)]);
    }
}

#[tokio::test(start_paused = true)]
async fn full_watches_are_limited() {
    let client = Network::start(&[]).client();
    let mut watches = Vec::new();
    for _ in 0..FULL_WATCHES_MAX {
        watches.push(client.watch_full("", None).await.expect("a watch"));
    }
    let refused = client.watch_full("", None).await.expect_err("one too many");
    assert_eq!(refused.code(), Some("overloaded"));
    watches.pop();
    client.watch_full("", None).await.expect("a watch");
}

#[tokio::test(flavor = "multi_thread")]
async fn archive_has_every_kind_of_change() {
    let (client, folder) = (
        Network::start(&[]).client(),
        tempfile::tempdir().expect("a folder"),
    );
    write_old_keys(&client).await;
    let follower = Background::follower(&client, &folder, HOUR);
    eventually("it has a base", async || {
        follower.count("saved all keys") == 1
    })
    .await;
    let (before, old) = (follower.catch_up().await, keys_of(&client).await);
    change_everything(&client).await;
    let after = follower.catch_up().await;
    assert_eq!(keys_at(&folder, before).expect("a moment"), old);
    assert_eq!(
        keys_at(&folder, after).expect("a moment"),
        keys_of(&client).await
    );
    let second = Background::follower(&client, &folder, HOUR).failure().await;
    assert!(second.starts_with("another process follows"), "{second}");
}

/// The follower dies several times.
#[tokio::test(flavor = "multi_thread")]
async fn each_moment_is_a_prefix_of_the_serial_order() {
    let (client, folder) = (
        Network::start(&[]).client(),
        tempfile::tempdir().expect("a folder"),
    );
    let mut follower = Background::follower(&client, &folder, HOUR);
    eventually("it has a base", async || {
        follower.count("saved all keys") == 1
    })
    .await;
    let first = follower.catch_up().await;
    let mut acknowledged = Vec::new();
    for number in 1..=200 {
        transfer(&client, number).await;
        acknowledged.push(Time::now());
        if number % 50 == 25 {
            follower.kill().await;
            follower = Background::follower(&client, &folder, HOUR);
        }
    }
    let last = follower.catch_up().await;
    assert_eq!(follower.count("GAP"), 0);
    let mut counts = Vec::new();
    for at in acknowledged.iter().copied().chain([first, last]) {
        let count = transfers_in(&keys_at(&folder, at).expect("a moment"));
        let earlier = acknowledged.iter().filter(|time| time.0 + 5 < at.0).count() as u64;
        let begun = acknowledged
            .iter()
            .filter(|time| time.0 <= at.0 + 5)
            .count() as u64
            + 1;
        assert!(
            (earlier..=begun).contains(&count),
            "{count} at {at}: not in {earlier}..={begun}"
        );
        counts.push(count);
    }
    assert_eq!(counts[200..], [0, 200]);
}

#[tokio::test(flavor = "multi_thread")]
async fn new_chains_overlap_and_old_ones_are_deleted() {
    let (client, folder) = (
        Network::start(&[]).client(),
        tempfile::tempdir().expect("a folder"),
    );
    let follower = Background::follower(&client, &folder, Duration::from_secs(2));
    let mut number = 0;
    eventually("two chains are deleted", async || {
        number += 1;
        transfer(&client, number).await;
        follower.count("deleted") >= 2
    })
    .await;
    let last = follower.catch_up().await;
    assert_eq!(follower.count("GAP"), 0);
    follower.kill().await;
    let periods = Archive::new(folder.path())
        .verify()
        .expect("intact files")
        .periods;
    let [period] = periods[..] else {
        panic!("{periods:?}")
    };
    assert!(
        period.last.since(period.first) >= Duration::from_secs(2),
        "{period:?}"
    );
    for at in (period.first.0..period.last.0).step_by(50) {
        transfers_in(&keys_at(&folder, Time(at)).expect("a moment"));
    }
    assert_eq!(
        transfers_in(&keys_at(&folder, last.max(period.first)).expect("a moment")),
        number
    );
}

async fn overflow_the_log(client: &Client) {
    for _ in 0..20 {
        client
            .put("filler", vec![0; 60_000])
            .await
            .expect("written");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn gap_is_reported_and_never_restored() {
    let (client, folder) = (
        Network::start(&SMALL_LOG).client(),
        tempfile::tempdir().expect("a folder"),
    );
    transfer(&client, 1).await;
    let follower = Background::follower(&client, &folder, HOUR);
    eventually("it has a base", async || {
        follower.count("saved all keys") == 1
    })
    .await;
    let before = follower.catch_up().await;
    follower.kill().await;
    transfer(&client, 2).await;
    overflow_the_log(&client).await;
    let within = Time::now();
    tokio::time::sleep(Duration::from_millis(10)).await;

    let follower = Background::follower(&client, &folder, HOUR);
    eventually("it has a base", async || {
        follower.count("saved all keys") == 1
    })
    .await;
    let after = follower.catch_up().await;
    assert_eq!(follower.count("GAP"), 1);
    assert_eq!(
        transfers_in(&keys_at(&folder, before).expect("a moment")),
        1
    );
    let refusal = keys_at(&folder, within)
        .expect_err("in the gap")
        .to_string();
    assert!(refusal.contains("changes are missing between"), "{refusal}");
    assert_eq!(transfers_in(&keys_at(&folder, after).expect("a moment")), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn mirror_has_every_kind_of_change() {
    let (source, target) = (
        Network::start(&[]).client(),
        Network::start(&["--shards=3"]).client(),
    );
    write_old_keys(&source).await;
    let mirror = Background::mirror(&source, &target);
    mirror.catch_up().await;
    change_everything(&source).await;
    mirror.catch_up().await;
    assert_eq!(keys_of(&target).await, keys_of(&source).await);

    let ttl = async || {
        target.list("expiring").page().await.expect("a page").keys[0]
            .ttl
            .map(Ttl::seconds)
    };
    assert!((Some(3_000)..=Some(3_600)).contains(&ttl().await));
    promote(&target, Consent::None).await.expect("promoted");
    assert!((Some(3_000)..=Some(3_600)).contains(&ttl().await));
    let status = MirrorState::check(&target).await;
    assert_matches!(status, Err(Error::Mirror(MirrorError::NoMirror)));
    assert!(mirror.failure().await.starts_with("the target is promoted"));
    assert!(
        Background::mirror(&source, &target)
            .failure()
            .await
            .starts_with("the target is no mirror")
    );
    assert_eq!(keys_of(&target).await, keys_of(&source).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn mirror_is_always_at_a_moment_of_its_source() {
    let (source, target) = (Network::start(&[]).client(), Network::start(&[]).client());
    let mut mirror = Background::mirror(&source, &target);
    mirror.catch_up().await;
    let mut seen = 0;
    for number in 1..=200 {
        transfer(&source, number).await;
        let count = transfers_in(&keys_of(&target).await);
        assert!((seen..=number).contains(&count));
        seen = count;
        if number % 50 == 25 {
            mirror.kill().await;
            mirror = Background::mirror(&source, &target);
        }
    }
    mirror.catch_up().await;
    assert_eq!(transfers_in(&keys_of(&target).await), 200);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: just check"]
async fn follower_and_mirror_continue_across_a_resharding() {
    let cluster = ProcessCluster::start_with(3, &["--shards=2"]).await;
    let source = Client::connect(format!("http://{}", cluster.address(0))).expect("legal");
    let (folder, target) = (
        TempDir::new().expect("a folder"),
        Network::start(&[]).client(),
    );
    let follower = Background::follower(&source, &folder, HOUR);
    let mirror = Background::mirror(&source, &target);
    eventually("it has a base", async || {
        follower.count("saved all keys") == 1
    })
    .await;
    let first = follower.catch_up().await;
    mirror.catch_up().await;
    // The mirror later resumes at a position in two shards.
    mirror.kill().await;

    source.reshard(8).await.expect("begun");
    let mut count = 0;
    while source
        .cluster_overview()
        .await
        .expect("an overview")
        .report
        .status
        .groups
        .len()
        < 1 + 8
    {
        count += 1;
        assert!(count < 100_000, "the resharding does not end");
        transfer(&source, count).await;
    }
    let last = follower.catch_up().await;
    let moments = (0..=50).map(|step| Time(first.0 + (last.0 - first.0) * step / 50));
    let counts: Vec<_> = moments
        .map(|at| transfers_in(&keys_at(&folder, at).expect("no gap")))
        .collect();
    assert!(counts.is_sorted(), "{counts:?}");
    assert_eq!(counts.last(), Some(&count));

    Background::mirror(&source, &target).catch_up().await;
    assert_eq!(transfers_in(&keys_of(&target).await), count);
}

#[tokio::test(flavor = "multi_thread")]
async fn mirror_keeps_its_moment_after_a_gap_until_it_starts_over() {
    let (source, target) = (
        Network::start(&SMALL_LOG).client(),
        Network::start(&[]).client(),
    );
    source
        .put("deleted in the gap", "v")
        .await
        .expect("written");
    let running = Background::mirror(&source, &target);
    running.catch_up().await;
    running.kill().await;
    let old = keys_of(&source).await;
    source.delete("deleted in the gap").await.expect("deleted");
    overflow_the_log(&source).await;
    assert!(
        Background::mirror(&source, &target)
            .failure()
            .await
            .starts_with("GAP")
    );
    assert_eq!(keys_of(&target).await, old);

    let refusal = Background::mirror_with(&source, &target, Some(StartOver::default()))
        .failure()
        .await;
    let (_, code) = refusal.split_once("--confirm ").expect(&refusal);
    let confirmation = Some(code.to_owned());
    Background::mirror_with(&source, &target, Some(StartOver { confirmation }))
        .catch_up()
        .await;
    assert_eq!(keys_of(&target).await, keys_of(&source).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn database_is_not_mirrored_into_itself() {
    let client = Network::start(&[]).client();
    client.put("k", "v").await.expect("written");
    let refusal = Background::mirror_with(&client, &client, Some(StartOver::default()))
        .failure()
        .await;
    assert!(refusal.contains("the same database"), "{refusal}");
    assert_eq!(client.list("").await.expect("a page").keys.len(), 1);
}
