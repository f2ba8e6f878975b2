//! Irrelevant parts of events are ignored, even if they are unreadable.

use trandb_checker::history::{Kind, Value};

use super::events;

/// Forms that Clojure prints but some EDN parsers reject.
const FORMS: [&str; 18] = [
    r#"#object[java.net.ConnectException 0x5e1fa5b1 "Connection (refused]"]"#,
    "#<ConnectException java.net.ConnectException: Connection refused>",
    "#<Atom@1f: #<Object java.lang.Object@2e>>",
    r#"#error{:cause "a\"b", :via [{:type clojure.lang.ExceptionInfo}], :trace []}"#,
    "#jepsen.history.Op{:index 1, :type :ok}",
    "#:jepsen{:process 7, :type :ok}",
    "#uuid \"f81d4fae\"",
    "#{1 2 #{3}}",
    r#"#"\d+[""#,
    "^{:doc \"x\"} [1]",
    "^:private ^:const x",
    "#_hidden 5",
    "{:a 1, :a 2}",
    "123456789012345678901234567890",
    "1e999",
    r"[\( \newline \}]",
    "[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]",
    "clojure.core$fn__1",
];

#[test]
fn unknown_fields_may_hold_anything() {
    for form in FORMS {
        let history = format!("{{:error {form}, :process 3, :type :invoke, :f :read, :x {form}}}");
        let events = events(&history).expect(form);
        assert_eq!(events.len(), 1, "{form}");
        assert_eq!((events[0].process, events[0].kind), (3, Kind::Invoke));
    }
}

#[test]
fn nemesis_events_may_hold_anything() {
    for form in FORMS {
        let history = format!(
            "{{:process :nemesis, :type :info, :f {form}, :value {form}}}\n\
             {{:process 3, :type :invoke, :f :read}}"
        );
        assert_eq!(events(&history).map(|events| events.len()), Ok(1), "{form}");
    }
}

#[test]
fn exceptions_may_replace_results() {
    let history = "{:process 3, :type :invoke, :f :write, :value 1}\n\
                   {:process 3, :type :info, :f :write, :value #error{:a 1, :a 2}}";
    let events = events(history).expect("a history");
    assert_eq!(events[1].value, Value::Nil);
}

#[test]
fn invalid_foreign_fields_are_ignored() {
    let history = "{:process 3, :type :invoke, :f :read, :version \"3.5\", :time \"noon\"}";
    let events = events(history).expect("a history");
    assert!(events[0].fields.is_empty());
    let json = r#"[{"process":3,"type":"invoke","f":"read","time":99999999999999999999}]"#;
    assert_eq!(super::events(json).map(|events| events.len()), Ok(1));
}
