//! Imports: order, errors with their line, resuming.

use std::{
    fs,
    io::Write as _,
    time::{Duration, Instant},
};

use flate2::{Compression, write::GzEncoder};
use trandb_common::{ErrorCode, Problem};

use crate::{
    export::interrupt,
    fake::{Fake, answer_with, no_server, server_that_hangs_up},
    run::{Ran, command_at, trandb_at, trandb_fed},
};

fn line(key: &str, text: &str) -> String {
    format!("{{\"key\":\"{key}\",\"text\":\"{text}\"}}\n")
}

fn lines(count: usize) -> String {
    (1..=count)
        .map(|i| line(&format!("k/{i:04}"), &i.to_string()))
        .collect()
}

#[test]
fn every_line_is_written_once() {
    let fake = Fake::start();
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("lines");
    fs::write(&file, lines(2000)).expect("written");
    let file = file.to_str().expect("UTF-8");
    let ran = trandb_at(&fake.url(), &["import", "--input", file]);
    assert!(
        ran.stderr.starts_with("imported 2,000 keys: "),
        "{}",
        ran.stderr
    );
    assert_eq!(ran.ok(), "");
    assert_eq!(fake.entries().len(), 2000);
    // Two transactions, and the acknowledgement of the last outcomes, unless they were slow.
    assert!(matches!(
        (fake.writes(), fake.requests().len()),
        (2000, 2..=3)
    ));
    assert_eq!(fake.value("k/1234").as_deref(), Some(&b"1234"[..]));
}

#[test]
fn last_duplicate_key_wins() {
    let fake = Fake::start();
    let text: String = (0..200).map(|i| line("same", &i.to_string())).collect();
    trandb_fed(&fake.url(), &["import"], text.as_bytes()).ok();
    assert_eq!(fake.value("same").as_deref(), Some(&b"199"[..]));
    // The acknowledgements go in batches.
    assert_eq!(fake.writes(), 200);
    assert!((200..=230).contains(&fake.requests().len()));
}

#[test]
fn duplicate_keys_are_written_sequentially() {
    let fake = Fake::start();
    let delay = Duration::from_millis(50);
    fake.delay("same", delay);
    let begun = Instant::now();
    let text = line("same", "1").repeat(6);
    trandb_fed(&fake.url(), &["import"], text.as_bytes()).ok();
    // Sequential requests take at least this time on any machine.
    assert!(begun.elapsed() >= 6 * delay, "{:?}", begun.elapsed());
}

#[test]
fn resuming_beyond_the_end_is_refused() {
    let fake = Fake::start();
    let import = ["import", "--from-line", "99"];
    let stderr = trandb_fed(&fake.url(), &import, lines(3).as_bytes()).fails_with(4);
    assert!(stderr.contains("no line 99"), "{stderr}");
    assert!(!stderr.contains("hint"), "{stderr}");
}

#[test]
fn malformed_line_reports_resume_point() {
    let fake = Fake::start();
    let (before, after) = (lines(3), line("after", ""));
    let text = format!("{before}\n{{\"key\":\"bad\",\"vlaue\":\"\"}}\n{after}");
    let stderr = trandb_fed(&fake.url(), &["import"], text.as_bytes()).fails_with(4);
    assert!(stderr.starts_with("imported 3 keys: "), "{stderr}");
    assert!(
        stderr.contains("error: line 5: column 20: unknown field `vlaue`"),
        "{stderr}"
    );
    assert!(
        stderr.contains("hint: every line before 4 is done: --from-line 4"),
        "{stderr}"
    );
    assert_eq!(fake.entries().len(), 3);

    let mended = text.replace("vlaue", "value");
    let ran = trandb_fed(
        &fake.url(),
        &["import", "--from-line", "4"],
        mended.as_bytes(),
    );
    assert!(
        ran.stderr.starts_with("imported 2 keys: "),
        "{}",
        ran.stderr
    );
    assert_eq!(fake.entries().len(), 5);
    assert_eq!(fake.writes(), 5, "nothing is written twice");
}

#[test]
fn missing_and_surplus_fields_are_named() {
    let fake = Fake::start();
    for (text, why) in [
        ("{\"key\":\"a\"}\n", "neither `text` nor `value`"),
        ("{\"key\":\"a\",\"text\":\"\",\"value\":\"\"}\n", "has both"),
        ("{\"key\":\"a\",\"value\":\"YQ\"}\n", "not base64"),
        ("{\"key\":\"a\",\"te", "in the middle of an object"),
        ("{\"key\":\"..\",\"text\":\"\"}\n", "are not keys"),
        ("key,value\n", "expected value"),
        ("[{}]", "jq -c '.[]'"),
        ("{}", "missing field `key`"),
    ] {
        let stderr = trandb_fed(&fake.url(), &["import"], text.as_bytes()).fails_with(4);
        assert!(
            stderr.contains("error: line 1: ") && stderr.contains(why),
            "{stderr}"
        );
    }
    assert_eq!(fake.requests(), [""; 0]);
}

