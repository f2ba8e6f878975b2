//! The version of the protocol: when it rises, and what nodes send before.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::time::sleep;
use trandb_common::Version;
use trandb_database::protocol::{PACKED_SIZES, ProtocolVersion, SESSIONS, SUPPORTED};
use trandb_engine::{
    AttemptId, Backup, BackupStep, Command, Commit, Condition, Digest, ListQuery, LockRequest,
    LogTime, Mutation, Prepare, Query, Resolve, ResolveScope, SessionCommand, SessionQuery,
    SessionStep, Stamp, Ticket, TimedWrite, TransactionId, TransactionOps, Ttl, ViewCommand,
    ViewRead, ViewStep,
};
use trandb_storage::Fsync;
use trandb_trace::Recorder;

use super::cluster::{Cluster, SHARD, after, key, put, throughout, value, within};
use trandb_cluster::node::{
    ExitReason,
    testing::{asks_for_copies, first_version},
};

const PREVIOUS: ProtocolVersion = ProtocolVersion(SUPPORTED.newest.0 - 1);

fn at_version(cluster: Cluster, version: ProtocolVersion) -> Cluster {
    cluster.with(|config| config.cluster.protocol = version)
}

async fn restart_offering(cluster: &mut Cluster, at: usize, version: ProtocolVersion) {
    cluster.stop(at).await;
    cluster.machines[at].config.cluster.protocol = version;
    cluster.join(at).await;
}

async fn assert_stays(cluster: &Cluster, version: ProtocolVersion) {
    throughout(4, "the version stays", || {
        cluster.status(0).protocol == version
    })
    .await;
}

async fn assert_rises(cluster: &Cluster, version: ProtocolVersion) {
    within(15, "the version rises", || {
        cluster.status(0).protocol == version
    })
    .await;
}

/// The last node is the leader of the members group, a follower, or down.
#[tokio::test(start_paused = true)]
async fn version_waits_for_the_last_member() {
    for (last, is_down) in [(0, false), (2, false), (2, true)] {
        let cluster = Cluster::new(3).on_disks(Fsync::Always);
        let mut cluster = at_version(cluster, PREVIOUS);
        for at in (0..3).filter(|at| *at != last) {
            cluster.machines[at].config.cluster.protocol = SUPPORTED.newest;
        }
        // The first founder gives the cluster its version.
        cluster.machines[0].config.cluster.protocol = PREVIOUS;
        let mut cluster = cluster.run().await;
        if last != 0 {
            restart_offering(&mut cluster, 0, SUPPORTED.newest).await;
        }
        if is_down {
            cluster.stop(last).await;
            assert_stays(&cluster, PREVIOUS).await;
            cluster.join(last).await;
        }
        assert_stays(&cluster, PREVIOUS).await;

        restart_offering(&mut cluster, last, SUPPORTED.newest).await;
        assert_rises(&cluster, SUPPORTED.newest).await;
    }
}

#[tokio::test(start_paused = true)]
async fn version_rises_to_the_lowest_offer_and_never_falls() {
    let cluster = Cluster::new(2).on_disks(Fsync::Always);
    let mut cluster = at_version(cluster, SUPPORTED.oldest).run().await;
    restart_offering(&mut cluster, 0, SUPPORTED.newest).await;
    restart_offering(&mut cluster, 1, PREVIOUS).await;
    assert_rises(&cluster, PREVIOUS).await;
    restart_offering(&mut cluster, 1, SUPPORTED.oldest).await;
    assert_stays(&cluster, PREVIOUS).await;
}

/// With two replicas, the shards of the removed node cannot go on without it.
#[tokio::test(start_paused = true)]
async fn version_waits_for_a_removed_voter() {
    let cluster = Cluster::new(3).with_shards(2, 2).on_disks(Fsync::Always);
    let mut cluster = at_version(cluster, PREVIOUS).run().await;
    for at in [0, 1] {
        restart_offering(&mut cluster, at, SUPPORTED.newest).await;
    }
    cluster.settle().await;
    cluster.crash(&[2]);
    cluster.remove(0, 2).await;
    assert_stays(&cluster, PREVIOUS).await;

    cluster.start(2);
    within(15, "the node ends", || cluster.exit_reason(2).is_some()).await;
    cluster.crash(&[2]);
    assert_rises(&cluster, SUPPORTED.newest).await;
}

#[tokio::test(start_paused = true)]
async fn release_refuses_a_later_version() {
    let later = ProtocolVersion(SUPPORTED.newest.0 + 1);
    let refusal = Some(ExitReason::UnsupportedProtocol(later));
    let cluster = Cluster::new(3).on_disks(Fsync::Always);
    let mut cluster = at_version(cluster, later).run().await;
    within(2, "a member ends", || cluster.exit_reason(0) == refusal).await;

    // The other members go on, as nodes of a later release would.
    cluster.crash(&[2]);
    let new = cluster.add();
    cluster.start_all();
    sleep(Duration::from_secs(3)).await;
    for at in [2, new] {
        assert_eq!(cluster.exit_reason(at), refusal);
        assert_eq!(cluster.node(at).status(), None, "it never takes part");
    }
}

