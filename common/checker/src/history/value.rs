//! Values in histories: keys, elements, lists and maps.
//!
//! JSON only allows strings as keys of maps. Other maps are written as `{"#map": [[key, value],
//! …]}`, so that every value survives a round trip.

use std::fmt;

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{DeserializeSeed, Error as _, MapAccess, SeqAccess, Visitor},
    ser::SerializeMap as _,
};

/// Maximum nesting depth of lists and maps.
pub const DEPTH_MAX: usize = 32;

pub(crate) const TOO_DEEP: &str = "nested deeper than 32";

/// The least number beyond `i64`.
pub(crate) const WHOLE_MAX: f64 = 9_223_372_036_854_775_808.0;

/// The only key of a map that is written as a list of pairs.
const PAIRS_KEY: &str = "#map";

/// A value, compared by text and structure alone. EDN keywords and symbols are texts without the
/// colon, so that a history has the same meaning in every format.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum Value {
    /// `nil` or `null`.
    #[default]
    Nil,
    /// `true` or `false`.
    Bool(bool),
    /// A whole number.
    Int(i64),
    /// Text, a keyword or a symbol. Also numbers that are not whole or exceed 64 bits, as text.
    Text(Box<str>),
    /// A list, a vector or a set, in written order.
    List(Vec<Value>),
    /// A map, in written order.
    Map(Vec<(Value, Value)>),
}

impl Value {
    /// Returns the text, if the value is one.
    pub fn as_text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the number, if the value is one.
    pub fn as_int(&self) -> Option<i64> {
        match self {
            Self::Int(number) => Some(*number),
            _ => None,
        }
    }

    /// Returns the elements, if the value is a list.
    pub fn as_list(&self) -> Option<&[Self]> {
        match self {
            Self::List(values) => Some(values),
            _ => None,
        }
    }

    /// Returns whether the value is [`Value::Nil`].
    pub fn is_nil(&self) -> bool {
        *self == Self::Nil
    }
}

impl From<i64> for Value {
    fn from(number: i64) -> Self {
        Self::Int(number)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.into())
    }
}

/// Returns a key that occurs more than once.
pub(crate) fn duplicate_key(pairs: &[(Value, Value)]) -> Option<&Value> {
    let mut keys: Vec<&Value> = pairs.iter().map(|(key, _)| key).collect();
    keys.sort_unstable();
    keys.windows(2)
        .find(|two| two[0] == two[1])
        .map(|two| two[0])
}

/// Converts a number with a fraction or an exponent to its shortest text. Returns `None` if it is not finite.
pub(crate) fn decimal(number: f64) -> Option<Value> {
    number
        .is_finite()
        .then(|| Value::Text(format!("{number:?}").into()))
}

/// Converts an optional sign and digits. A number beyond `i64` becomes its shortest text.
pub(crate) fn integer(text: &str) -> Value {
    text.parse().map_or_else(
        |_| {
            let sign = if text.starts_with('-') { "-" } else { "" };
            let digits = text.trim_start_matches(['+', '-', '0']);
            Value::Text(format!("{sign}{digits}").into())
        },
        Value::Int,
    )
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nil => f.write_str("nil"),
            Self::Bool(value) => value.fmt(f),
            Self::Int(value) => value.fmt(f),
            Self::Text(text) => f.write_str(text),
            Self::List(values) => {
                f.write_str("[")?;
                for (index, value) in values.iter().enumerate() {
                    let space = if index == 0 { "" } else { " " };
                    write!(f, "{space}{value}")?;
                }
                f.write_str("]")
            }
            Self::Map(pairs) => {
                f.write_str("{")?;
                for (index, (key, value)) in pairs.iter().enumerate() {
                    let comma = if index == 0 { "" } else { ", " };
                    write!(f, "{comma}{key} {value}")?;
                }
                f.write_str("}")
            }
        }
    }
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Nil => serializer.serialize_unit(),
            Self::Bool(value) => serializer.serialize_bool(*value),
            Self::Int(value) => serializer.serialize_i64(*value),
            Self::Text(text) => serializer.serialize_str(text),
            Self::List(values) => serializer.collect_seq(values),
            Self::Map(pairs) => {
                let is_text =
                    |(key, _): &(Self, Self)| key.as_text().is_some_and(|k| k != PAIRS_KEY);
                if pairs.iter().all(is_text) {
                    serializer.collect_map(pairs.iter().map(|(key, value)| (key, value)))
                } else {
                    let mut map = serializer.serialize_map(Some(1))?;
                    map.serialize_entry(PAIRS_KEY, pairs)?;
                    map.end()
                }
            }
        }
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        ValueSeed { depth: 0 }.deserialize(deserializer)
    }
}

/// Deserializes a value at a nesting depth.
#[derive(Clone, Copy)]
struct ValueSeed {
    depth: usize,
}

impl ValueSeed {
    fn nested<E: serde::de::Error>(self) -> Result<Self, E> {
        let depth = self.depth + 1;
        if depth > DEPTH_MAX {
            Err(E::custom(TOO_DEEP))
        } else {
            Ok(Self { depth })
        }
    }
}