#[test]
fn truncated_file_imports_complete_lines() {
    let fake = Fake::start();
    let text = lines(10);
    let stderr = trandb_fed(&fake.url(), &["import"], &text.as_bytes()[..text.len() - 5]);
    let stderr = stderr.fails_with(4);
    assert!(
        stderr.contains("line 10: the text ends in the middle"),
        "{stderr}"
    );
    assert_eq!(fake.entries().len(), 9);
}

#[test]
fn files_are_imported_as_people_save_them() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("saved");
    let text = "\u{feff}{\"key\":\"a\",\"text\":\"Zürich\"} {\"key\":\"b\",\"text\":\"1\"}\r\n\r\n\
                {\r\n  \"key\": \"c\",\r\n  \"value\": \"/w==\"\r\n}";
    let utf_16 = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    gzip.write_all(text.as_bytes()).expect("memory");
    let gzip = gzip.finish().expect("memory");
    for bytes in [text.as_bytes().to_vec(), utf_16, gzip] {
        let fake = Fake::start();
        fs::write(&file, bytes).expect("written");
        let arguments = ["import", "--input", file.to_str().expect("UTF-8")];
        trandb_at(&fake.url(), &arguments).ok();
        let values = ["a", "b", "c"].map(|key| fake.value(key).expect("imported"));
        assert_eq!(values, ["Zürich".as_bytes(), b"1", b"\xff"]);
    }
}

#[test]
fn legacy_encodings_are_refused_with_their_line() {
    let fake = Fake::start();
    let text = [
        line("a", "1").as_bytes(),
        b"{\"key\":\"b\",\"text\":\"Z\xfcrich\"}\n",
    ]
    .concat();
    let stderr = trandb_fed(&fake.url(), &["import"], &text).fails_with(4);
    for part in [
        "error: line 2: ",
        "not valid UTF-8",
        "iconv",
        "--from-line 2",
    ] {
        assert!(stderr.contains(part), "{part} in {stderr}");
    }
    assert_eq!(fake.entries().len(), 1);
}

#[test]
fn refusal_reports_line_and_reason() {
    let fake = Fake::start();
    fake.fail(
        "PUT",
        "k/0100",
        &Problem::new(ErrorCode::MemoryFull, "as told"),
    );
    let stderr = trandb_fed(&fake.url(), &["import"], lines(1000).as_bytes()).fails_with(4);
    assert!(
        stderr.contains("error: line 100: 507 memory_full"),
        "{stderr}"
    );
    assert!(
        stderr.contains("hint: every line before 100 is done: --from-line 100"),
        "{stderr}"
    );
    let written = fake.entries();
    assert_eq!(written.len(), 99);
    assert!((1..100).all(|i| written.contains_key(&format!("k/{i:04}"))));
    let imported = format!("imported {} keys: ", written.len());
    assert!(stderr.starts_with(&imported), "{imported}: {stderr}");
}

#[test]
fn unreachable_and_lost_servers_differ() {
    let text = lines(100);
    let arguments = ["import", "--retries", "0"];
    let stderr = trandb_fed(&no_server(), &arguments, text.as_bytes()).fails_with(5);
    assert!(stderr.starts_with("imported 0 keys: "), "{stderr}");
    assert!(stderr.contains("start over"), "{stderr}");
    trandb_fed(&server_that_hangs_up(), &arguments, text.as_bytes()).fails_with(6);
}

#[test]
fn an_unknown_outcome_is_reported_before_a_refusal() {
    let fake = Fake::start();
    fake.fail(
        "PUT",
        "k/0001",
        &Problem::new(ErrorCode::MemoryFull, "as told"),
    );
    fake.fail(
        "PUT",
        "k/1025",
        &Problem::new(ErrorCode::OutcomeUnknown, "as told"),
    );
    // The abort of the unknown write gets no answer either.
    fake.fail_aborts();
    // The first transaction must not fail before the last line is sent.
    fake.delay("k/1024", Duration::from_secs(1));
    fake.delay("k/1025", Duration::from_secs(2));
    let ran = trandb_fed(
        &fake.url(),
        &["import", "--json", "--retries=0"],
        lines(1025).as_bytes(),
    );
    let stderr = ran.fails_with(6);
    let error = stderr.lines().last().expect("an error");
    let error: serde_json::Value = serde_json::from_str(error).expect("JSON");
    assert_eq!(
        (&error["line"], &error["outcome"]),
        (&1025.into(), &"unknown".into())
    );
    let hint = error["hint"].as_str().expect("a hint");
    assert_eq!(hint, "start over from the first line");
}

