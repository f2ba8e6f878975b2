//! Parses the queries of listings and of other requests for a range.

use std::borrow::Cow;

use trandb_common::{
    Key,
    limits::{KEY_BYTES_MAX, LIST_DELIMITERS_MAX, LIST_LIMIT_DEFAULT, LIST_LIMIT_MAX},
};
use trandb_database::ShownTtl;
use trandb_engine::{Folders, ListQuery};

use crate::{moment::Moment, query, rejection::Rejection};

/// The parameters of `GET /keys`.
#[derive(Debug)]
pub struct ListRequest {
    /// The keys, with `after` as the client has sent it.
    pub range: ListQuery,
    /// The moment to show.
    pub moment: Moment,
    /// The times to live to show.
    pub shown: ShownTtl,
    delimiters: Vec<String>,
}

impl ListRequest {
    /// Parses the query.
    pub fn parse(query: &str) -> Result<Self, Rejection> {
        let names = [
            "prefix",
            "start",
            "end",
            "after",
            "limit",
            "reverse",
            "session_ttl",
            "consistent",
            "snapshot",
            "hold",
            "delimiter",
        ];
        let (delimiters, others): (Vec<_>, Vec<_>) = query::pairs(query, names)?
            .into_iter()
            .partition(|(at, _)| names[*at] == "delimiter");
        let [
            range @ ..,
            limit,
            reverse,
            session_ttl,
            consistent,
            snapshot,
            hold,
            _,
        ] = query::once_each(others, names)?;
        Ok(Self {
            range: ListQuery {
                limit: parse_limit(limit.as_deref(), LIST_LIMIT_DEFAULT, LIST_LIMIT_MAX)?,
                reverse: query::flag("reverse", reverse.as_deref())?,
                ..parse_range(range)?
            },
            moment: Moment::parse([&consistent, &snapshot, &hold].map(Option::as_deref))?,
            shown: if query::flag("session_ttl", session_ttl.as_deref())? {
                ShownTtl::OfCopy
            } else {
                ShownTtl::Own
            },
            delimiters: check_delimiters(
                delimiters
                    .into_iter()
                    .map(|(_, text)| text.into_owned())
                    .collect(),
            )?,
        })
    }

    /// Returns the keys that follow `after` and its folder in the order of the listing, and the rule for their folders.
    pub fn selection(&self) -> (ListQuery, Folders) {
        let mut listing = self.range.clone();
        let folders = Folders {
            prefix: listing.prefix.clone(),
            delimiters: self.delimiters.clone(),
        };
        if let Some(after) = listing.after.take() {
            folders.skip_past(&after, &mut listing);
        }
        (listing, folders)
    }
}

fn check_delimiters(delimiters: Vec<String>) -> Result<Vec<String>, Rejection> {
    let fits = |delimiter: &String| (1..=KEY_BYTES_MAX).contains(&delimiter.len());
    if delimiters.len() <= LIST_DELIMITERS_MAX && delimiters.iter().all(fits) {
        return Ok(delimiters);
    }
    Err(query::invalid_query(format!(
        "`delimiter` must have 1 to {KEY_BYTES_MAX} bytes, and may occur {LIST_DELIMITERS_MAX} times."
    )))
}

/// Parses the parameters that select a range.
pub fn parse_range(
    [prefix, start, end, after]: [Option<Cow<'_, str>>; 4],
) -> Result<ListQuery, Rejection> {
    let key = |name, text: Option<Cow<'_, str>>| {
        text.map(|text| Key::new(&text).map_err(|error| query::invalid_value(name, error)))
            .transpose()
    };
    Ok(ListQuery {
        prefix: query::prefix(prefix)?,
        start: key("start", start)?,
        before: key("end", end)?,
        after: key("after", after)?,
        ..ListQuery::default()
    })
}

/// Parses a `limit` from 1 to `most`.
pub fn parse_limit(text: Option<&str>, default: usize, most: usize) -> Result<usize, Rejection> {
    let Some(text) = text else { return Ok(default) };
    let limit = text.parse().ok().filter(|limit| (1..=most).contains(limit));
    limit.ok_or_else(|| query::invalid_query(format!("`limit` must be a number from 1 to {most}.")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(query: &str) -> Result<ListQuery, Rejection> {
        ListRequest::parse(query).map(|request| request.selection().0)
    }

    #[test]
    fn omitted_list_parameters_have_defaults() {
        let listing = parse("").expect("legal");
        assert_eq!(listing, ListQuery::new("", 100));
    }

    #[test]
    fn list_parameters_are_form_decoded() {
        let listing = parse("prefix=a%2Fb+c%2520&after=%C3%A4+%2B&limit=7").expect("legal");
        assert_eq!(listing.prefix, "a/b c%20");
        assert_eq!(listing.after, Key::new("ä +").ok());
        assert_eq!(listing.limit, 7);
    }

    #[test]
    fn invalid_list_queries_are_rejected() {
        for query in [
            "perfix=a",
            "prefix=a&prefix=b",
            "limit=0",
            "limit=1001",
            "limit=",
            "limit=-1",
            "limit=1e2",
            "after=",
            "after=.",
            "prefix=%zz",
            "prefix=%FF",
            "Prefix=a",
            "reverse=1",
            "start=",
            "consistent=yes",
            "snapshot=7",
            "hold=0",
            "hold=86401",
            "hold=1&consistent=false",
        ] {
            assert!(parse(query).is_err(), "{query}");
        }
        assert!(parse(&format!("prefix={}", "a".repeat(1024))).is_ok());
        assert!(parse(&format!("prefix={}", "a".repeat(1025))).is_err());
    }
}
