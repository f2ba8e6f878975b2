//! A service for tests that stand in for hyper, so that no request reaches a handler.

use std::{num::NonZeroU16, sync::Arc};

use futures_util::FutureExt as _;
use http::{Response, request};
use trandb_common::{Key, Mutation, TransactionId};
use trandb_database::{Database, ReadSet, ValueWithTtl, transactions::TransactionContext};
use trandb_engine::Reply;
use trandb_local::{LocalShards, MemoryBudget};
use trandb_security::{AccessControl, Principal};
use trandb_telemetry::{metrics::Metrics, traces::Telemetry};

use crate::{
    Arrival, HandlerFuture, Phase, RequestBody, ResponseBody, ResponseFuture, Service,
    commit_request::CommitHead,
    in_flight::{InFlightBytes, Permit},
    rejection::Rejection,
};

#[derive(Clone)]
pub(super) struct WithoutHandlers {
    database: Arc<Database<LocalShards>>,
    in_flight: Arc<InFlightBytes>,
    metrics: Arc<Metrics>,
    pub(super) access: AccessControl,
    telemetry: Telemetry,
}

impl WithoutHandlers {
    pub(super) fn new() -> Self {
        let shards = LocalShards::new(NonZeroU16::MIN, 1, Arc::new(MemoryBudget::new(1 << 20)));
        let database = Database::new(shards, TransactionContext::new(1, 0));
        // Writes with these ids are repeats, and so reach `write_with_id`.
        let key = Key::new("earlier").expect("legal");
        for id in [1, 2].map(TransactionId) {
            let written = database.try_write_once(id, &Mutation::Delete { key: key.clone() });
            assert!(written.is_some());
        }
        // A server learns this in its maintenance.
        let loaded = database.check_loaded(Some(ReadSet::Prefix("")));
        assert_eq!(loaded.now_or_never(), Some(Ok(())));
        Self {
            database: Arc::new(database),
            in_flight: InFlightBytes::new(1 << 20),
            metrics: Arc::default(),
            access: AccessControl::default(),
            telemetry: Telemetry::default(),
        }
    }
}

impl Service for WithoutHandlers {
    type Shards = LocalShards;

    fn handle_parts<B: RequestBody>(&self, _: request::Parts, _: B, _: Arrival) -> ResponseFuture {
        unreachable!("only hyper calls a handler")
    }

    fn read_response(&self, _: &Key, _: Option<ValueWithTtl>) -> Response<ResponseBody> {
        unreachable!("no read of local shards is pending")
    }

    fn write_with_id(
        &self,
        id: TransactionId,
        _: Mutation,
    ) -> impl Future<Output = Result<Reply, Rejection>> + Send {
        std::future::ready(Err(match id {
            TransactionId(2) => {
                Rejection::new(trandb_common::ErrorCode::ShardUnavailable, "No leader.")
            }
            _ => crate::upload::overloaded(),
        }))
    }

    fn begin_commit(
        &self,
        _: CommitHead,
        _: &[u8],
        _: Permit,
        _: &Principal,
    ) -> Option<HandlerFuture> {
        Some(crate::rejected(
            trandb_security::forbidden("A claim.").into(),
        ))
    }

    fn is_health_path(_: &str) -> bool {
        false
    }

    fn enter(&self, _: Phase) {}

    fn is_stopping(&self) -> bool {
        false
    }

    fn refuses_data(&self) -> bool {
        false
    }

    fn database(&self) -> &Database<LocalShards> {
        &self.database
    }

    fn in_flight(&self) -> &Arc<InFlightBytes> {
        &self.in_flight
    }

    fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    fn access(&self) -> &AccessControl {
        &self.access
    }

    fn telemetry(&self) -> &Telemetry {
        &self.telemetry
    }
}
