//! Counts and lists in sentences.

/// Formats "1 node" or "2 nodes".
pub(crate) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Joins the first few items, and counts the rest.
pub(crate) fn listed(items: impl IntoIterator<Item = impl ToString>) -> String {
    const LISTED_MAX: usize = 5;
    let mut items = items.into_iter().map(|item| item.to_string());
    let first: Vec<_> = items.by_ref().take(LISTED_MAX).collect();
    match items.count() {
        0 => first.join(", "),
        rest => format!("{} and {rest} more", first.join(", ")),
    }
}
