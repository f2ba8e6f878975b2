//! Programs of the whole API against the reference model, and stores with bugs that the model must find.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use serde_json::Value as Json;
use tokio::time::{Instant, sleep};
use trandb_common::{KeyRange, predicate::Predicates};
use trandb_database::{
    Shards,
    hook::{Hook, Hooked},
    shards::ShardError,
};
use trandb_engine::{Command, Limit, Query, QueryReply, Reply, ShardId};
use trandb_integration_tests::{
    campaign::{is_single_run, search},
    counts::Counts,
    faults::{
        memory_pressure::CEILING_EXCEEDED,
        restarts::Restarts,
        weak_spots::{WEAK_DISK_HIT, WEAK_SPOT_HIT},
    },
    in_process::InProcessServer,
    programs::{
        FOREIGN_WRITE_REFUSED, Feature, PROMOTED, RESTORED, TARGET_RESTARTED, UNJUDGED,
        on_single_server, race_on_single_server, scenario, scenario_with, with_outage,
        with_partitions,
    },
    raw_http::Request,
    runner::{RunEnd, budgets::OUTCOMES_FULL, run_simulated, run_simulated_on},
    scenario::SmallLimits,
    seed::{Seed, Seeds},
};
use trandb_model::coverage;

const SEEDS: u64 = 150;

/// The parts of the API that no simulated program reaches, by their endings, and the tests that have them.
const ELSEWHERE: &[(&str, &[&str])] = &[
    (
        "contract",
        &[
            " x-request-id",
            "error key_too_long",
            "DELETE /keys trandb-lock",
        ],
    ),
    (
        "simulation::sockets, since a backup uses a thread",
        &["GET /backup"],
    ),
    (
        "faults",
        &[
            "error request_timeout",
            "error host_not_allowed",
            "error unsupported_transfer_coding",
        ],
    ),
    (
        "access::watches",
        &[
            "GET /watch ticket",
            "GET /watch errors",
            "/watch/tickets",
            "/watch/tickets key",
            "/watch/tickets prefix",
            "/watch/tickets ttl",
        ],
    ),
    ("client::databases", &["error wrong_database"]),
    (
        "client::copies::loading",
        &[
            "GET /count trandb-partial",
            "HEAD /keys/{} trandb-partial",
            "POST /transactions trandb-partial",
        ],
    ),
    ("cluster", &["error member_not_found", "GET /cluster probe"]),
];

#[test]
#[ignore = "slow: just check"]
fn random_programs() {
    let seeds = Seeds::from_env(SEEDS);
    let draw = |seed| on_single_server(scenario(seed));
    let counts = search("programs::random_programs", &seeds, draw, run_simulated);
    let counts = counts.unwrap_or_else(|found| panic!("{found}"));
    // Other seeds may miss a rare part.
    if seeds.is_default() && !is_single_run(&seeds) {
        assert_covers_everything(&counts);
    }
}

#[test]
#[ignore = "slow: just check"]
fn races() {
    let (seeds, draw) = (Seeds::from_env(SEEDS), race_on_single_server);
    let counts = search("programs::races", &seeds, draw, run_simulated);
    counts.unwrap_or_else(|found| panic!("{found}"));
}

/// Snapshots under contention.
#[test]
fn snapshots() {
    assert_legal(
        "programs::snapshots",
        &[
            Feature::Snapshots,
            Feature::Watches,
            Feature::Listings,
            Feature::Ranges,
        ],
    );
}

/// Sessions with several keys.
#[test]
fn sessions() {
    assert_legal(
        "programs::sessions",
        &[Feature::Sessions, Feature::Ranges, Feature::Updates],
    );
}

/// Claims beside all kinds of writes, and beside the deletions that pass them.
#[test]
fn claims() {
    assert_legal(
        "programs::claims",
        &[
            Feature::Claims,
            Feature::Ranges,
            Feature::Listings,
            Feature::Expiry,
            Feature::Sessions,
            Feature::Ids,
        ],
    );
}

/// Requests within partitions beside those across them.
#[test]
fn partitions() {
    let features = [
        Feature::Ranges,
        Feature::Listings,
        Feature::Snapshots,
        Feature::Sessions,
        Feature::Watches,
        Feature::FullWatches,
    ];
    let draw = |seed| on_single_server(with_partitions(scenario_with(seed, &features)));
    let counts = search(
        "programs::partitions",
        &Seeds::from_env(25),
        draw,
        run_simulated,
    );
    counts.unwrap_or_else(|found| panic!("{found}"));
}

