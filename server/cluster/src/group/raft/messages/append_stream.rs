//! Sends `AppendEntries` requests to another replica, one after another.
//!
//! openraft announces each new commit index at once, in a request without entries. With a few
//! clients that write one after another, that doubles the number of requests. An empty request
//! therefore waits briefly for one with entries, which carries the same commit index. The commit
//! index only makes followers apply what the leader has applied already. That matters to a watch and to a
//! request that waits for a lock, so the delay is shorter while it is [urgent](crate::group::raft::writes::urgency).
//!
//! A follower *trails* if a majority has committed its entries without it. Its next request waits, and so
//! carries several batches. A follower that a commit has needed never waits.
//!
//! After each acknowledgement a pin protects the later entries from being purged, up to a size
//! limit. openraft postpones the purge of entries that are in flight. So if such a purge is due, the
//! stream ends with an error: openraft then purges the entries and sends a snapshot.
//!
//! Whole groups are tested in `integration-tests/simulation/tests`.

use std::time::Duration;

use futures_util::{Stream, StreamExt as _, stream};
use openraft::{
    LogIdOptionExt as _,
    base::BoxStream,
    entry::RaftEntry,
    errors::{NetworkError, RPCError},
    raft::{self, AppendEntriesRequest},
};
use tokio::time::{Instant, sleep, timeout_at};

use super::replica_client::ReplicaClient;
use crate::{
    group::raft::{
        state::log::needs_sync,
        types::{TypeConfig, position},
        writes::urgency::Urgency,
    },
    transport::Transport,
};

/// Delay of a request without entries, in case one with entries follows: much less than a
/// heartbeat.
const EMPTY_APPEND_DELAY: Duration = Duration::from_millis(20);
const URGENT_EMPTY_APPEND_DELAY: Duration = Duration::from_millis(2);

/// Delay of the next request to a trailing follower. Writes wait this long once if the follower becomes
/// needed.
const TRAILING_DELAY: Duration = Duration::from_millis(10);

/// The time for which a request without entries may hold up a purge. After an error openraft often sends one, and
/// purges only when it has ended. Heartbeats look the same, so such a request is not given up at once.
const PURGE_PATIENCE: Duration = Duration::from_millis(5);

type AppendRequest = AppendEntriesRequest<TypeConfig>;
type AppendResult = Result<raft::AppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// Sends each of `requests` once the previous one is answered, until one fails or they end.
pub(super) fn send_appends<'s, T: Transport>(
    peer: &'s ReplicaClient<T>,
    requests: impl Stream<Item = AppendRequest> + Send + Unpin + 's,
) -> BoxStream<'s, AppendResult> {
    let requests = Some(requests.fuse());
    Box::pin(stream::unfold(
        (requests, None, false),
        async move |state| {
            let (requests, _pin, trails) = state;
            let (mut requests, log) = (requests?, &peer.local.log);
            let request = next_request(&mut requests, trails, log.urgency()).await?;
            let before = request.prev_log_id;
            let has_entries = !request.entries.is_empty();
            let holds_up_purge = async {
                if has_entries {
                    log.wait_purge_past(before.next_index()).await;
                } else {
                    log.wait_postponed_purge(before.next_index(), PURGE_PATIENCE)
                        .await;
                }
            };
            let last = request.entries.last().map(RaftEntry::log_id).or(before);
            // A follower that is catching up must not be slowed down. The same holds for a follower that receives
            // locks: requests at its node wait until it has applied their release.
            let may_trail = !request.entries.iter().any(needs_sync)
                && has_entries
                && log.last_position() == last.as_ref().map(position);
            let response = tokio::select! {
                biased;
                response = peer.append(request) => response,
                () = holds_up_purge => {
                    Err(NetworkError::from_string("the replica lags too far behind the log").into())
                }
            };
            let result = match response {
                Ok(result) => result,
                Err(error) => return Some((Err(error), (None, None, false))),
            };
            let took_all = result.is_ok();
            let pin = took_all.then(|| log.pin(last.next_index())).flatten();
            // openraft has given up a stream whose next entries are purged, and would feed it empty requests.
            let goes_on = took_all && !log.is_purged(last.next_index());
            let trails = may_trail && log.has_committed(last);
            Some((Ok(result), (goes_on.then_some(requests), pin, trails)))
        },
    ))
}

