//! Parses events from lines of text, such as `4 :invoke :cas [1 2]`, separated by tabs or spaces.
//! Jepsen writes them to `history.txt`, and to its logs after a prefix:
//!
//! ```text
//! INFO  jepsen.util - 4 :invoke :cas [1 2]
//! INFO [2026-04-17 17:38:16,855] jepsen worker 4 - jepsen.util 4 :invoke :cas [1 2]
//! 2026-04-17 17:38:16,855{GMT} INFO [jepsen worker 4] jepsen.print: 4 :invoke :cas [1 2]
//! ```
//!
//! All other lines are skipped, such as messages and stack traces.
//!
//! Tests: `checker-tests/tests/it/log.rs`, and the fuzz target `history_log`.

use compact_str::CompactString;

use super::{Format, Kind, Value, edn, edn_event, parsed_event::ParsedEvent};

/// The loggers that write events: that of recent releases of Jepsen, and that of earlier ones.
const LOGGERS: [&str; 2] = ["jepsen.print", "jepsen.util"];

/// Detects the format of a log. Returns `None` if it has neither an event nor a Jepsen message.
pub(crate) fn detect(start: &[u8]) -> Option<Format> {
    let start = String::from_utf8_lossy(start);
    let is_event = |line: &&str| LogEvent::find(line).is_some();
    match start.lines().map(str::trim_ascii).find(is_event) {
        Some(line) if line.contains(" jepsen.util - ") => Some(Format::Log),
        Some(_) => Some(Format::Text),
        None => start.contains(" jepsen.").then_some(Format::Text),
    }
}

/// Parses a line. Returns `None` if it holds no event.
pub(crate) fn parse(line: &str) -> Result<Option<ParsedEvent>, String> {
    let Some(LogEvent {
        process,
        kind,
        rest,
    }) = LogEvent::find(line)
    else {
        return Ok(None);
    };
    let kind = Kind::parse(kind);
    if let Some(name) = process.strip_prefix(':') {
        return Ok(Some(ParsedEvent {
            process: Some(name.into()),
            kind: kind.ok(),
            ..ParsedEvent::default()
        }));
    }
    let kind = kind?;
    let (f, rest) = split_word(rest);
    let f = f
        .strip_prefix(':')
        .filter(|f| !f.is_empty())
        .ok_or("the function is missing")?;
    Ok(Some(ParsedEvent {
        process: Some(edn::parse(process).map_err(|error| error.reason)?),
        kind: Some(kind),
        f: Some(CompactString::from(f)),
        value: Some(parse_value(kind, rest)?),
        ..ParsedEvent::default()
    }))
}

/// Parses the value. An error message may follow it.
fn parse_value(kind: Kind, text: &str) -> Result<Value, String> {
    let text = text.trim_ascii_start();
    if text.is_empty() {
        return Err("the value is missing".to_owned());
    }
    let value = edn::Parser::new(text)
        .raw_form()
        .and_then(edn::RawForm::parse);
    edn_event::event_value(Some(kind), value).map_err(|error| error.reason)
}

/// The leading words of a line that holds an event.
struct LogEvent<'a> {
    /// A number, or a name with its colon.
    process: &'a str,
    /// The event type without its colon.
    kind: &'a str,
    rest: &'a str,
}

impl<'a> LogEvent<'a> {
    /// Finds an event at the start of a line or after the logger's prefix.
    fn find(line: &'a str) -> Option<Self> {
        Self::parse(line).or_else(|| Self::parse(logged_message(line)?))
    }

    fn parse(text: &'a str) -> Option<Self> {
        let (process, rest) = split_word(text);
        let (kind, rest) = split_word(rest);
        let kind = kind.strip_prefix(':')?;
        let is_number = !process.is_empty() && process.bytes().all(|byte| byte.is_ascii_digit());
        // Maps printed over several lines may contain lines like `:os :debian`.
        let is_name = process.starts_with(':') && Kind::parse(kind).is_ok();
        (is_number || is_name).then_some(Self {
            process,
            kind,
            rest,
        })
    }
}

/// Returns the message of a line from the event logger.
fn logged_message(line: &str) -> Option<&str> {
    let splits = LOGGERS.iter().filter_map(|logger| line.split_once(logger));
    let (before, message) = splits.min_by_key(|(before, _)| before.len())?;
    let is_word = before.ends_with([' ', '\t']);
    let separated = message
        .strip_prefix(" -")
        .or_else(|| message.strip_prefix(':'));
    is_word.then(|| separated.unwrap_or(message))
}

/// Splits off the first word.
fn split_word(text: &str) -> (&str, &str) {
    let text = text.trim_ascii_start();
    let end = text
        .find(|c: char| c.is_ascii_whitespace())
        .unwrap_or(text.len());
    text.split_at(end)
}
