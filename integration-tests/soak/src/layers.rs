//! Commands of each layer. Builds run first and do not count towards a layer's time, except in the layer
//! `container-faults`.

use std::{
    fmt::Write as _,
    fs,
    path::PathBuf,
    process::Command,
    sync::{Mutex, PoisonError, mpsc},
    thread,
    time::{Duration, Instant},
};

use trandb_integration_tests::{
    programs,
    runner::{run_over_sockets, run_simulated, sockets::shorten_times},
    scenario::Scenario,
    seed::Seed,
};

use crate::{
    SoakRun,
    child_process::{self, ChildExit, POLL_INTERVAL},
    fuzz_stats::FuzzStats,
    report::{Finding, LayerResult, Tally},
    scenarios::{ScenarioLayer, run_scenarios},
    time_budget::{Layer, seconds_per_part},
};

/// Cases per property in one round of the layer `step`. Many would overrun the layer's time.
const PROPERTY_CASES: u64 = 1_000;

/// Schedules per scenario in one round of the interleavings.
const SCHEDULES: u64 = 1_000;

/// Seeds per test in one round of simulated clusters. A single seed would print its whole trace;
/// many would overrun the layer's time.
const CLUSTER_SEEDS: u64 = 5;

/// Schemathesis examples per operation.
const EXAMPLES: u64 = 50;

/// Time after which a command counts as hung, in addition to its share of the run.
const COMMAND_TIMEOUT: Duration = Duration::from_mins(15);

/// Time limit of a build.
const BUILD_TIMEOUT: Duration = Duration::from_mins(30);

/// Output lines quoted from a failed command.
const LINES_SHOWN: usize = 30;

/// A shell command with its arguments and environment variables.
#[derive(Debug, Clone)]
struct ShellCommand {
    environment: Vec<(&'static str, String)>,
    words: Vec<String>,
}

impl ShellCommand {
    fn new(text: &str) -> Self {
        Self {
            environment: Vec::new(),
            words: text.split(' ').map(str::to_owned).collect(),
        }
    }

    fn with(mut self, name: &'static str, value: impl std::fmt::Display) -> Self {
        self.environment.push((name, value.to_string()));
        self
    }

    fn text(&self) -> String {
        let mut text = String::new();
        for (name, value) in &self.environment {
            let _ = write!(text, "{name}={value} ");
        }
        text + &self.words.join(" ")
    }