impl<'de> DeserializeSeed<'de> for ValueSeed {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueSeed {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Nil)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(Value::Int(value))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(i64::try_from(value).map_or_else(|_| Value::Text(value.to_string().into()), Value::Int))
    }

    fn visit_f64<E: serde::de::Error>(self, value: f64) -> Result<Value, E> {
        // serde has rounded it, so different whole numbers could get the same text.
        let exact = decimal(value).filter(|_| value.abs() < WHOLE_MAX);
        exact.ok_or_else(|| E::custom(format!("the number {value:?} is too large")))
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(Value::Text(text.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let seed = self.nested()?;
        let mut values = Vec::new();
        while let Some(value) = access.next_element_seed(seed)? {
            values.push(value);
        }
        Ok(Value::List(values))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let seed = self.nested()?;
        let mut pairs = Vec::new();
        while let Some(key) = access.next_key::<Box<str>>()? {
            if &*key == PAIRS_KEY {
                if !pairs.is_empty() {
                    return Err(A::Error::custom("`#map` must be the only key"));
                }
                pairs = access.next_value_seed(PairsSeed(seed))?;
                if access.next_key::<Box<str>>()?.is_some() {
                    return Err(A::Error::custom("`#map` must be the only key"));
                }
                break;
            }
            pairs.push((Value::Text(key), access.next_value_seed(seed)?));
        }
        match duplicate_key(&pairs) {
            Some(key) => Err(A::Error::custom(format!("duplicate key `{key}`"))),
            None => Ok(Value::Map(pairs)),
        }
    }
}

/// Deserializes a map from a list of pairs.
struct PairsSeed(ValueSeed);

impl<'de> DeserializeSeed<'de> for PairsSeed {
    type Value = Vec<(Value, Value)>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_seq(self)
    }
}

impl<'de> Visitor<'de> for PairsSeed {
    type Value = Vec<(Value, Value)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of pairs")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Self::Value, A::Error> {
        let mut pairs = Vec::new();
        while let Some(pair) = access.next_element_seed(PairSeed(self.0))? {
            pairs.push(pair);
        }
        Ok(pairs)
    }
}

/// Deserializes a pair of key and value.
struct PairSeed(ValueSeed);

impl<'de> DeserializeSeed<'de> for PairSeed {
    type Value = (Value, Value);

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_tuple(2, self)
    }
}

impl<'de> Visitor<'de> for PairSeed {
    type Value = (Value, Value);

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key and a value")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Self::Value, A::Error> {
        let key = access.next_element_seed(self.0)?;
        let key = key.ok_or_else(|| A::Error::invalid_length(0, &self))?;
        let value = access.next_element_seed(self.0)?;
        Ok((
            key,
            value.ok_or_else(|| A::Error::invalid_length(1, &self))?,
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_values_round_trip() {
        let cases = [
            "null",
            "true",
            "-5",
            "\"a\\n\"",
            "[1,[2,null]]",
            "{\"a\":1,\"b\":{}}",
            "{\"#map\":[[0,100],[[1],null]]}",
            "{\"#map\":[[\"#map\",1]]}",
        ];
        for json in cases {
            let value: Value = serde_json::from_str(json).expect(json);
            assert_eq!(serde_json::to_string(&value).expect("JSON"), json);
        }
    }

    #[test]
    fn unrepresentable_json_is_rejected() {
        let deep = format!("{}{}", "[".repeat(DEPTH_MAX + 1), "]".repeat(DEPTH_MAX + 1));
        let cases = [
            (
                "123456789012345678901234567890",
                "the number 1.2345678901234568e29 is too large",
            ),
            ("{\"a\":1,\"a\":2}", "duplicate key `a`"),
            ("{\"#map\":[[0,1],[0,2]]}", "duplicate key `0`"),
            ("{\"a\":1,\"#map\":[]}", "`#map` must be the only key"),
            ("{\"#map\":[],\"a\":1}", "`#map` must be the only key"),
            (
                "{\"#map\":[[1]]}",
                "invalid length 1, expected a key and a value",
            ),
            (&deep, "nested deeper than 32"),
        ];
        for (json, reason) in cases {
            let error = serde_json::from_str::<Value>(json)
                .expect_err(json)
                .to_string();
            assert!(error.starts_with(reason), "{json}: {error}");
        }
    }

    #[test]
    fn deepest_edn_map_fits_in_json() {
        let mut value = Value::Int(1);
        for _ in 0..DEPTH_MAX {
            value = Value::Map(vec![(Value::Int(0), value)]);
        }
        let json = serde_json::to_string(&value).expect("JSON");
        assert_eq!(serde_json::from_str::<Value>(&json).expect(&json), value);
    }

    #[test]
    fn decimals_are_equal_in_json_and_edn() {
        for number in ["1.5", "-0.25", "1e3", "1.10"] {
            let json: Value = serde_json::from_str(number).expect(number);
            assert_eq!(Value::from_edn(number), Ok(json));
        }
    }
}
