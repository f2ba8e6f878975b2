//! A sequence of transactions whose state at any one moment is known from a single number.
//!
//! Transaction `n` sets all *heads* to `n`, and adds the *page* `n`. Every second page has a time to live. One
//! writer sends them in order, so the state of one moment has equal heads and exactly the pages up to them.

use std::{cell::Cell, collections::BTreeMap, ops::RangeInclusive, time::Duration};

use anyhow::{Context as _, ensure};
use serde::Deserialize;
use tokio::time::sleep;
use trandb_client::Client;
use trandb_verify::CancellationToken;

use crate::{deployment::Deployment, retry::retry, schedule::HostId};

/// Enough heads to lie in several shards.
const HEADS: usize = 6;

/// Longer than any run.
const TTL: Duration = Duration::from_hours(24);

/// The pause after a failed transaction.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The writer of a ledger.
pub(crate) struct Ledger {
    pub(crate) prefix: String,
    /// The latest transaction that has certainly happened.
    pub(crate) acknowledged: Cell<u64>,
    /// The latest transaction that may have happened.
    pub(crate) attempted: Cell<u64>,
}

/// A line of `trandb export`.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Record {
    key: String,
    text: String,
    ttl: Option<u64>,
}

impl Ledger {
    pub(crate) fn new(name: &str) -> Self {
        Self {
            prefix: format!("ledger/{name}/"),
            acknowledged: Cell::new(0),
            attempted: Cell::new(0),
        }
    }

    /// Sends transactions through all members in turn, until `stop`. Fails if one reads impossible heads.
    pub(crate) async fn write(
        &self,
        deployment: &Deployment<'_>,
        pause: Duration,
        stop: &CancellationToken,
    ) -> anyhow::Result<()> {
        let mut turn = 0;
        while !stop.is_cancelled() {
            turn += 1;
            let host = deployment.member_in_turn(turn);
            let appended = self.append(deployment.client(host)).await;
            let is_committed = appended.with_context(|| format!("a read at {host}"))?;
            sleep(if is_committed { pause } else { RETRY_DELAY }).await;
        }
        Ok(())
    }

    pub(crate) async fn delete(
        &self,
        deployment: &Deployment<'_>,
        at: HostId,
    ) -> anyhow::Result<()> {
        retry(&format!("{} is deleted", self.prefix), async || {
            deployment
                .client(at)
                .list(&self.prefix)
                .without_id()
                .delete_all()
                .await?;
            Ok(())
        })
        .await
    }

    /// Checks that `records` are the ledger after one of the `possible` transactions.
    pub(crate) fn check(
        &self,
        records: &[Record],
        possible: RangeInclusive<u64>,
    ) -> anyhow::Result<()> {
        let found = records
            .iter()
            .map(|it| (it.key.clone(), (it.text.clone(), it.ttl.is_some())));
        let mut found: BTreeMap<_, _> = found.collect();
        let heads = self
            .heads()
            .map(|key| found.remove(&key).map(|(text, _)| text));
        let last = check_heads(&heads.collect::<Vec<_>>(), &possible)?;
        for number in 1..=last {
            let (key, expected) = (self.page(number), (number.to_string(), expires(number)));
            let page = found.remove(&key);
            ensure!(
                page.as_ref() == Some(&expected),
                "{key} is {page:?}, not {expected:?}"
            );
        }
        ensure!(
            found.is_empty(),
            "the heads are {last}, but there is also {found:?}"
        );
        Ok(())
    }

    /// Returns whether the transaction was acknowledged.
    async fn append(&self, client: &Client) -> anyhow::Result<bool> {
        let transaction = client.begin();
        let Ok(heads) = transaction.get_many(self.heads()).await else {
            return Ok(false);
        };
        let texts = heads
            .iter()
            .map(|head| Some(String::from_utf8_lossy(head.as_ref()?).into_owned()));
        let possible = self.acknowledged.get()..=self.attempted.get();
        let last = check_heads(&texts.collect::<Vec<_>>(), &possible)?;
        let next = last + 1;
        self.acknowledged.set(last);
        self.attempted.set(next);
        for key in self.heads() {
            transaction.put(key, next.to_string())?;
        }
        if expires(next) {
            transaction.put_with_ttl(self.page(next), next.to_string(), TTL)?;
        } else {
            transaction.put(self.page(next), next.to_string())?;
        }
        let is_committed = transaction.commit().await.is_ok();
        if is_committed {
            self.acknowledged.set(next);
        }
        Ok(is_committed)
    }

    fn heads(&self) -> impl Iterator<Item = String> {
        (0..HEADS).map(|head| format!("{}head/{head}", self.prefix))
    }

    fn page(&self, number: u64) -> String {
        format!("{}page/{number}", self.prefix)
    }
}

fn expires(page: u64) -> bool {
    page.is_multiple_of(2)
}

/// Returns the transaction that has written the heads, or 0 without heads.
fn check_heads(heads: &[Option<String>], possible: &RangeInclusive<u64>) -> anyhow::Result<u64> {
    let are_equal = heads.iter().all(|head| *head == heads[0]);
    ensure!(are_equal, "half of a transaction: the heads are {heads:?}");
    let last = heads[0].as_deref().map_or(Ok(0), str::parse)?;
    ensure!(
        possible.contains(&last),
        "the heads are {last}, not within {possible:?}"
    );
    Ok(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records_after(ledger: &Ledger, last: u64) -> Vec<Record> {
        let record = |key, number: u64, ttl| Record {
            key,
            text: number.to_string(),
            ttl,
        };
        let heads = ledger.heads().map(|key| record(key, last, None));
        let pages = (1..=last).map(|n| record(ledger.page(n), n, expires(n).then_some(60)));
        heads.chain(pages).collect()
    }

    #[test]
    fn only_a_possible_moment_passes() {
        let ledger = Ledger::new("test");
        for last in 1..=6 {
            let checked = ledger.check(&records_after(&ledger, last), 3..=4);
            assert_eq!(checked.is_ok(), (3..=4).contains(&last), "{last}");
        }
        assert!(ledger.check(&[], 0..=1).is_ok());
        assert!(ledger.check(&[], 1..=1).is_err());
    }

    #[test]
    fn every_missing_changed_or_later_record_is_found() {
        let ledger = Ledger::new("test");
        let whole = records_after(&ledger, 4);
        let fails = |change: &dyn Fn(&mut Vec<Record>)| {
            let mut records = whole.clone();
            change(&mut records);
            ledger.check(&records, 0..=9).is_err()
        };
        for index in 0..whole.len() {
            assert!(fails(&|records| drop(records.remove(index))), "{index}");
            assert!(
                fails(&|records| records[index].text = "5".into()),
                "{index}"
            );
        }
        assert!(fails(&|records| records[HEADS + 1].ttl = None));
        assert!(fails(
            &|records| records.extend(records_after(&ledger, 5).pop())
        ));
    }
}
