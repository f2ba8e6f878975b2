//! One call: attempts at the endpoints, until an answer or a final failure.
//!
//! The client *leaves* a node that fails an attempt by its own fault, or that is silent for a second. A repeatable call
//! then goes on at the next endpoint. A silent attempt is not ended by that *hedge*, and the first answer counts.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture};
use http::{Method, Request};
use tokio::time::{Instant, sleep};
use trandb_common::{ErrorCode, Outcome, wire::Limits};

use crate::{
    Endpoint, Error, RetryPolicy,
    attempt::Attempt,
    balancer::Balancer,
    clock::Moment,
    database::{Condition, Database, wrong_database},
    effect::Effect,
    error::{Kind, is_endpoint_failure},
    failures::Failures,
    request::{Unhedged, read_request},
    response::{self, AttemptError},
    retry::Delays,
    sender::Sender,
    transport::CONNECT_SHARE_MIN,
    write_age::WriteAge,
};

/// A larger request may spend a second in the buffers of the network, which looks like silence.
const HEDGED_BYTES_MAX: usize = 64 * 1024;

/// Within this time a proxy may have given up on one node, and sent a copy of the request to another.
const PROXY_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// Marks a response if an earlier copy of the request may still reach the server. This call or a proxy may have sent
/// that copy.
#[derive(Clone, Copy)]
pub(crate) struct FollowsOpenAttempt;

/// Marks a request whose attempts may stand still for at most this time, even if the client allows more.
#[derive(Clone, Copy)]
pub(crate) struct AttemptLimit(pub(crate) Duration);

/// The rules of a call, and the record of its attempts.
#[expect(clippy::struct_excessive_bools, reason = "they are independent rules")]
pub(crate) struct Call<'a> {
    sender: &'a Arc<Sender>,
    database: &'a Database,
    pub(crate) accepts_partial: bool,
    request: &'a Request<Bytes>,
    effect: Effect,
    deadline: Instant,
    pub(crate) endpoints: &'a Balancer,
    pub(crate) retry: RetryPolicy,
    /// The target of the first attempt, if that is a leader.
    leader: Option<Arc<Endpoint>>,
    /// Whether a second without a response is a sign of a bad node.
    expects_quick_answer: bool,
    /// Whether the call goes on only while no request has been sent.
    is_sent_once: bool,
    /// Whether the request is repeatable, and the call has not sent its one hedge yet.
    may_hedge: bool,

    attempts: u32,
    /// The endpoints that have failed this call.
    tried: Vec<Arc<Endpoint>>,
    delays: Option<Delays>,
    failures: Failures,
    /// The failure of an earlier attempt that has left the outcome unknown.
    open: Option<Kind>,
    /// The latest other failure, except for the refusals of another database.
    earlier: Option<Kind>,
}

/// The result of an attempt.
type Ended<A> = (Attempt, Result<A, AttemptError>);

impl<'a> Call<'a> {
    pub(crate) fn new(
        sender: &'a Arc<Sender>,
        database: &'a Database,
        effect: Effect,
        request: &'a Request<Bytes>,
    ) -> Self {
        Self {
            sender,
            database,
            accepts_partial: false,
            request,
            effect,
            deadline: Instant::now() + sender.timeout,
            endpoints: &sender.endpoints,
            retry: sender.retry,
            leader: None,
            expects_quick_answer: request.body().len() <= HEDGED_BYTES_MAX
                && request.extensions().get::<Unhedged>().is_none(),
            is_sent_once: false,
            may_hedge: effect != Effect::Write,
            attempts: 0,
            tried: Vec::new(),
            delays: None,
            failures: Failures::default(),
            open: None,
            earlier: None,
        }
    }

    /// Makes the call begin at the leader of `key`, if that is known.
    pub(crate) fn for_key(mut self, key: Option<&str>) -> Self {
        self.leader = key.and_then(|key| self.sender.leader_of(key));
        self
    }

    pub(crate) fn until(self, deadline: Instant) -> Self {
        Self { deadline, ..self }
    }

    /// Makes the call send its request to one node only, and wait for at least `time`.
    pub(crate) fn once(mut self, time: Duration) -> Self {
        self.deadline = self.deadline.max(Instant::now() + time);
        (self.retry, self.is_sent_once) = (RetryPolicy::none(), true);
        self.expects_quick_answer = false;
        self
    }

