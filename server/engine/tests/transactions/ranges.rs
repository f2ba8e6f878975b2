//! The limits of ranges and of retained results, and single cases of locks and of optimistic reads.

use trandb_common::{
    Key, KeyRange, Value,
    limits::{
        DELETED_KEY_BYTES_MAX, RANGE_KEYS_MAX, RETAINED_RESULT_BYTES_MAX,
        TRANSACTION_OPERATIONS_MAX, VALUE_BYTES_MAX,
    },
    predicate::{Predicates, RangeCheck, RangeRead, RangeTest},
};
use trandb_engine::{
    AttemptId, Backup, BackupStep, Command, LogTime, Mutation, Page, ReadReply, Reply, ShardId,
    Transaction, TransactionOps, TransactionOutcome, Ttl, ValidTransaction,
};

use super::{
    cases::body,
    keys::key,
    world::{Action, Progress, Reader, World, transaction},
};

pub(crate) fn put(world: &mut World, name: &str, bytes: usize, ttl: Option<Ttl>) {
    let key = if name.contains('@') {
        key(name, world.count)
    } else {
        Key::new(name).expect("legal")
    };
    let value = Value::try_from(vec![b'1'; bytes]).expect("legal");
    assert!(world.write(&Mutation::put(key, value, ttl)));
}

fn run(world: &mut World, text: &str) -> TransactionOutcome {
    world.transact(world.parse(text)).expect("no lock")
}

fn with_predicates(world: &World, predicates: Predicates) -> Transaction {
    let body = ValidTransaction::with_predicates(TransactionOps::default(), predicates);
    transaction(world.clients.len() as u128, body.expect("legal"))
}

/// Runs a transaction without writes with locks and optimistically. Both must have the same outcome.
fn read(world: &mut World, transaction: Transaction) -> TransactionOutcome {
    let reader = Reader::new(transaction.body.clone(), world).expect("no writes");
    let outcome = world.transact(transaction).expect("no lock");
    assert_eq!(reader.finish(world), Progress::Done(outcome.clone()));
    outcome
}

fn read_text(world: &mut World, text: &str) -> TransactionOutcome {
    read(world, world.parse(text))
}

fn only_page(outcome: TransactionOutcome) -> Page {
    let TransactionOutcome::Committed { mut ranges, .. } = outcome else {
        panic!("{outcome:?}");
    };
    ranges.pages.pop().expect("a page")
}

fn is_committed(outcome: &TransactionOutcome) -> bool {
    matches!(outcome, TransactionOutcome::Committed { .. })
}

fn passes_check(world: &mut World, page: &Page) -> bool {
    let mut predicates = Predicates::default();
    let check = RangeCheck::new(0, page.covered.clone(), RangeTest::Version(page.version));
    predicates.range_checks.push(check);
    is_committed(&read(world, with_predicates(world, predicates)))
}

/// Reads all keys by pages, and returns the number of keys of each.
fn page_sizes(world: &mut World, limit: usize, reverse: bool) -> Vec<usize> {
    let (mut range, mut sizes) = (KeyRange::default(), Vec::new());
    loop {
        let mut predicates = Predicates::default();
        predicates
            .range_reads
            .push(RangeRead::new(0, range.clone(), Some(limit), reverse));
        let page = only_page(read(world, with_predicates(world, predicates)));
        assert!(passes_check(world, &page));
        sizes.push(page.rows.len());
        match page.rows.last() {
            Some(last) if page.has_more => range = range.following(last.key.clone(), reverse),
            _ => return sizes,
        }
    }
}

/// Starts a transaction whose home is shard 0, and runs its prepare at shard 1.
fn prepare(world: &mut World, text: &str) -> Action {
    world.start(world.parse(text));
    let action = world.actions()[0];
    world.act(&action);
    assert_eq!(world.shards[1].prepared_count(), 1);
    action
}

#[test]
fn range_has_at_most_10_000_keys() {
    for shards in [1, 3] {
        let mut world = World::new(shards);
        for number in 0..RANGE_KEYS_MAX {
            put(&mut world, &format!("k{number}"), 1, None);
        }
        let all = only_page(read_text(&mut world, "k*"));
        assert_eq!(all.rows.len(), RANGE_KEYS_MAX);
        assert!(passes_check(&mut world, &all));

        put(&mut world, "k@0", 1, None);
        let too_many = |range| TransactionOutcome::TooManyKeys { range };
        assert_eq!(read_text(&mut world, "none* k*"), too_many(1));
        assert_eq!(run(&mut world, "k*!"), too_many(0));
        assert!(!passes_check(&mut world, &all));
        assert!(only_page(read_text(&mut world, "k*+10")).has_more);
        assert!(is_committed(&read_text(&mut world, "k*?10001")));
        assert!(!is_committed(&read_text(&mut world, "k*?10000")));

        assert!(is_committed(&run(&mut world, "k@0!")));
        assert!(is_committed(&run(&mut world, "k*!")));
        assert_eq!(world.contents.len(), 0);
        world.assert_recovers();
    }
}

