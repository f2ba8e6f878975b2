//! Random requests. Each put has a unique text, so an event identifies its request.

use std::time::Duration;

use fastrand::Rng;
use serde_json::{Value as Json, json};
use tokio::time::sleep;

use super::{
    ACCOUNTS, BALANCES_SUM, BOOKINGS_MAX, Connection, DAYS, END_KEY, LARGE, PREFIX, Record, rows,
};
use crate::faults::network::Backend;

/// The prefix and the number of the keys that have no invariant.
pub(super) const ITEMS: &str = "w/item/";
pub(super) const ITEM_COUNT: u8 = 8;

const ACCOUNT_COUNT: i64 = 3;

/// Two values of this size exceed the limit of retained results.
const LARGE_VALUE_BYTES: usize = 33 * 1024;

/// The most pages that one transaction checks.
const PAGES_MAX: usize = 3;

pub(super) struct Caller<'a, D> {
    connection: Connection<'a, D>,
    rng: Rng,
    number: usize,
    /// The number of unique texts so far.
    serial: usize,
    /// A row of the last page of items.
    last_seen: Option<Json>,
}

impl<'a, D: Backend> Caller<'a, D> {
    pub(super) fn new(connection: Connection<'a, D>, rng: Rng, number: usize) -> Self {
        Self {
            connection,
            rng,
            number,
            serial: 0,
            last_seen: None,
        }
    }

    /// Creates the accounts, and in some runs the large values.
    pub(super) async fn create_keys(&mut self) {
        let balance = BALANCES_SUM / ACCOUNT_COUNT;
        let mut writes: Vec<_> = (0..ACCOUNT_COUNT).map(|one| add(one, balance)).collect();
        if self.rng.u8(..4) == 0 {
            let text = "x".repeat(LARGE_VALUE_BYTES);
            let put = |name| json!({"op": "put", "key": format!("{LARGE}{name}"), "text": text});
            writes.extend(["a", "b"].map(put));
        }
        self.commit_persistently(
            |caller| json!({"writes": ([&writes[..], &[caller.receipt()]].concat())}),
        )
        .await;
    }

    pub(super) async fn run(mut self, calls: usize) -> Vec<Record> {
        for _ in 0..calls {
            // Bursts for contention, and pauses in which keys expire. Whole tenths keep the callers in step.
            if self.rng.u8(..4) == 0 {
                sleep(Duration::from_millis(100 * self.rng.u64(..10))).await;
            }
            match self.rng.u8(..20) {
                0..=2 => self.book_by_page().await,
                3..=4 => self.book_by_count().await,
                5..=7 => self.transfer().await,
                8..=10 => self.put_items().await,
                11..=12 => self.delete_range().await,
                13..=14 => self.check_pages().await,
                15..=16 => self.read().await,
                17..=18 => self.write_conditionally().await,
                _ => {
                    let body = json!({"reads": [{"prefix": LARGE}], "writes": [self.receipt()]});
                    self.connection.commit(body).await;
                }
            }
        }
        self.connection.history
    }

    /// Deletes all keys and writes [`END_KEY`]. This transaction follows every other one in each valid order.
    pub(super) async fn finish(mut self) -> Vec<Record> {
        self.commit_persistently(
            |caller| json!({"writes": [{"op": "delete", "prefix": PREFIX}, caller.put(END_KEY)]}),
        )
        .await;
        self.connection.history
    }

    async fn commit_persistently(&mut self, body: impl Fn(&mut Self) -> Json) {
        loop {
            let body = body(self);
            if self.connection.commit(body).await {
                return;
            }
        }
    }

    async fn commit(&mut self, body: Json) {
        if self.rng.u8(..4) == 0 {
            self.connection.commit_without_id(body).await;
        } else {
            self.connection.commit(body).await;
        }
    }

    fn put(&mut self, key: &str) -> Json {
        self.serial += 1;
        json!({"op": "put", "key": key, "text": format!("<{}.{}>", self.number, self.serial)})
    }

    /// A put that identifies a transaction, and conflicts with no other caller.
    fn receipt(&mut self) -> Json {
        self.put(&format!("{PREFIX}receipt/{}", self.number))
    }

    fn draw_put(&mut self, key: &str) -> Json {
        let mut put = self.put(key);
        if self.rng.u8(..3) == 0 {
            put["ttl"] = json!(1);
        }
        put
    }

    fn draw_item(&mut self) -> String {
        format!("{ITEMS}{}", self.rng.u8(..ITEM_COUNT))
    }

