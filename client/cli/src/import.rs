//! Import: puts the key of every record, with concurrent requests.
//!
//! An import is not atomic. Records written before a failure stay, and the report names the line to
//! resume from.
//!
//! Invariants: two records of one key are never in flight together, so the later one wins; every
//! record before the line to resume from is written.
//!
//! At most `--concurrency` values, and about [`BYTES_IN_FLIGHT_MAX`] bytes of them, are in flight.
//! `input.rs` bounds what is read ahead.
//!
//! Tests: `tests/it/import.rs`.

use std::{
    collections::{BTreeMap, HashSet, VecDeque},
    path::PathBuf,
};

use clap::Args;
use indicatif::HumanCount;
use serde::Serialize;
use tokio::{sync::mpsc, task::JoinSet};
use trandb_client::{Client, Error, Key, Version};

use crate::{
    concurrency::Concurrency,
    export_format::Record,
    failure::{Exit, Failure},
    input::{self, Batch, NumberedRecord},
    interrupt::Interrupt,
    print,
    progress::{self, KeyProgress, Totals},
    session::Session,
    text::Text,
};

/// The largest total size of values in flight. A larger value is sent alone.
const BYTES_IN_FLIGHT_MAX: usize = 64 * 1024 * 1024;

pub(crate) const AFTER_HELP: &str = "\
Each key is an object: {\"key\":\"...\",\"text\":\"...\"} with a value that is text, or
{\"key\":\"...\",\"value\":\"...\"} with any value in base64. White space between and within objects is
free. The input is UTF-8, or UTF-16 with a byte-order mark, and may be compressed by gzip.

Objects of the same key are written in their order. Import stops at the first object that is invalid
or cannot be written, waits for requests in flight, and names the line to resume from.";

#[derive(Debug, Args)]
pub(crate) struct Import {
    /// Read from a file instead of standard input
    #[arg(long, short, value_name = "FILE")]
    input: Option<PathBuf>,

    /// Skip and count keys that have a value
    #[arg(long)]
    if_absent: bool,

    /// Begin with this line; the first is 1
    #[arg(long, value_name = "LINE", default_value = "1", hide_default_value = true,
          value_parser = clap::value_parser!(u64).range(1..))]
    from_line: u64,

    #[command(flatten)]
    concurrency: Concurrency,
}

pub(crate) async fn import(session: &Session, options: &Import) -> Result<(), Failure> {
    let text = Text::open(options.input.as_deref())?;
    let progress = KeyProgress::new(text.size, false);
    let records = input::read(text, options.from_line)?;
    let mut run = Run::new(session.client.clone(), options, progress);
    let result = run.all_records(records).await;
    run.progress.clear();
    run.summary().say(session.json)?;
    result.map_err(|failure| {
        let nothing_done = run.next_line == options.from_line;
        if nothing_done {
            failure
        } else {
            failure.with_hint(run.how_to_go_on())
        }
    })
}

struct Run {
    client: Client,
    concurrency: usize,
    if_absent: bool,
    progress: KeyProgress,
    /// Records that were read but not sent. An error is the last.
    ready: VecDeque<Result<NumberedRecord, Failure>>,
    in_flight: JoinSet<Answer>,
    keys_in_flight: HashSet<Key>,
    bytes_in_flight: usize,
    /// The number of records sent, which numbers them.
    sent: u64,
    /// Records that were sent but not acknowledged, by number, with the line to resume from.
    unwritten: BTreeMap<u64, u64>,
    /// Line to resume from once all of them are written.
    next_line: u64,
    /// The number of keys that had a value and kept it.
    kept: u64,
}

/// The result of a record.
struct Answer {
    number: u64,
    line: u64,
    key: Key,
    text_bytes: u64,
    value_bytes: usize,
    result: Result<Version, Error>,
}

impl Run {
    fn new(client: Client, options: &Import, progress: KeyProgress) -> Self {
        Self {
            client,
            concurrency: options.concurrency.requests.into(),
            if_absent: options.if_absent,
            progress,
            ready: VecDeque::new(),
            in_flight: JoinSet::new(),
            keys_in_flight: HashSet::new(),
            bytes_in_flight: 0,
            sent: 0,
            unwritten: BTreeMap::new(),
            next_line: options.from_line,
            kept: 0,
        }
    }

    /// Sends records until the end or the first failure, and waits for requests in flight.
    async fn all_records(&mut self, records: mpsc::Receiver<Batch>) -> Result<(), Failure> {
        let mut first = self.send_records(records).await.err();
        while let Some(answer) = self.in_flight.join_next().await {
            let answer = answer.map_err(|error| Failure::internal(&error));
            if let Err(failure) = answer.and_then(|answer| self.finish(answer)) {
                first = Some(match first {
                    Some(first) => worse(first, failure),
                    None => failure,
                });
            }
        }
        first.map_or(Ok(()), Err)
    }

