//! Shrinking of scenarios with proptest. [`strategy`] draws scenarios from seeds, and
//! [`ScenarioTree`] makes a failing one smaller.
//!
//! Steps are data: removing one leaves the calls of all others unchanged. Only the shard faults are
//! drawn during the run.

use proptest::{
    strategy::{NewTree, Strategy, ValueTree},
    test_runner::{Config, TestCaseError, TestError, TestRunner},
};
use trandb_engine::Limit;

use super::{Scenario, Setup};
use crate::{
    faults::shards::ShardFaults,
    programs::Feature,
    seed::Seed,
    workloads::{Call, Condition, Delivery, Workload},
};

/// Maximum number of runs for shrinking one scenario.
const SHRINK_RUNS_MAX: u32 = 4_000;

/// Strategy that generates scenarios of a workload.
pub fn strategy(workload: &'static Workload) -> impl Strategy<Value = Scenario> {
    ScenarioStrategy(workload)
}

#[derive(Debug)]
struct ScenarioStrategy(&'static Workload);

impl Strategy for ScenarioStrategy {
    type Tree = ScenarioTree;
    type Value = Scenario;

    fn new_tree(&self, runner: &mut TestRunner) -> NewTree<Self> {
        let seed = Seed(draw_u64(runner)).nth(1);
        Ok(ScenarioTree::new(Scenario::for_workload(self.0, seed)))
    }
}

fn draw_u64(runner: &mut TestRunner) -> u64 {
    let seeds = proptest::num::u64::ANY.new_tree(runner);
    seeds.map_or(0, |seed| seed.current())
}

/// Removes parts of a scenario for as long as it `fails`, and returns the smallest one found.
pub fn shrink(scenario: &Scenario, fails: impl Fn(&Scenario) -> bool) -> Scenario {
    let mut runner = TestRunner::new(Config {
        failure_persistence: None,
        max_shrink_iters: SHRINK_RUNS_MAX,
        ..Config::default()
    });
    let result = runner.run_one(ScenarioTree::new(scenario.clone()), |candidate| {
        if fails(&candidate) {
            Err(TestCaseError::fail("it fails"))
        } else {
            Ok(())
        }
    });
    match result {
        Err(TestError::Fail(_, smallest)) => smallest,
        _ => scenario.clone(),
    }
}

/// Shrinking state of a scenario.
#[derive(Debug)]
pub struct ScenarioTree {
    /// Smallest failing scenario so far.
    best: Scenario,
    /// `best` with one more edit.
    candidate: Scenario,
    /// Remaining edits of this round.
    edits: std::vec::IntoIter<Edit>,
    /// Whether this round has made the scenario smaller.
    progress: bool,
}

/// A way to make a scenario smaller. Large reductions come first.
#[derive(Debug, Clone, Copy)]
enum Edit {
    ClusterPlan(super::cluster_plan::PlanEdit),
    /// Turns a feature of the program off.
    Feature(Feature),
    /// Removes this many calls from the end of the program.
    Calls(usize),
    /// Gives one limit its default, or all of them.
    Limit(Option<Limit>),
    Copies,
    Client(usize),
    AllNetworkFaults,
    ShardFaults,
    Setup,
    OneShard,
    OneKey,
    LockContention(usize),
    /// Removes the data directory, and with it all restarts.
    AllRestarts,
    LastRestart,
    Steps {
        client: usize,
        from: usize,
        count: usize,
    },
    Delivery {
        client: usize,
        step: usize,
    },
    NetworkFault {
        client: usize,
        step: usize,
    },
    ThinkTime {
        client: usize,
        step: usize,
    },
    Condition {
        client: usize,
        step: usize,
    },
    Size {
        client: usize,
        step: usize,
    },
    /// Removes a read or write from a transaction.
    TransactionPart {
        client: usize,
        step: usize,
        part: usize,
    },
    WriteIds(usize),
    Timeout(usize),
}

impl ScenarioTree {
    /// Starts from a failing scenario.
    pub fn new(scenario: Scenario) -> Self {
        Self {
            candidate: scenario.clone(),
            edits: edits(&scenario).into_iter(),
            best: scenario,
            progress: false,
        }
    }

    /// Advances to the next candidate. Returns `false` and restores the best scenario if there is
    /// none.
    fn advance(&mut self) -> bool {
        loop {
            for edit in self.edits.by_ref() {
                if let Some(smaller) = apply(&self.best, edit) {
                    self.candidate = smaller;
                    return true;
                }
            }
            if !self.progress {
                self.candidate = self.best.clone();
                return false;
            }
            self.progress = false;
            self.edits = edits(&self.best).into_iter();
        }
    }
}

impl ValueTree for ScenarioTree {
    type Value = Scenario;

    fn current(&self) -> Scenario {
        self.candidate.clone()
    }

    /// Called when the candidate failed.
    fn simplify(&mut self) -> bool {
        self.progress |= self.best != self.candidate;
        self.best = self.candidate.clone();
        self.advance()
    }

    /// Called when the candidate passed.
    fn complicate(&mut self) -> bool {
        self.advance()
    }
}

fn edits(scenario: &Scenario) -> Vec<Edit> {
    let clients = &scenario.schedule.clients;
    let mut edits = Vec::new();
    if let Some(plan) = &scenario.cluster_plan {
        edits.extend(plan.edits().into_iter().map(Edit::ClusterPlan));
    }
    edits.extend([Edit::Copies, Edit::Limit(None)]);
    edits.extend(scenario.limits.0.keys().copied().map(Some).map(Edit::Limit));
    if let Some(program) = &scenario.program {
        edits.extend([64, 32, 16, 8, 4, 2, 1].map(Edit::Calls));
        edits.extend(program.features.iter().copied().map(Edit::Feature));
    }
    // Removing from the end keeps earlier positions valid.
    edits.extend((0..clients.len()).rev().map(Edit::Client));
    edits.extend([
        Edit::AllNetworkFaults,
        Edit::ShardFaults,
        Edit::AllRestarts,
        Edit::LastRestart,
        Edit::Setup,
        Edit::OneShard,
        Edit::OneKey,
    ]);
    edits.extend(
        (0..scenario.lock_contention.len())
            .rev()
            .map(Edit::LockContention),
    );
    for (client, plan) in clients.iter().enumerate() {
        let mut count = plan.steps.len().div_ceil(2);
        loop {
            let chunks = (0..plan.steps.len()).step_by(count.max(1)).rev();
            edits.extend(chunks.map(|from| Edit::Steps {
                client,
                from,
                count,
            }));
            if count <= 1 {
                break;
            }
            count = count.div_ceil(2);
        }
        for step in (0..plan.steps.len()).rev() {
            edits.extend([
                Edit::Delivery { client, step },
                Edit::NetworkFault { client, step },
                Edit::ThinkTime { client, step },
                Edit::Condition { client, step },
                Edit::Size { client, step },
            ]);
            if let Call::Transaction(transaction) = &plan.steps[step].call {
                let parts = (0..transaction.part_count()).rev();
                edits.extend(parts.map(|part| Edit::TransactionPart { client, step, part }));
            }
        }
        edits.extend([Edit::WriteIds(client), Edit::Timeout(client)]);
    }
    edits
}

/// Returns `None` if the edit changes nothing.
fn apply(scenario: &Scenario, edit: Edit) -> Option<Scenario> {
    let mut smaller = scenario.clone();
    let clients = &mut smaller.schedule.clients;
    match edit {
        Edit::ClusterPlan(edit) => {
            smaller.cluster_plan = smaller.cluster_plan.map(|plan| plan.without(edit));
        }
        Edit::Feature(feature) => {
            smaller.program.as_mut()?.features.remove(&feature);
        }
        Edit::Calls(count) => {
            let calls = &mut smaller.program.as_mut()?.calls;
            *calls = calls.checked_sub(count)?;
        }
        Edit::Limit(limit) => smaller
            .limits
            .0
            .retain(|it, _| limit.is_some_and(|limit| limit != *it)),
        Edit::Copies => smaller.has_copies = false,
        Edit::Client(client) => {
            if client >= clients.len() || clients.len() == 1 {
                return None;
            }
            clients.remove(client);
        }
        Edit::AllNetworkFaults => {
            for step in clients.iter_mut().flat_map(|client| &mut client.steps) {
                step.delivery.fault = None;
            }
        }
        Edit::ShardFaults => smaller.shard_faults = ShardFaults::default(),
        Edit::Setup => smaller.setup = Setup::unlimited(smaller.setup.shards, smaller.setup.epoch),
        Edit::AllRestarts => smaller.restarts = None,
        Edit::LastRestart => {
            smaller.restarts.as_mut()?.times.pop();
        }
        Edit::OneShard => smaller.setup.shards = 1,
        Edit::OneKey => {
            let first = smaller.schedule.keys().into_iter().next()?;
            let steps = smaller.schedule.clients.iter_mut();
            for step in steps.flat_map(|client| &mut client.steps) {
                step.call.redirect_to(&first);
            }
        }
        Edit::LockContention(number) => {
            if number >= smaller.lock_contention.len() {
                return None;
            }
            smaller.lock_contention.remove(number);
        }
        Edit::Steps {
            client,
            from,
            count,
        } => {
            let steps = &mut clients.get_mut(client)?.steps;
            let end = (from + count).min(steps.len());
            steps.drain(from.min(end)..end);
        }
        Edit::Timeout(client) => clients.get_mut(client)?.timeout_ms = 10_000,
        Edit::WriteIds(client) => clients.get_mut(client)?.writes_with_ids = false,
        Edit::TransactionPart { client, step, part } => {
            let step = clients.get_mut(client)?.steps.get_mut(step)?;
            let Call::Transaction(transaction) = &mut step.call else {
                return None;
            };
            *transaction = transaction.without_part(part)?;
        }
        Edit::Delivery { client, step }
        | Edit::NetworkFault { client, step }
        | Edit::ThinkTime { client, step }
        | Edit::Condition { client, step }
        | Edit::Size { client, step } => {
            let step = clients.get_mut(client)?.steps.get_mut(step)?;
            match edit {
                Edit::Delivery { .. } => step.delivery = Delivery::default(),
                Edit::NetworkFault { .. } => step.delivery.fault = None,
                Edit::ThinkTime { .. } => step.think_ms = 0,
                Edit::Size { .. } => {
                    for content in step.call.contents_mut() {
                        content.shrink();
                    }
                }
                _ => {
                    if let Call::Put { condition, .. } | Call::Delete { condition, .. } =
                        &mut step.call
                    {
                        *condition = Condition::None;
                    }
                }
            }
        }
    }
    (smaller != *scenario).then_some(smaller)
}
