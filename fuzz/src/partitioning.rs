//! The patterns of partitions in the first line, and a key in the rest.

use trandb_common::Partitioning;

/// Accepted patterns round-trip. A key has the partition of a plain search, and so has each prefix that has any.
pub fn partitioning(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let (patterns, key) = text.split_once('\n').unwrap_or((&text, ""));
    let Ok(partitioning) = patterns.parse::<Partitioning>() else {
        return;
    };
    assert_eq!(partitioning.to_string().parse().as_ref(), Ok(&partitioning));

    let mut shortest = None;
    for prefix in (0..=256).filter_map(|end| key.get(..end)) {
        let mut patterns = partitioning.patterns().iter();
        if !key.starts_with('\0') && patterns.any(|pattern| matches(pattern, prefix)) {
            shortest.get_or_insert(prefix);
        }
        assert_eq!(partitioning.partition_of(prefix), shortest);
    }
}

/// Whether `pattern` matches all of `text`.
fn matches(pattern: &str, text: &str) -> bool {
    let Some((literal, rest)) = pattern.split_once('*') else {
        return pattern == text;
    };
    let after_wildcard = |text: &str| Some(matches(rest, &text[text.find(&rest[..1])?..]));
    text.strip_prefix(literal).and_then(after_wildcard) == Some(true)
}
