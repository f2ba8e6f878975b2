//! Parses the times of options and scripts: time limits and times to live.

use std::time::Duration;

use trandb_client::Ttl;
use trandb_common::InvalidTtl;

pub(crate) fn time_limit(text: &str) -> Result<Duration, String> {
    let limit = humantime::parse_duration(text)
        .map_err(|error| format!("{error}; a time looks like 500ms, 10s or 1m"))?;
    if limit.is_zero() {
        return Err("the time must not be zero".to_owned());
    }
    Ok(limit)
}

/// Parses seconds, or a time with a unit.
pub(crate) fn parse_ttl(text: &str) -> Result<Ttl, String> {
    let with_unit = humantime::parse_duration(text)
        .ok()
        .filter(|time| time.subsec_nanos() == 0);
    let ttl = with_unit.map_or_else(|| text.parse(), |time| time.as_secs().try_into());
    ttl.map_err(|error: InvalidTtl| format!("{error}, and looks like 30, 90s or 2h"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_limits_have_a_unit_and_a_length() {
        assert_eq!(time_limit("1500ms"), Ok(Duration::from_millis(1500)));
        for text in ["", "10", "0s", "-1s", "soon"] {
            assert!(time_limit(text).is_err(), "{text}");
        }
    }
}
