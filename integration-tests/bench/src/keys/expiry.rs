//! A million expiring keys: their memory, and the longest request while they expire.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
    time::{Duration, Instant},
};

use crate::{
    compare::{Row, Settings},
    load::{self, Load},
    process::sleep,
    protocol::{AdditionCodec, Codec, KeyValueCodec, Protocol},
    servers::{Server, ServerLauncher},
    stats::{Goal, Quartiles},
    workload::{Mix, Values},
};

const KEYS: u64 = 1_000_000;

/// It outlasts the writing of the keys.
const TTL: Duration = Duration::from_secs(30);

/// Time after the last deadline within which the memory must be free.
const GRACE: Duration = Duration::from_secs(1);

pub(super) fn measure(launcher: &ServerLauncher, settings: &Settings) -> anyhow::Result<Vec<Row>> {
    let (plain, expiring) = (launcher.trandb(&[])?, launcher.trandb(&[])?);
    let plain_bytes = fill(
        &plain,
        &*Protocol::TrandbBare.codec(settings.value_size),
        settings,
    )?;
    let began = Instant::now();
    let codec = KeyValueCodec::trandb_with_header(
        Values::new(settings.value_size),
        &format!("ttl: {}", TTL.as_secs()),
    );
    let expiring_bytes = fill(&expiring, &codec, settings)?;
    let spread = began.elapsed();
    anyhow::ensure!(spread < TTL, "keys expired before all were written");
    sleep(TTL.saturating_sub(spread));
    // The server has one thread, so the requests for any key wait for each batch of expiries.
    let probe = Load {
        connections: 1,
        duration: spread + GRACE,
        ..settings.load(Mix::puts(1), 1)
    };
    let slowest_ms = |server: &Server| {
        let latency = load::run(server.addresses(), &AdditionCodec, &probe)?
            .ensure_success()?
            .latency;
        anyhow::Ok(
            [latency.max(), latency.value_at_quantile(0.9999)].map(|nanos| nanos as f64 / 1e6),
        )
    };
    let [longest, tail] = slowest_ms(&expiring)?;
    anyhow::ensure!(
        stored_bytes(&expiring)? < 1_000,
        "expired keys still take memory"
    );
    let [plain_longest, plain_tail] = slowest_ms(&plain)?;
    let note = format!(
        "they expired within {:.0} s; p99.99 {tail:.1} ms; without expiries {plain_longest:.1} and {plain_tail:.1} ms",
        spread.as_secs_f64(),
    );
    Ok(vec![
        Row::new(
            "expiry: additional bytes per key",
            Goal::AtMost(16.0),
            Quartiles::exact(expiring_bytes - plain_bytes),
            None,
        ),
        Row::new(
            "expiry of a million keys: longest request, ms",
            // Pauses of the machine dominate this figure.
            Goal::None,
            Quartiles::exact(longest),
            Some(note),
        ),
    ])
}

/// Writes all keys, and returns the resident bytes per key.
fn fill(server: &Server, codec: &dyn Codec, settings: &Settings) -> anyhow::Result<f64> {
    let before = server.resident_bytes()?;
    let fill = Load {
        duration: load::DURATION_MAX,
        ..settings.load(Mix::fill(KEYS), 1)
    };
    load::run(server.addresses(), codec, &fill)?.ensure_success()?;
    Ok(server.resident_bytes()?.saturating_sub(before) as f64 / KEYS as f64)
}

fn stored_bytes(server: &Server) -> anyhow::Result<u64> {
    let (mut stream, mut metrics) = (TcpStream::connect(server.address())?, String::new());
    stream.write_all(b"GET /metrics HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")?;
    stream.read_to_string(&mut metrics)?;
    let value = metrics
        .lines()
        .find_map(|line| line.strip_prefix("trandb_stored_bytes "));
    Ok(value.unwrap_or_default().parse()?)
}
