//! TLS, tokens, the audit log, traces and the slow log, on real processes.

mod audit;
mod browsers;
mod certificates;
mod connections;
mod fair_shares;
mod following;
mod handshakes;
mod http2;
mod inputs;
mod policies;
mod secrets;
mod service;
mod telemetry;
mod tls;
mod tokens;
mod watches;
