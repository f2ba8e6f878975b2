//! Small sets of conflicting transactions, for `crash` and `model`.

use std::num::NonZeroU16;

use trandb_common::{
    KeyRange, Version,
    limits::OUTCOME_BYTES_MAX,
    predicate::{
        KeyCondition, Predicates, RangeCheck, RangeDelete, RangeRead, RangeTest, ValueTest,
    },
};
use trandb_engine::{Check, Mutation, Transaction, TransactionOps, Update, ValidTransaction};

use super::{
    keys::{key, value},
    world::{EPOCH, Limits, World, transaction},
};

/// Parses a body: `x@0?1` checks for version 1, `x@0?` for absence, `x@0` reads, `x@0=v` puts,
/// `x@0!` deletes, `x@0+2` adds, `x@0>1` checks for at least 1.
///
/// `x*` reads the range with the prefix `x`, `x*+9` its first 9 keys, and `x*-9` its last 9 keys. `x*?` checks that it
/// is empty, `x*?2` that it has at most 2 keys, and `x*!` deletes it.
pub(crate) fn body(text: &str, shards: NonZeroU16) -> ValidTransaction {
    let mut operations = TransactionOps::default();
    let mut predicates = Predicates::default();
    for word in text.split_whitespace() {
        if let Some((name, text)) = word.split_once('=') {
            operations.writes.push(Mutation::Put {
                key: key(name, shards),
                value: value(text),
            });
        } else if let Some((prefix, operation)) = word.split_once('*') {
            add_range(&mut predicates, &operations, prefix, operation);
        } else if let Some((name, amount)) = word.split_once('+') {
            let update = Update::Add(amount.parse().expect("a number"));
            operations.writes.push(Mutation::Update {
                key: key(name, shards),
                update,
                ttl: None,
            });
        } else if let Some((name, least)) = word.split_once('>') {
            let test = ValueTest::Between(least.parse().expect("a number"), i64::MAX);
            let at = next_check(&predicates, &operations);
            predicates
                .conditions
                .push(KeyCondition::new(at, key(name, shards), test));
        } else if let Some((name, counter)) = word.split_once('?') {
            let version = (!counter.is_empty()).then(|| Version {
                epoch: EPOCH,
                counter: counter.parse().expect("a number"),
            });
            operations.checks.push(Check {
                key: key(name, shards),
                version,
            });
        } else if let Some(name) = word.strip_suffix('!') {
            operations.writes.push(Mutation::Delete {
                key: key(name, shards),
            });
        } else {
            operations.reads.push(key(word, shards));
        }
    }
    ValidTransaction::with_predicates(operations, predicates).expect("legal")
}

/// The index of the next check in the request.
fn next_check(predicates: &Predicates, operations: &TransactionOps) -> usize {
    operations.checks.len() + predicates.conditions.len() + predicates.range_checks.len()
}

fn add_range(
    predicates: &mut Predicates,
    operations: &TransactionOps,
    prefix: &str,
    operation: &str,
) {
    let range = KeyRange::prefix(prefix);
    if operation == "!" {
        let at = operations.writes.len() + predicates.range_deletes.len();
        predicates.range_deletes.push(RangeDelete::new(at, range));
    } else if let Some(most) = operation.strip_prefix('?') {
        let test = most
            .parse()
            .map_or(RangeTest::Version(None), RangeTest::CountAtMost);
        let at = next_check(predicates, operations);
        predicates
            .range_checks
            .push(RangeCheck::new(at, range, test));
    } else {
        let limit = operation
            .get(1..)
            .map(|limit| limit.parse().expect("a number"));
        let at = operations.reads.len() + predicates.range_reads.len();
        predicates
            .range_reads
            .push(RangeRead::new(at, range, limit, operation.starts_with('-')));
    }
}

impl World {
    /// A transaction with an unused id and retained results.
    pub(crate) fn parse(&self, text: &str) -> Transaction {
        transaction(
            self.clients.len() as u128,
            body(text, self.count).retaining_results(),
        )
    }
}

/// The beginning of a run.
#[derive(Debug, Clone)]
pub(crate) struct Case {
    pub(crate) shards: NonZeroU16,
    /// The writes before the run. Versions start at 1 in each shard.
    initial: Vec<Mutation>,
    pub(crate) clients: Vec<Transaction>,
    /// Plain writes during the run.
    puts: Vec<Mutation>,
    /// The memory for outcomes of each shard, in bytes.
    pub(crate) outcome_budget: u64,
    /// Whether the clients follow the contention policy, and begin at the gates.
    pub(crate) has_gates: bool,
}