#[test]
fn participant_refuses_too_many_keys_without_locks() {
    let mut world = World::new(2);
    for number in 0..=RANGE_KEYS_MAX {
        put(&mut world, &format!("k{number}@1"), 1, None);
    }
    for text in ["x@0=1 k*", "x@0=1 k*!"] {
        assert_eq!(
            run(&mut world, text),
            TransactionOutcome::TooManyKeys { range: 0 }
        );
        assert!(world.shards[1].is_unlocked());
    }
    world.assert_recovers();
}

/// Each of 4 shards returns at most 66 keys of a page of 100.
#[test]
fn page_ends_where_a_shard_has_withheld_keys() {
    let mut world = World::new(4);
    for number in 0..110 {
        let shard = if (10..100).contains(&number) { 1 } else { 2 };
        put(&mut world, &format!("k{number:03}@{shard}"), 1, None);
    }
    assert_eq!(page_sizes(&mut world, 100, false), [76, 34]);
    assert_eq!(page_sizes(&mut world, 100, true), [76, 34]);
}

#[test]
fn page_has_the_bytes_of_one_largest_entry() {
    let mut world = World::new(2);
    let (half, whole) = (VALUE_BYTES_MAX / 2, VALUE_BYTES_MAX);
    for (name, bytes) in [
        ("a@0", half),
        ("b@1", half),
        ("c@0", half),
        ("d@1", whole),
        ("e@0", 1),
    ] {
        put(&mut world, name, bytes, None);
    }
    assert_eq!(page_sizes(&mut world, 10, false), [2, 1, 2]);
    assert_eq!(page_sizes(&mut world, 10, true), [2, 2, 1]);
}

#[test]
fn whole_range_counts_against_the_bytes_of_a_transaction() {
    for shards in [[0, 1, 0, 1], [0; 4], [1; 4]] {
        let mut world = World::new(2);
        for (number, shard) in shards.iter().enumerate() {
            put(
                &mut world,
                &format!("k{number}@{shard}"),
                VALUE_BYTES_MAX,
                None,
            );
        }
        let outcome = read_text(&mut world, "k*");
        assert!(matches!(outcome, TransactionOutcome::TooMuchRead { .. }));
        assert!(is_committed(&run(
            &mut world,
            &format!("k0@{}!", shards[0])
        )));
        assert_eq!(only_page(read_text(&mut world, "k*")).rows.len(), 3);
        world.assert_recovers();
    }
}

/// Runs a transaction, changes the key `k@1`, and repeats the transaction. Returns whether the repeat has results,
/// which must be those of the first run.
fn repeats_results(world: &mut World, text: &str, bytes: usize) -> bool {
    put(world, "k@1", bytes, None);
    let transaction = world.parse(text);
    let first = world.transact(transaction.clone()).expect("no lock");
    assert!(matches!(
        first,
        TransactionOutcome::Committed { reads: Some(_), .. }
    ));
    put(world, "k@1", 2, None);
    match world.transact(transaction).expect("no lock") {
        TransactionOutcome::Committed { reads: None, .. } => false,
        again => {
            assert_eq!(again, first);
            true
        }
    }
}

#[test]
fn repeat_returns_the_results_of_the_commit() {
    for text in [
        "x@0=1 k@1",
        "x@1=1 k@1",
        "x@0=1 k*",
        "x@0=1 k*!",
        "x@0? x@0=1 k*-1",
        "k@1?1 x@0=1 k*",
    ] {
        assert!(repeats_results(&mut World::new(2), text, 1), "{text}");
    }
}

#[test]
fn results_are_retained_up_to_64_kib() {
    // Each shard and each read counts as 64 bytes.
    let most = usize::try_from(RETAINED_RESULT_BYTES_MAX).expect("small") - 3 * 64;
    assert!(repeats_results(&mut World::new(2), "x@0=1 k@1", most));
    assert!(!repeats_results(&mut World::new(2), "x@0=1 k@1", most + 1));
    assert!(!repeats_results(&mut World::new(2), "x@0=1 k@1", 2 * most));
    assert!(!repeats_results(&mut World::new(2), "x@0=1 k*", most));
}

