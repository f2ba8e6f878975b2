use std::num::NonZeroU16;

use trandb_common::Value;
use trandb_database::{
    hook::{Hook, Hooked},
    shards::ShardError,
    sync::Instant,
    transactions::TransactionContext,
};
use trandb_engine::{Query, QueryReply, ShardId, TransactionOps};
use trandb_local::{LocalShards, MemoryBudget};

use trandb_common::{
    KeyRange, Update,
    predicate::{Predicates, RangeRead},
};
use trandb_engine::{Condition, ListQuery, Mutation};

use super::*;

const MIB: u64 = 1 << 20;

/// Only the shard of the key `up` responds.
struct Outage;

impl Hook<LocalShards> for Outage {
    async fn query(
        &self,
        inner: &Arc<LocalShards>,
        shard: ShardId,
        query: &Query,
        deadline: Instant,
    ) -> Result<QueryReply, ShardError> {
        if shard != inner.layout().route(append("up").key()) {
            return Err(ShardError::Unavailable);
        }
        inner.query(shard, query, deadline).await
    }
}

fn append(key: &str) -> Mutation {
    Mutation::Update {
        key: Key::new(key).expect("legal"),
        update: Update::Append(Value::default()),
        ttl: None,
    }
}

/// The maximum number of concurrent appends to one key.
const APPENDS_PER_KEY: usize = 16;

