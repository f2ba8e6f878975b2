//! Limits of a cluster: sizes of queues, messages and logs, and timeouts.
//!
//! They cannot be configured, but a small memory ceiling lowers the sizes of queues and logs. Operators choose what
//! [`Config`](crate::node::Config) and [`Settings`](crate::group::Settings) contain. The limits
//! promised to clients are in [`trandb_common::limits`], and those that simulations lower in [`trandb_engine::Limits`].

use std::time::Duration;

use trandb_common::limits::{
    PEER_BODY_BYTES_MAX, TRANSACTION_BYTES_MAX, TRANSACTION_OPERATIONS_MAX,
};
use trandb_database::ceiling::{Ceiling, Share};

// Cluster.

/// Maximum number of shards.
pub const SHARDS_MAX: u16 = trandb_engine::Layout::COUNT_MAX;

/// The memory of an empty replica, in bytes: the queues and tasks of its group. Without peers they take about 90 KiB.
pub const REPLICA_BYTES: u64 = 128 * 1024;

/// Maximum number of members.
pub const MEMBERS_MAX: usize = 64;

/// Number of removed members that the cluster map remembers, so that delayed requests cannot bring
/// them back.
pub const REMOVED_MEMBERS_MAX: usize = 64;

/// Number of predecessors that the cluster map remembers for each member. They may still be members
/// of groups.
pub const PREDECESSORS_MAX: usize = 64;

/// Maximum length of a node's name, address or zone, in bytes.
pub const NODE_TEXT_BYTES_MAX: usize = 256;

// Connections between nodes.

/// Maximum number of unanswered calls to one node, and of requests in progress for one connection.
pub const CALLS_MAX: usize = 4096;

/// Maximum size of the requests queued for one node, and of the bodies held for one connection, in
/// bytes: a share of the `ceiling`, and the largest body.
pub fn queue_bytes_max(ceiling: &Ceiling) -> usize {
    usize::try_from(ceiling.share(Share::PEER_QUEUE)).unwrap_or_default() + PEER_BODY_BYTES_MAX
}

/// Maximum length of a frame without its length field, in bytes. A heartbeat may have to wait for
/// one frame.
pub const FRAME_BYTES_MAX: usize = 64 * 1024;

/// Maximum number of nodes that this one calls at the same time, unreachable ones included.
pub const PEERS_MAX: usize = 1024;

/// Maximum number of incoming connections.
pub const INCOMING_CONNECTIONS_MAX: usize = 256;

/// Time to establish a connection before the next attempt.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Time for the handshake that follows.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);

/// Delay between two connection attempts. It doubles up to [`RECONNECT_DELAY_MAX`]. It needs no
/// jitter, since each node has few callers.
pub const RECONNECT_DELAY_MIN: Duration = Duration::from_millis(20);

/// See [`RECONNECT_DELAY_MIN`].
pub const RECONNECT_DELAY_MAX: Duration = Duration::from_millis(500);

/// Time between two pings to a node that owes responses.
pub const PING_INTERVAL: Duration = Duration::from_millis(250);

/// Longest pause in the arrival of [bulk](BULK_BYTES) that still counts as progress.
pub const BULK_GAP_MAX: Duration = Duration::from_millis(400);

/// Time after which a connection is closed if the node owes responses and sends nothing.
pub const PING_TIMEOUT: Duration = Duration::from_secs(3);

/// Time without progress after which a write to a peer fails.
pub const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// Time without calls after which a connection is closed.
pub const CONNECTION_IDLE_TIMEOUT: Duration = Duration::from_mins(1);

/// Time for a peer to receive the last responses of a connection that closes.
pub const LINGER_TIMEOUT: Duration = Duration::from_secs(1);

/// Time to send the last responses when a node stops.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Time for a stopping node to hand over its leaderships. Afterwards the other voters elect new
/// leaders, as after a crash.
pub const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);

const _: () = assert!(PING_INTERVAL.as_millis() * 4 < PING_TIMEOUT.as_millis());
const _: () = assert!(RECONNECT_DELAY_MIN.as_millis() < RECONNECT_DELAY_MAX.as_millis());
const _: () = assert!(
    INCOMING_CONNECTIONS_MAX > 2 * MEMBERS_MAX,
    "all other nodes and many predecessors can connect"
);

// The log of a group.