/// The shard has 3,600 bytes, which a node of an earlier release counts as 11,300.
#[tokio::test(start_paused = true)]
async fn moving_shard_has_its_former_size_until_the_version_rises() {
    for version in [SESSIONS, SUPPORTED.newest] {
        let mut cluster = at_version(Cluster::new(2), version).run().await;
        for number in 100..200 {
            cluster.write(0, &number.to_string(), "v").await;
        }
        let new = cluster.add();
        cluster.machines[new].config.memory_limit = 10_000;
        cluster.start(new);
        if version < PACKED_SIZES {
            let declines = || cluster.problems(0) == ["n3 shards_declined"];
            within(15, "the node declines the shard", declines).await;
        } else {
            let holds = || cluster.is_ready(new) && cluster.member(0, new).holds == 1;
            within(15, "the node holds the shard", holds).await;
            assert_eq!(cluster.problems(0), [""; 0]);
        }
    }
}

fn lock_request(now: LogTime) -> Arc<LockRequest> {
    Arc::new(LockRequest {
        ticket: Ticket {
            since: now,
            attempt: AttemptId(9),
        },
        transaction: None,
        keys: Vec::new(),
    })
}

fn no_predicates() -> Arc<trandb_engine::Extension> {
    Arc::new(trandb_engine::Extension {
        predicates: Arc::default(),
        shards: std::num::NonZeroU16::MIN,
        sums: Vec::new(),
        results: None,
    })
}

fn steps_of_views_and_sessions(now: LogTime) -> [(u16, Command); 3] {
    let (attempt, expires) = (AttemptId(9), now);
    [
        (
            9,
            Command::View(Box::new(ViewCommand {
                view: attempt,
                step: ViewStep::End,
                expires,
                now,
            })),
        ),
        (
            12,
            Command::View(Box::new(ViewCommand {
                view: attempt,
                step: ViewStep::LockWithAge {
                    prefix: "unused/".into(),
                    since: now,
                },
                expires,
                now,
            })),
        ),
        (
            9,
            Command::Session(SessionCommand {
                session: 9.into(),
                step: SessionStep::Renew,
                now,
            }),
        ),
    ]
}

/// The commands that clients cause, each with the first version that has it.
fn commands(now: LogTime) -> Vec<(u16, Command)> {
    let (attempt, expires) = (AttemptId(9), now.after(Duration::from_secs(5)));
    let resolve = Resolve {
        transaction: TransactionId(9),
        digest: None,
        scope: ResolveScope::Attempt { attempt, expires },
        now,
    };
    let backup = Backup {
        attempt,
        step: BackupStep::End,
        expires,
        now,
    };
    let (request, ticket) = (lock_request(now), lock_request(now).ticket);
    let mut commands = vec![
        (1, put("k", "v")),
        (1, Command::Resolve(resolve)),
        (2, Command::Backup(backup)),
        (4, Command::Expire { keys: vec![], now }),
        (4, Command::LogChanges { expires, now }),
        (7, Command::LogChangesAndDeadlines { expires, now }),
        (11, Command::LogFullChanges { expires, now }),
        (
            7,
            Command::Enqueue {
                request,
                expires,
                now,
            },
        ),
        (7, Command::Dequeue { ticket, now }),
        (
            8,
            Command::Extended(no_predicates(), Box::new(Command::Dequeue { ticket, now })),
        ),
    ];
    commands.extend(steps_of_views_and_sessions(now));

    let (key, value, ttl) = (
        key("tx"),
        value("v"),
        Ttl::rounded_up(Duration::from_secs(9)),
    );
    let writes = [
        (1, Mutation::Delete { key: key.clone() }),
        (
            4,
            Mutation::SetTtl {
                key: key.clone(),
                ttl: None,
            },
        ),
        (4, Mutation::PutExpiring { key, value, ttl }),
    ];
    for (id, (version, mutation)) in (1..).zip(writes) {
        // A write of the first version comes first.
        let first = Mutation::Delete {
            key: self::key("first"),
        };
        let part = Arc::new(TransactionOps {
            writes: vec![first, mutation.clone()],
            ..TransactionOps::default()
        });
        let prepare = Prepare {
            transaction: TransactionId(id),
            attempt: AttemptId(id),
            home: SHARD,
            expires,
            now,
            part: Arc::clone(&part),
        };
        let commit = Commit {
            transaction: TransactionId(10 + id),
            retain_outcome: false,
            digest: Digest::NONE,
            attempt: AttemptId(10 + id),
            home: SHARD,
            expires,
            now,
            part,
            participants: Vec::new(),
            read_bytes: 0,
        };
        let condition = Condition::default();
        commands.extend([
            (
                4,
                Command::Write(Box::new(TimedWrite {
                    mutation,
                    condition,
                    now,
                })),
            ),
            (version, Command::Commit(Box::new(commit))),
            (version, Command::Prepare(Box::new(prepare))),
        ]);
    }
    commands
}

