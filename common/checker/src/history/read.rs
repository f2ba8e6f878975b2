//! Reads events one at a time, in any format.
//!
//! Invariants:
//!
//! - At most one event is in memory, bounded by [`EVENT_BYTES_MAX`] even for compressed input.
//! - The stream ends after an error.

use std::io::{BufRead, BufReader, Read};

use compact_str::CompactString;

use super::{
    BadHistory, EVENT_BYTES_MAX, Event, Field, Format, Kind, Value,
    detection::detect_format,
    edn_event,
    encoding::{self, BUFFER_BYTES},
    json::{self, Access, ParsedEventSeed, Session},
    log,
    parsed_event::ParsedEvent,
    scan::{Notation, Scanner},
};

/// Maximum number of bytes read to detect the format.
const DETECTION_BYTES_MAX: u64 = 64 << 10;

/// The events of a history, without those of the nemesis.
pub struct Events<'a> {
    scanner: Scanner<Box<dyn BufRead + 'a>>,
    format: Format,
    /// The last index and time.
    index: Option<i64>,
    time: Option<i64>,
    processes: Option<ProcessNaming>,
    has_content: bool,
    done: bool,
}

impl<'a> Events<'a> {
    /// Reads a history in UTF-8 or UTF-16, optionally gzipped. Detects the format if `format` is
    /// `None`.
    pub fn new(source: impl Read + 'a, format: Option<Format>) -> Result<Self, BadHistory> {
        let source = encoding::utf8_reader(source)?;
        if let Some(format) = format {
            return Ok(Self::with_format(source, format));
        }
        let (start, source) = encoding::peek_start(source, DETECTION_BYTES_MAX)?;
        let format = detect_format(&start).ok_or_else(|| {
            BadHistory::whole(if start.trim_ascii().is_empty() {
                "the history is empty"
            } else {
                "the format cannot be detected"
            })
        })?;
        Ok(Self::with_format(source, format))
    }

    fn with_format(source: impl Read + 'a, format: Format) -> Self {
        let source: Box<dyn BufRead + 'a> =
            Box::new(BufReader::with_capacity(BUFFER_BYTES, source));
        Self {
            scanner: Scanner::new(source),
            format,
            index: None,
            time: None,
            processes: None,
            has_content: false,
            done: false,
        }
    }

    /// Returns the format of the history.
    pub fn format(&self) -> Format {
        self.format
    }

    /// Returns the number of the next line, from 1.
    pub fn line(&self) -> u64 {
        self.scanner.line()
    }

    fn next_event(&mut self) -> Result<Option<Event>, BadHistory> {
        loop {
            let Some((line, parsed)) = self.next_parsed_event()? else {
                if self.has_content || self.scanner.was_closed() {
                    return Ok(None);
                }
                return Err(BadHistory::whole("the history is empty"));
            };
            self.has_content = true;
            let event = self.validate(line, parsed);
            if let Some(event) = event.map_err(|reason| BadHistory::at(line, reason))? {
                return Ok(Some(event));
            }
        }
    }

    fn next_parsed_event(&mut self) -> Result<Option<(u64, ParsedEvent)>, BadHistory> {
        match self.format {
            Format::JsonLines | Format::Sessions => self.next_json_line(),
            Format::Json => {
                let Some(piece) = self.scanner.next_map(Notation::Json)? else {
                    return Ok(None);
                };
                parse_json(piece.line, piece.text, ParsedEventSeed { is_strict: false }).map(Some)
            }
            Format::Edn | Format::Porcupine => {
                let Some(piece) = self.scanner.next_map(Notation::Edn)? else {
                    return Ok(None);
                };
                parse_edn(piece.line, piece.text).map(Some)
            }
            Format::Log | Format::Text => self.next_log_line(),
        }
    }

