//! Requests that a node sends to a leader together.

use futures_util::future::join_all;
use trandb_cluster::node::{RequestError, Router};
use trandb_common::{Key, Value};
use trandb_engine::{Command, Condition, Limit, ReadReply, Reply};

use super::cluster::{Cluster, SHARD, after};

fn key(number: usize) -> Key {
    Key::new(&number.to_string()).expect("legal")
}

fn put(number: usize, bytes: usize) -> Command {
    Command::Put {
        key: key(number),
        value: Value::try_from(vec![7; bytes]).expect("legal"),
        condition: Condition::default(),
    }
}

/// Sends all commands in one turn of the scheduler.
async fn execute_all(router: &Router, commands: &[Command]) -> Vec<Result<Reply, RequestError>> {
    let deadline = after(60);
    join_all(
        commands
            .iter()
            .map(|command| router.execute(SHARD, command, deadline)),
    )
    .await
}

/// The values exceed the size of one response, so the last reads are sent again.
#[tokio::test(start_paused = true)]
async fn each_request_gets_its_own_response() {
    let size = |number| Limit::BatchBytes.get() / 8 + number;
    let cluster = Cluster::new(3).run().await;
    for router in (0..3).map(|at| cluster.router(at)) {
        let puts: Vec<_> = (0..20).map(|number| put(number, size(number))).collect();
        let written = execute_all(router, &puts).await;
        let deadline = after(60);
        let reads = (0..20).map(async |number| router.read(SHARD, &key(number), deadline).await);
        for (number, read) in join_all(reads).await.into_iter().enumerate() {
            let Ok(ReadReply::Done(Some(found))) = read else {
                panic!("{number}: {read:?}");
            };
            assert_eq!(found.value.len(), size(number));
            assert_eq!(written[number], Ok(Reply::Written(found.version)));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn refused_put_spares_its_batch() {
    let cluster = Cluster::new(3).with(|config| config.memory_limit = 10_000);
    let cluster = cluster.run().await;
    for router in (0..3).map(|at| cluster.router(at)) {
        let delete = Command::Delete {
            key: key(1),
            condition: Condition::default(),
        };
        let results = execute_all(router, &[put(0, 10), put(1, 20_000), delete]).await;
        assert!(
            matches!(
                results[..],
                [
                    Ok(Reply::Written(_)),
                    Err(RequestError::MemoryFull { .. }),
                    Ok(Reply::Deleted)
                ]
            ),
            "{results:?}"
        );
    }
}