/// Admits requests until one is refused.
async fn exhaust<'a>(
    in_flight: &'a Arc<InFlightBytes>,
    demand: Option<Demand<'_>>,
) -> (Vec<(Permit, AppendPlaces<'a>)>, NoRoom) {
    let memory = Arc::new(MemoryBudget::new(MIB));
    let shards = LocalShards::new(NonZeroU16::new(7).expect("not zero"), 1, memory);
    let database = Database::new(Hooked::new(shards, Outage), TransactionContext::new(1, 0));
    let mut held = Vec::new();
    while held.len() < 100 {
        let mut permit = in_flight.empty_permit();
        match in_flight.admit(&mut permit, &database, demand).await {
            Ok(places) => held.push((permit, places)),
            Err(refusal) => return (held, refusal),
        }
    }
    panic!("nothing is refused");
}

#[tokio::test(start_paused = true)]
async fn appends_count_with_the_growth_of_their_value() {
    let (in_flight, other) = (InFlightBytes::new(32 * MIB), append("other"));
    let _of_another_key = exhaust(&in_flight, Demand::of_write(&other)).await;
    for (bodies, count) in [
        (0, APPENDS_PER_KEY),
        (2 * MIB, 8),
        (8 * MIB, 3),
        (40 * MIB, 1),
    ] {
        let _bodies = in_flight.force_acquire(bodies);
        let (held, refusal) = exhaust(&in_flight, Demand::of_write(&append("up"))).await;
        assert_eq!((held.len(), refusal), (count, NoRoom::Full));
    }
}

#[tokio::test(start_paused = true)]
async fn requests_to_a_shard_that_is_down_leave_half_of_the_room() {
    let (in_flight, down, up) = (InFlightBytes::new(32 * MIB), append("down"), append("up"));
    let delete = Mutation::Delete {
        key: down.key().clone(),
    };
    let operations = TransactionOps {
        writes: vec![up.clone(), delete],
        ..TransactionOps::default()
    };
    let both = ValidTransaction::new(operations).expect("legal");
    let listing = ListQuery::new("", 900);
    let (reads, refusal) = exhaust(&in_flight, Some(Demand::of_listing(&listing))).await;
    assert_eq!((reads.len(), refusal), (4, NoRoom::ShardDown));
    drop(reads);
    for (demand, bodies, counts) in [
        (Demand::of_write(&down), 2 * MIB, (3, 5)),
        (Demand::of_transaction(&both, false), 2 * MIB, (3, 5)),
        (
            Demand::of_transaction(&both, false),
            0,
            (APPENDS_PER_KEY / 2, APPENDS_PER_KEY / 2),
        ),
    ] {
        let _bodies = in_flight.force_acquire(bodies);
        let (held, refusal) = exhaust(&in_flight, demand).await;
        let (healthy, _) = exhaust(&in_flight, Demand::of_write(&up)).await;
        assert_eq!(
            ((held.len(), healthy.len()), refusal),
            (counts, NoRoom::ShardDown)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn response_beyond_the_limit_holds_up_the_next_write_until_it_is_sent() {
    let (in_flight, up) = (InFlightBytes::new(8 * MIB), append("up"));
    let _slow_readers = in_flight.force_acquire(5 * MIB);
    let mut responses = Vec::new();
    for _ in 0..5 {
        for (mut permit, _) in exhaust(&in_flight, Demand::of_write(&up)).await.0 {
            permit.resize_for_write(2 * MIB);
            responses.push(permit);
        }
    }
    assert_eq!(in_flight.used(), 9 * MIB);
    responses.pop();
    assert_eq!(exhaust(&in_flight, Demand::of_write(&up)).await.0.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn results_share_the_headroom() {
    let (ceiling, up) = (Arc::new(Ceiling::at(100 * MIB)), append("up"));
    let in_flight = InFlightBytes::under(Arc::clone(&ceiling), 1024 * MIB);
    let _bodies = in_flight.force_acquire(4 * MIB);
    for (used, count) in [(60, 2), (100, 1), (104, 0)] {
        ceiling.record(used * MIB);
        assert_eq!(
            exhaust(&in_flight, Demand::of_write(&up)).await.0.len(),
            count
        );
    }
}

#[tokio::test]
async fn other_tasks_run_between_large_responses() {
    let in_flight = InFlightBytes::new(1 << 30);
    let other = tokio::spawn(async {});
    assert!(!in_flight.in_turn(1, || other.is_finished()).await);
    assert!(in_flight.in_turn(1 << 20, || other.is_finished()).await);
}

#[test]
fn small_bodies_pass_the_largest_response() {
    let in_flight = InFlightBytes::new(1 << 20);
    let _slow_reader = in_flight.force_acquire(1 << 30);
    assert!(in_flight.try_acquire(1_025).is_none());
    let small = std::iter::from_fn(|| in_flight.try_acquire(1_024));
    let mut small: Vec<_> = small.take(10_000).collect();
    assert_eq!(small.len(), 512);
    small.truncate(1);
    assert_eq!(in_flight.used(), (1 << 30) + 1_024);
    assert!(!small[0].try_grow(1), "it would no longer be small");
}

#[test]
fn large_uploads_share_the_headroom() {
    let ceiling = Arc::new(Ceiling::at(100 * MIB));
    let in_flight = InFlightBytes::under(Arc::clone(&ceiling), 64 * MIB);
    let upload = |bytes| {
        let mut permit = in_flight.empty_permit();
        permit.grow_upload(bytes).map(|()| permit)
    };
    ceiling.record(91 * MIB);
    assert_eq!(upload(4 * MIB).err(), Some(NoRoom::Ceiling));
    let first = upload(2 * MIB).expect("fits");
    assert_eq!(upload(2 * MIB).err(), Some(NoRoom::Full));
    drop(first);
    assert!(upload(3 * MIB - 2048).is_ok());
    ceiling.record(100 * MIB);
    assert!(upload(1280 << 10).is_ok());
    ceiling.record(ceiling.total());
    assert_eq!(upload(10_000).err(), Some(NoRoom::Full));
    assert!(upload(100).is_ok());
}

#[test]
fn permit_counts_until_dropped() {
    let in_flight = InFlightBytes::new(10);
    let mut permit = in_flight.try_acquire(4).expect("fits");
    assert!(permit.try_grow(6));
    assert!(!permit.try_grow(1));
    assert!(in_flight.try_acquire(1).is_none());
    assert!(in_flight.try_acquire(0).is_some());
    assert_eq!(in_flight.used(), 10);
    drop(permit);
    assert_eq!(in_flight.used(), 0);
    assert!(in_flight.try_acquire(10).is_some());
}

#[tokio::test(start_paused = true)]
async fn ranges_are_measured_near_the_ceiling() {
    let memory = Arc::new(MemoryBudget::new(64 * MIB));
    let database = Database::new(
        LocalShards::new(NonZeroU16::MIN, 1, memory),
        TransactionContext::new(1, 0),
    );
    for key in ["large/1", "large/2", "large/3", "small"] {
        let value = Value::try_from(vec![0; 3 << 20]).expect("legal");
        let put = database.put(Key::new(key).expect("legal"), value, Condition::default());
        put.await.expect("written");
    }
    let ceiling = Arc::new(Ceiling::at(100 * MIB));
    ceiling.record(ceiling.bytes());
    let in_flight = InFlightBytes::under(ceiling, 64 * MIB);
    for (prefix, limits, fits) in [
        ("small", &[None][..], true),
        ("large/", &[None], false),
        ("large/", &[Some(9)], true),
        ("none", &[Some(1); 4], true),
        ("large/", &[Some(1); 4], false),
    ] {
        let mut predicates = Predicates::default();
        let read =
            |(at, limit): (_, &_)| RangeRead::new(at, KeyRange::prefix(prefix), *limit, false);
        predicates
            .range_reads
            .extend(limits.iter().enumerate().map(read));
        let body = ValidTransaction::with_predicates(TransactionOps::default(), predicates)
            .expect("legal");
        let (mut permit, demand) = (
            in_flight.empty_permit(),
            Demand::of_transaction(&body, true),
        );
        assert_eq!(
            in_flight
                .admit(&mut permit, &database, demand)
                .await
                .is_ok(),
            fits
        );
    }
}

#[test]
fn work_on_many_keys_fits_below_the_ceiling_until_it_ends() {
    let ceiling = Arc::new(Ceiling::at(100 * MIB));
    ceiling.record(ceiling.bytes());
    let in_flight = InFlightBytes::under(ceiling, 64 * MIB);
    let begin_with = |keys, bytes| {
        let key = Key::try_from("k".repeat(bytes)).expect("legal");
        let mut permit = in_flight.empty_permit();
        let booked = permit.book_work(std::iter::repeat_n(&key, keys));
        booked.map(|()| permit)
    };
    let begin = |keys| begin_with(keys, 1);
    let long: Vec<_> = (0..100)
        .map_while(|_| begin_with(1024, 1024).ok())
        .collect();
    assert_eq!(long.len(), 1);
    drop(long);
    let mut running: Vec<_> = (0..100).map_while(|_| begin(1024).ok()).collect();
    assert_eq!(running.len(), 10);
    assert!(begin(20).is_ok() && begin(200).is_err());
    running[0].resize_for_write(0);
    assert!(begin(1024).is_ok());
}
