//! The metrics of certificates and tokens.

use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::{Registry, Unit},
};

use super::AccessControl;
use crate::{fair_shares::Shares, reload::Reloaded, tls::Tls};

impl AccessControl {
    /// Registers the metrics of certificates, tokens and the audit log.
    pub fn register(&self, registry: &mut Registry) {
        let Tls { clients, peers } = &self.tls;
        let expiries = [
            (
                "client",
                clients.as_ref().map(|tls| tls.get().expiry.as_secs()),
            ),
            (
                "peer",
                peers
                    .as_ref()
                    .and_then(|tls| Some(tls.get().expiry?.as_secs())),
            ),
        ];
        if let Some(gauges) = gauges("listener", expiries) {
            registry.register_with_unit(
                "tls_certificate_expiry_timestamp",
                "End of the validity of the certificate in use",
                Unit::Seconds,
                gauges,
            );
        }
        let failures = [
            ("tls", clients.as_deref().map(Reloaded::is_failing)),
            ("peer-tls", peers.as_deref().map(Reloaded::is_failing)),
            ("tokens", self.tokens.as_deref().map(Reloaded::is_failing)),
        ];
        if let Some(gauges) = gauges("setting", failures) {
            registry.register(
                "reload_failing",
                "1 if the files of a setting are invalid, and their previous content is in use",
                gauges,
            );
        }
        if let Some(tokens) = &self.tokens {
            register_delays(&tokens.get().shares, registry);
        }
    }
}

/// Registers a counter for each token that has been slowed.
fn register_delays(shares: &Shares, registry: &mut Registry) {
    let counters = Family::<[(&str, String); 1], Counter>::default();
    for share in shares.iter().filter(|share| share.delayed_requests() > 0) {
        let name = share
            .name()
            .replace(|it: char| it.is_control() || matches!(it, '"' | '\\'), "_");
        counters
            .get_or_create(&[("token", name)])
            .inc_by(share.delayed_requests());
    }
    registry.register(
        "token_delayed_requests",
        "Requests that were delayed because their token used more than its share of a saturated server",
        counters,
    );
}

type Gauges = Family<[(&'static str, &'static str); 1], Gauge>;

/// Returns a gauge for each value that is present, or `None` if there is none.
fn gauges<T: TryInto<i64>>(
    label: &'static str,
    values: impl IntoIterator<Item = (&'static str, Option<T>)>,
) -> Option<Gauges> {
    let mut gauges: Option<Gauges> = None;
    for (name, value) in values {
        if let Some(value) = value.and_then(|value| value.try_into().ok()) {
            gauges
                .get_or_insert_default()
                .get_or_create(&[(label, name)])
                .set(value);
        }
    }
    gauges
}
