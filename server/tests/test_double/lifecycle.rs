//! Start, loaded files, reset and end.

use std::{
    assert_matches,
    io::{ErrorKind, Read as _, Write as _},
    net::TcpStream,
    time::Duration,
};

use flate2::{Compression, write::GzEncoder};
use tokio::time::sleep;
use trandb_client::Error;
use trandb_server::TestServer;

use super::{client_without_retries, text};

const RECORDS: &str = "{\"key\":\"city\",\"text\":\"Bern\"}\r\n\r\n\
    {\"key\":\"bytes\",\"value\":\"QQ==\"}\r\n{\"key\":\"city\",\"text\":\"Zürich\"}";

fn start_with(content: &[u8]) -> anyhow::Result<TestServer> {
    let mut file = tempfile::NamedTempFile::new()?;
    file.write_all(content)?;
    let builder = TestServer::builder().memory_limit(5 << 20);
    builder.load(file.path()).start()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).expect("memory");
    encoder.finish().expect("memory")
}

#[tokio::test]
async fn files_load_in_every_encoding() {
    let marked = format!("\u{feff}{RECORDS}");
    let utf_16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for content in [
        RECORDS.as_bytes(),
        marked.as_bytes(),
        &utf_16,
        &gzip(&utf_16),
    ] {
        let server = start_with(content).expect("a server");
        let client = server.client();
        assert_eq!(text(&client, "city").await.as_deref(), Some("Zürich"));
        assert_eq!(text(&client, "bytes").await.as_deref(), Some("A"));
    }
}

#[test]
fn bad_files_name_their_cause() {
    let large = |key| {
        format!(
            "{{\"key\":\"{key}\",\"text\":\"{}\"}}\n",
            "x".repeat(3 << 20)
        )
    };
    let (too_much, compressed) = (large("a") + &large("b"), gzip(RECORDS.as_bytes()));
    for (content, cause) in [
        (
            &b"\n{\"key\":\"Z\xfcrich\"}"[..],
            "line 2: it is not valid UTF-8. Save",
        ),
        (
            b"key,text\n",
            "line 1: column 1: expected value. A record looks",
        ),
        (b"[{}]", "found an array"),
        (b"trandb backup 2\n\xff", "trandb restore"),
        (&compressed[..compressed.len() - 9], "cannot load"),
        (
            too_much.as_bytes(),
            "line 2: the data exceeds the memory limit",
        ),
    ] {
        let error = format!("{:#}", start_with(content).expect_err(cause));
        assert!(error.contains(cause), "{error}");
    }
}

#[tokio::test]
async fn reset_removes_or_reloads_all_keys() -> Result<(), Error> {
    let record = |number| format!("{{\"key\":\"{number}\",\"text\":\"loaded\"}}\n");
    let records: String = (0..2_500).map(record).collect();
    let server = start_with(records.as_bytes()).expect("a server");
    let client = server.client();
    client.put("7", "changed").await?;
    client.put("new", "").await?;
    client.reload_test_server().await?;
    assert_eq!(text(&client, "7").await.as_deref(), Some("loaded"));
    assert_eq!(client.list("").count().await?.count, 2_500);
    client.reset_test_server().await?;
    assert_eq!(client.list("").count().await?.count, 0);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn reset_drops_late_writes() -> Result<(), Error> {
    for fault in ["unknown,committed=later", "delay=30s"] {
        let server = TestServer::start_without_port().await;
        let client = server.client();
        server.inject(fault);
        client.put("k", "v").without_id().await.expect_err(fault);
        client.reset_test_server().await?;
        sleep(Duration::from_mins(1)).await;
        assert_eq!(text(&client, "k").await, None, "{fault}");
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn reset_repeats_the_faults() -> Result<(), Error> {
    let server = TestServer::start_without_port().await;
    let client = client_without_retries(&server);
    server.set_faults("503=50%");
    let mut runs = [Vec::new(), Vec::new()];
    for failures in &mut runs {
        for _ in 0..30 {
            failures.push(client.get("k").await.is_err());
        }
        client.reset_test_server().await?;
    }
    assert_eq!(runs[0], runs[1]);
    assert!(runs[0].contains(&true));
    Ok(())
}

#[test]
fn drop_closes_the_connections() {
    let server = TestServer::start();
    let mut stream = TcpStream::connect(server.address()).expect("a connection");
    drop(server);
    let hang = Some(Duration::from_mins(1));
    stream.set_read_timeout(hang).expect("a socket");
    let read = stream.read(&mut [0]).map_err(|error| error.kind());
    assert_matches!(read, Ok(0) | Err(ErrorKind::ConnectionReset));
}

#[tokio::test(start_paused = true)]
async fn server_without_port_ends_with_its_value() {
    let client = TestServer::start_without_port().await.client();
    let error = client.get("k").await.expect_err("no server");
    assert_eq!(error.code(), Some("not_ready"));
}

#[tokio::test(start_paused = true)]
async fn loaded_expiry_counts_from_each_load() -> anyhow::Result<()> {
    let mut file = tempfile::NamedTempFile::new()?;
    file.write_all(br#"{"key":"k","text":"old"} {"key":"k","text":"new","ttl":60}"#)?;
    let server = TestServer::builder().load(file.path());
    let server = server.start_without_port().await?;
    let client = server.client();
    for _ in 0..2 {
        sleep(Duration::from_secs(59)).await;
        assert_eq!(text(&client, "k").await.as_deref(), Some("new"));
        sleep(Duration::from_secs(1)).await;
        assert_eq!(text(&client, "k").await, None);
        client.reload_test_server().await?;
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn reset_drops_scheduled_faults_and_counts() -> anyhow::Result<()> {
    let server = TestServer::builder().faults("delay=100%");
    let server = server.start_without_port().await?;
    let client = client_without_retries(&server);
    client.get("k").await?;
    assert_eq!(server.injected()["delay"], 1);
    server.inject("503");
    client.reset_test_server().await?;
    assert!(server.injected().is_empty());
    client.get("k").await?;
    Ok(())
}
