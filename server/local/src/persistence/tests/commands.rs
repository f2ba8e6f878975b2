//! Random commands for a shard.

use super::*;

const BACKUP_STEPS: [BackupStep; 4] = [
    BackupStep::Lock,
    BackupStep::Lock,
    BackupStep::Read,
    BackupStep::End,
];

/// Draws a command of any kind. Few keys, ids and times make the commands affect each other.
pub(super) fn random_command(rng: &mut Rng, now: LogTime) -> Command {
    let id = u128::from(rng.u8(1..9));
    let attempt = AttemptId(id);
    let transaction = TransactionId(id);
    let expires = LogTime(now.0 + rng.u64(..40));
    let home = ShardId(rng.u16(..SHARDS.get()));
    let name = |rng: &mut Rng| key(&format!("k{}", rng.u8(..6)));
    let part = |rng: &mut Rng| {
        let text = "v".repeat(rng.usize(..200));
        let writes = vec![Mutation::Put {
            key: name(rng),
            value: value(&text),
        }];
        Arc::new(TransactionOps {
            writes: if rng.u8(..4) == 0 { Vec::new() } else { writes },
            reads: vec![name(rng)],
            ..TransactionOps::default()
        })
    };
    match rng.u8(..20) {
        0..4 => put(&name(rng), &"p".repeat(rng.usize(..300))),
        4 => Command::Delete {
            key: name(rng),
            condition: Condition::default(),
        },
        5 => Command::Put {
            key: name(rng),
            value: value("conditional"),
            condition: Condition::absent(),
        },
        6 => Command::Prepare(Box::new(Prepare {
            transaction,
            attempt,
            home,
            expires,
            now,
            part: part(rng),
        })),
        7 => Command::Finalize(Finalize {
            attempt,
            decision: [Decision::Commit, Decision::Abort][rng.usize(..2)],
            expires,
            now,
        }),
        8 => {
            let other = PartVersions {
                shard: ShardId(1),
                first_version: Version {
                    epoch: EPOCH,
                    counter: 1,
                },
            };
            Command::Commit(Box::new(Commit {
                transaction,
                retain_outcome: rng.bool(),
                digest: Digest::NONE,
                attempt,
                home,
                expires,
                now,
                part: part(rng),
                participants: if rng.bool() { vec![other] } else { Vec::new() },
                read_bytes: 0,
            }))
        }
        9 => Command::Resolve(Resolve {
            transaction,
            digest: None,
            scope: ResolveScope::Attempt { attempt, expires },
            now,
        }),
        10 => Command::Forget(Forget {
            finalized: vec![FinalizedPart {
                transaction,
                attempt,
                shard: ShardId(1),
            }],
            acknowledged: vec![transaction],
            now,
        }),
        11 | 12 => Command::View(Box::new(ViewCommand {
            view: AttemptId(100 + id),
            step: ViewStep::LockWithAge {
                prefix: name(rng).to_string(),
                since: now,
            },
            expires,
            now,
        })),
        13..18 => random_timed_command(rng, name, now),
        18 => Command::Backup(Backup {
            attempt: AttemptId(200 + id % 2),
            step: BACKUP_STEPS[rng.usize(..BACKUP_STEPS.len())],
            expires,
            now,
        }),
        _ => Command::forget_acknowledged(Vec::new(), now),
    }
}

/// Draws a command that sets or moves a deadline. Most of them change neither a version nor a size.
fn random_timed_command(rng: &mut Rng, name: fn(&mut Rng) -> Key, now: LogTime) -> Command {
    let (key, ttl) = (name(rng), Ttl::try_from(rng.u64(..3)).ok());
    let session = format!("{:016x}{:016x}", rng.u8(1..3), 1)
        .parse()
        .expect("legal");
    let step = |step| Command::Session(SessionCommand { session, step, now });
    let write = |mutation| {
        let condition = Condition::default();
        Command::Write(Box::new(TimedWrite {
            mutation,
            condition,
            now,
        }))
    };
    match rng.u8(..12) {
        0..2 => write(Mutation::put(key, value("expires"), ttl)),
        2..4 => write(Mutation::SetTtl { key, ttl }),
        4 => Command::Expire {
            keys: vec![key],
            now,
        },
        5..7 => step(SessionStep::Open(now)),
        7..10 => step(SessionStep::Renew),
        10 => step(SessionStep::Close),
        _ => step(SessionStep::Remove),
    }
}