#[test]
fn if_absent_keeps_existing_values() {
    let fake = Fake::with([("k/0002", &b"kept"[..])]);
    let ran = trandb_fed(&fake.url(), &["import", "--if-absent"], lines(3).as_bytes());
    let summary = "imported 2 keys, 1 kept its value: ";
    assert!(ran.stderr.starts_with(summary), "{}", ran.stderr);
    ran.ok();
    assert_eq!(fake.value("k/0002").as_deref(), Some(&b"kept"[..]));
    let ran = trandb_fed(
        &fake.url(),
        &["import", "--if-absent", "--json"],
        lines(3).as_bytes(),
    );
    let summary: serde_json::Value = serde_json::from_str(&ran.stderr).expect("JSON");
    assert_eq!(
        (&summary["imported"], &summary["kept"]),
        (&0.into(), &3.into())
    );
}

#[test]
fn duplicates_among_other_keys_keep_their_order() {
    let text: String = (0..3000)
        .map(|i| line(&format!("k/{}", i % 1100), &i.to_string()))
        .collect();
    for (import, summary, winner) in [
        (&["import"][..], "imported 3,000 keys: ", "2207"),
        (
            &["import", "--if-absent"],
            "imported 1,100 keys, 1,900 kept",
            "7",
        ),
    ] {
        let fake = Fake::start();
        let ran = trandb_fed(&fake.url(), import, text.as_bytes());
        assert!(ran.stderr.starts_with(summary), "{}", ran.stderr);
        assert_eq!(fake.value("k/7").as_deref(), Some(winner.as_bytes()));
        assert!(fake.requests().len() < 20, "{:?}", fake.requests());
    }
}

#[test]
fn refused_transactions_give_way_to_single_writes() {
    let fake = Fake::start();
    fake.answer_transactions(answer_with(&Problem::new(ErrorCode::MemoryFull, "as told")));
    trandb_fed(&fake.url(), &["import"], lines(20).as_bytes()).ok();
    assert_eq!((fake.entries().len(), fake.writes()), (20, 20));
}

#[test]
fn nothing_to_import_is_no_error() {
    let fake = Fake::start();
    for text in ["", "\n\n"] {
        let ran = trandb_fed(&fake.url(), &["import"], text.as_bytes());
        assert!(
            ran.stderr.starts_with("imported 0 keys: "),
            "{}",
            ran.stderr
        );
        ran.ok();
    }
}

#[test]
fn slow_pipe_is_imported_promptly() {
    use std::{io::Write, process::Stdio};
    let fake = Fake::start();
    let mut command = command_at(&fake.url(), &["import"]);
    let mut child = command.stdin(Stdio::piped()).spawn().expect("it runs");
    let mut stdin = child.stdin.take().expect("piped");
    stdin
        .write_all(line("a", "1").as_bytes())
        .expect("it reads");
    while fake.value("a").is_none() {
        std::thread::yield_now();
    }
    drop(stdin);
    Ran::from(child.wait_with_output().expect("it ends")).ok();
}

#[test]
fn interrupt_drains_and_reports_resume_point() {
    use std::{io::Write, process::Stdio};
    let fake = Fake::start();
    fake.delay("k/0003", Duration::from_millis(300));
    let mut command = command_at(&fake.url(), &["import"]);
    let mut child = command.stdin(Stdio::piped()).spawn().expect("it runs");
    let mut stdin = child.stdin.take().expect("piped");
    stdin.write_all(lines(3).as_bytes()).expect("it reads");
    while fake.value("k/0003").is_none() {
        std::thread::yield_now();
    }
    // The third response and the end of the input are still missing.
    interrupt(&child);
    let stderr = Ran::from(child.wait_with_output().expect("it ends")).fails_with(130);
    assert!(stderr.starts_with("imported 3 keys: "), "{stderr}");
    assert!(stderr.contains("error: interrupted\n"), "{stderr}");
    assert!(stderr.contains("--from-line 4 resumes there"), "{stderr}");
}
