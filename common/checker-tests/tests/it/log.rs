//! Parses events from `history.txt` and from logs with other messages.

use trandb_checker::history::{Event, Kind, Value};

use super::events;

/// Returns process, kind, function and value.
fn summary(event: &Event) -> (i64, Kind, &str, &Value) {
    (event.process, event.kind, &event.f, &event.value)
}

#[test]
fn parses_every_log_header() {
    let headers = [
        "",
        "INFO  jepsen.util - ",
        "INFO [2026-04-17 17:38:16,855] jepsen worker 0 - jepsen.util ",
        "2026-04-17 17:38:16,855{GMT}\tINFO\t[jepsen worker 0] jepsen.util: ",
    ];
    for header in headers {
        let text = format!(
            "{header}0\t:invoke\t:cas\t[1 2]\n\
             {header}:nemesis\t:info\t:start\t#object[Foo]\n\
             {header}0\t:ok\t:cas\t[1 2]\n"
        );
        let events = events(&text).expect(header);
        let pair = Value::List(vec![Value::Int(1), Value::Int(2)]);
        let expected = [(0, Kind::Invoke, "cas", &pair), (0, Kind::Ok, "cas", &pair)];
        assert_eq!(events.iter().map(summary).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn lines_without_events_are_skipped() {
    let log = "\
INFO [12:00] jepsen test runner - jepsen.core Running test:
 {:concurrency 5,
  :os :debian}
INFO [12:00] jepsen test runner - jepsen.util Relative time begins now
INFO [12:00] jepsen worker 0 - jepsen.util 0\t:invoke\t:read\tnil
WARN [12:00] jepsen worker 0 - jepsen.client it broke
java.net.ConnectException: Connection refused
\tat jepsen.util$timeout.invoke(util.clj:1) :ok
INFO [12:00] jepsen worker 0 - jepsen.util 0\t:fail\t:read\tnil\t[:refused it
broke]
";
    let events = events(log).expect("a log");
    let kinds: Vec<_> = events.iter().map(|event| event.kind).collect();
    assert_eq!(kinds, [Kind::Invoke, Kind::Fail]);
}

#[test]
fn errors_instead_of_values_are_ignored() {
    let text = "\
0\t:invoke\t:write\t1
0\t:info\t:write\t#object[java.net.ConnectException 1x]
";
    let events = events(text).expect("a history");
    assert_eq!(summary(&events[1]), (0, Kind::Info, "write", &Value::Nil));
}
