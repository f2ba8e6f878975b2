//! Invariants of the clients' histories, one in each file. Those of the nodes alone are in `trandb_simulation`.
//!
//! | invariant | Raft (Ongaro and Ousterhout, 2014) | type or module |
//! |---|---|---|
//! | at most one leader per term | Election Safety, figure 3 | `ElectionSafety` |
//! | one term for each applied index | Log Matching, figure 3 | `LogMatching` |
//! | equal replicas at each index | State Machine Safety, figure 3 | `StateMachineSafety` |
//! | acknowledged writes are kept | Leader Completeness, figure 3 | `durability` |
//! | reads and writes are linearizable | section 8 | `linearizability` |
//! | refused writes never appear | | `no_refused_writes` |
//! | replicas hold no unwritten values | | `no_invented_values` |
//! | locks and outcomes last as long as promised | | `real_time` |
//! | a node that is well can write to every shard | | `honest_status` |
//! | replicas agree without faults | | `find_divergence` |

pub(crate) mod durability;
mod honest_status;
mod linearizability;
pub(crate) mod no_invented_values;
pub(crate) mod no_refused_writes;
pub(crate) mod real_time;

pub(crate) use honest_status::HonestStatus;
pub(crate) use linearizability::History;
