//! The state that the calls of a client share, and the exchanges of an attempt.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use http::{Method, Request, Response};
use tokio::time::Instant;

use crate::{
    Endpoint, HttpTransport, RetryPolicy,
    attempt::{Attempt, Standstill},
    balancer::Balancer,
    clock::{Clock, run_while},
    guards::Guards,
    hedge_budget::HedgeBudget,
    keeper::InFlight,
    leader_cache::{LOOKUP_TIMEOUT, LeaderCache},
    lock_queues::LockQueues,
    pending_acks::PendingAcks,
    request::read_request,
    response::{self, AttemptError},
    slash_guard::SlashGuard,
    token::Token,
    transaction_ids::TransactionIds,
    transport::DynTransport,
    write_age::{UnsettledWrites, WriteAge},
};

/// The state shared by all clones of a client.
pub(crate) struct Sender {
    pub(crate) transport: Box<dyn DynTransport>,
    /// The same transport, if it is the client's own.
    pub(crate) network: Option<HttpTransport>,
    pub(crate) token: Option<Token>,
    pub(crate) endpoints: Balancer,
    /// A node without a majority serves stale reads, while other calls leave it.
    pub(crate) stale_endpoints: Balancer,
    pub(crate) hedges: HedgeBudget,
    /// `None` unless requests are sent to the leaders of their shards.
    pub(crate) leaders: Option<LeaderCache>,
    pub(crate) timeout: Duration,
    pub(crate) standstill: Standstill,
    pub(crate) retry: RetryPolicy,
    pub(crate) jitter_seed: AtomicU64,
    pub(crate) transaction_ids: TransactionIds,
    pub(crate) pending_acks: PendingAcks,
    pub(crate) unsettled: UnsettledWrites,
    pub(crate) lock_queues: LockQueues,
    pub(crate) guards: Guards,
    /// The releases and acknowledgements that run in the background.
    pub(crate) cleanups: InFlight,
    /// `None` with a transport of the caller.
    pub(crate) slash_guard: Option<SlashGuard>,
    pub(crate) has_warned_of_dropped_writes: AtomicBool,
    pub(crate) clock: Clock,
}

impl Sender {
    /// Returns a new jitter seed. Each retried request has its own.
    pub(crate) fn next_seed(&self) -> u64 {
        self.jitter_seed.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the leader of `key`'s shard, if it is known. Starts a lookup in the background when one is due.
    pub(crate) fn leader_of(self: &Arc<Self>, key: &str) -> Option<Arc<Endpoint>> {
        let leaders = self.leaders.as_ref()?;
        if leaders.claim_lookup(Instant::now()) {
            for index in 0..self.endpoints.all.len() {
                tokio::spawn(Arc::clone(self).look_up_shards(index));
            }
        }
        leaders.route(key, self.endpoints.current())
    }

    /// Asks one endpoint which shards it leads. A failure causes no failover: a proxy may refuse only this route.
    async fn look_up_shards(self: Arc<Self>, index: usize) {
        let (Some(leaders), Ok(request)) = (&self.leaders, read_request(Method::GET, "/cluster"))
        else {
            return;
        };
        let endpoint = &self.endpoints.all[index];
        let deadline = Instant::now() + LOOKUP_TIMEOUT;
        let attempt = Attempt::new(Arc::clone(endpoint), self.clock.now(), deadline);
        let response = self.attempt(&attempt, request).await;
        match response.and_then(|response| response::parse_json(&response)) {
            Ok(overview) => leaders.update(index, endpoint, &overview),
            Err(_) => leaders.forget(endpoint),
        }
    }

    /// Directs further calls away from `endpoint`, as a leader and as the current one of `endpoints`.
    pub(crate) fn avoid(&self, endpoints: &Balancer, endpoint: &Arc<Endpoint>) {
        self.leaders.iter().for_each(|it| it.forget(endpoint));
        endpoints.leave(endpoint);
    }

    /// Avoids the node of the `failed` attempt, and gives up its idle connections and its address.
    pub(crate) fn leave(&self, endpoints: &Balancer, failed: &Attempt) {
        if let Some(network) = &self.network {
            network.leave(&failed.endpoint, &failed.progress);
        }
        self.avoid(endpoints, &failed.endpoint);
    }

    /// Sends `request` to one endpoint. It is sent again only if TranDB has refused a token that was renewed since.
    pub(crate) async fn attempt(
        &self,
        attempt: &Attempt,
        mut request: Request<Bytes>,
    ) -> Result<Response<Bytes>, AttemptError> {
        attempt.add_to(request.headers_mut());
        if let Some(token) = &self.token {
            let sent = token.authorize(&mut request);
            if token.is_renewable() {
                let response = Box::pin(self.guarded_exchange(attempt, request.clone())).await?;
                if !(response::denies_access(request.method(), &response) && token.renew(&sent)) {
                    return Ok(response);
                }
                token.authorize(&mut request);
            }
        }
        self.guarded_exchange(attempt, request).await
    }

    async fn guarded_exchange(
        &self,
        attempt: &Attempt,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, AttemptError> {
        let exchange = |request| self.exchange(attempt, request);
        match &self.slash_guard {
            Some(guard) if guard.applies_to(&attempt.endpoint, &request) => {
                Box::pin(guard.send(&attempt.endpoint, request, exchange)).await
            }
            _ => exchange(request).await,
        }
    }

    async fn exchange(
        &self,
        attempt: &Attempt,
        mut request: Request<Bytes>,
    ) -> Result<Response<Bytes>, AttemptError> {
        let age = request.extensions_mut().remove();
        // A suspend can come between the start of an attempt and its connection.
        let may_send = || age.as_ref().is_none_or(WriteAge::is_within_limit);
        let is_reported = self.network.is_some();
        attempt.progress.follow(&mut request, is_reported);
        let mut sent = self.transport.send(&attempt.endpoint, request);
        let sent = attempt
            .run(pin!(run_while(may_send, sent.as_mut())))
            .await?;
        let sent = sent.ok_or_else(|| attempt.timed_out(attempt.start.age()))?;
        Ok(sent.map_err(|error| attempt.failed(error))?)
    }
}
