//! The promises of fair shares, on random loads of two to five tokens on one to three nodes.

use fastrand::Rng;

use super::{
    super::balancer::max_min_level,
    simulation::{BATCH, Bottleneck, Load, UPLOAD, simulate},
};

fn for_each_seed(check: impl Fn(&mut Rng) -> Result<(), String>) {
    let seeds = std::env::var("TRANDB_SEEDS").map_or(12, |count| count.parse().unwrap());
    let failures: Vec<_> = (0..seeds)
        .filter_map(|seed| {
            Some(format!(
                "seed {seed}: {}",
                check(&mut Rng::with_seed(seed)).err()?
            ))
        })
        .collect();
    assert!(
        failures.is_empty(),
        "{} failures:\n{}",
        failures.len(),
        failures.join("\n")
    );
}

/// Draws the connections of a token, to some of the first `nodes`.
fn draw_load(rng: &mut Rng, nodes: usize, size: u64, demand: f64) -> Load {
    let count = match size {
        UPLOAD => 2 << rng.u32(0..4),
        _ if demand < 0.1 => 1 << rng.u32(0..3),
        _ => 1 << rng.u32(0..9),
    };
    let (first, used) = (rng.usize(..nodes), rng.usize(1..=nodes));
    let mut connections = [0; 3];
    (0..count).for_each(|_| connections[(first + rng.usize(..used)) % nodes] += 1);
    Load {
        connections,
        size,
        demand,
        overestimate: 1,
        pause_millis: 0,
    }
}

/// Each token must get at least half of its max-min share.
fn check_shares(bottleneck: Bottleneck, phases: &[Vec<Load>]) -> Result<(), String> {
    for (phase, (loads, got)) in phases.iter().zip(simulate(bottleneck, phases)).enumerate() {
        let level = max_min_level(1.0, loads.iter().map(|it| it.demand).collect());
        if loads
            .iter()
            .zip(&got)
            .any(|(load, got)| *got < 0.5 * load.demand.min(level))
        {
            return Err(format!(
                "{bottleneck:?}, phase {phase}: {got:.3?} for {loads:.3?}"
            ));
        }
    }
    Ok(())
}

#[test]
fn max_min_level_divides_what_the_small_demands_leave() {
    for (demands, level) in [
        (vec![9.0, 2.0, 20.0], 5.0),
        (vec![1.0, 2.0], 11.0),
        (vec![7.0; 4], 3.0),
    ] {
        assert!((max_min_level(12.0, demands) - level).abs() < 1e-9);
    }
}

#[test]
fn every_token_gets_half_of_its_max_min_share() {
    for_each_seed(|rng| {
        let (nodes, tokens) = (rng.usize(1..=3), rng.usize(2..=5));
        let mut draw = |_| {
            let (size, some) = (BATCH * rng.u64(1..=2), 0.02 + rng.f64() / 2.0);
            let demand = rng.choice([0.005, some, f64::INFINITY]).unwrap();
            draw_load(rng, nodes, size, demand)
        };
        let phases = [(); 3].map(|()| (0..tokens).map(&mut draw).collect());
        check_shares(Bottleneck::Cpu, &phases)
    });
}

#[test]
fn writer_and_uploads_get_half_of_their_shares_of_a_disk() {
    for_each_seed(|rng| {
        let nodes = rng.usize(1..=3);
        let phases = [(); 2].map(|()| {
            let mut writer = draw_load(rng, nodes, BATCH, 0.0);
            writer.demand = rng.choice([0.05, 0.3, f64::INFINITY]).unwrap();
            vec![draw_load(rng, nodes, UPLOAD, f64::INFINITY), writer]
        });
        check_shares(Bottleneck::Disk, &phases)
    });
}

#[test]
fn token_that_wants_little_costs_the_others_at_most_a_fifth() {
    for_each_seed(|rng| {
        let kinds = [
            (Bottleneck::Cpu, BATCH),
            (Bottleneck::SharedCpu, BATCH),
            (Bottleneck::Cpu, UPLOAD),
            (Bottleneck::Disk, UPLOAD),
        ];
        let (bottleneck, size) = rng.choice(kinds).unwrap();
        let (nodes, busy) = (rng.usize(1..=3), rng.usize(1..=4));
        let phases = [(); 2].map(|()| {
            let little = 0.001 + rng.f64() * 0.019;
            let mut loads = vec![draw_load(rng, nodes, BATCH, little)];
            // Writes on a timer. Some of them always wait, although the token gets all that it wants.
            if rng.bool() {
                (loads[0].size, loads[0].connections) = (1, [256, 0, 0]);
            } else if size == BATCH {
                // Each silence ends a round.
                (loads[0].demand, loads[0].pause_millis) = (little / 4.0, 2_200);
            }
            loads.extend((0..busy).map(|_| draw_load(rng, nodes, size, f64::INFINITY)));
            loads
        });
        for (loads, got) in phases.iter().zip(simulate(bottleneck, &phases)) {
            if got[1..].iter().sum::<f64>() < 0.8 {
                return Err(format!("{bottleneck:?}: {got:.3?} for {loads:.3?}"));
            }
        }
        Ok(())
    });
}

/// This must also hold if the server refuses a part of the flood, overestimates its work, or cannot see the victim wait.
#[test]
fn victim_of_a_flood_keeps_two_fifths() {
    for_each_seed(|rng| {
        let kinds = [
            (Bottleneck::Cpu, BATCH, 256),
            (Bottleneck::SharedCpu, BATCH, 256),
            (Bottleneck::UnseenQueue, BATCH, 256),
            (Bottleneck::UnseenQueue, UPLOAD, 32),
            (Bottleneck::Disk, UPLOAD, 32),
        ];
        let (bottleneck, size, connections) = rng.choice(kinds).unwrap();
        let mut victim = draw_load(rng, 3, BATCH, 0.0);
        victim.demand = f64::INFINITY;
        let flood = Load {
            connections: [0, connections, 0],
            size,
            demand: f64::INFINITY,
            overestimate: 1 << rng.u32(0..3),
            pause_millis: 0,
        };
        let mut phases = [(); 2].map(|()| vec![victim.clone(), flood.clone()]);
        // Either token may come first. Or the flood begins with requests whose work is estimated far higher.
        match rng.usize(..3) {
            2 if size == BATCH => phases[0][1].overestimate *= 16,
            token => phases[0][token % 2].connections = [0; 3],
        }
        match simulate(bottleneck, &phases)[1][..] {
            [victim, flood] if victim >= 0.4 && flood >= 0.25 => Ok(()),
            ref got => Err(format!("{bottleneck:?}: {got:.3?} for {phases:.3?}")),
        }
    });
}

#[test]
fn victim_keeps_its_share_across_short_pauses() {
    let victim = Load {
        connections: [2, 0, 0],
        size: BATCH,
        demand: f64::INFINITY,
        overestimate: 1,
        pause_millis: 0,
    };
    for (connections, size, overestimate) in [(256, BATCH, 1), (32, UPLOAD, 4)] {
        let flood = Load {
            connections: [connections, 0, 0],
            size,
            overestimate,
            ..victim
        };
        let phases = [0, 1_000].map(|pause_millis| {
            vec![
                Load {
                    pause_millis,
                    ..victim
                },
                flood.clone(),
            ]
        });
        let got = simulate(Bottleneck::UnseenQueue, &phases);
        assert!(got[1][0] >= 0.4 / 2.0, "{got:.3?} beside {connections}");
    }
}
