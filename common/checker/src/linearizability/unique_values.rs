//! Decides registers whose writes all have different values, in `O(n log n)` without a search.
//!
//! A write and the reads of its value form a *cluster*. In every legal order they are adjacent,
//! with the write first. The *zone* of a cluster lies between its first return and its last call.
//! If the first return comes first, the register held the value during the whole zone, and no other
//! cluster fits inside. Otherwise the cluster can be placed at any single moment of its zone
//! (Gibbons and Korach 1997, "Testing shared memories", theorem 4.5).
//!
//! An unknown write happened if its value was read. Otherwise its zone has no end, so its cluster
//! always fits and does not affect the result.
//!
//! Tests: `checker-tests/tests/it/linearizability/unique_values.rs`.

use std::collections::hash_map::Entry;

use super::model::Decision;
use crate::history::Interval;

/// The effect of an operation on the register.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access<V> {
    /// Wrote this value.
    Write(V),
    /// Read this value.
    Read(V),
    /// Read a value that is unknown.
    Unknown,
}

/// An operation, reduced to what this algorithm needs.
#[derive(Debug, Clone, Copy)]
pub(super) struct RegisterOperation<V> {
    pub(super) interval: Interval,
    pub(super) unknown: bool,
    pub(super) access: Access<V>,
}

/// Decides a register. Returns `None` if values are not unique, including the initial one.
pub(super) fn decide<V: Copy + Eq + std::hash::Hash>(
    initial: V,
    items: &[RegisterOperation<V>],
) -> Option<Decision> {
    let clusters = match clusters(initial, items)? {
        Ok(clusters) => clusters,
        Err(core) => return Some(Decision::Illegal(core)),
    };
    let (mut forward, backward): (Vec<_>, Vec<_>) = clusters
        .into_iter()
        .partition(|cluster| cluster.first_return.0 < cluster.last_call.0);
    forward.sort_unstable_by_key(|cluster| cluster.first_return.0);
    let overlapping = forward
        .windows(2)
        .find(|pair| pair[1].first_return.0 < pair[0].last_call.0);
    if let Some([one, other]) = overlapping {
        return Some(Decision::Illegal(conflicting_operations(one, other)));
    }
    for inner in &backward {
        let after = forward.partition_point(|outer| outer.first_return.0 < inner.last_call.0);
        if let Some(outer) = after.checked_sub(1).map(|before| &forward[before])
            && inner.first_return.0 < outer.last_call.0
        {
            return Some(Decision::Illegal(conflicting_operations(outer, inner)));
        }
    }
    Some(Decision::Legal)
}

/// A tick and the operation that it belongs to, or `None` for the initial write. Ticks are shifted
/// by one to make room for the initial write.
type Tick = (u64, Option<usize>);

/// A write and the reads of its value.
#[derive(Debug, Clone, Copy)]
struct Cluster {
    write: Option<usize>,
    write_call: u64,
    first_return: Tick,
    last_call: Tick,
}

/// Builds all clusters, or returns operations that no legal history contains. Returns `None` if
/// values are not unique.
fn clusters<V: Copy + Eq + std::hash::Hash>(
    initial: V,
    items: &[RegisterOperation<V>],
) -> Option<Result<Vec<Cluster>, Vec<usize>>> {
    let mut clusters =
        std::collections::HashMap::with_hasher(foldhash::fast::FixedState::default());
    clusters.insert(
        initial,
        Cluster {
            write: None,
            write_call: 0,
            first_return: (0, None),
            last_call: (0, None),
        },
    );
    for (place, item) in items.iter().enumerate() {
        let Access::Write(value) = item.access else {
            continue;
        };
        let Entry::Vacant(entry) = clusters.entry(value) else {
            return None;
        };
        entry.insert(Cluster {
            write: Some(place),
            write_call: item.interval.call + 1,
            first_return: (item.interval.ret.saturating_add(1), Some(place)),
            last_call: (item.interval.call + 1, Some(place)),
        });
    }
    for (place, item) in items.iter().enumerate() {
        let (Access::Read(value), false) = (item.access, item.unknown) else {
            continue;
        };
        let Some(cluster) = clusters.get_mut(&value) else {
            return Some(Err(vec![place]));
        };
        let (call, ret) = (item.interval.call + 1, item.interval.ret.saturating_add(1));
        if ret < cluster.write_call {
            return Some(Err([Some(place), cluster.write]
                .into_iter()
                .flatten()
                .collect()));
        }
        cluster.first_return = cluster.first_return.min((ret, Some(place)));
        cluster.last_call = cluster.last_call.max((call, Some(place)));
    }
    let mut clusters: Vec<_> = clusters.into_values().collect();
    // Sorting makes the evidence independent of the hash map's order.
    clusters.sort_unstable_by_key(|cluster| cluster.last_call.0);
    Some(Ok(clusters))
}

/// Returns the operations that prevent two clusters from being ordered. The one called last is the
/// offending one.
fn conflicting_operations(one: &Cluster, other: &Cluster) -> Vec<usize> {
    let clusters = [one, other];
    let mut core: Vec<_> = clusters
        .iter()
        .flat_map(|cluster| [cluster.first_return, cluster.last_call])
        .chain(
            clusters
                .iter()
                .map(|cluster| (cluster.write_call, cluster.write)),
        )
        .filter_map(|(_, place)| place)
        .collect();
    core.sort_unstable();
    core.dedup();
    let last = clusters
        .iter()
        .map(|cluster| cluster.last_call)
        .max()
        .and_then(|(_, place)| place);
    core.sort_by_key(|place| Some(*place) != last);
    core
}
