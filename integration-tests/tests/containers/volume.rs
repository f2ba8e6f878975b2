//! A data directory on a volume that runs full.

use reqwest::StatusCode;
use testcontainers::bollard::models::{
    HostConfig, Mount, MountType, MountVolumeOptions, MountVolumeOptionsDriverConfig,
};
use trandb_integration_tests::eventually;

use super::node::{Node, problem};

#[tokio::test]
#[ignore = "needs Docker and the image: just integration-test"]
async fn full_volume_refuses_writes_until_keys_are_deleted() {
    // A volume in memory keeps its files while one container has it mounted.
    let holder = Node::start_as(&["--in-memory"], &[], mount_small_volume).await;
    let cluster_node = ["--name=n1", "--bootstrap-expect=1", "--advertise=n1:8080"];
    // The node founds its cluster from the directory of the single server.
    for role in [&[][..], &cluster_node] {
        let (flags, holder) = ([&["--shards=1"], role].concat(), holder.id().to_owned());
        let node = Node::start_as(&flags, &[], move |config| {
            config.volumes_from = Some(vec![holder.clone()]);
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
        assert_eq!(node.stop().await, 0);
    }
}

fn mount_small_volume(config: &mut HostConfig) {
    let options = [
        ("type", "tmpfs"),
        ("device", "tmpfs"),
        ("o", "size=56m,uid=65532"),
    ];
    let options = options.map(|(name, value)| (name.to_owned(), value.to_owned()));
    config.mounts = Some(vec![Mount {
        typ: Some(MountType::VOLUME),
        target: Some("/data".to_owned()),
        volume_options: Some(MountVolumeOptions {
            driver_config: Some(MountVolumeOptionsDriverConfig {
                name: Some("local".to_owned()),
                options: Some(options.into()),
            }),
            ..MountVolumeOptions::default()
        }),
        ..Mount::default()
    }]);
}
