//! Splits a history of several independent objects, where Jepsen writes `[key value]` instead of
//! `value` (`jepsen.independent`).
//!
//! The calls reveal whether a history has keys. Most calls do so alone: a read is called with `nil`
//! or with `[key nil]`. A write of `[0 4]` is ambiguous, so it is buffered until another call
//! decides.
//!
//! Tests: `checker-tests/tests/it/independent.rs`.

use std::collections::{HashMap, VecDeque};

use foldhash::fast::FixedState;

use super::{BadHistory, Event, Events, Field, Format, Kind, Value};

/// Maximum number of buffered events. If all of them are ambiguous, their pairs are taken as keys
/// and values.
const BUFFERED_EVENTS_MAX: usize = 1 << 16;

/// Events in which [`Field::Key`] names the object.
pub struct Independent<'a> {
    events: Events<'a>,
    buffered: VecDeque<Event>,
    /// Whether values have the form `[key value]`. `None` until a call decides.
    has_keys: Option<bool>,
    /// The key of each process's open call.
    call_keys: HashMap<i64, Value, FixedState>,
}

impl<'a> Independent<'a> {
    /// Wraps events, and extracts keys if the format stores them in values.
    pub fn new(events: Events<'a>) -> Self {
        let has_keys = match events.format() {
            Format::Edn | Format::Json | Format::Log | Format::Text => None,
            Format::JsonLines | Format::Porcupine | Format::Sessions => Some(false),
        };
        Self {
            has_keys,
            ..Self::without_keys(events)
        }
    }

    /// Wraps events unchanged, for models that find keys in values themselves.
    pub fn without_keys(events: Events<'a>) -> Self {
        Self {
            events,
            buffered: VecDeque::new(),
            has_keys: Some(false),
            call_keys: HashMap::default(),
        }
    }

    /// Returns the format of the history.
    pub fn format(&self) -> Format {
        self.events.format()
    }

    /// Buffers events until one reveals whether there are keys.
    fn detect_keys(&mut self) -> Result<bool, BadHistory> {
        while self.buffered.len() < BUFFERED_EVENTS_MAX {
            let Some(event) = self.events.next() else {
                break;
            };
            let event = event?;
            let has_key = (event.kind == Kind::Invoke)
                .then(|| has_key(&event))
                .flatten();
            self.buffered.push_back(event);
            if let Some(has_key) = has_key {
                return Ok(has_key);
            }
        }
        let mut held_back = self.buffered.iter();
        Ok(held_back.any(|event| event.kind == Kind::Invoke))
    }

    /// Moves the key from the value to its own field.
    fn extract_key(&mut self, event: &mut Event) -> Result<(), BadHistory> {
        let pair = match std::mem::take(&mut event.value) {
            Value::List(pair) => <[Value; 2]>::try_from(pair).map_err(Value::List),
            other => Err(other),
        };
        let key = match (event.kind, pair) {
            (Kind::Invoke, Ok([key, value])) => {
                event.value = value;
                self.call_keys.insert(event.process, key.clone());
                key
            }
            (Kind::Invoke, Err(value)) => {
                let reason = format!("`{value}` is not a `[key value]` pair, unlike other calls");
                return Err(BadHistory::at(event.line, reason));
            }
            (kind, pair) => {
                // A return without a call is rejected later, when calls and returns are paired.
                let key = self.call_keys.remove(&event.process).unwrap_or_default();
                match pair {
                    Ok([same, value]) if same == key => event.value = value,
                    Err(Value::Nil) => {}
                    // Operations that did not succeed may return an error instead of a pair.
                    _ if kind != Kind::Ok => {}
                    Ok([other, _]) => {
                        let reason =
                            format!("it returns for key {other}, but was called for key {key}");
                        return Err(BadHistory::at(event.line, reason));
                    }
                    Err(value) => {
                        let reason =
                            format!("`{value}` is not a `[key value]` pair, unlike its call");
                        return Err(BadHistory::at(event.line, reason));
                    }
                }
                key
            }
        };
        event.fields.push((Field::Key, key));
        Ok(())
    }
}

/// Returns whether the value of a call contains a key, or `None` if it is ambiguous.
fn has_key(call: &Event) -> Option<bool> {
    let Some([key, value]) = call.value.as_list() else {
        return Some(false);
    };
    // Micro-operations are lists, but keys are not.
    if call.field(Field::Key).is_some() || key.as_list().is_some() {
        return Some(false);
    }
    match (call.f.as_str(), value) {
        // Either `[expected new]`, or a key with such a pair.
        ("cas", Value::List(_)) => None,
        ("cas", _) => Some(false),
        (_, Value::Nil) => Some(true),
        (_, Value::List(micros)) if micros.iter().any(|m| m.as_list().is_some()) => Some(true),
        _ => None,
    }
}

impl Iterator for Independent<'_> {
    type Item = Result<Event, BadHistory>;

    fn next(&mut self) -> Option<Self::Item> {
        let has_keys = match self.has_keys {
            Some(has_keys) => has_keys,
            None => match self.detect_keys() {
                Ok(has_keys) => *self.has_keys.insert(has_keys),
                Err(bad) => {
                    self.has_keys = Some(false);
                    self.buffered.clear();
                    return Some(Err(bad));
                }
            },
        };
        let event = match self.buffered.pop_front() {
            Some(event) => Ok(event),
            None => self.events.next()?,
        };
        Some(event.and_then(|mut event| {
            if has_keys {
                self.extract_key(&mut event)?;
            }
            Ok(event)
        }))
    }
}
