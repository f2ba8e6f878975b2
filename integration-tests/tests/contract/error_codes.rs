//! Coverage of the error codes by the contract's scripts.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::OnceCell;
use trandb_common::{ErrorCode, Outcome, Problem};
use trandb_integration_tests::{
    contract::{self, Exchange, Target},
    in_process::LoopbackServer,
};
use trandb_server::http::Phase;

use super::internal_state;

/// Returns the reason why a code cannot be provoked, or `None` if the scripts cover it.
fn reason_for_absence(code: ErrorCode) -> Option<&'static str> {
    match code {
        ErrorCode::InvalidKey
        | ErrorCode::InvalidUtf8
        | ErrorCode::InvalidHeader
        | ErrorCode::InvalidQuery
        | ErrorCode::MalformedBody
        | ErrorCode::KeyNotFound
        | ErrorCode::RouteNotFound
        | ErrorCode::MethodNotAllowed
        | ErrorCode::RequestTimeout
        | ErrorCode::PreconditionFailed
        | ErrorCode::ValueTooLarge
        | ErrorCode::KeyTooLongInPath
        | ErrorCode::UnsupportedMediaType
        | ErrorCode::LockTimeout
        | ErrorCode::Overloaded
        | ErrorCode::NotReady
        | ErrorCode::MemoryFull
        | ErrorCode::DuplicateKey
        | ErrorCode::EmptyTransaction
        | ErrorCode::KeyTooLongInBody
        | ErrorCode::TransactionNotFound
        | ErrorCode::Conflict
        | ErrorCode::ClusterConflict
        | ErrorCode::TransactionTooLarge
        | ErrorCode::NotAnInteger
        | ErrorCode::IntegerOverflow
        | ErrorCode::CursorExpired
        | ErrorCode::Forbidden
        | ErrorCode::IdReused => None,
        ErrorCode::ShardUnavailable | ErrorCode::OutcomeUnknown => Some("all shards are local"),
        ErrorCode::MemberNotFound => Some("the server runs alone"),
        ErrorCode::Unauthorized => Some("the server has no tokens"),
        ErrorCode::DiskFull => Some("nothing is written to a disk"),
        ErrorCode::HostNotAllowed
        | ErrorCode::WrongDatabase
        | ErrorCode::LockLost
        | ErrorCode::UnsupportedTransferCoding => Some("no script sends such a header"),
    }
}

#[tokio::test]
async fn every_error_code_is_covered() {
    let provoked: BTreeSet<_> = all_problems()
        .await
        .iter()
        .map(|(_, problem)| (problem.code.to_string(), problem.status))
        .collect();
    for code in ErrorCode::ALL {
        let seen = provoked.contains(&(code.as_str().to_owned(), code.status()));
        match reason_for_absence(code) {
            None => assert!(seen, "no script covers {code:?}"),
            Some(reason) => assert!(!seen, "{code:?} came, although {reason}"),
        }
    }
}

#[tokio::test]
async fn problems_match_their_error_codes() {
    let by_name: BTreeMap<_, _> = ErrorCode::ALL
        .iter()
        .map(|code| ((code.as_str(), code.status()), code))
        .collect();
    for (exchange, problem) in all_problems().await {
        let about = exchange.request.about;
        let code = by_name[&(problem.code.as_ref(), problem.status)];
        assert_eq!(problem.outcome, code.outcome(), "{about}");
        if *code != ErrorCode::TransactionNotFound {
            assert_eq!(problem.outcome, Outcome::NotCommitted, "{about}");
        }
        assert_eq!(problem.retryable, code.retryable(), "{about}");
        assert_eq!(problem.retry_after_ms, code.retry_after_ms(), "{about}");
        assert_eq!(problem.title, code.title(), "{about}");
        let header = exchange.response.header("retry-after");
        let seconds = problem
            .retry_after_ms
            .map(|ms| ms.div_ceil(1000).to_string());
        assert_eq!(header, seconds.as_deref(), "{about}");
        assert_eq!(
            exchange.response.header("cache-control"),
            Some("no-store"),
            "{about}"
        );
    }
}

#[tokio::test]
async fn every_error_response_is_a_problem() {
    let mut refused = 0;
    for exchange in all_exchanges().await {
        let Exchange { request, response } = exchange;
        match response.status {
            200 | 204 | 304 => continue,
            _ if request.method == "HEAD" => {
                let content_type = response.header("content-type");
                assert_eq!(
                    content_type,
                    Some("application/problem+json"),
                    "{}",
                    request.about
                );
            }
            _ => drop(response.problem()),
        }
        refused += 1;
    }
    assert!(
        refused > 100,
        "only {refused} errors: the scripts did not run"
    );
}

/// Returns all error responses with their exchanges.
async fn all_problems() -> Vec<(&'static Exchange, Problem)> {
    let with_problem = |exchange: &&Exchange| {
        let content_type = exchange.response.header("content-type");
        content_type == Some("application/problem+json") && !exchange.response.body.is_empty()
    };
    let exchanges = all_exchanges().await.iter().filter(with_problem);
    exchanges
        .map(|exchange| (exchange, exchange.response.problem()))
        .collect()
}

/// Returns the exchanges of all scripts, over a socket, and of the tests in
/// [`internal_state`](crate::contract::internal_state). They run once for all tests.
pub(crate) async fn all_exchanges() -> &'static [Exchange] {
    static EXCHANGES: OnceCell<Vec<Exchange>> = OnceCell::const_new();
    EXCHANGES.get_or_init(run_all_scripts).await
}

async fn run_all_scripts() -> Vec<Exchange> {
    let mut exchanges = Vec::new();
    for script in contract::scripts() {
        let server = LoopbackServer::start(script.flags).await;
        let run = contract::run_script(&script, &Target::Socket(server.address)).await;
        exchanges.extend(run.exchanges);
    }
    exchanges.extend(
        internal_state::at_phase("leaving", Phase::LameDuck)
            .await
            .exchanges,
    );
    exchanges.extend(
        internal_state::at_phase("draining", Phase::Draining)
            .await
            .exchanges,
    );
    exchanges.extend(internal_state::in_flight().await.exchanges);
    // Socket operations do not work while time is paused.
    tokio::time::pause();
    exchanges.extend(internal_state::locked().await.exchanges);
    exchanges.extend(internal_state::occupied().await.exchanges);
    exchanges
}
