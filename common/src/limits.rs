//! The limits of the API, published at `GET /limits`.
//!
//! They are the same for every server. Limits that an operator chooses (memory, connections,
//! timeouts) belong to the server's configuration.

use std::time::Duration;

/// Longest key, in bytes of UTF-8.
pub const KEY_BYTES_MAX: usize = 1024;

/// Longest key in a path, in bytes: every byte may be percent-encoded.
pub const KEY_PATH_BYTES_MAX: usize = 3 * KEY_BYTES_MAX;

/// Largest value, in bytes (4 MiB).
pub const VALUE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Longest wait for a lock before the response is `503 lock_timeout`.
pub const LOCK_WAIT_MAX: Duration = Duration::from_secs(1);

/// Time after the client's timeout during which an attempt may still be prepared or committed, in
/// log time. Allows for clock skew and for commands in flight.
pub const ATTEMPT_GRACE: Duration = Duration::from_secs(5);

/// Retention of the outcome of a transaction with a client's id, in log time, unless the client
/// acknowledges it earlier.
pub const OUTCOME_KEPT: Duration = Duration::from_mins(10);

/// Memory for outcomes per shard in a cluster before protocol version 12, in bytes (64 MiB). Fewer
/// than four shards share the memory of four. Later versions have one budget for each node.
pub const OUTCOME_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Memory for short-lived outcomes beyond a full memory limit, in bytes: those of transactions without
/// a client's id. They are dropped soon after their attempts expire.
pub const OUTCOME_RESERVE_BYTES: u64 = 4 * 1024 * 1024;

/// Memory for the requests that wait for locks, per shard, in bytes. Beyond it the youngest requests
/// wait without a place in the queue.
pub const LOCK_QUEUE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Memory that attempts whose values do not grow may take per shard when the memory limit is reached,
/// in bytes. Keeps reads, deletes and such writes working. One deletion may exceed it.
pub const PREPARED_RESERVE_BYTES: u64 = 4 * 1024 * 1024;

/// Most attempts that a shard holds as prepared or finalized. A finalized attempt is remembered for
/// about ten seconds, which allows about 26,000 distributed transactions per second and shard.
pub const ATTEMPTS_MAX: usize = 262_144;

/// Most acknowledgements that wait to be sent to one shard. The outcomes of further ones expire
/// after [`OUTCOME_KEPT`].
pub const ACKNOWLEDGED_WAITING_MAX: usize = 4096;

/// Default number of keys in a page of a listing.
pub const LIST_LIMIT_DEFAULT: usize = 100;

/// Most keys in a page of a listing.
pub const LIST_LIMIT_MAX: usize = 1000;

/// Most delimiters of a listing.
pub const LIST_DELIMITERS_MAX: usize = 8;

/// Largest page of a listing, in bytes: every byte of every key may be escaped (`\u00XX`), with
/// generous room for the other fields.
pub const LIST_BYTES_MAX: usize = LIST_LIMIT_MAX * (6 * KEY_BYTES_MAX + 256);

/// Largest body of any response, in bytes: all values that a transaction may read, as base64, and
/// each of its keys once, escaped.
pub const ANSWER_BYTES_MAX: usize = TRANSACTION_BODY_BYTES_MAX;

/// Most checks, reads and writes in one transaction.
pub const TRANSACTION_OPERATIONS_MAX: usize = 1024;

/// Largest total size of the keys and values in one transaction, in bytes (16 MiB). Also limits the
/// size of the values that it reads.
pub const TRANSACTION_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Most ranges that one transaction checks, reads and deletes.
pub const TRANSACTION_RANGES_MAX: usize = 16;

/// Most keys that a transaction reads or deletes in one range, and most keys of a page with values.
pub const RANGE_KEYS_MAX: usize = 10_000;

/// Largest total size of the keys that the ranges of one transaction delete, in bytes (1 MiB). Their number is at most
/// [`RANGE_KEYS_MAX`].
pub const DELETED_KEY_BYTES_MAX: usize = 1024 * 1024;

/// Largest body with the options of a request, or with one integer, in bytes. It fits the longest prefix, escaped.
pub const SMALL_BODY_BYTES_MAX: usize = 8 * 1024;

/// Default number of keys in a page with values.
pub const RANGE_LIMIT_DEFAULT: usize = 1000;

/// Largest results that are retained with the outcome of a transaction, in bytes (64 KiB). Each key or result counts
/// 64 bytes more.
pub const RETAINED_RESULT_BYTES_MAX: u64 = 64 * 1024;

/// Largest body of `POST /transactions`, in bytes (32 MiB): 16 MiB as base64, with generous room
/// for the other fields.
pub const TRANSACTION_BODY_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Default timeout of a transaction.
pub const TRANSACTION_TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);

/// Longest timeout of a transaction. Longer ones are reduced to it.
pub const TRANSACTION_TIMEOUT_MAX: Duration = Duration::from_mins(1);

/// Largest value that an event of a watch contains, in bytes (64 KiB). For a larger value the event has only the size.
pub const WATCH_VALUE_BYTES_MAX: usize = 64 * 1024;

/// Longest silence of a watch. A heartbeat follows.
pub const WATCH_HEARTBEAT: Duration = Duration::from_millis(1500);

