//! The stored form of expiry, updates, change logs and batches. The files in `tests/encoding` never change.

use std::{fs, path::PathBuf};

use trandb_common::{Key, Value};
use trandb_engine::{
    Annotation, Batch, Command, Condition, LogTime, Mutation, NodeRoom, RetainedRoom, Shard,
    ShortLivedRoom, SnapshotRestorer, Stamp, TimedWrite, Update,
};

fn path(name: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "tests/encoding", name]
        .iter()
        .collect()
}

fn commands() -> Vec<Command> {
    let key = |text| Key::new(text).expect("legal");
    let value = || Value::try_from("1").expect("legal");
    let ttl = |seconds: &str| seconds.parse().ok();
    let write = |mutation| {
        Command::Write(Box::new(TimedWrite {
            mutation,
            condition: Condition::default(),
            now: LogTime(1),
        }))
    };
    let update = |update| {
        write(Mutation::Update {
            key: key("counter"),
            update,
            ttl: ttl("60"),
        })
    };
    let updates = [Update::Add(2), Update::Max(7), Update::Append(value())].map(update);
    vec![
        Command::LogChanges {
            expires: LogTime(9_000),
            now: LogTime(1),
        },
        write(Mutation::put(key("due"), value(), ttl("1"))),
        Command::Stamped(
            Stamp(5_000_000),
            Box::new(Command::Batch(Batch::new(&updates))),
        ),
        write(Mutation::SetTtl {
            key: key("counter"),
            ttl: ttl("90"),
        }),
        Command::Expire {
            keys: vec![key("due")],
            now: LogTime(2_000),
        },
    ]
}

fn shard() -> Shard {
    let mut shard = Shard::new(1);
    for command in commands() {
        let _ = shard.apply(&command);
    }
    shard
}

#[test]
fn stored_commands_keep_their_meaning() {
    let stored = fs::read(path("commands")).expect("readable");
    assert_eq!(postcard::from_bytes(&stored), Ok(commands()));
}

#[test]
fn stored_snapshot_matches_a_replay() {
    let stored = fs::read(path("snapshot")).expect("readable");
    assert_eq!(SnapshotRestorer::default().add(&stored), Ok(Some(shard())));
}

#[test]
#[ignore = "writes tests/encoding/*.new, the files for further commands"]
fn record_files() {
    let mut shard = shard();
    let mut cursor = shard.begin_snapshot();
    let snapshot = shard
        .next_chunk(&mut cursor, usize::MAX)
        .expect("one chunk");
    fs::write(path("snapshot.new"), snapshot).expect("writable");
    fs::write(
        path("commands.new"),
        postcard::to_vec(&commands()).expect("bytes"),
    )
    .expect("writable");
}

/// A cluster changes from wrappers to annotations in the middle of its logs.
#[test]
fn annotations_have_the_effect_of_their_wrappers() {
    let room = NodeRoom {
        retained: RetainedRoom::Results,
        short_lived: ShortLivedRoom::All,
        aborts: true,
        large_changes: true,
    };
    for subset in 0..8 {
        let (mut annotated, mut wrapped) = (Shard::new(1), Shard::new(1));
        let plain = commands().into_iter().map(|it| it.unstamped().clone());
        for (step, command) in (1..).zip(plain) {
            let all = [
                Annotation::Room(room),
                Annotation::Stamp(Stamp(step * 7_000_000)),
                Annotation::Steady(LogTime(step * 300)),
            ];
            let chosen = || (0..3).filter(|at| subset >> at & 1 == 1).map(|at| all[at]);
            let sent = postcard::to_vec(&command.clone().annotated(chosen())).expect("bytes");
            let one: Command = postcard::from_bytes(&sent).expect("a command");
            let other = chosen().fold(command, |command, annotation| match annotation {
                Annotation::Room(room) => Command::Accounted(room, Box::new(command)),
                Annotation::Stamp(stamp) => Command::Stamped(stamp, Box::new(command)),
                Annotation::Steady(time) => Command::Steady(time, Box::new(command)),
                Annotation::BoundedDeletion => unreachable!("it has no wrapper"),
            });
            assert_eq!(one.time(), other.time());
            assert_eq!(annotated.apply(&one), wrapped.apply(&other));
            assert_eq!(annotated, wrapped);
            assert_eq!(annotated.change_log_end(), wrapped.change_log_end());
        }
    }
}