/// The next request to send. Skips an empty request if another one follows soon.
async fn next_request(
    requests: &mut (impl Stream<Item = AppendRequest> + Unpin),
    trails: bool,
    urgency: &Urgency,
) -> Option<AppendRequest> {
    if trails {
        sleep(TRAILING_DELAY).await;
    }
    let mut request = requests.next().await?;
    let delay = if urgency.is_raised() {
        URGENT_EMPTY_APPEND_DELAY
    } else {
        EMPTY_APPEND_DELAY
    };
    let until = Instant::now() + delay;
    while request.entries.is_empty() {
        match timeout_at(until, requests.next()).await {
            Ok(Some(later)) => request = later,
            Ok(None) | Err(_) => break,
        }
    }
    Some(request)
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use bytes::Bytes;
    use openraft::{EntryPayload, storage::RaftLogStorage as _};
    use proptest::{collection::vec, prelude::*, sample::select};
    use trandb_common::Key;
    use trandb_engine::{AttemptId, Command, Condition, Decision, Finalize, LogTime, Shard};

    use super::*;
    use crate::{
        codec::encode,
        group::{
            LogPosition, ReplicaId, Settings, SnapshotPermits,
            raft::{
                messages::{
                    replica_client::LocalReplica,
                    rpc::{self, AppendResponse},
                },
                reads::lease::Lease,
                state::{
                    any_machine::AnyMachine, log::Log, state_machine_store::StateMachineStore,
                },
                types::{EntryOf, LogId, Proposal, VoteOf, log_id},
            },
        },
        ids::{Epoch, GroupId, NodeId},
        transport::{Address, Request, TransportError},
    };

    /// Accepts every request at once.
    struct Follower;

    impl Transport for Follower {
        async fn call(&self, _: &Address, _: Request, _: Instant) -> Result<Bytes, TransportError> {
            Ok(encode(&AppendResponse::Success))
        }
    }

    fn client<T>(log: Log, transport: T) -> ReplicaClient<T> {
        let follower = ReplicaId::first(NodeId(2));
        ReplicaClient {
            local: Arc::new(LocalReplica {
                transport: Arc::new(transport),
                group: GroupId::MEMBERS,
                epoch: Epoch::FIRST,
                id: ReplicaId::first(NodeId(1)),
                log,
                state_machine: AnyMachine::new(StateMachineStore::new(Shard::new(1))),
                encode_append: rpc::encode_append::<Shard>,
                snapshot_permits: SnapshotPermits::default(),
                snapshot_chunk_bytes: 1,
                lease: Arc::new(Lease::new(&Settings::default())),
                leader_contact: Arc::default(),
                follower_replacement: Arc::default(),
            }),
            id: follower,
            address: Address {
                node: follower.node,
                addr: String::new(),
            },
            snapshot_permit: None,
        }
    }

    fn delete() -> Command {
        Command::Delete {
            key: Key::new("k").expect("legal"),
            condition: Condition::default(),
        }
    }

    fn finalize() -> Command {
        Command::Finalize(Finalize {
            attempt: AttemptId(1),
            decision: Decision::Abort,
            expires: LogTime(9),
            now: LogTime(1),
        })
    }

    /// Sends `command` twice, and returns the time between the requests.
    async fn delay_after(command: Command, is_committed: bool) -> Duration {
        let entry = EntryOf {
            log_id: log_id(LogPosition { term: 1, index: 0 }),
            payload: EntryPayload::Normal(Proposal::new::<Shard>(Arc::new(command))),
        };
        let mut log = Log::new(usize::MAX, usize::MAX);
        log.replay_entry(entry.clone()).expect("the first entry");
        let committed = is_committed.then_some(entry.log_id);
        log.save_committed(committed).await.expect("in memory");
        let peer = client(log, Follower);
        let request = AppendRequest {
            vote: VoteOf::new_committed(1, peer.local.id),
            prev_log_id: None,
            entries: vec![entry],
            leader_commit: None,
        };
        let start = Instant::now();
        let responses = send_appends(&peer, stream::iter([request.clone(), request]));
        assert_eq!(responses.take(2).count().await, 2);
        start.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_unneeded_follower_trails() {
        assert_eq!(delay_after(delete(), true).await, TRAILING_DELAY);
        assert_eq!(delay_after(delete(), false).await, Duration::ZERO);
        assert_eq!(delay_after(finalize(), true).await, Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn commit_is_announced_late_unless_it_is_awaited() {
        for (is_urgent, delay) in [
            (false, EMPTY_APPEND_DELAY),
            (true, URGENT_EMPTY_APPEND_DELAY),
        ] {
            let (urgency, start) = (Urgency::default(), Instant::now());
            urgency.raise(Duration::from_secs(is_urgent.into()));
            let empty = AppendRequest {
                vote: VoteOf::new_committed(1, ReplicaId::first(NodeId(1))),
                prev_log_id: None,
                entries: Vec::new(),
                leader_commit: None,
            };
            let mut requests = stream::iter([empty]).chain(stream::pending());
            assert!(next_request(&mut requests, false, &urgency).await.is_some());
            assert_eq!(start.elapsed(), delay);
        }
    }

    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    enum EntryKind {
        Write,
        ReleaseOfLocks,
        NewLeader,
    }

    /// The time at which a majority commits the last entry of a request.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    enum Commit {
        BeforeRequest,
        BeforeResponse,
        AfterResponse,
    }

    /// One request and its response.
    #[derive(Debug, Clone)]
    struct Exchange {
        entries: Vec<EntryKind>,
        /// Whether the leader has a further entry when it builds the request.
        is_behind: bool,
        commit: Commit,
        round_trip: Duration,
    }

    impl Exchange {
        /// The model: whether the request after this one waits.
        fn trails(&self) -> bool {
            !self.entries.is_empty()
                && self.entries.iter().all(|kind| *kind == EntryKind::Write)
                && !self.is_behind
                && self.commit != Commit::AfterResponse
        }
    }

    /// Plays the leader's log and the follower, and records when each request is built and sent.
    struct Script {
        exchanges: Vec<Exchange>,
        log: Log,
        times: Mutex<Vec<(Instant, Option<Instant>)>>,
    }

    impl Script {
        /// The number of entries in the first `count` requests.
        fn entries_in(&self, count: usize) -> u64 {
            let exchanges = self.exchanges[..count].iter();
            exchanges.map(|sent| sent.entries.len() as u64).sum()
        }

        fn append(&self, index: u64, kind: EntryKind) -> EntryOf {
            let entry = EntryOf {
                log_id: log_id(LogPosition { term: 1, index }),
                payload: match kind {
                    EntryKind::Write => {
                        EntryPayload::Normal(Proposal::new::<Shard>(Arc::new(delete())))
                    }
                    EntryKind::ReleaseOfLocks => {
                        EntryPayload::Normal(Proposal::new::<Shard>(Arc::new(finalize())))
                    }
                    EntryKind::NewLeader => EntryPayload::Blank,
                },
            };
            self.log.truncate_from(index);
            self.log.replay_entry(entry.clone()).expect("no gap");
            entry
        }

        async fn commit(&self, entries: u64) {
            let saved = self.log.clone().save_committed(last_of(entries)).await;
            saved.expect("in memory");
        }

        async fn build_request(&self, number: usize) -> AppendRequest {
            if number > 0 && self.exchanges[number - 1].entries.is_empty() {
                // Too late to replace the empty request, and in time for its response.
                sleep(URGENT_EMPTY_APPEND_DELAY + Duration::from_millis(1)).await;
            }
            self.times
                .lock()
                .expect("no panic")
                .push((Instant::now(), None));
            let exchange = &self.exchanges[number];
            let (first, end) = (self.entries_in(number), self.entries_in(number + 1));
            self.log.truncate_from(first);
            let entries = (first..).zip(&exchange.entries);
            let entries = entries
                .map(|(index, kind)| self.append(index, *kind))
                .collect();
            if exchange.is_behind {
                self.append(end, EntryKind::Write);
            }
            let is_committed = exchange.commit == Commit::BeforeRequest;
            self.commit(end.saturating_sub((!is_committed).into()))
                .await;
            AppendRequest {
                vote: VoteOf::new_committed(1, ReplicaId::first(NodeId(1))),
                prev_log_id: last_of(first),
                entries,
                leader_commit: None,
            }
        }
    }

    fn last_of(entries: u64) -> Option<LogId> {
        let index = entries.checked_sub(1)?;
        Some(log_id(LogPosition { term: 1, index }))
    }

    impl Transport for Script {
        async fn call(&self, _: &Address, _: Request, _: Instant) -> Result<Bytes, TransportError> {
            let number = self.times.lock().expect("no panic").len() - 1;
            self.times.lock().expect("no panic")[number].1 = Some(Instant::now());
            let (exchange, end) = (&self.exchanges[number], self.entries_in(number + 1));
            sleep(exchange.round_trip).await;
            // A follower is not behind for the entries that arrive during its request.
            self.append(end, EntryKind::Write);
            if exchange.commit == Commit::BeforeResponse {
                self.commit(end).await;
            }
            Ok(encode(&AppendResponse::Success))
        }
    }

    async fn check_exchanges(exchanges: Vec<Exchange>) {
        let mut expected = Vec::new();
        let mut now = Instant::now();
        for exchange in &exchanges {
            let sent_at = now + URGENT_EMPTY_APPEND_DELAY * exchange.entries.is_empty().into();
            // A request is built after the delay, so that it carries the entries of that time.
            expected.push((now, Some(sent_at)));
            now = sent_at + exchange.round_trip + TRAILING_DELAY * exchange.trails().into();
        }
        let (count, log) = (exchanges.len(), Log::new(usize::MAX, usize::MAX));
        log.urgency().raise(Duration::from_hours(1));
        let script = Script {
            exchanges,
            log: log.clone(),
            times: Mutex::default(),
        };
        let peer = client(log, script);
        let script = &*peer.local.transport;
        let requests = stream::iter(0..count).then(|number| script.build_request(number));
        let responses = send_appends(&peer, Box::pin(requests.chain(stream::pending())));
        assert_eq!(responses.take(count).count().await, count);
        assert_eq!(*script.times.lock().expect("no panic"), expected);
    }

    /// A link of 1 MiB/s, for which 16 MiB of other groups are waiting.
    struct BusyLink;

    impl Transport for BusyLink {
        async fn call(
            &self,
            _: &Address,
            _: Request,
            deadline: Instant,
        ) -> Result<Bytes, TransportError> {
            let arrival = timeout_at(deadline, sleep(Duration::from_secs(17))).await;
            arrival.map_err(|_| TransportError::TimedOut { sent: true })?;
            Ok(Bytes::new())
        }

        fn queued_bytes(&self, _: &Address) -> usize {
            16 << 20
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_bulk_waits_for_the_queue_of_its_link() {
        let peer = client(Log::new(usize::MAX, usize::MAX), BusyLink);
        let send = |bytes| peer.call_raw(vec![0; bytes].into(), Duration::from_secs(1));
        assert!(send(1 << 20).await.is_ok());
        assert!(send(100).await.is_err());
    }

    fn exchanges() -> impl Strategy<Value = Exchange> {
        let kind = prop_oneof![
            6 => Just(EntryKind::Write),
            1 => Just(EntryKind::ReleaseOfLocks),
            1 => Just(EntryKind::NewLeader),
        ];
        let commits = [
            Commit::BeforeRequest,
            Commit::BeforeResponse,
            Commit::AfterResponse,
        ];
        (
            vec(kind, 0..4),
            prop::bool::weighted(0.2),
            select(commits.to_vec()),
            1..15_u64,
        )
            .prop_map(|(entries, is_behind, commit, round_trip_ms)| Exchange {
                entries,
                is_behind,
                commit,
                round_trip: Duration::from_millis(round_trip_ms),
            })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn requests_are_built_and_sent_as_in_the_model(exchanges in vec(exchanges(), 1..16)) {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
            runtime.expect("a runtime").block_on(check_exchanges(exchanges));
        }
    }
}
