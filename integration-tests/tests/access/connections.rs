//! Connections that make no admitted request.

use trandb_integration_tests::raw_http::{Connection, Request, send_request};

use super::{secrets::Secrets, tokens::by};

#[tokio::test]
async fn idle_strangers_give_way_to_clients() {
    let secrets = Secrets::new();
    let server = secrets.start("--tokens @tokens --connections-max 300");
    let (fast, regular) = (
        by("admin", Request::put("/keys/k", "")),
        by("admin", Request::get("/limits")),
    );
    let mut earlier = Vec::new();
    for request in [&fast, &regular, &Request::get("/keys/k")] {
        let mut connection = Connection::open(server.address()).await;
        connection.send_request(request).await;
        earlier.push(connection);
    }
    let mut idle = Vec::new();
    for _ in 0..320 {
        idle.push(Connection::open(server.address()).await);
    }
    send_request(server.address(), &fast)
        .await
        .assert_status(200);
    earlier.pop().expect("the refused one").expect_close().await;
    for mut admitted in earlier {
        admitted.send_request(&fast).await.assert_status(200);
    }
}