    /// Sends the request until `read` accepts a response.
    pub(crate) async fn send<A>(
        self,
        read: impl Fn(&http::Response<Bytes>) -> Result<A, AttemptError>,
    ) -> Result<A, Error> {
        let (sender, request, read) = (self.sender, self.request, &read);
        let (database, effect) = (self.database, self.effect);
        if effect == Effect::IdempotentWrite && !self.is_sent_once && database.must_ask() {
            self.read_database().await?;
        }
        self.run(|attempt| async move {
            let mut response = sender.attempt(&attempt, request.clone()).await?;
            // A concurrent call may have learned another database since this attempt began.
            if !database.learn(response.headers()) && effect == Effect::Read {
                return Err(wrong_database().into());
            }
            // Without a body, only the status tells this refusal.
            if request.method() == Method::HEAD
                && response.status() == ErrorCode::WrongDatabase.status()
                && matches!(attempt.database, Condition::Named(_))
            {
                return Err(wrong_database().into());
            }
            if attempt.follows_open || attempt.start.age() >= PROXY_TIMEOUT_MIN {
                response.extensions_mut().insert(FollowsOpenAttempt);
            }
            read(&response).map_err(|it| response::blame_cut(it, &response, &attempt))
        })
        .await
    }

    /// Learns the database's id by a call of its own, within the time of this call.
    fn read_database(&self) -> BoxFuture<'a, Result<(), Error>> {
        let (sender, database, deadline) = (self.sender, self.database, self.deadline);
        Box::pin(async move {
            let request = read_request(Method::GET, "/limits")?;
            let call = Call::new(sender, database, Effect::Read, &request).until(deadline);
            call.send(response::parse_json::<Limits>).await?;
            database.record_asked();
            Ok(())
        })
    }

    /// Makes attempts with `perform` until one succeeds, or the call must fail.
    pub(crate) async fn run<A, F: Future<Output = Result<A, AttemptError>>>(
        mut self,
        perform: impl Fn(Attempt) -> F,
    ) -> Result<A, Error> {
        self.sender.hedges.record_call();
        let mut silent = None;
        let (attempt, result) = 'attempts: loop {
            let attempt = self.next_attempt();
            let (progress, own) = (attempt.progress.clone(), attempt.clone());
            let mut running = Box::pin(perform(attempt.clone()).map(|result| (own, result)));
            let mut is_watched = self.expects_quick_answer;
            let mut failure = loop {
                tokio::select! {
                    biased;
                    ended = &mut running => match ended {
                        (_, Err(failure)) if !is_answer(&failure.kind) => break failure,
                        answered => break 'attempts answered,
                    },
                    Some(answered) = late_answer(&mut silent) => break 'attempts answered,
                    () = progress.silence(), if is_watched => is_watched = false,
                }
                if self.hedges(&attempt) {
                    silent = Some(running);
                    continue 'attempts;
                }
            };
            let is_open = self.record_age(&attempt, &failure.kind);
            let delay = self.delay_after(&attempt, &mut failure);
            let pause = async { sleep(delay?).map(Some).await };
            let answered = tokio::select! {
                biased;
                Some(answered) = late_answer(&mut silent) => Some(answered),
                Some(()) = pause => None,
                else => None,
            };
            // A sleep may end late. An attempt without any time left would report an unknown outcome for a write that
            // was never sent.
            match answered {
                Some(answered) => break answered,
                None if delay.is_none() || Instant::now() >= self.deadline_of(attempt.start) => {
                    return Err(self.error(failure.kind));
                }
                None if is_open => self.open = Some(failure.kind),
                None if failure.kind.has_code(ErrorCode::WrongDatabase) => {}
                None => self.earlier = Some(failure.kind),
            }
        };
        if self.leader.as_ref() != Some(&attempt.endpoint) {
            self.endpoints.record_answer(&attempt.endpoint);
        }
        result.map_err(|failure| self.error(failure.kind))
    }

    fn next_attempt(&mut self) -> Attempt {
        self.attempts += 1;
        let leader = self.leader.clone().filter(|_| self.attempts == 1);
        let endpoint =
            leader.unwrap_or_else(|| self.endpoints.pick(&self.tried, &self.failures.strangers));
        // The limits leave time for the endpoints that the call has yet to try.
        let untried = self.untried().filter(|it| **it != endpoint).count();
        let start = self.sender.clock.now();
        let mut attempt = Attempt::new(endpoint, start, self.deadline_of(start));
        let (left, limits) = (attempt.standstill, self.sender.standstill);
        let shares = u32::try_from(untried + 1).unwrap_or(u32::MAX);
        attempt.connect_max = (left / shares).max(CONNECT_SHARE_MIN);
        attempt.standstill = match (untried, self.attempts) {
            // An early end gains nothing if the request cannot be repeated.
            _ if self.effect == Effect::Write || self.is_sent_once => left,
            (0, _) => limits.max,
            (_, 1) => limits.first,
            _ => limits.max.min(left / 2),
        };
        if let Some(AttemptLimit(limit)) = self.request.extensions().get() {
            attempt.standstill = attempt.standstill.min(*limit);
        }
        attempt.follows_open = self.open.is_some();
        attempt.accepts_partial = self.accepts_partial;
        attempt.database = self.database.condition();
        attempt
    }

    fn untried(&self) -> impl Iterator<Item = &Arc<Endpoint>> {
        (self.endpoints.all.iter()).filter(|it| !self.tried.contains(it))
    }

    fn age(&self) -> Option<&'a WriteAge> {
        self.request.extensions().get()
    }

    /// Returns the latest end of an attempt that begins at `start`.
    fn deadline_of(&self, start: Moment) -> Instant {
        let limit = self.age().map(|age| age.deadline(start));
        limit.map_or(self.deadline, |limit| limit.min(self.deadline))
    }

    /// Leaves the node of a silent attempt. Returns whether the call sends a hedge.
    fn hedges(&mut self, silent: &Attempt) -> bool {
        self.sender.avoid(self.endpoints, &silent.endpoint);
        // Behind a single endpoint, a new connection may reach another node. Without retries, it gets one request.
        let has_target = match self.endpoints.all.len() {
            1 => self.retry.has_retries(),
            _ => self.untried().any(|it| *it != silent.endpoint),
        };
        let hedges = self.may_hedge && has_target && self.sender.hedges.take();
        if hedges {
            // The hedge must not take an idle connection to the silent node. Busy connections stay open.
            self.sender.leave(self.endpoints, silent);
            self.may_hedge = false;
            self.tried.push(Arc::clone(&silent.endpoint));
            let failure = silent.timed_out(silent.start.age());
            if self.record_age(silent, &failure) {
                self.open = Some(failure);
            } else {
                self.earlier = Some(failure);
            }
        }
        hedges
    }

    /// Starts the age of the write if `failure` leaves its outcome unknown. Returns whether it does.
    fn record_age(&self, attempt: &Attempt, failure: &Kind) -> bool {
        let is_open = failure.outcome(self.effect) == Outcome::Unknown;
        if let Some(age) = self.age().filter(|_| is_open) {
            age.record_open_attempt(attempt.start);
        }
        is_open
    }

    /// Draws the consequences of a failure. Returns the delay before the next attempt, if there is to be one.
    fn delay_after(&mut self, attempt: &Attempt, failure: &mut AttemptError) -> Option<Duration> {
        let (endpoint, kind) = (&attempt.endpoint, &mut failure.kind);
        let count = self.endpoints.all.len();
        self.failures
            .record(kind, self.endpoints.index_of(endpoint), count);
        let is_overloaded = kind.has_code(ErrorCode::Overloaded);
        if is_overloaded {
            // The connections stay, since new handshakes would add to the load.
            self.sender.avoid(self.endpoints, endpoint);
        } else if is_endpoint_failure(kind) {
            self.sender.leave(self.endpoints, attempt);
        }
        if !self.failures.may_go_on(self.effect, kind) || self.is_sent_once && !kind.is_unsent() {
            return None;
        }
        let moves_on = is_overloaded || is_endpoint_failure(kind);
        if moves_on && !self.tried.contains(endpoint) {
            self.tried.push(Arc::clone(endpoint));
        }
        let delay = if moves_on && self.untried().next().is_some() {
            Duration::ZERO
        } else {
            let new_delays = || self.retry.delays(self.sender.next_seed());
            self.delays
                .get_or_insert_with(new_delays)
                .next(failure.retry_after)?
        };
        // A slow rejection is likely to be as slow again. A write cut off by the deadline would turn a known outcome
        // into an unknown one.
        let needed = match (self.effect, &failure.kind) {
            (Effect::Write, Kind::Problem(..)) => attempt.start.age(),
            _ => Duration::ZERO,
        };
        (Instant::now() + delay + needed < self.deadline_of(attempt.start)).then_some(delay)
    }

    fn error(mut self, mut last: Kind) -> Error {
        // An endpoint that has failed in another way may still have the client's database.
        if last.has_code(ErrorCode::WrongDatabase)
            && self.failures.strangers.len() < self.endpoints.all.len()
        {
            last = self.earlier.or_else(|| self.open.take()).unwrap_or(last);
        }
        let error = Error::after_attempts(last, self.open, self.effect, self.attempts);
        let error = error.with_other_attempt(self.failures.most_telling());
        error.with_subject_of(self.request.uri())
    }
}

/// Returns whether `failure` is an error of TranDB that no further attempt would change.
fn is_answer(failure: &Kind) -> bool {
    matches!(failure, Kind::Problem(it, _) if it.outcome == Outcome::NotCommitted && !it.retryable)
        && !failure.has_code(ErrorCode::WrongDatabase)
}

/// Returns the answer to the `silent` attempt, or `None` if there is no such attempt, or once it has failed.
async fn late_answer<A>(
    silent: &mut Option<impl Future<Output = Ended<A>> + Unpin>,
) -> Option<Ended<A>> {
    let ended = silent.as_mut()?.await;
    *silent = None;
    let has_failed = matches!(&ended.1, Err(failure) if !is_answer(&failure.kind));
    (!has_failed).then_some(ended)
}
