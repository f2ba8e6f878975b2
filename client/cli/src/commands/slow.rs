//! `trandb slow`: the latest slow requests of a node.

use std::time::Duration;

use clap::Args;
use trandb_client::slow::SlowRequest;

use crate::{
    context::Context,
    failure::{Exit, Failure},
    io::{escape, print::print, table::print_rows},
};

#[derive(Debug, Args)]
pub(crate) struct Slow {
    /// Print at most this many requests
    #[arg(long, short = 'n', value_name = "COUNT", default_value = "20", value_parser = clap::value_parser!(u16).range(1..))]
    limit: u16,
}

pub(crate) async fn run(context: &Context, options: &Slow) -> Result<(), Failure> {
    let report = context.client.slow_requests().await?;
    let Some(threshold) = report.threshold_us.map(Duration::from_micros) else {
        return Err(Failure::new(Exit::Refused, "the slow log is off")
            .with_hint("start the server with --slow-log 50ms"));
    };
    let latest = &report.requests[report.requests.len().saturating_sub(options.limit.into())..];
    if latest.is_empty() && !context.json {
        return print(
            context,
            format!("no request has taken {threshold:?} or longer"),
            &(),
        );
    }
    let head = ["TIME", "MS", "STATUS", "REQUEST", "STAGES (MS)"];
    print_rows(context, head, &[1], latest, row)
}

fn row(request: &SlowRequest) -> [String; 5] {
    let mut stages = [
        (request.body_us, "body"),
        (request.queue_us, "queue"),
        (request.lock_us, "lock"),
        (request.consensus_us, "consensus"),
        (request.disk_us, "disk"),
        (request.peer_us, "peer"),
        (request.other_us, "other"),
    ];
    stages.sort_unstable();
    let notable = stages
        .iter()
        .rev()
        .filter(|(time, _)| *time > request.total_us / 100);
    let notable: Vec<_> = notable
        .map(|(time, stage)| format!("{stage} {}", milliseconds(*time)))
        .collect();
    [
        escape::line(request.time.as_bytes()),
        milliseconds(request.total_us),
        request.status.to_string(),
        escape::line(format!("{} {}", request.method, request.path).as_bytes()),
        notable.join(", "),
    ]
}

fn milliseconds(microseconds: u64) -> String {
    format!(
        "{:.1}",
        Duration::from_micros(microseconds).as_secs_f64() * 1e3
    )
}
