//! Properties of key ranges, and of requests with conditions and ranges.

use proptest::{option, prelude::*, test_runner::RngSeed};
use trandb_common::{
    Key, KeyRange, Mutation, TransactionOps, Value,
    predicate::{
        KeyCondition, Predicates, RangeCheck, RangeDelete, RangeRead, RangeTest, ValueTest,
    },
    transaction::{Check, List},
    wire::transaction::TransactionRequest,
};

/// All keys of up to three characters. `\0` makes the direct successor of a key.
fn all_keys() -> Vec<Key> {
    let mut texts = vec![String::new()];
    for shorter in 0..13 {
        let longer = ['\0', 'a', 'b'].map(|last| format!("{}{last}", texts[shorter]));
        texts.extend(longer);
    }
    texts
        .iter()
        .filter_map(|text| Key::new(text).ok())
        .collect()
}

fn any_key() -> impl Strategy<Value = Key> {
    prop::sample::select(all_keys())
}

fn any_range() -> impl Strategy<Value = KeyRange> {
    let prefix = prop::sample::select(vec!["", "", "a", "b", "ab"]);
    let bounds = prop::array::uniform4(option::weighted(0.3, any_key()));
    (prefix, bounds).prop_map(|(prefix, bounds)| {
        let mut range = KeyRange::prefix(prefix);
        [range.start, range.after, range.end, range.last] = bounds;
        range
    })
}

fn keys_in(range: &KeyRange) -> Vec<Key> {
    all_keys()
        .into_iter()
        .filter(|key| range.contains(key))
        .collect()
}

/// A check, a read or a write of a request.
#[derive(Debug, Clone)]
enum Row {
    CheckAbsence(Key),
    Condition(Key, ValueTest),
    CheckRange(KeyRange, RangeTest),
    Read(Key),
    ReadRange(KeyRange, Option<usize>, bool),
    Delete(Key),
    DeleteRange(KeyRange),
}

fn any_row() -> impl Strategy<Value = Row> {
    let value = prop::collection::vec(any::<u8>(), 0..4);
    let value_test = prop_oneof![
        any::<bool>().prop_map(ValueTest::Exists),
        value.prop_map(|bytes| ValueTest::Equals(Value::try_from(bytes).expect("legal"))),
        any::<(i64, i64)>().prop_map(|(least, most)| ValueTest::Between(least, most)),
    ];
    let range_test = prop_oneof![
        any::<Option<u128>>().prop_map(|digest| RangeTest::Version(digest.map(Into::into))),
        any::<u64>().prop_map(RangeTest::CountAtMost),
    ];
    let read = (any_range(), option::of(1..=10_000_usize), any::<bool>());
    let deleted = any_range().prop_filter("a prefix or a bound", |range| range.bytes() > 0);
    prop_oneof![
        any_key().prop_map(Row::CheckAbsence),
        (any_key(), value_test).prop_map(|(key, test)| Row::Condition(key, test)),
        (any_range(), range_test).prop_map(|(range, test)| Row::CheckRange(range, test)),
        any_key().prop_map(Row::Read),
        read.prop_map(|(range, limit, reverse)| Row::ReadRange(range, limit, reverse)),
        any_key().prop_map(Row::Delete),
        deleted.prop_map(Row::DeleteRange),
    ]
}

