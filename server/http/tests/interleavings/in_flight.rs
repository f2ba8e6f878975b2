//! Bytes in flight stay within their limit, and are all released.

use std::sync::{Arc, Mutex};

use shuttle::future::{block_on, spawn};
use trandb_http::in_flight::InFlightBytes;

use crate::{explore::explore, harness::random_below};

const LIMIT: u64 = 10;
const TASKS: u64 = 3;

#[test]
fn acquired_bytes_respect_the_limit() {
    explore(|| {
        block_on(async {
            let in_flight = InFlightBytes::new(LIMIT);
            // An independent count of the acquired bytes.
            let let_in = Arc::new(Mutex::new(0));
            let add = |let_in: &Mutex<u64>, bytes: u64| {
                let mut sum = let_in.lock().expect("no panic");
                *sum += bytes;
                assert!(*sum <= LIMIT, "{sum} bytes are let in");
            };
            let task = |_| {
                let (in_flight, let_in) = (Arc::clone(&in_flight), Arc::clone(&let_in));
                spawn(async move {
                    for _ in 0..2 {
                        let mut bytes = random_below(7) as u64;
                        let Some(mut permit) = in_flight.try_acquire(bytes) else {
                            assert!(bytes > 0, "no bytes always fit");
                            continue;
                        };
                        add(&let_in, bytes);
                        let more = random_below(5) as u64;
                        if permit.try_grow(more) {
                            add(&let_in, more);
                            bytes += more;
                        }
                        *let_in.lock().expect("no panic") -= bytes;
                        drop(permit);
                    }
                })
            };
            let tasks: Vec<_> = (0..TASKS).map(task).collect();
            for task in tasks {
                task.await.expect("not aborted");
            }
            assert_eq!(in_flight.used(), 0, "not all is given back");
            assert!(
                in_flight.try_acquire(LIMIT).is_some(),
                "all of it is free again"
            );
        });
    });
}

/// Seven of ten bytes are taken: five more never fit, and three always do, even concurrently.
#[test]
fn rejected_bytes_take_no_room() {
    explore(|| {
        block_on(async {
            let in_flight = InFlightBytes::new(LIMIT);
            let _taken = in_flight.try_acquire(7).expect("all is free");
            let ask = |bytes| {
                let in_flight = Arc::clone(&in_flight);
                spawn(async move { in_flight.try_acquire(bytes).is_some() })
            };
            let (large, small) = (ask(5), ask(3));
            assert!(!large.await.expect("not aborted"), "beyond the limit");
            assert!(small.await.expect("not aborted"), "it fits");
        });
    });
}
