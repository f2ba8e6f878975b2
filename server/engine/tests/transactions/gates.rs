//! The order in which a gate lets requests pass, and the reads that pass a decided lock. `model` explores gates
//! together with coordinators.

use std::{num::NonZeroU16, sync::Arc, time::Duration};

use trandb_engine::{
    AttemptId, Batch, Command, Commit, Decision, Decisions, Digest, Finalize, Gate, GateRequest,
    LockMode, LogTime, Mutation, OptimisticRead, Prepare, Proposal, QueryReply, Shard, ShardId,
    Ticket, TransactionId, TransactionOps, TransactionOutcome, Update, Verdict, Waiter, Withheld,
};

use super::{
    cases::body,
    keys::{key, value},
    world::{EPOCH, EXPIRED, NOW, request_for},
};

const WAIT: Duration = Duration::from_millis(100);
const ONE: NonZeroU16 = NonZeroU16::MIN;

fn prepare_part(attempt: u128, part: Arc<TransactionOps>) -> Command {
    Command::Prepare(Box::new(Prepare {
        transaction: TransactionId(attempt),
        attempt: AttemptId(attempt),
        home: ShardId(9),
        expires: EXPIRED,
        now: NOW,
        part,
    }))
}

fn prepare(attempt: u128, text: &str) -> Command {
    prepare_part(attempt, Arc::clone(body(text, ONE).operations()))
}

fn commit(attempt: u128, text: &str) -> Command {
    Command::Commit(Box::new(Commit {
        transaction: TransactionId(attempt),
        retain_outcome: false,
        digest: Digest::NONE,
        attempt: AttemptId(attempt),
        home: ShardId(0),
        expires: EXPIRED,
        now: NOW,
        part: Arc::clone(body(text, ONE).operations()),
        participants: Vec::new(),
        read_bytes: 0,
    }))
}

fn finalize(attempt: u128, decision: Decision) -> Command {
    Command::Finalize(Finalize {
        attempt: AttemptId(attempt),
        decision,
        expires: EXPIRED,
        now: NOW,
    })
}

/// A shard behind its gate. `x@0` has the value 5 and the version 1.
struct Leader {
    shard: Shard,
    gate: Gate<&'static str>,
    proposed: Vec<(Command, Proposal)>,
    decisions: Decisions,
    now: LogTime,
}

impl Leader {
    /// Creates the shard, and applies `holder`.
    fn after(holder: &Command) -> Self {
        let mut shard = Shard::new(EPOCH);
        let _ = shard.apply(&commit(99, "x@0=5"));
        let _ = shard.apply(holder);
        Self {
            shard,
            gate: Gate::default(),
            proposed: Vec::new(),
            decisions: Decisions::default(),
            now: NOW,
        }
    }

    /// Returns the senders that get a verdict, with a `!` before those that are turned away.
    fn advance(&mut self) -> String {
        let mut senders = Vec::new();
        for (sender, verdict) in self.gate.advance(&self.shard, self.now) {
            let mark = if verdict == Verdict::TurnAway {
                "!"
            } else {
                ""
            };
            senders.push(format!("{mark}{sender}"));
            match verdict {
                Verdict::Propose(command, proposal) => self.proposed.push((command, proposal)),
                Verdict::Read(decisions) => self.decisions = decisions,
                Verdict::TurnAway => {}
            }
        }
        senders.join(" ")
    }

    fn push(&mut self, sender: &'static str, request: GateRequest, wait: Duration) -> String {
        self.gate.push(request, wait, sender, self.now);
        self.advance()
    }

    fn send(&mut self, sender: &'static str, command: Command) -> String {
        self.push(sender, request_for(command), WAIT)
    }

    fn await_key(&mut self, sender: &'static str) -> String {
        self.push(sender, GateRequest::Read(vec![key("x@0", ONE)]), WAIT)
    }

    fn apply(&mut self) -> String {
        for (command, proposal) in self.proposed.drain(..) {
            let _ = self.shard.apply(&command);
            self.gate.finish(proposal);
        }
        self.advance()
    }

    /// Reads `x@0` with the decisions of the last read that has passed. Returns `None` if it is locked.
    fn read(&self) -> Option<TransactionOutcome> {
        let read = OptimisticRead::new(&body("x@0", ONE), ONE).expect("no writes");
        match self
            .shard
            .query_after(&read.observe(self.now)[0].1, &self.decisions)
        {
            QueryReply::Observe(Ok(seen)) => {
                Some(read.outcome(vec![seen], Vec::new(), &Withheld::default()))
            }
            reply => {
                assert!(reply.is_locked(), "{reply:?}");
                None
            }
        }
    }
}

#[test]
fn waiters_follow_the_finalize_into_the_log() {
    let mut leader = Leader::after(&prepare(1, "x@0=a"));
    assert_eq!(leader.send("old", prepare(2, "x@0=b y@0=b")), "");
    assert_eq!(
        leader.send("young", prepare(3, "y@0=c")),
        "",
        "its key is free, but claimed"
    );
    assert_eq!(leader.send("commit", commit(4, "x@0=d")), "");
    assert_eq!(leader.await_key("read"), "");
    assert_eq!(leader.send("other", prepare(5, "z@0=e")), "other");
    let passed = leader.send("finalize", finalize(1, Decision::Commit));
    assert_eq!(passed, "read finalize commit old");
    assert_eq!(leader.apply(), "");
    assert_eq!(
        leader.shard.prepared_count(),
        2,
        "no command has met a lock"
    );
    assert_eq!(
        leader.send("abort", finalize(2, Decision::Abort)),
        "abort young"
    );
}

