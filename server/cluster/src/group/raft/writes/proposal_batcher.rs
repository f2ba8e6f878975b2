//! Hands proposals to Raft in batches, one batch at a time.
//!
//! Messages, syncs and openraft's bookkeeping cost about the same for one entry as for dozens. So proposals
//! wait while a batch is in flight, and then form the next one. That adds no round trip: a follower gets its
//! next entries only after it has acknowledged the previous ones.
//!
//! A batch whose commands all [may linger](crate::group::StateMachine::may_linger) waits for another one, unless it is
//! [urgent](super::urgency).

use std::{iter, sync::Arc, time::Duration};

use futures_util::StreamExt as _;
use openraft::{base::BoxStream, errors::Fatal, raft::WriteResult};
use tokio::{
    sync::{mpsc, oneshot},
    task::yield_now,
    time::{sleep, timeout},
};
use trandb_database::task;
use trandb_engine::Limit;

use super::urgency::Urgency;
use crate::group::raft::{
    Raft,
    types::{Proposal, TypeConfig},
};

/// The longest wait for the batch in flight. A deposed leader may never learn its result, and must still
/// redirect later proposals.
const IN_FLIGHT_WAIT_MAX: Duration = Duration::from_millis(20);

/// The longest wait of a command that may linger.
const LINGER_MAX: Duration = Duration::from_millis(10);

type Responder = oneshot::Sender<WriteResult<TypeConfig>>;
type Queued = (Proposal, Responder);

/// The results of a batch, in the order of its proposals.
type Results = BoxStream<'static, Result<WriteResult<TypeConfig>, Fatal<TypeConfig>>>;

/// The destination of the batches: [`Raft`], or a test's double of it.
pub(in crate::group::raft) trait BatchWriter: Send + Sync + 'static {
    /// Proposes a batch. Fails if the replica has stopped.
    fn write_batch(
        &self,
        proposals: Vec<Proposal>,
    ) -> impl Future<Output = Result<Results, Fatal<TypeConfig>>> + Send;
}

impl BatchWriter for Raft {
    fn write_batch(
        &self,
        proposals: Vec<Proposal>,
    ) -> impl Future<Output = Result<Results, Fatal<TypeConfig>>> + Send {
        self.client_write_many(proposals, openraft::raft::WriteOption::default())
    }
}

/// The queue of a replica's proposals.
pub(in crate::group::raft) struct ProposalBatcher(mpsc::Sender<Queued>);

impl ProposalBatcher {
    /// Creates a batcher with its task, which ends when the batcher is dropped.
    pub(in crate::group::raft) fn spawn(raft: impl BatchWriter, urgency: Arc<Urgency>) -> Self {
        let (sender, queue) = mpsc::channel(Limit::Proposals.get());
        task::spawn(run(raft, queue, urgency));
        Self(sender)
    }

    /// Proposes a command with the next batch. Returns `None` if the replica has stopped.
    pub(in crate::group::raft) async fn write(
        &self,
        proposal: Proposal,
    ) -> Option<WriteResult<TypeConfig>> {
        let (responder, result) = oneshot::channel();
        self.0.send((proposal, responder)).await.ok()?;
        result.await.ok()
    }
}

async fn run(raft: impl BatchWriter, mut queue: mpsc::Receiver<Queued>, urgency: Arc<Urgency>) {
    while let Some(first) = queue.recv().await {
        let mut taken = vec![first];
        if taken[0].0.may_linger {
            linger(&mut taken, &mut queue, &urgency).await;
        }
        // Requests that have arrived meanwhile join the batch.
        yield_now().await;
        let batch = taken
            .into_iter()
            .chain(iter::from_fn(|| queue.try_recv().ok()));
        let (proposals, responders): (Vec<_>, _) = Limit::Proposals.take(batch).unzip();
        let Ok(results) = raft.write_batch(proposals).await else {
            return;
        };
        let responded = task::spawn_boxed(Box::pin(respond(results, responders)));
        let _ = timeout(IN_FLIGHT_WAIT_MAX, responded).await;
    }
}

