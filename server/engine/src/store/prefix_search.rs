//! Finds the prefixes of a key among many, without a look at each.

use std::{borrow::Borrow, collections::BTreeMap, iter, ops::Bound};

/// Returns the entries of `map` whose keys are prefixes of `text`, the longest first.
pub fn prefixes_of<'a, P: Borrow<[u8]> + Ord, T>(
    map: &'a BTreeMap<P, T>,
    text: &'a [u8],
) -> impl Iterator<Item = (&'a P, &'a T)> {
    let mut rest = Some(text);
    iter::from_fn(move || {
        loop {
            let entry = map
                .range::<[u8], _>((Bound::Unbounded, Bound::Included(rest?)))
                .next_back()?;
            let candidate: &[u8] = entry.0.borrow();
            let shared = candidate
                .iter()
                .zip(text)
                .take_while(|(a, b)| a == b)
                .count();
            if shared == candidate.len() {
                rest = shared.checked_sub(1).map(|shorter| &text[..shorter]);
                return Some(entry);
            }
            rest = Some(&text[..shared]);
        }
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn prefix_search_equals_a_scan(prefixes in prop::collection::vec("[abc]{0,4}", 0..20), text in "[abc]{1,5}") {
            let map: BTreeMap<_, _> = prefixes.into_iter().map(String::into_bytes).zip(0..).collect();
            let scan = map.iter().rev().filter(|(prefix, _)| text.as_bytes().starts_with(prefix));
            prop_assert!(prefixes_of(&map, text.as_bytes()).eq(scan));
        }
    }
}
