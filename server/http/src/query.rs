//! Query strings in the encoding of HTML forms.
//!
//! A `+` is a space in a query but a plus in a path ([`path`]). Unknown, misspelt and malformed parameters
//! are errors: ignoring them would change the meaning of a request.

use std::borrow::Cow;

use trandb_common::{ErrorCode, InvalidKey, SnapshotId, limits::KEY_BYTES_MAX, path};

use super::rejection::Rejection;

/// The most parameters of a query. It exceeds the most keys of a read, which has a better message.
const PAIRS_MAX: usize = 2_000;

/// Parses the parameters in their order. Each has the index of its name in `names` and its value.
///
/// # Errors
///
/// `invalid_query` for a name that is not in `names` and for a malformed escape.
pub fn pairs<'a, const N: usize>(
    query: &'a str,
    names: [&str; N],
) -> Result<Vec<(usize, Cow<'a, str>)>, Rejection> {
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    let read = |pair: &'a str| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let Some(at) = names.iter().position(|known| *known == name) else {
            return Err(unknown_parameter(name, &names));
        };
        Ok((
            at,
            decode(value).map_err(|error| invalid_value(name, error))?,
        ))
    };
    if pairs.clone().count() > PAIRS_MAX {
        return Err(invalid_query(format!(
            "A query has at most {PAIRS_MAX} parameters."
        )));
    }
    pairs.map(read).collect()
}

/// Parses a query in which each name occurs at most once. Returns the value of each of `names`.
///
/// # Errors
///
/// The errors of [`pairs`], and `invalid_query` for a repeated name.
pub fn values<'a, const N: usize>(
    query: &'a str,
    names: [&str; N],
) -> Result<[Option<Cow<'a, str>>; N], Rejection> {
    once_each(pairs(query, names)?, names)
}

/// Like [`values`], for some of the [`pairs`] of a query.
pub fn once_each<'a, const N: usize>(
    pairs: Vec<(usize, Cow<'a, str>)>,
    names: [&str; N],
) -> Result<[Option<Cow<'a, str>>; N], Rejection> {
    let mut values = [const { None }; N];
    for (at, value) in pairs {
        if values[at].replace(value).is_some() {
            let name = names[at];
            return Err(invalid_query(format!("`{name}` must occur only once.")));
        }
    }
    Ok(values)
}

/// Parses the parameter `prefix`, which is empty by default.
pub fn prefix(prefix: Option<Cow<'_, str>>) -> Result<String, Rejection> {
    let prefix = prefix.unwrap_or_default().into_owned();
    match prefix.len() {
        ..=KEY_BYTES_MAX => Ok(prefix),
        actual => Err(invalid_value("prefix", InvalidKey::TooLong { actual })),
    }
}

/// Parses the parameter `name`, which is false by default.
pub fn flag(name: &str, value: Option<&str>) -> Result<bool, Rejection> {
    value
        .map_or(Ok(false), str::parse)
        .map_err(|_| invalid_query(format!("`{name}` must be `true` or `false`.")))
}

/// Parses the parameter `snapshot`.
pub fn snapshot(value: Option<&str>) -> Result<Option<SnapshotId>, Rejection> {
    let snapshot = value.map(str::parse).transpose();
    snapshot.map_err(|error| invalid_value("snapshot", error))
}

/// The error for an invalid value of the parameter `name`.
pub fn invalid_value(name: &str, error: impl std::fmt::Display) -> Rejection {
    invalid_query(format!("`{name}`: {error}."))
}

/// The error for an invalid query.
pub fn invalid_query(detail: impl Into<String>) -> Rejection {
    Rejection::new(ErrorCode::InvalidQuery, detail)
}

fn unknown_parameter(name: &str, names: &[&str]) -> Rejection {
    let names: Vec<String> = names.iter().map(|name| format!("`{name}`")).collect();
    let known = names.join(", ");
    invalid_query(format!(
        "{name:?} is not a parameter. Known parameters: {known}."
    ))
}

/// Decodes a value once. An escaped plus (`%2B`) stays a plus.
fn decode(value: &str) -> Result<Cow<'_, str>, trandb_common::InvalidKey> {
    if !path::contains(value, b'+') {
        return path::decode(value);
    }
    let spaced = value.replace('+', " ");
    path::decode(&spaced).map(|text| Cow::Owned(text.into_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values_of(query: &str) -> Result<[Option<Cow<'_, str>>; 2], String> {
        values(query, ["to", "shard"]).map_err(|error| format!("{error:?}"))
    }

    #[test]
    fn plus_decodes_to_space_in_queries() {
        let [to, shard] = values_of("to=a+b%2Bc%20d%252B&shard=+").expect("legal");
        assert_eq!(to.as_deref(), Some("a b+c d%2B"));
        assert_eq!(shard.as_deref(), Some(" "));
    }

    #[test]
    fn missing_parameters_have_no_value() {
        assert_eq!(values_of("&"), Ok([None, None]));
        assert_eq!(values_of("shard"), Ok([None, Some("".into())]));
    }

    #[test]
    fn ambiguous_queries_are_rejected_with_reason() {
        for (query, reason) in [
            ("too=n1", "too"),
            ("To=n1", "Known parameters: `to`, `shard`."),
            ("to=n1&to=n2", "`to` must occur only once"),
            ("to=%zz", "`to`"),
            ("to=+%FF", "`to`"),
        ] {
            let error = values_of(query).expect_err(query);
            assert!(error.contains(reason), "{error}");
        }
        let error = pairs("x", ["member"]).map_err(|error| format!("{error:?}"));
        assert!(
            error
                .expect_err("x")
                .contains("Known parameters: `member`.")
        );
    }
}