    async fn send_records(&mut self, mut records: mpsc::Receiver<Batch>) -> Result<(), Failure> {
        let mut interrupt = Interrupt::listen()?;
        let mut read_all = false;
        while !(read_all && self.ready.is_empty()) {
            self.send_what_may_go()?;
            tokio::select! {
                biased;
                () = interrupt.pressed() => {
                    return Err(Failure::new(Exit::Interrupted, "interrupted"));
                }
                Some(answer) = self.in_flight.join_next() => {
                    self.finish(answer.map_err(|error| Failure::internal(&error))?)?;
                }
                batch = records.recv(), if !read_all && self.ready.is_empty() => match batch {
                    Some(batch) => self.ready.extend(batch),
                    None => read_all = true,
                },
            }
        }
        Ok(())
    }

    /// Sends the records that the limits allow. Fails at the first record that cannot be read.
    fn send_what_may_go(&mut self) -> Result<(), Failure> {
        while self.in_flight.len() < self.concurrency && self.bytes_in_flight < BYTES_IN_FLIGHT_MAX
        {
            match self.ready.pop_front() {
                None => return Ok(()),
                Some(Err(failure)) => return Err(failure),
                Some(Ok(next)) if self.keys_in_flight.contains(&next.record.key) => {
                    self.ready.push_front(Ok(next));
                    return Ok(());
                }
                Some(Ok(next)) => self.send(next),
            }
        }
        Ok(())
    }

    fn send(&mut self, next: NumberedRecord) {
        self.keys_in_flight.insert(next.record.key.clone());
        self.bytes_in_flight += next.record.value.len();
        self.sent += 1;
        self.unwritten.insert(self.sent, next.resume_line);
        self.next_line = next.next_line;
        self.in_flight
            .spawn(put(self.client.clone(), self.sent, next, self.if_absent));
    }

    fn finish(&mut self, answer: Answer) -> Result<(), Failure> {
        self.keys_in_flight.remove(&answer.key);
        self.bytes_in_flight -= answer.value_bytes;
        match answer.result {
            Ok(_version) => self.progress.count_key(answer.value_bytes as u64),
            Err(error) if self.if_absent && error.is_conflict() => self.kept += 1,
            Err(error) => return Err(Failure::from(error).at_line(answer.line)),
        }
        self.progress.advance_bar(answer.text_bytes);
        self.unwritten.remove(&answer.number);
        Ok(())
    }

    fn how_to_go_on(&self) -> String {
        let unwritten = self.unwritten.first_key_value();
        let line = unwritten.map_or(self.next_line, |(_number, line)| *line);
        if line == 1 {
            return "start over from the first line".to_owned();
        }
        format!("every line before {line} is done: --from-line {line} resumes there")
    }

    fn summary(&self) -> Summary {
        Summary {
            imported: self.progress.keys(),
            kept: self.kept,
            totals: self.progress.totals(),
        }
    }
}

async fn put(client: Client, number: u64, sent: NumberedRecord, if_absent: bool) -> Answer {
    let Record { key, value, ttl } = sent.record;
    let value_bytes = value.len();
    let mut write = client.put(&key, value);
    if let Some(ttl) = ttl {
        write = write.ttl(ttl.into());
    }
    let result = if if_absent {
        write.if_absent().await
    } else {
        write.await
    };
    Answer {
        number,
        line: sent.line,
        key,
        text_bytes: sent.bytes,
        value_bytes,
        result,
    }
}

/// Returns the failure to report: one with an unknown outcome, otherwise the first.
fn worse(first: Failure, other: Failure) -> Failure {
    if other.exit == Exit::OutcomeUnknown && first.exit != Exit::OutcomeUnknown {
        other
    } else {
        first
    }
}

#[derive(Serialize)]
struct Summary {
    imported: u64,
    /// The number of keys that had a value and kept it.
    kept: u64,
    #[serde(flatten)]
    totals: Totals,
}

impl Summary {
    fn say(&self, as_json: bool) -> Result<(), Failure> {
        if as_json {
            progress::say(&print::as_json(self)?);
            return Ok(());
        }
        let imported = progress::format_key_count(self.imported);
        let kept = match self.kept {
            0 => String::new(),
            1 => ", 1 kept its value".to_owned(),
            count => format!(", {} kept their values", HumanCount(count)),
        };
        let line = format!("imported {imported}{kept}: {}\n", self.totals);
        progress::say(line.as_bytes());
        Ok(())
    }
}