    fn draw_day(&mut self) -> &'static str {
        DAYS[self.rng.usize(..DAYS.len())]
    }

    /// Draws the put of a key that has never existed.
    fn draw_booking(&mut self, day: &str) -> Json {
        self.draw_put(&format!("{day}{}.{}", self.number, self.serial))
    }

    /// Draws a range of items, each of the `bounds` being optional.
    fn draw_range(&mut self, bounds: &[&str]) -> Json {
        let mut range = json!({"prefix": ITEMS});
        for bound in bounds {
            if self.rng.u8(..5) == 0 {
                range[bound] = json!(self.draw_item());
            }
        }
        range
    }

    fn draw_any_range(&mut self) -> Json {
        self.draw_range(&["start", "after", "end", "last"])
    }

    fn draw_page(&mut self) -> Json {
        let mut read = self.draw_range(&["start", "after", "end"]);
        read["limit"] = json!(self.rng.u8(1..=4));
        read["reverse"] = json!(self.rng.bool());
        read
    }

    fn draw_read(&mut self) -> Json {
        match self.rng.u8(..5) {
            0 => json!({"prefix": ACCOUNTS}),
            1 => json!({"prefix": self.draw_day()}),
            2 => self.draw_any_range(),
            _ => self.draw_page(),
        }
    }

    /// Draws a check of any kind. Most of them hold.
    fn draw_check(&mut self) -> Json {
        match (self.rng.u8(..7), self.last_seen.take()) {
            (0..=1, Some(row)) => json!({"key": row["key"], "text": row["text"]}),
            (2, Some(row)) => json!({"key": row["key"], "version": row["version"]}),
            (0..=3, _) => json!({"key": self.draw_item(), "exists": self.rng.bool()}),
            (4, _) => json!({"key": format!("{ACCOUNTS}0"), "at_least": 10, "at_most": 50}),
            (5, _) => json!({"prefix": self.draw_item(), "version": null}),
            _ => {
                let mut check = self.draw_any_range();
                check["count_at_most"] = json!(self.rng.u8(..5));
                check
            }
        }
    }

    async fn book_by_page(&mut self) {
        let day = self.draw_day();
        let Some(page) = self.connection.get_page(&json!({"prefix": day})).await else {
            return;
        };
        let write = match rows(&page["values"]) {
            bookings if bookings.len() < BOOKINGS_MAX => vec![self.draw_booking(day)],
            bookings => vec![
                json!({"op": "delete", "key": bookings[0]["key"]}),
                self.receipt(),
            ],
        };
        self.commit(json!({"checks": [page["range"]], "writes": write}))
            .await;
    }

    async fn book_by_count(&mut self) {
        let day = self.draw_day();
        let check = json!({"prefix": day, "count_at_most": BOOKINGS_MAX - 1});
        let body = json!({"checks": [check], "writes": [self.draw_booking(day)]});
        self.commit(body).await;
    }

    async fn transfer(&mut self) {
        let (from, amount) = (self.rng.i64(0..ACCOUNT_COUNT), self.rng.i64(1..40));
        let to = (from + self.rng.i64(1..ACCOUNT_COUNT)) % ACCOUNT_COUNT;
        let mut writes = [add(from, -amount), add(to, amount), self.receipt()];
        self.rng.shuffle(&mut writes);
        let check = json!({"key": format!("{ACCOUNTS}{from}"), "at_least": amount});
        self.commit(json!({"checks": [check], "writes": writes}))
            .await;
    }

    async fn put_items(&mut self) {
        for _ in 0..3 {
            let key = self.draw_item();
            let put = self.draw_put(&key);
            self.connection.put(put).await;
        }
    }

    async fn delete_range(&mut self) {
        let (mut delete, put) = if self.rng.bool() {
            let day = self.draw_day();
            (json!({"prefix": day}), self.draw_booking(day))
        } else {
            let key = self.draw_item();
            (self.draw_any_range(), self.draw_put(&key))
        };
        delete["op"] = json!("delete");
        // No text identifies a deletion without a put, so only one caller sends those, one after the other.
        if self.number == 0 {
            self.connection.commit(json!({"writes": [delete]})).await;
        } else {
            let body = json!({"reads": [self.draw_read()], "writes": [delete, put]});
            self.commit(body).await;
        }
    }

    /// Reads consecutive pages, and writes if all of them are unchanged.
    async fn check_pages(&mut self) {
        let (mut read, mut checks) = (self.draw_page(), Vec::new());
        while checks.len() < PAGES_MAX
            && let Some(page) = self.connection.get_page(&read).await
        {
            checks.push(page["range"].clone());
            self.last_seen = rows(&page["values"]).first().cloned();
            if page["next"].is_null() {
                break;
            }
            read["after"] = page["next"].clone();
        }
        let body = json!({"checks": checks, "writes": [self.receipt()]});
        self.commit(body).await;
    }

    /// Sends a transaction without writes. Without an id it takes no locks.
    async fn read(&mut self) {
        let key = json!({"key": self.draw_item()});
        let mut reads = [self.draw_read(), self.draw_read(), key];
        self.rng.shuffle(&mut reads);
        let mut body = json!({"reads": reads[..self.rng.usize(1..=3)]});
        if self.rng.u8(..3) == 0 {
            body["checks"] = json!([self.draw_check()]);
        }
        if self.rng.u8(..3) == 0 {
            self.connection.commit(body).await;
        } else {
            self.connection.commit_without_id(body).await;
        }
    }

    async fn write_conditionally(&mut self) {
        let checks: Vec<_> = (0..self.rng.u8(1..=2)).map(|_| self.draw_check()).collect();
        let mut reads = [self.draw_read(), json!({"key": self.draw_item()})];
        self.rng.shuffle(&mut reads);
        let (reads, key) = (&reads[..self.rng.usize(..=2)], self.draw_item());
        let body = json!({"checks": checks, "reads": reads, "writes": [self.draw_put(&key)]});
        self.commit(body).await;
    }
}

fn add(account: i64, number: i64) -> Json {
    json!({"op": "add", "key": format!("{ACCOUNTS}{account}"), "number": number})
}