    fn next_json_line(&mut self) -> Result<Option<(u64, ParsedEvent)>, BadHistory> {
        let is_sessions = self.format == Format::Sessions;
        let Some(piece) = self.scanner.next_line()? else {
            return Ok(None);
        };
        if !is_sessions {
            return parse_json(piece.line, piece.text, ParsedEventSeed { is_strict: true })
                .map(Some);
        }
        let session = json::parse_exactly(piece.text, |text| serde_json::from_str::<Session>(text));
        let session =
            session.map_err(|e| BadHistory::at(piece.line, json::describe_error(&e).1))?;
        Ok(Some((piece.line, session_event(session))))
    }

    fn next_log_line(&mut self) -> Result<Option<(u64, ParsedEvent)>, BadHistory> {
        loop {
            let Some(piece) = self.scanner.next_line()? else {
                return Ok(None);
            };
            let line = piece.line;
            if !piece.ends_line {
                // A truncated number would look valid.
                let reason = "the last line has no line break: it may be truncated";
                return Err(BadHistory::at(line, reason));
            }
            match log::parse(piece.text).map_err(|reason| BadHistory::at(line, reason))? {
                Some(parsed) => return Ok(Some((line, parsed))),
                None => self.has_content = true,
            }
        }
    }

    /// Validates an event. Returns `None` for events of the nemesis.
    fn validate(&mut self, line: u64, parsed: ParsedEvent) -> Result<Option<Event>, String> {
        let index = whole_number("index", parsed.index.as_ref())?;
        check_increase("index", self.index, index)?;
        self.index = index.or(self.index);
        if self.format == Format::JsonLines {
            let time = whole_number("time", parsed.time.as_ref())?;
            check_increase("time", self.time, time)?;
            self.time = time.or(self.time);
        }
        let Some(process) = self.process_number(line, parsed.process, parsed.kind)? else {
            return Ok(None);
        };
        let kind = parsed.kind.ok_or("the type is missing")?;
        let mut fields = parsed.fields;
        if self.format == Format::JsonLines {
            for (field, value) in &fields {
                check_field(*field, value)?;
            }
        } else {
            // Other recorders may use these names for other purposes.
            fields.retain(|(field, value)| check_field(*field, value).is_ok());
        }
        Ok(Some(Event {
            line,
            process,
            kind,
            f: parsed.f.unwrap_or_default(),
            value: parsed.value.unwrap_or_default(),
            fields,
        }))
    }

    /// Returns the process number, or `None` for the nemesis. A history without processes counts as
    /// one process.
    fn process_number(
        &mut self,
        line: u64,
        process: Option<Value>,
        kind: Option<Kind>,
    ) -> Result<Option<i64>, String> {
        let number = match process {
            Some(Value::Int(number)) => Some(number),
            None => None,
            // Skipping operations of named clients would make any history legal.
            Some(Value::Text(name)) => match kind {
                Some(Kind::Invoke | Kind::Ok | Kind::Fail) if *name != *"nemesis" => {
                    let what = "is a name, but calls and returns need a number";
                    return Err(format!("the process `{name}` {what}"));
                }
                _ => return Ok(None),
            },
            Some(other) => {
                return Err(format!(
                    "the process `{other}` is neither a number nor a name"
                ));
            }
        };
        if number.is_none() && self.format == Format::JsonLines {
            return Err(missing_process(line));
        }
        let first = ProcessNaming::Unnamed {
            line,
            in_flight: false,
        };
        let first = number.map_or(first, |_| ProcessNaming::Named);
        match (self.processes.get_or_insert(first), number) {
            (ProcessNaming::Named, None) => Err(missing_process(line)),
            (ProcessNaming::Unnamed { line, .. }, Some(_)) => Err(missing_process(*line)),
            (ProcessNaming::Unnamed { line, in_flight }, None) => {
                let is_call = kind == Some(Kind::Invoke);
                if is_call == *in_flight {
                    return Err(missing_process(*line));
                }
                *in_flight = is_call;
                Ok(Some(0))
            }
            (ProcessNaming::Named, number) => Ok(number),
        }
    }
}

