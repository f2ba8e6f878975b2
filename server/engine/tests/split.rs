//! Splits of a shard under writes, compared with a shard that does not split.

use std::{num::NonZeroU16, sync::Arc, time::Duration};

use fastrand::Rng;
use trandb_common::{
    Key, KeyRange, Value, Version,
    claim::{Claim, ClaimAction, ClaimPurpose},
    predicate::Predicates,
};
use trandb_engine::{
    AttemptId, ClaimRefusal, Command, Commit, Condition, Coordinator, Decision, Digest, Effect,
    Extension, Finalize, HomeDecision, Input, Layout, ListQuery, LogTime, Mutation, Prepare, Query,
    QueryReply, Refusal, Reply, Resolve, ResolveScope, Shard, ShardId, SnapshotRestorer,
    SplitCommand, TimedWrite, Transaction, TransactionId, TransactionOps, TransactionOutcome, Ttl,
    ValidTransaction, ViewCommand, ViewError, ViewRead, ViewReply, ViewStep,
};

use super::write_once::write_once;

const RUN: AttemptId = AttemptId(7);
const NOW: LogTime = LogTime(1_000);
const FREEZE_END: LogTime = LogTime(2_000);
/// The size of the outcome of one put.
const OUTCOME_BYTES: u64 = 120;
const MOVED: Reply = Reply::Refused(Refusal::Moved);

/// The layouts of one shard, and of two.
fn layouts() -> [Layout; 2] {
    [1, 2].map(|count| Layout::from(NonZeroU16::MIN).with_count(count))
}

fn key(number: usize) -> Key {
    Key::new(&format!("k{number:05}")).expect("legal")
}

/// A key that has `shard` after the split.
fn key_of(shard: u16) -> Key {
    (0..1000)
        .map(key)
        .find(|key| layouts()[1].route(key) == ShardId(shard))
        .expect("a key")
}

fn put(key: &Key, text: &str) -> Mutation {
    Mutation::put(key.clone(), Value::try_from(text).expect("legal"), None)
}

fn write(mutation: Mutation) -> Command {
    Command::Write(Box::new(TimedWrite {
        mutation,
        condition: Condition::default(),
        now: NOW,
    }))
}

fn step(shard: &mut Shard, step: SplitCommand) -> Reply {
    shard.apply(&Command::Split(Box::new(step)))
}

fn restored(shard: &mut Shard) -> Shard {
    let mut cursor = shard.begin_snapshot();
    let chunk = shard.next_chunk(&mut cursor, usize::MAX).expect("a chunk");
    shard.end_snapshot();
    SnapshotRestorer::default()
        .add(&chunk)
        .expect("valid")
        .expect("whole")
        .with_fingerprint()
}

/// A parent and its child.
struct Pair([Shard; 2]);

impl Pair {
    fn new() -> Self {
        Self([
            Shard::new(5).with_fingerprint(),
            Shard::new(9).with_fingerprint(),
        ])
    }

    fn begin(&mut self, attempt: AttemptId) -> Version {
        let [parent, child] = &mut self.0;
        let begin = SplitCommand::Begin {
            attempt,
            split: layouts()[0].next_split(),
            outcome_budget: u64::MAX,
        };
        assert_eq!(step(parent, begin), Reply::Finalized);
        let run = parent.begin_copy(attempt).expect("a run");
        while step(child, SplitCommand::Clear(run)) != Reply::Ack {}
        run
    }

    /// Sends a page twice, and returns whether it is current and whether it is the last.
    fn send_page(&mut self) -> (bool, bool) {
        let [parent, child] = &mut self.0;
        let page = parent.next_split_page(RUN).expect("a page");
        for _ in 0..2 {
            assert_eq!(step(child, page.clone().into()), Reply::Ack);
        }
        (page.is_current(), page.is_last())
    }

    fn freeze(&mut self) -> Reply {
        step(
            &mut self.0[0],
            SplitCommand::Freeze {
                attempt: RUN,
                expires: FREEZE_END,
                now: NOW,
            },
        )
    }

    fn hand_over(&mut self) {
        assert_eq!(self.freeze(), Reply::Ack);
        while !self.send_page().1 {}
        assert_eq!(
            step(&mut self.0[0], SplitCommand::Decide(RUN)),
            Reply::Finalized
        );
    }

