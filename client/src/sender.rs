//! One call: attempts at the endpoints in turn, until a response or a final failure.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use http::{Method, Request, Response};
use tokio::time::{Instant, sleep};
use trandb_common::{ErrorCode, Key, Outcome};

use crate::{
    Endpoint, Error, RetryPolicy,
    balancer::Balancer,
    clock::{Clock, run_while},
    effect::Effect,
    error::{Kind, is_endpoint_failure},
    failures::Failures,
    leader_cache::{LOOKUP_TIMEOUT, LeaderCache},
    lock_queues::LockQueues,
    pending_acks::PendingAcks,
    request::read_request,
    response::{self, AttemptError},
    slash_guard::SlashGuard,
    token::Token,
    transaction_ids::TransactionIds,
    transport::{DynTransport, Patience, Progress, Standstill},
    warnings::Warned,
    write_age::{UnsettledWrites, WriteAge},
};

/// The state shared by all clones of a client.
pub(crate) struct Sender {
    pub(crate) transport: Box<dyn DynTransport>,
    /// Whether the transport is the client's own, which reports the progress of a request.
    pub(crate) reports_progress: bool,
    pub(crate) token: Option<Token>,
    pub(crate) endpoints: Balancer,
    /// `None` unless requests are sent to the leaders of their shards.
    pub(crate) leaders: Option<LeaderCache>,
    pub(crate) timeout: Duration,
    pub(crate) standstill: Standstill,
    pub(crate) retry: RetryPolicy,
    pub(crate) jitter_seeds: JitterSeeds,
    pub(crate) transaction_ids: TransactionIds,
    pub(crate) pending_acks: PendingAcks,
    pub(crate) unsettled: UnsettledWrites,
    pub(crate) lock_queues: LockQueues,
    /// `None` with a transport of the caller.
    pub(crate) slash_guard: Option<SlashGuard>,
    pub(crate) warned: Warned,
    pub(crate) clock: Clock,
}

/// Within this time a proxy may have given up on one node, and sent a copy of the request to another.
const PROXY_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// Marks a response if an earlier copy of the request may still reach the server. This call or a proxy may have sent
/// that copy.
#[derive(Clone, Copy)]
pub(crate) struct FollowsOpenAttempt;

/// Marks a request whose attempts may stand still for at most this time, even if the client allows more.
#[derive(Clone, Copy)]
pub(crate) struct AttemptLimit(pub(crate) Duration);

impl Sender {
    /// Sends `request`, which concerns `key`, until `read` accepts a response.
    pub(crate) async fn send<A>(
        self: &Arc<Self>,
        key: Option<&Key>,
        effect: Effect,
        request: Request<Bytes>,
        read: impl Fn(&Response<Bytes>) -> Result<A, AttemptError>,
    ) -> Result<A, Error> {
        let now = Instant::now();
        let leader = key.and_then(|key| self.leader_of(key.as_str(), now));
        self.send_via(leader, effect, request, now + self.timeout, read)
            .await
    }

    /// Like [`send`](Self::send), for a request that concerns the keys with `prefix`. If one shard has all of these keys,
    /// it is the shard of the prefix.
    pub(crate) async fn send_for_prefix<A>(
        self: &Arc<Self>,
        prefix: &str,
        effect: Effect,
        request: Request<Bytes>,
        read: impl Fn(&Response<Bytes>) -> Result<A, AttemptError>,
    ) -> Result<A, Error> {
        self.send(Key::new(prefix).ok().as_ref(), effect, request, read)
            .await
    }

    /// Returns the leader of `key`'s shard, if it is responsive. Starts a lookup in the background when one is due.
    fn leader_of(self: &Arc<Self>, key: &str, now: Instant) -> Option<Arc<Endpoint>> {
        let leaders = self.leaders.as_ref()?;
        if leaders.claim_lookup(now) {
            for index in 0..self.endpoints.len() {
                tokio::spawn(Arc::clone(self).look_up_shards(index));
            }
        }
        leaders.route(key, self.endpoints.current(), now)
    }

    /// Asks one endpoint which shards it leads. A failure causes no failover: a proxy may refuse only this route.
    async fn look_up_shards(self: Arc<Self>, index: usize) {
        let (Some(leaders), Ok(request)) = (&self.leaders, read_request(Method::GET, "/cluster"))
        else {
            return;
        };
        let endpoint = self.endpoints.get(index);
        let patience = Patience::until(Instant::now() + LOOKUP_TIMEOUT);
        let response = self.attempt(endpoint, request, patience).await;
        if let Ok(overview) = response.and_then(|response| response::parse_cluster(&response)) {
            leaders.update(index, endpoint, &overview);
        } else {
            leaders.forget(endpoint);
        }
    }

    /// Records the end of an attempt, if it was routed to a `leader`.
    fn record_routed(&self, leader: Option<&Endpoint>, failure: Option<&Kind>) {
        let Some((leaders, leader)) = self.leaders.as_ref().zip(leader) else {
            return;
        };
        if failure.is_some_and(is_leader_failure) {
            leaders.forget(leader);
        } else {
            leaders.record_answer(leader);
        }
    }

