//! Coordinators that wait as the engine's contention policy says: at gates, in lock queues, and after prechecks.
//!
//! A command of the lane `Gate` first arrives at its gate. Once it has passed, it waits in the shard's log until an
//! event applies it.

use std::{collections::VecDeque, time::Duration};

use trandb_engine::{
    AttemptPlan, Call, Command, ContentionPolicy, Forecast, Gate, Input, Lane, Mechanisms,
    Precheck, Proposal, QueryReply, SendFailure, ShardId, Step, Transaction, ValidTransaction,
    Verdict,
};

use super::{Event, Machine, TIMEOUT, World};
use crate::transactions::gates::request_for;

/// The policy of a coordinator.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Contention {
    policy: ContentionPolicy,
    /// Whether a precheck comes before the next attempt.
    prechecks: bool,
}

/// The gate of a shard, and the commands that have passed it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct GatedLog {
    gate: Gate<(usize, Call)>,
    proposed: VecDeque<(usize, Call, Command, Proposal)>,
}

/// What the shards of a cluster offer.
fn mechanisms(body: &ValidTransaction) -> Mechanisms {
    Mechanisms {
        gates: body.suits_gates(),
        precheck: Precheck::covers(body),
        lock_queues: true,
    }
}

impl World {
    /// Starts a coordinator under the contention policy, and returns its index.
    pub(crate) fn start_under_policy(
        &mut self,
        mut transaction: Transaction,
        has_hot_keys: bool,
    ) -> usize {
        let forecast = Forecast {
            has_hot_keys,
            seems_outdated: false,
        };
        let (policy, plan) =
            ContentionPolicy::start(mechanisms(&transaction.body), forecast, TIMEOUT);
        if plan.lane == Lane::Gate && !transaction.retain_outcome {
            transaction.body = transaction.body.with_highest_home();
        }
        self.start_with(
            transaction,
            Some(Contention {
                policy,
                prechecks: false,
            }),
        )
    }

    /// Whether a command waits at a gate.
    pub(crate) fn has_waiting_command(&self) -> bool {
        self.gates.values().any(|log| log.gate.has_waiting())
    }

    pub(super) fn plan_retry(&mut self, index: usize) {
        let actor = &mut self.actors[index];
        let (Machine::Coordinator(coordinator), Some(contention)) =
            (&mut actor.machine, &mut actor.contention)
        else {
            return;
        };
        let AttemptPlan { precheck, lane, .. } =
            contention.policy.retry(mechanisms(coordinator.body()), 0);
        contention.prechecks = precheck;
        match lane {
            Lane::Direct => {}
            Lane::Gate => coordinator.choose_highest_home(),
            Lane::Queue => self.enqueue(index),
        }
    }

    /// The result of the precheck before a retry, if there is one and checks fail.
    pub(super) fn failed_precheck(&self, index: usize) -> Option<Input> {
        let actor = &self.actors[index];
        actor
            .contention
            .as_ref()
            .filter(|contention| contention.prechecks)?;
        let precheck = Precheck::new(&actor.transaction.as_ref()?.body, self.count)?;
        let observe =
            |(shard, query): (ShardId, _)| match self.shards[usize::from(shard.0)].query(&query) {
                QueryReply::Observe(observed) => observed.ok(),
                other => panic!("{other:?}"),
            };
        let observations: Option<Vec<_>> = precheck
            .observe(self.now)
            .into_iter()
            .map(observe)
            .collect();
        let failed = precheck.failed(&observations?);
        (!failed.is_empty()).then_some(Input::ChecksFailed(failed))
    }

    /// Sends a command to its gate if its lane says so. A `Finalize` always passes the gate, which waits for it.
    pub(super) fn choose_path(&mut self, index: usize, call: Call) {
        let actor = &self.actors[index];
        let (Machine::Coordinator(coordinator), Some(contention)) =
            (&actor.machine, &actor.contention)
        else {
            return;
        };
        let wait = match call.step {
            Step::Prepare | Step::Commit => contention
                .policy
                .gate_wait_max()
                .map(|most| coordinator.gate_wait(call.shard).min(most)),
            Step::Finalize => Some(Duration::ZERO),
            _ => None,
        };
        self.gate_waits
            .extend(wait.map(|wait| ((index, call), wait)));
    }

    /// The command leaves the network, so it has no duplicate before it is applied.
    pub(super) fn arrive_at_gate(&mut self, actor: usize, call: Call) {
        let wait = self.gate_waits.remove(&(actor, call)).expect("on its way");
        let request = request_for(self.sent.remove(&(actor, call)).expect("was sent"));
        self.gates
            .entry(call.shard)
            .or_default()
            .gate
            .push(request, wait, (actor, call), self.now);
    }

    pub(super) fn apply_proposed(&mut self, shard: ShardId) {
        let log = self.gates.get_mut(&shard).expect("a gate");
        let (actor, call, command, proposal) = log.proposed.pop_front().expect("a proposal");
        log.gate.finish(proposal);
        self.sent.insert((actor, call), command);
        self.run(Event::Deliver(actor, call));
    }

    /// Carries out the verdicts that are due.
    pub(crate) fn advance_gates(&mut self) {
        let mut turned_away = Vec::new();
        for (shard, log) in &mut self.gates {
            for ((actor, call), verdict) in log
                .gate
                .advance(&self.shards[usize::from(shard.0)], self.now)
            {
                match verdict {
                    Verdict::Propose(command, proposal) => {
                        log.proposed.push_back((actor, call, command, proposal));
                    }
                    _ => turned_away.push((actor, call)),
                }
            }
            self.pending
                .extend(log.proposed.front().map(|_| Event::Apply(*shard)));
        }
        for (actor, call) in turned_away {
            self.input(
                actor,
                Input::Failed {
                    call,
                    failure: SendFailure::TurnedAway,
                },
            );
        }
    }
}
