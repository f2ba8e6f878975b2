//! The server's instructions and allocations per request, counted by valgrind. `.ci/counts.txt` has their thresholds.
//!
//! Each kind of request gets its own server. One more server gets no measured requests, and its totals are subtracted.
//! All these servers live equally long. The difference therefore excludes the startup, the shutdown and the background
//! tasks, however busy the machine is.
//!
//! The remaining variation comes from the number of requests that a server receives per wake-up.

mod callgrind;

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};

use self::callgrind::{ProfiledServer, Totals};
use crate::{
    compare::{Row, Settings},
    load::{self, Load},
    process::sleep,
    protocol::{
        Codec, Protocol,
        client::{ClientCodec, Library},
        transactions::{BodyFormat, TransactionCodec},
    },
    report::Report,
    servers::{ServerLauncher, find_program},
    shards::default_shards,
    stats::{Goal, Quartiles},
    transactions::plan::{KeyPlacement, TransactionPlan},
    workload::{Mix, Values},
};

const THRESHOLDS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../.ci/counts.txt");

const UNITS: [&str; 2] = ["instructions", "allocations"];

/// Number of keys. Each shard has several, and valgrind writes them quickly.
const KEYS: u64 = 100;

/// Numbers of requests: more of the cheap ones, so that the variation of the background tasks stays negligible.
const CHEAP_REQUESTS: u64 = 20_480;
const REQUESTS: u64 = 4_096;

/// Time in which a server drops its acknowledged outcomes. That work belongs to the writes.
const OUTCOME_LIFETIME: Duration = Duration::from_secs(12);

/// A kind of request.
struct Case {
    name: &'static str,
    codec: Box<dyn Codec>,
    mix: Mix,
}

fn cases(value_size: usize) -> anyhow::Result<Vec<Case>> {
    let case = |name, codec: Box<dyn Codec>, mix| Case { name, codec, mix };
    let codec = |protocol: Protocol| protocol.codec(value_size);
    let pairs = |placement| TransactionPlan::cold(KEYS, 2, placement, default_shards()?);
    let (together, apart) = (
        pairs(KeyPlacement::OneShard)?,
        pairs(KeyPlacement::SeparateShards)?,
    );
    let python = |pairs| TransactionCodec::as_python(Values::new(value_size), pairs).map(Box::new);
    let bare = TransactionCodec::new(BodyFormat::Json, Values::new(value_size), &together)?;
    let add = ClientCodec::for_additions(Library::Python);
    let gets = Mix::gets(KEYS).with_limit(CHEAP_REQUESTS);
    let puts = Mix::puts(KEYS).with_limit(REQUESTS);
    Ok(vec![
        case("Python get", codec(Protocol::Trandb), gets),
        case("Python put", codec(Protocol::Trandb), puts),
        case("JavaScript put", codec(Protocol::TrandbJavascript), puts),
        case("Python add", Box::new(add), puts),
        case("Python transaction in one shard", python(&together)?, puts),
        case("Python transaction across shards", python(&apart)?, puts),
        case("bare GET", codec(Protocol::TrandbBare), gets),
        case(
            "bare PUT",
            codec(Protocol::TrandbBare),
            puts.with_limit(CHEAP_REQUESTS),
        ),
        case("bare transaction in one shard", Box::new(bare), puts),
    ])
}

/// Counts all kinds of requests.
///
/// # Errors
///
/// valgrind is not installed, a request fails, or a count has no threshold.
pub fn measure(launcher: &ServerLauncher, settings: &Settings) -> anyhow::Result<Report> {
    let valgrind =
        find_program("valgrind").context("valgrind is not installed (Debian: valgrind)")?;
    let thresholds = std::fs::read_to_string(THRESHOLDS).context(THRESHOLDS)?;
    let row_names = |case: &Case| UNITS.map(|unit| format!("{unit} per {}", case.name));
    let mut cases = cases(settings.value_size)?;
    cases.retain(|case| !row_names(case).iter().all(|name| settings.skips(name)));
    let mut report = Report::new(Settings {
        keys: KEYS,
        ..settings.clone()
    });
    if cases.is_empty() {
        return Ok(report);
    }
    let totals = profile(&valgrind, launcher.trandb_path(), &cases, settings)?;
    let idle = &totals[cases.len()];
    for (case, loaded) in cases.iter().zip(&totals) {
        let differences = [
            loaded.instructions.saturating_sub(idle.instructions),
            loaded.allocations.saturating_sub(idle.allocations),
        ];
        let requests = case.mix.request_limit.context("a load has no end")?;
        for (name, difference) in row_names(case).iter().zip(differences) {
            let count = Quartiles::exact(difference as f64 / requests as f64);
            report.add(Row::new(name, find_goal(&thresholds, name)?, count, None));
        }
    }
    Ok(report)
}

fn find_goal(thresholds: &str, name: &str) -> anyhow::Result<Goal> {
    let threshold = thresholds
        .lines()
        .find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
    threshold
        .map(Goal::AtMost)
        .with_context(|| format!("{THRESHOLDS} lacks `{name}`"))
}

/// Returns the totals of a server for each case, and last those of a server without measured requests.
fn profile(
    valgrind: &Path,
    program: &Path,
    cases: &[Case],
    settings: &Settings,
) -> anyhow::Result<Vec<Totals>> {
    let run = |server: &ProfiledServer, codec: &dyn Codec, mix: Mix| {
        let load = Load {
            duration: load::DURATION_MAX,
            ..settings.load(mix, 1)
        };
        let result = load::run(&server.process.address, codec, &load)?.ensure_success()?;
        ensure!(
            Some(result.succeeded) == mix.request_limit,
            "the time is up"
        );
        Ok(())
    };
    let (fill, mut servers) = (Protocol::TrandbBare.codec(settings.value_size), Vec::new());
    for _ in 0..=cases.len() {
        servers.push((ProfiledServer::start(valgrind, program)?, Instant::now()));
    }
    for (server, _) in &servers {
        run(server, &*fill, Mix::fill(KEYS))?;
    }
    for ((server, _), case) in servers.iter().zip(cases) {
        run(server, &*case.codec, case.mix).context(case.name)?;
    }
    let (lifetime, mut profiles) = (servers[0].1.elapsed() + OUTCOME_LIFETIME, Vec::new());
    for (server, started_at) in servers {
        sleep(lifetime.saturating_sub(started_at.elapsed()));
        profiles.push(server.stop()?);
    }
    profiles
        .iter()
        .map(|profile| Totals::parse(profile))
        .collect()
}
