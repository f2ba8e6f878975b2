//! Temporary.
#![allow(unreachable_pub, clippy::unwrap_used, dead_code)]
#[expect(clippy::disallowed_methods, reason = "due times are of the wall clock")]
#[path = "../../integration-tests/tests/client/recipes/queue.rs"] mod queue;
#[path = "../../integration-tests/tests/client/recipes/index.rs"] mod index;
#[path = "../../integration-tests/tests/client/recipes/payment.rs"] mod payment;
#[path = "/tmp/h/manual_faults.rs"] mod faults;
use futures_util::{TryStreamExt, future::join_all};
use trandb_client::{Client, Transaction};
const A: &str = "a"; const B: &str = "b";
struct Network { port: u16, down: tokio::sync::watch::Sender<bool> }
impl Network {
    fn start(_: &[&str]) -> Self {
        let l = std::net::TcpListener::bind("127.0.0.1:0").unwrap(); l.set_nonblocking(true).unwrap();
        let port = l.local_addr().unwrap().port();
        let l = tokio::net::TcpListener::from_std(l).unwrap();
        let (down, rx) = tokio::sync::watch::channel(false);
        tokio::spawn(async move { loop { let (mut near, _) = l.accept().await.unwrap(); let mut rx = rx.clone();
            tokio::spawn(async move { if *rx.borrow() { return; } let mut far = tokio::net::TcpStream::connect("127.0.0.1:25200").await.unwrap();
              tokio::select! { _ = tokio::io::copy_bidirectional(&mut near, &mut far) => {}, Ok(()) = async { rx.wait_for(|d| *d).await.map(drop) } => {} } }); } });
        Self { port, down }
    }
    fn with_latency(self) -> Self { self }
    fn seeded_client(&self, _: u64) -> Client { self.client() }
    fn client(&self) -> Client { Client::connect(&format!("http://127.0.0.1:{}", self.port)).unwrap() }
    #[allow(clippy::unused_self)]
    fn direct_client(&self) -> Client { direct() }
    fn set_down(&self, e: &[&'static str]) { self.down.send_replace(!e.is_empty()); }
}
fn direct() -> Client { Client::connect("http://127.0.0.1:25200").unwrap() }
async fn contents(client: &Client, prefix: &str) -> Vec<String> {
    client.list(prefix).stream_values().map_ok(|e| format!("{}={}", e.key, e.value().escape_ascii())).try_collect().await.unwrap()
}
#[tokio::main(flavor = "current_thread")]
async fn main() {
    let client = direct();
    match std::env::args().nth(1).unwrap().as_str() {
        "1" => faults::good_jobs_are_done_once_behind_a_bad_job().await,
        "2" => faults::bad_job_backs_off_and_becomes_a_dead_letter().await,
        "3" => faults::job_that_kills_its_worker_becomes_a_dead_letter().await,
        "4" => faults::long_job_runs_once().await,
        "5" => faults::worker_outlasts_an_outage().await,
        "6" => {
            let save = async |id, city: &str| { let user = index::User { city: city.into() }; index::save_user(&client, id, &user).await.expect("saved"); };
            let users_in = async |city| index::users_in(&client, city).await.expect("listed");
            join_all(["a", "b"].map(|city| save(1, city))).await;
            assert_eq!(join_all(["a", "b"].map(&users_in)).await.concat(), [1]);
            for (id, city) in [(10, "York"), (9, "York"), (2, "York/2"), (3, "York%2F2")] { save(id, city).await; }
            assert_eq!(users_in("York").await, [9, 10]);
            assert_eq!(users_in("York/2").await, [2]);
            client.put("account/ada", "50").await.unwrap();
            payment::pay(&client, "1", &payment::Payment { from: "ada", to: "bob", amount: 20 }).await.unwrap();
            println!("{:?}", contents(&client, "").await);
        }
        _ => tokio::spawn(async move { queue::work(&client, &|tx: Transaction, job: bytes::Bytes| async move {
            let n: u32 = str::from_utf8(&job)?.parse()?; tx.add(format!("done/{n}"), 1)?; tx.add("by/rust", 1)?; Ok(()) }).await; }).await.unwrap(),
    }
}