#[test]
fn follower_skips_large_results_and_stays_equal() {
    let most = usize::try_from(RETAINED_RESULT_BYTES_MAX).expect("small");
    for bytes in (most - 400..most + 100).step_by(7).chain([2 * most]) {
        for text in ["x@1=1 k*", "x@1=1 k*+1", "x@0=1 k*", "x@1=1 k* k*-1"] {
            let mut world = World::new(2);
            for shard in [0, 1] {
                world.restore(ShardId(shard));
            }
            repeats_results(&mut world, text, bytes);
            for shard in [0, 1] {
                // This compares the old replica with the shard.
                world.restore(ShardId(shard));
            }
        }
    }
}

#[test]
fn deleted_ranges_of_a_shard_have_one_bound() {
    let too_many = |range| TransactionOutcome::TooManyKeys { range };
    let mut world = World::new(1);
    for number in 0..=RANGE_KEYS_MAX {
        put(
            &mut world,
            &format!("{}{number}", ["a", "b"][number % 2]),
            1,
            None,
        );
    }
    assert_eq!(run(&mut world, "a*! b*!"), too_many(1));
    for number in 0..=DELETED_KEY_BYTES_MAX / 1_024 {
        put(&mut world, &format!("c{number:01023}"), 1, None);
    }
    assert_eq!(run(&mut world, "c*!"), too_many(0));
    assert!(is_committed(&run(&mut world, "a*!")));
    world.assert_recovers();
}

/// Results may take half of the budget.
#[test]
fn commit_succeeds_without_room_for_its_results() {
    let mut world = World::with_outcome_budget(2, 30_000);
    assert!(repeats_results(&mut world, "x@0=1 k*", 10_000));
    assert!(!repeats_results(&mut world, "x@0=1 k*", 10_000));
    assert!(world.shards[0].bytes() < 15_000);
}

#[test]
fn range_lock_blocks_inserts_only_in_its_range() {
    let mut world = World::new(2);
    prepare(&mut world, "x@0=1 p*?");
    world.restore(ShardId(1));
    let insert = |name| Mutation::put(key(name, world.count), Value::default(), None);
    let (inside, outside) = (insert("p@1"), insert("q@1"));
    assert!(!world.write(&inside));
    assert!(world.write(&outside));
    world.settle();
    assert!(world.write(&inside));
}

/// The home of every transaction is shard 0, so shard 1 decides whether the younger one passes (I14).
#[test]
fn waiting_request_keeps_out_younger_conflicting_locks() {
    for (waiting, younger, passes) in [
        ("p*", "p@1=1", false),
        ("p*?", "p@1=1", false),
        ("p*", "p*!", false),
        ("p*!", "p*", false),
        ("p*!", "p@1", false),
        ("p*!", "p@1>0", false),
        ("p@1=1", "p*", false),
        ("p@1=1", "p@1>0", false),
        ("p@1>0", "p@1=1", false),
        ("p@1", "p*!", false),
        ("p*", "p* p@1", true),
        ("p*!", "q*! r@1=1", true),
    ] {
        let mut world = World::new(2);
        let waiter = world.start(world.parse(&format!("x@0=1 {waiting}")));
        world.sent.clear();
        world.enqueue(waiter);
        world.restore(ShardId(1));
        let outcome = world.transact(world.parse(&format!("y@0=1 {younger}")));
        assert_eq!(outcome.is_some(), passes, "{younger} after {waiting}");
    }
}

#[test]
fn optimistic_read_notices_each_change_between_its_rounds() {
    for (change, is_confirmed) in [
        ("p1@0!", false),
        ("p1@0=2", false),
        ("p2@0=1", false),
        ("q@0=1", true),
    ] {
        let mut world = World::new(2);
        put(&mut world, "p1@0", 1, None);
        let mut reader = Reader::new(body("p*", world.count), &world).expect("no writes");
        assert_eq!(reader.step(&mut world), Progress::Running);
        assert!(is_committed(&run(&mut world, change)));
        let end = reader.finish(&mut world);
        assert_eq!(end != Progress::Unsettled, is_confirmed, "{change}");
    }
}

#[test]
fn optimistic_read_notices_a_key_that_came_and_went() {
    let mut world = World::new(2);
    let mut reader = Reader::new(body("p*", world.count), &world).expect("no writes");
    assert_eq!(reader.step(&mut world), Progress::Running);
    put(&mut world, "p@0", 1, None);
    assert_eq!(reader.step(&mut world), Progress::Running);
    assert!(is_committed(&run(&mut world, "p@0!")));
    assert_eq!(reader.finish(&mut world), Progress::Unsettled);
}