/// Ranges, snapshots and sessions need all shards.
#[test]
fn a_shard_stays_down() {
    let features = [
        Feature::Ranges,
        Feature::Snapshots,
        Feature::Sessions,
        Feature::Ids,
    ];
    let draw = |seed| with_outage(scenario_with(seed, &features));
    let counts = search(
        "programs::a_shard_stays_down",
        &Seeds::from_env(10),
        draw,
        run_simulated,
    );
    counts.unwrap_or_else(|found| panic!("{found}"));
}

fn assert_legal(test: &str, features: &[Feature]) {
    let counts = search(
        test,
        &Seeds::from_env(15),
        |seed| on_single_server(scenario_with(seed, features)),
        run_simulated,
    );
    counts.unwrap_or_else(|found| panic!("{found}"));
}

fn assert_covers_everything(counts: &Counts) {
    let unjudged = counts.faults.get(UNJUDGED).copied().unwrap_or(0);
    assert!(unjudged * 10 < counts.runs, "{counts}");
    let features = || {
        Feature::ALL
            .into_iter()
            .filter(|feature| *feature != Feature::Backups)
    };
    let mut missing = parts_of_the_description();
    missing.extend(
        features().flat_map(|one| features().map(move |other| coverage::meeting(one, other))),
    );
    missing.extend(
        [
            "snapshot_ended",
            "snapshot_lost",
            "outside_snapshot",
            "session_ended",
            "session_full",
            "session_required",
            "outcomes_full",
            "claimed",
            "claim_ended",
        ]
        .map(coverage::error),
    );
    let limits = Limit::ALL
        .iter()
        .filter(|limit| !SmallLimits::OF_CLUSTERS.contains(limit));
    missing.extend(limits.copied().map(SmallLimits::coverage_name));
    missing.retain(|part| !counts.coverage.contains(part));
    for ending in ELSEWHERE.iter().flat_map(|(_, endings)| *endings) {
        let before = missing.len();
        missing.retain(|part| !part.ends_with(ending));
        assert!(missing.len() < before, "programs now reach {ending:?}");
    }
    let faults = [
        "watch cut",
        "coordinator crashed",
        "lock round crashed",
        "shard response lost",
        RESTORED,
        PROMOTED,
        FOREIGN_WRITE_REFUSED,
        TARGET_RESTARTED,
        "server crashed",
        "server stopped",
        "shard down",
        OUTCOMES_FULL,
        CEILING_EXCEEDED,
        WEAK_SPOT_HIT,
        WEAK_DISK_HIT,
    ];
    missing.extend(
        faults
            .into_iter()
            .filter(|fault| !counts.faults.contains_key(*fault))
            .map(str::to_owned),
    );
    assert!(missing.is_empty(), "never occurred: {missing:#?}");
}

/// All operations, options and errors of `/openapi.json`, as [`coverage`] names them.
fn parts_of_the_description() -> BTreeSet<String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .expect("a runtime");
    let response = runtime.block_on(async {
        InProcessServer::new(&[])
            .send_request(&Request::get("/openapi.json"))
            .await
    });
    let description: Json = serde_json::from_slice(&response.body).expect("JSON");
    let mut parts = BTreeSet::new();
    for (path, methods) in entries(&description["paths"]) {
        // A `HEAD` is its `GET` without the body, except that of a key.
        for (method, operation) in
            entries(methods).filter(|(method, _)| *method != "head" || path == "/keys/{key}")
        {
            let name = format!(
                "{} {}",
                method.to_uppercase(),
                path.replace("{key}", "{}").replace("{id}", "{}")
            );
            let parameters =
                elements(&operation["parameters"]).filter(|parameter| parameter["in"] != "path");
            let mut options: Vec<_> = parameters
                .map(|parameter| text(&parameter["name"]).to_lowercase())
                .collect();
            let body = resolve(
                &operation["requestBody"]["content"]["application/json"]["schema"],
                &description,
            );
            for (field, schema) in entries(&body["properties"]) {
                options.push(field.clone());
                for (inner, schema) in
                    entries(&resolve(&schema["items"], &description)["properties"])
                {
                    options.push(format!("{field}.{inner}"));
                    let values = elements(&resolve(schema, &description)["enum"]);
                    options.extend(values.map(|value| format!("{field}.{inner}={}", text(value))));
                }
            }
            parts.extend(options.iter().map(|option| format!("{name} {option}")));
            parts.insert(name);
            for (_, response) in entries(&operation["responses"]) {
                let codes = &response["content"]["application/problem+json"]["schema"]["properties"]
                    ["code"]["enum"];
                parts.extend(elements(codes).map(|code| coverage::error(text(code))));
            }
        }
    }
    parts
}

