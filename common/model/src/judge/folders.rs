//! The rules of a listing that stops at delimiters.

use crate::api::{Key, Page, Range, Rows};

/// The folders of a listing.
#[derive(Clone, Copy)]
pub(super) struct Folders<'a> {
    pub(super) page: &'a Page,
    pub(super) delimiters: &'a [&'a str],
}

impl Folders<'_> {
    /// The shortest beginning of `key` that has a delimiter after the prefix.
    fn folder_of(self, key: &str) -> Option<&str> {
        let mut beginnings = (1..=key.len()).filter_map(|end| key.get(..end));
        beginnings.find(|beginning| {
            let rest = beginning.strip_prefix(&self.page.range.prefix);
            rest.is_some_and(|rest| self.delimiters.iter().any(|text| rest.ends_with(text)))
        })
    }

    /// Checks the names, the order and the length of a page.
    pub(super) fn check(self, found: &Rows, default_limit: usize) -> Result<(), &'static str> {
        let keys: Vec<_> = found.rows.iter().map(|row| row.key.as_str()).collect();
        let folders: Vec<_> = found.folders.iter().map(String::as_str).collect();
        if keys.iter().any(|key| self.folder_of(key).is_some())
            || folders
                .iter()
                .any(|name| self.folder_of(name) != Some(name))
        {
            return Err("a listing does not stop at the first delimiter");
        }
        let precedes =
            |one: &&str, next: &&str| one != next && (one > next) == self.page.is_reverse;
        let names = keys.iter().chain(&folders).copied();
        let last = if self.page.is_reverse {
            names.min()
        } else {
            names.max()
        };
        let (length, limit) = (
            keys.len() + folders.len(),
            self.page.limit.unwrap_or(default_limit),
        );
        let ends_well = match found.next.as_deref() {
            Some(next) => length == limit && last == self.folder_of(next).or(Some(next)),
            None => length <= limit,
        };
        (keys.is_sorted_by(precedes) && folders.is_sorted_by(precedes) && ends_well)
            .then_some(())
            .ok_or("a page has the wrong length or order")
    }

    /// Splits the `covered` keys. Returns those outside the listed folders, and those within each of them.
    pub(super) fn split(
        self,
        mut covered: Vec<Range>,
        listed: &[String],
    ) -> (Vec<Range>, Vec<Vec<Range>>) {
        let after = self.page.range.after.as_deref();
        if let Some(skipped) = after.and_then(|after| self.folder_of(after)) {
            take_folder(&mut covered, skipped);
        }
        let within = listed
            .iter()
            .map(|folder| take_folder(&mut covered, folder))
            .collect();
        (covered, within)
    }
}

/// Removes the keys of `folder` from `ranges`, and returns them.
fn take_folder(ranges: &mut Vec<Range>, folder: &str) -> Vec<Range> {
    // No key of a program has this character.
    let (start, end) = (folder.to_owned(), format!("{folder}{}", char::MAX));
    let within = between(ranges, Some(&start), Some(&end));
    *ranges = [
        between(ranges, None, Some(&start)),
        between(ranges, Some(&end), None),
    ]
    .concat();
    within
}

/// The parts of `ranges` within two further bounds.
fn between(ranges: &[Range], start: Option<&Key>, end: Option<&Key>) -> Vec<Range> {
    let narrow = |range: &Range| Range {
        start: range.start.as_ref().max(start).cloned(),
        end: range.end.iter().chain(end).min().cloned(),
        ..range.clone()
    };
    ranges
        .iter()
        .map(narrow)
        .filter(|range| range.end.is_none() || range.start < range.end)
        .collect()
}
