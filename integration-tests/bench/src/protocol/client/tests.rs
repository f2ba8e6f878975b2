//! Compares the generator's requests with those of the real clients, byte by byte.
//!
//! Both call a real server through a proxy that records their requests. The scripts `calls.py` and `calls.mjs` make
//! the calls of the real clients.

use std::{
    io::{Read as _, Write as _},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    process::Command,
    sync::mpsc,
    thread,
    time::Duration,
};

use super::{Client, ClientCodec, Library, PYTHON_RECEIPT_BATCH};
use crate::{
    load::{self, Load, LoopMode},
    protocol::{Codec, PrefixCodec, Protocol, transactions::TransactionCodec},
    routes::Routes,
    servers::{Server, ServerLauncher},
    transfers::generator::{Api, Generator, Method},
    workload::{Mix, Values},
};

const CLIENTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../client");
const VALUE_BYTES: usize = 128;

/// The number of calls in a comparison. A client acknowledges them in one request.
const CALLS: usize = PYTHON_RECEIPT_BATCH;

fn variable(name: &str) -> String {
    std::env::var(name).expect("a variable that `just bench-requests-test` sets")
}

/// Returns the requests that `call` sends to the address that it gets.
fn record(server: &Server, call: &dyn Fn(SocketAddr)) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (proxy, server) = (listener.local_addr().unwrap(), server.address());
    let (sender, recorded) = mpsc::channel();
    thread::spawn(move || {
        for caller in listener.incoming() {
            relay(caller.unwrap(), server, sender.clone());
        }
    });
    call(proxy);
    let requests = String::from_utf8(recorded.try_iter().flatten().collect()).unwrap();
    let requests = with_known_database(&requests);
    mask_random_parts(&requests.replace(&proxy.to_string(), "127.0.0.1:8080"))
}

/// Removes the step by which a client learns its database's id, once. The generator learns it from its first call.
fn with_known_database(requests: &str) -> String {
    const HEADER: &str = "atabase: ";
    let id = &requests.rsplit_once(HEADER).unwrap().1[..16];
    match requests.strip_prefix("GET /limits") {
        Some(rest) => rest.split_once("\r\n\r\n").unwrap().1.to_owned(),
        None => requests.replacen(&format!("{HEADER}?"), &format!("{HEADER}{id}"), 1),
    }
}

fn relay(mut caller: TcpStream, server: SocketAddr, recorded: mpsc::Sender<Vec<u8>>) {
    let mut server = TcpStream::connect(server).unwrap();
    let mut back = (server.try_clone().unwrap(), caller.try_clone().unwrap());
    thread::spawn(move || std::io::copy(&mut back.0, &mut back.1));
    thread::spawn(move || {
        let mut buffer = [0; 4096];
        while let Ok(bytes @ 1..) = caller.read(&mut buffer) {
            recorded.send(buffer[..bytes].to_vec()).unwrap();
            server.write_all(&buffer[..bytes]).unwrap();
        }
        server.shutdown(Shutdown::Both)
    });
}

/// Replaces the digits of ids, receipts and versions.
fn mask_random_parts(requests: &str) -> String {
    let is_digit = |c: char| c.is_ascii_hexdigit();
    let words = requests.split_inclusive(|c| !is_digit(c) && c != '-');
    let mask = |word: &str| match word.len() {
        ..18 => word.to_owned(),
        _ => word.replace(is_digit, "#"),
    };
    words.map(mask).collect()
}

fn run_load(address: SocketAddr, codec: &dyn Codec, mix: Mix) {
    let load = Load {
        connections: 1,
        pipeline_depth: 1,
        loop_mode: LoopMode::Closed,
        duration: Duration::from_mins(1),
        mix,
        seed: 1,
    };
    load::run(&address, codec, &load)
        .unwrap()
        .ensure_success()
        .unwrap();
}

struct Comparison {
    server: Server,
    library: Library,
}

impl Comparison {
    fn start(library: Library) -> Self {
        let launcher = ServerLauncher::new(Some(variable("TRANDB_SERVER").into())).unwrap();
        let server = launcher.trandb(&["--shards=1"]).unwrap();
        // All later versions have four hexadecimal digits, so that equal requests have equal lengths.
        run_load(
            server.address(),
            &*Protocol::TrandbBare.codec(VALUE_BYTES),
            Mix::fill(0x1000),
        );
        Self { server, library }
    }

    /// Fails unless `generate` sends the same requests as the script does for `call`.
    fn compare(&self, call: &str, generate: &dyn Fn(SocketAddr)) {
        let (program, script) = match self.library {
            Library::Python => (variable("TRANDB_PYTHON"), "python/bench/calls.py"),
            Library::JavaScript => ("node".to_owned(), "javascript/bench/calls.mjs"),
        };
        let real = record(&self.server, &|address| {
            let mut command = Command::new(&program);
            command.arg(format!("{CLIENTS}/{script}"));
            command.args([&address.to_string(), call, &CALLS.to_string()]);
            assert!(command.status().unwrap().success(), "{command:?}");
        });
        let generated = record(&self.server, generate);
        assert!(real.matches(" HTTP/1.1").count() >= CALLS, "{real}");
        for (generated, real) in generated.lines().zip(real.lines()) {
            assert_eq!(generated, real, "{call}: the generator (left) and {script}");
        }
        assert_eq!(generated, real, "{call}");
    }

    fn compare_load(&self, call: &str, codec: &dyn Codec, mix: Mix) {
        self.compare(call, &|address| {
            run_load(address, codec, mix.with_limit(CALLS as u64));
        });
    }

    fn compare_calls_of_one_key(&self, protocol: Protocol) {
        let client = Client::new(self.library).with_token("secret");
        let with_token = ClientCodec::new(client, Values::new(VALUE_BYTES));
        self.compare_load("get", &*protocol.codec(VALUE_BYTES), Mix::gets(1));
        self.compare_load("put", &*protocol.codec(VALUE_BYTES), Mix::puts(1));
        self.compare_load("put with a token", &with_token, Mix::puts(1));
        self.compare_load(
            "add",
            &ClientCodec::for_additions(self.library),
            Mix::puts(1),
        );
    }
}

#[test]
#[ignore = "needs Python: `just bench-requests-test`"]
fn generator_sends_the_requests_of_python() {
    let comparison = Comparison::start(Library::Python);
    comparison.compare_calls_of_one_key(Protocol::Trandb);
    let values = Values::new(VALUE_BYTES);
    comparison.compare_load("page", &PrefixCodec::new(values.clone()), Mix::gets(1));
    let codec = TransactionCodec::as_python(values, &[vec![0, 1]]).unwrap();
    comparison.compare_load("put_many", &codec, Mix::puts(1));
    for (call, method) in [
        ("transfer", Method::ReadThenWrite),
        ("move", Method::OneRequest),
    ] {
        comparison.compare(call, &|address| {
            let (routes, keys) = (
                Routes::any_node(&[address]),
                ["a/0", "a/1"].map(String::from),
            );
            let generator = Generator::open_accounts(routes, Api::Trandb, keys.into(), 1);
            generator
                .unwrap()
                .repeat_transfer(method, CALLS - 1)
                .unwrap();
        });
    }
}

#[test]
#[ignore = "needs Node.js: `just bench-requests-test`"]
fn generator_sends_the_requests_of_javascript() {
    Comparison::start(Library::JavaScript).compare_calls_of_one_key(Protocol::TrandbJavascript);
}
