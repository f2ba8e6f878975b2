//! Times to live across jumps of the cluster's time, new leaders and restarts.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};
use trandb_engine::{
    Command, Condition, ListQuery, LogTime, Mutation, Query, QueryReply, ReadReply, TimedWrite, Ttl,
};
use trandb_storage::Fsync;

use super::cluster::{Cluster, SHARD, after, key, value};

const TTL: Duration = Duration::from_secs(5);

async fn write_expiring(cluster: &Cluster, ttl: Duration) {
    let lock = Command::Write(Box::new(TimedWrite {
        mutation: Mutation::PutExpiring {
            key: key("lock"),
            value: value("held"),
            ttl: Ttl::rounded_up(ttl),
        },
        condition: Condition::default(),
        now: cluster.node(0).clock().now(),
    }));
    let _ = cluster.execute(0, &lock).await.expect("a leader");
}

/// Takes a lock, lets `event` happen a second later, and checks that the lock ends, but not early.
async fn lock_lasts(event: impl AsyncFnOnce(&mut Cluster)) {
    let mut cluster = Cluster::new(3).on_disks(Fsync::Always).run().await;
    let taken = Instant::now();
    write_expiring(&cluster, TTL).await;
    sleep(Duration::from_secs(1)).await;
    event(&mut cluster).await;

    loop {
        let now = cluster.node(0).clock().now();
        let all = ListQuery {
            now,
            ..ListQuery::new("", 1)
        };
        let listed = cluster
            .router(0)
            .query(SHARD, &Query::List(all), after(5))
            .await;
        let keys = vec![key("lock")];
        // It may meet a change of the leader.
        let _ = cluster.execute(0, &Command::Expire { keys, now }).await;
        let found = cluster.try_read(0, "lock", 5).await.expect("a leader");
        if found.is_none() || listed.expect("a leader") == QueryReply::List(Vec::new()) {
            break;
        }
        assert!(taken.elapsed() < 2 * TTL, "the lock does not end");
        sleep(Duration::from_millis(100)).await;
    }
    assert!(taken.elapsed() >= TTL, "{:?}", taken.elapsed());
}

fn jump(cluster: &Cluster) {
    let clock = cluster.node(0).clock();
    clock.advance_to(clock.now().after(Duration::from_hours(1)));
}

#[tokio::test(start_paused = true)]
async fn lock_outlasts_a_jump_of_time() {
    lock_lasts(async |cluster| jump(cluster)).await;
}

#[tokio::test(start_paused = true)]
async fn lock_outlasts_its_leader() {
    lock_lasts(async |cluster| cluster.crash(&[1])).await;
}

#[tokio::test(start_paused = true)]
async fn lock_outlasts_a_restart_of_all_nodes() {
    lock_lasts(async |cluster| {
        cluster.crash(&[0, 1, 2]);
        cluster.start(1);
        cluster.join(0).await;
        jump(cluster);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn time_to_live_counts_an_outage_although_one_clock_is_wrong() {
    const HOUR_MS: i64 = 3_600_000;
    let began = Instant::now();
    let clock = move |error_ms: i64| -> Arc<dyn Fn() -> LogTime + Send + Sync> {
        let start = LogTime((10 * HOUR_MS + error_ms).cast_unsigned());
        Arc::new(move || start.after(began.elapsed()))
    };
    // Machine 1 leads the shard. Without machine 2, only its own clock and that of machine 0 know the time.
    for (wrong, error_ms, returning) in [
        (0, 0, 3),
        (0, HOUR_MS, 3),
        (1, HOUR_MS, 3),
        (0, HOUR_MS, 2),
        (1, HOUR_MS, 2),
        (2, -HOUR_MS, 3),
    ] {
        let cluster = Cluster::new(3).with(|config| config.wall_clock = clock(0));
        let mut cluster = cluster.on_disks(Fsync::Always).run().await;
        let (taken, ttl) = (Instant::now(), Duration::from_secs(60));
        write_expiring(&cluster, ttl).await;
        cluster.crash(&[0, 1, 2]);
        sleep(Duration::from_secs(50)).await;
        cluster.machines[wrong].config.wall_clock = clock(error_ms);
        (1..returning).for_each(|machine| cluster.start(machine));
        cluster.join(0).await;
        while cluster
            .try_read(0, "lock", 10)
            .await
            .expect("a leader")
            .is_some()
        {
            sleep(Duration::from_millis(100)).await;
            let (keys, now) = (vec![key("lock")], cluster.node(0).clock().now());
            let _ = cluster.execute(0, &Command::Expire { keys, now }).await;
        }
        let lasted = taken.elapsed();
        assert!(
            (ttl..ttl + Duration::from_secs(2)).contains(&lasted),
            "{wrong} {error_ms} {returning}: {lasted:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_follow_the_latest_time() {
    let cluster = Cluster::new(3).run().await;
    jump(&cluster);
    let latest = cluster.node(0).clock().now();
    sleep(Duration::from_secs(2)).await;
    assert!((1..3).all(|at| cluster.node(at).clock().now() > latest));
}

/// No command follows the jumps. A read of one key carries no time, so only a jump of the leader's time counts there.
#[tokio::test(start_paused = true)]
async fn jump_shortens_no_time_to_live_that_a_read_shows() {
    const LEADER: usize = 1;
    let cluster = Cluster::new(3).run().await;
    let (hour, began) = (Duration::from_hours(1), Instant::now());
    write_expiring(&cluster, hour).await;
    for (at, jump_ms) in [(0, 1_700), (LEADER, 9_000), (2, 600_000), (LEADER, 900_000)] {
        let (clock, router) = (cluster.node(at).clock(), cluster.router(at));
        clock.advance_to(clock.now().after(Duration::from_millis(jump_ms)));
        let all = ListQuery {
            now: clock.now(),
            ..ListQuery::new("", 1)
        };
        let reply = router.query(SHARD, &Query::List(all), after(1)).await;
        let Ok(QueryReply::List(listed)) = reply else {
            panic!("{reply:?}");
        };
        let mut shown = vec![listed[0].ttl];
        if at == LEADER {
            let read = router.read(SHARD, &key("lock"), after(1)).await;
            let Ok(ReadReply::Expiring(_, deadline)) = read else {
                panic!("{read:?}");
            };
            shown.push(clock.now().ttl_until(deadline));
        }
        let left = Ttl::rounded_up(hour.saturating_sub(began.elapsed()));
        for ttl in shown {
            assert_eq!(ttl, Some(left), "after {jump_ms} ms");
        }
    }
}
