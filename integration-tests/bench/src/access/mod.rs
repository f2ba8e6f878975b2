//! The costs of TLS, tokens and telemetry, and the throughput of well-behaved clients under abuse.

mod abuse;
mod credentials;

use std::time::Duration;

use anyhow::Context as _;

use self::{
    abuse::{Abuse, FAIR_SHARE},
    credentials::Credentials,
};
use crate::{
    cluster::nodes::Nodes,
    compare::{Comparison, Ratio, Settings, Side, evaluate, measure_window},
    load::{self, Load},
    process::Directory,
    process::sleep,
    protocol::{Codec, Protocol},
    report::Report,
    servers::{Peer, Server, ServerLauncher},
    stats::{Goal, Verdict},
    workload::Mix,
};

/// The server's memory limit under abuse. Its resident memory must stay below it.
const MEMORY_LIMIT_MIB: u64 = 512;

/// Time for the server to reach a steady state after abuse has begun or ended.
const SETTLE_TIME: Duration = Duration::from_millis(1_500);

/// A flood is slowed only while another token is active. This time lets its queued work end, and the shares settle.
const FAIR_SHARE_WARM_UP: Duration = Duration::from_secs(4);

/// A server and the codec of its clients.
struct Subject {
    server: Server,
    codec: Box<dyn Codec>,
}

impl Subject {
    fn side(&self, load: Load) -> Side<'_> {
        Side {
            server: &self.server,
            codec: &*self.codec,
            load,
            allows_unavailable: false,
        }
    }
}

/// The database under abuse.
#[derive(Clone, Copy)]
enum Setup {
    /// With TLS.
    OneServer,
    /// Without TLS, and with a data directory in the system's folder for temporary files.
    OnDisk,
    /// Without TLS. Both the abusers and the measured clients connect to all nodes.
    ThreeNodes,
    /// Without TLS. The abusers connect to one node, and the measured clients to the other two.
    SeparateNodes,
    /// Like `ThreeNodes`, with data directories on one disk.
    NodesOnDisk,
}

struct Bench<'a> {
    launcher: &'a ServerLauncher,
    settings: &'a Settings,
    credentials: Credentials,
    report: Report,
}

/// Runs all measurements.
pub fn measure(launcher: &ServerLauncher, settings: &Settings) -> anyhow::Result<Report> {
    rlimit::increase_nofile_limit(u64::MAX)?;
    let credentials = Credentials::create(launcher.scratch_path())?;
    let mut bench = Bench {
        launcher,
        settings,
        credentials,
        report: Report::new(settings.clone()),
    };
    bench.measure_costs()?;
    for abuse in Abuse::all() {
        bench
            .measure_under(&abuse, Setup::OneServer)
            .context(abuse.name)?;
        if abuse.goal == FAIR_SHARE {
            for setup in [
                Setup::OnDisk,
                Setup::ThreeNodes,
                Setup::SeparateNodes,
                Setup::NodesOnDisk,
            ] {
                bench.measure_under(&abuse, setup).context(abuse.name)?;
            }
        }
    }
    Ok(bench.report)
}