    /// Like [`send`](Self::send), with a deadline and without a preferred leader.
    pub(crate) async fn send_until<A>(
        &self,
        effect: Effect,
        request: Request<Bytes>,
        deadline: Instant,
        read: impl Fn(&Response<Bytes>) -> Result<A, AttemptError>,
    ) -> Result<A, Error> {
        self.send_via(None, effect, request, deadline, read).await
    }

    /// Like [`send`](Self::send), starting with `leader` if there is one.
    async fn send_via<A>(
        &self,
        mut leader: Option<Arc<Endpoint>>,
        effect: Effect,
        request: Request<Bytes>,
        deadline: Instant,
        read: impl Fn(&Response<Bytes>) -> Result<A, AttemptError>,
    ) -> Result<A, Error> {
        let mut delays = None;
        let age = request.extensions().get::<WriteAge>();
        let mut endpoint = self.endpoints.pick();
        let limit = request.extensions().get::<AttemptLimit>().map(|it| it.0);
        let is_routed = leader.is_some();
        leader.take_if(|leader| **leader == *self.endpoints.get(endpoint));
        let mut untried = self.endpoints.len() - 1;
        // The endpoint of a leader that has failed the first attempt. It has had its turn.
        let mut failed_leader = None;
        let mut attempts = 0;
        // The failure of an earlier attempt that left the outcome unknown.
        let mut open = None;
        let mut failures = Failures::default();
        let last = loop {
            attempts += 1;
            let at = match &leader {
                Some(leader) => leader,
                None => self.endpoints.get(endpoint),
            };
            let start = self.clock.now();
            let deadline = || age.map_or(deadline, |age| age.deadline(start).min(deadline));
            let patience = self.patience(effect, deadline()).at_most(limit);
            let patience = patience.of_attempt(attempts, untried + usize::from(leader.is_some()));
            let response = self.attempt(at, request.clone(), patience);
            let read = |mut response: Response<Bytes>| {
                if open.is_some() || start.age() >= PROXY_TIMEOUT_MIN {
                    response.extensions_mut().insert(FollowsOpenAttempt);
                }
                read(&response).map_err(|failure| response::blame_cut(failure, &response, at))
            };
            let routed = (is_routed && attempts == 1).then_some(at);
            let mut failure = match response.await.and_then(read) {
                Ok(response) => {
                    self.record_routed(routed, None);
                    if leader.is_none() {
                        self.endpoints.record_response(endpoint);
                    }
                    return Ok(response);
                }
                Err(failure) => failure,
            };
            self.record_routed(routed, Some(&failure.kind));
            let index = leader.is_none().then_some(endpoint);
            failures.record(&mut failure.kind, index, self.endpoints.len());
            let is_open = failure.kind.outcome(effect) == Outcome::Unknown;
            if let Some(age) = age.filter(|_| is_open) {
                age.record_open_attempt(start);
            }
            let elsewhere = is_endpoint_failure(&failure.kind);
            let from_leader = leader.take().filter(|_| is_leader_failure(&failure.kind));
            match &from_leader {
                Some(leader) if elsewhere => {
                    failed_leader = self.endpoints.index_of(leader);
                    untried -= usize::from(failed_leader.is_some());
                }
                None if elsewhere => {
                    endpoint = self.endpoints.fail_over(endpoint);
                    if untried > 0 && failed_leader == Some(endpoint) {
                        endpoint = self.endpoints.fail_over(endpoint);
                    }
                }
                _ => {}
            }
            if !failures.may_go_on(effect, &failure.kind) {
                break failure.kind;
            }
            let delay = if from_leader.is_some() {
                Some(Duration::ZERO)
            } else if elsewhere && untried > 0 {
                untried -= 1;
                Some(Duration::ZERO)
            } else {
                delays
                    .get_or_insert_with(|| self.retry.delays(self.jitter_seeds.next()))
                    .next(failure.retry_after)
            };
            // A slow rejection is likely to be as slow again. A write cut off by the deadline would
            // turn a known outcome into an unknown one.
            let needed = match (effect, &failure.kind) {
                (Effect::Write, Kind::Problem(..)) => start.age(),
                _ => Duration::ZERO,
            };
            match delay {
                Some(delay) if Instant::now() + delay + needed < deadline() => sleep(delay).await,
                _ => break failure.kind,
            }
            // A sleep may end late. An attempt without any time left would report an unknown
            // outcome for a write that was never sent.
            if Instant::now() >= deadline() {
                break failure.kind;
            }
            if is_open {
                open = Some(failure.kind);
            }
        };
        let error = Error::after_attempts(last, open, effect, attempts);
        let error = error.with_other_attempt(failures.most_telling());
        Err(error.with_subject_of(request.uri()))
    }