    /// Runs a transaction from a coordinator that knows `layout` at first, and the split after a refusal.
    fn transact(
        &mut self,
        layout: Layout,
        attempt: u128,
        operations: &TransactionOps,
    ) -> TransactionOutcome {
        let body = ValidTransaction::new(operations.clone())
            .expect("legal")
            .retaining_results();
        let transaction = Transaction {
            id: TransactionId(1),
            retain_outcome: true,
            body,
        };
        let (mut coordinator, mut effects) = Coordinator::start(
            transaction,
            layout,
            AttemptId(attempt),
            Duration::from_secs(5),
            NOW,
        );
        let mut outcome = None;
        while let Some(effect) = effects.pop() {
            let input = match effect {
                Effect::Send { call, command } => Input::Replied {
                    call,
                    reply: self.0[usize::from(call.shard.0)].apply(&command),
                },
                Effect::RetryLater { .. } => {
                    coordinator.reroute(layouts()[1]);
                    Input::Retry {
                        attempt: AttemptId(attempt + 1),
                    }
                }
                Effect::Respond(response) => {
                    outcome = Some(response);
                    continue;
                }
                Effect::Done => continue,
            };
            effects.extend(coordinator.step(NOW, input));
        }
        outcome.expect("an outcome")
    }
}

fn random_write(rng: &mut Rng, large_bytes: usize) -> Command {
    let key = key(rng.usize(..4_000));
    let ttl = Ttl::try_from(rng.u64(10..20)).ok();
    write(match rng.u8(..9) {
        0..3 => Mutation::Delete { key },
        3 => Mutation::SetTtl { key, ttl },
        8 => {
            let mut command = write_once(rng.u128(..), put(&key, "once"), NOW);
            if let Command::WriteOnce(_, identity) = &mut command {
                identity.home = layouts()[0].slot(&key);
            }
            return command;
        }
        4 => Mutation::put(
            key,
            Value::try_from("x".repeat(large_bytes)).expect("legal"),
            ttl,
        ),
        _ => put(&key, &rng.u32(..).to_string()),
    })
}

/// Checks that both shards together show exactly the keys of `whole`.
fn assert_shows(pair: &Pair, whole: &Shard) {
    let all = ListQuery {
        now: NOW,
        ..ListQuery::new("", usize::MAX)
    };
    for (shard, id) in pair.0.iter().zip(0..) {
        let mut expected = whole.list(&all);
        expected.retain(|row| layouts()[1].route(&row.key) == ShardId(id));
        assert_eq!(shard.list(&all), expected, "shard {id}");
        assert_eq!(
            shard.query(&Query::Count(all.clone())),
            QueryReply::Count(expected.len() as u64)
        );
        let (mut count, mut start) = shard.count_part(&all, 100);
        while start.is_some() {
            let (part, next) = shard.count_part(
                &ListQuery {
                    start,
                    ..all.clone()
                },
                100,
            );
            assert!(part <= 100);
            (count, start) = (count + part, next);
        }
        assert_eq!(count, expected.len() as u64);
        assert!(
            expected
                .iter()
                .all(|row| shard.read(&row.key) == whole.read(&row.key))
        );
    }
}

#[test]
fn child_has_every_change_of_the_copy() {
    for seed in 0..8 {
        let (mut pair, rng) = (Pair::new(), &mut Rng::with_seed(seed));
        // With the larger values, pages end by their size.
        let large_bytes = if seed % 4 == 0 { 10_000 } else { 2_000 };
        let mut with_ids = Vec::new();
        let mut write_some = |pair: &mut Pair, count| {
            for _ in 0..count {
                let command = random_write(rng, large_bytes);
                let _ = pair.0[0].apply(&command);
                with_ids.extend(matches!(command, Command::WriteOnce(..)).then_some(command));
            }
        };
        write_some(&mut pair, 8_000);
        // An earlier run leaves keys in the child.
        pair.begin(RUN);
        pair.send_page();
        write_some(&mut pair, 500);
        pair.begin(RUN);
        for _ in 0..2 {
            while !pair.send_page().0 {
                write_some(&mut pair, 200);
                pair.0[1] = restored(&mut pair.0[1]);
            }
            // The child is complete once in vain.
            assert_eq!(pair.freeze(), Reply::Ack);
            while !pair.send_page().1 {}
            assert_eq!(
                step(&mut pair.0[0], SplitCommand::Thaw(RUN)),
                Reply::Finalized
            );
            write_some(&mut pair, 200);
        }
        let whole = pair.0[0].clone();
        pair.hand_over();
        while pair.0[0].has_leftovers() {
            assert_shows(&pair, &whole);
            let copy = restored(&mut pair.0[0]);
            assert!(copy == pair.0[0] && copy.fingerprint() == pair.0[0].fingerprint());
            assert_eq!(
                step(&mut pair.0[0], SplitCommand::Sweep { now: NOW }),
                Reply::Ack
            );
        }
        assert_shows(&pair, &whole);
        // The parent keeps its copy of an outcome that has moved.
        let mut bytes = whole.bytes();
        for repeat in &with_ids {
            let home = layouts()[1].route(repeat.key().expect("a key"));
            let reply = pair.0[usize::from(home.0)].apply(repeat);
            assert_eq!(reply, Reply::Refused(Refusal::IdReused));
            bytes += u64::from(home.0) * OUTCOME_BYTES;
        }
        assert_eq!(pair.0[0].bytes() + pair.0[1].bytes(), bytes);
        let Reply::Written(next) = pair.0[1].apply(&write(put(&key_of(1), "new"))) else {
            panic!("the child takes no write");
        };
        assert_eq!((next.epoch, next.counter), (5, whole.counter() + 1));
    }
}