impl Case {
    /// Starts all clients.
    pub(crate) fn start(&self, limits: Limits) -> World {
        let mut world = World::with_outcome_budget(self.shards.get(), self.outcome_budget);
        assert!(self.initial.iter().all(|put| world.write(put)));
        for client in self.clients.iter().cloned() {
            if self.has_gates {
                world.start_under_policy(client, true);
            } else {
                world.start(client);
            }
        }
        (world.pending_writes, world.remaining) = (self.puts.clone(), limits);
        world
    }
}

/// Creates clients with these bodies. `initial` and `puts` contain words like `x@0=v`. The prefix
/// `#n` sets the transaction's id, so that two clients can share one.
pub(crate) fn case(shards: u16, initial: &str, bodies: &[&str], puts: &str) -> Case {
    let shards = NonZeroU16::new(shards).expect("not 0");
    let pairs = |text: &str| {
        let words = text.split_whitespace();
        words
            .map(|word| {
                let (name, text) = word.split_once('=').expect("key=value");
                Mutation::put(key(name, shards), value(text), None)
            })
            .collect()
    };
    let client = |(index, text): (usize, &&str)| -> Transaction {
        match text.strip_prefix('#').and_then(|text| text.split_once(' ')) {
            Some((id, text)) => transaction(id.parse().expect("a number"), body(text, shards)),
            None => transaction(index as u128 + 100, body(text, shards)),
        }
    };
    let clients = bodies.iter().enumerate().map(client).collect();
    Case {
        shards,
        initial: pairs(initial),
        clients,
        puts: pairs(puts),
        outcome_budget: OUTCOME_BYTES_MAX,
        has_gates: false,
    }
}

/// Sets that cover every kind of conflict in the protocol.
pub(crate) fn all() -> Vec<(&'static str, Case)> {
    let mut all = vec![
        (
            "one shard",
            case(2, "x@0=0", &["x@0?1 x@0 x@0=a", "x@0 x@0=b"], ""),
        ),
        (
            "two writers of two shards",
            case(
                2,
                "x@0=0 y@1=0",
                &["x@0 y@1 x@0=a y@1=a", "x@0 y@1 y@1=b x@0=b"],
                "",
            ),
        ),
        (
            "two transfers with checks",
            case(
                2,
                "x@0=0 y@1=0",
                &["x@0?1 y@1?1 x@0=a y@1=a", "y@1?1 x@0?1 y@1=b x@0=b"],
                "",
            ),
        ),
        (
            "write skew",
            case(2, "x@0=0 y@1=0", &["y@1?1 x@0=a", "x@0?1 y@1=b"], ""),
        ),
        (
            "a reader, a writer and a plain write",
            case(2, "x@0=0 y@1=0", &["x@0=a y@1=a", "x@0 y@1"], "y@1=p"),
        ),
        (
            "a check and a plain write",
            case(2, "x@0=0 y@1=0", &["x@0=a y@1?1"], "y@1=p"),
        ),
        (
            "sent twice under one id",
            case(2, "", &["#7 x@0=a y@1=a", "#7 x@0=a y@1=a"], ""),
        ),
        (
            "one id, two bodies",
            case(2, "", &["#7 x@0=a y@1=a", "#7 x@0=b y@1=b"], ""),
        ),
        (
            "sent twice, with a check that fails until a plain write",
            case(2, "y@1=0", &["#7 x@0=a y@1?2", "#7 x@0=a y@1?2"], "y@1=p"),
        ),
        (
            "one id, two bodies, one shard",
            case(2, "", &["#7 x@0=a", "#7 x@0=b"], ""),
        ),
        (
            "one shard and two shards",
            case(2, "", &["x@0=a y@1=a", "y@1=b"], ""),
        ),
        (
            "deletes and creates",
            case(
                2,
                "x@0=0 y@1=0",
                &["x@0! y@1!", "x@0? y@1? x@0=b y@1=b"],
                "",
            ),
        ),
        (
            "three shards, a ring",
            case(
                3,
                "x@0=0 y@1=0 z@2=0",
                &["x@0=a y@1=a z@2", "y@1=b z@2=b x@0", "z@2=c x@0=c y@1"],
                "",
            ),
        ),
    ];
    let mut generated_ids = case(2, "x@0=0", &["x@0 x@0=a y@1=a", "x@0 x@0=b"], "");
    for client in &mut generated_ids.clients {
        client.retain_outcome = false;
    }
    all.push(("generated ids", generated_ids));
    all
}
