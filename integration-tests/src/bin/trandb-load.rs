//! Sends the calls of a [load](trandb_model::generator::Load) to some servers, for the memory suite.
//!
//! It prints the load, and at its end the number of responses of each kind, as JSON. The suite judges them.

use std::{
    collections::BTreeMap,
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    sync::Mutex,
    thread,
    time::{Duration, Instant},
};

use bytes::Bytes;
use clap::Parser;
use fastrand::Rng;
use http::{Request, Response};
use trandb_model::{
    api::{Call, Reply, WatchRequest, WatchStart, Write},
    generator::{Choices, Generator, Load, Move, Program},
};

/// A server that takes longer for a response hangs.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The pause of a client after a refusal.
const BACKOFF: Duration = Duration::from_millis(50);

/// Larger responses are not decoded: the generators of 300 clients would keep their values.
const DECODED_BYTES_MAX: usize = 64 * 1024;

/// The most watches of all clients. They are never read.
const WATCHES_MAX: usize = 300;

#[derive(Parser)]
struct Arguments {
    #[arg(long)]
    seed: u64,
    #[arg(long)]
    seconds: f64,
    /// The stored keys, as the JSON of a `Load`
    #[arg(long, value_parser = |text: &str| serde_json::from_str::<Load>(text))]
    stored: Load,
    #[arg(required = true)]
    endpoints: Vec<SocketAddr>,
}

/// The state that all clients share.
struct Run {
    program: Program,
    end: Instant,
    responses: Mutex<BTreeMap<String, u64>>,
    watches: Mutex<Vec<TcpStream>>,
}

fn main() {
    let arguments = Arguments::parse();
    let mut rng = Rng::with_seed(arguments.seed);
    let run = &Run {
        program: Program::draw_load(&mut Choices::Random(rng.fork()), arguments.stored),
        end: Instant::now() + Duration::from_secs_f64(arguments.seconds),
        responses: Mutex::default(),
        watches: Mutex::default(),
    };
    let program = &run.program;
    println!(
        "{} clients, {:?}, {:?}",
        program.clients, program.load, program.style
    );
    thread::scope(|scope| {
        for endpoint in arguments.endpoints.iter().cycle().take(run.program.clients) {
            let rng = rng.fork();
            scope.spawn(move || run.be_client(*endpoint, rng));
        }
    });
    println!("{}", serde_json::json!(run.responses));
}

impl Run {
    /// Runs one program after another, without their pauses.
    #[expect(clippy::disallowed_methods, reason = "each client has a thread")]
    fn be_client(&self, endpoint: SocketAddr, mut rng: Rng) {
        let mut connection = None;
        while Instant::now() < self.end {
            let mut generator = Generator::new(self.program.clone(), Choices::Random(rng.fork()));
            while let Some(next) = generator.next_move().filter(|_| Instant::now() < self.end) {
                let request = match next {
                    Move::Send(request) | Move::SendLate(request, _) => request,
                    Move::Watch(watch) => {
                        self.begin_watch(endpoint, &watch);
                        continue;
                    }
                    Move::Pause(_) | Move::AwaitRound => continue,
                };
                let response = exchange(endpoint, &mut connection, &request.to_http());
                let kind = match &response {
                    Ok(response) if response.body().len() > DECODED_BYTES_MAX => "ok".to_owned(),
                    Ok(response) => {
                        let reply = request.call.decode(response);
                        generator.observe(&request, &reply);
                        kind_of(&request.call, response, &reply)
                    }
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => "silence".to_owned(),
                    Err(_) => "closed".to_owned(),
                };
                *self
                    .responses
                    .lock()
                    .expect("no client panics")
                    .entry(kind)
                    .or_default() += 1;
                if !response.is_ok_and(|response| response.status().as_u16() < 500) {
                    connection = None;
                    thread::sleep(BACKOFF);
                }
            }
        }
    }

    fn begin_watch(&self, endpoint: SocketAddr, watch: &WatchRequest) {
        let (is_full, is_initial) = (watch.is_full, watch.start == WatchStart::Initial);
        let target = format!("/watch?prefix=w%2F&full={is_full}&initial={is_initial}");
        let request = Request::get(target).body(Bytes::new()).expect("legal");
        if self.watches.lock().expect("no client panics").len() < WATCHES_MAX
            && let Ok(mut socket) = connect(endpoint)
            && send(&mut socket, &request).is_ok()
        {
            self.watches.lock().expect("no client panics").push(socket);
        }
    }
}

/// Names a response by its status and its code. Mistakes of the client count as `ok`: the generator intends some.
fn kind_of(call: &Call, response: &Response<Bytes>, reply: &Reply) -> String {
    let only_deletes = |writes: &[Write]| {
        let deletes = |write: &Write| matches!(write, Write::Delete(_) | Write::DeleteRange(_));
        !writes.is_empty() && writes.iter().all(deletes)
    };
    let is_deletion = matches!(call, Call::DeleteMany(_))
        || call
            .transaction()
            .is_some_and(|it| only_deletes(&it.writes));
    let says_deletes_work = String::from_utf8_lossy(response.body()).contains("deletes still work");
    match (response.status().as_u16(), reply.code()) {
        // The response to a `HEAD` has no code, and neither has a failed check of the health.
        (..500, _) | (503, None | Some("")) => "ok".to_owned(),
        _ if is_deletion && says_deletes_work => "deletion told that deletes work".to_owned(),
        (status, code) => format!("{status} {}", code.unwrap_or("without a code")),
    }
}

fn connect(endpoint: SocketAddr) -> io::Result<TcpStream> {
    let socket = TcpStream::connect_timeout(&endpoint, Duration::from_secs(2))?;
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.set_write_timeout(Some(TIMEOUT))?;
    Ok(socket)
}

fn send(socket: &mut TcpStream, request: &Request<Bytes>) -> io::Result<()> {
    let (method, target, body) = (request.method(), request.uri(), request.body());
    let mut head = Vec::new();
    write!(
        head,
        "{method} {target} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n",
        body.len()
    )?;
    for (name, value) in request.headers() {
        head.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
    }
    head.extend(b"\r\n");
    socket.write_all(&head)?;
    socket.write_all(body)
}

/// Sends a request on the open connection or on a new one, and reads its response.
fn exchange(
    endpoint: SocketAddr,
    connection: &mut Option<BufReader<TcpStream>>,
    request: &Request<Bytes>,
) -> io::Result<Response<Bytes>> {
    let mut socket = match connection.take() {
        Some(socket) => socket,
        None => BufReader::new(connect(endpoint)?),
    };
    send(socket.get_mut(), request)?;
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        if socket.read_until(b'\n', &mut head)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let mut headers = [httparse::EMPTY_HEADER; 32];
    let mut parsed = httparse::Response::new(&mut headers);
    parsed.parse(&head).map_err(io::Error::other)?;
    let (mut response, mut length, mut stays_open) = (Response::builder(), 0, true);
    for header in parsed.headers {
        response = response.header(header.name, header.value);
        match header.name {
            "content-length" if request.method() != "HEAD" => {
                length = String::from_utf8_lossy(header.value)
                    .parse()
                    .map_err(io::Error::other)?;
            }
            "connection" | "transfer-encoding" => stays_open = false,
            _ => {}
        }
    }
    let mut body = vec![0; length];
    socket.read_exact(&mut body)?;
    *connection = stays_open.then_some(socket);
    let response = response
        .status(parsed.code.unwrap_or_default())
        .body(body.into());
    response.map_err(io::Error::other)
}
