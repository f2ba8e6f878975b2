//! Records and backlogs that a server must not accept.

use trandb_database::ceiling::Ceiling;
use trandb_storage::SnapshotError;

use super::*;

#[tokio::test]
async fn relaxed_policies_accept_no_write_beyond_the_backlog() {
    let options = JournalOptions {
        fsync: Fsync::Never,
        segment_bytes: 20 << 20,
        driver: JournalDriver::Owner,
        ..JournalOptions::default()
    };
    let directory = DataDir::on_disk(Arc::new(SimulatedDisk::new(1))).expect("empty");
    let opened = open_directory(&directory, options, SHARDS, EPOCH, |_| OUTCOME_BYTES);
    let server = Server::new(opened.expect("a working disk"));
    let (here, write) = (ShardId(0), put(&key_at(0, 0), "value"));
    assert!(server.shards.try_execute(here, &write).is_some());
    server.journal.append(StreamId(1), &vec![0; 16 << 20]);
    assert_eq!(server.shards.try_execute(here, &write), None);
    assert_pending!(spawn(server.shards.execute(here, &write, Instant::now())).poll());
}

#[test]
fn no_record_is_skipped() {
    // The format, the variant `Opened`, and its three numbers.
    let valid = [1, 0, 1, 0, 0];
    let records: [(u64, &[u8], &str); 6] = [
        (0, &[2, 0, 1, 0, 0], "newer version"),
        (1, &[1, 99], "its content is unknown"),
        (1, &[1, 0, 1, 0, 0, 0], "its content is unknown"),
        (0, &[0, 0, 1, 0, 0], "its content is unknown"),
        (0, &[], "its content is unknown"),
        (2, &valid, "has no shard 2"),
    ];
    for (stream, record, cause) in records {
        // The record is the last one, or many batches follow it.
        for later in [0, 1_000] {
            let disk = SimulatedDisk::new(1);
            let server = Server::start(&disk, Fsync::Always);
            server.journal.append(StreamId(stream), record);
            for _ in 0..later {
                server.journal.append(StreamId(stream % 2), &valid);
            }
            server.journal.sync_first_records().expect("a working disk");
            disk.crash();
            let error = Server::open(&disk, Fsync::Always).err().expect(cause);
            assert!(format!("{error:#}").contains(cause), "{error:#}");
        }
    }
}

#[test]
fn directory_of_a_node_is_refused() {
    let disk = SimulatedDisk::new(1);
    let directory = DataDir::on_disk(Arc::new(disk.clone())).expect("empty");
    let marked = directory.set_property(DataDir::NODE_PROPERTY, "synced");
    marked.expect("a working disk");
    drop(directory);
    let error = Server::open(&disk, Fsync::Always).err().expect("refused");
    assert!(error.to_string().contains("belongs to a cluster node"));
}

#[tokio::test]
async fn cancelled_snapshot_replaces_no_data() {
    let disk = SimulatedDisk::new(1);
    let (ceiling, here) = (Arc::new(Ceiling::at(1 << 30)), ShardId(0));
    let opened = open_shards(&disk, Fsync::Always, EPOCH).expect("a working disk");
    let journal = Arc::clone(opened.log().journal());
    let memory = Arc::new(MemoryBudget::under(Arc::clone(&ceiling), 1 << 30));
    let (shards, snapshots) = LocalShards::with_log(opened, memory);
    let server = Server {
        shards,
        snapshots,
        journal,
    };
    server.send(here, &put(&key_at(0, 0), "old"));
    server.sync();
    ceiling.record(ceiling.total());
    let mut written = spawn(server.snapshots.write_snapshot(StreamId(0)));
    assert_pending!(written.poll());
    let (key, condition) = (key_at(0, 0), Condition::default());
    server.send(here, &Command::Delete { key, condition });
    server.sync();
    assert_eq!(server.shard(0).snapshot_bytes(), 0);
    assert!(matches!(written.await, Err(SnapshotError::Cancelled)));
    let before = digest(server.shard(0));
    drop(server);
    disk.crash();
    assert_eq!(digest(Server::start(&disk, Fsync::Always).shard(0)), before);
}
