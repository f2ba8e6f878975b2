//! The key or the range that a row of a request names.

use super::convert_key;
use crate::{
    InvalidKey, InvalidTransaction, Key, KeyRange, limits::KEY_BYTES_MAX, transaction::Place,
};

/// Defines a row that names a `key`, or a range by its prefix and bounds. Serde cannot flatten into a struct that
/// denies unknown fields. A first field that ends with `;` precedes the key.
macro_rules! row_with_target {
    ($(#[$attribute:meta])* pub struct $name:ident { $(#[$first_attribute:meta])* $first:ident: $first_type:ident; $($fields:tt)* }) => {
        row_with_target! { @define $(#[$attribute])* $name [$(#[$first_attribute])* $first: $first_type,] [$($fields)*] }
    };
    ($(#[$attribute:meta])* pub struct $name:ident { $($fields:tt)* }) => {
        row_with_target! { @define $(#[$attribute])* $name [] [$($fields)*] }
    };
    (@define $(#[$attribute:meta])* $name:ident [$($first:tt)*] [$($fields:tt)*]) => {
        $(#[$attribute])*
        pub struct $name {
            $($first)*
            /// The key. Without it the row names a range.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[cfg_attr(feature = "openapi", schema(value_type = Option<String>))]
            key: Option<CompactString>,
            /// The prefix of the keys of a range.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            prefix: Option<String>,
            /// The inclusive lower bound of a range.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            start: Option<String>,
            /// The exclusive lower bound of a range. In a read with `reverse` it is the exclusive upper bound.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            after: Option<String>,
            /// The exclusive upper bound of a range.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            end: Option<String>,
            /// The inclusive upper bound of a range.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            last: Option<String>,
            $($fields)*
        }

        impl $name {
            fn with_key(self, key: &Key) -> Self {
                Self { key: Some(key.as_str().into()), ..self }
            }

            fn with_range(self, range: &KeyRange) -> Self {
                let text = |bound: &Option<Key>| bound.as_ref().map(Key::to_string);
                Self {
                    prefix: Some(range.prefix.clone()),
                    start: text(&range.start),
                    after: text(&range.after),
                    end: text(&range.end),
                    last: text(&range.last),
                    ..self
                }
            }

            fn target(&self, at: Place) -> Result<Target, InvalidTransaction> {
                let bounds = [&self.start, &self.after, &self.end, &self.last].map(Option::as_deref);
                Target::parse(at, self.key.as_deref(), self.prefix.as_deref(), bounds)
            }
        }
    };
}

pub(super) use row_with_target;

/// The subject of a row.
pub(super) enum Target {
    Key(Key),
    Range(KeyRange),
}

impl Target {
    pub(super) fn parse(
        at: Place,
        key: Option<&str>,
        prefix: Option<&str>,
        bounds: [Option<&str>; 4],
    ) -> Result<Self, InvalidTransaction> {
        let is_range = prefix.is_some() || bounds.iter().any(Option::is_some);
        if key.is_some() == is_range {
            let what = "name either a `key`, or a range by `prefix`, `start` or `end`";
            return Err(InvalidTransaction::Malformed { at, what });
        }
        if let Some(key) = key {
            return convert_key(at, key).map(Self::Key);
        }
        let prefix = prefix.unwrap_or_default();
        if prefix.len() > KEY_BYTES_MAX {
            let actual = prefix.len();
            let error = InvalidKey::TooLong { actual };
            return Err(InvalidTransaction::Key { at, error });
        }
        let [start, after, end, last] =
            bounds.map(|bound| bound.map(|text| convert_key(at, text)).transpose());
        Ok(Self::Range(KeyRange {
            prefix: prefix.to_owned(),
            start: start?,
            after: after?,
            end: end?,
            last: last?,
        }))
    }
}