#[test]
fn finalize_counts_within_a_batch() {
    let mut leader = Leader::after(&prepare(1, "x@0=a"));
    assert_eq!(leader.send("waiter", prepare(2, "x@0=b")), "");
    let batch = Batch::new(&[commit(3, "z@0=c"), finalize(1, Decision::Commit)]);
    assert_eq!(leader.send("batch", Command::Batch(batch)), "batch waiter");
}

#[test]
fn readers_share_a_key() {
    let mut leader = Leader::after(&prepare(1, "x@0"));
    assert_eq!(leader.send("reader", prepare(2, "x@0?1")), "reader");
    assert_eq!(leader.await_key("read"), "read");
    assert_eq!(leader.send("writer", prepare(3, "x@0=a")), "");
    assert_eq!(leader.send("late", prepare(4, "x@0")), "");
}

#[test]
fn decision_of_the_holder_settles_a_check() {
    for (decision, passed) in [
        (Decision::Commit, "end !old new"),
        (Decision::Abort, "end old !new"),
    ] {
        let mut leader = Leader::after(&prepare(1, "x@0=a"));
        assert_eq!(leader.send("old", prepare(2, "x@0?1 x@0=b")), "");
        assert_eq!(leader.send("new", prepare(3, "x@0?2 x@0=c")), "");
        assert_eq!(leader.send("end", finalize(1, decision)), passed);
    }
}

#[test]
fn check_waits_for_a_proposed_commit() {
    let mut leader = Leader::after(&prepare(1, "z@0"));
    assert_eq!(leader.send("winner", commit(2, "x@0?1 x@0=a")), "winner");
    assert_eq!(leader.send("loser", commit(3, "x@0?1 x@0=b")), "");
    assert_eq!(leader.apply(), "!loser");
}

#[test]
fn only_a_prepare_waits_for_the_lock_queue() {
    let ticket = Ticket {
        since: NOW,
        attempt: AttemptId(1),
    };
    let mut waiter = Waiter::for_key(ticket, ShardId(0), key("x@0", ONE), LockMode::Shared);
    let mut leader = Leader::after(&waiter.commands(NOW)[0].1);
    assert_eq!(leader.send("prepare", prepare(2, "x@0=a")), "");
    assert_eq!(leader.send("commit", commit(3, "x@0=b")), "commit");
    let _ = leader.shard.apply(&waiter.leave(NOW)[0].1);
    assert_eq!(leader.apply(), "prepare");
}

#[test]
fn every_wait_ends() {
    let mut leader = Leader::after(&prepare(1, "x@0=a"));
    let impatient = GateRequest::Command(commit(2, "x@0=b"));
    assert_eq!(
        leader.push("impatient", impatient, Duration::ZERO),
        "!impatient"
    );
    let refused = (3..1_000).find(|n| !leader.send("many", prepare(*n, "x@0=c")).is_empty());
    assert_eq!(refused, Some(3 + 256), "the gate is full");
    leader.now = LogTime(NOW.after(WAIT).0 - 1);
    assert_eq!(leader.advance(), "");
    leader.now = NOW.after(WAIT);
    assert_eq!(leader.advance().matches("!many").count(), 256);
    assert!(!leader.gate.has_waiting());
}

/// I21. A value that is gone, or due already, is read only after the `Finalize`.
#[test]
fn early_read_equals_the_read_after_the_finalize() {
    let (x, ttl) = (|| key("x@0", ONE), |text: &str| text.parse().ok());
    let add = Mutation::Update {
        key: x(),
        update: Update::Add(2),
        ttl: None,
    };
    let writes = [
        (Mutation::put(x(), value("a"), None), true),
        (Mutation::put(x(), value("a"), ttl("9")), true),
        (add, true),
        (
            Mutation::SetTtl {
                key: x(),
                ttl: ttl("9"),
            },
            true,
        ),
        (Mutation::put(x(), value("a"), ttl("1")), false),
        (
            Mutation::SetTtl {
                key: x(),
                ttl: ttl("1"),
            },
            false,
        ),
        (Mutation::Delete { key: x() }, false),
    ];
    for (write, is_early) in writes {
        for decision in [Decision::Commit, Decision::Abort] {
            let part = TransactionOps {
                writes: vec![write.clone()],
                ..TransactionOps::default()
            };
            let mut leader = Leader::after(&prepare_part(1, part.into()));
            leader.now = LogTime(NOW.0 + 1_000);
            assert_eq!(
                (leader.await_key("read"), leader.read()),
                (String::new(), None)
            );
            assert_eq!(leader.send("end", finalize(1, decision)), "read end");
            let early = leader.read();
            assert_eq!(
                early.is_some(),
                is_early || decision == Decision::Abort,
                "{write:?}"
            );
            leader.apply();
            assert!(early.is_none() || early == leader.read(), "{write:?}");
        }
    }
}