/// Takes proposals until one of them may not linger, or the time is over.
async fn linger(taken: &mut Vec<Queued>, queue: &mut mpsc::Receiver<Queued>, urgency: &Urgency) {
    let raised = urgency.next_raise();
    let take = async {
        while !urgency.is_raised()
            && taken.len() < Limit::Proposals.get()
            && let Some(next) = queue.recv().await
            && taken.push_mut(next).0.may_linger
        {}
    };
    tokio::select! {
        biased;
        () = take => {}
        () = raised => {}
        () = sleep(LINGER_MAX) => {}
    }
}

async fn respond(mut results: Results, responders: Vec<Responder>) {
    for responder in responders {
        let Some(Ok(result)) = results.next().await else {
            return;
        };
        // The proposer may have given up.
        let _ = responder.send(result);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use futures_util::stream;
    use openraft::raft::WriteResponse;
    use proptest::{collection::vec, prelude::*};
    use tokio::{
        runtime,
        time::{Instant, sleep_until},
    };
    use trandb_engine::{AttemptId, Command, Decision, Finalize, LogTime, Shard};

    use super::*;
    use crate::group::{LogPosition, raft::types::log_id};

    /// The time of a batch, and the numbers of its proposals.
    type Batch = (Instant, Vec<u64>);

    /// Commits each batch after the next of `latencies`, and stops after the last of them. A proposal's number
    /// becomes its index.
    struct ScriptedRaft {
        latencies: Vec<Duration>,
        batches: Mutex<Vec<Batch>>,
    }

    impl BatchWriter for Arc<ScriptedRaft> {
        async fn write_batch(
            &self,
            proposals: Vec<Proposal>,
        ) -> Result<Results, Fatal<TypeConfig>> {
            let number =
                |proposal: &Proposal| proposal.command::<Shard>().time().expect("a number").0;
            let numbers: Vec<u64> = proposals.iter().map(number).collect();
            let mut batches = self.batches.lock().expect("no panic");
            let committed_at =
                Instant::now() + *self.latencies.get(batches.len()).ok_or(Fatal::Stopped)?;
            batches.push((Instant::now(), numbers.clone()));
            Ok(Box::pin(stream::iter(numbers).then(
                move |index| async move {
                    sleep_until(committed_at).await;
                    Ok(Ok(WriteResponse {
                        log_id: log_id(LogPosition { term: 1, index }),
                        response: None,
                    }))
                },
            )))
        }
    }

    fn start(latencies: Vec<Duration>) -> (Arc<ScriptedRaft>, Arc<ProposalBatcher>) {
        let batches = Mutex::default();
        let raft = Arc::new(ScriptedRaft { latencies, batches });
        (
            Arc::clone(&raft),
            Arc::new(ProposalBatcher::spawn(raft, Arc::default())),
        )
    }

    /// Proposes `number`. Returns the index in its result, and the time of that result.
    async fn write(batcher: Arc<ProposalBatcher>, number: u64) -> Option<(u64, Instant)> {
        let now = LogTime(number);
        let command = Command::LogChanges { expires: now, now };
        let written = batcher
            .write(Proposal::new::<Shard>(Arc::new(command)))
            .await?;
        Some((written.expect("a leader").log_id.index(), Instant::now()))
    }

    /// The model: a batch has all waiting proposals, and leaves once the previous one is committed or overdue.
    fn expected_batches(arrivals: &[Instant], latencies: &[Duration]) -> Vec<Batch> {
        let mut batches = Vec::<Batch>::new();
        for (number, &arrival) in (0..).zip(arrivals) {
            let count = batches.len();
            match batches.last_mut() {
                Some((sent_at, numbers)) if arrival <= *sent_at => numbers.push(number),
                Some(&mut (sent_at, _)) => {
                    let free_at = sent_at + latencies[count - 1].min(IN_FLIGHT_WAIT_MAX);
                    batches.push((arrival.max(free_at), vec![number]));
                }
                None => batches.push((arrival, vec![number])),
            }
        }
        batches
    }

    /// Each proposer is the pause before it, and whether it gives up after a millisecond.
    async fn check_proposers(proposers: &[(Duration, bool)], latencies: &[Duration]) {
        let (raft, batcher) = start(latencies.to_vec());
        let (mut arrivals, mut results) = (Vec::new(), Vec::new());
        for (number, &(pause, gives_up)) in (0..).zip(proposers) {
            if !pause.is_zero() {
                sleep(pause).await;
            }
            arrivals.push(Instant::now());
            let patience = Duration::from_millis(if gives_up { 1 } else { 100_000 });
            let result = tokio::spawn(timeout(patience, write(Arc::clone(&batcher), number)));
            results.push((!gives_up).then_some(result));
        }
        sleep(Duration::from_secs(1)).await;
        let expected = expected_batches(&arrivals, latencies);
        assert_eq!(*raft.batches.lock().expect("no panic"), expected);
        let mut results = results.into_iter();
        for ((sent_at, numbers), &latency) in expected.into_iter().zip(latencies) {
            for (number, result) in numbers.into_iter().zip(&mut results) {
                if let Some(result) = result {
                    assert_eq!(
                        result.await.expect("no panic"),
                        Ok(Some((number, sent_at + latency)))
                    );
                }
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn batches_and_results_follow_the_model(
            proposers in vec(
                (prop_oneof![Just(0), 1..4_u64, 1..30_u64].prop_map(Duration::from_millis), prop::bool::weighted(0.2)),
                1..30,
            ),
            latencies in vec(prop_oneof![1..25_u64, 1..25_u64, Just(10_000)].prop_map(Duration::from_millis), 30),
        ) {
            let runtime = runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
            runtime.expect("a runtime").block_on(check_proposers(&proposers, &latencies));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn proposals_beyond_the_queue_wait_for_a_later_batch() {
        let (raft, batcher) = start(vec![Duration::from_millis(1); 100]);
        let numbers = 0..2 * Limit::Proposals.get() as u64;
        let spawn = |number| tokio::spawn(write(Arc::clone(&batcher), number));
        let results: Vec<_> = numbers.clone().map(spawn).collect();
        for (number, result) in numbers.zip(results) {
            assert_eq!(result.await.expect("no panic").expect("written").0, number);
        }
        let batches = raft.batches.lock().expect("no panic");
        let longest = batches.iter().map(|(_, numbers)| numbers.len()).max();
        assert_eq!(longest, Some(Limit::Proposals.get()));
    }

    /// Proposes a `Finalize`, and runs `then` after 3 ms. Returns the milliseconds until its batch, and the batch.
    async fn batch_of_finalize(
        then: impl AsyncFnOnce(Arc<ProposalBatcher>, &Urgency),
    ) -> (u128, Vec<u64>) {
        let (raft, _) = start(vec![Duration::from_millis(1)]);
        let (urgency, began) = (Arc::<Urgency>::default(), Instant::now());
        let batcher = Arc::new(ProposalBatcher::spawn(
            Arc::clone(&raft),
            Arc::clone(&urgency),
        ));
        let finalize = Command::Finalize(Finalize {
            attempt: AttemptId(1),
            decision: Decision::Commit,
            expires: LogTime(0),
            now: LogTime(0),
        });
        let later = async {
            sleep(Duration::from_millis(3)).await;
            then(Arc::clone(&batcher), &urgency).await;
        };
        tokio::join!(
            batcher.write(Proposal::new::<Shard>(Arc::new(finalize))),
            later
        );
        let (sent_at, numbers) = raft.batches.lock().expect("no panic").remove(0);
        ((sent_at - began).as_millis(), numbers)
    }

    #[tokio::test(start_paused = true)]
    async fn finalize_lingers_until_it_has_company_or_is_awaited() {
        let alone = batch_of_finalize(async |_, _| {}).await;
        assert_eq!(alone, (LINGER_MAX.as_millis(), vec![0]));
        let joined = batch_of_finalize(async |batcher, _| _ = write(batcher, 1).await).await;
        assert_eq!(joined, (3, vec![0, 1]));
        let awaited = batch_of_finalize(async |_, urgency| urgency.raise(Duration::ZERO)).await;
        assert_eq!(awaited, (3, vec![0]));
    }

    #[tokio::test(start_paused = true)]
    async fn stopped_replica_ends_all_later_proposals() {
        let (_, batcher) = start(vec![Duration::from_millis(1)]);
        for number in 0..3 {
            let written = write(Arc::clone(&batcher), number).await;
            assert_eq!(written.is_some(), number == 0);
        }
    }
}
