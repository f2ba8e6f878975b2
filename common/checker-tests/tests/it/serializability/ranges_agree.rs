//! The check of ranges agrees with the brute-force oracle on small random histories.

use std::collections::BTreeMap;

use fastrand::Rng;
use trandb_checker::Verdict;
use trandb_checker::history::{Interval, OperationId, Outcome, Value};
use trandb_checker::serializability::{
    Consistency, KeyRange, Options, RangeOp, Transaction, check_ranges,
};

use super::oracle::{Ordered, ranges_are_legal};

const KEYS: [&str; 4] = ["a", "a/1", "a/2", "b/1"];

fn random_op(rng: &mut Rng, unique: i64) -> RangeOp {
    let mut key = || Value::from(KEYS[rng.usize(..KEYS.len())]);
    let (key, other) = (key(), key());
    let range = if rng.bool() {
        KeyRange::Prefix(["", "a", "a/", "b/"][rng.usize(..4)].to_owned())
    } else {
        KeyRange::Between {
            start: rng.bool().then(|| key.clone()),
            end: rng.bool().then_some(other),
        }
    };
    match rng.u8(..12) {
        0 => RangeOp::Read { key, value: None },
        1 => RangeOp::DeleteRange { range },
        2 => RangeOp::Write {
            key,
            value: Value::Nil,
        },
        3..=6 => RangeOp::Write {
            key,
            value: unique.into(),
        },
        _ => RangeOp::ReadRange {
            range,
            entries: None,
        },
    }
}

/// Returns the history of a database that sometimes reads from an old state, or applies a
/// transaction that it reports as failed.
fn random_history(seed: u64) -> Vec<Transaction<RangeOp>> {
    let mut rng = Rng::with_seed(seed);
    let mut states = vec![Ordered::default()];
    let mut history = Vec::new();
    for step in 0..rng.u64(2..=6) {
        let values = (0..rng.i64(1..=3)).map(|op| 10 * step.cast_signed() + op);
        let called: Vec<_> = values.map(|value| random_op(&mut rng, value)).collect();
        let mut latest = states[states.len() - 1].clone();
        let mut visible = match rng.u8(..3) {
            0 => states[rng.usize(..states.len())].clone(),
            _ => latest.clone(),
        };
        let mut returned = called.clone();
        for op in &mut returned {
            latest.execute(op);
            visible.execute(op);
        }
        let (outcome, is_applied) = match rng.u8(..10) {
            0 => (Outcome::Failed, rng.u8(..4) == 0),
            1 | 2 => (Outcome::Unknown, rng.bool()),
            _ => (Outcome::Ok, true),
        };
        states.extend(is_applied.then_some(latest));
        // The last digit makes each tick unique.
        let moment = 100 + 10 * step;
        let call = 10 * (moment - rng.u64(1..16)) + step;
        let ret = match outcome {
            Outcome::Unknown => Interval::NEVER,
            _ => 10 * (moment + rng.u64(1..16)) + step,
        };
        history.push(Transaction {
            id: OperationId(0),
            process: 0,
            interval: Some(Interval { call, ret }),
            outcome,
            ops: if outcome == Outcome::Ok {
                returned
            } else {
                called
            },
        });
    }
    number(&mut history);
    history
}

/// Numbers the transactions by their calls, and gives each the first idle process.
fn number(history: &mut [Transaction<RangeOp>]) {
    history.sort_by_key(|one| one.interval.map(|interval| interval.call));
    let mut busy_until = [0; 6];
    for (id, one) in history.iter_mut().enumerate() {
        let Interval { call, ret } = one.interval.expect("times");
        let mut processes = (0..).zip(&mut busy_until);
        let (process, until) = processes.find(|(_, until)| **until < call).expect("idle");
        (one.id, one.process, *until) = (OperationId(id), process, ret);
    }
}

#[test]
fn verdicts_agree_with_the_oracle() {
    let seeds =
        std::env::var("TRANDB_SEEDS").map_or(4000, |count| count.parse().expect("a number"));
    let mut verdicts = BTreeMap::<String, u64>::new();
    for seed in 0..seeds {
        let history = random_history(seed);
        for consistency in [
            Consistency::Serializable,
            Consistency::StrongSessionSerializable,
            Consistency::StrictSerializable,
        ] {
            let verdict = check_ranges(&history, &Options::new(consistency)).expect("usable");
            let context = || format!("seed {seed}, {consistency:?}: {verdict:#?}\n{history:#?}");
            let is_legal = ranges_are_legal(&history, consistency);
            assert_eq!(verdict.is_ok(), is_legal, "{}", context());
            assert_eq!(verdict.is_illegal(), !is_legal, "{}", context());
            let Verdict::Illegal(evidence) = &verdict else {
                *verdicts.entry("legal".to_owned()).or_default() += 1;
                continue;
            };
            for one in evidence {
                let mut pairs = one.edges.iter().zip(one.edges.iter().cycle().skip(1));
                assert!(
                    pairs.all(|(edge, next)| edge.to == next.from),
                    "{}",
                    context()
                );
                *verdicts.entry(one.anomaly.clone()).or_default() += 1;
            }
        }
    }
    // Agreement means little unless both verdicts are frequent.
    assert!(verdicts["legal"] > seeds, "{verdicts:?}");
    assert!(verdicts["phantom"] > seeds / 20, "{verdicts:?}");
}