/// Maximum size of the entries in a log, in bytes, beyond its [extra
/// bytes](crate::group::StateMachine::extra_log_bytes). A full log refuses proposals until a
/// majority has its entries.
pub const LOG_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Size up to which a log keeps applied entries that other replicas still need, in bytes, beyond
/// its [extra bytes](crate::group::StateMachine::extra_log_bytes). A larger log drops them, and
/// those replicas get a snapshot. So a slow replica never blocks writes.
pub const LOG_PINNED_BYTES_MAX: usize = 48 * 1024 * 1024;

/// Size at which log compaction begins to drop applied entries, in bytes.
pub const LOG_COMPACT_AT_BYTES: usize = 16 * 1024 * 1024;

/// Size of the applied entries that compaction retains for replicas with a small lag, in bytes.
///
/// It is close to [`LOG_COMPACT_AT_BYTES`], so that each compaction is short. Freeing a MiB of small
/// commands takes some milliseconds, and all replicas of a group do so at the same moment.
pub const LOG_RETAIN_BYTES: usize = 15 * 1024 * 1024;

const _: () = assert!(
    LOG_RETAIN_BYTES < LOG_COMPACT_AT_BYTES
        && LOG_COMPACT_AT_BYTES < LOG_PINNED_BYTES_MAX
        && LOG_PINNED_BYTES_MAX + LOG_COMPACT_AT_BYTES <= LOG_BYTES_MAX,
    "the log has room for new entries during compaction"
);

/// Maximum size of a command, in bytes. The rest of a message needs much less than the difference.
pub const COMMAND_BYTES_MAX: usize = PEER_BODY_BYTES_MAX - 64 * 1024;

/// Time for another replica to append entries. The default of openraft, one heartbeat, is too short
/// to send megabytes over a slow link. openraft does not enforce it for custom append streams.
pub const APPEND_TIMEOUT: Duration = Duration::from_secs(1);

/// The slowest rate at which a link is expected to carry entries and snapshots. It is half of the 1 MiB/s that the
/// manual demands, since other traffic shares the link.
pub const LINK_BYTES_PER_MILLISECOND_MIN: usize = 512;

/// Size from which a message counts as *bulk* and gets extra time to cross its link, in bytes. Heartbeats are smaller, so
/// they still notice a lost connection within [`APPEND_TIMEOUT`].
pub const BULK_BYTES: usize = 4 * 1024;

/// Maximum of unsent bytes in the kernel's buffer of a connection. A heartbeat cannot overtake these bytes.
pub const SOCKET_UNSENT_BYTES_MAX: u32 = 128 * 1024;

/// Timeout of a request for a vote, which the voter syncs to its disk.
pub const VOTE_TIMEOUT: Duration = Duration::from_millis(500);

// Snapshots. A node sends one at a time, and receives one at a time.

/// Size of a snapshot chunk, in bytes.
pub const SNAPSHOT_CHUNK_BYTES: usize = 1024 * 1024;

/// Time for a replica to answer whether it can receive a snapshot.
pub const SNAPSHOT_OFFER_TIMEOUT: Duration = Duration::from_secs(1);

/// Time to send a chunk and restore it. For the last chunk this includes the installation, which is
/// fast.
pub const SNAPSHOT_CHUNK_TIMEOUT: Duration = Duration::from_secs(10);

/// Time without a chunk after which the receiver drops a snapshot. The sender gives up earlier.
pub const SNAPSHOT_IDLE_TIMEOUT: Duration = Duration::from_secs(15);

const _: () = assert!(
    SNAPSHOT_CHUNK_BYTES + TRANSACTION_BYTES_MAX + TRANSACTION_OPERATIONS_MAX * 64
        < COMMAND_BYTES_MAX,
    "a chunk may exceed its size by one item, at most by a prepared transaction"
);
const _: () = assert!(SNAPSHOT_CHUNK_TIMEOUT.as_secs() < SNAPSHOT_IDLE_TIMEOUT.as_secs());

/// On a full disk, a follower keeps this fraction of the journal's last segment free for elections, because even reads
/// need a leader.
///
/// [`log_space`](trandb_database::log_space) has the parts that commands leave.
pub const FOLLOWER_RESERVE_DIVISOR: u64 = 64;

// Leaders and reads.

/// Time without contact after which a leader no longer counts as active: with a majority for the
/// leader itself, and with the leader for its followers.
pub const LEADER_CONTACT_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of reads that wait for the read barrier of one group. Further ones are refused.
pub const BARRIER_READS_MAX: usize = 65_536;

