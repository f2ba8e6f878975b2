//! Benchmarks of transactions: CPU time, throughput under contention, and memory for outcomes.
//!
//! CPU time per transaction is compared with that of a PUT of the same total size, on a second
//! server. Both are the Python client's requests. The transactions in CBOR and their PUTs have no ids.
//! Those PUTs have an `X-Request-Id`, which keeps them off the server's fast path.
//!
//! Contention comes from hot transactions, whose keys follow a Zipf distribution ([`plan`]). On one
//! core a transaction over several shards is rarely interrupted by another, so throughput under
//! contention is also measured on both cores. There a shard may reach its limit of remembered
//! attempts and return 503, so only committed transactions count.

mod outcome_memory;
pub mod plan;

use std::num::NonZeroU16;

use anyhow::Context;

use self::plan::{HOT_TRANSACTIONS, KeyPlacement, TransactionPlan};
use crate::{
    compare::{Comparison, Ratio, Settings, Side},
    load::{self, Load},
    protocol::{
        Codec, Protocol,
        transactions::{BodyFormat, TransactionCodec},
    },
    report::Report,
    servers::{Server, ServerLauncher},
    shards::default_shards,
    stats::Goal,
    workload::{KeyOrder, Mix, Values},
};

/// Numbers of keys per transaction.
const KEY_COUNTS: [usize; 4] = [1, 2, 4, 8];

/// Percentages of hot transactions.
const HOT_PERCENTS: [u8; 3] = [0, 1, 50];

/// Percentage of hot transactions in the comparison of client counts.
const CONTENDED_PERCENT: u8 = 50;

/// Numbers of clients whose throughput is compared under contention.
const MANY_CLIENTS: usize = 64;
const FEW_CLIENTS: usize = 8;

/// Runs all benchmarks of transactions.
pub fn measure(launcher: &ServerLauncher, settings: &Settings) -> anyhow::Result<Report> {
    let mut report = Report::new(settings.clone());
    let bench = TransactionBench::start(launcher, settings)?;
    for placement in [KeyPlacement::OneShard, KeyPlacement::SeparateShards] {
        for key_count in KEY_COUNTS {
            if key_count == 1 && placement == KeyPlacement::SeparateShards {
                continue;
            }
            for percent in HOT_PERCENTS {
                let shape = TransactionShape {
                    key_count,
                    placement,
                    format: BodyFormat::Json,
                };
                bench.compare_with_puts(&mut report, shape, percent)?;
            }
        }
        let cbor = TransactionShape {
            key_count: 2,
            placement,
            format: BodyFormat::Cbor,
        };
        bench.compare_with_puts(&mut report, cbor, 0)?;
    }
    bench.compare_client_counts(&mut report)?;
    outcome_memory::measure(launcher, settings, &mut report)?;
    Ok(report)
}

/// Runs the benchmarks of transactions that have a goal.
pub fn measure_goals(
    launcher: &ServerLauncher,
    settings: &Settings,
    report: &mut Report,
) -> anyhow::Result<()> {
    let bench = TransactionBench::start(launcher, settings)?;
    for placement in [KeyPlacement::OneShard, KeyPlacement::SeparateShards] {
        bench.compare_with_puts(report, two_keys(placement), 0)?;
    }
    bench.compare_client_counts(report)
}

/// Creates a codec for the Python client's cold transactions of two keys. Also returns their number.
pub fn two_key_codec(
    keys: u64,
    placement: KeyPlacement,
    shards: NonZeroU16,
    settings: &Settings,
) -> anyhow::Result<(TransactionCodec, u64)> {
    let transactions = TransactionPlan::cold(keys, 2, placement, shards)?;
    let values = Values::new(settings.value_size);
    let codec = TransactionCodec::as_python(values, &transactions)?;
    Ok((codec, transactions.len() as u64))
}

fn two_keys(placement: KeyPlacement) -> TransactionShape {
    TransactionShape {
        key_count: 2,
        placement,
        format: BodyFormat::Json,
    }
}

/// Properties of the transactions in a comparison.
#[derive(Clone, Copy)]
struct TransactionShape {
    key_count: usize,
    placement: KeyPlacement,
    format: BodyFormat,
}

impl TransactionShape {
    fn name(self) -> String {
        let keys = match (self.key_count, self.placement) {
            (1, _) => "1 key".to_owned(),
            (key_count, KeyPlacement::OneShard) => format!("{key_count} keys in one shard"),
            (key_count, KeyPlacement::SeparateShards) => {
                format!("{key_count} keys in {key_count} shards")
            }
        };
        match self.format {
            BodyFormat::Json => keys,
            BodyFormat::Cbor => format!("{keys}, CBOR without ids"),
        }
    }

    /// Returns the goal for the CPU time, relative to a PUT of the same size.
    fn goal(self) -> Goal {
        match (self.key_count, self.placement) {
            (2, KeyPlacement::OneShard) => Goal::AtMost(2.2),
            (2, KeyPlacement::SeparateShards) => Goal::AtMost(3.0),
            _ => Goal::None,
        }
    }
}

struct TransactionBench<'a> {
    settings: &'a Settings,
    launcher: &'a ServerLauncher,
    transaction_server: Server,
    put_server: Server,
}

impl<'a> TransactionBench<'a> {
    fn start(launcher: &'a ServerLauncher, settings: &'a Settings) -> anyhow::Result<Self> {
        Ok(Self {
            settings,
            launcher,
            transaction_server: launcher.trandb(&[])?,
            put_server: launcher.trandb(&[])?,
        })
    }

