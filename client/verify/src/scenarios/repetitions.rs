//! Repetitions: a transaction claims a few jobs. It reads them, deletes them and counts the claim.
//! It is sent many times under its id, to any nodes: twice at once, and for minutes after all its
//! keys are gone.

use std::time::Duration;

use futures_util::future::join;

use super::{
    Checked,
    requester::{Reply, Requester},
};
use crate::{Condition, Error, Mutation, Results, Transaction, Write, history::Record};

const JOBS_MAX: usize = 3;

/// The least time for an operation. The store keeps each outcome for minutes.
const PERIOD_MIN: Duration = Duration::from_millis(25);

/// Claims that the task keeps repeating. Half of them are recent, and half stay until [`AGE_MAX`].
const KEPT_MAX: usize = 16;

const AGE_MAX: Duration = Duration::from_mins(5);

/// The time for which a store must remember an id. TranDB promises ten minutes.
const RETENTION: Duration = Duration::from_mins(9);

struct Claim {
    transaction: Transaction,
    /// The jobs with their values, sorted by name.
    jobs: Vec<(String, String)>,
    /// The write of the jobs.
    setup: Record,
    /// The first response that has committed it.
    first: Option<(Record, Results)>,
}

pub(super) async fn run(mut requester: Requester<'_>) -> Checked {
    requester.slow_down(PERIOD_MIN);
    let mut partner = requester.partner();
    let mut kept = Vec::<Claim>::new();
    for number in 0_u64.. {
        if kept.is_empty() || requester.rng.u8(..3) == 0 {
            kept.extend(begin(&mut requester, &mut partner, number).await?);
        }
        if let Some(index) = requester.rng.choice(0..kept.len()) {
            kept[index].repeat(&mut requester).await?;
        }
        if kept.len() > KEPT_MAX {
            let is_old = requester.context.clock.now().elapsed > kept[0].start() + AGE_MAX;
            kept.remove(if is_old { 0 } else { KEPT_MAX / 2 });
        }
        if !requester.next_trial().await {
            break;
        }
    }
    requester.wait_for_end().await;
    for claim in &mut kept {
        claim.repeat(&mut requester).await?;
    }
    Ok(())
}

/// Writes jobs, claims them, and deletes all keys. Returns the claim if it has committed.
async fn begin(
    requester: &mut Requester<'_>,
    partner: &mut Requester<'_>,
    number: u64,
) -> Checked<Option<Claim>> {
    let (range, counter) = (format!("{number}/job/"), format!("{number}/claims"));
    let jobs =
        (0..requester.rng.usize(1..=JOBS_MAX)).map(|n| (format!("{range}{n}"), n.to_string()));
    let jobs: Vec<_> = jobs.collect();
    let puts = jobs.iter().map(|(name, n)| Write::put(name.clone(), n));
    let mut names: Vec<_> = jobs.iter().map(|(name, _)| name.clone()).collect();
    names.push(counter.clone());

    let mut committed = None;
    if let Some((setup, ())) = requester.commit(None, &puts.collect::<Vec<_>>()).await.ok() {
        let transaction = Transaction {
            // Not from the seed: the store remembers the ids of an earlier run.
            id: Some(fastrand::u64(..)),
            conditions: vec![Condition::Exists(counter.clone(), false)],
            range_reads: vec![range.clone()],
            mutations: vec![Mutation::Add(counter, 1), Mutation::DeleteRange(range)],
        };
        let copies = (transaction.clone(), transaction.clone());
        let mut claim = Claim {
            transaction,
            jobs,
            setup,
            first: None,
        };
        let (first, second) = if requester.rng.bool() {
            join(requester.transact(copies.0), partner.transact(copies.1)).await
        } else {
            let first = requester.transact(copies.0).await;
            (first, partner.transact(copies.1).await)
        };
        claim.judge(requester, first)?;
        claim.judge(requester, second)?;
        committed = claim.first.is_some().then_some(claim);
    }
    requester.discard(&names).await;
    Ok(committed)
}

impl Claim {
    fn start(&self) -> Duration {
        self.setup.call.elapsed
    }

    async fn repeat(&mut self, requester: &mut Requester<'_>) -> Checked {
        // After the retention a copy may run again, and would leave a key behind.
        if requester.context.clock.now().elapsed > self.start() + RETENTION {
            return Ok(());
        }
        let reply = requester.transact(self.transaction.clone()).await;
        if reply.result.is_ok() {
            requester.mark_exercised();
        }
        self.judge(requester, reply)
    }

    fn judge(&mut self, requester: &Requester<'_>, reply: Reply<Results>) -> Checked {
        let Reply { record, result } = reply;
        let (name, sentence) = match (result, &self.first) {
            _ if record.ret.elapsed > self.start() + RETENTION => return Ok(()),
            (Err(Error::Conflict), _) => (
                "changed-outcome",
                "a transaction has failed on a condition that only its own commit makes false",
            ),
            (Ok(results), Some((_, first))) if !results.is_omitted && !first.is_omitted => {
                if results == *first {
                    return Ok(());
                }
                (
                    "changed-results",
                    "a transaction has returned other results under the same id",
                )
            }
            (Ok(results), _) if results.is_omitted => {
                self.first.get_or_insert((record, results));
                return Ok(());
            }
            (Ok(results), _) if self.is_right(&results) => {
                self.first = Some((record, results));
                return Ok(());
            }
            (Ok(_), _) => (
                "wrong-results",
                "the results of a transaction are not those of its only run",
            ),
            (Err(_), _) => return Ok(()),
        };
        let first = self.first.as_ref().map(|(first, _)| first);
        let steps = [&self.setup].into_iter().chain(first).chain([&record]);
        Err(requester.anomaly(name, sentence.to_owned(), &steps.collect::<Vec<_>>()))
    }

    fn is_right(&self, results: &Results) -> bool {
        matches!(&results.pages[..], [page] if page.entries == self.jobs)
            && results.sums == [1]
            && results.deleted == [self.jobs.len() as u64]
    }
}
