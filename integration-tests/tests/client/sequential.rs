//! Seeded random transactions, against a map that takes their steps one by one.
//!
//! The model and the programs are those of `test_sequential.py` and `sequential.test.mjs` in the other clients.

use std::{collections::BTreeMap, time::Duration};

use fastrand::Rng;
use trandb_client::{Client, Error, Key, KeyRange, Transaction};

use super::{
    cases::{Rows, read_rows, text, write_rows},
    single_keys::in_process,
};

const PROGRAMS: usize = 1_000;
const KEYS: [&str; 3] = ["p/a", "p/b", "q"];
const TEXTS: [&str; 8] = ["0", "1", "2", "-1", " +03", "1_0", "x", ""];
const TTLS: [Option<u64>; 4] = [None, None, Some(3_600), Some(7_200)];

/// A call. It is paired with a key, which the calls on ranges ignore.
#[derive(Debug, Clone)]
enum Step {
    Put(&'static str, Option<u64>),
    PutKeepingTtl(&'static str),
    Append(&'static str),
    Max(i64),
    Add(i64),
    Get,
    GetRange(KeyRange),
    Delete,
    DeleteRange(KeyRange),
    SetTtl(Option<u64>),
    Exists(bool),
    Equals(&'static str),
    AtLeast(i64),
    AtMost(i64),
    CountAtMost(KeyRange, u64),
}

type Program = [(&'static str, Step)];

fn draw<T: Clone>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.usize(..choices.len())].clone()
}

fn draw_step(rng: &mut Rng) -> (&'static str, Step) {
    let (text, ttl, number) = (draw(rng, &TEXTS), draw(rng, &TTLS), rng.i64(-3..=3));
    let mut range = KeyRange::default();
    match rng.u8(..4) {
        0 => range.after = Key::new("p/a").ok(),
        1 => range.end = Key::new("p/b").ok(),
        _ => range.prefix = draw(rng, &["p/", "p/a"]).into(),
    }
    let step = match rng.u8(..28) {
        0..3 => Step::Put(text, ttl),
        3..6 => Step::Append(text),
        6..8 => Step::Max(number),
        8..13 => Step::Add(number),
        13 => Step::Get,
        14 => Step::GetRange(range),
        15 => Step::Delete,
        16 => Step::DeleteRange(range),
        17..19 => Step::SetTtl(ttl),
        19..21 => Step::Exists(rng.bool()),
        21 => Step::Equals(text),
        22 => Step::AtLeast(number),
        23 => Step::AtMost(number),
        24..26 => Step::PutKeepingTtl(text),
        _ => Step::CountAtMost(range, rng.u64(..3)),
    };
    (KEYS[rng.usize(..7).saturating_sub(4)], step)
}

/// Returns the results of the reads and the final rows, or `None` if a step fails.
fn run_model(mut rows: Rows, program: &Program) -> Option<(Vec<String>, Rows)> {
    let mut reads = Vec::new();
    let is_in = |range: &KeyRange, key: &str| range.locate(key.as_bytes()).is_eq();
    let require = |holds: bool| holds.then_some(());
    for (key, step) in program.iter().cloned() {
        let (old, old_ttl) = rows.get(key).cloned().unzip();
        let number = |absent: i64| {
            old.as_ref()
                .map_or(Some(absent), |text| text.trim().parse().ok())
        };
        let mut put = |text: String, ttl| drop(rows.insert(key.into(), (text, ttl)));
        let kept = old_ttl.flatten();
        match step {
            Step::Put(text, ttl) => put(text.into(), ttl),
            Step::PutKeepingTtl(text) => put(text.into(), kept),
            Step::Append(text) => put(old.unwrap_or_default() + text, kept),
            Step::Max(least) => put(number(least)?.max(least).to_string(), kept),
            Step::Add(amount) => put((number(0)? + amount).to_string(), kept),
            Step::Get => reads.push(format!("{old:?}")),
            Step::GetRange(range) => {
                let found = rows.iter().filter(|(key, _)| is_in(&range, key));
                reads.extend(found.map(|(key, (text, _))| format!("{key}={text}")));
            }
            Step::Delete => drop(rows.remove(key)),
            Step::DeleteRange(range) => rows.retain(|key, _| !is_in(&range, key)),
            Step::SetTtl(ttl) => put(old?, ttl),
            Step::Exists(exists) => require(old.is_some() == exists)?,
            Step::Equals(text) => require(old? == text)?,
            Step::AtLeast(least) => require(number(0)? >= least)?,
            Step::AtMost(most) => require(number(0)? <= most)?,
            Step::CountAtMost(range, most) => {
                require(rows.keys().filter(|key| is_in(&range, key)).count() as u64 <= most)?;
            }
        }
    }
    Some((reads, rows))
}

async fn run_transaction(tx: Transaction, program: &Program) -> Result<Vec<String>, Error> {
    let mut reads = Vec::new();
    for (key, step) in program.iter().cloned() {
        match step {
            Step::Put(text, None) => tx.put(key, text)?,
            Step::Put(text, Some(ttl)) => tx.put_with_ttl(key, text, Duration::from_secs(ttl))?,
            Step::PutKeepingTtl(text) => tx.put_keeping_ttl(key, text)?,
            Step::Append(text) => tx.append(key, text)?,
            Step::Max(least) => tx.set_if_greater(key, least)?,
            Step::Add(amount) => tx.add(key, amount)?,
            Step::Get => reads.push(format!("{:?}", tx.get(key).await?.map(text))),
            Step::GetRange(range) => {
                let found = tx.get_range(range).await?.into_iter();
                reads.extend(found.map(|(key, value)| format!("{key}={}", text(value))));
            }
            Step::Delete => tx.delete(key)?,
            Step::DeleteRange(range) => tx.delete_range(range)?,
            Step::SetTtl(None) => tx.persist(key)?,
            Step::SetTtl(Some(ttl)) => tx.set_ttl(key, Duration::from_secs(ttl))?,
            Step::Exists(true) => tx.require_exists(key)?,
            Step::Exists(false) => tx.require_absent(key)?,
            Step::Equals(text) => tx.require_equals(key, text)?,
            Step::AtLeast(least) => tx.require_at_least(key, least)?,
            Step::AtMost(most) => tx.require_at_most(key, most)?,
            Step::CountAtMost(range, 0) => tx.require_empty(range)?,
            Step::CountAtMost(range, most) => tx.require_count_at_most(range, most)?,
        }
    }
    tx.commit().await.map(|_| reads)
}

/// Runs the program, compares it with the model, and returns how it has ended.
async fn compare(client: &Client, before: &Rows, program: &Program) -> &'static str {
    write_rows(client, before).await;
    let result = run_transaction(client.begin(), program).await;
    let (after, expected) = (read_rows(client).await, run_model(before.clone(), program));
    let case = format!("{before:?} {program:?} {result:?}");
    assert!(result.is_ok() || after == *before, "{case}");
    match result {
        Ok(reads) => {
            assert_eq!(Some((reads, after)), expected, "{case}");
            "committed"
        }
        Err(error) => {
            let is_of_write = matches!(error.code(), Some("not_an_integer" | "key_not_found"));
            assert!(
                expected.is_none() && (is_of_write || error.is_unmet_condition()),
                "{case}"
            );
            "failed"
        }
    }
}

#[tokio::test(start_paused = true)]
async fn transaction_reads_like_sequential_code() {
    let (_server, client) = in_process(&["--shards=2"]);
    let seed = std::env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().expect("a seed"));
    let (rng, mut endings) = (&mut Rng::with_seed(seed), BTreeMap::<_, usize>::new());
    for _ in 0..PROGRAMS {
        let mut before =
            Rows::from(KEYS.map(|key| (key.into(), (draw(rng, &TEXTS).into(), draw(rng, &TTLS)))));
        before.retain(|_, _| rng.u8(..10) < 7);
        let program: Vec<_> = (0..rng.u8(2..=5)).map(|_| draw_step(rng)).collect();
        *endings
            .entry(compare(&client, &before, &program).await)
            .or_default() += 1;
    }
    assert!(
        endings["committed"].min(endings["failed"]) > PROGRAMS / 4,
        "{endings:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn bounds_after_additions_cause_no_conflict() -> Result<(), Error> {
    let (_server, client) = in_process(&[]);
    let sell = async || {
        let tx = client.begin();
        tx.add("stock", -3)?;
        tx.require_at_least("stock", 0)?;
        tx.commit().await
    };
    client.put("stock", "4").await?;
    sell().await?;
    let error = sell().await.expect_err("sold out");
    // The condition is the first check, so nothing was read.
    assert_eq!(error.check_failures()[0].at.as_deref(), Some("checks[0]"));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn step_that_fails_on_a_stale_read_is_a_plain_conflict() -> Result<(), Error> {
    let (_server, client) = in_process(&[]);
    let tx = client.begin();
    tx.get("k").await?;
    client.put("k", "a").await?;
    tx.append("k", "b")?;
    tx.require_equals("k", "ab")?;
    let error = tx.commit().await.expect_err("stale");
    assert!(error.is_conflict() && !error.is_unmet_condition());
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn sums_beyond_64_bits_follow_the_value() -> Result<(), Error> {
    let (_server, client) = in_process(&[]);
    let key = Key::new("n").expect("legal");
    let add = async || {
        let tx = client.begin();
        tx.add(&key, i64::MAX)?;
        tx.add(&key, 1)?;
        tx.commit().await
    };
    assert_eq!(
        add().await.expect_err("too much").code(),
        Some("integer_overflow")
    );
    client.put(&key, "-1").await?;
    assert_eq!(add().await?.integer(&key), Some(i64::MAX));
    Ok(())
}
