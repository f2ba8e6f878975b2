//! The programs of `docs/building/recipes.md`, with rival clients.

#![allow(unreachable_pub, reason = "users copy the files as they are")]

mod booking;
mod booking_at_once;
mod cache;
mod discovery;
mod index;
mod payment;
mod phantom;
mod report;
mod transfer;
mod unique_index;

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;
use http::{Method, Request, Response};
use tokio::{
    sync::{Barrier, watch},
    time::sleep,
};
use trandb_client::{Client, Endpoint, TowerTransport, Transport, TransportError};
use trandb_common::wire::transaction::TransactionRequest;
use trandb_integration_tests::in_process::InProcessServer;
use trandb_server::TestServer;

use super::{
    network::{A, B, Network},
    ranges::{contents, with_keys},
    snapshots::put_all,
};

const PAGE: &str = include_str!("../../../../docs/building/recipes.md");
const RIVALS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// Holds back the first commit of each rival until all rivals have read.
struct Race<T> {
    inner: T,
    commits: Arc<AtomicUsize>,
    all_have_read: Barrier,
}

impl<T: Transport> Transport for Race<T> {
    async fn send(
        &self,
        endpoint: &Endpoint,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, TransportError> {
        let body = minicbor_serde::from_slice::<TransactionRequest>(request.body());
        let is_commit =
            request.method() == Method::POST && body.is_ok_and(|body| body.id.is_some());
        if is_commit && self.commits.fetch_add(1, Ordering::Relaxed) < RIVALS.len() {
            self.all_have_read.wait().await;
        }
        self.inner.send(endpoint, request).await
    }
}

/// Returns the client of the rivals, and its number of commits.
fn race(server: &InProcessServer) -> (Client, Arc<AtomicUsize>) {
    let commits = Arc::default();
    let transport = Race {
        inner: TowerTransport::new(server.app.clone()),
        commits: Arc::clone(&commits),
        all_have_read: Barrier::new(RIVALS.len()),
    };
    let client = Client::builder().transport(transport).jitter_seed(1);
    (client.build().expect("legal settings"), commits)
}

async fn successes(
    rivals: impl IntoIterator<Item: Future<Output = Result<bool, trandb_client::Error>>>,
) -> usize {
    let results = join_all(rivals).await.into_iter();
    results
        .map(|result| usize::from(result.expect("a result")))
        .sum()
}

fn blocks(language: &str) -> Vec<&'static str> {
    let blocks = PAGE.split("```").skip(1).step_by(2);
    blocks
        .filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n'))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn listing_with_checks_of_its_keys_overbooks() {
    let (server, client) = with_keys(&["booking/mon/x", "booking/mon/y"]).await;
    let (rivals, _) = race(&server);
    let booked = RIVALS.map(|guest| phantom::book(&rivals, "mon", guest));
    assert_eq!(successes(booked).await, 6);
    assert_eq!(contents(&client, "booking/").await.len(), 8);
}

