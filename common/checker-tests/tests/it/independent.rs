//! Histories with `[key value]` pairs, as written by `jepsen.independent`, hold several objects.

use trandb_checker::history::{BadHistory, Event, Events, Field, Independent, Value};

fn events(history: &str) -> Result<Vec<Event>, BadHistory> {
    Independent::new(Events::new(history.as_bytes(), None)?).collect()
}

/// Formats the keys and values of all events.
fn split(history: &str) -> Vec<String> {
    let events = events(history).expect(history);
    let text = events.iter().map(|event| match event.field(Field::Key) {
        Some(key) => format!("{key}: {}", event.value),
        None => event.value.to_string(),
    });
    text.collect()
}

#[test]
fn reads_reveal_independent_keys() {
    let write = "{:process 0, :type :invoke, :f :write, :value [0 4]}";
    let read = |value| format!("{write}{{:process 1, :type :invoke, :f :read, :value {value}}}");
    assert_eq!(split(&read("[1 nil]")), ["0: 4", "1: nil"]);
    assert_eq!(split(&read("nil")), ["[0 4]", "nil"]);
}

#[test]
fn cas_calls_reveal_independent_keys() {
    let cas = |value| format!("{{:process 0, :type :invoke, :f :cas, :value {value}}}");
    assert_eq!(split(&cas("[1 [3 2]]")), ["1: [3 2]"]);
    assert_eq!(split(&cas("[3 2]")), ["[3 2]"]);
    assert_eq!(split(&cas("[nil 2]")), ["[nil 2]"]);
}

#[test]
fn transactions_are_not_mistaken_for_keys() {
    let txn = |value| format!("{{:process 0, :type :invoke, :f :txn, :value {value}}}");
    assert_eq!(
        split(&txn("[[:r 1 nil] [:r 2 nil]]")),
        ["[[r 1 nil] [r 2 nil]]"]
    );
    assert_eq!(split(&txn("[7 [[:r 1 nil]]]")), ["7: [[r 1 nil]]"]);
}

#[test]
fn returns_inherit_the_key_of_their_call() {
    let call = "{:process 0, :type :invoke, :f :read, :value [5 nil]}\n";
    let with = |ret: &str| format!("{call}{{:process 0, :f :read, {ret}}}");
    assert_eq!(split(&with(":type :ok, :value [5 1]")), ["5: nil", "5: 1"]);
    assert_eq!(
        split(&with(":type :info, :value :timed-out")),
        ["5: nil", "5: nil"]
    );
    assert_eq!(split(&with(":type :fail")), ["5: nil", "5: nil"]);
    for (ret, reason) in [
        (
            ":type :ok, :value [6 1]",
            "line 2: it returns for key 6, but was called for key 5",
        ),
        (
            ":type :ok, :value 1",
            "line 2: `1` is not a `[key value]` pair, unlike its call",
        ),
    ] {
        let error = events(&with(ret)).expect_err(ret);
        assert_eq!(error.to_string(), reason);
    }
}

#[test]
fn value_without_its_key_is_rejected() {
    let history = "{:process 0, :type :invoke, :f :read, :value [5 nil]}\n\
                   {:process 1, :type :invoke, :f :read, :value nil}";
    let error = events(history).expect_err("mixed");
    assert_eq!(
        error.to_string(),
        "line 2: `nil` is not a `[key value]` pair, unlike other calls"
    );
}

#[test]
fn jsonl_has_no_keys_in_values() {
    let history = r#"{"process":0,"type":"invoke","f":"read","value":[5,null]}"#;
    let events = events(history).expect("a history");
    let pair = Value::List(vec![Value::Int(5), Value::Nil]);
    assert_eq!(
        (&events[0].value, events[0].field(Field::Key)),
        (&pair, None)
    );
}
