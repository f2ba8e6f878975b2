//! Seeded walks through the world. `PROPTEST_RNG_SEED` selects others.

use trandb_model::generator::{Choices, Feature};

use super::world::{Tally, Walk};

const STEPS: usize = 500;

/// The choices of `count` walks. Each prints its seed.
pub(crate) fn seeded(count: u64) -> impl Iterator<Item = Choices> {
    let first =
        std::env::var("PROPTEST_RNG_SEED").map_or(0, |seed| seed.parse().expect("a number"));
    (0..count).map(move |number| {
        let seed = number ^ u64::rotate_left(first, 32);
        println!("walk {number} of PROPTEST_RNG_SEED={first}");
        Choices::Random(fastrand::Rng::with_seed(seed))
    })
}

/// Walks `count` times, and returns the cases that have occurred.
fn walk(count: u64, features: &[Feature]) -> Tally {
    let mut tally = Tally::new();
    for choices in seeded(count) {
        let mut walk = Walk::new(choices, features);
        (0..STEPS).for_each(|_| walk.step());
        for (case, times) in walk.finish() {
            *tally.entry(case).or_default() += times;
        }
    }
    tally
}

#[test]
fn walks_match_the_model() {
    let tally = walk(500, &Walk::FEATURES);
    assert!(
        tally.len() == 11 && tally.values().all(|times| *times > 15),
        "{tally:?}"
    );
}

#[test]
fn walks_with_claims_match_the_model() {
    let tally = walk(100, &[&Walk::FEATURES[..], &[Feature::Claims]].concat());
    assert!(tally["refusal by a claim"] > 15, "{tally:?}");
}
