//! Coordinators that wait as the engine's contention policy says: at gates, in lock queues, and after prechecks.
//!
//! A command of the lane `Gate` first arrives at its gate. Once it has passed, it waits in the shard's log until an
//! action applies it.

use std::{collections::VecDeque, mem, time::Duration};

use trandb_engine::{
    AttemptPlan, Call, Command, ContentionPolicy, Decisions, Forecast, Gate, GateRequest, Input,
    Lane, LogTime, Mechanisms, OptimisticRead, Precheck, Proposal, QueryReply, SendFailure,
    ShardId, Step, Transaction, TransactionOps, TransactionOutcome, ValidTransaction, Verdict,
    Withheld,
};

use super::{ATTEMPTS_EACH, Sender, SentCommand, TIMEOUT, World, attempt_of};

/// The policy of a coordinator.
#[derive(Debug, Clone, Hash)]
pub(super) struct Contention {
    policy: ContentionPolicy,
    /// Whether a precheck comes before the next attempt.
    prechecks: bool,
}

/// The gate of a shard, and the commands that have passed it.
#[derive(Debug, Clone, Default, Hash)]
pub(super) struct GatedLog {
    /// A read has no sender.
    gate: Gate<Option<(Sender, Call)>>,
    proposed: VecDeque<(Sender, Call, Command, Proposal)>,
}

impl GatedLog {
    pub(super) fn has_waiting(&self) -> bool {
        self.gate.has_waiting()
    }

    pub(super) fn has_proposal(&self) -> bool {
        !self.proposed.is_empty()
    }
}

pub(crate) fn request_for(command: Command) -> GateRequest {
    match Decisions::in_command(&command) {
        Some(decisions) => GateRequest::Decided(command, decisions),
        None => GateRequest::Command(command),
    }
}

/// What the shards of a cluster offer.
fn mechanisms(body: &ValidTransaction) -> Mechanisms {
    Mechanisms {
        gates: body.suits_gates(),
        precheck: Precheck::covers(body),
    }
}