    /// Sends `request` to the current endpoint, without retries. The other endpoints follow once each, for as long as
    /// a failure `moves_on`.
    pub(crate) async fn send_without_retries<A>(
        &self,
        effect: Effect,
        request: Request<Bytes>,
        patience: Patience,
        read: impl Fn(&Response<Bytes>) -> Result<A, AttemptError>,
        moves_on: fn(&Kind) -> bool,
    ) -> Result<A, Error> {
        let (mut index, count) = (self.endpoints.current(), self.endpoints.len());
        let (mut untried, mut attempts, mut failures) = (count, 0, Failures::default());
        loop {
            (untried, attempts) = (untried - 1, attempts + 1);
            let endpoint = self.endpoints.get(index);
            let patience = patience.of_attempt(attempts, untried);
            let response = self.attempt(endpoint, request.clone(), patience);
            let mut failure = match response.await.and_then(|response| read(&response)) {
                Ok(answer) => return Ok(answer),
                Err(failure) => failure.kind,
            };
            failures.record(&mut failure, Some(index), count);
            if is_endpoint_failure(&failure) {
                index = self.endpoints.fail_over(index);
            }
            if untried == 0 || !moves_on(&failure) || patience.has_ended() {
                let error = Error::new(failure, effect, attempts);
                return Err(error.with_other_attempt(failures.most_telling()));
            }
        }
    }

    /// Returns the limits of an attempt of a call that ends at `deadline`.
    pub(crate) fn patience(&self, effect: Effect, deadline: Instant) -> Patience {
        match effect {
            // Ending a write early gains nothing, because it cannot be retried.
            Effect::Write => Patience::until(deadline),
            Effect::Read | Effect::IdempotentWrite => Patience::new(deadline, self.standstill),
        }
    }

    /// Sends `request` to one endpoint. It is sent again only if TranDB has refused a token that was renewed since.
    async fn attempt(
        &self,
        endpoint: &Endpoint,
        mut request: Request<Bytes>,
        patience: Patience,
    ) -> Result<Response<Bytes>, AttemptError> {
        if let Some(token) = &self.token {
            let sent = token.authorize(&mut request);
            if token.is_renewable() {
                let response = self.guarded_exchange(endpoint, request.clone(), patience);
                let response = Box::pin(response).await?;
                if !(response::denies_access(request.method(), &response) && token.renew(&sent)) {
                    return Ok(response);
                }
                token.authorize(&mut request);
            }
        }
        self.guarded_exchange(endpoint, request, patience).await
    }

    async fn guarded_exchange(
        &self,
        endpoint: &Endpoint,
        request: Request<Bytes>,
        patience: Patience,
    ) -> Result<Response<Bytes>, AttemptError> {
        let exchange = |request| self.exchange(endpoint, request, patience);
        match &self.slash_guard {
            Some(guard) if guard.applies_to(endpoint, &request) => {
                Box::pin(guard.send(endpoint, request, exchange)).await
            }
            _ => exchange(request).await,
        }
    }

    async fn exchange(
        &self,
        endpoint: &Endpoint,
        mut request: Request<Bytes>,
        patience: Patience,
    ) -> Result<Response<Bytes>, AttemptError> {
        let (start, age) = (Instant::now(), request.extensions_mut().remove());
        // A suspend can come between the start of an attempt and its connection.
        let may_send = || age.as_ref().is_none_or(WriteAge::is_within_limit);
        let progress = self.follow(&mut request);
        let mut sent = self.transport.send(endpoint, request);
        let sent = pin!(run_while(may_send, sent.as_mut()));
        match patience.run(endpoint, progress.as_ref(), sent).await? {
            Some(Ok(response)) => Ok(response),
            Some(Err(error)) => Err(AttemptError::from(Kind::Transport {
                endpoint: endpoint.clone(),
                error,
            })),
            None => Err(AttemptError::from(Kind::TimedOut {
                endpoint: endpoint.clone(),
                after: start.elapsed(),
            })),
        }
    }

    /// Returns the progress of `request`, if the transport reports it.
    pub(crate) fn follow(&self, request: &mut Request<Bytes>) -> Option<Progress> {
        self.reports_progress.then(|| Progress::attach(request))
    }
}

/// Returns whether another node may do better than the leader. A leader without an outcome may be cut off. A leader gets
/// all calls, so it may be the only overloaded node.
fn is_leader_failure(failure: &Kind) -> bool {
    let codes = [ErrorCode::OutcomeUnknown, ErrorCode::Overloaded];
    is_endpoint_failure(failure)
        || matches!(failure, Kind::Problem(problem, _) if codes.iter().any(|it| problem.code == it.as_str()))
}

/// A source of one jitter seed per retried request.
pub(crate) struct JitterSeeds(AtomicU64);

impl JitterSeeds {
    pub(crate) fn new(seed: u64) -> Self {
        Self(AtomicU64::new(seed))
    }

    pub(crate) fn next(&self) -> u64 {
        self.0.fetch_add(1, Ordering::Relaxed)
    }
}
