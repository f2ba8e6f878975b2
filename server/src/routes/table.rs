//! The table of routes. The router, the OpenAPI description, the labels of the metrics and the
//! rules for health requests are all generated from it.
//!
//! A new route is a handler with a `utoipa::path` attribute and a row here: path, method, handler
//! and the error codes of its responses. A row without one of these does not compile, and a handler
//! without a row is dead code. Only a test compiles the attributes: it records `openapi.json`.

use std::{
    future::ready,
    sync::{Arc, LazyLock},
};

use axum::{
    Router,
    extract::Request,
    response::{IntoResponse, Response},
    routing::MethodRouter,
};
use http::{Method, header::CONTENT_TYPE, request};
use trandb_common::ErrorCode;
use trandb_database::Shards;
use trandb_http::{Phase, key_segment, rejection::Rejection};
use trandb_security::Audience;

use super::{
    Inner, activity, admin, backup, claims, diagnostics, listing, many_keys, metrics, ops, page,
    range_deletion, readiness, reset, sessions, slow, snapshots, transactions, updates, watch,
    watch_tickets,
};

/// Generates everything from rows of the form `path { method module::handler [error codes] }`.
macro_rules! routes {
    (
        direct { $($direct:literal {
            $($direct_method:ident $direct_module:ident::$direct_handler:ident [$($direct_code:ident)+])+
        })+ }
        routed { $($routed:literal {
            $($routed_method:ident $routed_module:ident::$routed_handler:ident [$($routed_code:ident)+])+
        })+ }
        health { $($health:literal {
            $health_method:ident $health_module:ident::$health_handler:ident [$($health_code:ident)+]
        })+ }
    ) => {
        /// The operations of all routes, as their handlers describe them.
        #[cfg(test)]
        #[derive(utoipa::OpenApi)]
        #[openapi(paths(
            $($(super::$direct_module::$direct_handler,)+)+
            $($($routed_module::$routed_handler,)+)+
            $($health_module::$health_handler,)+
        ))]
        pub(super) struct Operations;

        /// The error codes of each path and method.
        #[cfg(test)]
        const ERRORS: &[(&str, &str, &[ErrorCode])] = &[
            $($(($direct, stringify!($direct_method), &[$(ErrorCode::$direct_code),+]),)+)+
            $($(($routed, stringify!($routed_method), &[$(ErrorCode::$routed_code),+]),)+)+
            $(($health, stringify!($health_method), &[$(ErrorCode::$health_code),+]),)+
        ];

        /// The paths of all routes and of the page.
        const PATHS: &[&str] = &[$($direct,)+ $($routed,)+ $($health,)+ "/"];

        const HEALTH_PATHS: &[&str] = &[$($health),+];

        fn axum_routes<S: Shards>() -> Router<Arc<Inner<S>>> {
            let mut router = Router::new();
            $(
                let handlers = MethodRouter::new()$(.$routed_method($routed_module::$routed_handler))+;
                router = add_route(router, $routed, &[$(stringify!($routed_method)),+], handlers);
            )+
            $(
                let handlers = MethodRouter::new().$health_method($health_module::$health_handler);
                router = add_route(router, $health, &[stringify!($health_method)], handlers);
            )+
            router
        }
    };
}