/// Time for a read barrier. It also frees readers with late deadlines from a barrier that never
/// ends.
pub const BARRIER_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of reads of all shards that wait for a read index. Further ones are refused.
pub const READ_INDEX_READS_MAX: usize = 65_536;

/// Time for a batch of read index requests.
pub const READ_INDEX_TIMEOUT: Duration = Duration::from_millis(500);

/// Time after which the next batch starts beside an unfinished one.
pub const READ_INDEX_OVERLAP_AFTER: Duration = Duration::from_millis(20);

/// Time for one node to answer a read, before the read is retried on another one. The caller waits longer while large
/// responses are arriving from that node.
pub const READ_ATTEMPT_TIMEOUT: Duration = Duration::from_millis(500);

// Batches of requests to one shard.

/// Maximum number of requests on their way to the gates of a node. Further ones are refused.
pub const GATE_QUEUE_MAX: usize = 65_536;

/// Maximum number of requests that wait for their batches. Further ones are refused.
pub const BATCH_QUEUE_MAX: usize = 65_536;

/// Maximum difference between the deadlines of a batch's requests.
pub const BATCH_DEADLINE_SPREAD: Duration = Duration::from_millis(10);

// Forwarded commands.

/// Maximum size of the large commands that a node has forwarded to one shard and that are unanswered, in bytes. It fits
/// two of the largest values.
pub const FORWARD_WINDOW_BYTES: usize = 9 * 1024 * 1024;

// Members.

/// Time in which a member must answer a roll call.
pub(crate) const ROLL_CALL_TIMEOUT: Duration = Duration::from_millis(300);

/// Time for a node to answer a request to itself, such as a probe.
pub const PEER_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Time for a node to report its traffic. The status page waits this long for a node that has just fallen silent.
pub const TRAFFIC_TIMEOUT: Duration = Duration::from_millis(300);

/// Time for a joining node to answer at its advertised address. The node that checks this owes a
/// response itself, within [`PEER_REQUEST_TIMEOUT`].
pub const REACHABILITY_TIMEOUT: Duration = Duration::from_millis(500);

/// Maximum number of nodes that a joining node asks in a row to register it. Each names the next
/// one.
pub const REGISTER_ATTEMPTS_MAX: usize = 4;

/// Number of consecutive probes that a member must miss to become a suspect. A single response may
/// be late.
pub const SUSPECT_AFTER_MISSES: u32 = 2;

/// Number of consecutive probes that a member must miss to be declared dead, however much time has
/// passed: the prober itself may have been suspended.
pub const DEAD_AFTER_MISSES: u32 = 3;

/// Time for which a dead member must answer all probes to be alive again.
pub const ALIVE_AFTER: Duration = Duration::from_secs(3);

/// Time for the leader of the members group to commit a change of the cluster map.
pub const MEMBERS_PROPOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Time for another voter to take over the leadership.
pub const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);

/// Time for one change of a group's membership.
pub const MEMBERSHIP_CHANGE_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum number of messages that wait for the creation of their replicas. Further ones are
/// refused.
pub const PENDING_CREATIONS_MAX: usize = 1_024;

/// Maximum number of groups whose membership one node changes at the same time.
pub const MEMBERSHIP_CHANGES_MAX: usize = 4;

/// Maximum number of entries that a replica may lack when it becomes a voter. With more,
/// the group would have to wait for it if another voter failed at that moment.
pub const PROMOTION_LAG_MAX: u64 = 64;

/// Maximum number of entries that a voter may lack when it is asked to lead. In a busy shard, a distant voter always lacks
/// the entries of a round trip or two.
pub const TRANSFER_LAG_MAX: u64 = 512;

/// Maximum size of those entries if there are more than [`PROMOTION_LAG_MAX`], in bytes. Many large entries are a sign of
/// a link that does not keep up.
pub const TRANSFER_LONG_LAG_BYTES_MAX: usize = 256 * 1024;

/// Maximum size of the entries that a voter may lack when it is asked to lead, in bytes. If they take too long to
/// arrive, the voter declines, and the group needs an election.
pub const TRANSFER_LAG_BYTES_MAX: usize = 9 * 1024 * 1024;

const _: () = assert!(REACHABILITY_TIMEOUT.as_millis() < PEER_REQUEST_TIMEOUT.as_millis());
const _: () = assert!(SUSPECT_AFTER_MISSES <= DEAD_AFTER_MISSES);
