//! The names of files: plain arguments, `-` and `.gz`.

use std::{fs, io::Read as _, path::Path};

use flate2::read::GzDecoder;

use crate::{
    fake::Fake,
    run::{Ran, command_at},
};

const LINE: &str = "{\"key\":\"a\",\"text\":\"1\"}\n";

fn trandb_in(folder: &Path, fake: &Fake, line: &str) -> Ran {
    let arguments: Vec<_> = line.split(' ').collect();
    let mut command = command_at(&fake.url(), &arguments);
    command
        .current_dir(folder)
        .output()
        .expect("it runs")
        .into()
}

#[test]
fn dash_never_becomes_a_file() {
    let (fake, folder) = (
        Fake::with([("a", &b"1"[..])]),
        tempfile::tempdir().expect("a folder"),
    );
    let run = |line| trandb_in(folder.path(), &fake, line);
    assert_eq!(run("export --output -").ok(), LINE);
    assert_eq!(run("get a --output -").ok(), "1");
    for line in [
        "token new --append -",
        "certs -",
        "backup --follow -",
        "backup --follow copy --metrics-file -",
    ] {
        assert!(run(line).fails_with(2).contains("./-"), "{line}");
    }
    assert_eq!(fs::read_dir(&folder).expect("readable").count(), 0);
}

#[test]
fn input_file_needs_no_flag() {
    let (fake, folder) = (Fake::start(), tempfile::tempdir().expect("a folder"));
    fs::write(folder.path().join("lines"), LINE).expect("written");
    fs::write(folder.path().join("script"), "put b 2").expect("written");
    let run = |line| trandb_in(folder.path(), &fake, line);
    run("import lines").ok();
    run("txn script").ok();
    assert_eq!(fake.entries().into_keys().collect::<Vec<_>>(), ["a", "b"]);
    run("import lines --input lines").fails_with(2);
}

#[test]
fn export_to_a_gz_name_is_compressed() {
    let (fake, folder) = (
        Fake::with([("a", &b"1"[..])]),
        tempfile::tempdir().expect("a folder"),
    );
    trandb_in(folder.path(), &fake, "export --output all.gz").ok();
    let file = fs::File::open(folder.path().join("all.gz")).expect("a file");
    let mut text = String::new();
    GzDecoder::new(file)
        .read_to_string(&mut text)
        .expect("gzip");
    assert_eq!(text, LINE);
}