routes! {
    // Dispatched by `App`, without axum's router.
    direct {
        "/keys/{key}" {
            get keys::get [
                InvalidKey InvalidUtf8 InvalidHeader InvalidQuery KeyNotFound PreconditionFailed
                KeyTooLongInPath LockTimeout Overloaded NotReady ShardUnavailable CursorExpired
            ]
            put keys::put [
                InvalidKey InvalidUtf8 InvalidHeader InvalidQuery MalformedBody RequestTimeout
                PreconditionFailed ValueTooLarge KeyTooLongInPath UnsupportedMediaType IdReused
                LockTimeout Overloaded NotReady ShardUnavailable OutcomeUnknown MemoryFull DiskFull
                Conflict LockLost
            ]
            delete keys::delete [
                InvalidKey InvalidUtf8 InvalidHeader InvalidQuery PreconditionFailed
                KeyTooLongInPath UnsupportedMediaType IdReused LockTimeout Overloaded NotReady
                ShardUnavailable OutcomeUnknown DiskFull LockLost
            ]
        }
    }
    routed {
        "/keys/{key}/add" {
            post updates::add [
                InvalidKey InvalidUtf8 InvalidQuery MalformedBody RequestTimeout PreconditionFailed
                ValueTooLarge KeyTooLongInPath UnsupportedMediaType IdReused LockTimeout Overloaded
                NotReady ShardUnavailable OutcomeUnknown DiskFull MemoryFull NotAnInteger IntegerOverflow
                Conflict LockLost
            ]
        }
        "/keys/{key}/append" {
            post updates::append [
                InvalidKey InvalidUtf8 InvalidQuery MalformedBody RequestTimeout PreconditionFailed
                ValueTooLarge KeyTooLongInPath UnsupportedMediaType IdReused LockTimeout Overloaded
                NotReady ShardUnavailable OutcomeUnknown DiskFull MemoryFull Conflict LockLost
            ]
        }
        "/keys/{key}/max" {
            post updates::max [
                InvalidKey InvalidUtf8 InvalidQuery MalformedBody RequestTimeout PreconditionFailed
                ValueTooLarge KeyTooLongInPath UnsupportedMediaType IdReused LockTimeout Overloaded
                NotReady ShardUnavailable OutcomeUnknown DiskFull MemoryFull NotAnInteger Conflict LockLost
            ]
        }
        "/keys/{key}/ttl" {
            post updates::set_ttl [
                InvalidKey InvalidUtf8 InvalidQuery MalformedBody RequestTimeout PreconditionFailed
                ValueTooLarge KeyTooLongInPath UnsupportedMediaType IdReused LockTimeout Overloaded
                NotReady ShardUnavailable OutcomeUnknown DiskFull KeyNotFound LockLost
            ]
            delete updates::persist [
                InvalidKey InvalidUtf8 InvalidQuery MalformedBody RequestTimeout PreconditionFailed
                ValueTooLarge KeyTooLongInPath UnsupportedMediaType IdReused LockTimeout Overloaded
                NotReady ShardUnavailable OutcomeUnknown DiskFull KeyNotFound LockLost
            ]
        }
        "/transactions" {
            post transactions::commit [
                InvalidKey InvalidHeader InvalidQuery MalformedBody DuplicateKey EmptyTransaction
                KeyTooLongInBody RequestTimeout Conflict ValueTooLarge TransactionTooLarge
                UnsupportedMediaType IdReused LockTimeout Overloaded NotReady ShardUnavailable
                OutcomeUnknown MemoryFull DiskFull KeyNotFound NotAnInteger IntegerOverflow LockLost
            ]
        }
        "/transactions/{id}" {
            get transactions::status [
                TransactionNotFound LockTimeout Overloaded NotReady ShardUnavailable
            ]
        }
        "/transactions/{id}/abort" {
            post transactions::abort [
                TransactionNotFound LockTimeout Overloaded NotReady ShardUnavailable OutcomeUnknown
                DiskFull
            ]
        }
        "/keys" {
            get listing::list [InvalidQuery CursorExpired LockTimeout Overloaded NotReady ShardUnavailable DiskFull]
            delete range_deletion::delete [
                LockLost InvalidQuery LockTimeout Overloaded NotReady ShardUnavailable OutcomeUnknown MemoryFull DiskFull
            ]
        }
        "/count" {
            get listing::count [InvalidQuery CursorExpired LockTimeout Overloaded NotReady ShardUnavailable DiskFull]
        }
        "/values" {
            get many_keys::get [
                InvalidQuery DuplicateKey TransactionTooLarge LockTimeout Overloaded NotReady
                ShardUnavailable MemoryFull DiskFull CursorExpired
            ]
        }
        "/watch" {
            get watch::watch [InvalidQuery CursorExpired LockTimeout Overloaded NotReady ShardUnavailable DiskFull]
        }
        "/snapshots" {
            get snapshots::list [InvalidQuery LockTimeout Overloaded NotReady ShardUnavailable]
            post snapshots::open [
                InvalidQuery MalformedBody RequestTimeout ValueTooLarge LockTimeout Overloaded NotReady
                ShardUnavailable DiskFull
            ]
        }
        "/snapshots/{id}" {
            delete snapshots::end [InvalidQuery LockTimeout Overloaded NotReady ShardUnavailable DiskFull]
        }
        "/snapshots/{id}/renew" {
            post snapshots::renew [
                InvalidQuery MalformedBody RequestTimeout ValueTooLarge CursorExpired LockTimeout Overloaded NotReady
                ShardUnavailable
            ]
        }
        "/sessions" {
            get sessions::list [InvalidQuery LockTimeout Overloaded NotReady ShardUnavailable]
            post sessions::open [
                InvalidQuery MalformedBody RequestTimeout ValueTooLarge LockTimeout Overloaded NotReady
                ShardUnavailable MemoryFull DiskFull
            ]
        }
        "/sessions/{id}" {
            delete sessions::close [InvalidQuery Overloaded NotReady ShardUnavailable OutcomeUnknown DiskFull]
        }
        "/sessions/{id}/renew" {
            post sessions::renew [InvalidQuery Conflict LockTimeout Overloaded NotReady ShardUnavailable DiskFull]
        }
        "/claims" { get claims::list [InvalidQuery LockTimeout Overloaded NotReady ShardUnavailable] }
        "/watch/tickets" { post watch_tickets::create [InvalidQuery Overloaded NotReady] }
        "/cluster/remove" {
            post admin::remove [
                InvalidQuery MemberNotFound ClusterConflict UnsupportedMediaType Overloaded NotReady
                OutcomeUnknown
            ]
        }
        "/cluster/transfer" {
            post admin::transfer [
                InvalidQuery MemberNotFound ClusterConflict UnsupportedMediaType Overloaded NotReady
                OutcomeUnknown
            ]
        }
        "/cluster/replicas" {
            post admin::set_replicas [
                InvalidQuery ClusterConflict UnsupportedMediaType Overloaded NotReady OutcomeUnknown
            ]
        }
        "/cluster/leader-zone" {
            post admin::set_leader_zone [
                InvalidQuery ClusterConflict UnsupportedMediaType Overloaded NotReady OutcomeUnknown
            ]
        }
        "/cluster/reshard" {
            post admin::reshard [
                InvalidQuery ClusterConflict UnsupportedMediaType Overloaded NotReady OutcomeUnknown
            ]
        }
        "/cluster/recover" {
            get admin::plan_recovery [InvalidQuery MemberNotFound ClusterConflict Overloaded NotReady OutcomeUnknown]
            post admin::recover [
                InvalidQuery MemberNotFound ClusterConflict UnsupportedMediaType Overloaded NotReady
                OutcomeUnknown
            ]
        }
        "/backup" {
            get backup::backup [
                InvalidQuery ClusterConflict Overloaded NotReady ShardUnavailable DiskFull
            ]
        }
        "/testing/reset" { post reset::reset [InvalidQuery Overloaded NotReady OutcomeUnknown] }
        "/slow" { get slow::show [Overloaded NotReady] }
        "/limits" { get ops::limits [Overloaded NotReady] }
        "/openapi.json" { get self::describe [Overloaded NotReady] }
    }
    // Served until the process ends, and on connections above the connection limit.
    health {
        "/livez" { get ops::livez [Overloaded] }
        "/readyz" { get readiness::readyz [Overloaded NotReady] }
        "/metrics" { get metrics::show [Overloaded] }
        "/cluster" { get ops::cluster [InvalidQuery Overloaded] }
        "/activity" { get activity::show [InvalidQuery Overloaded] }
        "/diagnostics" { get diagnostics::show [Overloaded] }
    }
}