    /// Compares the CPU time of transactions with that of PUTs of the same size.
    fn compare_with_puts(
        &self,
        report: &mut Report,
        shape: TransactionShape,
        percent: u8,
    ) -> anyhow::Result<()> {
        let settings = self.settings;
        let name = format!(
            "{}, {percent} % hot vs a PUT of the same bytes",
            shape.name()
        );
        if settings.skips(&name) {
            return Ok(());
        }
        let run = PreparedRun::new(shape, settings)?;
        let put_settings = Settings {
            value_size: settings.value_size * shape.key_count,
            ..settings.clone()
        };
        put_settings.fill(&self.put_server)?;
        let protocol = match shape.format {
            BodyFormat::Json => Protocol::Trandb,
            BodyFormat::Cbor => Protocol::TrandbTraced,
        };
        let puts = protocol.codec(put_settings.value_size);
        let comparison = Comparison {
            name: &name,
            goal: if percent == 0 {
                shape.goal()
            } else {
                Goal::None
            },
            ratio: Ratio::Cpu,
            ours: run.side(&self.transaction_server, settings.load(run.mix(percent), 1)),
            peer: Side {
                server: &self.put_server,
                codec: &*puts,
                load: settings.load(Mix::puts(settings.keys), 1),
                allows_unavailable: false,
            },
        };
        let row = run.with_verified_data(&self.transaction_server, settings, || {
            comparison.run(settings)
        });
        report.add(row.context(name.clone())?);
        Ok(())
    }

    /// Compares the throughput of many and of few clients under contention.
    fn compare_client_counts(&self, report: &mut Report) -> anyhow::Result<()> {
        let settings = self.settings;
        for (is_single_core, cores) in [(true, "one core"), (false, "both cores")] {
            for placement in [KeyPlacement::OneShard, KeyPlacement::SeparateShards] {
                let shape = two_keys(placement);
                let name = format!(
                    "{}, {CONTENDED_PERCENT} % hot, server on {cores}: {MANY_CLIENTS} clients vs \
                     {FEW_CLIENTS}",
                    shape.name()
                );
                if settings.skips(&name) {
                    continue;
                }
                let both_cores;
                let server = if is_single_core {
                    &self.transaction_server
                } else {
                    both_cores = self.launcher.trandb_on_both_cores()?;
                    &both_cores
                };
                let run = PreparedRun::new(shape, settings)?;
                let load = |connections| Load {
                    connections,
                    ..settings.load(run.mix(CONTENDED_PERCENT), 1)
                };
                let comparison = Comparison {
                    name: &name,
                    goal: Goal::AtLeast(0.5),
                    ratio: Ratio::Throughput,
                    ours: run.side(server, load(MANY_CLIENTS)).allow_unavailable(),
                    peer: run.side(server, load(FEW_CLIENTS)).allow_unavailable(),
                };
                let row = run.with_verified_data(server, settings, || comparison.run(settings));
                report.add(row.context(name.clone())?);
            }
        }
        Ok(())
    }
}

/// The prepared transactions of a comparison.
struct PreparedRun {
    codec: TransactionCodec,
    /// Number of cold transactions.
    cold_count: u64,
}

impl PreparedRun {
    fn new(shape: TransactionShape, settings: &Settings) -> anyhow::Result<Self> {
        let plan = TransactionPlan::new(
            settings.keys,
            shape.key_count,
            shape.placement,
            default_shards()?,
        )?;
        let values = Values::new(settings.value_size);
        Ok(Self {
            codec: match shape.format {
                BodyFormat::Json => TransactionCodec::as_python(values, &plan.transactions)?,
                BodyFormat::Cbor => {
                    TransactionCodec::new(shape.format, values, &plan.transactions)?
                }
            },
            cold_count: plan.cold_count,
        })
    }

    /// Creates a mix of writes with a percentage of hot transactions.
    fn mix(&self, percent: u8) -> Mix {
        Mix {
            order: KeyOrder::Contended {
                hot: HOT_TRANSACTIONS,
                percent,
            },
            ..Mix::puts(self.cold_count)
        }
    }

    fn side<'a>(&'a self, server: &'a Server, load: Load) -> Side<'a> {
        Side {
            server,
            codec: &self.codec,
            load,
            allows_unavailable: false,
        }
    }

    /// Writes all transactions, runs `measure`, and checks all values by reading them.
    fn with_verified_data<T>(
        &self,
        server: &Server,
        settings: &Settings,
        measure: impl FnOnce() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let writes = Mix::fill(self.cold_count + HOT_TRANSACTIONS);
        run_counted(server, &self.codec, settings, writes)?;
        let measured = measure()?;
        let reads = Mix {
            writes_percent: 0,
            ..writes
        };
        run_counted(server, &self.codec, settings, reads).context("cannot read all values back")?;
        Ok(measured)
    }
}

/// Runs a load that ends after its number of requests, not after a time.
pub(crate) fn run_counted(
    server: &Server,
    codec: &dyn Codec,
    settings: &Settings,
    mix: Mix,
) -> anyhow::Result<load::LoadResult> {
    let load = Load {
        duration: load::DURATION_MAX,
        ..settings.load(mix, 1)
    };
    load::run(server.addresses(), codec, &load)?.ensure_success()
}
