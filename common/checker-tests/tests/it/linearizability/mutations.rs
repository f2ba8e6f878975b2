//! Mutates legal histories. Every mutant must be flagged or be legal according to the oracle.

use proptest::{
    strategy::{Strategy as _, ValueTree as _},
    test_runner::TestRunner,
};
use trandb_checker::{
    history::Value,
    linearizability::{
        Operation, Options, check, is_linearizable_by_trying_all,
        models::{RegisterAction, RegisterOp, Registers},
    },
};

use super::generate;

type History = Vec<Operation<RegisterOp>>;

type Mutate = fn(&History) -> Vec<History>;

const HISTORIES: usize = 2000;

const MODEL: Registers = Registers {
    initial: Value::Int(0),
};

/// Returns all histories with the results of two reads exchanged.
fn swapped_results(history: &History) -> Vec<History> {
    let reads: Vec<_> = (0..history.len())
        .filter(|place| matches!(history[*place].op.action, RegisterAction::Read(_)))
        .collect();
    let mut mutants = Vec::new();
    for (number, one) in reads.iter().enumerate() {
        for other in &reads[number + 1..] {
            if history[*one].op != history[*other].op {
                let mut mutant = history.clone();
                let op = mutant[*one].op.clone();
                mutant[*one].op = std::mem::replace(&mut mutant[*other].op, op);
                mutants.push(mutant);
            }
        }
    }
    mutants
}

/// Returns all histories with one write removed.
fn dropped_writes(history: &History) -> Vec<History> {
    let changes = |action: &RegisterAction| {
        matches!(
            action,
            RegisterAction::Write(_) | RegisterAction::Cas { .. }
        )
    };
    let places = (0..history.len()).filter(|place| changes(&history[*place].op.action));
    places
        .map(|place| {
            let mut mutant = history.clone();
            mutant.remove(place);
            mutant
        })
        .collect()
}

/// Returns all histories in which one operation returns before the next overlapping call.
fn moved_returns(history: &History) -> Vec<History> {
    let mut mutants = Vec::new();
    for (place, operation) in history.iter().enumerate().filter(|(_, o)| !o.unknown) {
        let overlapped = history
            .iter()
            .map(|other| other.interval.call)
            .filter(|call| operation.interval.call < *call && *call < operation.interval.ret);
        if let Some(call) = overlapped.min() {
            // Doubled ticks leave room before that call.
            let mut mutant = history.clone();
            for other in &mut mutant {
                other.interval.call *= 2;
                other.interval.ret = other.interval.ret.saturating_mul(2);
            }
            mutant[place].interval.ret = 2 * call - 1;
            mutants.push(mutant);
        }
    }
    mutants
}

#[test]
fn unflagged_mutants_are_legal() {
    let mut runner = TestRunner::deterministic();
    let histories: Vec<_> = (0..HISTORIES)
        .map(|_| {
            generate::legal_registers()
                .new_tree(&mut runner)
                .expect("a history")
                .current()
        })
        .collect();
    let kinds: [(&str, Mutate); 3] = [
        ("swapped results", swapped_results),
        ("a write dropped", dropped_writes),
        ("a return moved before a call", moved_returns),
    ];
    for (name, mutate) in kinds {
        let mutants: Vec<_> = histories.iter().flat_map(mutate).collect();
        let mut flagged = 0;
        for mutant in &mutants {
            let verdict = check(&MODEL, mutant, &Options::default());
            let legal = is_linearizable_by_trying_all(&MODEL, mutant);
            assert_eq!(verdict.is_ok(), legal, "{name}: {verdict:?} for {mutant:?}");
            flagged += usize::from(verdict.is_illegal());
        }
        println!(
            "{name}: {flagged} of {} flagged, all others are legal",
            mutants.len()
        );
        assert!(
            flagged * 20 > mutants.len(),
            "{name}: hardly any mutant is illegal"
        );
        assert!(flagged < mutants.len(), "{name}: no mutant is legal");
    }
}