#[tokio::test(start_paused = true)]
async fn range_read_keeps_the_limit() {
    let (server, client) = with_keys(&["booking/mon/x", "booking/tue/y"]).await;
    let (rivals, _) = race(&server);
    let booked = RIVALS.map(|guest| booking::book(&rivals, "mon", guest));
    assert_eq!(successes(booked).await, 2);
    assert_eq!(contents(&client, "booking/mon/").await.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn count_condition_keeps_the_limit() {
    let (server, client) = with_keys(&["booking/mon/x", "booking/tue/y"]).await;
    let (rivals, _) = race(&server);
    let booked = RIVALS.map(|guest| booking_at_once::book_at_once(&rivals, "mon", guest));
    assert_eq!(successes(booked).await, 2);
    assert_eq!(contents(&client, "booking/mon/").await.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn each_transfer_is_one_request() {
    let (server, client) = with_keys(&[]).await;
    client.put("ada", "80").await.expect("written");
    let (rivals, commits) = race(&server);
    let moved = RIVALS.map(|_| transfer::transfer(&rivals, "ada", "bob", 20));
    assert_eq!(successes(moved).await, 4);
    assert_eq!(contents(&client, "").await, ["ada=0", "bob=80"]);
    assert_eq!(commits.load(Ordering::Relaxed), RIVALS.len());
}

#[tokio::test(start_paused = true)]
async fn json_bodies_commit_until_their_condition_fails() {
    let (_server, client) = with_keys(&["booking/mon/x", "booking/mon/y"]).await;
    client.put("account/ada", "39").await.expect("written");
    for json in blocks("json") {
        let request: TransactionRequest = serde_json::from_str(json).expect("a request");
        let (operations, predicates) = request.check().expect("legal");
        let commit = || client.commit_with(client.new_id(), &operations, &predicates);
        commit().await.expect(json);
        assert!(commit().await.expect_err(json).is_conflict());
    }
    let expected = [
        "account/ada=19",
        "account/bob=20",
        "booking/mon/ada=",
        "booking/mon/x=1",
        "booking/mon/y=1",
    ];
    assert_eq!(contents(&client, "").await, expected);
}

#[tokio::test(start_paused = true)]
async fn address_has_one_user() {
    let (server, client) = with_keys(&[]).await;
    let (rivals, _) = race(&server);
    let set = RIVALS.map(|user| unique_index::set_email(&rivals, user, "old"));
    assert_eq!(successes(set).await, 1);
    let owner = client.get("email/old").await.expect("a response");
    let owner = String::from_utf8(owner.expect("an owner").value.into()).expect("a name");
    for (user, email) in [(&*owner, "old"), (&*owner, "new"), ("z", "old")] {
        let set = unique_index::set_email(&client, user, email).await;
        assert!(set.expect("a result"), "{user} {email}");
    }
    let expected = format!("email/new={owner} email/old=z user/{owner}=new user/z=old");
    assert_eq!(contents(&client, "").await.join(" "), expected);
}

#[tokio::test(start_paused = true)]
async fn instances_are_listed_until_they_stop_or_crash() {
    let client = Network::start(&[]).client();
    let start = |address, lifetime| {
        let client = client.clone();
        tokio::spawn(async move { discovery::register(&client, address, sleep(lifetime)).await })
    };
    let addresses = async || {
        let instances = discovery::instances(&client).await.expect("read");
        let mut addresses: Vec<_> = instances
            .iter()
            .map(trandb_client::RangeEntry::value)
            .collect();
        addresses.sort();
        addresses
    };
    let (stops, crashes) = (
        start("a", Duration::from_mins(1)),
        start("b", Duration::from_hours(1)),
    );
    sleep(Duration::from_secs(30)).await;
    assert_eq!(addresses().await, ["a", "b"]);
    assert_eq!(stops.await.expect("no panic").expect("closed"), Some(()));
    assert_eq!(addresses().await, ["b"]);
    crashes.abort();
    sleep(Duration::from_secs(11)).await;
    assert!(addresses().await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn report_is_exact_while_transfers_cross_its_pages() {
    let server = TestServer::start_without_port().await;
    let client = server.client();
    for part in ["a", "z"] {
        put_all(
            &client,
            (0..600).map(|number| format!("account/{part}{number:03}")),
        )
        .await;
    }
    server.set_faults("delay=100%:100ms");
    let transfers = async {
        for number in 0..600 {
            let from = format!("account/a{number:03}");
            assert!(
                transfer::transfer(&client, &from, "account/z599", 1)
                    .await
                    .expect("moved")
            );
        }
    };
    tokio::select! {
        total = report::total(&client) => assert_eq!(total.expect("a sum"), 1_200),
        () = transfers => panic!("the report has not ended"),
    }
    assert_ne!(contents(&client, "account/z599").await, ["account/z599=1"]);
}

#[tokio::test(start_paused = true)]
async fn cache_follows_the_keys_across_an_outage() {
    let network = Network::start(&[]);
    let (client, writer) = (network.client(), network.direct_client());
    put_all(&writer, (0..300).map(|number| format!("config/{number}"))).await;
    let (sender, cache) = watch::channel(cache::Cache::new());
    tokio::spawn(async move { cache::follow(&client, &sender).await });
    for (round, down) in [&[][..], &[A], &[A, B]].into_iter().enumerate() {
        sleep(Duration::from_secs(1)).await;
        network.set_down(down);
        writer
            .delete(format!("config/{round}"))
            .await
            .expect("deleted");
        writer
            .put("config/round", round.to_string())
            .await
            .expect("written");
        writer
            .put("config/brief", "")
            .ttl(Duration::from_secs(1))
            .await
            .expect("written");
        sleep(Duration::from_secs(20)).await;
        network.set_down(&[]);
        sleep(Duration::from_secs(10)).await;
        let stored = contents(&writer, "config/").await;
        let show = |put: &trandb_client::Change| {
            format!(
                "{}={}",
                put.key,
                put.value().expect("small").expect("a put").escape_ascii()
            )
        };
        assert_eq!(
            cache.borrow().values().map(show).collect::<Vec<_>>(),
            stored
        );
    }
}

#[tokio::test(start_paused = true)]
async fn index_has_each_user_in_one_city() {
    let (server, client) = with_keys(&[]).await;
    let (rivals, _) = race(&server);
    let save = async |id, city: &str| {
        let user = index::User { city: city.into() };
        index::save_user(&rivals, id, &user).await.expect("saved");
    };
    let users_in = async |city| index::users_in(&client, city).await.expect("listed");
    join_all(RIVALS.map(|city| save(1, city))).await;
    assert_eq!(join_all(RIVALS.map(&users_in)).await.concat(), [1]);
    for (id, city) in [(10, "York"), (9, "York"), (2, "York/2"), (3, "York%2F2")] {
        save(id, city).await;
    }
    assert_eq!(users_in("York").await, [9, 10]);
    assert_eq!(users_in("York/2").await, [2]);
}

#[tokio::test(start_paused = true)]
async fn order_is_paid_once() {
    let (server, client) = with_keys(&[]).await;
    client.put("account/ada", "50").await.expect("written");
    let (rivals, _) = race(&server);
    let price = payment::Payment {
        from: "ada",
        to: "bob",
        amount: 20,
    };
    for order in ["1", "2"] {
        let paid = RIVALS.map(|_| payment::pay(&rivals, order, &price));
        assert_eq!(successes(paid).await, 1);
    }
    let refused = payment::pay(&client, "3", &price).await;
    assert!(refused.expect_err("no money").is_unmet_condition());
    assert_eq!(
        contents(&client, "account/").await,
        ["account/ada=10", "account/bob=40"]
    );
}
