//! The gates and prechecks of a simulation.
//!
//! A coordinator's command first arrives at its gate. Once it has passed, it waits in the shard's log until an
//! action applies it. Time stands still, so only an action ends a wait.

use std::{collections::VecDeque, mem, num::NonZeroU16, time::Duration};

use trandb_engine::{
    Call, Command, Coordinator, Gate, GateRequest, Input, LogTime, OptimisticRead, Precheck,
    Proposal, Query, QueryReply, SendFailure, ShardId, Step, TransactionOps, TransactionOutcome,
    ValidTransaction, Verdict,
};

use super::{Action, Config, NOW, Phase, Sender, SentCommand, Simulation, TIMEOUT};
use crate::transactions::{
    gates::request_for,
    keys::name,
    oracle::{Invariant, client_of},
};

/// The gate of a shard, and the commands that have passed it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct GatedLog {
    /// A read has no sender.
    gate: Gate<Option<(Sender, Call)>>,
    proposed: VecDeque<(Sender, Call, Command, Proposal)>,
}

impl Simulation {
    /// Whether commands wait at gates although nothing is on its way that could release them (I20).
    pub(crate) fn is_deadlocked(&self) -> bool {
        self.has_waiting_command()
            && self.gates.iter().all(|log| log.proposed.is_empty())
            && self.sent.values().all(|sent| sent.delivered)
            && self.replies.is_empty()
    }

    pub(crate) fn has_waiting_command(&self) -> bool {
        self.gates.iter().any(|log| log.gate.has_waiting())
    }

    pub(super) fn gate_actions(&self) -> Vec<Action> {
        let mut actions = Vec::new();
        for (shard, log) in (0..).map(ShardId).zip(&self.gates) {
            if !log.proposed.is_empty() {
                actions.push(Action::Apply(shard));
            }
            if log.gate.has_waiting() && self.remaining.time_outs > 0 {
                actions.push(Action::EndWaits(shard));
            }
        }
        let is_outdated = |client: &usize| self.failed_precheck(*client).is_some();
        let clients = (0..self.clients.len()).filter(|_| !self.gates.is_empty());
        actions.extend(clients.filter(is_outdated).map(Action::Precheck));
        actions
    }

    pub(super) fn is_gated(&self, sender: Sender, call: Call) -> bool {
        !self.gates.is_empty()
            && matches!(sender, Sender::Client(_))
            && matches!(call.step, Step::Prepare | Step::Commit | Step::Finalize)
    }

    /// The command leaves the network, so it has no duplicate before it is applied.
    pub(super) fn arrive(&mut self, config: &Config, sender: Sender, call: Call) {
        let sent = self.sent.remove(&(sender, call)).expect("was sent");
        let transaction = config.clients[client_of(call.attempt)].clone();
        let coordinator =
            Coordinator::paused(transaction, config.shards, call.attempt, TIMEOUT, NOW);
        let (request, wait) = (request_for(sent.command), coordinator.gate_wait(call.shard));
        let gate = &mut self.gates[usize::from(call.shard.0)].gate;
        gate.push(request, wait, Some((sender, call)), NOW);
    }

    pub(super) fn apply_proposed(&mut self, config: &Config, shard: ShardId) {
        let log = &mut self.gates[usize::from(shard.0)];
        let (sender, call, command, proposal) = log.proposed.pop_front().expect("a proposal");
        log.gate.finish(proposal);
        let delivered = false;
        self.sent
            .insert((sender, call), SentCommand { command, delivered });
        self.deliver(config, sender, call);
    }

    pub(super) fn end_waits(&mut self, config: &Config, shard: ShardId) {
        self.remaining.time_outs -= 1;
        self.advance_gate(config, shard, NOW.after(TIMEOUT));
    }

    pub(super) fn advance_gates(&mut self, config: &Config) {
        for shard in (0..).map(ShardId).take(self.gates.len()) {
            self.advance_gate(config, shard, NOW);
            self.check_early_reads(config, shard);
        }
    }

    fn advance_gate(&mut self, config: &Config, shard: ShardId, now: LogTime) {
        let index = usize::from(shard.0);
        for (place, verdict) in self.gates[index].gate.advance(&self.shards[index], now) {
            let (sender, call) = place.expect("a command");
            if let Verdict::Propose(command, proposal) = verdict {
                let proposed = &mut self.gates[index].proposed;
                proposed.push_back((sender, call, command, proposal));
            } else {
                if call.step == Step::Commit {
                    self.oracle.observe_turned_away(call.attempt);
                }
                let failure = SendFailure::TurnedAway;
                self.input(config, sender, &Input::Failed { call, failure });
            }
        }
    }

    /// Checks that each key that can be read with the gate's decisions has its value of the serial execution (I21).
    fn check_early_reads(&mut self, config: &Config, shard: ShardId) {
        let index = usize::from(shard.0);
        let (mut gate, state) = (self.gates[index].gate.clone(), &self.shards[index]);
        gate.push(
            GateRequest::Read(config.keys[index].clone()),
            Duration::ZERO,
            None,
            NOW,
        );
        let Some((None, Verdict::Read(decisions))) = gate.advance(state, NOW).into_iter().next()
        else {
            panic!("a read passes first");
        };
        for key in &config.keys[index] {
            let operations = TransactionOps {
                reads: vec![key.clone()],
                ..TransactionOps::default()
            };
            let body = ValidTransaction::new(operations).expect("legal");
            let read = OptimisticRead::new(&body, config.shards).expect("no writes");
            let reply = state.query_after(&read.observe(NOW)[0].1, &decisions);
            let QueryReply::Observe(Ok(observation)) = reply else {
                continue;
            };
            let outcome = read.outcome(vec![observation], Vec::new());
            let expected = Some(vec![self.oracle.value(key)]);
            if !matches!(&outcome, TransactionOutcome::Committed { reads, .. } if *reads == expected)
            {
                let wrong = format!("an early read of {} finds {outcome:?}", name(key));
                self.oracle.report(Invariant::LocksHold, wrong);
            }
        }
    }

    /// The result of a precheck of a client between two attempts, if checks fail.
    fn failed_precheck(&self, client: usize) -> Option<Input> {
        let Phase::Running(coordinator) = &self.clients[client].phase else {
            return None;
        };
        let count = NonZeroU16::new(self.shards.len().try_into().ok()?)?;
        let precheck = self.clients[client]
            .pausing
            .then(|| Precheck::new(coordinator.body(), count))??;
        let observe = |(shard, query): (ShardId, Query)| match self.shards[usize::from(shard.0)]
            .query(&query)
        {
            QueryReply::Observe(observed) => observed.ok(),
            other => panic!("{other:?}"),
        };
        let observations: Option<Vec<_>> = precheck.observe(NOW).into_iter().map(observe).collect();
        let failed = precheck.failed(&observations?);
        (!failed.is_empty()).then_some(Input::ChecksFailed(failed))
    }

    pub(super) fn precheck(&mut self, config: &Config, client: usize) {
        let input = self.failed_precheck(client).expect("checks fail");
        self.clients[client].pausing = false;
        self.input(config, Sender::Client(client), &input);
    }

    /// The leaders change: waiting commands are lost, and proposed ones may still be applied.
    pub(super) fn dissolve_gates(&mut self) {
        for (sender, call, command, _) in mem::take(&mut self.gates)
            .into_iter()
            .flat_map(|log| log.proposed)
        {
            let delivered = false;
            self.sent
                .insert((sender, call), SentCommand { command, delivered });
        }
    }
}