/// Whether events name their process. Either all of them do, or none.
enum ProcessNaming {
    Named,
    /// Each call returns before the next, so one process is enough.
    Unnamed {
        /// Line of the first event.
        line: u64,
        in_flight: bool,
    },
}

fn missing_process(line: u64) -> String {
    format!("line {line} has no `process`")
}

impl Iterator for Events<'_> {
    type Item = Result<Event, BadHistory>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.done {
            return None;
        }
        let event = self.next_event();
        self.done = !matches!(event, Ok(Some(_)));
        event.transpose()
    }
}

fn parse_json(
    line: u64,
    text: &str,
    seed: ParsedEventSeed,
) -> Result<(u64, ParsedEvent), BadHistory> {
    use serde::de::DeserializeSeed as _;

    let parsed = json::parse_exactly(text, |text| {
        let mut deserializer = serde_json::Deserializer::from_str(text);
        let parsed = seed.deserialize(&mut deserializer)?;
        deserializer.end().map(|()| parsed)
    });
    match parsed {
        Ok(parsed) => Ok((line, parsed)),
        Err(error) => {
            let (below, reason) = json::describe_error(&error);
            Err(BadHistory::at(line + below, reason))
        }
    }
}

fn parse_edn(line: u64, text: &str) -> Result<(u64, ParsedEvent), BadHistory> {
    let parsed = edn_event::parse(text).map_err(|error| {
        let before = text.as_bytes()[..error.offset].split(|byte| *byte == b'\n');
        BadHistory::at(line + before.count() as u64 - 1, error.reason)
    })?;
    Ok((line, parsed))
}

fn session_event(session: Session) -> ParsedEvent {
    let operations = session.ops.into_iter().map(|(access, key, version)| {
        let f = match access {
            Access::Read => "r",
            Access::Write => "w",
        };
        Value::List(vec![f.into(), key, version])
    });
    ParsedEvent {
        index: i64::try_from(session.txn).ok().map(Value::Int),
        process: Some(Value::Int(session.number)),
        kind: Some(Kind::Committed),
        f: Some(CompactString::const_new("txn")),
        value: Some(Value::List(operations.collect())),
        ..ParsedEvent::default()
    }
}

fn whole_number(name: &str, value: Option<&Value>) -> Result<Option<i64>, String> {
    match value {
        None => Ok(None),
        Some(Value::Int(number)) => Ok(Some(*number)),
        Some(other) => Err(format!("the {name} `{other}` is not a whole number")),
    }
}

fn check_increase(name: &str, before: Option<i64>, now: Option<i64>) -> Result<(), String> {
    match (before, now) {
        (Some(before), Some(now)) if now == before => Err(format!("duplicate {name} {now}")),
        (Some(before), Some(now)) if now < before => Err(format!(
            "the {name} {now} is less than the previous {before}"
        )),
        _ => Ok(()),
    }
}

fn check_field(field: Field, value: &Value) -> Result<(), String> {
    let (fits, expected) = match field {
        Field::Key => return Ok(()),
        Field::Version | Field::IfVersion => (is_version(value), "a version"),
        Field::IfAbsent | Field::IfPresent | Field::Applied => {
            (matches!(value, Value::Bool(_)), "true or false")
        }
        Field::Current => (value.is_nil() || is_version(value), "a version or nil"),
    };
    if fits {
        Ok(())
    } else {
        Err(format!("`{}` is not {expected}", field.name()))
    }
}

/// Returns whether a value is a number, or a pair of numbers with the more significant first.
fn is_version(value: &Value) -> bool {
    match value {
        Value::Int(_) => true,
        Value::List(parts) => parts.len() == 2 && parts.iter().all(|p| p.as_int().is_some()),
        _ => false,
    }
}

const _: () = assert!(DETECTION_BYTES_MAX < EVENT_BYTES_MAX as u64);
