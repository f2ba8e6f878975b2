//! The meaning of checks, reads and writes, on a sorted map.

use std::{collections::BTreeMap, time::Duration};

use serde_json::Value as Json;

use super::{rows, text};

#[derive(Debug, Clone)]
pub(super) struct Entry {
    pub(super) text: String,
    pub(super) version: String,
    /// The time after which no request may find the key. `None` if it has no time to live.
    pub(super) gone_at: Option<Duration>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct State(pub(super) BTreeMap<String, Entry>);

/// The versions of the keys of a range.
pub(super) type Content<'a> = BTreeMap<&'a str, &'a str>;

/// The content that pages have shown for each version of a range.
pub(super) type RangeVersions<'a> = BTreeMap<&'a str, Content<'a>>;

/// The new text of each key that changes; `None` if it is deleted.
pub(super) type Effect = BTreeMap<String, Option<String>>;

/// Whether the key or the range that `row` names includes `key`.
pub(super) fn includes(row: &Json, key: &str) -> bool {
    let passes = |name: &str, test: fn(&str, &str) -> bool| {
        row[name].as_str().is_none_or(|bound| test(key, bound))
    };
    let follows: fn(&str, &str) -> bool = if row["reverse"] == true {
        str::lt
    } else {
        str::gt
    };
    key.starts_with(text(&row["prefix"]))
        && passes("key", str::eq)
        && passes("start", str::ge)
        && passes("after", follows)
        && passes("end", str::lt)
        && passes("last", str::le)
}

/// Whether `page` claims to show the state of `key`, as the result of `read`.
pub(super) fn covers(read: &Json, page: &Json, key: &str) -> bool {
    let is_reached = |next: &str| {
        if read["reverse"] == true {
            key >= next
        } else {
            key <= next
        }
    };
    includes(read, key) && page["next"].as_str().is_none_or(is_reached)
}

pub(super) fn content_of(page: &Json) -> Content<'_> {
    let values = rows(&page["values"]).iter();
    values
        .map(|row| (text(&row["key"]), text(&row["version"])))
        .collect()
}

impl State {
    fn content(&self, range: &Json) -> Content<'_> {
        let entries = self.0.iter().filter(|(key, _)| includes(range, key));
        entries
            .map(|(key, entry)| (key.as_str(), entry.version.as_str()))
            .collect()
    }

    fn integer(&self, key: &str) -> i64 {
        let entry = self.0.get(key);
        entry.map_or(0, |entry| entry.text.parse().expect("an account"))
    }

    /// Evaluates a check.
    pub(super) fn verify_check(
        &self,
        check: &Json,
        versions: &RangeVersions<'_>,
    ) -> Result<(), String> {
        let Some(key) = check["key"].as_str() else {
            return self.verify_range_check(check, versions);
        };
        let entry = self.0.get(key);
        let holds = if let Some(exists) = check["exists"].as_bool() {
            entry.is_some() == exists
        } else if let Some(expected) = check["text"].as_str() {
            entry.is_some_and(|entry| entry.text == expected)
        } else if let Some(least) = check["at_least"].as_i64() {
            (least..=check["at_most"].as_i64().unwrap_or(i64::MAX)).contains(&self.integer(key))
        } else {
            entry.map(|entry| entry.version.as_str()) == check["version"].as_str()
        };
        holds
            .then_some(())
            .ok_or_else(|| format!("a false condition: {check} with {entry:?}"))
    }

    fn verify_range_check(&self, check: &Json, versions: &RangeVersions<'_>) -> Result<(), String> {
        let actual = self.content(check);
        let (holds, has_phantom) = if let Some(most) = check["count_at_most"].as_u64() {
            (actual.len() as u64 <= most, true)
        } else {
            let expected = &versions[text(&check["version"])];
            (actual == *expected, !actual.keys().eq(expected.keys()))
        };
        let anomaly = if has_phantom {
            "a phantom"
        } else {
            "a changed range"
        };
        holds
            .then_some(())
            .ok_or_else(|| format!("{anomaly}: the range of {check} has {actual:?}"))
    }

    /// Whether a page shows `key` as it is, in a request that began at `invoked`.
    pub(super) fn matches_page(&self, page: &Json, key: &str, invoked: Duration) -> bool {
        let row = rows(&page["values"]).iter().find(|row| row["key"] == key);
        match (self.0.get(key), row) {
            (Some(entry), Some(row)) => {
                row["version"] == entry.version
                    && row["text"] == entry.text
                    && row["ttl"].is_u64() == entry.gone_at.is_some()
                    && entry.gone_at.is_none_or(|gone_at| invoked <= gone_at)
            }
            (entry, row) => entry.is_none() && row.is_none(),
        }
    }

    fn verify_read(&self, read: &Json, result: &Json, invoked: Duration) -> Result<(), String> {
        if let Some(key) = read["key"].as_str() {
            let version = self.0.get(key).map(|entry| entry.version.as_str());
            let matches = result["key"] == key && result["version"].as_str() == version;
            return matches
                .then_some(())
                .ok_or_else(|| format!("a wrong read: {key} has {version:?}"));
        }
        let (mut actual, shown) = (self.content(read), content_of(result));
        actual.retain(|key, _| covers(read, result, key));
        if !actual.keys().eq(shown.keys()) {
            return Err(format!(
                "a phantom: the page of {read} has {shown:?} instead of {actual:?}"
            ));
        }
        let wrong = actual
            .keys()
            .find(|key| !self.matches_page(result, key, invoked));
        wrong.map_or(Ok(()), |key| {
            Err(format!("a wrong page: {key} has {:?}", self.0[*key]))
        })
    }

    /// Compares the results in `response` with those that `request` has in this state.
    pub(super) fn verify_results(
        &self,
        request: &Json,
        response: &Json,
        invoked: Duration,
    ) -> Result<(), String> {
        for (index, read) in rows(&request["reads"]).iter().enumerate() {
            self.verify_read(read, &response["reads"][index], invoked)?;
        }
        let writes = rows(&request["writes"]).iter();
        let deletes = writes.clone().filter(|write| write["key"].is_null());
        let deleted: Vec<_> = deletes.map(|delete| self.content(delete).len()).collect();
        if rows(&response["deleted"]) != deleted {
            return Err(format!(
                "a phantom: the deleted ranges have {deleted:?} keys"
            ));
        }
        let adds = writes.filter(|write| write["op"] == "add");
        let sums: Vec<_> = adds.map(|add| self.sum(add)).collect();
        let results = rows(&response["results"]).iter();
        let matches = results.map(|result| text(&result["text"])).eq(&sums);
        matches
            .then_some(())
            .ok_or_else(|| format!("wrong results: the sums are {sums:?}"))
    }

    fn sum(&self, add: &Json) -> String {
        let number = add["number"].as_i64().expect("an addition");
        (self.integer(text(&add["key"])) + number).to_string()
    }

    pub(super) fn effect_of(&self, request: &Json) -> Effect {
        let mut effect = Effect::new();
        for write in rows(&request["writes"]) {
            let new = match text(&write["op"]) {
                "put" => text(&write["text"]).to_owned(),
                "add" => self.sum(write),
                _ => {
                    let keys = self.content(write).into_keys();
                    effect.extend(keys.map(|key| (key.to_owned(), None)));
                    continue;
                }
            };
            effect.insert(text(&write["key"]).to_owned(), Some(new));
        }
        effect
    }
}