/// Builds the router for all routes but `/keys/{key}`.
pub(super) fn router<S: Shards>(inner: Arc<Inner<S>>) -> Router {
    axum_routes().fallback(page_or_not_found).with_state(inner)
}

/// Adds the handlers of a path, and the rejection of all methods but theirs.
fn add_route<S: Clone + Send + Sync + 'static>(
    mut router: Router<S>,
    template: &'static str,
    methods: &[&str],
    handlers: MethodRouter<S>,
) -> Router<S> {
    let allow: Arc<str> = methods
        .join(", ")
        .to_uppercase()
        .replace("GET", "GET, HEAD")
        .into();
    let handlers = handlers.fallback(move || {
        let rejection = Rejection::method_not_allowed(&allow);
        ready(if template.starts_with("/keys/") {
            rejection.with_detail("Write a `/` in a key as %2F.")
        } else {
            rejection
        })
    });
    // axum matches no empty parameter, but the handler explains that mistake better than a 404.
    if let Some((before, rest)) = template.split_once('{')
        && let Some((_, after)) = rest.split_once('}')
    {
        router = router.route(&format!("{before}{after}"), handlers.clone());
    }
    router.route(template, handlers)
}

#[cfg_attr(test, utoipa::path(
    get, path = "/openapi.json", tag = "operation", operation_id = "openapi",
    summary = "This description",
    responses((status = 200, description = "OpenAPI 3.1", body = Object)),
))]
async fn describe() -> impl IntoResponse {
    static DOCUMENT: LazyLock<String> = LazyLock::new(|| {
        let document = serde_json::from_str::<serde_json::Value>(include_str!("openapi.json"));
        document.expect("a test compares the file").to_string()
    });
    ([(CONTENT_TYPE, "application/json")], DOCUMENT.as_str())
}

/// The page is no route of the API: programs get a 404 at `/`.
async fn page_or_not_found(request: Request) -> Result<Response, Rejection> {
    if page::is_requested(&request) {
        return Ok(page::response());
    }
    let detail = if request.uri().path().starts_with("/keys/") {
        "A key is one segment of the path. Write a `/` in a key as %2F."
    } else {
        "The interface is described at /openapi.json."
    };
    Err(Rejection::new(ErrorCode::RouteNotFound, detail))
}

