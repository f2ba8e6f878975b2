//! Deserializes events and sessions from JSON objects.
//!
//! Tests: `checker-tests/tests/it/bad_input.rs`, and the fuzz target `history_json`.

use std::{borrow::Cow, fmt};

use compact_str::CompactString;
use serde::{
    Deserialize, Deserializer,
    de::{DeserializeSeed, Error as _, IgnoredAny, MapAccess, Visitor},
};

use super::{Field, Kind, Value, parsed_event::ParsedEvent, value::WHOLE_MAX};

/// Annotations that TranDB's format allows and the checker ignores.
const ANNOTATION_FIELDS: [&str; 3] = ["error", "node", "note"];

/// Deserializes an event. In strict mode unknown fields are errors and times are read, as TranDB's
/// format requires.
#[derive(Clone, Copy)]
pub(crate) struct ParsedEventSeed {
    pub(crate) is_strict: bool,
}

impl<'de> DeserializeSeed<'de> for ParsedEventSeed {
    type Value = ParsedEvent;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<ParsedEvent, D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for ParsedEventSeed {
    type Value = ParsedEvent;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an event's object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<ParsedEvent, A::Error> {
        let mut event = ParsedEvent::default();
        while let Some(key) = access.next_key::<Name<'de>>()? {
            let key = &*key.0;
            let twice = match key {
                "index" => event.index.replace(access.next_value()?).is_some(),
                // Timestamps of other recorders are ignored.
                "time" if self.is_strict => event.time.replace(access.next_value()?).is_some(),
                "process" => event.process.replace(access.next_value()?).is_some(),
                "type" => {
                    let name: Name<'de> = access.next_value()?;
                    let kind = Kind::parse(&name.0).map_err(A::Error::custom)?;
                    event.kind.replace(kind).is_some()
                }
                "f" => {
                    let name: Option<Name<'de>> = access.next_value()?;
                    let f = CompactString::from(name.map_or(Cow::Borrowed(""), |name| name.0));
                    event.f.replace(f).is_some()
                }
                "value" => event.value.replace(access.next_value()?).is_some(),
                _ => match Field::parse(key) {
                    Some(field) => {
                        let twice = event.fields.iter().any(|(name, _)| *name == field);
                        event.fields.push((field, access.next_value()?));
                        twice
                    }
                    None if self.is_strict && !ANNOTATION_FIELDS.contains(&key) => {
                        return Err(A::Error::custom(format!("unknown field `{key}`")));
                    }
                    None => {
                        access.next_value::<IgnoredAny>()?;
                        false
                    }
                },
            };
            if twice {
                return Err(A::Error::custom(format!("duplicate field `{key}`")));
            }
        }
        Ok(event)
    }
}

/// A string that is borrowed unless it contains escapes.
#[derive(Deserialize)]
#[serde(transparent)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

/// A committed transaction of a session.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Session {
    #[serde(rename = "session")]
    pub(crate) number: i64,
    /// A unique transaction number.
    pub(crate) txn: u64,
    pub(crate) ops: Vec<(Access, Value, Value)>,
}

/// The kind of an operation in a session.
#[derive(Clone, Copy, Deserialize)]
pub(crate) enum Access {
    /// Reads a version, or null if there is none.
    #[serde(rename = "r")]
    Read,
    /// Writes a version.
    #[serde(rename = "w")]
    Write,
}

/// Parses `text`. Serde rounds numbers beyond 64 bits, and [`Value`] then refuses them. So after an error the
/// text is parsed again with such numbers as strings.
pub(crate) fn parse_exactly<T>(
    text: &str,
    parse: impl Fn(&str) -> serde_json::Result<T>,
) -> serde_json::Result<T> {
    parse(text).or_else(|_| parse(&quote_large_numbers(text)))
}

/// Replaces each number beyond 64 bits by the string that it is in EDN.
fn quote_large_numbers(mut rest: &str) -> String {
    let mut quoted = String::with_capacity(rest.len());
    while let Some(start) = rest.find(|c: char| c == '"' || c == '-' || c.is_ascii_digit()) {
        let length = token_length(&rest[start..]);
        let token = &rest[start..start + length];
        quoted.push_str(&rest[..start]);
        let is_large = token
            .parse()
            .is_ok_and(|number: f64| number.abs() >= WHOLE_MAX);
        match is_large.then(|| Value::from_edn(token)) {
            Some(Ok(Value::Text(number))) => quoted.extend(["\"", &number, "\""]),
            _ => quoted.push_str(token),
        }
        rest = &rest[start + length..];
    }
    quoted + rest
}

/// Returns the length of the string or number that `text` begins with.
fn token_length(text: &str) -> usize {
    if text.starts_with('"') {
        let mut strings = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
        return match strings.next() {
            Some(Ok(_)) => strings.byte_offset(),
            _ => text.len(),
        };
    }
    let end = text.find(|c: char| !c.is_ascii_digit() && !"+-.eE".contains(c));
    end.unwrap_or(text.len())
}

/// Returns the line offset and the message of an error, without serde's own position.
pub(crate) fn describe_error(error: &serde_json::Error) -> (u64, String) {
    let text = error.to_string();
    let place = format!(" at line {} column {}", error.line(), error.column());
    let text = text.strip_suffix(&place).unwrap_or(&text);
    let reason = if error.is_eof() {
        "the history ends in the middle of this event".to_owned()
    } else if error.is_data() {
        text.to_owned()
    } else {
        format!("{text} (column {})", error.column())
    };
    (error.line().saturating_sub(1) as u64, reason)
}