#[test]
fn moving_key_waits_and_then_moves_while_others_go_on() {
    let mut pair = Pair::new();
    let [staying, moving] = [0, 1].map(|shard| write(put(&key_of(shard), "v")));
    pair.begin(RUN);
    assert_eq!(pair.freeze(), Reply::Ack);
    assert_eq!(pair.0[0].apply(&moving), Reply::Locked(RUN));
    assert!(matches!(pair.0[0].apply(&staying), Reply::Written(_)));
    pair.hand_over();
    assert_eq!(pair.0[0].apply(&moving), MOVED);
    assert!(matches!(pair.0[0].apply(&staying), Reply::Written(_)));
}

#[test]
fn freeze_waits_for_prepared_writes() {
    let (mut pair, attempt) = (Pair::new(), AttemptId(1));
    let part = Arc::new(TransactionOps {
        writes: vec![put(&key_of(1), "prepared")],
        ..TransactionOps::default()
    });
    let (expires, now) = (FREEZE_END, NOW);
    let prepare = Prepare {
        transaction: TransactionId(1),
        attempt,
        home: ShardId(9),
        expires,
        now,
        part,
    };
    assert!(matches!(
        pair.0[0].apply(&Command::Prepare(Box::new(prepare))),
        Reply::VoteYes { .. }
    ));
    pair.begin(RUN);
    assert_eq!(pair.freeze(), Reply::Busy { holder: attempt });
    assert_eq!(pair.send_page(), (true, false));
    assert!(matches!(
        step(&mut pair.0[0], SplitCommand::Decide(RUN)),
        Reply::Refused(_)
    ));
    let _ = pair.0[0].apply(&Command::Finalize(Finalize {
        attempt,
        decision: Decision::Commit,
        expires,
        now,
    }));
    let whole = pair.0[0].clone();
    pair.hand_over();
    assert_eq!(whole.len(), 1);
    assert_shows(&pair, &whole);
}

/// The parent has missed its split, and is told of it while a transaction is prepared.
#[test]
fn recovered_parent_keeps_only_its_own_keys_whenever_a_transaction_ends() {
    let (attempt, expires, now) = (AttemptId(1), FREEZE_END, NOW);
    let part = Arc::new(TransactionOps {
        writes: vec![put(&key_of(0), "stays"), put(&key_of(1), "moves")],
        ..TransactionOps::default()
    });
    let prepare = Prepare {
        transaction: TransactionId(1),
        attempt,
        home: ShardId(9),
        expires,
        now,
        part,
    };
    for finalized_at in 1..=3 {
        let mut commands = vec![
            Command::Prepare(Box::new(prepare.clone())),
            Command::Split(Box::new(SplitCommand::Confirm(
                layouts()[0].next_split().parent,
            ))),
            Command::Split(Box::new(SplitCommand::Sweep { now })),
        ];
        let decision = Decision::Commit;
        commands.insert(
            finalized_at,
            Command::Finalize(Finalize {
                attempt,
                decision,
                expires,
                now,
            }),
        );
        let mut parent = Shard::new(1);
        for command in &commands {
            let _ = parent.apply(command);
        }
        let listed = parent.list(&ListQuery::new("", 10)).into_iter();
        assert_eq!(listed.map(|it| it.key).collect::<Vec<_>>(), [key_of(0)]);
    }
}

