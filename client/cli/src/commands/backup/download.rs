//! Saves the stream of `GET /backup`, and verifies it on the way.
//!
//! The request bypasses the client library, which holds whole responses in memory.

use std::{fs, io::ErrorKind, path::Path, time::Duration};

use reqwest::{Client, Response};
use trandb_archive::Time;
use trandb_backup::Decoder;
use trandb_client::Endpoint;

use super::{
    reading,
    summary::{Summary, Tally},
};
use crate::{
    context::Context,
    failure::{Exit, Failure, Refusal},
    io::{interrupt::Interrupt, output::Output},
    options::global::Global,
};

/// The shortest wait for the next bytes. The server waits for elections and for undecided transactions.
const READ_TIMEOUT_MIN: Duration = Duration::from_secs(30);

/// The longest error response that is read, in bytes.
const PROBLEM_BYTES_MAX: u64 = 64 * 1024;

/// Writes a backup to `path`, or to standard output.
pub(super) async fn download(global: &Global, path: Option<&Path>) -> Result<Summary, Failure> {
    let mut output = Output::open(path)?;
    if output.is_terminal() {
        let what = "a backup is binary, and is not written to a terminal";
        let failure = Failure::refused(Refusal::WrongFlag, what);
        return Err(failure.with_hint("name a file, or pipe it into another command"));
    }
    let mut interrupt = Interrupt::listen_with_sigterm()?;
    let summary = tokio::select! {
        () = interrupt.pressed() => return Err(Failure::new(interrupt.exit(), "interrupted: no backup was saved")),
        copied = async { copy(request_any(global).await?, &mut output).await } => copied?,
    };
    if let Some(path) =
        path.filter(|_| output.appears_at_the_end() && worth(&summary) != (true, true))
    {
        check_is_dispensable(path, &summary)?;
    }
    output.finish()?;
    Ok(summary)
}

/// Whether a backup is complete and has data, and whether it also has a lasting key.
fn worth(summary: &Summary) -> (bool, bool) {
    let is_worth_keeping = summary.contents.is_worth_keeping();
    (
        is_worth_keeping,
        is_worth_keeping && summary.has_lasting_data,
    )
}

/// Fails if the file at `path` may be the last copy of a database that has lost its data.
fn check_is_dispensable(path: &Path, new: &Summary) -> Result<(), Failure> {
    let is_blank = match fs::metadata(path) {
        Ok(metadata) => metadata.len() == 0,
        Err(error) => error.kind() == ErrorKind::NotFound,
    };
    // A file that cannot be read to its end may still have keys.
    if is_blank || reading::verify(path).is_ok_and(|earlier| worth(&earlier) <= worth(new)) {
        return Ok(());
    }
    let what = format!(
        "no backup was saved: the database has no lasting key or only a part of its keys, and {} may be their last copy",
        path.display()
    );
    Err(Failure::refused(Refusal::LastCopy, what).with_hint("name another file"))
}

/// Asks one endpoint after another. While others remain, a probe skips a silent endpoint without the long wait.
async fn request_any(global: &Global) -> Result<Response, Failure> {
    let context = Context::new(global)?;
    let client = context
        .credentials
        .http_client(global.endpoint.iter().any(Endpoint::is_https))
        .connect_timeout(global.timeout)
        .read_timeout(global.timeout.max(READ_TIMEOUT_MIN))
        .build()
        .map_err(|error| Failure::internal(&error))?;
    let database = global.database.as_deref().filter(|it| *it != "any");
    let mut failures = Vec::new();
    for (number, endpoint) in (1..).zip(&global.endpoint) {
        if number < global.endpoint.len()
            && let Err(error) = context.client_of(endpoint)?.is_ready().await
            && error.is_timeout()
        {
            failures.push(error.into());
            continue;
        }
        match request(&client, endpoint, database).await {
            Ok(response) => return Ok(response),
            Err(failure) => failures.push(failure),
        }
    }
    Err(Failure::most_telling(failures))
}

async fn request(
    client: &Client,
    endpoint: &Endpoint,
    database: Option<&str>,
) -> Result<Response, Failure> {
    let failed = |error| Failure::from_connection(format!("no response from {endpoint}"), &error);
    let url = format!("{}/backup", endpoint.to_string().trim_end_matches('/'));
    let mut request = client.get(&url);
    if let Some(id) = database {
        request = request.header("trandb-database", id);
    }
    let response = request.send().await.map_err(failed)?;
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    if status != 404
        && response
            .content_length()
            .is_some_and(|bytes| bytes <= PROBLEM_BYTES_MAX)
        && let Ok(problem) = serde_json::from_slice(&response.bytes().await.map_err(failed)?)
    {
        return Err(Failure::from_problem(problem));
    }
    let exit = if status.is_server_error() {
        Exit::RetryLater
    } else {
        Exit::Refused
    };
    let failure = Failure::new(exit, format!("{url} has returned {status}"));
    Err(failure.with_hint("is it a TranDB with backups? `trandb export` works with every release"))
}

async fn copy(mut response: Response, output: &mut Output) -> Result<Summary, Failure> {
    let cut_off = |error| {
        Failure::from_connection("the backup was cut off".to_owned(), &error)
            .with_hint("take it again; the server's log may have the reason")
    };
    let invalid = |error| Failure::new(Exit::RetryLater, format!("the response {error}"));
    let (mut decoder, mut tally) = (Decoder::default(), Tally::new(None));
    while let Some(bytes) = response.chunk().await.map_err(cut_off)? {
        decoder.push(&bytes);
        while let Some(block) = decoder.next_block().map_err(invalid)? {
            tally.add(&block);
        }
        output.write(&bytes)?;
    }
    Ok(tally.summary(Time(decoder.finish().map_err(invalid)?)))
}
