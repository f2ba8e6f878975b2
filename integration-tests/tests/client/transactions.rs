//! Transactions of the Rust client over HTTP, across many shards.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use tokio::time::sleep;
use trandb_client::{
    Client, Error, Key, KeyRange, Mutation, Operations, TransactionBody, TransactionOps, Update,
    Value, Write,
};
use trandb_integration_tests::in_process::LoopbackServer;
use trandb_server::TestServer;

use super::{network::Network, ranges::contents, single_keys::in_process};

const ACCOUNTS: usize = 8;
const BALANCE: u64 = 100;
const CLIENTS: usize = 6;
const TRANSFERS: usize = 40;

fn account(n: usize) -> String {
    format!("account/{n}")
}

fn balance(text: &[u8]) -> u64 {
    let text = std::str::from_utf8(text).expect("a number");
    text.parse().expect("a number")
}

/// Transfers one unit, if the account has any.
async fn transfer(client: &Client, from: usize, to: usize) -> Result<(), Error> {
    client
        .transaction(|tx| async move {
            let giver = balance(&tx.get(account(from)).await?.expect("an account"));
            let taker = balance(&tx.get(account(to)).await?.expect("an account"));
            if giver > 0 {
                tx.put(account(from), (giver - 1).to_string())?;
                tx.put(account(to), (taker + 1).to_string())?;
            }
            Ok(())
        })
        .await
}

/// Each audit reads all accounts atomically.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfers_between_shards_preserve_the_total() {
    let server = LoopbackServer::start(&["--shards", "16"]).await;
    let client = Client::connect(format!("http://{}", server.address)).expect("a client");
    for n in 0..ACCOUNTS {
        let opened = client.put(account(n), BALANCE.to_string()).await;
        opened.expect("opened");
    }
    let movers = (0..CLIENTS).map(|c| {
        let client = client.clone();
        tokio::spawn(async move {
            for n in 0..TRANSFERS {
                let from = (c * 3 + n) % ACCOUNTS;
                let to = (from + 1 + (c + n) % (ACCOUNTS - 1)) % ACCOUNTS;
                transfer(&client, from, to).await.expect("moved");
            }
        })
    });
    let movers: Vec<_> = movers.collect();
    let mut audits = 0;
    while audits == 0 || !movers.iter().all(tokio::task::JoinHandle::is_finished) {
        let found = client.get_many((0..ACCOUNTS).map(account)).await;
        let found = found.expect("an audit");
        let total: u64 = found
            .iter()
            .map(|entry| balance(&entry.as_ref().expect("an account").value))
            .sum();
        assert_eq!(total, ACCOUNTS as u64 * BALANCE, "audit {audits}");
        audits += 1;
    }
    for mover in movers {
        mover.await.expect("no transfer failed");
    }
    // All locks are released: plain writes succeed.
    for n in 0..ACCOUNTS {
        client.put(account(n), "0").await.expect("not locked");
    }
}

/// The caller chooses the id, so another client can retry the transaction.
#[tokio::test]
async fn retried_transaction_id_runs_once() {
    let server = LoopbackServer::start(&["--shards", "16"]).await;
    let client =
        || Client::connect(format!("http://{}", server.address)).expect("a legal endpoint");
    let put = |value: &str| {
        let write = |name: &str| Write::Put {
            key: Key::new(name).expect("legal"),
            value: Value::try_from(value).expect("legal"),
        };
        let operations = Operations {
            writes: vec![write("once/a"), write("once/b")],
            ..Operations::default()
        };
        TransactionBody::new(operations).expect("legal")
    };
    let id = client().new_id();
    let first = client().commit_as(id, put("1")).await.expect("committed");
    client().put("once/a", "later").await.expect("written");
    let again = client().commit_as(id, put("1")).await.expect("as before");
    assert_eq!(again.versions(), first.versions());
    let found = client().get("once/a").await.expect("a response");
    assert_eq!(
        found.expect("a value").value,
        "later",
        "the transaction ran twice"
    );
    let other = client().commit_as(id, put("2")).await;
    let error = other.expect_err("another body");
    assert_eq!(error.code(), Some("id_reused"));
}

/// The server keeps outcomes in 640 KiB, which is about 1,700 transactions, or 5,400 puts.
#[tokio::test(start_paused = true)]
async fn outcomes_fill_their_budget_unless_acknowledged() {
    let (server, client) = in_process(&["--shards=4", "--memory-limit=5MiB"]);
    tokio::spawn(async move { server.app.database().run_maintenance().await });
    for _ in 0..1_500 {
        let tx = client.begin();
        for key in ["a", "b", "c"] {
            tx.add(key, 1).expect("legal");
        }
        tx.commit().await.expect("earlier ones are acknowledged");
        sleep(Duration::from_millis(100)).await;
    }
    sleep(Duration::from_mins(1)).await;

    for _ in 0..7_000 {
        client
            .put("k", "")
            .await
            .expect("earlier ones are acknowledged");
        sleep(Duration::from_millis(20)).await;
    }
    sleep(Duration::from_mins(1)).await;

    let under_own_id = || client.set_if_greater("n", 0).idempotent_as(client.new_id());
    let mut kept = 0;
    while kept < 9_000 && under_own_id().await.is_ok() {
        kept += 1;
    }
    assert!((2_000..6_000).contains(&kept), "{kept}");
    assert_eq!(
        under_own_id().await.expect_err("full").code(),
        Some("overloaded")
    );
    let plain = client.put("k", "").without_id();
    plain.await.expect("a write without an id goes on");
    client
        .abort_transaction(client.new_id())
        .await
        .expect("an abort goes on");
}

