//! A data directory on a volume that runs full.

use reqwest::StatusCode;
use trandb_integration_tests::eventually;

use super::node::{Node, problem};

#[tokio::test]
#[ignore = "needs Docker and the image: just integration-test"]
async fn full_volume_refuses_writes_until_keys_are_deleted() {
    let cluster_node = ["--name=n1", "--bootstrap-expect=1", "--advertise=n1:8080"];
    for role in [&[][..], &cluster_node] {
        let flags = [&["--data-dir=/data", "--shards=1"], role].concat();
        let node = Node::start_as(&flags, &[], |config| {
            config.tmpfs = Some([("/data".to_owned(), "size=56m,uid=65532".to_owned())].into());
        })
        .await;
        let put = async |number: u32| node.put(&format!("/keys/{number}"), vec![7; 1 << 20]).await;
        let mut written = 0;
        let refused = loop {
            let response = put(written).await;
            if response.status() != StatusCode::OK || written > 56 {
                break response;
            }
            written += 1;
        };
        assert_eq!(
            problem(refused, StatusCode::INSUFFICIENT_STORAGE).await["code"],
            "disk_full"
        );
        assert_eq!(node.get("/keys/0").await.status(), StatusCode::OK);
        for number in 0..written {
            assert!(
                node.delete(&format!("/keys/{number}"))
                    .await
                    .status()
                    .is_success()
            );
        }
        eventually("writes go on", async || {
            put(0).await.status() == StatusCode::OK
        })
        .await;
    }
}