fn queries_of_version_12(now: LogTime) -> impl Iterator<Item = (u16, Query)> {
    let all = || ListQuery::new("k", 10);
    let queries = [
        Query::Sessions(SessionQuery::List(Box::new(all()))),
        Query::SkippedTime,
        Query::Views,
        Query::Measure {
            keys: Vec::new(),
            predicates: Arc::default(),
            now,
        },
        Query::Sessions(SessionQuery::Sizes(Vec::new())),
        Query::OutlineRanges {
            extension: no_predicates(),
            now,
        },
        Query::Expiries(all()),
    ];
    queries.into_iter().map(|query| (12, query))
}

/// The queries of earlier versions, each with the first one that has it.
fn earlier_queries(now: LogTime) -> Vec<(u16, Query)> {
    let all = || ListQuery::new("k", 10);
    let since = Version {
        epoch: 1,
        counter: 0,
    };
    vec![
        (1, Query::List(all())),
        (
            8,
            Query::ObserveRanges {
                extension: no_predicates(),
                now,
            },
        ),
        (
            8,
            Query::ConfirmRanges {
                covered: Vec::new(),
                since,
                now,
            },
        ),
        (
            8,
            Query::PredicateBlocker(lock_request(now), Arc::default()),
        ),
        (1, Query::TransactionStatus(TransactionId(9))),
        (
            1,
            Query::Unresolved {
                since: now,
                limit: 1,
            },
        ),
        (
            2,
            Query::BackupPage {
                attempt: AttemptId(9),
                after: None,
            },
        ),
        (
            4,
            Query::List(ListQuery {
                reverse: true,
                ..all()
            }),
        ),
        (
            4,
            Query::List(ListQuery {
                start: Some(key("k")),
                ..all()
            }),
        ),
        (4, Query::Count(all())),
        (9, Query::View(AttemptId(9), Box::new(ViewRead::Prefix))),
        (9, Query::Sessions(SessionQuery::Keys(9.into()))),
        (4, Query::LogEnd),
        (
            10,
            Query::ChangesUnder {
                after: Stamp(0),
                bytes: 0,
                prefixes: Arc::default(),
            },
        ),
        (7, Query::PreparedWriters(all())),
        (
            7,
            Query::Observe {
                part: Arc::default(),
                now,
            },
        ),
        (
            7,
            Query::Confirm {
                checks: Vec::new(),
                since,
                now,
            },
        ),
        (7, Query::Blocker(lock_request(now))),
    ]
}

/// Sends all kinds of requests through a follower. Those of later versions must be refused.
async fn use_all_features(cluster: &Cluster, version: u16) {
    let (router, now) = (cluster.router(0), cluster.node(0).clock().now());
    trandb_database::usage::UsageExchange::poll_peer_usage(cluster.node(0));
    for (first, command) in commands(now) {
        let reply = cluster.execute(0, &command).await;
        assert_eq!(reply.is_ok(), first <= version, "{version}: {command:?}");
    }
    for (first, query) in queries_of_version_12(now).chain(earlier_queries(now)) {
        let reply = router.query(SHARD, &query, after(1)).await;
        assert_eq!(reply.is_ok(), first <= version, "{version}: {query:?}");
    }
    let write = put("k", "v");
    let gated = router
        .execute_gated(SHARD, &write, Duration::ZERO, after(1))
        .await;
    assert_eq!(gated.is_ok(), version >= 10, "{version}");

    // Concurrent requests share batches.
    let mut commands = commands(now);
    commands.retain(|(first, _)| *first <= version);
    let replies = join_all(commands.iter().map(|(_, it)| cluster.execute(0, it))).await;
    assert!(replies.iter().all(Result::is_ok), "{version}: {replies:?}");
    join_all([(); 3].map(|()| cluster.read(0, "k"))).await;
    cluster.read(0, "k").await;
    Box::pin(Recorder::run(cluster.read(0, "k"))).await;
}

#[tokio::test(start_paused = true)]
async fn nodes_send_nothing_of_a_later_version() {
    for version in SUPPORTED.oldest.0..=SUPPORTED.newest.0 {
        let cluster = at_version(Cluster::new(3), ProtocolVersion(version));
        cluster.network.record_requests();
        let mut cluster = cluster.run().await;
        use_all_features(&cluster, version).await;
        cluster.crash(&[2]);
        cluster.start(2);
        within(5, "a node is replaced", || cluster.is_ready(2)).await;

        let requests = cluster.network.requests().into_iter();
        let sent: BTreeSet<_> = requests
            // An earlier release refuses it without harm, and then gets the older request.
            .filter(|(group, body)| !asks_for_copies(*group, body))
            .map(|(group, body)| first_version(group, &body))
            .collect();
        // Version 6 has added no message, and version 13 only one for splits.
        let expected = (1..=version).filter(|version| ![6, 13].contains(version));
        assert_eq!(sent, expected.collect(), "{version}");
        let router = cluster.router(1);
        let has_steady_time = router.inspect_replica(SHARD, |shard, _| shard.is_paced());
        assert_eq!(has_steady_time, Some(version >= 7), "{version}");
    }
}