#[tokio::test]
async fn update_under_a_chosen_id_runs_once() {
    let (_server, client) = in_process(&[]);
    let (first, second) = (client.new_id(), client.new_id());
    let mut sums = Vec::new();
    for id in [first, first, second, first] {
        let sum = client.add("n", 1).idempotent_as(id).await;
        sums.push(sum.expect("a sum"));
    }
    assert_eq!(sums, [1, 1, 2, 1]);
}

/// A commit under the client's own id would carry an acknowledgement, after which the server forgets an outcome.
#[tokio::test(start_paused = true)]
async fn chosen_id_returns_the_same_reads_and_results_after_later_commits() -> Result<(), Error> {
    let client = Network::start(&["--shards=1"]).client();
    for (size, is_omitted) in [(1, false), (100_000, true)] {
        client.put("read", vec![0; size]).await?;
        let counter = Key::new(&format!("n{size}")).expect("legal");
        let operations = TransactionOps {
            reads: vec![Key::new("read").expect("legal")],
            writes: vec![Mutation::Update {
                key: counter.clone(),
                update: Update::Add(1),
                ttl: None,
            }],
            ..TransactionOps::default()
        };
        let id = client.new_id();
        let first = client.commit_ops(id, &operations).await?;
        for _ in 0..3 {
            let tx = client.begin();
            tx.put("read", "later")?;
            tx.commit().await?;
            sleep(Duration::from_mins(1)).await;
        }
        let again = client.commit_ops(id, &operations).await?;
        assert_eq!((first.integer(&counter), first.reads().len()), (Some(1), 1));
        assert_eq!(again.results_omitted(), is_omitted);
        assert!(is_omitted || again == first, "{again:?}");
        assert_eq!(client.get(counter).await?.expect("a sum").value, "1");
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn injected_conflict_of_a_range_changes_only_a_version() -> Result<(), Error> {
    let server = TestServer::start_without_port().await;
    let client = server.client();
    client.put("p/a", "outside").await?;
    let old = client.put("p/b", "1").ttl(Duration::from_mins(1)).await?;
    let outside = client.get("p/a").await?;
    let runs = &AtomicUsize::new(0);
    server.inject("conflict");
    let count = client.transaction(|tx| async move {
        runs.fetch_add(1, Ordering::Relaxed);
        let mut range = KeyRange::prefix("p/");
        range.start = Key::new("p/b").ok();
        let count = tx.get_range(range).await?.len();
        tx.put("count", count.to_string())
    });
    count.await?;
    assert_eq!(runs.load(Ordering::Relaxed), 2);
    let (entry, ttl) = client.get_with_ttl("p/b").await?.expect("a value");
    assert!(entry.version != old && entry.value == "1" && ttl.is_some());
    assert_eq!(client.get("p/a").await?, outside);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn injected_conflict_of_an_empty_range_creates_the_written_key() -> Result<(), Error> {
    let server = TestServer::start_without_port().await;
    let client = server.client();
    let commit = async |key| {
        let tx = client.begin();
        tx.get_range(KeyRange::prefix("p/")).await?;
        tx.put(key, "mine")?;
        tx.put("other", key)?;
        tx.commit().await
    };
    // Rates create no key, and a transaction that writes nothing into the range has no rival.
    server.set_faults("conflict=100%");
    commit("p/a").await?;
    client.delete("p/a").await?;
    server.set_faults("none");
    server.inject("conflict");
    commit("outside").await?;

    let error = commit("p/a").await.expect_err("a rival");
    assert_eq!(
        error.check_failures()[0].prefix.as_deref(),
        Some("p/"),
        "{error}"
    );
    assert_eq!(
        contents(&client, "").await,
        ["other=outside", "outside=mine", "p/a=mine"]
    );
    Ok(())
}

/// The server keeps about 1,700 outcomes.
#[tokio::test(start_paused = true)]
async fn additions_without_commits_do_not_fill_the_budget_of_outcomes() {
    let (server, client) = in_process(&["--shards=1", "--memory-limit=5MiB"]);
    tokio::spawn(async move { server.app.database().run_maintenance().await });
    for sum in 1..2_000 {
        assert_eq!(client.add("n", 1).await.expect("room"), sum);
        sleep(Duration::from_millis(50)).await;
    }
}