#[test]
fn frozen_key_is_listed_with_a_time_to_live_beyond_its_deadline() {
    let (mut pair, shortest) = (Pair::new(), Ttl::try_from(1).ok());
    let _ = pair.0[0].apply(&write(Mutation::put(key_of(1), Value::default(), shortest)));
    pair.begin(RUN);
    assert_eq!(pair.freeze(), Reply::Ack);
    let listed = pair.0[0].list(&ListQuery {
        now: FREEZE_END,
        ..ListQuery::new("", 1)
    });
    assert_eq!(listed[0].ttl, shortest);
}

#[test]
fn snapshot_waits_for_the_end_of_a_freeze() {
    let mut pair = Pair::new();
    pair.begin(RUN);
    assert_eq!(pair.freeze(), Reply::Ack);
    let lock = Command::View(Box::new(ViewCommand {
        view: AttemptId(3),
        step: ViewStep::LockWithAge {
            prefix: String::new(),
            since: NOW,
        },
        expires: FREEZE_END,
        now: NOW,
    }));
    assert_eq!(pair.0[0].apply(&lock), Reply::Busy { holder: RUN });
    let _ = step(&mut pair.0[0], SplitCommand::Thaw(RUN));
    assert_eq!(pair.0[0].apply(&lock), Reply::Ack);
}

/// Between two pages a writer appends more keys than a page holds.
#[test]
fn scan_outruns_a_writer_of_ascending_keys() {
    let (mut pair, large) = (Pair::new(), "v".repeat(100_000));
    pair.begin(RUN);
    let parent = &mut pair.0[0];
    let has_scanned_all = (0..3).any(|page| {
        for number in 40 * page..40 * (page + 1) {
            let _ = parent.apply(&write(put(&key(number), &large)));
        }
        !parent.next_split_page(RUN).expect("a page").is_of_scan()
    });
    assert!(has_scanned_all);
}

#[test]
fn run_that_has_lost_its_freeze_or_its_turn_decides_nothing() {
    let mut pair = Pair::new();
    let first = pair.begin(RUN);
    assert_eq!(pair.freeze(), Reply::Ack);
    let page = pair.0[0].next_split_page(RUN).expect("a page");
    let _ = pair.0[0].apply(&Command::Expire {
        keys: Vec::new(),
        now: LogTime(FREEZE_END.0 + 1),
    });
    assert!(matches!(pair.freeze(), Reply::Refused(_)));
    assert!(matches!(
        step(&mut pair.0[0], SplitCommand::Decide(RUN)),
        Reply::Refused(_)
    ));
    pair.begin(AttemptId(8));
    for late in [SplitCommand::Import(page), SplitCommand::Clear(first)] {
        assert!(matches!(step(&mut pair.0[1], late), Reply::Refused(_)));
    }
}

#[test]
fn repeated_id_gets_its_first_outcome_from_any_layout() {
    let [staying, moving] = [0, 1].map(key_of);
    let bodies = [[&moving, &staying], [&staying, &moving]].map(|[home, other]| TransactionOps {
        reads: vec![other.clone()],
        writes: vec![put(home, "1"), put(other, "2")],
        ..TransactionOps::default()
    });
    for (operations, is_during_copy) in bodies.iter().flat_map(|body| [(body, false), (body, true)])
    {
        let mut pair = Pair::new();
        if is_during_copy {
            pair.begin(RUN);
            pair.send_page();
        }
        let first = pair.transact(layouts()[0], 10, operations);
        assert!(matches!(
            first,
            TransactionOutcome::Committed { reads: Some(_), .. }
        ));
        if !is_during_copy {
            pair.begin(RUN);
        }
        let whole = pair.0[0].clone();
        pair.hand_over();
        for (layout, attempt) in layouts().into_iter().zip([20, 30]) {
            assert_eq!(pair.transact(layout, attempt, operations), first);
        }
        assert_shows(&pair, &whole);
    }
}

fn abort(digest: Option<Digest>) -> Command {
    let scope = ResolveScope::Transaction {
        retain_outcome: true,
        expires: FREEZE_END,
        checks: Vec::new(),
    };
    Command::Resolve(Resolve {
        transaction: TransactionId(1),
        digest,
        scope,
        now: NOW,
    })
}