fn resolve<'a>(schema: &'a Json, description: &'a Json) -> &'a Json {
    let target = schema["$ref"]
        .as_str()
        .and_then(|reference| description.pointer(&reference[1..]));
    target.unwrap_or(schema)
}

fn entries(object: &Json) -> impl Iterator<Item = (&String, &Json)> {
    object.as_object().into_iter().flatten()
}

fn elements(list: &Json) -> impl Iterator<Item = &Json> {
    list.as_array().into_iter().flatten()
}

fn text(field: &Json) -> &str {
    field.as_str().expect("a text")
}

#[test]
fn a_seed_repeats_its_run() {
    let mut scenarios = (1..).map(|seed| on_single_server(scenario(Seed(seed))));
    let writes_snapshots = |restarts: &Restarts| restarts.log_bytes < 1 << 20;
    let scenario = scenarios.find(|it| it.restarts.as_ref().is_some_and(writes_snapshots));
    let scenario = scenario.expect("endless seeds");
    let [first, second] = [(); 2].map(|()| run_simulated(&scenario).trace);
    assert!(first == second, "the traces differ");
}

/// A deliberate bug of the first shard.
#[derive(Debug, Clone, Copy)]
enum Bug {
    /// It changes the conditions and ranges of each command.
    Predicates(fn(&mut Predicates)),
    /// It confirms the ranges of an optimistic read whatever has changed.
    RangesUnconfirmed,
}

impl<S: Shards> Hook<S> for Bug {
    async fn execute(
        &self,
        inner: &Arc<S>,
        shard: ShardId,
        command: &Command,
        deadline: Instant,
    ) -> Result<Reply, ShardError> {
        let mut command = command.clone();
        let unnoted = match &mut command {
            Command::Noted(_, command) => &mut **command,
            command => command,
        };
        if let (Self::Predicates(change), ShardId(0), Command::Extended(extension, _)) =
            (self, shard, unnoted)
        {
            change(Arc::make_mut(&mut Arc::make_mut(extension).predicates));
        }
        inner.execute(shard, &command, deadline).await
    }

    async fn query(
        &self,
        inner: &Arc<S>,
        shard: ShardId,
        query: &Query,
        deadline: Instant,
    ) -> Result<QueryReply, ShardError> {
        match (self, query) {
            (Self::RangesUnconfirmed, Query::ConfirmRanges { .. }) => {
                Ok(QueryReply::Confirm(Ok(())))
            }
            // Writes must fall between the observations of two shards.
            (Self::RangesUnconfirmed, Query::OutlineRanges { .. }) if shard == ShardId(0) => {
                sleep(Duration::from_millis(20)).await;
                inner.query(shard, query, deadline).await
            }
            _ => inner.query(shard, query, deadline).await,
        }
    }
}

/// Asserts that a run on a store with `bug` has a violation that begins with `anomaly`.
fn assert_found(bug: Bug, anomaly: &str) {
    let mut others = Vec::new();
    for seed in Seeds::fixed(Seed(1), 100).iter() {
        match run_simulated_on(
            &scenario_with(seed, &[Feature::Ranges, Feature::Conditions]),
            |local| Hooked::new(local, bug),
        )
        .end
        {
            RunEnd::InvariantViolated(violation) if violation.starts_with(anomaly) => return,
            RunEnd::InvariantViolated(violation) => others.push(violation),
            _ => {}
        }
    }
    panic!("no run shows {anomaly:?}; other violations: {others:#?}");
}

fn empty_range() -> KeyRange {
    KeyRange::prefix("unused/")
}

#[test]
fn a_shard_left_out_of_a_check_causes_a_phantom() {
    let bug = Bug::Predicates(|predicates| {
        for check in &mut predicates.range_checks {
            check.range = empty_range();
        }
    });
    assert_found(bug, "the events are in no serial order");
}

#[test]
fn a_shard_left_out_of_a_read_causes_a_phantom() {
    let bug = Bug::Predicates(|predicates| {
        for read in &mut predicates.range_reads {
            read.range = empty_range();
        }
    });
    assert_found(bug, "a read lacks");
}

#[test]
#[ignore = "slow: just check"]
fn an_ignored_condition_is_found() {
    let bug = Bug::Predicates(|predicates| predicates.conditions.clear());
    assert_found(bug, "a transaction commits despite Check");
}

#[test]
fn an_unconfirmed_page_is_found() {
    assert_found(Bug::RangesUnconfirmed, "a read has");
}
