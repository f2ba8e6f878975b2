//! The layers around a handler: access control, the audit log, telemetry and injected faults.
//!
//! A layer wraps the handler's future only if it has work for that request. So a layer that is off costs a branch.

use std::{future::ready, sync::Arc};

use http::{Response, StatusCode, request};
use tokio::time::sleep;
use trandb_common::limits::VALUE_BYTES_MAX;
use trandb_database::Shards;
use trandb_http::{
    Arrival, HandlerFuture, RequestBody, ResponseBody, rejected,
    rejection::Rejection,
    upload::{self, IncomingBody},
};
use trandb_security::{AccessControl, Audience, Principal, challenge::Challenge};
use trandb_telemetry::{
    metrics::RequestLabels,
    traces::{Observation, Telemetry},
};
use trandb_trace::Recorder;

use super::{
    App, charges::Charges, database_id, event_source::RefusalAsEvent, table, watch_tickets,
};
use crate::testing::Testing;

/// The settings of the layers.
#[derive(Debug, Clone, Default)]
pub struct Layers {
    /// Decides which requests are handled.
    pub access: AccessControl,
    /// Records where their time goes.
    pub telemetry: Telemetry,
    /// Makes requests fail on purpose. `None` without `--testing`.
    pub testing: Option<Arc<Testing>>,
}

impl Layers {
    /// Writes the queued lines and traces. Called before the process exits.
    pub async fn flush(&self) {
        if let Some(exporter) = &self.telemetry.exporter {
            exporter.flush().await;
        }
        if let Some(audit) = &self.access.audit {
            audit.flush();
        }
    }
}

impl<S: Shards> App<S> {
    /// Returns the handler of a request, and whether access control has admitted its client.
    pub(super) fn layered_handler<B: RequestBody>(
        &self,
        mut head: request::Parts,
        mut body: IncomingBody<B>,
        labels: RequestLabels,
        arrival: Arrival,
    ) -> (HandlerFuture, bool) {
        let access = &self.inner.layers.access;
        let (cors, foreign_page) = match access.origins.check(&head) {
            Ok(cors) => (cors, None),
            Err(refusal) => (None, Some(refusal)),
        };
        let is_preflight = cors.as_ref().is_some_and(|cors| cors.is_preflight);
        let audience = if is_preflight {
            Audience::Public
        } else {
            table::audience(labels.route)
        };
        let (invalid_ticket, refusal_as_event) = if labels.route == "/watch" && !is_preflight {
            let invalid_ticket = watch_tickets::redeem(access, &mut head).err();
            (invalid_ticket, RefusalAsEvent::for_request(&head))
        } else {
            (None, None)
        };
        let principal = access.authenticate(&head);
        // These refusals do not depend on the token, so they get no authentication challenge.
        let refusal = arrival.refusal.or(foreign_page);
        let challenge = (access.tokens.is_some() && refusal.is_none()).then(|| {
            if invalid_ticket.is_some() {
                Challenge::TICKET
            } else {
                Challenge::for_request(&head)
            }
        });
        let refusal = refusal
            .or(invalid_ticket)
            .or_else(|| principal.refusal(audience).map(Box::new));
        let is_admitted = refusal.is_none() && audience != Audience::Public;
        let audited = access.audit.as_ref().map(|log| {
            let is_administration = is_admitted && audience == Audience::Admins;
            log.begin(&head, arrival.client, principal.clone(), is_administration)
                .with_reason(refusal.as_deref())
        });

        if let Some(entry) = &audited {
            head.extensions.insert(Arc::clone(&entry.claim));
        }

        let is_restricted = || access.tokens.is_some() || access.tls.clients.is_some();
        let penalty = (!is_admitted && is_restricted()).then(|| {
            self.inner.tarpit.charge(
                body.content_length().unwrap_or(VALUE_BYTES_MAX as u64),
                refusal.is_some(),
            )
        });
        if penalty
            .as_ref()
            .is_some_and(|penalty| penalty.abandons_body)
        {
            body.abandon();
        }
        let mut handler = match refusal {
            Some(problem) => rejected((*problem).into()),
            None if is_preflight => no_content(),
            None => self.admitted_handler(head, body, labels, audience, principal),
        };
        if let Some(challenge) = challenge {
            handler = after(handler, move |response| challenge.add_to(response));
        }
        if let Some(entry) = audited {
            handler = after(handler, |response| entry.finish(response));
        }
        if let Some(refusal_as_event) = refusal_as_event {
            handler = refusal_as_event.wrap(handler);
        }
        if let Some(cors) = cors {
            handler = after(handler, |response| cors.add_headers(response.headers_mut()));
        }
        if let Some(penalty) = penalty.filter(|penalty| !penalty.delay.is_zero()) {
            handler = Box::pin(async move {
                let response = handler.await;
                sleep(penalty.delay).await;
                response
            });
        }
        (handler, is_admitted)
    }

    fn admitted_handler<B: RequestBody>(
        &self,
        head: request::Parts,
        mut body: IncomingBody<B>,
        labels: RequestLabels,
        audience: Audience,
        principal: Principal,
    ) -> HandlerFuture {
        let database_id = match database_id::check(&self.inner.database, &head, audience) {
            Ok(id) => id,
            Err(rejection) => return rejected(rejection),
        };
        let Ok(head_booking) = self.inner.in_flight.book_head(&head) else {
            return rejected(upload::overloaded());
        };
        let observation = match audience {
            Audience::KeyUsers => {
                self.inner
                    .layers
                    .telemetry
                    .observe(labels, Some(&head.headers), || head.uri.path().to_owned())
            }
            // Probes and scrapes would use up the samples.
            _ => None,
        };
        body.admit(self.inner.layers.access.admission(&principal));
        let charges = principal
            .is_metered()
            .then(|| Charges::open(&principal, &mut body, labels.route));
        let mut handler = if self.may_inject_fault(&head.headers, audience) {
            self.handle_with_fault(head, body, principal)
        } else {
            self.dispatch(head, body, principal)
        };
        if let Some(charges) = charges {
            handler = charges.wrap(handler);
        }
        if let Some(booking) = head_booking {
            handler = after(handler, |_| drop(booking));
        }
        if let Some(id) = database_id {
            handler = after(handler, |response| {
                response.headers_mut().insert(database_id::HEADER, id);
            });
        }
        match observation {
            Some(observation) => Box::pin(observe(handler, observation)),
            None => handler,
        }
    }
}

async fn observe(
    handler: HandlerFuture,
    observation: Box<Observation>,
) -> Result<Response<ResponseBody>, Rejection> {
    let (result, spans) = Recorder::run(handler).await;
    let mut response = result.unwrap_or_else(Rejection::into_response);
    observation.add_headers(response.headers_mut());
    observation.finish(response.status(), spans);
    Ok(response)
}

/// Runs `finish` on the handler's response.
fn after(
    handler: HandlerFuture,
    finish: impl FnOnce(&mut Response<ResponseBody>) + Send + 'static,
) -> HandlerFuture {
    Box::pin(async {
        let mut response = handler.await.unwrap_or_else(Rejection::into_response);
        finish(&mut response);
        Ok(response)
    })
}

fn no_content() -> HandlerFuture {
    let mut response = Response::new(ResponseBody::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    Box::pin(ready(Ok(response)))
}