/// Time for which shards log their changes after the last watcher has left.
pub const WATCH_RETENTION: Duration = Duration::from_mins(10);

/// The longest silence of a full watch.
pub const FULL_WATCH_HEARTBEAT: Duration = Duration::from_millis(500);

/// The most full watches at one node.
pub const FULL_WATCHES_MAX: usize = 16;

/// Most snapshots that are open at once.
pub const SNAPSHOTS_MAX: usize = 1024;

/// Default time to live of a snapshot.
pub const SNAPSHOT_TTL_DEFAULT: Duration = Duration::from_mins(1);

/// Longest time to live of a snapshot.
pub const SNAPSHOT_TTL_MAX: Duration = Duration::from_hours(24);

/// Time for which shards log their changes after a snapshot has ended, so that its watch can still begin.
pub const SNAPSHOT_WATCH_GRACE: Duration = Duration::from_mins(1);

/// Default time to live of a session.
pub const SESSION_TTL_DEFAULT: Duration = Duration::from_secs(30);

/// Longest time to live of a session.
pub const SESSION_TTL_MAX: Duration = Duration::from_hours(24);

/// Most keys of one session in one shard.
pub const SESSION_KEYS_MAX: usize = 4096;

/// Most locks that guard one write.
pub const HELD_LOCKS_MAX: usize = 64;

/// The most shards of a cluster.
pub const SHARDS_MAX: u16 = 1024;

/// The most patterns of a [`Partitioning`](crate::Partitioning). Each request compares its keys with all of them.
pub const PARTITION_PATTERNS_MAX: usize = 16;

/// The longest such pattern, in bytes.
pub const PARTITION_PATTERN_BYTES_MAX: usize = 64;

/// The most replicas of a shard.
pub const REPLICAS_MAX: u8 = 9;

/// Largest body of a request or response between two nodes, in bytes (20 MiB): all keys and values
/// of the largest transaction, with generous room for the other fields.
pub const PEER_BODY_BYTES_MAX: usize = 20 * 1024 * 1024;

const _: () = assert!(LIST_LIMIT_DEFAULT <= LIST_LIMIT_MAX);
const _: () = assert!(
    KEY_PATH_BYTES_MAX < 64 * 1024,
    "hyper refuses longer request lines"
);
const _: () = assert!(
    VALUE_BYTES_MAX <= ANSWER_BYTES_MAX && LIST_BYTES_MAX <= ANSWER_BYTES_MAX,
    "one bound serves every answer"
);
const _: () = assert!(
    TRANSACTION_TIMEOUT_MAX.as_secs() + ATTEMPT_GRACE.as_secs() < OUTCOME_KEPT.as_secs(),
    "an outcome outlives every command of its attempts"
);
// Sizes are stored as u32 where memory per key matters.
const _: () = assert!(VALUE_BYTES_MAX <= u32::MAX as usize);
const _: () = assert!(
    VALUE_BYTES_MAX + KEY_BYTES_MAX <= TRANSACTION_BYTES_MAX,
    "a value that a PUT takes fits in a transaction"
);
const _: () = assert!(
    TRANSACTION_BYTES_MAX.div_ceil(3) * 4 < TRANSACTION_BODY_BYTES_MAX,
    "the largest transaction fits in a body as base64"
);
const _: () = assert!(
    TRANSACTION_BYTES_MAX + TRANSACTION_OPERATIONS_MAX * KEY_BYTES_MAX <= PEER_BODY_BYTES_MAX,
    "a transaction goes to a shard in one request, whose answer names each key once more"
);

const _: () = assert!(
    TRANSACTION_BYTES_MAX.div_ceil(3) * 4 + TRANSACTION_OPERATIONS_MAX * (6 * KEY_BYTES_MAX + 256)
        <= ANSWER_BYTES_MAX,
    "what a transaction may read fits in an answer"
);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Key, Version,
        wire::{ListPage, ListedKey},
    };

    /// Clients size their read buffers by this limit, so it must cover every page without much
    /// excess.
    #[test]
    fn largest_page_fits_its_limit_closely() {
        let key = Key::new(&"\0".repeat(KEY_BYTES_MAX)).expect("legal");
        let version = Version {
            epoch: u64::MAX,
            counter: u64::MAX,
        };
        let row = ListedKey {
            key: key.clone(),
            version,
            size: VALUE_BYTES_MAX as u64,
        };
        let page = ListPage {
            keys: vec![row; LIST_LIMIT_MAX],
            next: Some(key),
        };
        let bytes = serde_json::to_string(&page).expect("JSON").len();
        assert!(bytes <= LIST_BYTES_MAX, "{bytes} > {LIST_BYTES_MAX}");
        assert!(
            LIST_BYTES_MAX < bytes + bytes / 10,
            "{LIST_BYTES_MAX} for {bytes}"
        );
    }

    #[test]
    fn longest_key_fills_its_path_limit() {
        let key = Key::new(&"%".repeat(KEY_BYTES_MAX)).expect("legal");
        let segment = crate::path::encode(key.as_str()).to_string();
        assert_eq!(segment.len(), KEY_PATH_BYTES_MAX);
    }

    #[test]
    fn limits_match_the_contract() {
        assert_eq!((KEY_BYTES_MAX, VALUE_BYTES_MAX), (1_024, 4_194_304));
    }
}
