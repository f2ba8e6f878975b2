//! Names the parts of the API that a run has used, so that a test can find the parts that no run covers.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use http::Request;
use serde_json::Value as Json;

use crate::{
    api::{Call, Check, PREFIX, Query, Range, Read, Reply, Transaction, WatchStart, Write},
    generator::Feature,
    judge::{History, Record},
};

/// Names the operation of a request, and each of its options: `GET /keys`, `GET /keys limit`, `POST /transactions
/// writes.ttl`, `POST /transactions writes.op=put`. A parameter of the path is `{}`.
pub fn of_request(request: &Request<Bytes>) -> Vec<String> {
    let mut segments: Vec<_> = request.uri().path().split('/').collect();
    if let [
        _,
        "keys" | "transactions" | "sessions" | "snapshots",
        parameter,
        ..,
    ] = &mut segments[..]
    {
        *parameter = "{}";
    }
    let operation = format!("{} {}", request.method(), segments.join("/"));
    let pairs = request
        .uri()
        .query()
        .into_iter()
        .flat_map(|query| query.split('&'));
    let mut options: Vec<_> = pairs
        .filter_map(|pair| Some(pair.split_once('=')?.0.to_owned()))
        .collect();
    options.extend(request.headers().keys().map(ToString::to_string));
    let body: Json = serde_json::from_slice(request.body()).unwrap_or_default();
    for (name, value) in body.as_object().into_iter().flatten() {
        options.push(name.clone());
        let rows = value
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Json::as_object);
        for (field, value) in rows.flatten() {
            options.push(format!("{name}.{field}"));
            options.extend(
                value
                    .as_str()
                    .filter(|_| field == "op")
                    .map(|op| format!("{name}.op={op}")),
            );
        }
    }
    let options = options.iter().map(|option| format!("{operation} {option}"));
    options.chain([operation.clone()]).collect()
}

/// The name of an error code or a reason that has occurred.
pub fn error(code: &str) -> String {
    format!("error {code}")
}

/// The name of the fact that two features were used on the same key in one run.
pub fn meeting(one: Feature, other: Feature) -> String {
    format!("{:?} with {:?}", one.min(other), one.max(other))
}

/// Names the errors of a history, and the features that have met in it.
pub fn of_history(history: &History) -> BTreeSet<String> {
    let mut uses: Vec<(Feature, Range)> = history.records.iter().flat_map(uses).collect();
    for watch in &history.watches {
        let feature = if watch.request.is_full {
            Feature::FullWatches
        } else {
            Feature::Watches
        };
        uses.push((feature, watch.request.keys.clone()));
        if watch.request.start != WatchStart::Now {
            uses.push((Feature::Snapshots, watch.request.keys.clone()));
        }
    }
    // Of the keys under `w/m/` (`Feature::ManyKeys`), the first key represents all.
    let changes = history.events.iter().flat_map(|event| &event.changes);
    let keys = changes
        .map(|change| change.row.key.as_str())
        .filter(|key| !key.starts_with("w/m/") || *key == "w/m/0000");
    let mut features = BTreeMap::<&str, BTreeSet<Feature>>::new();
    for key in keys {
        features.entry(key).or_insert_with(|| {
            uses.iter()
                .filter(|(_, range)| range.includes(key))
                .map(|(feature, _)| *feature)
                .collect()
        });
    }
    let mut names = BTreeSet::new();
    for features in features.values() {
        names.extend(
            features
                .iter()
                .flat_map(|one| features.iter().map(|other| meeting(*one, *other))),
        );
    }
    for record in &history.records {
        if let Reply::Failed(problem) = &record.reply {
            names.extend([error(&problem.code), error(&problem.reason)]);
        }
    }
    names
}

/// The features that a call has successfully exercised, each with the keys that it was used on.
fn uses(record: &Record) -> Vec<(Feature, Range)> {
    let all = || Range::prefix(PREFIX);
    let mut uses = match (&record.request.call, &record.reply) {
        (_, reply) if reply.is_undecided() => Vec::new(),
        (Call::Probe(probe), _) if probe.is_for_admins || probe.errors.is_empty() => {
            vec![(Feature::Operators, all())]
        }
        (Call::Probe(_), _) => vec![(Feature::Mistakes, all())],
        (_, Reply::Failed(_)) => Vec::new(),
        (Call::Read(query, snapshot), _) => {
            let feature = match query {
                _ if snapshot.is_some() => Feature::Snapshots,
                Query::Page(_) => Feature::Ranges,
                Query::List { .. } | Query::Count { .. } | Query::DryRun(_) => Feature::Listings,
                Query::Backup => Feature::Backups,
                Query::Get(..) | Query::Head(..) | Query::Values(_) => return Vec::new(),
            };
            query
                .keys()
                .into_iter()
                .map(|range| (feature, range))
                .collect()
        }
        (Call::Write(transaction) | Call::Commit(transaction), _) => {
            uses_of_transaction(transaction)
        }
        (Call::DeleteMany(page), _) => vec![(Feature::Listings, page.range.clone())],
        _ => Vec::new(),
    };
    if record.request.token.is_some_and(|token| !token.is_admin()) {
        uses.extend(
            uses.clone()
                .into_iter()
                .map(|(_, range)| (Feature::Rights, range)),
        );
    }
    uses
}

fn uses_of_transaction(transaction: &Transaction) -> Vec<(Feature, Range)> {
    let claim = transaction.claim.as_ref();
    let mut uses =
        Vec::from_iter(claim.map(|(claim, _)| (Feature::Claims, Range::prefix(&claim.prefix))));
    for check in &transaction.checks {
        match check {
            Check::Version(..) | Check::Alive(_) => {}
            Check::Unchanged(range, ..) | Check::CountAtMost(range, _) => {
                uses.push((Feature::Ranges, range.clone()));
            }
            condition => uses.extend(condition.keys().map(|key| (Feature::Conditions, key))),
        }
    }
    let pages = transaction
        .reads
        .iter()
        .filter(|read| matches!(read, Read::Page(_)));
    uses.extend(pages.map(|page| (Feature::Ranges, page.keys())));
    for write in transaction.writes.iter().take(8) {
        let features = [
            (Feature::Updates, matches!(write, Write::Update(..))),
            (Feature::Ranges, matches!(write, Write::DeleteRange(_))),
            (Feature::Expiry, write.ttl().is_some()),
            (Feature::Holds, write.ttl().is_some_and(|ttl| ttl.is_held)),
            (Feature::Sessions, write.session().is_some()),
            (Feature::Ids, transaction.id.is_some()),
            (
                Feature::LargeValues,
                matches!(write, Write::Put(_, value, ..) if value.len() > 1_000),
            ),
        ];
        uses.extend(
            features
                .into_iter()
                .filter(|(_, is_used)| *is_used)
                .map(|(feature, _)| (feature, write.keys())),
        );
    }
    // The keys of `ManyKeys` share ranges and snapshots with all other keys, so count the whole prefix.
    uses.extend(
        (transaction.writes.len() > 100).then(|| (Feature::ManyKeys, Range::prefix(PREFIX))),
    );
    uses
}
