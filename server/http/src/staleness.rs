//! The parameters `stale` and `max_age_ms` of a read, and the header of its response.

use std::{borrow::Cow, time::Duration};

use http::{HeaderName, HeaderValue, Response};
use trandb_database::{Database, Error, Shards, StaleRead, cluster_admin::ReplicaAge};

use crate::{query, rejection::Rejection};

/// The age of a stale read in milliseconds, or `unknown`.
const STALE: HeaderName = HeaderName::from_static("trandb-stale");

const NAMES: [&str; 2] = ["stale", "max_age_ms"];

/// The stale read that a request has asked for, if it has.
pub struct Staleness<'a>(pub Option<StaleRead<'a>>);

impl<'a> Staleness<'a> {
    /// Takes the two parameters out of `query`, and also returns the other ones.
    pub fn parse<'q, S: Shards>(
        database: &'a Database<S>,
        query: &'q str,
    ) -> Result<(Self, Cow<'q, str>), Rejection> {
        if !is_named_in(query) {
            return Ok((Self(None), query.into()));
        }
        let (own, others): (Vec<_>, Vec<_>) = query.split('&').partition(|pair| is_named_in(pair));
        let own = own.join("&");
        let [stale, age_max] = query::values(&own, NAMES)?;
        let is_stale = query::flag("stale", stale.as_deref())?;
        let age_max = age_max
            .map(|text| text.parse().map(Duration::from_millis))
            .transpose();
        let age_max = age_max.map_err(|_| {
            query::invalid_query("`max_age_ms` must be a whole number of milliseconds, 0 or more.")
        })?;
        if age_max.is_some() && !is_stale {
            return Err(query::invalid_query("`max_age_ms` needs `stale=true`."));
        }
        let asks_for_moment = |pair: &&str| {
            pair.starts_with("snapshot=")
                || pair.starts_with("hold=")
                || (pair.starts_with("consistent=") && *pair != "consistent=false")
        };
        if is_stale && others.iter().any(asks_for_moment) {
            return Err(query::invalid_query(
                "A stale read is not of one moment, so it takes no `snapshot`, `hold` or `consistent=true`.",
            ));
        }
        Ok((
            Self(is_stale.then(|| database.stale_read(age_max))),
            others.join("&").into(),
        ))
    }

    /// Runs `read` if the request has asked for it. After `None` the caller makes an ordinary read.
    pub fn try_read<T>(
        &mut self,
        read: impl FnOnce(&mut StaleRead<'a>) -> Result<Option<T>, Error>,
    ) -> Result<Option<T>, Error> {
        self.0.as_mut().map_or(Ok(None), read)
    }

    /// Adds the age to the response of a stale read.
    pub fn mark<B>(&self, mut response: Response<B>) -> Response<B> {
        let age = match self.0.as_ref().map(StaleRead::age) {
            None => return response,
            Some(ReplicaAge::Unknown) => HeaderValue::from_static("unknown"),
            Some(ReplicaAge::Known(age)) => u64::try_from(age.as_nanos().div_ceil(1_000_000))
                .unwrap_or(u64::MAX)
                .into(),
        };
        response.headers_mut().insert(STALE, age);
        response
    }
}

/// Whether `query` has one of the two parameters.
pub fn is_named_in(query: &str) -> bool {
    let mut names = query.split('&').filter_map(|pair| pair.split('=').next());
    names.any(|name| NAMES.contains(&name))
}
