//! Mirror: [followers](follower) keep copies of keys that are put, deleted and expire.
//!
//! A later write would hide a lost event, so the writer moves on to fresh keys in *generations*. A
//! finished generation is [compared](comparison) with the copies, and then deleted.

mod comparison;
mod follower;

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use futures_util::{
    FutureExt as _,
    future::{join, try_join},
};
use tokio::sync::mpsc;

use self::{comparison::Comparison, follower::Follower};
use super::{Checked, requester::Requester};
use crate::{Node, Write, history::Record};

/// The name of a key with growing values. Its events show that a watch is alive.
const MARKER: &str = "marker";

/// Keys of a generation that do not expire.
const KEYS: usize = 16;

/// Writes of a generation, unless the comparison is behind.
const WRITES: usize = 24;

/// Keys of a generation that expire. They are never deleted, so that their expiry has an event.
const EXPIRING_KEYS: usize = 3;

const TTL: Duration = Duration::from_secs(1);

/// Finished generations that await their comparison.
const WAITING_MAX: usize = 4;

/// A set of fresh keys.
struct Generation {
    number: u64,
    /// The latest write of each key, by its name.
    writes: BTreeMap<String, Record>,
}

impl Generation {
    fn lasting_names(&self) -> Vec<String> {
        let names = (0..KEYS).map(|key| format!("{}/k{key}", self.number));
        names.collect()
    }
}

pub(super) async fn run(mut requester: Requester<'_>) -> Checked {
    let mirrors = [Mutex::default(), Mutex::default()];
    let [steady, restless] = [0, 1].map(|number| Follower {
        nodes: requester.context.nodes,
        prefix: requester.key(""),
        mirror: &mirrors[number],
        is_restless: number == 1,
        rng: requester.rng.fork(),
    });
    let comparison = Comparison::new(requester.partner(), &mirrors);
    let (finished, receiver) = mpsc::channel(WAITING_MAX);
    let writer = write(&mut requester, finished).map(Ok);
    tokio::select! {
        biased;
        (never, _) = join(steady.run(), restless.run()) => match never {},
        checked = try_join(comparison.run(receiver), writer) => checked.map(|((), ())| ()),
    }
}

/// Writes generations until the load ends.
async fn write(requester: &mut Requester<'_>, finished: mpsc::Sender<Generation>) {
    let new = |number| Generation {
        number,
        writes: BTreeMap::new(),
    };
    let (mut generation, mut writes) = (new(0), 0);
    for value in 0.. {
        write_once(requester, &mut generation, value).await;
        writes += 1;
        if !requester.next_turn().await {
            break;
        }
        if writes >= WRITES
            && let Ok(place) = finished.try_reserve()
        {
            let next = new(generation.number + 1);
            place.send(std::mem::replace(&mut generation, next));
            writes = 0;
        }
    }
    requester.wait_for_end().await;
    finished.send(generation).await.ok();
}

async fn write_once(requester: &mut Requester<'_>, generation: &mut Generation, value: u64) {
    let choice = if value == 0 {
        9
    } else {
        requester.rng.u8(..10)
    };
    if choice == 0 && requester.context.nodes.iter().all(Node::can_expire) {
        let name = format!(
            "{}/e{}",
            generation.number,
            requester.rng.usize(..EXPIRING_KEYS)
        );
        let reply = requester.put_expiring(None, &name, value, TTL).await;
        generation.writes.insert(name, reply.record);
        return;
    }
    let mut names = generation.lasting_names();
    requester.rng.shuffle(&mut names);
    names.truncate(if choice < 7 { 1 } else { 3 });
    let writes = names.iter().cloned().enumerate().map(|(index, name)| {
        if index == 1 || choice == 1 || choice == 2 {
            Write::delete(name)
        } else {
            Write::put(name, value)
        }
    });
    let writes: Vec<_> = writes.collect();
    let record = requester.commit(None, &writes).await.record;
    for name in names {
        generation.writes.insert(name, record.clone());
    }
}