impl Bench<'_> {
    /// Starts a server and writes all keys.
    fn start(&self, flags: &[&str], codec: Box<dyn Codec>) -> anyhow::Result<Subject> {
        self.fill(self.launcher.trandb(flags)?, codec)
    }

    fn fill(&self, server: Server, codec: Box<dyn Codec>) -> anyhow::Result<Subject> {
        let fill = Load {
            duration: load::DURATION_MAX,
            ..self.settings.load(Mix::fill(self.settings.keys), 1)
        };
        load::run(server.addresses(), &*codec, &fill)?.ensure_success()?;
        Ok(Subject { server, codec })
    }

    fn measure_costs(&mut self) -> anyhow::Result<()> {
        let size = self.settings.value_size;
        let plain = self.start(&[], Protocol::Trandb.codec(size))?;
        let tls = self.start(
            &self.credentials.tls_flags(),
            self.credentials.encrypt(Protocol::Trandb.codec(size)),
        )?;
        self.compare("TLS vs plain", Goal::AtLeast(0.75), &tls, &plain)?;
        if let Some(program) = self.report.find_or_skip(Peer::Nginx) {
            let nginx = Subject {
                server: self.launcher.nginx_with_tls(
                    &program,
                    &self.credentials.certificate,
                    &self.credentials.key,
                )?,
                codec: self.credentials.encrypt(Protocol::Constant.codec(size)),
            };
            self.compare(
                "TLS vs a constant from nginx",
                Goal::AtLeast(1.0),
                &tls,
                &nginx,
            )?;
        }
        let tokens = self.start(
            &["--tokens", &self.credentials.tokens],
            credentials::codec_with_token(size),
        )?;
        self.compare("tokens vs none", Goal::AtLeast(0.95), &tokens, &plain)?;
        // With a request id, requests take the regular path, where the slow log records spans.
        let regular = self.start(&[], Protocol::TrandbTraced.codec(size))?;
        let logged = self.start(&["--slow-log=50ms"], Protocol::TrandbTraced.codec(size))?;
        self.compare(
            "slow log vs none, both with request ids",
            Goal::None,
            &logged,
            &regular,
        )
    }

    fn compare(
        &mut self,
        name: &str,
        goal: Goal,
        ours: &Subject,
        peer: &Subject,
    ) -> anyhow::Result<()> {
        let settings = self.settings;
        for (method, mix) in [
            ("GET", Mix::gets(settings.keys)),
            ("PUT", Mix::puts(settings.keys)),
        ] {
            let (name, load) = (&format!("{method}, {name}"), settings.load(mix, 1));
            if !settings.skips(name) {
                let comparison = Comparison {
                    name,
                    goal,
                    ratio: Ratio::Throughput,
                    ours: ours.side(load),
                    peer: peer.side(load),
                };
                self.report
                    .add(comparison.run(settings).context(name.clone())?);
            }
        }
        Ok(())
    }

    /// Compares windows with and without abuse. The measured clients connect during the abuse.
    fn measure_under(&mut self, abuse: &Abuse, setup: Setup) -> anyhow::Result<()> {
        let Self {
            settings,
            credentials,
            ..
        } = &*self;
        let name = match setup {
            Setup::OneServer => format!("abuse: {}", abuse.name),
            Setup::OnDisk => format!("abuse of a disk: {}", abuse.name),
            Setup::ThreeNodes => format!("abuse of three nodes: {}", abuse.name),
            Setup::SeparateNodes => format!("abuse of another node: {}", abuse.name),
            Setup::NodesOnDisk => format!("abuse of three nodes on disk: {}", abuse.name),
        };
        if settings.skips(&name) {
            return Ok(());
        }
        let limit = format!("{MEMORY_LIMIT_MIB}MiB");
        let flags = ["--tokens", &credentials.tokens, "--memory-limit", &limit];
        // With ids, the budget for outcomes would limit the writes under this memory limit.
        let codec = credentials::bare_codec_with_token(settings.value_size);
        let directory = Directory::new(&std::env::temp_dir())?;
        let mut subject = match setup {
            Setup::OnDisk => {
                let data_dir = format!("--data-dir={}", directory.path().display());
                self.start(&[&flags[..], &[&data_dir]].concat(), codec)?
            }
            Setup::OneServer => self.start(
                &[credentials.tls_flags(), flags].concat(),
                credentials.encrypt(codec),
            )?,
            Setup::ThreeNodes | Setup::SeparateNodes => {
                self.fill(Nodes::start(self.launcher, &flags)?.into_server()?, codec)?
            }
            Setup::NodesOnDisk => {
                let nodes = Nodes::start_on_disk(self.launcher, directory.path(), &flags)?;
                self.fill(nodes.into_server()?, codec)?
            }
        };
        let abused = match setup {
            Setup::SeparateNodes => vec![subject.server.take_first_address()],
            Setup::OneServer | Setup::OnDisk | Setup::ThreeNodes | Setup::NodesOnDisk => {
                subject.server.addresses().to_vec()
            }
        };
        let side = subject.side(settings.load(
            Mix {
                writes_percent: 50,
                ..Mix::gets(settings.keys)
            },
            1,
        ));
        let (mut with, mut without) = (Vec::new(), Vec::new());
        for _ in 0..settings.pairs.div_ceil(2) {
            without.push(measure_window(&side)?);
            let abusers = abuse.start(&abused, subject.codec.tls().as_ref())?;
            sleep(SETTLE_TIME);
            if abuse.goal == FAIR_SHARE {
                let warm_up = Load {
                    duration: FAIR_SHARE_WARM_UP,
                    ..side.load
                };
                load::run(subject.server.targets(), side.codec, &warm_up)?
                    .ensure_success_or_unavailable()?;
            }
            with.extend([measure_window(&side)?, measure_window(&side)?]);
            drop(abusers);
            sleep(SETTLE_TIME);
            without.push(measure_window(&side)?);
        }
        let mut row = evaluate(&name, abuse.goal, Ratio::Throughput, &with, &without);
        let peak = subject.server.take_peak_resident_bytes()? >> 20;
        if peak >= MEMORY_LIMIT_MIB {
            row.verdict = Verdict::Fail;
        }
        let notes = [
            Some(format!("peak memory {peak} of {MEMORY_LIMIT_MIB} MiB")),
            row.note,
        ];
        row.note = Some(notes.into_iter().flatten().collect::<Vec<_>>().join("; "));
        self.report.add(row);
        Ok(())
    }
}