#[test]
fn late_request_is_refused_after_an_abort_by_id() {
    for (home, is_during_copy) in [(0, false), (0, true), (1, false), (1, true)] {
        let mut pair = Pair::new();
        if is_during_copy {
            pair.begin(RUN);
            pair.send_page();
        }
        let _ = pair.0[0].apply(&abort(None));
        if !is_during_copy {
            pair.begin(RUN);
        }
        pair.hand_over();
        let operations = TransactionOps {
            writes: vec![put(&key_of(home), "1")],
            ..TransactionOps::default()
        };
        let outcome = pair.transact(layouts()[1], 10, &operations);
        assert!(
            !matches!(outcome, TransactionOutcome::Committed { .. }),
            "{outcome:?}"
        );
    }
}

/// An abort by id reaches the parent too, after the child has committed.
#[test]
fn former_home_denies_no_commit_of_the_present_one() {
    let mut pair = Pair::new();
    pair.begin(RUN);
    pair.hand_over();
    let operations = TransactionOps {
        writes: vec![put(&key_of(1), "1")],
        ..TransactionOps::default()
    };
    let first = pair.transact(layouts()[1], 10, &operations);
    assert_eq!(pair.0[0].apply(&abort(Some(Digest([1; 32])))), MOVED);
    let aborted = HomeDecision::Aborted { failed: Vec::new() };
    assert_eq!(
        pair.0[0].apply(&abort(None)),
        Reply::Decided(Box::new(aborted))
    );
    assert_eq!(pair.transact(layouts()[0], 20, &operations), first);
}

#[test]
fn leftovers_stay_until_an_earlier_snapshot_is_ten_minutes_old() {
    let (mut pair, view) = (Pair::new(), AttemptId(3));
    let _ = pair.0[0].apply(&write(put(&key_of(1), "v")));
    for step in [
        ViewStep::Lock {
            prefix: String::new(),
            since: NOW,
        },
        ViewStep::Open(Ttl::try_from(3_600).expect("legal")),
    ] {
        let _ = pair.0[0].apply(&Command::View(Box::new(ViewCommand {
            view,
            step,
            expires: FREEZE_END,
            now: NOW,
        })));
    }
    pair.begin(RUN);
    pair.hand_over();
    let count = Query::View(view, Box::new(ViewRead::Count(KeyRange::prefix(""))));
    let [parent, _] = &mut pair.0;
    let now = NOW.after(Duration::from_mins(10));
    assert_eq!(
        step(parent, SplitCommand::Sweep { now }),
        Reply::Busy { holder: view }
    );
    assert_eq!(
        parent.query(&count),
        QueryReply::View(Ok(ViewReply::Count(1)))
    );
    assert_eq!(
        step(
            parent,
            SplitCommand::Sweep {
                now: LogTime(now.0 + 1)
            }
        ),
        Reply::Ack
    );
    assert_eq!(
        (parent.query(&count), parent.len()),
        (QueryReply::View(Err(ViewError::Ended)), 0)
    );
}

#[test]
fn child_has_the_claims_of_the_moment_of_its_split() {
    let claim = |number: u64| Claim::new(number.into(), key(0).as_str(), ClaimPurpose::Mirror);
    let change = |shard: &mut Shard, attempt, claim, action| {
        let mut predicates = Predicates::default();
        predicates.set_claim(claim, action);
        let extension = Extension {
            predicates: Arc::new(predicates),
            shards: NonZeroU16::MIN,
            sums: Vec::new(),
            results: None,
        };
        let commit = Command::Commit(Box::new(Commit {
            transaction: TransactionId(attempt),
            retain_outcome: false,
            digest: Digest::NONE,
            attempt: AttemptId(attempt),
            home: ShardId(0),
            expires: FREEZE_END,
            now: NOW,
            part: Arc::default(),
            participants: Vec::new(),
            read_bytes: 0,
        }));
        let _ = shard.apply(&Command::Extended(Arc::new(extension), Box::new(commit)));
    };
    let mut pair = Pair::new();
    change(&mut pair.0[0], 1, claim(1), ClaimAction::Take);
    pair.begin(RUN);
    pair.send_page();
    change(&mut pair.0[0], 2, claim(1), ClaimAction::End);
    change(&mut pair.0[0], 3, claim(2), ClaimAction::Take);
    pair.hand_over();
    for shard in &mut pair.0 {
        assert_eq!(
            restored(shard).query(&Query::Claims),
            QueryReply::Claims(Some(vec![claim(2)]))
        );
    }
    let holder = &mut pair.0[usize::from(layouts()[1].route(&key(0)).0)];
    let refusal = ClaimRefusal::Claimed(2.into(), ClaimPurpose::Mirror);
    assert_eq!(
        holder.apply(&write(put(&key(0), "v"))),
        Reply::Refused(Refusal::Claim(refusal))
    );
}