#[test]
fn optimistic_read_notices_a_new_deadline_in_its_range() {
    for (retimed, others, is_confirmed) in
        [("p@0", 0, false), ("p@0", 100, false), ("q@0", 10, true)]
    {
        for is_transaction in [false, true] {
            let mut world = World::new(2);
            put(&mut world, "p@0", 1, None);
            put(&mut world, "q@0", 1, None);
            let mut reader = Reader::new(body("p*", world.count), &world).expect("no writes");
            assert_eq!(reader.step(&mut world), Progress::Running);
            for name in [vec![retimed], vec!["q@0"; others]].concat() {
                let write = Mutation::SetTtl {
                    key: key(name, world.count),
                    ttl: Ttl::try_from(60).ok(),
                };
                if is_transaction {
                    let operations = TransactionOps {
                        writes: vec![write],
                        ..TransactionOps::default()
                    };
                    let body = ValidTransaction::new(operations).expect("legal");
                    let outcome = world.transact(transaction(world.clients.len() as u128, body));
                    assert!(outcome.as_ref().is_some_and(is_committed));
                } else {
                    assert!(world.write(&write));
                }
            }
            let end = reader.finish(&mut world);
            assert_eq!(
                end != Progress::Unsettled,
                is_confirmed,
                "{retimed}, {others}"
            );
        }
    }
}

/// Replicas of all releases must remove the same keys, whichever way the search takes.
#[test]
fn command_removes_the_first_due_keys_of_its_range() {
    let count = TRANSACTION_OPERATIONS_MAX + 10;
    for (lasting, due_elsewhere) in [(0, 0), (0, count), (2 * count, 0)] {
        let mut world = World::new(1);
        let second = Ttl::try_from(1).ok();
        for (prefix, keys, ttl) in [
            ("k1", count, second),
            ("k0", lasting, None),
            ("other", due_elsewhere, second),
        ] {
            for number in 0..keys {
                put(&mut world, &format!("{prefix}{number:04}"), 1, ttl);
            }
        }
        world.now.0 += 1_000;
        assert_eq!(world.transact(world.parse("k*?")), None);
        let is_left = |number: &usize| {
            let key = Key::new(&format!("k1{number:04}")).expect("legal");
            world.shards[0].read(&key) != ReadReply::Done(None)
        };
        let left = (0..count).filter(is_left);
        assert!(
            left.eq(TRANSACTION_OPERATIONS_MAX..count),
            "{lasting}, {due_elsewhere}"
        );
    }
}

#[test]
fn many_due_keys_expire_over_several_attempts() {
    let mut world = World::new(1);
    for number in 0..=TRANSACTION_OPERATIONS_MAX {
        put(&mut world, &format!("k{number}"), 1, Ttl::try_from(1).ok());
    }
    world.now.0 += 1_000;
    let reader = Reader::new(body("k*?", world.count), &world).expect("no writes");
    assert_eq!(reader.finish(&mut world), Progress::Unsettled);
    assert_eq!(world.transact(world.parse("k*?")), None);
    world.act(&Action::Retry(0));
    world.settle();
    assert!(world.clients[0].outcome.as_ref().is_some_and(is_committed));
}

#[test]
fn backup_lock_blocks_the_deletion_of_a_range() {
    for locked in [0, 1] {
        let mut world = World::new(2);
        assert!(is_committed(&run(&mut world, "p@0=1 p@1=1")));
        let lock = Command::Backup(Backup {
            attempt: AttemptId(u128::MAX),
            step: BackupStep::Lock,
            expires: LogTime(u64::MAX),
            now: world.now,
        });
        assert_eq!(world.apply(ShardId(locked), &lock), Reply::Ack);
        assert_eq!(world.transact(world.parse("p*!")), None);
        assert_eq!(only_page(run(&mut world, "p*")).rows.len(), 2);
    }
}

#[test]
fn repeated_vote_keeps_the_expiry_of_a_due_key() {
    let mut world = World::new(2);
    put(&mut world, "p@1", 1, Ttl::try_from(1).ok());
    world.remaining.duplicates = 1;
    let vote = prepare(&mut world, "x@0=1 p*");
    world.now.0 += 1_000;
    put(&mut world, "q@1", 1, None);
    world.act(&vote);
    world.settle();
    let page = only_page(world.clients[0].outcome.clone().expect("an outcome"));
    assert_eq!(page.rows[0].ttl.map(Ttl::seconds), Some(1));
}

#[test]
fn growth_includes_the_locks_of_conditions_and_ranges() {
    let mut world = World::new(2);
    world.start(world.parse("x@0=1 y@1=1 a@1>0 p*"));
    let command = &world.sent.values().next().expect("a prepare").command;
    let growth = world.shards[1].growth(command);
    let _ = world.shards[1].apply(command);
    assert_eq!(growth, world.shards[1].bytes());
}
