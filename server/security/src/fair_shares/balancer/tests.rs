//! The balancer's decisions, mostly on a model of a server.

use super::*;

/// A client that would do `.1` work per second over `.0` connections.
type Client = (f64, f64);

const FLOOD: Client = (256.0, f64::INFINITY);
const BUSY: Client = (32.0, f64::INFINITY);
const LIGHT: Client = (4.0, 10.0);
const ABSENT: Client = (1.0, 0.0);

fn alone(usage: Usage) -> TotalUsage {
    TotalUsage::new(usage, [])
}

/// Runs a server with a capacity of 1,000 that is fair to connections. Returns the mean rates after a warm-up.
fn run<const N: usize>(
    balancer: &mut Balancer,
    clients: [Client; N],
    saturated_at: f64,
) -> [f64; N] {
    let mut means = [0.0; N];
    for round in 0..130 {
        let paces: Vec<_> = balancer
            .paces()
            .map(|pace| pace.unwrap_or(f64::INFINITY))
            .collect();
        let rates_at = |level: f64| -> [f64; N] {
            std::array::from_fn(|at| (clients[at].0 * level).min(clients[at].1).min(paces[at]))
        };
        let levels = (0..500).map(|step| rates_at(1.01_f64.powi(step)));
        let rates = levels
            .take_while(|rates| rates.iter().sum::<f64>() <= 1_000.0)
            .last()
            .unwrap();
        let usages = rates.into_iter().map(|rate| Usage {
            rate,
            ..Usage::default()
        });
        balancer.decide(
            usages.map(alone),
            if rates.iter().sum::<f64>() > saturated_at {
                CpuLoad::Saturated
            } else {
                CpuLoad::Busy
            },
        );
        for (mean, rate) in means.iter_mut().zip(rates).filter(|_| round >= 30) {
            *mean += rate / 100.0;
        }
    }
    means
}

fn rates<const N: usize>(clients: [Client; N]) -> [f64; N] {
    run(&mut Balancer::new(N), clients, 850.0)
}

#[test]
fn busy_tokens_share_a_saturated_server() {
    let [flood, busy] = rates([FLOOD, BUSY]);
    assert!(busy > 500.0 && flood > 350.0, "{flood}, {busy}");
    let three = rates([FLOOD, (128.0, f64::INFINITY), BUSY]);
    assert!(three.iter().all(|rate| *rate > 200.0), "{three:?}");
}

#[test]
fn flood_is_slowed_whatever_its_token_did_before() {
    for earlier in [ABSENT, LIGHT, (1.0, 100.0), (8.0, 300.0)] {
        for connections in [8.0, 32.0, 128.0, 190.0] {
            let (mut balancer, victim) = (Balancer::new(2), (connections, f64::INFINITY));
            run(&mut balancer, [victim, earlier], 850.0);
            let [kept, _] = run(&mut balancer, [victim, FLOOD], 850.0);
            assert!(kept > 500.0, "{kept} for {victim:?} after {earlier:?}");
        }
    }
}

/// Reports each pair of rates for some intervals, whatever the paces. Returns the number of intervals of each pair
/// after which the first share was slowed.
fn slowed_intervals<const N: usize>(has_backlog: bool, steps: [(u32, [f64; 2]); N]) -> [usize; N] {
    let mut balancer = Balancer::new(2);
    steps.map(|(intervals, rates)| {
        let usages = rates.map(|rate| {
            alone(Usage {
                rate,
                unfinished: 0,
                has_backlog,
                is_slowed: false,
            })
        });
        let is_slowed = |_: &u32| {
            balancer.decide(usages.into_iter(), CpuLoad::Saturated);
            balancer.paces().next().flatten().is_some()
        };
        (0..intervals).filter(is_slowed).count()
    })
}

#[test]
fn victim_is_not_slowed_when_a_flood_begins() {
    let steps = [(10, [1_000.0, 0.0]), (10, [300.0, 500.0])];
    assert_eq!(slowed_intervals(false, steps), [0, 0]);
}

#[test]
fn overtaken_share_is_retested_seldom_and_never_with_a_backlog() {
    let (ahead, behind) = ([900.0, 100.0], [490.0, 510.0]);
    let steps = [
        (5, ahead),
        (25, behind),
        (5, ahead),
        (25, behind),
        (30, ahead),
        (25, behind),
    ];
    let is_released = |has_backlog| {
        let slowed = slowed_intervals(has_backlog, steps);
        [1, 3, 5].map(|step| slowed[step] < 25)
    };
    assert_eq!(is_released(false), [true, false, true]);
    assert_eq!(is_released(true), [false; 3]);
}