impl World {
    /// Starts a coordinator under the contention policy, and returns the index of its client.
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
        self.gates.values().any(GatedLog::has_waiting)
    }

    /// Whether commands wait at gates although nothing is on its way that could release them (I20).
    pub(crate) fn is_deadlocked(&self) -> bool {
        self.has_waiting_command()
            && !self.gates.values().any(GatedLog::has_proposal)
            && self.sent.values().all(|sent| sent.is_delivered)
            && self.replies.is_empty()
    }

    /// Puts a running coordinator into the lock queues.
    pub(crate) fn enqueue(&mut self, client: usize) {
        let coordinator = self.clients[client].coordinator.as_ref().expect("it runs");
        for (shard, command) in coordinator
            .waiter(attempt_of(client, ATTEMPTS_EACH - 1))
            .commands(self.now)
        {
            let _ = self.apply(shard, &command);
        }
    }

    pub(super) fn plan_retry(&mut self, index: usize) {
        let client = &mut self.clients[index];
        let (Some(coordinator), Some(contention)) =
            (&mut client.coordinator, &mut client.contention)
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
        let client = &self.clients[index];
        client
            .contention
            .as_ref()
            .filter(|contention| contention.prechecks)?;
        let precheck = Precheck::new(&client.transaction.body, self.count)?;
        let observe = |(shard, query): (ShardId, _)| match self.shard(shard).query(&query) {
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

    /// The time that a command may wait at its gate, if its lane has one. A `Finalize` always passes the gate, which
    /// waits for it.
    pub(super) fn gate_wait(&self, sender: Sender, call: Call) -> Option<Duration> {
        let Sender::Client(client) = sender else {
            return None;
        };
        let client = &self.clients[client];
        let (coordinator, contention) = (client.coordinator.as_ref()?, client.contention.as_ref()?);
        match call.step {
            Step::Prepare | Step::Commit => Some(
                coordinator
                    .gate_wait(call.shard)
                    .min(contention.policy.gate_wait_max()?),
            ),
            Step::Finalize => Some(Duration::ZERO),
            _ => None,
        }
    }

    /// The command leaves the network, so it has no duplicate before it is applied.
    pub(super) fn arrive_at_gate(&mut self, sender: Sender, call: Call) {
        let sent = self.sent.remove(&(sender, call)).expect("was sent");
        let (gate, wait) = (
            &mut self.gates.entry(call.shard).or_default().gate,
            sent.gate_wait.expect("gated"),
        );
        gate.push(
            request_for(sent.command),
            wait,
            Some((sender, call)),
            self.now,
        );
    }

    pub(super) fn apply_proposed(&mut self, shard: ShardId) {
        let log = self.gates.get_mut(&shard).expect("a gate");
        let (sender, call, command, proposal) = log.proposed.pop_front().expect("a proposal");
        log.gate.finish(proposal);
        self.sent
            .insert((sender, call), SentCommand::direct(command));
        self.deliver(sender, call);
    }

    /// Carries out the verdicts that are due.
    pub(super) fn advance_gates(&mut self) {
        for shard in (0..self.count.get()).map(ShardId) {
            self.advance_gate(shard, self.now);
            self.check_early_reads(shard);
        }
    }

    pub(super) fn advance_gate(&mut self, id: ShardId, now: LogTime) {
        let Some(log) = self.gates.get_mut(&id) else {
            return;
        };
        let mut turned_away = Vec::new();
        for (place, verdict) in log.gate.advance(&self.shards[usize::from(id.0)], now) {
            let (sender, call) = place.expect("a command");
            match verdict {
                Verdict::Propose(command, proposal) => {
                    log.proposed.push_back((sender, call, command, proposal));
                }
                _ => turned_away.push((sender, call)),
            }
        }
        for (sender, call) in turned_away {
            if call.step == Step::Commit {
                self.oracle.observe_not_logged(call.attempt);
            }
            self.input(
                sender,
                &Input::Failed {
                    call,
                    failure: SendFailure::TurnedAway,
                },
            );
        }
    }

    /// Checks that each key that can be read with the gate's decisions has its value of the model (I21).
    fn check_early_reads(&self, id: ShardId) {
        let Some(log) = self
            .gates
            .get(&id)
            .filter(|log| log.has_waiting() || log.has_proposal())
        else {
            return;
        };
        let (mut gate, shard) = (log.gate.clone(), self.shard(id));
        gate.push(
            GateRequest::Read(self.keys_of(id).cloned().collect()),
            Duration::ZERO,
            None,
            self.now,
        );
        let Some((None, Verdict::Read(decisions))) =
            gate.advance(shard, self.now).into_iter().next()
        else {
            panic!("a read passes first");
        };
        for key in self.keys_of(id) {
            let operations = TransactionOps {
                reads: vec![key.clone()],
                ..TransactionOps::default()
            };
            let body = ValidTransaction::new(operations).expect("legal");
            let read = OptimisticRead::new(&body, self.count).expect("no writes");
            if let QueryReply::Observe(Ok(observation)) =
                shard.query_after(&read.observe(self.now)[0].1, &decisions)
            {
                let TransactionOutcome::Committed {
                    reads: Some(reads), ..
                } = read.outcome(vec![observation], Vec::new(), &Withheld::default())
                else {
                    panic!("an early read of {key} has failed");
                };
                self.contents.assert_has(key, reads[0].as_ref());
            }
        }
    }

    /// The leaders change: waiting commands are lost, and proposed ones may still be applied.
    pub(super) fn dissolve_gates(&mut self) {
        for (sender, call, command, _) in mem::take(&mut self.gates)
            .into_values()
            .flat_map(|log| log.proposed)
        {
            self.sent
                .insert((sender, call), SentCommand::direct(command));
        }
    }
}
