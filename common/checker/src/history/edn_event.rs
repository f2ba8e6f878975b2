//! Parses events from EDN maps: `{:process 0, :type :invoke, :f :read, :value nil}`.
//!
//! Unknown fields are skipped without parsing, and so are most fields of nemesis events.
//!
//! Tests: `checker-tests/tests/it/ignored_forms.rs`, and the fuzz target `history_edn`.

use compact_str::CompactString;

use super::{
    Field, Kind, Value,
    edn::{self, ParseError, RawForm},
    parsed_event::ParsedEvent,
};

/// Parses an event from a map.
pub(crate) fn parse(text: &str) -> Result<ParsedEvent, ParseError> {
    let entries = edn::entries(text)?;
    let mut names = Vec::with_capacity(entries.len());
    for (key, value) in entries {
        // An unreadable key cannot be one of the known names.
        if let Ok(Value::Text(name)) = key.parse() {
            names.push((name, value));
        }
    }
    let find = |name: &str| -> Result<Option<RawForm<'_>>, ParseError> {
        let mut found = names.iter().filter(|(other, _)| **other == *name);
        match (found.next(), found.next()) {
            (_, Some((_, again))) => Err(again.error(format!("duplicate field `{name}`"))),
            (first, None) => Ok(first.map(|(_, raw)| *raw)),
        }
    };
    let read = |name: &str| find(name)?.map(RawForm::parse).transpose();

    let process = read("process")?;
    let kind = find("type")?.map(parse_kind).transpose();
    if matches!(process, Some(Value::Text(_))) {
        return Ok(ParsedEvent {
            process,
            kind: kind.unwrap_or_default(),
            ..ParsedEvent::default()
        });
    }
    let kind = kind?;
    let mut fields = Vec::new();
    for field in Field::ALL {
        fields.extend(read(field.name())?.map(|value| (field, value)));
    }
    Ok(ParsedEvent {
        index: read("index")?,
        time: None,
        process,
        kind,
        f: find("f")?.map(parse_function).transpose()?.flatten(),
        value: find("value")?
            .map(|raw| event_value(kind, raw.parse()))
            .transpose()?,
        fields,
    })
}

fn parse_kind(raw: RawForm<'_>) -> Result<Kind, ParseError> {
    let name = raw.parse()?;
    Kind::parse(name.as_text().unwrap_or_default()).map_err(|reason| raw.error(reason))
}

fn parse_function(raw: RawForm<'_>) -> Result<Option<CompactString>, ParseError> {
    match raw.parse()? {
        Value::Nil => Ok(None),
        Value::Text(name) => Ok(Some(CompactString::from(&*name))),
        other => Err(raw.error(format!("the function `{other}` is not a name"))),
    }
}

/// Returns the value of an event. Failed and unknown operations may hold an unreadable exception
/// instead, which becomes nil.
pub(crate) fn event_value(
    kind: Option<Kind>,
    value: Result<Value, ParseError>,
) -> Result<Value, ParseError> {
    match (kind, value) {
        (Some(Kind::Fail | Kind::Info), Err(_)) => Ok(Value::Nil),
        (_, value) => value,
    }
}
