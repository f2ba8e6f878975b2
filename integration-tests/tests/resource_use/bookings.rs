//! No step allocates more than was booked for it, beyond a small constant.
//!
//! The steps are the calls of random loads, their inflated forms, their log entries at a follower, and the server's own
//! work. A kill needs a full server and bad luck. Its cause needs neither.

use std::time::Duration;

use bytes::Bytes;
use fastrand::Rng;
use trandb_integration_tests::seed::Seeds;
use trandb_model::{
    api::{Call, Reply, Request, Session, Transaction, Ttl, WatchStart, Write},
    generator::{Choices, Feature, Generator, Load, Move, Program},
};

use crate::{counted_server::CountedServer, inflation::inflate};

/// The number of stored keys, and the sizes of each key and value. Each shape reaches other limits.
const SHAPES: [(usize, usize, usize); 7] = [
    (100_000, 20, 1),
    (30_000, 100, 100),
    (12_000, 1_024, 1),
    (3_000, 52, 4_000),
    (3_000, 40, 30),
    (300, 20, 60_000),
    (6, 20, 4 << 20),
];

const LOADS_PER_SEED: usize = 6;
const CALLS_PER_LOAD: usize = 4;

fn draw_shape(rng: &mut Rng) -> Load {
    let (keys, key_bytes, value_bytes) = SHAPES[rng.usize(..SHAPES.len())];
    Load {
        prefix: "w/".to_owned(),
        keys,
        key_bytes,
        value_bytes,
        width: 1,
        chore: None,
    }
}

fn watch(is_full: bool, is_initial: bool) -> http::Request<Bytes> {
    let target = format!("/watch?prefix=w%2F&full={is_full}&initial={is_initial}");
    let request = http::Request::get(target).body(Bytes::new());
    request.expect("legal")
}

/// Makes the first calls of a load. Some of them also come in an inflated form.
fn run_load(server: &mut CountedServer, stored: &Load, rng: &mut Rng) {
    let mut program = Program::draw_load(&mut Choices::Random(rng.fork()), stored.clone());
    program.features.insert(Feature::Backups);
    let mut generator = Generator::new(program, Choices::Random(rng.fork()));
    let mut calls = 0;
    while let Some(next) = generator.next_move().filter(|_| calls < CALLS_PER_LOAD) {
        let request = match next {
            Move::Send(request) | Move::SendLate(request, _) => request,
            Move::Watch(it) => {
                server.call(&watch(it.is_full, it.start == WatchStart::Initial), rng);
                continue;
            }
            Move::Pause(_) | Move::AwaitRound => continue,
        };
        calls += 1;
        let message = request.to_http();
        if let Some(response) = server.call(&message, rng) {
            generator.observe(&request, &request.call.decode(&response));
        }
        if let Some(inflated) = inflate(&message, rng) {
            server.call(&inflated, rng);
        }
    }
}

#[test]
fn calls_and_their_entries_take_only_what_they_have_booked() {
    let mut excesses = Vec::new();
    for seed in Seeds::from_env(24).iter() {
        let mut rng = seed.rng("bookings");
        let stored = draw_shape(&mut rng);
        let mut server = CountedServer::new(&mut rng);
        server.stock(&stored, None);
        if rng.bool() {
            server.follow(&watch(rng.u8(..4) == 0, false));
        }
        for _ in 0..LOADS_PER_SEED {
            run_load(&mut server, &stored, &mut rng);
        }
        let found = server.into_excesses().into_iter();
        excesses.extend(found.map(|excess| format!("seed {seed}: {excess}")));
    }
    assert!(excesses.is_empty(), "{}", excesses.join("\n"));
}

/// A backup needs the old deadlines, but no copies of the values.
#[test]
fn renewals_during_a_backup_take_only_what_they_have_booked() {
    let rng = &mut Rng::with_seed(1);
    let stored = Load {
        keys: 1_000,
        value_bytes: 16_000,
        ..draw_shape(rng)
    };
    let mut server = CountedServer::new(rng);
    server.stock(&stored, None);
    let backup = server.stall_backup();
    let (seconds, is_held) = (60, false);
    let renew = |number| Write::SetTtl(stored.key(number), Some(Ttl { seconds, is_held }));
    let call = Call::Commit(Transaction {
        writes: (0..stored.keys).map(renew).collect(),
        ..Transaction::default()
    });
    let response = server.call(&Request { call, token: None }.to_http(), rng);
    assert_eq!(response.map(|it| it.status().as_u16()), Some(200));
    server.end(backup);
    assert_eq!(server.into_excesses(), [""; 0]);
}

/// Attaches the keys of `load` to one session of a minute, as far as it has room.
fn stock_session(server: &mut CountedServer, load: &Load) {
    let mut send = |call: Call| {
        let request = Request { call, token: None };
        request.call.decode(&server.send(&request.to_http()))
    };
    let Reply::Session(id, _) = send(Call::OpenSession(60, None)) else {
        panic!("no session");
    };
    let session = Session { id, owner: None };
    let put = |number| Write::Put(load.key(number), Bytes::new(), None, Some(session.clone()));
    for first in (0..load.keys).step_by(500) {
        let writes = (first..load.keys.min(first + 500)).map(put).collect();
        let commit = Call::Commit(Transaction {
            writes,
            ..Transaction::default()
        });
        if send(commit).code().is_some() {
            return;
        }
    }
}

#[test]
fn own_work_goes_in_steps() {
    let mut excesses = Vec::new();
    for seed in Seeds::from_env(8).iter() {
        let mut rng = seed.rng("own work");
        let stored = draw_shape(&mut rng);
        let mut server = CountedServer::new(&mut rng);
        if rng.u8(..3) == 0 {
            let (seconds, is_held) = (60, false);
            server.stock(&stored, Some(Ttl { seconds, is_held }));
        } else {
            stock_session(&mut server, &stored);
        }
        if rng.bool() {
            server.follow(&watch(false, false));
        }
        server.pass(Duration::from_secs(70));
        let count = http::Request::get("/count").body(Bytes::new());
        let left = server.send(&count.expect("legal")).into_body();
        assert_eq!(left, r#"{"count":0}"#, "seed {seed}");
        let found = server.into_excesses().into_iter();
        excesses.extend(found.map(|excess| format!("seed {seed}, {stored:?}: {excess}")));
    }
    assert!(excesses.is_empty(), "{}", excesses.join("\n"));
}