/// Splits the rows. Also returns the places of the checks, reads and writes of keys.
fn split(rows: Vec<Row>) -> (TransactionOps, Predicates, [Vec<usize>; 3]) {
    let (mut keys, mut all) = (TransactionOps::default(), Predicates::default());
    let (mut lengths, mut places) = ([0; 3], [const { Vec::new() }; 3]);
    for row in rows {
        let list = match row {
            Row::CheckAbsence(_) | Row::Condition(..) | Row::CheckRange(..) => 0,
            Row::Read(_) | Row::ReadRange(..) => 1,
            Row::Delete(_) | Row::DeleteRange(_) => 2,
        };
        let at = lengths[list];
        lengths[list] += 1;
        if matches!(row, Row::CheckAbsence(_) | Row::Read(_) | Row::Delete(_)) {
            places[list].push(at);
        }
        match row {
            Row::CheckAbsence(key) => keys.checks.push(Check { key, version: None }),
            Row::Condition(key, test) => all.conditions.push(KeyCondition::new(at, key, test)),
            Row::CheckRange(range, test) => all.range_checks.push(RangeCheck::new(at, range, test)),
            Row::Read(key) => keys.reads.push(key),
            Row::ReadRange(range, limit, reverse) => all
                .range_reads
                .push(RangeRead::new(at, range, limit, reverse)),
            Row::Delete(key) => keys.writes.push(Mutation::Delete { key }),
            Row::DeleteRange(range) => all.range_deletes.push(RangeDelete::new(at, range)),
        }
    }
    (keys, all, places)
}

fn round_trip(
    operations: &TransactionOps,
    predicates: &Predicates,
) -> (TransactionOps, Predicates) {
    let request = TransactionRequest::new(None, operations, predicates);
    let json = serde_json::to_string(&request).expect("JSON");
    let parsed: TransactionRequest = serde_json::from_str(&json).expect("a request");
    parsed.check().expect("valid rows")
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(1_000) })]

    #[test]
    fn range_has_the_keys_within_all_bounds(range in any_range()) {
        let mut keys = all_keys();
        keys.sort();
        prop_assert!(keys.iter().map(|key| range.locate(key.as_bytes())).is_sorted());
        for key in &keys {
            let is_within = key.as_str().starts_with(&range.prefix)
                && range.start.iter().all(|bound| key >= bound)
                && range.after.iter().all(|bound| key > bound)
                && range.end.iter().all(|bound| key < bound)
                && range.last.iter().all(|bound| key <= bound);
            prop_assert_eq!(range.contains(key), is_within, "{:?}", key);
        }
    }

    #[test]
    fn ranges_with_a_common_key_may_overlap(one in any_range(), other in any_range()) {
        let has_common_key = keys_in(&one).iter().any(|key| other.contains(key));
        prop_assert!(!has_common_key || one.may_overlap(&other));
    }

    #[test]
    fn page_and_its_rest_partition_the_range(range in any_range(), reverse: bool) {
        let keys = keys_in(&range);
        for last in keys.iter().step_by(5) {
            let (page, rest) = (range.up_to(last, reverse), range.following(last.clone(), reverse));
            for key in all_keys() {
                let is_in_page = if reverse { key >= *last } else { key <= *last };
                prop_assert_eq!(page.contains(&key), range.contains(&key) && is_in_page);
                prop_assert_eq!(rest.contains(&key), range.contains(&key) && !is_in_page);
            }
        }
    }

    #[test]
    fn request_keeps_its_meaning_and_places_in_json(rows in prop::collection::vec(any_row(), 0..8)) {
        let (operations, predicates, places) = split(rows);
        let (parsed_operations, mut parsed) = round_trip(&operations, &predicates);
        // A reverse read names its lower bound in another way.
        for (read, original) in parsed.range_reads.iter_mut().zip(&predicates.range_reads) {
            prop_assert_eq!(keys_in(&read.range), keys_in(&original.range));
            read.range = original.range.clone();
        }
        prop_assert_eq!((&parsed_operations, &parsed), (&operations, &predicates));
        for (list, places) in [List::Checks, List::Reads, List::Writes].into_iter().zip(places) {
            for (index, at) in places.into_iter().enumerate() {
                prop_assert_eq!(parsed.place_of_key_operation(list, index).index, at);
            }
        }
    }
}

#[test]
fn disjoint_prefixes_do_not_overlap() {
    assert!(!KeyRange::prefix("a/").may_overlap(&KeyRange::prefix("b/")));
    assert!(!KeyRange::prefix("b/").may_overlap(&KeyRange::prefix("a/")));
}