/// Rejects new requests during shutdown, except for health. A node that has left its cluster rejects those for data.
pub(super) fn refusal<S: Shards>(inner: &Inner<S>, head: &request::Parts) -> Option<Rejection> {
    if !inner.refuses_data() {
        return None;
    }
    let path = head.uri.path();
    let is_exempt = is_health_path(path) || head.method == Method::OPTIONS;
    let is_refused = is_data_path(path) || (inner.has_reached(Phase::Draining) && !is_exempt);
    is_refused.then(|| inner.refusal())
}

fn is_data_path(path: &str) -> bool {
    let template = path_template(path);
    template == "/backup" || matches!(audience(template), Audience::KeyUsers)
}

/// Returns whether a path belongs to a health route.
pub(super) fn is_health_path(path: &str) -> bool {
    HEALTH_PATHS.contains(&path)
}

/// Returns the clients that may use a path template. A route that is not named here needs `admin`.
pub(super) fn audience(template: &str) -> Audience {
    match template {
        "/keys/{key}"
        | "/keys"
        | "/keys/{key}/add"
        | "/keys/{key}/append"
        | "/keys/{key}/max"
        | "/keys/{key}/ttl"
        | "/count"
        | "/values"
        | "/watch"
        | "/watch/tickets"
        | "/snapshots"
        | "/snapshots/{id}"
        | "/snapshots/{id}/renew"
        | "/sessions"
        | "/sessions/{id}"
        | "/sessions/{id}/renew"
        | "/claims"
        | "/transactions"
        | "/transactions/{id}"
        | "/transactions/{id}/abort" => Audience::KeyUsers,
        "/" | "/livez" | "/readyz" => Audience::Public,
        "/metrics" | "/activity" | "/cluster" | "/limits" | "/openapi.json" | "other" => {
            Audience::Authenticated
        }
        _ => Audience::Admins,
    }
}

/// Returns whether fair shares may delay the requests of a path template. They spare the requests that keep a lock alive,
/// or that end something which has begun.
pub(super) fn waits_for_turn(template: &str) -> bool {
    template == "/keys/{key}"
        || (audience(template) == Audience::KeyUsers && !template.contains("{id}"))
}

/// Returns the error codes of an operation.
#[cfg(test)]
pub(super) fn error_codes(path: &str, method: &str) -> &'static [ErrorCode] {
    let row = ERRORS.iter().find(|row| (row.0, row.1) == (path, method));
    row.map_or(&[], |(_, _, codes)| codes)
}

/// Returns the path template of the route for `path`, such as `/keys/{key}`, or `other`.
pub(super) fn path_template(path: &str) -> &'static str {
    // By far the most requests.
    if key_segment(path).is_some() {
        return "/keys/{key}";
    }
    if let Some(literal) = PATHS.iter().find(|template| **template == path) {
        return literal;
    }
    let matches = |template: &&&str| {
        let mut segments = path.split('/');
        let mut expected = template.split('/');
        expected.all(|expected| {
            segments
                .next()
                .is_some_and(|segment| expected.starts_with('{') || segment == expected)
        }) && segments.next().is_none()
    };
    PATHS.iter().find(matches).copied().unwrap_or("other")
}

#[cfg(test)]
mod tests {
    use tower_service::Service as _;

    use super::*;

    #[test]
    fn only_probes_and_scrapes_are_health_routes() {
        let paths = ["/livez", "/readyz", "/metrics", "/keys/a", "/limits"];
        assert_eq!(paths.map(is_health_path), [true, true, true, false, false]);
    }

    #[tokio::test]
    async fn any_set_of_methods_has_its_allow_header() {
        let handlers = MethodRouter::new().put(async || ()).get(async || ());
        let mut router = add_route(Router::new(), "/new/{name}", &["put", "get"], handlers);
        for path in ["/new/a", "/new/"] {
            let request = Request::post(path).body(axum::body::Body::empty());
            let Ok(response) = router.call(request.expect("a request")).await;
            assert_eq!(response.headers()["allow"], "PUT, GET, HEAD", "{path}");
        }
    }

    #[test]
    fn paths_map_to_their_templates() {
        for (path, template) in [
            ("/keys/a%2Fb", "/keys/{key}"),
            ("/keys", "/keys"),
            ("/keys/a/b", "other"),
            ("/transactions", "/transactions"),
            ("/transactions/1", "/transactions/{id}"),
            ("/transactions/1/abort", "/transactions/{id}/abort"),
            ("/transactions/1/x", "other"),
            ("/cluster/remove", "/cluster/remove"),
            ("/livez", "/livez"),
            ("/livez/", "other"),
            ("/", "/"),
            ("", "other"),
        ] {
            assert_eq!(path_template(path), template, "{path}");
        }
    }
}