    fn run(&self, soak: &SoakRun, log: &str, limit: Duration, waiting: &dyn Fn()) -> CommandResult {
        let mut command = Command::new(&self.words[0]);
        command
            .args(&self.words[1..])
            .envs(self.environment.iter().map(|(name, value)| (name, value)))
            .current_dir(&soak.root);
        let log = soak.folder.join(log);
        match child_process::run(&mut command, &log, limit, &soak.stop, waiting) {
            Ok((end, output)) => CommandResult { end, output, log },
            Err(error) => CommandResult {
                end: ChildExit::Failed(format!("cannot start: {error}")),
                output: String::new(),
                log,
            },
        }
    }
}

/// Result of a command.
struct CommandResult {
    end: ChildExit,
    output: String,
    log: PathBuf,
}

impl CommandResult {
    /// Returns `None` if the command passed or was interrupted. `replay` is used unless the output
    /// names a command that repeats the failure.
    fn finding(&self, name: &str, replay: String) -> Option<Finding> {
        let what = match &self.end {
            ChildExit::Passed | ChildExit::Stopped => return None,
            ChildExit::Failed(status) => format!("{name} failed ({status})"),
            ChildExit::Hung => format!("timeout: {name} did not finish"),
        };
        let (reason, command) = failure_excerpt(&self.output);
        Some(Finding {
            what,
            reason,
            replay: command.unwrap_or(replay),
            saved: self.log.display().to_string(),
        })
    }
}

/// Checks that the machine has what the layer needs.
fn check_tools(soak: &SoakRun, layer: Layer) -> Result<(), String> {
    let needs = |what: &str, probe: &str| {
        let limit = Duration::from_mins(1);
        let result = ShellCommand::new(probe).run(soak, "tool.txt", limit, &|| {});
        match result.end {
            ChildExit::Passed => Ok(()),
            ChildExit::Stopped => Err("the run was interrupted".to_owned()),
            _ => Err(format!("needs {what}")),
        }
    };
    if matches!(
        layer,
        Layer::Simulation | Layer::Programs | Layer::Sockets | Layer::Step
    ) {
        return Ok(());
    }
    needs("just (.ci/install-tools)", "just --version")?;
    match layer {
        Layer::Fuzz => needs("cargo-fuzz (.ci/install-tools)", "cargo fuzz --version"),
        Layer::Contract if !soak.target.join("schemathesis/bin/schemathesis").exists() => {
            Err("needs schemathesis (.ci/install-tools)".to_owned())
        }
        Layer::ContainerFaults => {
            needs("Docker (see `docker info`)", "docker info")?;
            needs("root and nft", "unshare --net nft list tables")
        }
        _ => Ok(()),
    }
}

/// Builds what the layer needs, unless its recipe does so.
///
/// # Errors
///
/// The layer cannot run: a tool is missing or a build fails.
pub(crate) fn prepare(soak: &SoakRun, layer: Layer) -> Result<(), String> {
    check_tools(soak, layer)?;
    let properties = format!("{} --no-run", properties_command());
    let build: &[&str] = match layer {
        Layer::Step => &[&properties],
        Layer::Cluster => &["just cluster-sim 1 --list"],
        Layer::Interleavings => &["just interleavings --list"],
        Layer::Fuzz => &["cargo fuzz build --sanitizer none"],
        Layer::Contract => &["cargo test --workspace --test integration --no-run"],
        _ => &[],
    };
    for command in build {
        let tick = || soak.progress.tick(|| format!("building: {command}"));
        let result = ShellCommand::new(command).run(soak, "building.txt", BUILD_TIMEOUT, &tick);
        if result.end != ChildExit::Passed {
            let kept = soak
                .folder
                .join(format!("{layer:?}-building.txt").to_lowercase());
            let _ = fs::rename(&result.log, &kept);
            return Err(format!("`{command}` failed: {}", kept.display()));
        }
    }
    Ok(())
}

/// The command that runs the unit tests and the properties of `common` and the engine, in the profile that `TRANDB_PROFILE` names.
fn properties_command() -> String {
    let profile = std::env::var("TRANDB_PROFILE").unwrap_or_else(|_| "dev".to_owned());
    format!("cargo test --profile {profile} --workspace --lib --test common --test engine")
}

/// Runs the layer `name` for about `seconds` and returns its findings.
pub(crate) fn find_failures(soak: &SoakRun, layer: Layer, name: &str, seconds: u64) -> LayerResult {
    match layer {
        Layer::ContainerFaults => {
            let seed = soak.layer_seed(name).0;
            let outcome = run_recipe(
                soak,
                name,
                &format!("container-faults {seconds} {seed}"),
                seconds,
            );
            let seeds = format!("from {seed} on");
            LayerResult { seeds, ..outcome }
        }
        Layer::Simulation => run_scenarios(soak, simulation(), seconds),
        Layer::Programs => run_scenarios(soak, programs(), seconds),
        Layer::Sockets => run_scenarios(soak, sockets(), seconds),
        Layer::Step => {
            // The exhaustive models draw nothing from a seed.
            let command = format!("{} -- --skip transactions::model::", properties_command());
            let round = |seed: Seed| {
                let command = ShellCommand::new(&command).with("PROPTEST_RNG_SEED", seed.0);
                command.with("PROPTEST_CASES", PROPERTY_CASES)
            };
            let unit = format!("tests passed, each property with {PROPERTY_CASES} cases");
            run_rounds(soak, "step", seconds, round, count_passed_tests, unit)
        }
        Layer::Cluster => {
            let round = |seed: Seed| {
                let command = format!("just cluster-sim {CLUSTER_SEEDS} seeds::");
                ShellCommand::new(&command).with("TRANDB_SEED", seed.0)
            };
            let unit = "seeds of simulated clusters".to_owned();
            run_rounds(soak, "cluster", seconds, round, count_cluster_runs, unit)
        }
        Layer::Interleavings => {
            let round = |seed: Seed| {
                let command = ShellCommand::new("just interleavings --nocapture");
                let command = command.with("TRANDB_SEED", seed.0);
                command.with("TRANDB_SCHEDULES", SCHEDULES)
            };
            let unit = "schedules".to_owned();
            run_rounds(soak, "interleavings", seconds, round, count_schedules, unit)
        }
        Layer::Fuzz => fuzz(soak, seconds),
        Layer::Contract => {
            let round =
                |seed: Seed| ShellCommand::new(&format!("just contract {} {EXAMPLES}", seed.0));
            run_rounds(
                soak,
                "contract",
                0,
                round,
                count_requests,
                "requests".to_owned(),
            )
        }
    }
}

fn simulation() -> ScenarioLayer {
    ScenarioLayer {
        name: "simulation",
        workers: workers(),
        draw: |workload, seed| Scenario::for_workload(workload, seed),
        run: run_simulated,
        test: |workload, _| format!("seeds::{}", workload.name.replace('-', "_")),
        is_deterministic: true,
    }
}

fn programs() -> ScenarioLayer {
    ScenarioLayer {
        name: "programs",
        draw: |_, seed| {
            if seed.0.is_multiple_of(2) {
                programs::race_on_single_server(seed)
            } else {
                programs::on_single_server(programs::scenario(seed))
            }
        },
        test: |_, seed| match seed.0 % 2 {
            0 => "programs::races".to_owned(),
            _ => "programs::random_programs".to_owned(),
        },
        ..simulation()
    }
}

fn sockets() -> ScenarioLayer {
    ScenarioLayer {
        name: "sockets",
        workers: 1,
        // The replayed test draws the workload from the seed as well.
        draw: |_, seed| shorten_times(Scenario::draw(seed)),
        run: run_over_sockets,
        test: |_, _| "sockets::histories_over_sockets_are_legal".to_owned(),
        is_deterministic: false,
    }
}

/// Number of parallel workers: one per core.
pub(crate) fn workers() -> usize {
    thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

/// Runs a recipe of the justfile once. It builds what it needs, so a failed build is a finding.
fn run_recipe(soak: &SoakRun, name: &str, arguments: &str, seconds: u64) -> LayerResult {
    let command = ShellCommand::new(&format!("just {arguments}"));
    let limit = Duration::from_secs(seconds) + BUILD_TIMEOUT + COMMAND_TIMEOUT;
    let tick = || soak.progress.tick(|| format!("{name}: {}", command.text()));
    let result = command.run(soak, &format!("{name}.txt"), limit, &tick);
    if result.end == ChildExit::Stopped {
        return LayerResult::not_run("the run was interrupted".to_owned());
    }
    let tallies: Vec<Tally> = result.output.lines().filter_map(parse_tally).collect();
    let operations = tallies.iter().filter(|tally| tally.kind == "operations");
    let executions = [
        (operations.map(|tally| tally.count).sum(), "operations"),
        (count_passed_tests(&result.output), "tests passed"),
    ];
    let executions = executions.into_iter().find(|(count, _)| *count > 0);
    LayerResult {
        findings: Vec::from_iter(result.finding(name, command.text())),
        executions: executions.map(|(count, unit)| (count, unit.to_owned())),
        tallies,
        ..LayerResult::default()
    }
}

/// Parses a line `fault NAME COUNT` or `operations NAME COUNT`.
fn parse_tally(line: &str) -> Option<Tally> {
    let (kind, rest) = line.split_once(' ')?;
    let (name, count) = rest.trim().rsplit_once(' ')?;
    Some(Tally {
        kind: ["fault", "operations"]
            .into_iter()
            .find(|known| *known == kind)?,
        name: name.trim().to_owned(),
        count: count.parse().ok()?,
    })
}

/// Runs a command with successive seeds until the time is over or a round fails. At least one round
/// runs.
fn run_rounds(
    soak: &SoakRun,
    name: &str,
    seconds: u64,
    round: impl Fn(Seed) -> ShellCommand,
    count: fn(&str) -> u64,
    unit: String,
) -> LayerResult {
    let began = Instant::now();
    let base = soak.layer_seed(name);
    let mut outcome = LayerResult::default();
    let (mut number, mut executions) = (0, 0);
    loop {
        let command = round(base.nth(number));
        number += 1;
        let tick = || {
            let message = || format!("{name}: round {number}, {executions} {unit}");
            soak.progress.tick(message);
        };
        let result = command.run(
            soak,
            &format!("{name}-{number}.txt"),
            COMMAND_TIMEOUT,
            &tick,
        );
        executions += count(&result.output);
        outcome
            .findings
            .extend(result.finding(name, command.text()));
        let over = began.elapsed() >= Duration::from_secs(seconds);
        if over || result.end != ChildExit::Passed {
            break;
        }
        // Only failures and the last round keep their logs.
        let _ = fs::remove_file(&result.log);
    }
    outcome.seeds = format!("{number} from {base} on");
    outcome.executions = Some((executions, unit));
    outcome
}

/// Fuzzes every target for an equal share of the time, one target per core.
fn fuzz(soak: &SoakRun, seconds: u64) -> LayerResult {
    let base = soak.layer_seed("fuzz");
    let list =
        ShellCommand::new("cargo fuzz list").run(soak, "targets.txt", COMMAND_TIMEOUT, &|| {});
    let targets: Vec<&str> = list.output.split_whitespace().collect();
    if list.end != ChildExit::Passed || targets.is_empty() {
        return LayerResult::not_run("`cargo fuzz list` names no target".to_owned());
    }
    let seconds = seconds_per_part(seconds, workers(), targets.len());
    let left = Mutex::new(targets.iter().enumerate());
    let (sender, ended) = mpsc::channel();
    let mut outcome = LayerResult::default();
    let (mut executions, mut count) = (0, 0);
    thread::scope(|scope| {
        for _ in 0..workers() {
            let (sender, left) = (sender.clone(), &left);
            scope.spawn(move || {
                let next = || left.lock().unwrap_or_else(PoisonError::into_inner).next();
                while let Some((number, target)) = next() {
                    if sender
                        .send(fuzz_one(soak, target, base.nth(number as u64), seconds))
                        .is_err()
                    {
                        return;
                    }
                }
            });
        }
        drop(sender);
        loop {
            match ended.recv_timeout(POLL_INTERVAL) {
                Ok((executed, finding)) => {
                    count += 1;
                    executions += executed;
                    outcome.findings.extend(finding);
                }
                Err(mpsc::RecvTimeoutError::Timeout) => {}
                Err(mpsc::RecvTimeoutError::Disconnected) => break,
            }
            let of = targets.len();
            soak.progress
                .tick(|| format!("fuzz: {count} of {of} targets, {executions} inputs"));
        }
    });
    outcome.seeds = format!("{count} from {base} on, {seconds} s each");
    outcome.executions = Some((executions, "inputs".to_owned()));
    outcome
}

fn fuzz_one(soak: &SoakRun, target: &str, seed: Seed, seconds: u64) -> (u64, Option<Finding>) {
    if soak.stop.load(std::sync::atomic::Ordering::Relaxed) {
        return (0, None);
    }
    // libFuzzer takes 32 bits, and treats 0 as a random seed.
    let number = (seed.0 & u64::from(u32::MAX)).max(1);
    let command = ShellCommand::new(&format!(
        "just _fuzz-target {target} fuzz/target/found/{target} -max_total_time={seconds} -seed={number}"
    ));
    let limit = Duration::from_secs(seconds) + COMMAND_TIMEOUT;
    let result = command.run(soak, &format!("fuzz-{target}.txt"), limit, &|| {});
    let stats = FuzzStats::parse(&result.output);
    let replay = match &stats.artifact {
        Some(input) => format!("cargo fuzz run --sanitizer none {target} {input}"),
        None => command.text(),
    };
    (
        stats.executed,
        result.finding(&format!("fuzz {target}"), replay),
    )
}

/// Counts passed tests in the output of `cargo test`.
fn count_passed_tests(output: &str) -> u64 {
    sum_numbers_after(output, "test result: ok. ")
}

/// Counts schedules in the output of the interleavings.
fn count_schedules(output: &str) -> u64 {
    let number = |before: &str| before.rsplit([' ', '\n']).next()?.parse::<u64>().ok();
    let said = output.split(" schedules; again:");
    said.filter_map(number).sum()
}

/// Counts runs in the output of simulated clusters. Each has its own seed.
fn count_cluster_runs(output: &str) -> u64 {
    let starts_run = |line: &&str| {
        let test = line.split_once(": seed ").map(|(test, _)| test);
        let has_clients =
            test.is_some_and(|test| test.starts_with("seeds::") && !test.contains(' '));
        has_clients || line.contains("; repeat it with: ")
    };
    output.lines().filter(starts_run).count() as u64
}

/// Returns the last lines up to the first failure, and the command that repeats it if the output
/// names one.
fn failure_excerpt(output: &str) -> (String, Option<String>) {
    let lines: Vec<&str> = output.lines().collect();
    let command = |line: &&str| {
        let marks = ["repeat it with: ", "to repeat it: "];
        let command = marks.iter().find_map(|mark| line.strip_prefix(mark));
        command.map(str::to_owned)
    };
    let named = lines.iter().position(|line| command(line).is_some());
    let end = named.map_or(lines.len(), |named| named + 1);
    let shown = &lines[end.saturating_sub(LINES_SHOWN)..end];
    (shown.join("\n"), shown.last().and_then(command))
}

/// Counts requests in the output of schemathesis.
fn count_requests(output: &str) -> u64 {
    let line = output.lines().find(|line| line.contains(" generated, "));
    let number = line.and_then(|line| line.trim().split(' ').next());
    number.map_or(0, |number| number.replace(',', "").parse().unwrap_or(0))
}

/// Sums the numbers that follow `mark`.
fn sum_numbers_after(output: &str, mark: &str) -> u64 {
    let numbers = output.split(mark).skip(1).filter_map(|rest| {
        let digits = rest
            .find(|c: char| !c.is_ascii_digit())
            .unwrap_or(rest.len());
        rest[..digits].parse::<u64>().ok()
    });
    numbers.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn program_output_is_counted() {
        let tests = "test result: ok. 12 passed; 0 failed\nx\ntest result: ok. 3 passed;";
        assert_eq!(count_passed_tests(tests), 15);
        assert_eq!(
            count_passed_tests("test result: FAILED. 1 passed; 1 failed"),
            0
        );
        let tried = "test a::b ... 2000 schedules; again: X\n2000 schedules; again: Y\nok";
        assert_eq!(count_schedules(tried), 4_000);
        let tried = "test nodes::seeds::x ... seed 7; repeat it with: X\n  Counts\nseed 8; repeat it with: Y\n\
                     test seeds::bank ... seeds::bank: 2 seeds from 7 on; alone: X\nseeds::bank: seed 7\n\
                     seeds::bank: seed 8\nseeds::bank: found after 2 seeds: seed 8\nrepeat it with: Z";
        assert_eq!(count_cluster_runs(tried), 4);
        let others = format!("{tried}\ntest result: ok. 52 passed");
        assert_eq!(
            failure_excerpt(&others),
            (tried.to_owned(), Some("Z".to_owned()))
        );
        assert_eq!(failure_excerpt("ok"), ("ok".to_owned(), None));
        assert_eq!(
            count_requests("Test cases:\n  1,234 generated, 1,234 passed"),
            1_234
        );
        assert_eq!(count_requests(""), 0);
    }

    #[test]
    fn output_of_container_faults_is_parsed() {
        let output =
            "a fault at 3\nfault at n1\nto repeat it: X\nfault full volume 0\noperations put  12";
        assert_eq!(failure_excerpt(output).1.as_deref(), Some("X"));
        let tallies: Vec<Tally> = output.lines().filter_map(parse_tally).collect();
        let tallies = tallies
            .iter()
            .map(|tally| (tally.kind, &*tally.name, tally.count));
        assert_eq!(
            tallies.collect::<Vec<_>>(),
            [("fault", "full volume", 0), ("operations", "put", 12)]
        );
    }
}
