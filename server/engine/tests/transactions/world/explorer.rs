//! Every order of the actions of a world, and of the steps of a driver beside them.

use std::{collections::HashSet, hash::BuildHasher as _};

use foldhash::quality::FixedState;
use trandb_engine::ShardId;

use super::{Action, Sender, World, drivers::Driver};

/// The most clients of a run. A session's end starts one for each try of its deletion.
const CLIENTS_MAX: usize = 5;

#[derive(Debug, Clone, Copy)]
enum Step {
    World(Action),
    Driver(ShardId),
}

struct Explorer<F> {
    visit: F,
    visited: HashSet<u64>,
    /// The steps to the present state, which a violation prints.
    path: Vec<Step>,
}

impl<F> Drop for Explorer<F> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("after {:#?}", self.path);
        }
        println!("{} states", self.visited.len());
    }
}

/// Calls `visit` for each state. From each state resolvers alone must clean up, as after the death of all coordinators.
pub(crate) fn explore<D: Driver>(world: World, driver: &D, visit: impl FnMut(&World, &D)) {
    Explorer {
        visit,
        visited: HashSet::new(),
        path: Vec::new(),
    }
    .descend(world, driver);
}

impl<F> Explorer<F> {
    fn descend<D: Driver>(&mut self, mut world: World, driver: &D)
    where
        F: FnMut(&World, &D),
    {
        if world.clients.len() > CLIENTS_MAX
            || !self
                .visited
                .insert(FixedState::default().hash_one((&world, driver)))
        {
            return;
        }
        (self.visit)(&world, driver);
        for step in distinct_steps(&world, driver) {
            self.path.push(step);
            let (mut world, mut driver) = (world.clone(), driver.clone());
            match step {
                Step::World(action) => world.act(&action),
                Step::Driver(shard) => driver.step(&mut world, shard),
            }
            self.descend(world, &driver);
            self.path.pop();
        }
        driver.abandon(&mut world);
        world.assert_recovers();
    }
}

/// The possible next steps without equivalent orders.
///
/// A reply affects only its receiver, which can only send commands. Without timeouts and faults it is therefore
/// delivered at once, unless the receiver crashes.
fn distinct_steps(world: &World, driver: &impl Driver) -> Vec<Step> {
    let actions = world.actions();
    let may_be_lost = world.remaining.time_outs > 0 || world.remaining.faults > 0;
    let reply = actions
        .iter()
        .find(|action| matches!(action, Action::Reply(..)));
    if let Some(&reply @ Action::Reply(receiver, _)) = reply.filter(|_| !may_be_lost) {
        let is_crash = |action: &Action| matches!(action, Action::Crash(client) if receiver == Sender::Client(*client));
        return actions
            .into_iter()
            .filter(is_crash)
            .chain([reply])
            .map(Step::World)
            .collect();
    }
    actions
        .into_iter()
        .map(Step::World)
        .chain(driver.next_shards().into_iter().map(Step::Driver))
        .collect()
}