#[test]
fn third_token_takes_little_from_the_victim_of_a_flood() {
    for (third, least) in [((1.0, 1.0), 550.0), ((8.0, 50.0), 520.0)] {
        let [flood, busy, _] = rates([FLOOD, BUSY, third]);
        assert!(
            busy > least && busy > flood,
            "{flood}, {busy} beside {third:?}"
        );
    }
}

#[test]
fn flood_gets_what_a_light_token_leaves() {
    // A token with a single connection is starved unless the flood stays slowed.
    for (client, least) in [(LIGHT, 900.0), ((32.0, 50.0), 880.0), ((1.0, 50.0), 650.0)] {
        let [flood, light] = rates([FLOOD, client]);
        assert!(flood > least && light > 0.99 * client.1, "{flood}, {light}");
    }
}

#[test]
fn slowing_needs_saturation_and_an_uneven_rival() {
    for clients in [
        [FLOOD, ABSENT],
        [(256.0, 700.0), LIGHT],
        [(256.0, 300.0), (32.0, 300.0)],
    ] {
        let mut balancer = Balancer::new(2);
        run(&mut balancer, [FLOOD, BUSY], 850.0);
        assert_eq!(
            balancer
                .paces()
                .map(|pace| pace.is_some())
                .collect::<Vec<_>>(),
            [true, false]
        );
        run(&mut balancer, clients, 850.0);
        assert!(balancer.paces().all(|pace| pace.is_none()), "{clients:?}");
    }
}

#[test]
fn large_bodies_are_slowed_while_others_wait_at_a_busy_server() {
    let pace = |unfinished: [u64; 2], load| {
        let mut balancer = Balancer::new(2);
        for _ in 0..15 {
            let usage = |(rate, unfinished)| Usage {
                rate,
                unfinished,
                ..Usage::default()
            };
            balancer.decide(
                [1_000.0, 1.0]
                    .into_iter()
                    .zip(unfinished)
                    .map(usage)
                    .map(alone),
                load,
            );
        }
        balancer.paces().next().flatten()
    };
    assert!(pace([4 << 20, 1], CpuLoad::Busy).is_some_and(|pace| pace < 100.0));
    assert_eq!(pace([4 << 20, 1], CpuLoad::Idle), None);
    assert_eq!(pace([4 << 20, 0], CpuLoad::Busy), None);
    assert_eq!(pace([1, 4 << 20], CpuLoad::Busy), None);
}

#[test]
fn pace_recovers_together_with_the_blocked_token() {
    let mut balancer = Balancer::new(2);
    let blocked = [(1_000.0, 4 << 20), (1.0, 1)];
    let recovered = [(10.0, 0), (1_000.0, 1)];
    for usages in [[blocked; 15], [recovered; 15]].concat() {
        let totals = usages.map(|(rate, unfinished)| {
            alone(Usage {
                rate,
                unfinished,
                has_backlog: true,
                is_slowed: false,
            })
        });
        balancer.decide(totals.into_iter(), CpuLoad::Busy);
    }
    let pace = balancer.paces().next().flatten();
    assert!(pace > Some(500.0), "{pace:?}");
}

#[test]
fn pace_grows_by_a_factor_without_saturation() {
    let mut balancer = Balancer::new(2);
    let mut decide = |load| {
        let usage = |rate| {
            alone(Usage {
                rate,
                ..Usage::default()
            })
        };
        balancer.decide([1_000.0, 100.0].map(usage).into_iter(), load);
        balancer.paces().next().flatten()
    };
    assert_eq!([CpuLoad::Saturated; 3].map(&mut decide)[2], Some(750.0));
    assert_eq!(decide(CpuLoad::Busy), Some(780.0));
}

#[test]
fn saturation_by_another_cause_costs_little() {
    let [flood, _] = run(&mut Balancer::new(2), [FLOOD, LIGHT], 0.0);
    assert!(flood > 900.0, "{flood}");
}

#[test]
fn content_token_is_ignored_until_its_rate_changes() {
    for (later_rate, is_slowed_again) in [(20.0, true), (40.0, false), (60.0, false), (150.0, true)]
    {
        let steps = [(40, [900.0, 50.0]), (20, [900.0, later_rate])];
        let [trial, later] = slowed_intervals(false, steps);
        assert_eq!((trial, later > 0), (20, is_slowed_again), "{later_rate}");
    }
}

#[test]
fn token_that_stays_negligible_gets_one_trial() {
    let steps = [(3, [900.0, 1.0]), (60, [900.0, 5.0])];
    assert_eq!(slowed_intervals(false, steps), [1, 19]);
}
